//! Why an HTTP response cannot be read: shared by health checks and the Docker client.

use std::fmt;

/// The limit on a response's head.
pub const MAX_HEAD_BYTES: usize = 64 * 1024;

/// Why an HTTP response is malformed. The messages are those of Go's `net/http`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResponseError {
    /// It does not start with an HTTP status line.
    NotHttp(String),
    /// The status code is invalid.
    Status(String),
    /// A header line is not `name: value`.
    Header(String),
    /// The head exceeds 64 KiB.
    HeadTooLong,
    /// `Content-Length` is invalid.
    Length(String),
    /// The chunked encoding is invalid.
    Chunk,
    /// The connection closed before the response was complete.
    Ended {
        /// Whether no byte was received at all.
        empty: bool,
    },
}

impl fmt::Display for ResponseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const BROKEN: &str = "net/http: HTTP/1.x transport connection broken:";
        match self {
            ResponseError::NotHttp(line) => write!(f, "{BROKEN} malformed HTTP response {line:?}"),
            ResponseError::Status(code) => {
                write!(f, "{BROKEN} malformed HTTP status code {code:?}")
            }
            ResponseError::Header(line) => write!(f, "{BROKEN} malformed MIME header line: {line}"),
            ResponseError::HeadTooLong => write!(
                f,
                "net/http: server response headers exceeded {MAX_HEAD_BYTES} bytes; aborted"
            ),
            ResponseError::Length(value) => write!(f, "{BROKEN} bad Content-Length {value:?}"),
            ResponseError::Chunk => f.write_str("malformed chunked encoding"),
            ResponseError::Ended { empty: true } => f.write_str("EOF"),
            ResponseError::Ended { empty: false } => f.write_str("unexpected EOF"),
        }
    }
}

impl std::error::Error for ResponseError {}
