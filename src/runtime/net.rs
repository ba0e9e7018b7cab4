//! The socket traits that an agent needs.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncWrite};

/// An I/O error as Go prints it, such as `connection refused`. A truncated stream is `unexpected EOF`, also in TLS
/// without `close_notify` (RFC 8446, section 6.1).
pub fn os_text(cause: &io::Error) -> String {
    if cause.kind() == io::ErrorKind::UnexpectedEof {
        return "unexpected EOF".to_owned();
    }
    let mut text = cause.to_string();
    if let Some(end) = text.find(" (os error ") {
        text.truncate(end);
    }
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    text
}

/// A bound UDP socket.
pub trait UdpSocket: Send + Sync + 'static {
    /// The bound address, with port 0 resolved.
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// Connects the socket to `peer`. It then receives only from there, and fails with `ConnectionRefused` after an
    /// ICMP port unreachable (RFC 1122, section 4.1.3.3). Send only to `peer`.
    fn connect(&self, peer: SocketAddr) -> impl Future<Output = io::Result<()>> + Send;
    /// Sends one datagram. Success does not mean delivery, and an unreachable host is no error.
    fn send_to(&self, bytes: &[u8], to: SocketAddr) -> impl Future<Output = io::Result<()>> + Send;
    /// Receives one datagram into `buf`, truncating it to fit. Not cancel safe: call it in a loop in its own task.
    fn recv_from(
        &self,
        buf: &mut [u8],
    ) -> impl Future<Output = io::Result<(usize, SocketAddr)>> + Send;
    /// The file descriptor's number, for [`OpenFiles`](super::OpenFiles).
    fn descriptor(&self) -> usize;
}

/// A connected TCP stream.
pub trait TcpStream: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {
    /// The address of this end.
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// The address of the remote end.
    fn peer_addr(&self) -> io::Result<SocketAddr>;
    /// The file descriptor's number, for [`OpenFiles`](super::OpenFiles).
    fn descriptor(&self) -> usize;
    /// Lets the caller's [`Executor`](super::Executor) watch the socket, instead of the one that opened it.
    fn adopt(&mut self);
    /// Makes dropping the stream send a reset instead of a clean EOF.
    fn reset_on_close(&self) {}
    /// Undoes [`reset_on_close`](TcpStream::reset_on_close).
    fn close_in_order(&self) {}
}

/// A listening TCP socket.
pub trait TcpListener: Send + Sync + 'static {
    /// The type of accepted connections.
    type Stream: TcpStream;
    /// The bound address, with port 0 resolved.
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// Waits for the next connection.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;
}
