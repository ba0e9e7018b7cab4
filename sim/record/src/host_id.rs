//! Host numbers and the addresses that follow from them.

use std::cell::Cell;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The network of a run's hosts.
#[derive(Clone, Copy)]
enum AddressRange {
    Private,
    Ipv6,
    Loopback,
}

thread_local! {
    static RANGE: Cell<AddressRange> = const { Cell::new(AddressRange::Private) };
}

/// Gives the hosts of this thread's run IPv6 addresses. Call it before any of them starts.
pub fn use_ipv6() {
    RANGE.set(AddressRange::Ipv6);
}

/// The same with 127.10.x.y, so that a real program that dials a host's address stays on its own machine.
pub fn use_loopback() {
    RANGE.set(AddressRange::Loopback);
}

/// A host's number: the last two bytes of its address, 10.0.x.y or fd00::x.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub u16);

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
        let [high, low] = self.0.to_be_bytes();
        match RANGE.get() {
            AddressRange::Private => Ipv4Addr::new(10, 0, high, low).into(),
            AddressRange::Ipv6 => Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, self.0).into(),
            AddressRange::Loopback => Ipv4Addr::new(127, 10, high, low).into(),
        }
    }

    /// A socket address of the host.
    pub fn addr(self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip(), port)
    }

    /// The host that `ip` refers to from `me`; `None` outside the simulated network.
    pub fn behind(ip: IpAddr, me: HostId) -> Option<HostId> {
        let is_own = ip.is_ipv4() && (ip.is_loopback() || ip.is_unspecified());
        HostId::at(ip).or(is_own.then_some(me))
    }

    /// The host whose address is `ip`.
    pub fn at(ip: IpAddr) -> Option<HostId> {
        let host = match ip {
            IpAddr::V4(v4) => HostId(v4.to_bits() as u16),
            IpAddr::V6(v6) => HostId(v6.segments()[7]),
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
        for host in [HostId(4), HostId(1_028)] {
            assert_eq!(HostId::behind(host.ip(), HostId(3)), Some(host));
        }
        assert_eq!(
            HostId::behind("192.168.0.4".parse().unwrap(), HostId(3)),
            None
        );
        assert_eq!(HostId::behind("::1".parse().unwrap(), HostId(3)), None);
    }
}
