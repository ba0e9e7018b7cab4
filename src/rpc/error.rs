//! RPC errors, classified by whether the caller may retry.

use std::fmt;

/// Why an RPC returned no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer never started it, so it is safe to retry anywhere.
    #[error("not sent: {0}")]
    NotSent(Cause),
    /// It was sent but got no reply, and may or may not have taken effect.
    #[error("outcome unknown: {0}")]
    Unknown(Cause),
    /// The peer's handler returned this error.
    #[error("{0}")]
    Refused(String),
}

/// How every release begins the error that replaces a reply.
const LONG_REPLY: &str = "the reply of ";

/// The error for a reply that exceeds [`RpcLimits::reply`](super::RpcLimits::reply).
pub(super) fn long_reply(length: usize, limit: usize) -> String {
    format!("{LONG_REPLY}{length} bytes is longer than {limit}")
}

impl CallError {
    /// Whether the handler has succeeded, and only its reply was too long.
    pub fn is_after_effect(&self) -> bool {
        matches!(self, CallError::Refused(text) if text.starts_with(LONG_REPLY))
    }
}

/// Why a call was not sent or not answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// Connecting failed.
    Dial(String),
    /// The connection was not established in time.
    DialTimeout,
    /// The peer rejected our hello with this message.
    Hello(String),
    /// The TLS handshake failed: one side does not trust the other's certificate, or has none.
    Tls(String),
    /// The body exceeds the frame size limit.
    TooLong {
        /// The body's length in bytes.
        length: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// Too many calls or bytes are already queued for this peer.
    QueueFull,
    /// The peer's limit on our blocking queries is reached.
    Busy,
    /// The call timed out.
    Patience,
    /// The peer sent nothing, not even a keepalive, within the idle timeout.
    Silent,
    /// The connection was lost.
    Lost(String),
    /// The pool was dropped, or the connection was closed as idle.
    Closed,
}

impl Cause {
    /// Whether nothing has arrived in time, not even an error.
    pub fn is_timeout(&self) -> bool {
        matches!(self, Cause::Silent | Cause::Patience | Cause::DialTimeout)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Dial(why) => write!(f, "cannot connect: {why}"),
            Cause::DialTimeout => f.write_str("cannot connect: deadline elapsed"),
            Cause::Hello(text) => write!(f, "the peer refused the connection: {text}"),
            Cause::Tls(why) => write!(f, "no connection in TLS: {why}"),
            Cause::TooLong { length, limit } => {
                write!(f, "a body of {length} bytes is longer than {limit}")
            }
            Cause::QueueFull => f.write_str("too much waits to be sent to this peer"),
            Cause::Busy => f.write_str("the peer holds as many waiting calls as it allows"),
            Cause::Patience => f.write_str("no reply in time"),
            Cause::Silent => f.write_str("the peer fell silent"),
            Cause::Lost(why) => write!(f, "connection lost: {why}"),
            Cause::Closed => f.write_str("connection closed"),
        }
    }
}
