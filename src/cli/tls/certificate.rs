//! Certificates for agents and their clients.

use super::ca::{Ca, CaCertificate, KeyedCertificate, ascii, draft, seconds};
use super::{keys, pem};
use muster_model::Timestamp;
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyUsagePurpose,
    SanType, SigningKey,
};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use sec1::der::asn1::{AnyRef, BitStringRef};
use sec1::der::{Decode, Encode};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

/// The role that a certificate is issued for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CertificateHolder {
    Server,
    Client,
    Cli,
}

impl CertificateHolder {
    /// The label used in DNS and file names.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            CertificateHolder::Server => "server",
            CertificateHolder::Client => "client",
            CertificateHolder::Cli => "cli",
        }
    }
}

/// The parameters of a new certificate.
#[derive(Debug)]
pub(crate) struct NewCertificate {
    pub(crate) holder: CertificateHolder,
    pub(crate) datacenter: String,
    pub(crate) domain: String,
    /// A server's node name, added as a DNS name.
    pub(crate) node: Option<String>,
    /// Additional DNS names.
    pub(crate) dns_names: Vec<String>,
    /// Additional IP addresses.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) days: u32,
}

impl NewCertificate {
    /// Issues the certificate, valid from `now`.
    pub(crate) fn make(
        &self,
        ca: &Ca,
        now: Timestamp,
        serial: u128,
    ) -> Result<KeyedCertificate, String> {
        let name = format!(
            "{}.{}.{}",
            self.holder.as_str(),
            self.datacenter,
            self.domain
        );
        let mut params = draft(&name, self.days, now, serial);
        params.subject_alt_names = self.alternative_names(&name, &ca.certificate)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyEncipherment,
        ];
        if self.holder != CertificateHolder::Cli {
            params.extended_key_usages = vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ];
        }
        let (pair, key) = keys::generate()?;
        let certificate = sign(params, &pair, ca)
            .map_err(|error| format!("cannot sign the certificate: {error}"))?;
        accept(&certificate, ca, name, now)?;
        Ok(KeyedCertificate {
            certificate: pem::certificate(&certificate)?,
            key,
        })
    }

    fn alternative_names(&self, name: &str, ca: &CaCertificate) -> Result<Vec<SanType>, String> {
        let of_node = self.node.iter().map(|node| format!("{node}.{name}"));
        let names = self
            .dns_names
            .iter()
            .cloned()
            .chain(of_node)
            .chain([name.to_owned(), "localhost".to_owned()]);
        let names = names.map(|name| match ca.permits(&name) {
            true => ascii(&name).map(SanType::DnsName),
            false => Err(format!(
                "the CA may not sign for {name}, only for names in {}",
                ca.permitted.join(", ")
            )),
        });
        let loopback =
            (self.holder != CertificateHolder::Cli).then_some(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let addresses = self
            .addresses
            .iter()
            .copied()
            .chain(loopback)
            .map(|address| Ok(SanType::IpAddress(address)));
        names.chain(addresses).collect()
    }
}

fn sign(
    mut params: CertificateParams,
    holder: &impl SigningKey,
    ca: &Ca,
) -> Result<CertificateDer<'static>, Box<dyn std::error::Error>> {
    let mut issuer = CertificateParams::default();
    if let Some(id) = &ca.certificate.key_id {
        issuer.key_identifier_method = KeyIdMethod::PreSpecified(id.clone());
        params.use_authority_key_identifier_extension = true;
    }
    let drafted = params.signed_by(holder, &Issuer::new(issuer, &ca.key))?;
    // Clients compare the issuer byte by byte, but `rcgen` keeps only one attribute of each type, losing one of
    // DC=example, DC=com. So splice in the original name and sign again.
    let parts = Vec::<AnyRef<'_>>::from_der(drafted.der())?;
    let [content, algorithm, _] = parts[..] else {
        return Err("it has not three parts".into());
    };
    let mut fields: Vec<AnyRef<'_>> = content.decode_as()?;
    *fields.get_mut(3).ok_or("it has no issuer")? = AnyRef::from_der(&ca.certificate.subject)?;
    let content = fields.to_der()?;
    let signature = BitStringRef::from_bytes(&ca.key.sign(&content)?)?.to_der()?;
    let whole = vec![
        AnyRef::from_der(&content)?,
        algorithm,
        AnyRef::from_der(&signature)?,
    ];
    Ok(whole.to_der()?.into())
}

/// Verifies the certificate as a client that trusts the CA would. This catches, for example, an address that the CA may
/// not sign for.
fn accept(
    certificate: &CertificateDer<'_>,
    ca: &Ca,
    name: String,
    now: Timestamp,
) -> Result<(), String> {
    let refused =
        |error: &dyn std::fmt::Display| format!("no client would accept the certificate: {error}");
    let mut roots = RootCertStore::empty();
    roots
        .add(ca.certificate.certificate.clone())
        .map_err(|error| refused(&error))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let client = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map_err(|error| refused(&error))?;
    let name = ServerName::try_from(name).map_err(|error| refused(&error))?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds(now)));
    client
        .verify_server_cert(certificate, &[], &name, &[], now)
        .map(drop)
        .map_err(|error| refused(&error))
}
