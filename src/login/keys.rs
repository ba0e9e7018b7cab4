//! An issuer's public keys, and the adapter through which `jsonwebtoken` verifies signatures with ring.

use super::LoginError;
use jsonwebtoken::Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{Error as SignatureError, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header, Validation};
use muster_model::quote;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde_json::{Map, Value};
use std::sync::Arc;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_SIG_ED25519};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;

/// HMAC is absent: a public key must never serve as a shared secret.
pub(super) const ALGORITHMS: [Algorithm; 9] = [
    RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA,
];
const KEY_TYPES: &str = "RSA with 2048 to 8192 bits, P-256, P-384 or Ed25519";
/// A JWT without a `kid` is tried with every key.
const MAX_KEYS: usize = 256;
const MAX_DOCUMENT_BYTES: usize = 1 << 20;

/// The public keys of one issuer. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct JwtKeys(Arc<[IssuerKey]>);

#[derive(Debug)]
struct IssuerKey {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

impl JwtKeys {
    /// Parses public keys or certificates in PEM.
    pub fn from_pem(texts: &[String]) -> Result<JwtKeys, String> {
        let invalid = |number: usize| {
            format!("key {number} must be a PUBLIC KEY or CERTIFICATE in PEM: {KEY_TYPES}")
        };
        JwtKeys::of(
            (1..)
                .zip(texts)
                .map(|(number, text)| IssuerKey::from_pem(text).ok_or_else(|| invalid(number)))
                .collect::<Result<_, _>>()?,
        )
    }

    /// Parses a JWK Set. Unusable keys are skipped, as RFC 7517, section 5, asks.
    pub fn from_jwks(body: &[u8]) -> Result<JwtKeys, String> {
        let set = document(body)?;
        let keys = set["keys"]
            .as_array()
            .ok_or("the response is not a JWK Set: it has no list \"keys\"")?;
        JwtKeys::of(keys.iter().filter_map(IssuerKey::from_jwk).collect())
    }

    /// The URL of the JWK Set in the OIDC discovery document of `issuer`.
    pub fn discovered_url(issuer: &str, body: &[u8]) -> Result<String, String> {
        let found = document(body)?;
        let named = found["issuer"].as_str().unwrap_or_default();
        match found["jwks_uri"].as_str() {
            _ if named != issuer => Err(format!(
                "its issuer {} must equal OIDCDiscoveryURL",
                quote(named)
            )),
            Some(url) if url.starts_with("https://") || issuer.starts_with("http://") => {
                Ok(url.to_owned())
            }
            other => Err(format!(
                "its jwks_uri {} must be an https:// URL",
                quote(other.unwrap_or_default())
            )),
        }
    }

    fn of(keys: Vec<IssuerKey>) -> Result<JwtKeys, String> {
        if keys.len() > MAX_KEYS {
            Err(format!(
                "there are {} keys, the most are {MAX_KEYS}",
                keys.len()
            ))
        } else {
            Ok(JwtKeys(keys.into()))
        }
    }

    /// The claims of `token`, if one of the keys has signed it. They are not validated.
    pub(super) fn signed_claims(&self, header: &Header, token: &str) -> Result<Value, LoginError> {
        // A program that embeds this library may have chosen a provider of its own.
        if CryptoProvider::try_get_default().is_none() {
            let _ = RING.install_default();
        }
        // The crate would read the system's clock.
        let mut only_signature = Validation {
            validate_exp: false,
            validate_aud: false,
            ..Validation::new(header.alg)
        };
        only_signature.required_spec_claims.clear();
        let is_meant = |key: &&IssuerKey| {
            key.id.is_none()
                || header.kid.as_ref().is_none_or(String::is_empty)
                || key.id == header.kid
        };
        for key in self
            .0
            .iter()
            .filter(is_meant)
            .filter(|key| key.algorithms.contains(&header.alg))
        {
            match jsonwebtoken::decode::<Map<String, Value>>(token, &key.key, &only_signature) {
                Ok(verified) => return Ok(verified.claims.into()),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => {
                    return Err(LoginError::Rejected(format!(
                        "the JWT is malformed: {error}"
                    )));
                }
            }
        }
        Err(LoginError::UnknownKey)
    }
}

/// Parses an issuer's response.
pub(super) fn document(body: &[u8]) -> Result<Value, String> {
    if body.len() > MAX_DOCUMENT_BYTES {
        return Err(format!(
            "the response has {} bytes, the most are {MAX_DOCUMENT_BYTES}",
            body.len()
        ));
    }
    serde_json::from_slice(body).map_err(|error| format!("the response is not JSON: {error}"))
}

impl IssuerKey {
    fn from_pem(text: &str) -> Option<IssuerKey> {
        let text = text.trim().as_bytes();
        match CertificateDer::from_pem_slice(text) {
            Ok(der) => IssuerKey::from_spki(
                x509_parser::parse_x509_certificate(&der)
                    .ok()?
                    .1
                    .public_key(),
            ),
            Err(_) => IssuerKey::from_spki(
                &SubjectPublicKeyInfo::from_der(
                    &SubjectPublicKeyInfoDer::from_pem_slice(text).ok()?,
                )
                .ok()?
                .1,
            ),
        }
    }

