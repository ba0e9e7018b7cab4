//! A refused request.

use crate::acl::Denial;
use std::borrow::Cow;

/// Why a client agent does not pass a request on. Consul answers 429 without a body then.
pub const RPC_RATE_EXCEEDED: &str = "RPC rate limit exceeded";

/// A status and the text that tells why, as clients of Consul match it.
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
    /// What a server refused with this text: 500, unless it is about access or the rate of requests.
    pub fn of_refusal(text: String) -> ApiError {
        let status = match text.as_str() {
            RPC_RATE_EXCEEDED => return ApiError::new(429, ""),
            super::acl::DISABLED => 401,
            text if Denial::is_text_of(text) => 403,
            _ => 500,
        };
        ApiError::new(status, text)
    }

    /// A refusal with any status.
    pub fn new(status: u16, text: impl Into<Cow<'static, str>>) -> ApiError {
        ApiError { status, text: text.into() }
    }

    /// 400: a parameter or body is malformed.
    pub fn bad_request(text: impl Into<Cow<'static, str>>) -> ApiError {
        ApiError::new(400, text)
    }

    /// 500: what Consul says of everything it has no better status for.
    pub fn internal(text: impl Into<Cow<'static, str>>) -> ApiError {
        ApiError::new(500, text)
    }
}
