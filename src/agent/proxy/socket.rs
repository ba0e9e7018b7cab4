//! A connection of a proxy to a client or to an instance, over TCP or a Unix socket.

use crate::runtime::TcpStream;
use tokio::io::{AsyncRead, AsyncWrite};

pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

pub(super) trait ProxySocket: Send {
    fn bytes(&mut self) -> &mut dyn ByteStream;
    /// So that half an answer does not look whole. A Unix socket has no way to say it.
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
