//! HTTP API errors.

use muster_acl::Denial;
use muster_model::ErrorKind;
use std::borrow::Cow;

/// The body of a client agent's 429. Consul sends none.
const RPC_RATE_ADVICE: &str =
    "the agent's rate limit exceeded: try again later, or raise its limits.rpc_rate";

/// A client agent's RPC rate limit was hit.
pub const RPC_RATE_EXCEEDED: &str = "RPC rate limit exceeded";

/// An HTTP status and message. Consul's clients match on the message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ApiError {
    /// The HTTP status.
    pub status: u16,
    /// The whole body, without a newline.
    pub text: Cow<'static, str>,
    /// Why the cluster failed the request. `None` for an error of the HTTP layer, such as a malformed
    /// parameter.
    pub kind: Option<ErrorKind>,
}

impl From<Denial> for ApiError {
    fn from(denial: Denial) -> ApiError {
        ApiError::of_kind(denial.kind(), denial.to_string())
    }
}

impl ApiError {
    /// The error with Consul's status for `kind`: 500, except for ACLs and limits.
    pub fn of_kind(kind: ErrorKind, text: impl Into<Cow<'static, str>>) -> ApiError {
        let (status, text) = match kind {
            ErrorKind::RateLimited => (429, Cow::Borrowed(RPC_RATE_ADVICE)),
            ErrorKind::Overloaded => (503, text.into()),
            ErrorKind::TooLarge => (413, text.into()),
            ErrorKind::AclDisabled => (401, text.into()),
            ErrorKind::TokenNotFound | ErrorKind::TokenInvalid | ErrorKind::PermissionDenied => {
                (403, text.into())
            }
            ErrorKind::Unavailable
            | ErrorKind::UnknownOutcome
            | ErrorKind::UnknownRemoteOutcome
            | ErrorKind::SessionNotFound
            | ErrorKind::MembersUnreached
            | ErrorKind::Rejected => (500, text.into()),
        };

        ApiError {
            status,
            text,
            kind: Some(kind),
        }
    }

    /// A server's request limit was reached.
    pub fn over_limit(status: u16, text: String) -> ApiError {
        ApiError {
            status,
            text: text.into(),
            kind: Some(ErrorKind::RateLimited),
        }
    }

    /// 500: the state machine rejected a command.
    pub fn rejected(text: String) -> ApiError {
        ApiError::of_kind(ErrorKind::Rejected, text)
    }

    /// An error with an arbitrary status.
    pub fn new(status: u16, text: impl Into<Cow<'static, str>>) -> ApiError {
        ApiError {
            status,
            text: text.into(),
            kind: None,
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
