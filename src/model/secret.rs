//! ACL token secrets, and the identity of a caller.

use super::{MaskedUrl, sha256};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::fmt;
use std::sync::{Arc, LazyLock};

/// The SHA-256 of a secret.
pub type SecretDigest = [u8; 32];

static ANONYMOUS: LazyLock<Secret> = LazyLock::new(|| Secret::new("anonymous"));

/// The secret of a token. Redacted in logs, and compared by digest so that timing reveals nothing about it.
#[derive(Clone)]
pub struct Secret(Arc<(SecretDigest, Box<str>)>);

impl Secret {
    /// What the API shows instead of a secret that the client may not see.
    pub const HIDDEN: &str = "<hidden>";

    /// The secret with this text.
    pub fn new(text: &str) -> Secret {
        Secret(Arc::new((sha256(text.as_bytes()), text.into())))
    }

    /// Like `new`, but `None` for an empty string, which means "no token" everywhere.
    pub fn given(text: &str) -> Option<Secret> {
        (!text.is_empty()).then(|| Secret::new(text))
    }

    /// The secret of the anonymous token.
    pub fn anonymous() -> &'static Secret {
        &ANONYMOUS
    }

    /// What tokens are looked up by.
    pub fn digest(&self) -> &SecretDigest {
        &self.0.0
    }

    /// The text: for its file, and for clients that may see it.
    pub fn reveal(&self) -> &str {
        &self.0.1
    }
}

/// Redacts an address for messages: a [URL](MaskedUrl), a list with `password=`, or what follows `provider=aws`.
pub fn without_credentials(address: &str) -> String {
    if let Some(provider) = address
        .split([' ', '"'])
        .find(|word| word.starts_with("provider="))
    {
        let quote = if address.starts_with('"') { "\"" } else { "" };
        return format!("{quote}{provider} ...{quote}");
    }
    if let Some((before, _)) = address
        .split_once("password=")
        .filter(|(it, _)| !it.contains('?'))
    {
        return format!("{}password=***", MaskedUrl(before));
    }
    MaskedUrl(address).to_string()
}

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        self.digest() == other.digest()
    }
}

impl Eq for Secret {}

impl PartialOrd for Secret {
    fn partial_cmp(&self, other: &Secret) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Secret {
    fn cmp(&self, other: &Secret) -> Ordering {
        self.digest().cmp(other.digest())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.reveal())
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Secret, D::Error> {
        String::deserialize(from).map(|text| Secret::new(&text))
    }
}

/// The identity behind a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Requester {
    /// A caller without a token.
    #[default]
    Anonymous,
    /// The holder of this secret.
    Token(Secret),
    /// A server doing internal work. It holds the whole state, so ACLs do not apply.
    Server,
}

impl Requester {
    /// The secret of the token to authorize with; `None` for a server.
    pub fn secret(&self) -> Option<&Secret> {
        match self {
            Requester::Anonymous => Some(Secret::anonymous()),
            Requester::Token(secret) => Some(secret),
            Requester::Server => None,
        }
    }
}

impl From<Option<Secret>> for Requester {
    fn from(secret: Option<Secret>) -> Requester {
        secret.map_or(Requester::Anonymous, Requester::Token)
    }
}
