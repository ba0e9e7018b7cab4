//! Gossip encryption keys. A member encrypts with the primary (first) key and decrypts with any installed key.
//!
//! A key is rotated online in three steps: install the new key everywhere, make it primary everywhere, then remove the
//! old one. At every point each member can decrypt all traffic:
//!
//! ```text
//!            n1           n2           primary n1 / n2
//! install    [old, new]   [old]        old / old
//!            [old, new]   [old, new]   old / old
//! use        [new, old]   [old, new]   new / old
//!            [new, old]   [new, old]   new / new
//! remove     [new]        [new, old]   new / new
//! ```

use aes_gcm::aead::consts::U12;
use aes_gcm::aes::Aes192;
use aes_gcm::{AeadInOut, Aes128Gcm, Aes256Gcm, AesGcm, KeyInit, Nonce};
use muster_model::{GossipKey, GossipKeyError};
use std::fmt;
use std::sync::Arc;

/// Maximum keys in a keyring. A rotation needs two; all of them fit in one query response.
pub const MAX_KEYS: usize = 16;

/// First byte of every encrypted message. Plaintext datagrams and frames never start with it.
const SEALED: u8 = 0x5e;

const NONCE: usize = 12;
const TAG: usize = 16;
const OVERHEAD: usize = 1 + NONCE + TAG;

/// Generated at random for each message, so that members sharing a key do not reuse a nonce.
pub type SealNonce = [u8; NONCE];

/// One change of a keyring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyringChange {
    /// Add a key for decryption.
    Install(GossipKey),
    /// Make a key primary.
    Use(GossipKey),
    /// Remove a key.
    Remove(GossipKey),
}

impl KeyringChange {
    /// Whether applying this change after `other` takes back what `other` did.
    pub fn undoes(&self, other: &KeyringChange) -> bool {
        use KeyringChange::{Install, Remove, Use};

        match (self, other) {
            (Use(key), Use(other)) => key != other,
            (Install(key), Remove(other)) | (Remove(key), Install(other)) => key == other,
            _ => false,
        }
    }
}

/// Why a keyring change was rejected. The messages follow Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// The text is not a valid key.
    #[error(transparent)]
    Key(#[from] GossipKeyError),
    /// Only an installed key can be used.
    #[error("Requested key is not in the keyring")]
    Unknown,
    /// The primary key cannot be removed.
    #[error("Removing the primary key is not allowed")]
    Primary,
    /// [`MAX_KEYS`] are installed.
    #[error("the keyring has {MAX_KEYS} keys already: remove those that are not in use")]
    Full,
}

/// Why a message could not be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnopenedError {
    /// No key matches, or the message was altered.
    #[error("No installed keys could decrypt the message")]
    NoKey,
    /// The message is plaintext.
    #[error("Encryption is configured but remote state is not encrypted")]
    Clear,
}

#[derive(Clone)]
enum Cipher {
    Aes128(Arc<Aes128Gcm>),
    Aes192(Arc<AesGcm<Aes192, U12>>),
    Aes256(Arc<Aes256Gcm>),
}

impl Cipher {
    fn of(key: &GossipKey) -> Cipher {
        let (bytes, fits) = (key.bytes(), "the length was matched");
        match bytes.len() {
            16 => Cipher::Aes128(Arc::new(Aes128Gcm::new_from_slice(bytes).expect(fits))),
            24 => Cipher::Aes192(Arc::new(AesGcm::new_from_slice(bytes).expect(fits))),
            32 => Cipher::Aes256(Arc::new(Aes256Gcm::new_from_slice(bytes).expect(fits))),
            length => unreachable!("a gossip key of {length} bytes"),
        }
    }

    /// Encrypts `content` in place and returns its tag.
    fn encrypt(&self, nonce: &SealNonce, content: &mut [u8]) -> [u8; TAG] {
        let (nonce, mark) = (Nonce::from(*nonce), [SEALED]);
        let tag = match self {
            Cipher::Aes128(cipher) => cipher.encrypt_inout_detached(&nonce, &mark, content.into()),
            Cipher::Aes192(cipher) => cipher.encrypt_inout_detached(&nonce, &mark, content.into()),
            Cipher::Aes256(cipher) => cipher.encrypt_inout_detached(&nonce, &mark, content.into()),
        };
        tag.expect("messages are shorter than the 64 GiB that AES-GCM takes")
            .into()
    }

