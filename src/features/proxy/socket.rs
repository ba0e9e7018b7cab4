//! A proxy's stream to a client or an upstream, over TCP or a Unix socket.

use muster_runtime::TcpStream;
use tokio::io::{AsyncRead, AsyncWrite};

pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

pub(super) trait ProxySocket: Send {
    fn bytes(&mut self) -> &mut dyn ByteStream;
    /// Makes closing send a reset, so that a truncated response does not look complete. Unix sockets cannot.
    fn reset_on_close(&self) {}
}

pub(super) struct TcpSide<S>(pub S);

pub(super) struct UnixSide<S>(pub S);

impl<S: TcpStream> ProxySocket for TcpSide<S> {
    fn bytes(&mut self) -> &mut dyn ByteStream {
        &mut self.0
    }

    fn reset_on_close(&self) {
        self.0.reset_on_close();
    }
}

impl<S: ByteStream> ProxySocket for UnixSide<S> {
    fn bytes(&mut self) -> &mut dyn ByteStream {
        &mut self.0
    }
}
