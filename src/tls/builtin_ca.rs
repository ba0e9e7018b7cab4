//! The certificates of the built-in CA.
//!
//! Keys come from the runtime's random numbers and signatures need none (RFC 6979), so simulated runs repeat exactly.

use super::keys::P256;
use muster_model::BuiltInCa;
use muster_model::{
    CaRoot, NodeName, NodeRole, PrivateScalar, Timestamp, TrustBundle, sha256, short_id,
};
use muster_runtime::Runtime;
use p256::ecdsa::signature::Signer as _;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyUsagePurpose, PublicKeyData, SanType, date_time_ymd,
};
use rustls::SignatureScheme;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use sec1::der::Encode;
use sec1::{EcParameters, EcPrivateKey};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Certificates are backdated by this, for peers whose clocks are behind.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3600);
const ROOT_TTL: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Random bytes for keys and secrets.
pub fn secret_bytes<R: Runtime, const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    R::crypto()
        .secure_random
        .fill(&mut bytes)
        .expect("the operating system supplies random numbers");
    bytes
}

/// Generates a private key.
pub fn generate_key<R: Runtime>() -> PrivateScalar {
    std::iter::repeat_with(|| PrivateScalar(secret_bytes::<R, 32>()))
        .find(|key| P256Key::new(key).is_ok())
        .expect("an endless iterator")
}

/// A P-256 public key, as an uncompressed point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicPoint(Vec<u8>);

impl PublicPoint {
    /// The public half of `key`.
    pub fn of(key: &PrivateScalar) -> Result<PublicPoint, String> {
        P256Key::new(key).map(|key| key.public)
    }

    /// The key of a certificate, if it is on P-256.
    pub fn in_certificate(certificate: &[u8]) -> Option<PublicPoint> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let point: &[u8] = parsed.public_key().subject_public_key.as_ref();
        (point.len() == 65 && p256::ecdsa::VerifyingKey::from_sec1_bytes(point).is_ok())
            .then(|| PublicPoint(point.to_vec()))
    }

    /// Its SHA-256.
    pub fn digest(&self) -> [u8; 32] {
        sha256(&self.0)
    }
}

impl PublicKeyData for PublicPoint {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

/// Signs certificates for rcgen, and simulated handshakes for rustls. It needs no random numbers (RFC 6979).
#[derive(Debug, Clone)]
struct P256Key {
    secret: p256::ecdsa::SigningKey,
    public: PublicPoint,
}

impl P256Key {
    fn new(key: &PrivateScalar) -> Result<P256Key, String> {
        let secret = p256::ecdsa::SigningKey::from_slice(&key.0)
            .map_err(|_| "the private key is damaged")?;
        Ok(P256Key {
            public: PublicPoint(
                secret
                    .verifying_key()
                    .to_sec1_point(false)
                    .as_bytes()
                    .to_vec(),
            ),
            secret,
        })
    }

    fn signature(&self, message: &[u8]) -> Vec<u8> {
        let signature: p256::ecdsa::Signature = self.secret.sign(message);
        signature.to_der().as_bytes().to_vec()
    }

    /// The subject of a root follows from its key.
    fn root_name(&self) -> DistinguishedName {
        let mut name = DistinguishedName::new();
        name.push(
            DnType::CommonName,
            format!("Muster CA {}", short_id(&self.public.digest())),
        );
        name
    }

    fn certify(&self, params: &CertificateParams, holder: &PublicPoint) -> Result<Vec<u8>, String> {
        let mut issuer = CertificateParams::default();
        issuer.distinguished_name = self.root_name();
        params
            .signed_by(holder, &Issuer::new(issuer, self))
            .map(|signed| signed.der().to_vec())
            .map_err(unsigned)
    }
}

impl PublicKeyData for P256Key {
    fn der_bytes(&self) -> &[u8] {
        self.public.der_bytes()
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        self.public.algorithm()
    }
}

impl rcgen::SigningKey for P256Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(self.signature(message))
    }
}

