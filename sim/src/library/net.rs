//! TCP between programs, for a protocol of your own. Streams have tokio's `AsyncRead` and `AsyncWrite`.

use super::{context, time};
use muster_runtime::{Runtime, TcpListener as _};
use sim_world::runtime::{Sim, tcp};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Connects to `HOST:PORT`, where `HOST` is a name or an address. As on Linux, it tries a silent host for 127 s.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    // So that a loop which retries an immediate error does not spin.
    time::sleep(Duration::from_micros(100)).await;
    let invalid = |rule| io::Error::new(io::ErrorKind::InvalidInput, rule);
    let parts = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) =
        parts.ok_or_else(|| invalid(format!("the address {address:?} must be HOST:PORT")))?;
    Sim::tcp_connect(context::resolve(host).map_err(invalid)?.addr(port))
        .await
        .map(TcpStream)
}

/// Listens on a port of this host.
#[track_caller]
pub fn listen(port: u16) -> io::Result<TcpListener> {
    context::me();
    tcp::Listener::bind((Ipv4Addr::UNSPECIFIED, port).into()).map(TcpListener)
}

/// A listening socket.
#[derive(Debug)]
pub struct TcpListener(tcp::Listener);

impl TcpListener {
    /// Waits for a connection, and returns it with the peer's address.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.0
            .accept()
            .await
            .map(|(stream, peer)| (TcpStream(stream), peer))
    }
}

/// A connection.
#[derive(Debug)]
pub struct TcpStream(tcp::Stream);

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
