//! Buffered, size-limited reads from the server under test.

use super::NativeError;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Applies to one run of a check.
pub const MAX_READ_BYTES: usize = 1 << 20;

const MAX_LINE_BYTES: usize = 8192;

pub struct ServerConnection<S> {
    stream: S,
    unread: Vec<u8>,
    begin: usize,
    total: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ServerConnection<S> {
    pub fn new(stream: S) -> ServerConnection<S> {
        ServerConnection {
            stream,
            unread: Vec::new(),
            begin: 0,
            total: 0,
        }
    }

    /// Returns the stream for a TLS upgrade. Fails if bytes are still buffered, because that plaintext would be taken
    /// for TLS data.
    pub fn into_stream(self) -> Result<S, NativeError> {
        if self.begin < self.unread.len() {
            return Err(NativeError::Unexpected(
                "nothing before TLS",
                quoted(&self.unread[self.begin..]),
            ));
        }
        Ok(self.stream)
    }

    pub async fn say(&mut self, bytes: &[u8]) -> Result<(), NativeError> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// Reads exactly `n` bytes.
    pub async fn bytes(&mut self, n: usize) -> Result<Vec<u8>, NativeError> {
        if n > MAX_READ_BYTES {
            return Err(NativeError::TooLong(MAX_READ_BYTES));
        }
        while self.unread.len() - self.begin < n {
            self.hear().await?;
        }
        let taken = self.unread[self.begin..self.begin + n].to_vec();
        self.begin += n;
        Ok(taken)
    }

    /// The next line, without its terminator.
    pub async fn line(&mut self) -> Result<String, NativeError> {
        let mut searched = 0;
        loop {
            let unread = &self.unread[self.begin..];
            if let Some(end) = unread[searched..]
                .iter()
                .position(|byte| *byte == b'\n')
                .map(|at| searched + at)
            {
                let line = String::from_utf8_lossy(&unread[..end])
                    .trim_end_matches('\r')
                    .to_owned();
                self.begin += end + 1;
                return Ok(line);
            }
            searched = unread.len();
            if searched > MAX_LINE_BYTES {
                return Err(NativeError::TooLong(MAX_LINE_BYTES));
            }
            self.hear().await?;
        }
    }

    async fn hear(&mut self) -> Result<(), NativeError> {
        if self.begin == self.unread.len() {
            self.unread.clear();
            self.begin = 0;
        }
        self.unread.reserve(1024);
        let n = self.stream.read_buf(&mut self.unread).await?;
        if n == 0 {
            return Err(NativeError::Ended);
        }
        self.total += n;
        if self.total > MAX_READ_BYTES {
            Err(NativeError::TooLong(MAX_READ_BYTES))
        } else {
            Ok(())
        }
    }
}

/// The start of a response, quoted for an error.
pub fn quoted(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(64)]).into_owned()
}
