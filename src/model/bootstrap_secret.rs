//! The secret by which the first servers of a `secure` cluster recognise each other.

use super::Secret;
use ring::hmac;

/// Anyone who reaches a server's RPC port gets a MAC, and could guess a short secret offline.
const MIN_LENGTH: usize = 32;

/// An HMAC-SHA-256.
pub type BootstrapMac = [u8; 32];

/// `bootstrap_secret`. It only keys MACs: it never crosses the network, and no key is derived from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapSecret(Secret);

impl BootstrapSecret {
    /// The error is the broken rule, and never quotes the text.
    pub fn parse(text: &str) -> Result<BootstrapSecret, String> {
        let text = text.trim();
        if text.len() < MIN_LENGTH {
            return Err(format!(
                "must have at least {MIN_LENGTH} characters: 'muster keygen' prints a suitable one"
            ));
        }
        Ok(BootstrapSecret(Secret::new(text)))
    }

    /// The HMAC-SHA-256 of `message` under this secret.
    pub fn sign(&self, message: &[u8]) -> BootstrapMac {
        let tag = hmac::sign(&self.key(), message);
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Compares in constant time.
    pub fn verifies(&self, message: &[u8], mac: &BootstrapMac) -> bool {
        hmac::verify(&self.key(), message, mac).is_ok()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.0.reveal().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::BootstrapSecret;

    #[test]
    fn a_mac_holds_for_one_secret_and_one_message() {
        let [ours, other] = ["a", "b"].map(|it| BootstrapSecret::parse(&it.repeat(32)).unwrap());
        let mac = ours.sign(b"message");

        assert!(ours.verifies(b"message", &mac));
        assert!(!ours.verifies(b"massage", &mac));
        assert!(!other.verifies(b"message", &mac));
        assert!(BootstrapSecret::parse(&"a".repeat(31)).is_err());
        assert!(!format!("{ours:?}").contains("aaa"));
    }
}
