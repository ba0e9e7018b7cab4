//! A certificate's validity period and usage constraints.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::time::Duration;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

/// The SHA-256 of a certificate.
pub(super) type CertificateHash = [u8; 32];

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TlsRole {
    Server,
    Client,
}

/// The limits that a certificate sets on its own use. webpki ignores them on a trust anchor, and key usage everywhere.
#[derive(Debug, Clone)]
pub(super) struct CertificateLimits {
    pub(super) not_before: x509_parser::time::ASN1Time,
    pub(super) not_after: x509_parser::time::ASN1Time,
    /// Whether it may sign certificates (RFC 5280, sections 4.2.1.3 and 4.2.1.9).
    pub(super) may_sign: bool,
    /// How many intermediate CAs may follow it.
    pub(super) max_path_length: usize,
    /// Whether its validity period is enforced.
    pub(super) is_dated: bool,
    for_servers: bool,
    for_clients: bool,
}

impl CertificateLimits {
    /// `None` if the certificate is malformed.
    pub(super) fn of(certificate: &[u8]) -> Option<CertificateLimits> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let constraints = parsed
            .basic_constraints()
            .ok()?
            .map(|extension| extension.value);
        let usage = parsed
            .extended_key_usage()
            .ok()?
            .map(|extension| extension.value);
        // Version 1 has no basic constraints, and old roots use it.
        let is_ca = constraints.map_or(parsed.version() != X509Version::V3, |constraints| {
            constraints.ca
        });
        Some(CertificateLimits {
            not_before: parsed.validity().not_before,
            not_after: parsed.validity().not_after,
            may_sign: is_ca
                && unknown_critical_extensions(&parsed).all(|name| name == POLICIES)
                && parsed
                    .key_usage()
                    .ok()?
                    .is_none_or(|usage| usage.value.key_cert_sign()),
            max_path_length: constraints
                .and_then(|constraints| constraints.path_len_constraint)
                .map_or(usize::MAX, |max| max as usize),
            is_dated: true,
            for_servers: usage.is_none_or(|usage| usage.any || usage.server_auth),
            for_clients: usage.is_none_or(|usage| usage.any || usage.client_auth),
        })
    }

    pub(super) fn check_dates(&self, time: UnixTime) -> Result<(), webpki::Error> {
        let [not_before, not_after] = [self.not_before, self.not_after].map(|date| {
            UnixTime::since_unix_epoch(Duration::from_secs(
                date.timestamp().try_into().unwrap_or(0),
            ))
        });
        match time {
            _ if !self.is_dated => Ok(()),
            _ if time < not_before => Err(webpki::Error::CertNotValidYet { time, not_before }),
            _ if time > not_after => Err(webpki::Error::CertExpired { time, not_after }),
            _ => Ok(()),
        }
    }

    /// Why it is not valid at `time`, if it is not.
    pub(super) fn date_fault(&self, time: UnixTime) -> Option<String> {
        Some(match self.check_dates(time).err()? {
            webpki::Error::CertExpired { .. } => format!("has expired on {}", self.not_after),
            _ => format!(
                "is not yet valid: it begins on {}, and it may be this machine's clock that is wrong",
                self.not_before
            ),
        })
    }

    pub(super) fn check_role(&self, role: TlsRole) -> Result<(), CertificateError> {
        let is_allowed = if role == TlsRole::Server {
            self.for_servers
        } else {
            self.for_clients
        };
        if is_allowed {
            Ok(())
        } else {
            Err(CertificateError::InvalidPurpose)
        }
    }
}

const POLICIES: &str = "certificatePolicies";

/// The critical extensions that webpki does not know. It rejects them except on a trust anchor. Policies have no effect
/// there, so Go accepts them.
fn unknown_critical_extensions(certificate: &X509Certificate<'_>) -> impl Iterator<Item = String> {
    let known = [
        "2.5.29.15",
        "2.5.29.17",
        "2.5.29.19",
        "2.5.29.30",
        "2.5.29.31",
        "2.5.29.37",
    ];
    let critical = certificate
        .extensions()
        .iter()
        .filter(|extension| extension.critical)
        .map(|extension| extension.oid.to_id_string());
    critical
        .filter(move |oid| !known.contains(&oid.as_str()))
        .map(|oid| {
            if oid == "2.5.29.32" {
                POLICIES.to_owned()
            } else {
                oid
            }
        })
}

/// Why `ca` may not issue certificates, if it is the issuer of one in `chain`.
pub(super) fn why_no_issuer(ca: &[u8], chain: &[CertificateDer<'_>]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(ca)
        .ok()
        .filter(|_| CertificateLimits::of(ca).is_some_and(|limits| !limits.may_sign))?;
    chain.iter().find(|one| {
        X509Certificate::from_der(one).is_ok_and(|(_, one)| one.issuer() == parsed.subject())
    })?;
    Some(match unknown_critical_extensions(&parsed).find(|name| name != POLICIES) {
        Some(name) => format!("its CA has the critical extension {name}, which is not supported. Reissue the CA without 'critical' there"),
        None => "its issuer may not sign. Reissue that with basicConstraints=CA:TRUE and keyUsage=keyCertSign".to_owned(),
    })
}

pub(super) fn is_self_issued(certificate: &[u8]) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, it)| it.issuer() == it.subject())
}

/// The certificate's `SubjectPublicKeyInfo`.
pub(super) fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> &'a [u8] {
    X509Certificate::from_der(certificate)
        .map_or(&[], |(_, parsed)| parsed.tbs_certificate.subject_pki.raw)
}

/// Why webpki cannot parse an agent's certificate, and how to reissue it.
pub(super) fn unreadable(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(match webpki::EndEntityCert::try_from(certificate).err()? {
        _ if parsed.version() != X509Version::V3 => {
            "it is of X.509 version 1, which TLS does not take: 'openssl x509 -req' makes version 3 with -extfile".to_owned()
        }
        webpki::Error::UnsupportedCriticalExtension => {
            let named: Vec<_> = unknown_critical_extensions(&parsed).collect();
            format!("it has the critical extension {}, which is not supported: reissue it without 'critical' there", named.join(", "))
        }
        other => format!("malformed certificate ({other}): reissue it"),
    })
}

/// The size of the certificate's key in bits, if it is RSA and too short.
pub(super) fn short_rsa_key(certificate: &[u8]) -> Option<usize> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let PublicKey::RSA(key) = parsed.public_key().parsed().ok()? else {
        return None;
    };
    Some(key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8).filter(|bits| *bits < 2_048)
}
