//! Facts about the host that the configuration depends on. Plain values; a higher layer reads them from the operating
//! system.

use super::error::Problem;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The host's name and addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Host {
    /// The hostname, which is the default `node_name`.
    pub name: String,
    /// Addresses of its interfaces, in the system's order.
    pub addresses: Vec<HostAddress>,
    /// The system's DNS resolvers.
    pub resolvers: Vec<IpAddr>,
    /// The addresses of host names that the configuration uses, as far as they have been resolved.
    pub resolved: std::collections::BTreeMap<String, IpAddr>,
}

/// One address of an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostAddress {
    /// The interface's name, such as `eth0`.
    pub interface: String,
    /// IPv4 or IPv6.
    pub ip: IpAddr,
    /// Length of the prefix that all addresses of its network share: 24 in `10.1.2.3/24`.
    pub prefix: u8,
    /// Whether the interface is up.
    pub is_up: bool,
    /// Whether the default route uses this interface.
    pub on_default_route: bool,
    /// The interface's flags as Linux numbers them (netdevice(7)); `None` if unavailable.
    pub interface_flags: Option<u32>,
}

impl Host {
    /// The private IPv4 address (RFC 1918, and RFC 6598's shared space) to advertise when none is given.
    pub(super) fn private_ipv4(&self) -> Result<IpAddr, Problem> {
        self.choose(
            "private IPv4",
            |ip| matches!(ip, IpAddr::V4(v4) if is_private_v4(v4)),
            IpAddr::V4(Ipv4Addr::LOCALHOST),
        )
    }

    /// The public IPv6 address to advertise when none is given.
    pub(super) fn public_ipv6(&self) -> Result<IpAddr, Problem> {
        self.choose(
            "public IPv6",
            |ip| matches!(ip, IpAddr::V6(v6) if is_public_v6(v6)),
            IpAddr::V6(Ipv6Addr::LOCALHOST),
        )
    }

    /// The only address that `suits`; of several the only one on the default route; `loopback` where nothing else is
    /// up.
    fn choose(
        &self,
        what: &str,
        suits: fn(IpAddr) -> bool,
        loopback: IpAddr,
    ) -> Result<IpAddr, Problem> {
        const HINT: &str = "Please configure one with 'bind' and/or 'advertise'.";
        let found: Vec<&HostAddress> = self
            .addresses
            .iter()
            .filter(|address| suits(address.ip))
            .collect();
        let routed: Vec<&HostAddress> = found
            .iter()
            .copied()
            .filter(|address| address.on_default_route)
            .collect();
        match (found.as_slice(), routed.as_slice()) {
            ([one], _) | (_, [one]) => Ok(one.ip),
            ([], _)
                if self
                    .addresses
                    .iter()
                    .all(|address| !address.is_up || address.ip.is_loopback()) =>
            {
                Ok(loopback)
            }
            ([], _) => Err(Problem::Rule(format!("No {what} address found. {HINT}"))),
            (several, _) => {
                let listed: Vec<String> = several
                    .iter()
                    .map(|address| format!("{} ({})", address.ip, address.interface))
                    .collect();
                Err(Problem::Rule(format!(
                    "Multiple {what} addresses found: {}. {HINT}",
                    listed.join(", ")
                )))
            }
        }
    }
}

pub(super) fn is_private_v4(ip: Ipv4Addr) -> bool {
    ip.is_private() || (ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64)
}

fn is_public_v6(ip: Ipv6Addr) -> bool {
    !(ip.is_loopback()
        || ip.is_unspecified()
        || ip.is_unique_local()
        || ip.is_unicast_link_local()
        || ip.is_multicast())
}

/// Whether the address is link-local.
pub(super) fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

/// Whether routers pass packets from it on (the table of RFC 6890).
pub(super) fn is_forwardable(ip: IpAddr) -> bool {
    let kept = match ip {
        IpAddr::V4(v4) => v4.is_documentation() || v4.is_broadcast() || v4.octets()[0] == 0,
        IpAddr::V6(v6) => v6.segments()[..2] == [0x2001, 0xdb8],
    };
    !kept && !is_link_local(ip) && !ip.is_loopback() && !ip.is_multicast() && !ip.is_unspecified()
}

/// Private to a site: RFC 1918, RFC 6598, RFC 4193.
pub(super) fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => is_private_v4(v4),
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Host, HostAddress};

    /// Builds a host from interface names, addresses, and `default` to mark the default route.
    pub(in super::super) fn host(addresses: &[(&str, &str, &str)]) -> Host {
        let address = |(interface, ip, route): &(&str, &str, &str)| HostAddress {
            interface: (*interface).to_owned(),
            ip: ip.parse().unwrap(),
            prefix: 24,
            is_up: true,
            on_default_route: *route == "default",
            // Up, running, and either loopback, or broadcast and multicast.
            interface_flags: Some(if *interface == "lo" { 0x49 } else { 0x1043 }),
        };
        Host {
            name: "h".to_owned(),
            addresses: addresses.iter().map(address).collect(),
            ..Host::default()
        }
    }

    #[test]
    fn the_address_to_advertise_is_the_only_one_or_that_of_the_default_route() {
        let one = host(&[
            ("lo", "127.0.0.1", ""),
            ("eth0", "10.1.2.3", ""),
            ("eth0", "8.8.8.8", ""),
            ("eth0", "2001:db8::1", ""),
        ]);
        assert_eq!(one.private_ipv4().unwrap().to_string(), "10.1.2.3");
        assert_eq!(one.public_ipv6().unwrap().to_string(), "2001:db8::1");
        let two = host(&[("eth0", "192.168.0.1", ""), ("eth1", "100.64.0.1", "")]);
        let text = two.private_ipv4().unwrap_err().to_string();
        let listed =
            "Multiple private IPv4 addresses found: 192.168.0.1 (eth0), 100.64.0.1 (eth1). ";
        assert_eq!(
            text,
            format!("{listed}Please configure one with 'bind' and/or 'advertise'.")
        );
        let routed = host(&[
            ("eth0", "192.168.0.1", ""),
            ("eth1", "100.64.0.1", "default"),
        ]);
        assert_eq!(routed.private_ipv4().unwrap().to_string(), "100.64.0.1");
        assert_eq!(
            host(&[("lo", "127.0.0.1", ""), ("lo", "::1", "")])
                .private_ipv4()
                .unwrap()
                .to_string(),
            "127.0.0.1"
        );
        let text = host(&[("lo", "::1", ""), ("eth0", "10.0.0.1", "")])
            .public_ipv6()
            .unwrap_err()
            .to_string();
        assert_eq!(
            text,
            "No public IPv6 address found. Please configure one with 'bind' and/or 'advertise'."
        );
    }
}