impl rustls::sign::SigningKey for P256Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn rustls::sign::Signer>> {
        offered
            .contains(&SignatureScheme::ECDSA_NISTP256_SHA256)
            .then(|| Box::new(self.clone()) as _)
    }

    fn algorithm(&self) -> rustls::SignatureAlgorithm {
        rustls::SignatureAlgorithm::ECDSA
    }
}

impl rustls::sign::Signer for P256Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        Ok(self.signature(message))
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP256_SHA256
    }
}

fn unsigned(error: rcgen::Error) -> String {
    format!("cannot sign a certificate: {error}")
}

fn backdated(now: Timestamp) -> Timestamp {
    Timestamp::from_unix_nanos(
        now.as_unix_nanos()
            .saturating_sub(MAX_CLOCK_SKEW.as_nanos() as u64),
    )
}

/// The serial number is a constant byte, which keeps its length fixed, then `version`, then random bytes.
fn draft<R: Runtime>(
    name: DistinguishedName,
    validity: [Timestamp; 2],
    version: u64,
) -> CertificateParams {
    let mut params = CertificateParams::default();
    [params.not_before, params.not_after] =
        validity.map(|time| date_time_ymd(1970, 1, 1) + Duration::from_nanos(time.as_unix_nanos()));
    params.serial_number = Some(
        [&[1][..], &version.to_be_bytes(), &secret_bytes::<R, 8>()]
            .concat()
            .into(),
    );
    params.distinguished_name = name;
    params.use_authority_key_identifier_extension = true;
    params
}

/// Generates a root and its key. The key of the `previous` root cross-signs it.
pub fn generate_root<R: Runtime>(
    previous: Option<&PrivateScalar>,
) -> Result<(CaRoot, PrivateScalar), String> {
    // HTTPS clients must accept a root from a clock that was ahead.
    let not_before = Timestamp::from_unix_nanos(0);
    let not_after = R::wall().after(ROOT_TTL);

    let secret = generate_key::<R>();
    let key = P256Key::new(&secret)?;
    let mut params = draft::<R>(key.root_name(), [not_before, not_after], 0);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let cross_signed = previous
        .map(|previous| P256Key::new(previous)?.certify(&params, &key.public))
        .transpose()?;
    let certificate = key.certify(&params, &key.public)?;
    Ok((
        CaRoot {
            id: short_id(&key.public.digest()),
            certificate,
            cross_signed,
            not_before,
            not_after,
        },
        secret,
    ))
}

/// Whether `root` must be replaced: two thirds of its life are over, or it is from a clock that was ahead.
pub fn is_root_due(root: &CaRoot, now: Timestamp) -> bool {
    root.not_after.since(now) < ROOT_TTL / 3 || now < root.not_before
}

/// Whom a certificate is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateSubject {
    /// The common name.
    pub node: NodeName,
    /// Server or client.
    pub role: NodeRole,
    /// `server.DATACENTER.DOMAIN`, which only the certificate of a server has.
    pub server_name: String,
    /// DNS names besides `localhost`.
    pub dns_sans: Vec<String>,
    /// Addresses besides loopback.
    pub ip_sans: Vec<IpAddr>,
}

/// An agent's certificate from the built-in CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafCertificate {
    /// The certificate and the cross-signed roots, in DER.
    pub chain: Vec<Vec<u8>>,
    /// What was requested.
    pub subject: CertificateSubject,
    /// The ID of the root that signed it.
    pub root: String,
    /// The version of the trust bundle at that time.
    pub version: u64,
    /// The start of its validity.
    pub not_before: Timestamp,
    /// A random time after half of its life, so that agents do not all renew at once.
    pub renew_at: Timestamp,
    /// The end of its validity.
    pub expires: Timestamp,
}

