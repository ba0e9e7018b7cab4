//! Deterministic TLS. ring takes keys and nonces from the operating system; here both come from the node's random
//! stream. The rest of the handshake is as in production.

use super::Sim;
use muster_runtime::Runtime;
use rustls::crypto::{
    ActiveKeyExchange, CryptoProvider, GetRandomFailed, KeyProvider, SecureRandom, SharedSecret,
    SupportedKxGroup, ring,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;
use rustls::{Error, NamedGroup, PeerMisbehaved};
use std::sync::Arc;
use x25519_dalek::{PublicKey, StaticSecret};

/// ring's provider with the node's random stream as its entropy.
pub fn provider() -> CryptoProvider {
    CryptoProvider {
        secure_random: &NodeDraws,
        key_provider: &RepeatableKeys,
        kx_groups: vec![&DrawnX25519],
        ..ring::default_provider()
    }
}

fn fill(bytes: &mut [u8]) {
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&Sim::random().to_le_bytes()[..chunk.len()]);
    }
}

/// Refuses the ECDSA keys of the built-in CA, which then signs deterministically. ring would draw each nonce itself.
#[derive(Debug)]
struct RepeatableKeys;

impl KeyProvider for RepeatableKeys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        if let PrivateKeyDer::Sec1(_) = key {
            return Err(Error::General(
                "ring's ECDSA signatures do not repeat".to_owned(),
            ));
        }
        ring::default_provider().key_provider.load_private_key(key)
    }
}

#[derive(Debug)]
struct NodeDraws;

impl SecureRandom for NodeDraws {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        fill(bytes);
        Ok(())
    }
}

/// X25519 with a secret from the node's random stream.
#[derive(Debug)]
struct DrawnX25519;

impl SupportedKxGroup for DrawnX25519 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut secret = [0; 32];
        fill(&mut secret);
        let secret = StaticSecret::from(secret);
        let public = PublicKey::from(&secret);
        Ok(Box::new(Exchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

struct Exchange {
    secret: StaticSecret,
    public: PublicKey,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer: [u8; 32] = peer
            .try_into()
            .map_err(|_| PeerMisbehaved::InvalidKeyShare)?;
        Ok(SharedSecret::from(
            &self
                .secret
                .diffie_hellman(&PublicKey::from(peer))
                .as_bytes()[..],
        ))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_bytes()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}
