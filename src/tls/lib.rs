//! Layer 4: TLS and mTLS. [`AgentTls`] secures this agent's own connections. Health checks and the CLI use the parts
//! that they need.
//!
//! This crate may use layer 0 and `muster-runtime`.
//!
//! rustls runs TLS 1.2 and 1.3 on the runtime's streams, clock and crypto provider ([`Runtime::crypto`]), so that a
//! simulated handshake is deterministic.
//!
//! A server's RPC port accepts both plaintext and TLS, so that a running cluster can switch. The first two bytes
//! distinguish them.

mod accept_any;
mod builtin_ca;
mod certificate;
mod clock;
mod ecdsa;
mod enrollment;
mod faults;
mod files;
mod handshake_error;
mod issued;
#[cfg(test)]
mod issued_tests;
mod keys;
mod setup;
mod stream;
#[cfg(test)]
mod tests;
mod verifier;

pub use accept_any::AcceptAny;
pub use builtin_ca::is_root_due;
pub use builtin_ca::{
    CertificateSubject, IssuedPeer, LeafCertificate, PublicPoint, generate_key, generate_root,
    secret_bytes,
};
pub use clock::WallClock;
pub use ecdsa::crypto_provider;
pub use enrollment::EnrollmentTrust;
pub use files::{ReadFiles, TlsFileError};
pub use handshake_error::{AUTHORITY, error_text, handshake_text, is_of_tls};
pub use keys::{ELLIPTIC, P256, P384, RSA, whole_pkcs8};
pub use setup::{CheckCredentials, ServerTrust, TlsSetup, https_client};
pub use stream::{MaybeTls, PeekedStream};
pub use verifier::{Authorities, CertificateNames};

use arc_swap::ArcSwap;
use muster_model::{NodeRole, Timestamp};
use muster_runtime::Runtime;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, TlsConnector};

/// An agent's reloadable TLS settings. A new setup applies to new connections.
#[derive(Debug, Default)]
pub struct AgentTls {
    setup: ArcSwap<TlsSetup>,
    generation: AtomicU64,
    outgoing_generation: AtomicU64,
    issued: issued::IssuedWatch,
}

/// Why an incoming connection is rejected.
#[derive(Debug)]
pub enum NotSecured {
    /// It uses TLS, and this agent has no certificate.
    NoCertificate,
    /// The handshake failed with this message.
    Handshake(String),
}

/// The roles that a connection's peer may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerAdmission {
    /// Any agent.
    Everybody,
    /// Only a client agent, because its certificate lacks the server name.
    ClientAgents,
    /// None, because it is plaintext and TLS is required.
    Nobody,
    /// None: it may only ask for a certificate.
    Enrollment,
    /// None, because its certificate is revoked.
    Revoked,
}

impl AgentTls {
    /// Starts with `setup` as generation 0.
    pub fn new(setup: TlsSetup) -> AgentTls {
        AgentTls {
            setup: ArcSwap::from_pointee(setup),
            ..AgentTls::default()
        }
    }

    /// Applies `setup` to new connections.
    pub fn replace(&self, setup: TlsSetup) {
        self.issued.0.send_if_modified(|issued| {
            let setup = Arc::new(setup.configured(issued.as_ref()));
            let previous = self.setup.swap(setup.clone());
            if !setup.dials_like(&previous) {
                self.outgoing_generation.fetch_add(1, Ordering::Release);
            }
            false
        });
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Refuses a setup that would replace working certificates with faulty ones.
    pub fn check_replacement<R: Runtime>(&self, setup: &TlsSetup) -> Result<(), TlsFileError> {
        setup.check_replaces::<R>(&self.setup.load())
    }

    /// Why agents with this server's current settings could not connect to it under `setup`.
    pub fn refusal_of<R: Runtime>(&self, setup: &TlsSetup) -> Option<String> {
        setup.refusal_by::<R>(&self.setup.load())
    }

    /// Whether `setup` refuses plaintext, which agents with the current settings still use.
    pub fn would_refuse_its_like(&self, setup: &TlsSetup) -> bool {
        let running = self.setup.load();
        setup.refuses_plain && !running.refuses_plain && running.calls.is_none()
    }

    /// See [`TlsSetup::outside_dates`].
    pub fn outside_dates<R: Runtime>(&self) -> BTreeSet<String> {
        self.setup.load().outside_dates::<R>()
    }

    /// The CAs and client certificate for health checks. Empty without `enable_agent_tls_for_checks`.
    pub fn for_checks(&self) -> CheckCredentials {
        let setup = self.setup.load();
        if setup.is_for_checks {
            setup.credentials.clone()
        } else {
            CheckCredentials::default()
        }
    }

    /// The earliest expiry of the certificates in use, if there are any.
    pub fn expires(&self) -> Option<Timestamp> {
        self.setup.load().expires
    }

    /// When the CAs from files expire.
    pub fn ca_expires(&self) -> Option<Timestamp> {
        self.setup.load().ca_expires()
    }

    /// Counts reloads. A connection of an older generation may use other TLS settings than a new one.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Counts the reloads that have changed how this agent secures its outgoing RPC connections. A handshake takes
    /// round trips that Raft would wait for, so other reloads keep those connections.
    pub fn outgoing_generation(&self) -> u64 {
        self.outgoing_generation.load(Ordering::Acquire)
    }

    /// Performs the client handshake with the server at `ip`, if TLS is configured. The error is a message for
    /// operators.
    pub async fn call<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        ip: IpAddr,
        datacenter: &str,
    ) -> Result<MaybeTls<S>, String> {
        let setup = self.setup.load_full();
        let Some(config) = setup.calls.clone() else {
            return Ok(MaybeTls::Plain(stream));
        };
        let name = match &setup.server_name {
            Some(own) => {
                let name = format!(
                    "server.{datacenter}.{}",
                    own.to_str().splitn(3, '.').last().unwrap_or_default()
                );
                ServerName::try_from(name)
                    .map_err(|_| format!("no certificate can name datacenter {datacenter:?}"))?
            }
            None => ServerName::from(ip),
        };
        let secured = TlsConnector::from(config).connect(name, stream).await;
        self.check_server(MaybeTls::Tls(Box::new(
            secured.map_err(|error| handshake_text(&error))?.into(),
        )))
    }

