//! Faults of certificates that parse. None prevents startup, which would also take down DNS and plaintext HTTP.

use super::certificate::{self, CertificateHash, CertificateLimits, TlsRole};
use super::files::TlsFileError;
use super::handshake_error::{AUTHORITY, certificate_text};
use super::verifier::Authorities;
use muster_model::sha256;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::path::{Path, PathBuf};

/// Certificates of which at least one must be currently valid: an agent's own, or all its CAs.
#[derive(Debug, Clone)]
pub(super) struct DatedFile {
    path: PathBuf,
    pub(super) is_own: bool,
    pub(super) certificates: Vec<(CertificateHash, CertificateLimits)>,
}

impl DatedFile {
    pub(super) fn new(path: &Path, is_own: bool, certificates: &[CertificateDer<'_>]) -> DatedFile {
        let certificates = certificates
            .iter()
            .filter_map(|one| Some((sha256(one), CertificateLimits::of(one)?)))
            .collect();
        DatedFile {
            path: path.to_owned(),
            is_own,
            certificates,
        }
    }

    /// The error if all are expired or not yet valid.
    pub(super) fn fault(&self, now: UnixTime) -> Option<TlsFileError> {
        let faults: Vec<String> = self
            .certificates
            .iter()
            .map(|(_, limits)| limits.date_fault(now))
            .collect::<Option<_>>()?;
        let (path, fault) = (self.path.clone(), faults.first()?);
        Some(match self.is_own {
            true => TlsFileError::Identity {
                path,
                why: format!("the certificate {fault}"),
            },
            false => TlsFileError::Authority {
                path,
                why: format!("no CA in it is within its dates: the first {fault}"),
            },
        })
    }

    /// Warnings about single invalid certificates, if others are valid.
    pub(super) fn warnings(&self, now: UnixTime) -> impl Iterator<Item = String> {
        let faults = self
            .certificates
            .iter()
            .filter(move |_| self.fault(now).is_none())
            .filter_map(move |(_, one)| one.date_fault(now));
        faults.map(|fault| {
            format!(
                "{}: a CA certificate in it {fault}, and is left out",
                self.path.display()
            )
        })
    }

    pub(super) fn has_same_certificates(&self, other: &DatedFile) -> bool {
        self.certificates
            .iter()
            .map(|(hash, _)| hash)
            .eq(other.certificates.iter().map(|(hash, _)| hash))
    }
}

/// Why an agent would reject its own certificate. Other agents most likely trust the same CAs.
#[derive(Debug, Clone)]
pub(super) struct OwnRefusal {
    pub(super) error: TlsFileError,
    /// Whether other CAs would not help.
    pub(super) is_certain: bool,
}

/// Verifies `chain` against the agent's own CAs, in each of its `roles`.
pub(super) fn own_refusal(
    path: &Path,
    chain: &[CertificateDer<'_>],
    (cas, trusted): (&Authorities, &[CertificateDer<'_>]),
    roles: &[TlsRole],
    now: UnixTime,
) -> Option<OwnRefusal> {
    let (leaf, between) = chain.split_first()?;
    let error = roles
        .iter()
        .find_map(|role| cas.vouch(leaf, between, *role, now).err())?;
    let short_key = between
        .iter()
        .chain(trusted)
        .find_map(|one| certificate::short_rsa_key(one));
    let remedy = match (&error, short_key) {
        (CertificateError::BadSignature, Some(bits)) => {
            Some(format!("a CA's key is RSA of {bits} bits. Reissue it under a CA with 2048 or more"))
        }
        (CertificateError::Other(fault), _) if fault.0.to_string() == AUTHORITY => {
            Some("it has CA:TRUE. Reissue it with basicConstraints=CA:FALSE".to_owned())
        }
        (CertificateError::UnsupportedSignatureAlgorithmContext { .. }, _) => {
            Some("reissue it with SHA-256, SHA-384 or SHA-512, under a CA with a P-256, P-384, P-521, Ed25519 or RSA key".to_owned())
        }
        (CertificateError::UnknownIssuer, _) => trusted.iter().find_map(|ca| certificate::why_no_issuer(ca, chain)),
        (CertificateError::Other(fault), _) if fault.0.to_string() == "NameConstraintViolation" => Some(
            "a CA's name constraints exclude one of its names, or are on URIs, which is not supported. Reissue it without that name"
                .to_owned(),
        ),
        (CertificateError::InvalidPurpose, _) => Some("reissue it with extendedKeyUsage=serverAuth,clientAuth".to_owned()),
        (CertificateError::UnhandledCriticalExtension, _) => {
            between.iter().find_map(certificate::unreadable).map(|why| format!("of an intermediate CA, {why}"))
        }
        _ => None,
    };
    let (likely, text) = (
        if remedy.is_some() { "" } else { " most likely" },
        certificate_text(&error),
    );
    let why = format!(
        "other agents will{likely} refuse this certificate, for this agent would, too: {text}"
    );
    let (is_certain, why) = (
        remedy.is_some(),
        remedy.map_or(why.clone(), |remedy| format!("{why}: {remedy}")),
    );
    Some(OwnRefusal {
        error: TlsFileError::Identity {
            path: path.to_owned(),
            why,
        },
        is_certain,
    })
}
