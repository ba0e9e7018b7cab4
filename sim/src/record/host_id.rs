//! Host numbers and the addresses that follow from them.

use std::cell::Cell;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

thread_local! {
    static IS_IPV6: Cell<bool> = const { Cell::new(false) };
}

/// Gives the hosts of this thread's run IPv6 addresses. Call it before any of them starts.
pub(crate) fn use_ipv6() {
    IS_IPV6.set(true);
}

/// A host's number: the last part of its address, 10.0.0.x or fd00::x.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub u8);

/// The host that runs the scenario itself. Faults never hit it.
pub const SUPERVISOR: HostId = HostId(254);

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl HostId {
    /// The host's address.
    pub fn ip(self) -> IpAddr {
        if IS_IPV6.get() {
            IpAddr::V6(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, self.0.into()))
        } else {
            IpAddr::V4(Ipv4Addr::new(10, 0, 0, self.0))
        }
    }

    /// A socket address of the host.
    pub fn addr(self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip(), port)
    }

    /// The host that `ip` refers to from `me`; `None` outside the simulated network.
    pub fn behind(ip: IpAddr, me: HostId) -> Option<HostId> {
        let host = match ip {
            IpAddr::V4(v4) if v4.is_loopback() || v4.is_unspecified() => return Some(me),
            IpAddr::V4(v4) => HostId(v4.octets()[3]),
            IpAddr::V6(v6) => HostId(v6.octets()[15]),
        };
        (host.ip() == ip).then_some(host)
    }
}

#[cfg(test)]
mod tests {
    use super::HostId;

    #[test]
    fn loopback_is_oneself_and_foreign_networks_are_nobody() {
        assert_eq!(
            HostId::behind("127.0.0.1".parse().unwrap(), HostId(3)),
            Some(HostId(3))
        );
        assert_eq!(HostId::behind(HostId(4).ip(), HostId(3)), Some(HostId(4)));
        assert_eq!(
            HostId::behind("192.168.0.4".parse().unwrap(), HostId(3)),
            None
        );
        assert_eq!(HostId::behind("::1".parse().unwrap(), HostId(3)), None);
    }
}
