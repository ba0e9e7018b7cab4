//! Why an HTTP response cannot be read: shared by health checks and the Docker client.

use std::fmt;

/// Longest head of an answer, in bytes. Beyond it the answer is refused.
pub const MAX_HEAD_BYTES: usize = 64 * 1024;

/// Why an answer is none. The texts are those of Go's `net/http`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResponseError {
    /// It does not begin as HTTP does.
    NotHttp(String),
    /// Its code is not one.
    Status(String),
    /// A line of its head is not `name: value`.
    Header(String),
    /// Its head is longer than `MAX_HEAD_BYTES`.
    HeadTooLong,
    /// How long the body is cannot be told.
    Length(String),
    /// Its chunks are not as they should be.
    Chunk,
    /// It ended before its time; nothing had come at all if `empty`.
    Ended {
        /// Whether nothing had come at all.
        empty: bool,
    },
}

impl fmt::Display for ResponseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const BROKEN: &str = "net/http: HTTP/1.x transport connection broken:";
        match self {
            ResponseError::NotHttp(line) => write!(f, "{BROKEN} malformed HTTP response {line:?}"),
            ResponseError::Status(code) => write!(f, "{BROKEN} malformed HTTP status code {code:?}"),
            ResponseError::Header(line) => write!(f, "{BROKEN} malformed MIME header line: {line}"),
            ResponseError::HeadTooLong => write!(f, "net/http: server response headers exceeded {MAX_HEAD_BYTES} bytes; aborted"),
            ResponseError::Length(value) => write!(f, "{BROKEN} bad Content-Length {value:?}"),
            ResponseError::Chunk => f.write_str("malformed chunked encoding"),
            ResponseError::Ended { empty: true } => f.write_str("EOF"),
            ResponseError::Ended { empty: false } => f.write_str("unexpected EOF"),
        }
    }
}

impl std::error::Error for ResponseError {}
