//! UDP sockets that share an address.

use super::sys::system;
use crate::UdpSocket;
use rustix::net::{AddressFamily, SocketType};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// How many of the host's addresses get their own sockets on a wildcard bind.
const MAX_ADDRESSES: usize = 64;

/// Binds up to `most` sockets to `addr`. For a wildcard, each current host address also gets its own sockets: the
/// kernel delivers a datagram to the most specific one, so the reply has the right source address. A wildcard socket
/// would pick the source by route, and clients drop replies from an address that they did not query. Addresses added
/// later are served by the wildcard sockets.
pub(super) fn bind_shared(addr: SocketAddr, most: usize) -> io::Result<Vec<tokio::net::UdpSocket>> {
    // Detects another process on the address. With `SO_REUSEPORT` below, one that shares it would go unnoticed.
    drop(std::net::UdpSocket::bind(addr)?);
    let first = shared_socket(addr)?;
    let addr = first.local_addr()?;
    let mut sockets = vec![first];
    for _ in 1..most {
        sockets.push(shared_socket(addr)?);
    }
    if addr.ip().is_unspecified() {
        for ip in addresses(addr.ip()) {
            match (0..most)
                .map(|_| shared_socket(SocketAddr::new(ip, addr.port())))
                .collect::<io::Result<Vec<_>>>()
            {
                Ok(own) => sockets.extend(own),
                Err(error) => {
                    tracing::debug!(%ip, %error, "no dedicated socket for this address: responses may have another source address")
                }
            }
        }
    }
    Ok(sockets)
}

/// The host's addresses that the wildcard `all` covers, except those that need an interface scope.
fn addresses(all: IpAddr) -> BTreeSet<IpAddr> {
    let ips = if_addrs::get_if_addrs()
        .unwrap_or_default()
        .into_iter()
        .map(|interface| interface.ip());
    let text = |ip: &IpAddr| match ip {
        IpAddr::V4(_) => true,
        IpAddr::V6(ip) => all.is_ipv6() && !ip.is_unicast_link_local(),
    };
    ips.filter(text).take(MAX_ADDRESSES).collect()
}

/// A socket with `SO_REUSEPORT` (Linux 3.9), so that the kernel spreads senders over several.
fn shared_socket(addr: SocketAddr) -> io::Result<tokio::net::UdpSocket> {
    let socket = unbound_socket(addr)?;
    rustix::net::sockopt::set_socket_reuseport(&socket, true)?;
    rustix::net::bind(&socket, &addr)?;
    tokio::net::UdpSocket::from_std(socket.into())
}

pub(super) fn bind(addr: SocketAddr) -> io::Result<tokio::net::UdpSocket> {
    let socket = unbound_socket(addr)?;
    rustix::net::bind(&socket, &addr)?;
    tokio::net::UdpSocket::from_std(socket.into())
}

/// On `::` it takes IPv4 too, whatever `net.ipv6.bindv6only` says, as in Go.
fn unbound_socket(addr: SocketAddr) -> io::Result<std::os::fd::OwnedFd> {
    let family = if addr.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let socket = system().socket(family, SocketType::DGRAM)?;
    rustix::io::ioctl_fionbio(&socket, true)?;
    if addr.is_ipv6() && addr.ip().is_unspecified() {
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    }
    Ok(socket)
}

impl UdpSocket for tokio::net::UdpSocket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    async fn connect(&self, peer: SocketAddr) -> io::Result<()> {
        self.connect(peer).await
    }

    async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        self.send_to(bytes, to).await.map(drop)
    }

    async fn recv_from(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.recv_from(buf).await
    }

    fn descriptor(&self) -> usize {
        super::descriptors::number(self)
    }
}

#[cfg(test)]
mod tests {
    use super::{addresses, bind_shared};
    use crate::{Runtime, timeout, tokio::Tokio};
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};
    use std::time::Duration;

    #[test]
    fn at_every_address_the_answer_comes_from_the_one_that_was_asked() {
        Tokio::block_on(async {
            let all = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
            let sockets = bind_shared(SocketAddr::new(all, 0), 2).expect("binds");
            let port = sockets[0].local_addr().expect("bound").port();
            let addresses = addresses(all);
            assert!(addresses.contains(&IpAddr::V4(Ipv4Addr::LOCALHOST)));
            for socket in sockets {
                drop(Tokio::spawn(async move {
                    let mut buf = [0; 8];
                    while let Ok((length, from)) = socket.recv_from(&mut buf).await {
                        socket.send_to(&buf[..length], from).await.expect("sent");
                    }
                }));
            }
            for ip in addresses {
                // A connected socket, whose return route would pick another source address.
                let caller = tokio::net::UdpSocket::bind("127.0.0.1:0")
                    .await
                    .expect("binds");
                caller
                    .connect((ip, port))
                    .await
                    .expect("this machine has it");
                caller.send(b"?").await.expect("sent");
                let received =
                    timeout::<Tokio, _>(Duration::from_secs(10), caller.recv(&mut [0; 8])).await;
                assert_eq!(
                    received
                        .unwrap_or_else(|_| panic!("no answer from {ip}"))
                        .expect("received"),
                    1
                );
            }
        });
    }
}
