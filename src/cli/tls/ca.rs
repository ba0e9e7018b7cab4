//! CAs: creating one, and loading those written by Muster, Consul and openssl.

use super::{keys, pem};
use muster_model::Timestamp;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, GeneralSubtree, IsCa, KeyPair,
    KeyUsagePurpose, NameConstraints, SanType, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use std::fmt;
use std::time::Duration;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate};

/// A certificate and its key, each as the text of its file.
pub(crate) struct KeyedCertificate {
    /// One `CERTIFICATE`.
    pub(crate) certificate: String,
    /// One `EC PRIVATE KEY`.
    pub(crate) key: String,
}

impl fmt::Debug for KeyedCertificate {
    /// Without the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyedCertificate")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

/// The parameters of a new CA certificate.
#[derive(Debug, Default)]
pub(crate) struct NewCa {
    /// Default: `Consul Agent CA` and the serial number, which Consul's tools recognize.
    pub(crate) common_name: Option<String>,
    /// The URI that identifies the cluster.
    pub(crate) uri: Option<String>,
    /// Name constraints: the domains it may sign for; empty means all.
    pub(crate) permitted: Vec<String>,
    pub(crate) days: u32,
}

impl NewCa {
    /// Creates the CA, valid from `now`.
    pub(crate) fn make(&self, now: Timestamp, serial: u128) -> Result<KeyedCertificate, String> {
        let common_name = self
            .common_name
            .clone()
            .unwrap_or_else(|| format!("Consul Agent CA {serial}"));
        let mut params = draft(&common_name, self.days, now, serial);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyCertSign,
            KeyUsagePurpose::CrlSign,
        ];
        params.use_authority_key_identifier_extension = true;
        if let Some(uri) = &self.uri {
            params.subject_alt_names = vec![SanType::URI(ascii(uri)?)];
        }
        if !self.permitted.is_empty() {
            let permitted_subtrees = self
                .permitted
                .iter()
                .cloned()
                .map(GeneralSubtree::DnsName)
                .collect();
            params.name_constraints = Some(NameConstraints {
                permitted_subtrees,
                excluded_subtrees: Vec::new(),
            });
        }
        let (pair, key) = keys::generate()?;
        let certificate = params
            .self_signed(&pair)
            .map_err(|error| format!("cannot sign the certificate: {error}"))?;
        Ok(KeyedCertificate {
            certificate: pem::certificate(certificate.der())?,
            key,
        })
    }
}

/// The parameters common to CA and agent certificates.
pub(super) fn draft(
    common_name: &str,
    days: u32,
    now: Timestamp,
    serial: u128,
) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds(now));
    params.not_after = params.not_before + Duration::from_secs(u64::from(days) * 86_400);
    params.serial_number = Some(serial.to_be_bytes().to_vec().into());
    params
}

/// Text for a name in a certificate.
pub(super) fn ascii(text: &str) -> Result<Ia5String, String> {
    Ia5String::try_from(text).map_err(|_| format!("{text:?} must be ASCII"))
}

/// Unix time in seconds.
pub(super) fn seconds(time: Timestamp) -> u64 {
    time.as_unix_nanos() / 1_000_000_000
}

/// A CA certificate that is currently valid for signing.
#[derive(Debug)]
pub(crate) struct CaCertificate {
    pub(super) certificate: CertificateDer<'static>,
    /// The encoded subject, which issued certificates must repeat as their issuer.
    pub(super) subject: Vec<u8>,
    /// The subject key identifier; not every CA has one.
    pub(super) key_id: Option<Vec<u8>>,
    /// Name constraints: the domains it may sign for; empty means all.
    pub(super) permitted: Vec<String>,
    public_key: Vec<u8>,
}

/// A CA certificate with its private key.
#[derive(Debug)]
pub(crate) struct Ca {
    pub(super) certificate: CaCertificate,
    pub(super) key: KeyPair,
}

impl CaCertificate {
    /// Reads the first certificate of a PEM file. The error is meant to follow the file name.
    pub(crate) fn read(file: Vec<u8>, now: Timestamp) -> Result<CaCertificate, String> {
        let certificate: CertificateDer<'static> = pem::read(file, "certificate")?;
        let (_, parsed) = X509Certificate::from_der(&certificate)
            .map_err(|_| "has a damaged certificate".to_owned())?;
        let may_sign = parsed
            .key_usage()
            .ok()
            .is_some_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        if !parsed.is_ca() || !may_sign {
            return Err("is not the certificate of a CA: it may not sign others".to_owned());
        }
        let (validity, now) = (parsed.validity(), seconds(now).cast_signed());
        if validity.not_after.timestamp() < now {
            return Err(format!(
                "has expired: it was valid until {}",
                validity.not_after
            ));
        }
        if validity.not_before.timestamp() > now {
            return Err(format!(
                "is not yet valid: it will be from {}. Is this host's clock correct?",
                validity.not_before
            ));
        }
        let key_id =
            parsed
                .iter_extensions()
                .find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
                    _ => None,
                });
        let constraints = parsed
            .name_constraints()
            .ok()
            .flatten()
            .and_then(|found| found.value.permitted_subtrees.as_ref());
        let domain = |tree: &x509_parser::extensions::GeneralSubtree<'_>| {
            if let GeneralName::DNSName(name) = tree.base {
                Some(name.to_owned())
            } else {
                None
            }
        };
        let permitted = constraints
            .into_iter()
            .flatten()
            .filter_map(domain)
            .collect();
        let (subject, public_key) = (
            parsed.subject().as_raw().to_vec(),
            parsed.public_key().raw.to_vec(),
        );
        Ok(CaCertificate {
            certificate,
            subject,
            key_id,
            permitted,
            public_key,
        })
    }

    /// Whether it may sign for this name.
    pub(super) fn permits(&self, name: &str) -> bool {
        let name = format!(".{}", name.to_ascii_lowercase());
        let holds = |domain: &String| {
            name.ends_with(&format!(
                ".{}",
                domain.trim_start_matches('.').to_ascii_lowercase()
            ))
        };
        self.permitted.is_empty() || self.permitted.iter().any(holds)
    }

    /// Pairs the CA with its key from a PEM file. The error is meant to follow the file name.
    pub(crate) fn with_key(self, file: Vec<u8>) -> Result<Ca, String> {
        let key = keys::belonging(file, &self.public_key)?;
        Ok(Ca {
            certificate: self,
            key,
        })
    }
}