    /// Whether the RPC port takes only TLS.
    pub fn refuses_plaintext(&self) -> bool {
        self.setup.load().refuses_plain
    }

    /// Accepts an RPC connection from another agent.
    pub async fn accept_agent<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<(MaybeTls<PeekedStream<S>>, PeerAdmission), NotSecured> {
        let setup = self.setup.load_full();
        let mut stream = PeekedStream::new(stream);
        if setup.rpc.is_none() && !setup.refuses_plain {
            return Ok((MaybeTls::Plain(stream), PeerAdmission::Everybody));
        }
        let in_tls = stream
            .begins_tls()
            .await
            .map_err(|error| NotSecured::Handshake(handshake_text(&error)))?;
        match (in_tls, setup.rpc.clone()) {
            (true, Some(config)) => {
                let handshake = match &setup.enrollment {
                    None => TlsAcceptor::from(config).accept(stream),
                    Some(enrollment) => {
                        let start = LazyConfigAcceptor::new(Default::default(), stream).await;
                        let start =
                            start.map_err(|error| NotSecured::Handshake(handshake_text(&error)))?;
                        if start
                            .client_hello()
                            .alpn()
                            .is_some_and(|mut names| names.any(|name| name == enrollment::ALPN))
                        {
                            let stream = accept(start.into_stream(enrollment.clone())).await?;
                            return Ok((
                                MaybeTls::Tls(Box::new(stream.into())),
                                PeerAdmission::Enrollment,
                            ));
                        }
                        start.into_stream(config)
                    }
                };
                let stream = MaybeTls::Tls(Box::new(accept(handshake).await?.into()));
                let admission = match stream.issued_peer() {
                    Some(peer) if self.check_peer(&peer).is_err() => PeerAdmission::Revoked,
                    Some(peer) if peer.role == NodeRole::Client => PeerAdmission::ClientAgents,
                    _ if !setup.refuses_plain || setup.is_server(stream.peer_certificate()) => {
                        PeerAdmission::Everybody
                    }
                    _ => PeerAdmission::ClientAgents,
                };
                Ok((stream, admission))
            }
            (true, None) => Err(NotSecured::NoCertificate),
            (false, _) if setup.refuses_plain => {
                Ok((MaybeTls::Plain(stream), PeerAdmission::Nobody))
            }
            (false, _) => Ok((MaybeTls::Plain(stream), PeerAdmission::Everybody)),
        }
    }

    /// Accepts a connection on the HTTPS port. A plaintext one is returned too, so that it can get an error response.
    pub async fn accept_client<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<MaybeTls<PeekedStream<S>>, NotSecured> {
        let setup = self.setup.load_full();
        let mut stream = PeekedStream::new(stream);
        let in_tls = stream
            .begins_tls()
            .await
            .map_err(|error| NotSecured::Handshake(handshake_text(&error)))?;
        match (in_tls, setup.https.clone()) {
            (false, _) => Ok(MaybeTls::Plain(stream)),
            (true, None) => Err(NotSecured::NoCertificate),
            (true, Some(config)) => Ok(MaybeTls::Tls(Box::new(
                accept(TlsAcceptor::from(config).accept(stream))
                    .await?
                    .into(),
            ))),
        }
    }
}

async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    handshake: tokio_rustls::Accept<PeekedStream<S>>,
) -> Result<tokio_rustls::server::TlsStream<PeekedStream<S>>, NotSecured> {
    match handshake.into_fallible().await {
        Ok(stream) => Ok(stream),
        Err((error, stream)) => {
            hang_up(stream).await;
            Err(NotSecured::Handshake(handshake_text(&error)))
        }
    }
}

/// Closes a connection after an error message. It drains the input first, because closing with unread data would reset
/// the connection and lose the message.
async fn hang_up<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S) {
    let mut rest = [0; 1_024];
    if stream.shutdown().await.is_ok() {
        while matches!(stream.read(&mut rest).await, Ok(count) if count > 0) {}
    }
}

impl TlsSetup {
    /// Whether the holder of this certificate may act as a server. Without `verify_server_hostname`, anyone may.
    fn is_server(&self, certificate: Option<&rustls::pki_types::CertificateDer<'_>>) -> bool {
        let Some(name) = &self.server_name else {
            return true;
        };
        let parsed =
            certificate.and_then(|certificate| ParsedCertificate::try_from(certificate).ok());
        parsed.is_some_and(|certificate| verify_server_name(&certificate, name).is_ok())
    }
}

impl std::fmt::Display for NotSecured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            NotSecured::NoCertificate => f.write_str(
                "it speaks TLS, and this agent has no certificate: set cert_file and key_file",
            ),
            NotSecured::Handshake(why) => f.write_str(why),
        }
    }
}
