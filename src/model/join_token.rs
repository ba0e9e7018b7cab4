//! The text form of a join token.

use super::{Secret, SecretDigest, sha256};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::fmt;

/// Names the format, and lets secret scanners find tokens.
const PREFIX: &str = "mjt1_";

/// What a new node needs to verify the servers and to be admitted. Redacted in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The SHA-256 of the CA's root certificate.
    pub pin: [u8; 32],
    /// The credential.
    pub secret: [u8; 16],
    /// The servers' RPC port, which a node without the gossip key cannot learn from gossip.
    pub port: u16,
}

impl JoinToken {
    /// Parses a token. The error is the broken rule, and never quotes the text.
    pub fn parse(text: &str) -> Result<JoinToken, &'static str> {
        let encoded = text
            .trim()
            .strip_prefix(PREFIX)
            .ok_or("must begin with mjt1_, as 'muster join-token create' prints it")?;
        let decode = || {
            let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
            let (content, checksum) = bytes.split_last_chunk()?;
            let (pin, rest) = content.split_first_chunk()?;
            let (secret, port) = rest.split_first_chunk()?;
            let token = JoinToken {
                pin: *pin,
                secret: *secret,
                port: u16::from_be_bytes(port.try_into().ok()?),
            };
            (crc32fast::hash(content).to_be_bytes() == *checksum).then_some(token)
        };
        decode().ok_or("is truncated or mistyped: copy it again")
    }

    /// The text that [`parse`](JoinToken::parse) reads.
    pub fn text(&self) -> Secret {
        let mut bytes = [&self.pin[..], &self.secret, &self.port.to_be_bytes()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        Secret::new(&format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes)))
    }

    /// What servers store instead of the secret.
    pub fn digest(&self) -> SecretDigest {
        sha256(&self.secret)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::JoinToken;

    #[test]
    fn a_token_reads_back_unless_it_is_truncated_or_mistyped() {
        let token = JoinToken {
            pin: [1; 32],
            secret: [2; 16],
            port: 8300,
        };
        let text = token.text().reveal().to_owned();
        assert_eq!(JoinToken::parse(&format!(" {text}\r\n")), Ok(token));
        for at in 0..text.len() {
            let typo = if &text[at..=at] == "x" { "y" } else { "x" };
            assert!(
                JoinToken::parse(&text[..at]).is_err()
                    && JoinToken::parse(&[&text[..at], typo, &text[at + 1..]].concat()).is_err()
            );
        }
    }
}
