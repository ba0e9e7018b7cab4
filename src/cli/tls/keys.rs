//! Private keys: generates them in Go's format, and reads CA keys in every format that Consul and openssl write.

use super::pem;
use muster_tls::{ELLIPTIC, P256, P384, RSA, whole_pkcs8};
use pkcs8::spki::SubjectPublicKeyInfoRef;
use pkcs8::{ObjectIdentifier, PrivateKeyInfoRef};
use rcgen::{
    KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256,
    PublicKeyData, SignatureAlgorithm,
};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use sec1::der::asn1::UintRef;
use sec1::der::{self, Decode, EncodePem};
use sec1::{EcParameters, EcPrivateKey, LineEnding};

const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

/// The RSA modulus sizes that `ring` can sign with, in bytes.
const MODULUS: std::ops::RangeInclusive<usize> = 256..=512;

/// A new key on the curve P-256, and its file: an `EC PRIVATE KEY` that names its curve.
pub(super) fn generate() -> Result<(KeyPair, String), String> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
        .map_err(|error| format!("cannot generate a key: {error}"))?;
    let file =
        sec1_file(key.serialized_der()).map_err(|error| format!("cannot write a key: {error}"))?;
    Ok((key, file))
}

fn sec1_file(pkcs8: &[u8]) -> der::Result<String> {
    let outer = PrivateKeyInfoRef::from_der(pkcs8)?;
    let mut inner = EcPrivateKey::from_der(outer.private_key.as_bytes())?;
    inner.parameters = Some(EcParameters::NamedCurve(P256));
    inner.to_pem(LineEnding::LF)
}

/// Reads the key in `file` and checks that it matches `public`. The error is meant to follow the file name.
pub(super) fn belonging(file: Vec<u8>, public: &[u8]) -> Result<KeyPair, String> {
    let key: PrivateKeyDer<'_> = pem::read(file, "private key")?;
    let foreign = || "has a key that does not belong to the CA's certificate".to_owned();
    let public = SubjectPublicKeyInfoRef::from_der(public).map_err(|_| foreign())?;
    let algorithm = algorithm(&public)?;
    let pkcs8 = whole_pkcs8(&key, &public)
        .map_err(|_| "has a damaged private key".to_owned())?
        .ok_or_else(foreign)?;
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(pkcs8), algorithm);
    key.ok()
        .filter(|key| key.der_bytes() == public.subject_public_key.raw_bytes())
        .ok_or_else(foreign)
}

/// The signature algorithm for a CA with this public key.
fn algorithm(public: &SubjectPublicKeyInfoRef<'_>) -> Result<&'static SignatureAlgorithm, String> {
    let curve = public.algorithm.parameters_oid().ok();
    let modulus = || {
        Vec::<UintRef<'_>>::from_der(public.subject_public_key.raw_bytes())
            .ok()?
            .first()
            .map(|n| n.as_bytes().len())
    };
    match public.algorithm.oid {
        ELLIPTIC if curve == Some(P256) => Ok(&PKCS_ECDSA_P256_SHA256),
        ELLIPTIC if curve == Some(P384) => Ok(&PKCS_ECDSA_P384_SHA384),
        ED25519 => Ok(&PKCS_ED25519),
        RSA if modulus().is_some_and(|bytes| MODULUS.contains(&bytes)) => Ok(&PKCS_RSA_SHA256),
        _ => Err(
            "has a key of another kind than P-256, P-384, Ed25519, and RSA of 2048 to 4096 bits"
                .to_owned(),
        ),
    }
}
