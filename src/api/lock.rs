//! `/v1/lock/verify`, a Muster extension: checks that the lock behind a fencing token is still held.

use super::ApiError;
use muster_model::LockToken;
use serde::Serialize;

/// The response header that carries the fencing token of a newly acquired lock.
pub const TOKEN_HEADER: &str = "x-muster-lock-token";

/// Parses a fencing token.
///
/// # Errors
/// 400, describing the expected format.
pub fn parse_token(text: &str) -> Result<LockToken, ApiError> {
    LockToken::parse(text).map_err(|error| ApiError::bad_request(error.to_string()))
}

/// The response. The status is 200 if the lock is held and 409 if not, for clients that check only the status.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Verified {
    /// Whether it is held.
    pub valid: bool,
    /// Why not; empty if it is.
    pub reason: String,
    /// The locked key, each byte that is not UTF-8 as U+FFFD.
    pub key: String,
    /// The session that the token was issued to.
    pub session: String,
    /// The key's `LockIndex` when the lock was acquired.
    pub lock_index: u64,
}
