//! Private keys in every form that Go and openssl write.

use super::ecdsa::P521Key;
use pkcs8::spki::SubjectPublicKeyInfoRef;
use pkcs8::{ObjectIdentifier, PrivateKeyInfoRef};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::SigningKey;
use sec1::EcPrivateKey;
use sec1::der::asn1::OctetStringRef;
use sec1::der::{self, Decode, Encode};
use std::sync::Arc;

/// The algorithm of an elliptic-curve key.
pub const ELLIPTIC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
/// The curve P-256.
pub const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
/// The curve P-384.
pub const P384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");
/// The algorithm of an RSA key.
pub const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const P521: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.35");

/// Why a private key cannot sign for a certificate.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeyFault {
    /// It belongs to another certificate.
    Mismatch,
    /// Its algorithm, curve or size is not supported.
    Unsupported,
}

/// Loads the private key of the certificate whose `SubjectPublicKeyInfo` is `public`.
pub(super) fn signing_key(
    key: &PrivateKeyDer<'_>,
    public: &[u8],
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, KeyFault> {
    let parsed = SubjectPublicKeyInfoRef::from_der(public).map_err(|_| KeyFault::Unsupported)?;
    let curve = parsed
        .algorithm
        .parameters_oid()
        .ok()
        .filter(|curve| [P256, P384, P521].contains(curve));
    let completed = || {
        let whole = whole_pkcs8(key, &parsed).ok()??;
        if curve != Some(P521) {
            return provider
                .key_provider
                .load_private_key(PrivatePkcs8KeyDer::from(whole).into())
                .ok();
        }
        let inner = EcPrivateKey::from_der(
            PrivateKeyInfoRef::from_der(&whole)
                .ok()?
                .private_key
                .as_bytes(),
        )
        .ok()?;
        Some(Arc::new(P521Key::new(inner.private_key)?) as Arc<dyn SigningKey>)
    };
    match provider
        .key_provider
        .load_private_key(key.clone_key())
        .ok()
        .or_else(completed)
    {
        Some(key) if key.public_key().is_none_or(|own| *own == *public) => Ok(key),
        None if curve.is_none() => Err(KeyFault::Unsupported),
        Some(_) | None => Err(KeyFault::Mismatch),
    }
}

/// Converts a key to the one form that `ring` reads. `None` if its type differs from the public key's.
pub fn whole_pkcs8(
    key: &PrivateKeyDer<'_>,
    public: &SubjectPublicKeyInfoRef<'_>,
) -> der::Result<Option<Vec<u8>>> {
    let (kind, secret) = match key {
        PrivateKeyDer::Pkcs8(key) => {
            let outer = PrivateKeyInfoRef::from_der(key.secret_pkcs8_der())?;
            (outer.algorithm.oid, outer.private_key.as_bytes())
        }
        PrivateKeyDer::Sec1(key) => (ELLIPTIC, key.secret_sec1_der()),
        PrivateKeyDer::Pkcs1(key) => (RSA, key.secret_pkcs1_der()),
        _ => return Ok(None),
    };
    if kind != public.algorithm.oid {
        return Ok(None);
    }
    if kind != ELLIPTIC {
        return PrivateKeyInfoRef::new(public.algorithm, OctetStringRef::new(secret)?)
            .to_der()
            .map(Some);
    }
    // The file may omit the public key, which `ring` requires.
    let whole = EcPrivateKey {
        parameters: None,
        public_key: public.subject_public_key.as_bytes(),
        ..EcPrivateKey::from_der(secret)?
    };
    PrivateKeyInfoRef::new(public.algorithm, OctetStringRef::new(&whole.to_der()?)?)
        .to_der()
        .map(Some)
}
