//! Gossip encryption keys.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use std::fmt;
use std::sync::Arc;

/// A key of a valid AES length. Redacted in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct GossipKey(Arc<[u8]>);

/// An invalid gossip key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GossipKeyError {
    /// It is not valid base64.
    #[error("illegal base64 data: {0}")]
    Base64(String),
    /// It has this invalid length in bytes.
    #[error("key size must be 16, 24 or 32 bytes; this key has {0}")]
    Length(usize),
}

impl GossipKey {
    /// Reads a key in base64, as `muster keygen` prints it.
    pub fn parse(text: &str) -> Result<GossipKey, GossipKeyError> {
        let bytes = BASE64_STANDARD
            .decode(text.trim())
            .map_err(|error| GossipKeyError::Base64(error.to_string()))?;
        GossipKey::of(&bytes)
    }

    /// The key of these bytes.
    pub fn of(bytes: &[u8]) -> Result<GossipKey, GossipKeyError> {
        match bytes.len() {
            16 | 24 | 32 => Ok(GossipKey(bytes.into())),
            length => Err(GossipKeyError::Length(length)),
        }
    }

    /// The raw key.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The key in base64: for its file, and for operators who ask for it.
    pub fn reveal(&self) -> String {
        BASE64_STANDARD.encode(&self.0)
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GossipKey(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::{GossipKey, GossipKeyError};

    #[test]
    fn a_key_has_one_of_three_lengths_and_hides() {
        for length in [16, 24, 32] {
            let key = GossipKey::of(&vec![7; length]).unwrap();
            assert_eq!(
                GossipKey::parse(&format!("{}\n", key.reveal())).unwrap(),
                key
            );
            assert_eq!(format!("{key:?}"), "GossipKey(hidden)");
        }
        assert_eq!(GossipKey::parse("c2hvcnQ="), Err(GossipKeyError::Length(5)));
        assert_eq!(
            GossipKey::parse("c2hvcnQ=").unwrap_err().to_string(),
            "key size must be 16, 24 or 32 bytes; this key has 5"
        );
        assert!(matches!(
            GossipKey::parse("no*base64"),
            Err(GossipKeyError::Base64(_))
        ));
    }
}