impl LeafCertificate {
    /// Signs a certificate for the holder of `key`.
    pub fn issue<R: Runtime>(
        ca: &BuiltInCa,
        subject: CertificateSubject,
        key: &PublicPoint,
        ttl: Duration,
    ) -> Result<LeafCertificate, String> {
        let (now, trust, mut name) = (R::wall(), &ca.trust, DistinguishedName::new());
        name.push(DnType::OrganizationalUnitName, unit(subject.role));
        name.push(DnType::CommonName, subject.node.as_str());
        let mut params = draft::<R>(name, [backdated(now), now.after(ttl)], trust.version);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let names = subject
            .dns_sans
            .iter()
            .chain((subject.role == NodeRole::Server).then_some(&subject.server_name));
        for name in names.map(String::as_str).chain(["localhost"]) {
            params
                .subject_alt_names
                .push(SanType::DnsName(name.try_into().map_err(unsigned)?));
        }
        let addresses = subject
            .ip_sans
            .iter()
            .copied()
            .chain([Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
        params
            .subject_alt_names
            .extend(addresses.map(SanType::IpAddress));
        let mut chain = vec![P256Key::new(&ca.key)?.certify(&params, key)?];
        chain.extend(
            trust
                .roots()
                .take(trust.previous.len())
                .filter_map(|root| root.cross_signed.clone()),
        );
        let renew_at = now.after(ttl / 1_000 * (500 + (R::random() % 150) as u32));
        Ok(LeafCertificate {
            chain,
            subject,
            root: trust.active.id.clone(),
            version: trust.version,
            not_before: backdated(now),
            renew_at,
            expires: now.after(ttl),
        })
    }
}

fn unit(role: NodeRole) -> String {
    format!("Muster {role} agent")
}

/// `chain` with the signer of its handshakes. That of `provider` is several times faster than ours, which is for a
/// provider that refuses to sign with random nonces.
pub(super) fn with_key(
    chain: Vec<Vec<u8>>,
    key: &PrivateScalar,
    provider: Option<&CryptoProvider>,
) -> Result<Arc<CertifiedKey>, String> {
    let own = P256Key::new(key)?;
    let whole = EcPrivateKey {
        private_key: &key.0,
        parameters: Some(EcParameters::NamedCurve(P256)),
        public_key: Some(&own.public.0),
    };
    let encoded = whole.to_der().map_err(|error| error.to_string())?;

    let loaded = provider.and_then(|it| {
        it.key_provider
            .load_private_key(PrivateKeyDer::Sec1(encoded.into()))
            .ok()
    });
    let signer = loaded.unwrap_or_else(|| Arc::new(own));
    Ok(Arc::new(CertifiedKey::new(
        chain.into_iter().map(Into::into).collect(),
        signer,
    )))
}

/// A certificate that only shows the key, for enrollment.
pub(super) fn self_signed(
    key: &PrivateScalar,
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, String> {
    let signer = P256Key::new(key)?;
    let certificate = signer.certify(&CertificateParams::default(), &signer.public)?;
    with_key(vec![certificate], key, Some(provider))
}

/// What a peer's certificate from the built-in CA says. It is only ever used to refuse a peer, so another CA gains
/// nothing by imitating it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedPeer {
    node: NodeName,
    pub(super) role: NodeRole,
    version: u64,
}

impl IssuedPeer {
    /// `None` for a certificate of another CA.
    pub fn of(certificate: &[u8]) -> Option<IssuedPeer> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let found = parsed
            .subject()
            .iter_organizational_unit()
            .next()?
            .as_str()
            .ok()?;
        let role = [NodeRole::Server, NodeRole::Client]
            .into_iter()
            .find(|role| unit(*role) == found)?;
        let node =
            NodeName::parse(parsed.subject().iter_common_name().next()?.as_str().ok()?).ok()?;
        Some(IssuedPeer {
            node,
            role,
            version: u64::from_be_bytes(parsed.raw_serial().get(1..9)?.try_into().ok()?),
        })
    }

    pub(super) fn check(&self, trust: &TrustBundle) -> Result<(), String> {
        if trust.revokes(&self.node, self.version) {
            Err(format!("the certificate of node {} is revoked", self.node))
        } else {
            Ok(())
        }
    }
}
