//! The local address of outgoing RPC connections.

use muster_config::Listen;
use muster_runtime::Runtime;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// The addresses that an agent dials from. On a host with several, a firewall may admit only those that it binds.
#[derive(Debug, Clone, Copy, Default)]
pub struct SourceAddress {
    /// `None` leaves the choice to the routing table.
    local: Option<IpAddr>,
    /// For other datacenters.
    wan: Option<IpAddr>,
}

impl SourceAddress {
    /// The addresses from which an agent with these listeners dials.
    pub fn of(listen: &Listen) -> SourceAddress {
        let specified = |addr: SocketAddr| Some(addr.ip()).filter(|ip| !ip.is_unspecified());

        SourceAddress {
            local: specified(listen.rpc.unwrap_or(listen.serf_lan)),
            wan: listen.serf_wan.and_then(specified),
        }
    }

    /// The source for connections to other datacenters.
    pub(super) fn for_wan(self) -> SourceAddress {
        SourceAddress {
            local: self.wan,
            ..self
        }
    }

    pub(super) async fn connect<R: Runtime>(self, peer: SocketAddr) -> io::Result<R::TcpStream> {
        match self.local.filter(|source| can_reach(*source, peer.ip())) {
            Some(source) => R::tcp_connect_from(source, peer).await,
            None => R::tcp_connect(peer).await,
        }
    }
}

fn can_reach(source: IpAddr, peer: IpAddr) -> bool {
    source.is_ipv4() == peer.is_ipv4() && (peer.is_loopback() || !source.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::{IpAddr, SourceAddress, can_reach};

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn other_datacenters_are_dialled_from_the_wan_address() {
        let source = SourceAddress {
            local: Some(ip("10.0.0.1")),
            wan: Some(ip("192.0.2.1")),
        };
        assert_eq!(source.for_wan().local, Some(ip("192.0.2.1")));
    }

    #[test]
    fn a_source_reaches_its_own_family_and_loopback_only_itself() {
        let cases = [
            ("10.0.0.1", "10.0.0.2", true),
            ("10.0.0.1", "127.0.0.1", true),
            ("127.0.0.1", "127.0.0.2", true),
            ("127.0.0.1", "10.0.0.2", false),
            ("10.0.0.1", "2001:db8::1", false),
        ];
        for (source, peer, reaches) in cases {
            assert_eq!(
                can_reach(ip(source), ip(peer)),
                reaches,
                "{source} to {peer}"
            );
        }
    }
}
