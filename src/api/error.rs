//! HTTP API errors.

use crate::acl::Denial;
use std::borrow::Cow;

/// A client agent's RPC rate limit was hit. Consul responds with 429 and no body.
pub const RPC_RATE_EXCEEDED: &str = "RPC rate limit exceeded";

/// An HTTP status and message. Consul's clients match on the message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ApiError {
    /// The HTTP status.
    pub status: u16,
    /// The whole body, without a newline.
    pub text: Cow<'static, str>,
}

impl From<Denial> for ApiError {
    fn from(denial: Denial) -> ApiError {
        ApiError::new(403, denial.to_string())
    }
}

impl ApiError {
    /// Maps a server's error message to a status: 500, except for ACL denials and rate limiting.
    pub fn of_refusal(text: String) -> ApiError {
        let status = match text.as_str() {
            RPC_RATE_EXCEEDED => return ApiError::new(429, ""),
            super::acl::DISABLED => 401,
            text if Denial::is_text_of(text) => 403,
            _ => 500,
        };
        ApiError::new(status, text)
    }

    /// An error with an arbitrary status.
    pub fn new(status: u16, text: impl Into<Cow<'static, str>>) -> ApiError {
        ApiError {
            status,
            text: text.into(),
        }
    }

    /// 400: a parameter or body is malformed.
    pub fn bad_request(text: impl Into<Cow<'static, str>>) -> ApiError {
        ApiError::new(400, text)
    }

    /// 500, Consul's status for every error without a more specific one.
    pub fn internal(text: impl Into<Cow<'static, str>>) -> ApiError {
        ApiError::new(500, text)
    }
}