    fn from_spki(spki: &SubjectPublicKeyInfo<'_>) -> Option<IssuerKey> {
        let (bytes, curve) = (
            &*spki.subject_public_key.data,
            spki.algorithm
                .parameters
                .as_ref()
                .and_then(|curve| curve.as_oid().ok()),
        );
        let (algorithms, key) = match spki.parsed().ok()? {
            PublicKey::RSA(rsa) if (256..=1_024).contains(&unpadded(rsa.modulus).len()) => (
                AlgorithmFamily::Rsa.algorithms().to_vec(),
                DecodingKey::from_rsa_raw_components(rsa.modulus, rsa.exponent),
            ),
            PublicKey::EC(_) if curve == Some(OID_EC_P256) => {
                (vec![ES256], DecodingKey::from_ec_der(bytes))
            }
            PublicKey::EC(_) if curve == Some(OID_NIST_EC_P384) => {
                (vec![ES384], DecodingKey::from_ec_der(bytes))
            }
            _ if spki.algorithm.algorithm == OID_SIG_ED25519 => {
                (vec![EdDSA], DecodingKey::from_ed_der(bytes))
            }
            _ => return None,
        };
        Some(IssuerKey {
            id: None,
            algorithms,
            key,
        })
    }

    fn from_jwk(jwk: &Value) -> Option<IssuerKey> {
        let text = |name: &str| jwk[name].as_str().filter(|text| !text.is_empty());
        // Some issuers pad their base64.
        let number = |name: &str| Some(text(name)?.trim_end_matches('='));

        // Signing keys may name other uses than "sig", such as SPIFFE's "jwt-svid".
        if text("use") == Some("enc") {
            return None;
        }

        let (mut algorithms, key) = match (text("kty")?, text("crv")) {
            ("RSA", _) => (
                AlgorithmFamily::Rsa.algorithms().to_vec(),
                DecodingKey::from_rsa_components(number("n")?, number("e")?),
            ),
            ("EC", Some("P-256")) => (
                vec![ES256],
                DecodingKey::from_ec_components(number("x")?, number("y")?),
            ),
            ("EC", Some("P-384")) => (
                vec![ES384],
                DecodingKey::from_ec_components(number("x")?, number("y")?),
            ),
            ("OKP", Some("Ed25519")) => {
                (vec![EdDSA], DecodingKey::from_ed_components(number("x")?))
            }
            _ => return None,
        };
        if let Some(only) = text("alg").and_then(|name| name.parse::<Algorithm>().ok()) {
            algorithms.retain(|algorithm| *algorithm == only);
        }

        Some(IssuerKey {
            id: text("kid").map(str::to_owned),
            algorithms,
            key: key.ok()?,
        })
    }
}

/// ring rejects a number with leading zeros.
fn unpadded(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), SignatureError> {
        let rsa = |padding| match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => RsaPublicKeyComponents {
                n: unpadded(n),
                e: unpadded(e),
            }
            .verify(padding, message, signed)
            .is_ok(),
            DecodingKeyKind::SecretOrDer(_) => false,
        };
        let curve = |curve: &'static dyn VerificationAlgorithm| {
            self.1.try_get_as_bytes().is_ok_and(|point| {
                UnparsedPublicKey::new(curve, point)
                    .verify(message, signed)
                    .is_ok()
            })
        };
        let is_valid = match self.0 {
            RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            ES256 => curve(&signature::ECDSA_P256_SHA256_FIXED),
            ES384 => curve(&signature::ECDSA_P384_SHA384_FIXED),
            EdDSA => curve(&signature::ED25519),
            _ => false,
        };
        if is_valid {
            Ok(())
        } else {
            Err(SignatureError::new())
        }
    }
}
