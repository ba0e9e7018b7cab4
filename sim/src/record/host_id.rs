//! Host numbers and the addresses that follow from them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// A host's number: the last part of its address 10.0.0.x.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Who(pub u8);

/// Whoever runs the world: it has no faults.
pub const SUPERVISOR: Who = Who(254);

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl Who {
    /// The host's address.
    pub fn ip(self) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(10, 0, 0, self.0))
    }

    /// A socket address of the host.
    pub fn addr(self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip(), port)
    }

    /// The host that `me` reaches under `ip`; `None` if there can be none.
    pub fn behind(ip: IpAddr, me: Who) -> Option<Who> {
        match ip {
            IpAddr::V4(v4) if v4.is_loopback() || v4.is_unspecified() => Some(me),
            IpAddr::V4(v4) => match v4.octets() {
                [10, 0, 0, who] => Some(Who(who)),
                [_, _, _, _] => None,
            },
            IpAddr::V6(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Who;

    #[test]
    fn loopback_is_oneself_and_foreign_networks_are_nobody() {
        assert_eq!(Who::behind("127.0.0.1".parse().unwrap(), Who(3)), Some(Who(3)));
        assert_eq!(Who::behind(Who(4).ip(), Who(3)), Some(Who(4)));
        assert_eq!(Who::behind("192.168.0.4".parse().unwrap(), Who(3)), None);
        assert_eq!(Who::behind("::1".parse().unwrap(), Who(3)), None);
    }
}
