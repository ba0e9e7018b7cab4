//! A proxy's TCP or Unix listener.

use super::socket::{ProxySocket, TcpSide, UnixSide};
use futures_util::stream::{BoxStream, unfold};
use futures_util::{StreamExt, TryStreamExt};
use muster_config::ListenAddress;
use muster_runtime::{Runtime, TcpListener, TcpStream};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) struct ProxyClient {
    pub stream: Box<dyn ProxySocket>,
    /// The peer address and the local address.
    pub ends: Option<[SocketAddr; 2]>,
    pub descriptor: usize,
}

/// Listens until its last clone is dropped, so a reload can pass it to the next proxy without a gap.
#[derive(Clone)]
pub struct ProxyListener {
    /// With port 0 resolved.
    pub address: ListenAddress,
    pub(super) clients: Arc<tokio::sync::Mutex<BoxStream<'static, io::Result<ProxyClient>>>>,
}

impl ProxyListener {
    /// Binds `address`.
    pub async fn bind<R: Runtime>(address: &ListenAddress) -> io::Result<ProxyListener> {
        let (address, clients) = match address {
            ListenAddress::Unix(path) => {
                let client = |(stream, descriptor)| ProxyClient {
                    stream: Box::new(UnixSide(stream)),
                    ends: None,
                    descriptor,
                };
                (
                    address.clone(),
                    R::unix_listen(path).await?.map_ok(client).boxed(),
                )
            }
            ListenAddress::Tcp(addr) => {
                let listener = R::tcp_listen(*addr).await?;
                let address = ListenAddress::Tcp(listener.local_addr()?);
                let client = |(stream, from): (R::TcpStream, _)| ProxyClient {
                    ends: stream.local_addr().ok().map(|to| [from, to]),
                    descriptor: stream.descriptor(),
                    stream: Box::new(TcpSide(stream)),
                };
                (
                    address,
                    unfold(listener, |listener| async {
                        Some((listener.accept().await, listener))
                    })
                    .map_ok(client)
                    .boxed(),
                )
            }
        };
        Ok(ProxyListener {
            address,
            clients: Arc::new(clients.into()),
        })
    }
}