    /// Decrypts `content` in place if the tag verifies.
    fn decrypt(&self, nonce: &SealNonce, content: &mut [u8], tag: &[u8; TAG]) -> bool {
        let (nonce, mark, tag) = (Nonce::from(*nonce), [SEALED], (*tag).into());
        match self {
            Cipher::Aes128(cipher) => {
                cipher.decrypt_inout_detached(&nonce, &mark, content.into(), &tag)
            }
            Cipher::Aes192(cipher) => {
                cipher.decrypt_inout_detached(&nonce, &mark, content.into(), &tag)
            }
            Cipher::Aes256(cipher) => {
                cipher.decrypt_inout_detached(&nonce, &mark, content.into(), &tag)
            }
        }
        .is_ok()
    }
}

/// A key with its initialized cipher.
#[derive(Clone)]
struct InstalledKey {
    key: GossipKey,
    cipher: Cipher,
}

impl InstalledKey {
    fn new(key: GossipKey) -> InstalledKey {
        InstalledKey {
            cipher: Cipher::of(&key),
            key,
        }
    }
}

impl fmt::Debug for InstalledKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)
    }
}

/// A member's keys, primary first. Never empty.
#[derive(Debug, Clone)]
pub struct Keyring {
    installed: Vec<InstalledKey>,
}

impl Keyring {
    /// A ring of one key.
    pub fn new(primary: GossipKey) -> Keyring {
        Keyring {
            installed: vec![InstalledKey::new(primary)],
        }
    }

    /// The key used for encryption.
    pub fn primary(&self) -> &GossipKey {
        &self.installed[0].key
    }

    /// All keys, primary first.
    pub fn keys(&self) -> impl Iterator<Item = &GossipKey> {
        self.installed.iter().map(|installed| &installed.key)
    }

    /// Applies one change.
    pub fn change(&mut self, change: KeyringChange) -> Result<(), KeyringError> {
        match change {
            KeyringChange::Install(key) => self.install(key),
            KeyringChange::Use(key) => self.make_primary(&key),
            KeyringChange::Remove(key) => self.remove(&key),
        }
    }

    /// Adds a key for decryption. Does nothing if it is already installed.
    pub fn install(&mut self, key: GossipKey) -> Result<(), KeyringError> {
        if self.keys().any(|known| *known == key) {
            return Ok(());
        }
        if self.installed.len() >= MAX_KEYS {
            return Err(KeyringError::Full);
        }
        self.installed.push(InstalledKey::new(key));
        Ok(())
    }

    /// Encrypts with `key` from now on.
    pub fn make_primary(&mut self, key: &GossipKey) -> Result<(), KeyringError> {
        let place = self
            .keys()
            .position(|known| known == key)
            .ok_or(KeyringError::Unknown)?;
        self.installed[..=place].rotate_right(1);
        Ok(())
    }

    /// Removes `key`. Does nothing if it is not installed.
    pub fn remove(&mut self, key: &GossipKey) -> Result<(), KeyringError> {
        if self.primary() == key {
            return Err(KeyringError::Primary);
        }
        self.installed.retain(|known| known.key != *key);
        Ok(())
    }

    /// Encrypts `content` with the primary key. Layout: marker, nonce, ciphertext, tag.
    pub fn seal(&self, nonce: &SealNonce, content: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::with_capacity(content.len() + OVERHEAD);
        sealed.push(SEALED);
        sealed.extend_from_slice(nonce);
        sealed.extend_from_slice(content);
        let tag = self.installed[0]
            .cipher
            .encrypt(nonce, &mut sealed[1 + NONCE..]);
        sealed.extend_from_slice(&tag);
        sealed
    }

    /// Decrypts a message with whichever installed key matches.
    pub fn open(&self, sealed: &[u8]) -> Result<Vec<u8>, UnopenedError> {
        if !is_sealed(sealed) {
            return Err(UnopenedError::Clear);
        }
        let (nonce, rest) = sealed[1..]
            .split_first_chunk::<NONCE>()
            .ok_or(UnopenedError::NoKey)?;
        let (ciphertext, tag) = rest.split_last_chunk::<TAG>().ok_or(UnopenedError::NoKey)?;
        let mut content = ciphertext.to_vec();
        // A wrong key fails the tag check before anything is decrypted.
        let opens = |installed: &InstalledKey| installed.cipher.decrypt(nonce, &mut content, tag);
        if self.installed.iter().any(opens) {
            Ok(content)
        } else {
            Err(UnopenedError::NoKey)
        }
    }
}

