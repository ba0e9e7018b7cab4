//! TLS for agents that ask for a certificate. It shares the RPC port, and ALPN selects it.
//!
//! The agent presents a self-signed certificate. The handshake proves that it holds the key, so there is no signing
//! request to parse or to replay. Such a connection can do nothing but enroll.

use super::builtin_ca::self_signed;
use super::{AcceptAny, AgentTls, Authorities, CertificateNames, MaybeTls, handshake_text};
use muster_model::PrivateScalar;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

pub(super) const ALPN: &[u8] = b"muster-enroll/1";

/// How an enrolling agent verifies the server.
#[derive(Debug, Clone, Copy)]
pub enum EnrollmentTrust<'a> {
    /// As for RPC.
    Configured,
    /// By this root, which a join token pins.
    Pinned(&'a [u8]),
    /// Not at all: for fetching the root to compare with the pin.
    Unverified,
}

impl AgentTls {
    /// Performs the handshake for an enrollment with `key` at the server at `ip`.
    pub async fn enroll<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        ip: IpAddr,
        key: &PrivateScalar,
        trust: EnrollmentTrust<'_>,
    ) -> Result<MaybeTls<S>, String> {
        const NO_CA: &str = "this agent has no CA to verify servers with";
        let setup = self.setup.load_full();
        let files = &setup.sources.as_ref().ok_or(NO_CA)?.rpc;
        let verifier = match trust {
            EnrollmentTrust::Configured => setup
                .credentials
                .authorities
                .as_ref()
                .ok_or(NO_CA)?
                .for_servers(setup.required_names()),
            // The role in the certificate is checked below. A server explains a wrong datacenter better than TLS does.
            EnrollmentTrust::Pinned(root) => {
                Authorities::with_built_in(&[], &[root.to_vec().into()], &files.provider)
                    .ok_or(NO_CA)?
                    .for_servers(CertificateNames::Any)
            }
            EnrollmentTrust::Unverified => Arc::new(AcceptAny),
        };
        let mut config = files.client_of(verifier);
        config.client_auth_cert_resolver =
            Arc::new(SingleCertAndKey::from(self_signed(key, &files.provider)?));
        config.alpn_protocols = vec![ALPN.to_vec()];
        let secured = TlsConnector::from(Arc::new(config))
            .connect(setup.server_name.clone().unwrap_or(ip.into()), stream)
            .await;
        let stream = secured.map_err(|error| handshake_text(&error))?;
        if stream.get_ref().1.alpn_protocol() != Some(ALPN) {
            return Err("it issues no certificates: it needs auto_encrypt.allow_tls, auto_config.authorization or -secure".to_owned());
        }
        self.check_server(MaybeTls::Tls(Box::new(stream.into())))
    }
}

/// Accepts any client certificate whose key has signed the handshake.
#[derive(Debug)]
pub(super) struct ProofOfPossession(pub WebPkiSupportedAlgorithms);

impl ClientCertVerifier for ProofOfPossession {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        m: &[u8],
        c: &CertificateDer<'_>,
        s: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(m, c, s, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        m: &[u8],
        c: &CertificateDer<'_>,
        s: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(m, c, s, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}
