//! Certificate verification for both sides of a connection.
//!
//! webpki builds and verifies chains. As in Go's `crypto/x509`, a certificate listed in `ca_file` is itself trusted,
//! whoever signed it: many clusters use a single one as `ca_file` and `cert_file` of all agents. But only a CA
//! certificate can issue others.

use super::certificate::{CertificateHash, CertificateLimits, TlsRole};
use muster_model::sha256;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, VerifiedPath};

/// A non-empty set of trusted CA certificates.
#[derive(Debug, Clone)]
pub struct Authorities(Arc<TrustStore>);

#[derive(Debug)]
struct TrustStore {
    /// Those that may sign, and their constraints in the same order.
    anchors: Vec<TrustAnchor<'static>>,
    anchor_limits: Vec<CertificateLimits>,
    all: BTreeMap<CertificateHash, CertificateLimits>,
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// webpki does not know `anyExtendedKeyUsage`, so [`TrustStore::check_path`] checks the usage instead.
struct UsageCheckedLater;

impl ExtendedKeyUsageValidator for UsageCheckedLater {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        Ok(())
    }
}

impl Authorities {
    /// Keeps the parsable `certificates`; `None` if there is none.
    pub fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Option<Authorities> {
        Authorities::with_built_in(&certificates, &[], &provider)
    }

    /// Also trusts roots of the built-in CA, whatever their dates. Only a leader can replace such a root, so one from a
    /// wrong clock must not prevent an election. The trust bundle says how long it counts.
    pub(super) fn with_built_in(
        certificates: &[CertificateDer<'static>],
        built_in: &[CertificateDer<'static>],
        provider: &CryptoProvider,
    ) -> Option<Authorities> {
        let (anchors, anchor_limits, all, subjects) = Default::default();
        let mut store = TrustStore {
            anchors,
            anchor_limits,
            all,
            subjects,
            algorithms: provider.signature_verification_algorithms,
        };
        for certificate in certificates.iter().chain(built_in) {
            let (Ok(anchor), Some(mut limits)) = (
                webpki::anchor_from_trusted_cert(certificate),
                CertificateLimits::of(certificate),
            ) else {
                continue;
            };
            limits.is_dated = !built_in.contains(certificate);

            store
                .subjects
                .push(DistinguishedName::in_sequence(&anchor.subject));
            if limits.may_sign {
                store.anchors.push(anchor.to_owned());
                store.anchor_limits.push(limits.clone());
            }
            store.all.insert(sha256(certificate), limits);
        }
        (!store.all.is_empty()).then(|| Authorities(Arc::new(store)))
    }

    /// Verifies a certificate for this role, without checking its names.
    pub(super) fn vouch(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        role: TlsRole,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let (store, leaf) = (
            &*self.0,
            EndEntityCert::try_from(certificate).map_err(certificate_error)?,
        );
        if let Some(limits) = store.all.get(&sha256(certificate)) {
            return limits
                .check_dates(now)
                .map_err(certificate_error)
                .and_then(|()| limits.check_role(role));
        }
        let refused = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            store.check_path(path, role, now).map_err(|why| {
                refused.set(Some(why));
                webpki::Error::UnknownIssuer
            })
        };
        let verified = leaf.verify_for_usage(
            store.algorithms.all,
            &store.anchors,
            between,
            now,
            UsageCheckedLater,
            None,
            Some(&check),
        );
        verified
            .map(drop)
            .map_err(|error| refused.take().unwrap_or_else(|| certificate_error(error)))
    }

    /// A verifier for server certificates.
    pub fn for_servers(&self, names: CertificateNames) -> Arc<dyn ServerCertVerifier> {
        Arc::new(ServersCertificate {
            authorities: self.clone(),
            names,
        })
    }

    /// A verifier for client certificates (mTLS).
    pub(super) fn for_clients(&self) -> Arc<dyn ClientCertVerifier> {
        Arc::new(ClientsCertificate(self.clone()))
    }
}

impl TrustStore {
    /// Checks a chain that webpki has verified against the constraints that webpki ignores.
    fn check_path(
        &self,
        path: &VerifiedPath<'_>,
        role: TlsRole,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let limits_of = |certificate: &[u8]| {
            CertificateLimits::of(certificate).ok_or(CertificateError::BadEncoding)
        };
        limits_of(&path.end_entity().der())?.check_role(role)?;
        for intermediate in path.intermediate_certificates() {
            let limits = Some(limits_of(&intermediate.der())?).filter(|limits| limits.may_sign);
            limits
                .ok_or_else(|| certificate_error(webpki::Error::EndEntityUsedAsCa))?
                .check_role(role)?;
        }
        // A renewed CA equals its predecessor as an anchor, but has other dates.
        let anchor = self
            .anchors
            .iter()
            .position(|anchor| std::ptr::eq(anchor, path.anchor()));
        let limits = &self.anchor_limits[anchor.ok_or(CertificateError::UnknownIssuer)?];
        if path.intermediate_certificates().count() > limits.max_path_length {
            return Err(certificate_error(webpki::Error::PathLenConstraintViolated));
        }
        limits
            .check_dates(now)
            .map_err(certificate_error)
            .and_then(|()| limits.check_role(role))
    }
}

/// Decides which alert the peer gets.
fn certificate_error(error: webpki::Error) -> CertificateError {
    match error {
        webpki::Error::BadDer | webpki::Error::BadDerTime | webpki::Error::TrailingData(_) => {
            CertificateError::BadEncoding
        }
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::CertExpired { .. } | webpki::Error::InvalidCertValidity => {
            CertificateError::Expired
        }
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::UnsupportedCriticalExtension => CertificateError::UnhandledCriticalExtension,
        webpki::Error::UnsupportedSignatureAlgorithmContext(
            webpki::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id,
                ..
            },
        )
        | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(
            webpki::UnsupportedSignatureAlgorithmForPublicKeyContext {
                signature_algorithm_id,
                ..
            },
        ) => CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id,
            supported_algorithms: Vec::new(),
        },
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

/// Which names a server's certificate needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateNames {
    /// The name that was dialed.
    Called,
    /// Any. Agents are dialed by address, and without `verify_server_hostname` servers have no required name.
    Any,
}

#[derive(Debug)]
struct ServersCertificate {
    authorities: Authorities,
    names: CertificateNames,
}

impl ServerCertVerifier for ServersCertificate {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self
            .authorities
            .vouch(certificate, between, TlsRole::Server, now);
        // `openssl req -x509` sets CA:TRUE, which webpki refuses first. Trusting the certificate would make it pass.
        if matches!(verified, Err(CertificateError::Other(_)))
            && super::certificate::is_self_issued(certificate)
        {
            return Err(CertificateError::UnknownIssuer.into());
        }
        verified?;

        if self.names == CertificateNames::Called {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        m: &[u8],
        c: &CertificateDer<'_>,
        s: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(m, c, s, &self.authorities.0.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        m: &[u8],
        c: &CertificateDer<'_>,
        s: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(m, c, s, &self.authorities.0.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.0.algorithms.supported_schemes()
    }
}

#[derive(Debug)]
struct ClientsCertificate(Authorities);

impl ClientCertVerifier for ClientsCertificate {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.0.0.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.vouch(certificate, between, TlsRole::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        m: &[u8],
        c: &CertificateDer<'_>,
        s: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(m, c, s, &self.0.0.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        m: &[u8],
        c: &CertificateDer<'_>,
        s: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(m, c, s, &self.0.0.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.0.algorithms.supported_schemes()
    }
}