/// Whether `bytes` starts with the marker of an encrypted message.
pub fn is_sealed(bytes: &[u8]) -> bool {
    bytes.first() == Some(&SEALED)
}

#[cfg(test)]
mod tests {
    use super::{Keyring, KeyringError, MAX_KEYS, UnopenedError, is_sealed};
    use muster_model::GossipKey;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    fn key(n: u8, length: usize) -> GossipKey {
        GossipKey::of(&vec![n; length]).unwrap()
    }

    #[test]
    fn the_known_answer_of_aes_gcm() {
        // McGrew and Viega's test case 14: AES-256, a key and a nonce of zeros, 16 zero bytes. There is no associated
        // data in it, so only the ciphertext can be compared.
        let sealed = Keyring::new(key(0, 32)).seal(&[0; 12], &[0; 16]);
        let expected = [
            0xce, 0xa7, 0x40, 0x3d, 0x4d, 0x60, 0x6b, 0x6e, 0x07, 0x4e, 0xc5, 0xd3, 0xba, 0xf3,
            0x9d, 0x18,
        ];
        assert_eq!(sealed[13..29], expected);
    }

    #[test]
    fn a_change_of_keys_never_parts_two_members() {
        let (old, new) = (key(1, 16), key(2, 32));
        let (mut one, mut other) = (Keyring::new(old.clone()), Keyring::new(old.clone()));
        let meet = |one: &Keyring, other: &Keyring| {
            for (speaker, listener) in [(one, other), (other, one)] {
                assert_eq!(
                    listener.open(&speaker.seal(&[9; 12], b"hello")).unwrap(),
                    b"hello"
                );
            }
        };
        let steps: [fn(&mut Keyring, &GossipKey, &GossipKey) -> Result<(), KeyringError>; 3] = [
            |ring, _, new| ring.install(new.clone()),
            |ring, _, new| ring.make_primary(new),
            |ring, old, _| ring.remove(old),
        ];
        for step in steps {
            step(&mut one, &old, &new).unwrap();
            meet(&one, &other);
            step(&mut other, &old, &new).unwrap();
            meet(&one, &other);
        }
        assert_eq!(one.keys().collect::<Vec<_>>(), [&new]);
    }

    #[test]
    fn what_would_lock_members_out_is_refused() {
        let mut ring = Keyring::new(key(1, 16));
        assert_eq!(ring.remove(&key(1, 16)), Err(KeyringError::Primary));
        assert_eq!(ring.make_primary(&key(2, 16)), Err(KeyringError::Unknown));
        assert_eq!(
            (ring.remove(&key(3, 16)), ring.install(key(1, 16))),
            (Ok(()), Ok(())),
            "nothing changes, and nothing is wrong"
        );
        for n in 2..=MAX_KEYS {
            ring.install(key(n as u8, 16)).unwrap();
        }
        assert_eq!(ring.install(key(200, 16)), Err(KeyringError::Full));
        ring.make_primary(&key(5, 16)).unwrap();
        assert_eq!(
            ring.keys().take(3).collect::<Vec<_>>(),
            [&key(5, 16), &key(1, 16), &key(2, 16)],
            "the order of the others stays"
        );
    }

    #[test]
    fn clear_and_foreign_messages_are_told_apart() {
        let ring = Keyring::new(key(1, 24));
        assert_eq!(ring.open(b"\0clear"), Err(UnopenedError::Clear));
        assert_eq!(ring.open(b""), Err(UnopenedError::Clear));
        assert_eq!(
            ring.open(&Keyring::new(key(2, 24)).seal(&[0; 12], b"x")),
            Err(UnopenedError::NoKey)
        );
        assert_eq!(
            format!("{ring:?}"),
            "Keyring { installed: [GossipKey(hidden)] }"
        );
    }

    proptest! {
        #[test]
        fn what_is_changed_or_cut_does_not_open(content in proptest::collection::vec(any::<u8>(), 0..100), at in any::<proptest::sample::Index>(), bit in 0..8u8) {
            let ring = Keyring::new(key(3, 16));
            let sealed = ring.seal(&[4; 12], &content);
            assert!(is_sealed(&sealed));
            prop_assert_eq!(ring.open(&sealed), Ok(content));
            let mut changed = sealed.clone();
            let at = at.index(sealed.len());
            changed[at] ^= 1 << bit;
            assert!(ring.open(&changed).is_err() && ring.open(&sealed[..at]).is_err());
        }
    }
}
