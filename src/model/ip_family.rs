//! The IPv4 and the IPv6 address of a node or an instance, which may have both.

use std::net::IpAddr;

/// An address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpFamily {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl IpFamily {
    /// Both families.
    pub const ALL: [IpFamily; 2] = [IpFamily::V4, IpFamily::V6];

    /// The tagged address that holds this family's address within the datacenter.
    pub const fn lan_tag(self) -> &'static str {
        match self {
            IpFamily::V4 => "lan_ipv4",
            IpFamily::V6 => "lan_ipv6",
        }
    }

    /// The same for other datacenters.
    pub const fn wan_tag(self) -> &'static str {
        match self {
            IpFamily::V4 => "wan_ipv4",
            IpFamily::V6 => "wan_ipv6",
        }
    }

    /// `text` as an address of this family.
    pub fn parse(self, text: &str) -> Option<IpAddr> {
        parse_ip(text).filter(|ip| ip.is_ipv4() == (self == IpFamily::V4))
    }

    /// A row's address of this family: its tagged one, as in Consul, or else its main one.
    pub fn choose(self, tagged: Option<&str>, main: &str) -> Option<IpAddr> {
        let tagged = tagged.and_then(|text| self.parse(text));
        tagged.or_else(|| self.parse(main))
    }
}

/// A registered address, unless it is a host name. `::ffff:10.0.0.1` is IPv4, as in Go.
pub fn parse_ip(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}
