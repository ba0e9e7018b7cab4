//! Logins: verifies a bearer token, and applies binding rules to the identity that it proves.
//!
//! [`JwtConfig`] and [`LoginIdentity::matches`] need no stored auth method. Key fetching is in
//! `src/agent/cluster/access/jwt.rs`.

mod binding;
mod config;
mod identity;
mod jwt;
mod keys;
mod kubernetes;
#[cfg(test)]
mod tests;

pub use binding::{bind, check_rule, token_description};
pub use config::{JwtConfig, KeySource, MethodConfig, hide_credentials};
pub use identity::{LoginIdentity, MappedClaims};
pub use jwt::MAX_BEARER_BYTES;
pub use keys::JwtKeys;
pub use kubernetes::{KubernetesConfig, ServiceAccount};

/// Why a bearer token was not accepted. The text never contains the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The token is not valid.
    #[error("{0}")]
    Rejected(String),
    /// The signature is wrong, or the issuer has a key that is not known yet.
    #[error("no known key verifies the JWT's signature")]
    UnknownKey,
    /// The issuer could not be asked. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}
