//! Adds the roots, the certificate and the revocations of the built-in CA to an agent's TLS settings.

use super::builtin_ca::{IssuedPeer, LeafCertificate, with_key};
use super::{AgentTls, MaybeTls, TlsSetup};
use muster_model::{NodeRole, PrivateScalar, Timestamp, TrustBundle};
use muster_runtime::watch;
use rustls::sign::CertifiedKey;
use std::fmt;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct IssuedTls {
    pub trust: Arc<TrustBundle>,
    pub identity: Option<Arc<CertifiedKey>>,
    expires: Option<Timestamp>,
}

/// Its lock also serializes changes of the setup, so that a reload cannot undo a renewal.
pub(super) struct IssuedWatch(pub watch::Sender<Option<IssuedTls>>);

impl Default for IssuedWatch {
    fn default() -> IssuedWatch {
        IssuedWatch(watch::channel(None).0)
    }
}

impl fmt::Debug for IssuedWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IssuedWatch")
    }
}

impl AgentTls {
    /// Uses `trust` and this agent's `certificate` for new connections. Open ones stay, unless their peer is revoked.
    pub fn set_issued(
        &self,
        trust: Arc<TrustBundle>,
        certificate: Option<&LeafCertificate>,
        key: &PrivateScalar,
    ) -> Result<(), String> {
        let sources = self.setup.load().sources.clone();
        let provider = sources.as_ref().map(|sources| &*sources.rpc.provider);
        let identity = certificate
            .map(|leaf| with_key(leaf.chain.clone(), key, provider))
            .transpose()?;
        self.issued.0.send_if_modified(|issued| {
            *issued = Some(IssuedTls {
                trust,
                identity,
                expires: certificate.map(|leaf| leaf.expires),
            });
            self.setup.store(Arc::new(
                TlsSetup::clone(&self.setup.load()).configured(issued.as_ref()),
            ));
            true
        });
        Ok(())
    }

    /// `setup` as [`replace`](AgentTls::replace) would use it.
    pub fn with_issued(&self, setup: TlsSetup) -> TlsSetup {
        setup.configured(self.issued.0.borrow().as_ref())
    }

    /// When this agent's certificate from the built-in CA expires.
    pub fn issued_expires(&self) -> Option<Timestamp> {
        self.issued.0.borrow().as_ref()?.expires
    }

    /// Completes with the reason once `peer` is revoked. Its connection must then be closed.
    pub async fn revoked(&self, peer: Option<IssuedPeer>) -> String {
        if let Some(peer) = peer {
            let mut changes = self.issued.0.subscribe();
            loop {
                if let Err(why) = self.check_peer(&peer) {
                    return why;
                }
                // The sender is part of `self`, so it is never dropped here.
                let _ = changes.changed().await;
            }
        }
        std::future::pending().await
    }

    pub(super) fn check_peer(&self, peer: &IssuedPeer) -> Result<(), String> {
        self.issued
            .0
            .borrow()
            .as_ref()
            .map_or(Ok(()), |issued| peer.check(&issued.trust))
    }

    /// Refuses a revoked server, and a client agent's certificate even without `verify_server_hostname`.
    pub(super) fn check_server<S>(&self, stream: MaybeTls<S>) -> Result<MaybeTls<S>, String> {
        match stream.issued_peer() {
            Some(peer) if peer.role != NodeRole::Server => {
                Err("it has the certificate of a client agent".to_owned())
            }
            Some(peer) => self.check_peer(&peer).map(|()| stream),
            None => Ok(stream),
        }
    }
}
