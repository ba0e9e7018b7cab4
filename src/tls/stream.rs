//! Streams that may use TLS, and whose first bytes may have been peeked.

use super::IssuedPeer;
use rustls::pki_types::CertificateDer;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

/// A plaintext or TLS stream.
#[derive(Debug)]
pub enum MaybeTls<S> {
    /// Without encryption.
    Plain(S),
    /// After a completed TLS handshake.
    Tls(Box<TlsStream<S>>),
}

impl<S> MaybeTls<S> {
    /// The peer's certificate, if it has presented one.
    pub fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        let MaybeTls::Tls(stream) = self else {
            return None;
        };
        stream.get_ref().1.peer_certificates()?.first()
    }

    /// The peer, if its certificate is from the built-in CA.
    pub fn issued_peer(&self) -> Option<IssuedPeer> {
        IssuedPeer::of(self.peer_certificate()?)
    }
}

impl<S> MaybeTls<PeekedStream<S>> {
    /// The stream below TLS.
    pub fn socket(&self) -> &S {
        match self {
            MaybeTls::Plain(stream) => &stream.stream,
            MaybeTls::Tls(stream) => &stream.get_ref().0.stream,
        }
    }

    /// The same, to change how it is watched. Reading or writing it would break the TLS session.
    pub fn socket_mut(&mut self) -> &mut S {
        match self {
            MaybeTls::Plain(stream) => &mut stream.stream,
            MaybeTls::Tls(stream) => &mut stream.get_mut().0.stream,
        }
    }

    /// The bytes of TLS records that have been read so far, including those of an incomplete one.
    pub fn ciphertext_bytes(&self) -> u64 {
        match self {
            MaybeTls::Plain(_) => 0,
            MaybeTls::Tls(stream) => stream.get_ref().0.received,
        }
    }
}

/// How many bytes identify a client's protocol.
const PEEKED: usize = 2;

/// A TLS record starts with the handshake type and the version's first byte (RFC 8446, section 5.1). No RPC frame or
/// HTTP request starts that way.
const HANDSHAKE: [u8; PEEKED] = [0x16, 0x03];

/// A stream that replays the bytes which were peeked to detect its protocol.
#[derive(Debug)]
pub struct PeekedStream<S> {
    stream: S,
    ahead: [u8; PEEKED],
    /// The unread part of `ahead` runs from here to `seen`.
    read: usize,
    seen: usize,
    /// The bytes that were read after those.
    received: u64,
}

impl<S> PeekedStream<S> {
    /// Wraps a stream without peeking yet.
    pub fn new(stream: S) -> PeekedStream<S> {
        PeekedStream {
            stream,
            ahead: [0; PEEKED],
            read: 0,
            seen: 0,
            received: 0,
        }
    }
}

impl<S: AsyncRead + Unpin> PeekedStream<S> {
    /// Waits for the first bytes, and returns whether they start a TLS handshake.
    pub(super) async fn begins_tls(&mut self) -> io::Result<bool> {
        while self.seen < PEEKED {
            let count = self.stream.read(&mut self.ahead[self.seen..]).await?;
            if count == 0 {
                return Ok(false);
            }
            self.seen += count;
            if self.ahead[0] != HANDSHAKE[0] {
                return Ok(false);
            }
        }
        Ok(self.ahead == HANDSHAKE)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PeekedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read < self.seen {
            let count = buf.remaining().min(self.seen - self.read);
            buf.put_slice(&self.ahead[self.read..self.read + count]);
            self.read += count;
            return Poll::Ready(Ok(()));
        }

        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.received += (buf.filled().len() - before) as u64;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PeekedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for MaybeTls<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            MaybeTls::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for MaybeTls<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            MaybeTls::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            MaybeTls::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, bytes),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, bytes),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            MaybeTls::Plain(stream) => stream.is_write_vectored(),
            MaybeTls::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            MaybeTls::Plain(stream) => Pin::new(stream).poll_flush(cx),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            MaybeTls::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            // The peer must get `close_notify` before the TCP close, and only once.
            MaybeTls::Tls(stream) => {
                ready!(Pin::new(stream).poll_shutdown(cx))?;
                Poll::Ready(Ok(()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PeekedStream;
    use muster_runtime::Runtime;
    use muster_runtime::tokio::Tokio;
    use tokio::io::AsyncReadExt;

    #[test]
    fn what_was_looked_at_is_read_again() {
        for (sent, tls) in [
            (&b"\x16\x03\x01rest"[..], true),
            (b"\x16\x01\0\0", false),
            (b"GET / HTTP/1.1", false),
            (b"\x16", false),
            (b"", false),
        ] {
            Tokio::block_on(async {
                let mut stream = PeekedStream::new(sent);
                assert_eq!(stream.begins_tls().await.unwrap(), tls, "{sent:?}");
                let mut read = Vec::new();
                stream.read_to_end(&mut read).await.unwrap();
                assert_eq!(read, sent);
            });
        }
    }
}
