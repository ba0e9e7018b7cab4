//! The ECDSA that Go has and ring lacks: SHA-512 on every curve, and the curve P-521. RustCrypto's crates verify and
//! sign; this file only adapts them to rustls.

use muster_runtime::Runtime;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use std::sync::LazyLock;

/// The runtime's cryptography, with these algorithms added.
pub fn crypto_provider<R: Runtime>() -> CryptoProvider {
    CryptoProvider {
        signature_verification_algorithms: *ALGORITHMS,
        ..R::crypto()
    }
}

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = rustls::crypto::ring::default_provider().signature_verification_algorithms;
    let added = |is_wanted: &dyn Fn(&EcdsaVerifier) -> bool| -> Vec<&'static dyn SignatureVerificationAlgorithm> {
        VERIFIERS.iter().filter(|one| is_wanted(one)).map(|one| one as _).collect()
    };
    // In TLS 1.3 a scheme means the first algorithm of its list. In TLS 1.2 it names only the hash.
    let schemes = ring
        .mapping
        .iter()
        .copied()
        .chain([(SignatureScheme::ECDSA_NISTP521_SHA512, &[][..])]);
    let mapping = schemes.map(|(scheme, of_ring)| {
        (
            scheme,
            &*[of_ring, &added(&|one| one.hash.scheme == scheme)]
                .concat()
                .leak(),
        )
    });
    WebPkiSupportedAlgorithms {
        all: [ring.all, &added(&|_| true)].concat().leak(),
        mapping: mapping.collect::<Vec<_>>().leak(),
    }
});

#[derive(Debug)]
struct EcdsaCurve {
    id: AlgorithmIdentifier,
    /// Takes the public key, the message's digest and the signature.
    verify: fn(&[u8], &[u8], &[u8]) -> Option<()>,
}

#[derive(Debug)]
struct EcdsaHash {
    id: AlgorithmIdentifier,
    digest: &'static digest::Algorithm,
    scheme: SignatureScheme,
}

macro_rules! curve {
    ($curve:ident, $id:expr) => {
        EcdsaCurve {
            id: $id,
            verify: |key, digest, signature| {
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
                key.verify_prehash(digest, &$curve::ecdsa::Signature::from_der(signature).ok()?)
                    .ok()
            },
        }
    };
}

const P256: EcdsaCurve = curve!(p256, alg_id::ECDSA_P256);
const P384: EcdsaCurve = curve!(p384, alg_id::ECDSA_P384);
const P521: EcdsaCurve = curve!(p521, alg_id::ECDSA_P521);

static WITH_SHA256: EcdsaHash = EcdsaHash {
    id: alg_id::ECDSA_SHA256,
    digest: &SHA256,
    scheme: SignatureScheme::ECDSA_NISTP256_SHA256,
};
static WITH_SHA384: EcdsaHash = EcdsaHash {
    id: alg_id::ECDSA_SHA384,
    digest: &SHA384,
    scheme: SignatureScheme::ECDSA_NISTP384_SHA384,
};
static WITH_SHA512: EcdsaHash = EcdsaHash {
    id: alg_id::ECDSA_SHA512,
    digest: &SHA512,
    scheme: SignatureScheme::ECDSA_NISTP521_SHA512,
};

#[derive(Debug)]
struct EcdsaVerifier {
    curve: EcdsaCurve,
    hash: &'static EcdsaHash,
}

static VERIFIERS: [EcdsaVerifier; 5] = [
    EcdsaVerifier {
        curve: P521,
        hash: &WITH_SHA512,
    },
    EcdsaVerifier {
        curve: P521,
        hash: &WITH_SHA384,
    },
    EcdsaVerifier {
        curve: P521,
        hash: &WITH_SHA256,
    },
    EcdsaVerifier {
        curve: P384,
        hash: &WITH_SHA512,
    },
    EcdsaVerifier {
        curve: P256,
        hash: &WITH_SHA512,
    },
];

impl SignatureVerificationAlgorithm for EcdsaVerifier {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let digest = digest::digest(self.hash.digest, message);
        // The crate needs a digest of at least half the field size, which SHA-256 is not on P-521. Leading zeros do not
        // change its value.
        let padding = if self.curve.id == alg_id::ECDSA_P521 {
            64 - digest.as_ref().len()
        } else {
            0
        };
        (self.curve.verify)(
            public_key,
            &[&[0; 32][..padding], digest.as_ref()].concat(),
            signature,
        )
        .ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve.id
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.hash.id
    }
}

/// A private key on P-521. Its signatures need no random numbers (RFC 6979).
#[derive(Debug, Clone)]
pub(super) struct P521Key(p521::ecdsa::SigningKey);

impl P521Key {
    /// The key with this secret scalar.
    pub(super) fn new(secret: &[u8]) -> Option<P521Key> {
        p521::ecdsa::SigningKey::from_slice(secret)
            .ok()
            .map(P521Key)
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered
            .contains(&self.scheme())
            .then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(
            &alg_id::ECDSA_P521,
            self.0.verifying_key().to_sec1_point(false),
        ))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed: Result<p521::ecdsa::Signature, _> =
            p521::ecdsa::signature::Signer::try_sign(&self.0, message);
        signed
            .map(|signature| signature.to_der().as_bytes().to_vec())
            .map_err(|error| Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
