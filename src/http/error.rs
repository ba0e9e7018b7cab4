//! Why a request has no complete response.

use muster_tls::{handshake_text, is_of_tls};
use std::error::Error;
use std::io;

/// Why a request has no complete response.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The connection has failed or ended, or the peer does not speak HTTP.
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    /// The body is longer than this limit.
    #[error("the response is longer than {0} bytes, the limit")]
    TooLong(usize),
}

impl FetchError {
    /// The error of the socket or of TLS, if one is the cause.
    pub fn io_cause(&self) -> Option<&io::Error> {
        let mut causes = std::iter::successors(self.source(), |&cause| cause.source());
        causes.find_map(|cause| cause.downcast_ref())
    }

    /// Whether the response is not valid HTTP.
    pub fn is_malformed(&self) -> bool {
        matches!(self, FetchError::Connection(error) if error.is_parse())
    }

    fn has_ended_early(&self) -> bool {
        matches!(self, FetchError::Connection(error) if error.is_canceled() || error.is_incomplete_message())
    }
}

impl From<FetchError> for io::Error {
    fn from(error: FetchError) -> io::Error {
        match error.io_cause() {
            // With TLS 1.3, a server refuses a client's certificate only after the handshake.
            Some(cause) if is_of_tls(cause) => {
                io::Error::new(io::ErrorKind::PermissionDenied, handshake_text(cause))
            }
            Some(cause) => io::Error::new(cause.kind(), error),
            None if error.has_ended_early() => io::Error::new(io::ErrorKind::UnexpectedEof, error),
            None => io::Error::other(error),
        }
    }
}
