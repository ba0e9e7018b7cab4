//! Networks written as `address/prefix length` (RFC 4632, RFC 4291).

use super::Host;
use super::host::is_private_v4;
use std::net::{IpAddr, SocketAddr};

/// Whether the internet does not route `ip`: loopback, link-local, private and shared address space.
pub fn is_private(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => is_private_v4(ip) || ip.is_loopback() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
    }
}

/// The public networks that count as private: the host's own subnets, and the IP addresses among `join_entries`.
pub(super) fn near_networks<'a>(
    host: &Host,
    join_entries: impl Iterator<Item = &'a String>,
) -> Vec<Network> {
    // A tunnel may claim the whole internet as its subnet.
    let subnets = host.addresses.iter().filter(|it| it.prefix >= 8);
    let subnets = subnets.map(|it| (it.ip, it.prefix));

    let joined = join_entries.filter_map(|entry| {
        let with_port = entry.parse::<SocketAddr>().map(|addr| addr.ip());
        let ip = with_port.or_else(|_| entry.trim_matches(['[', ']']).parse());
        ip.ok().map(|ip| (ip, if ip.is_ipv4() { 32 } else { 128 }))
    });

    let public = subnets.chain(joined).filter(|(ip, _)| !is_private(*ip));
    public.map(|(ip, length)| Network { ip, length }).collect()
}

/// An IP network in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    pub(super) ip: IpAddr,
    pub(super) length: u8,
}

impl Network {
    /// Parses `10.0.0.0/8`; `None` if it is not of that form.
    pub fn parse(text: &str) -> Option<Network> {
        let (ip, length) = text.split_once('/')?;
        let ip: IpAddr = ip.parse().ok()?;
        let longest = if ip.is_ipv4() { 32 } else { 128 };
        length
            .parse()
            .ok()
            .filter(|length| *length <= longest)
            .map(|length| Network { ip, length })
    }

    /// Whether `ip` lies in one of `allowed`. An empty list allows every address.
    pub fn any_allows(allowed: &[Network], ip: IpAddr) -> bool {
        allowed.is_empty()
            || allowed
                .iter()
                .any(|network| network.holds(ip) || network.holds(ip.to_canonical()))
    }

    /// Whether the network contains `ip`.
    pub fn holds(&self, ip: IpAddr) -> bool {
        let differing = match (self.ip, ip) {
            (IpAddr::V4(a), IpAddr::V4(b)) => u128::from(u32::from(a) ^ u32::from(b)) << 96,
            (IpAddr::V6(a), IpAddr::V6(b)) => u128::from(a) ^ u128::from(b),
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return false,
        };
        differing.leading_zeros() >= u32::from(self.length)
    }
}

#[cfg(test)]
mod tests {
    use super::Network;

    #[test]
    fn a_network_holds_the_addresses_with_its_prefix() {
        let holds =
            |network: &str, ip: &str| Network::parse(network).unwrap().holds(ip.parse().unwrap());
        assert!(holds("10.0.0.0/8", "10.255.0.1") && !holds("10.0.0.0/8", "11.0.0.1"));
        assert!(holds("0.0.0.0/0", "8.8.8.8") && !holds("0.0.0.0/0", "::1"));
        assert!(holds("10.1.2.3/32", "10.1.2.3") && !holds("10.1.2.3/32", "10.1.2.2"));
        assert!(holds("fd00::/8", "fd12::1") && !holds("fd00::/8", "fe80::1"));
        for text in ["10.0.0.0", "10.0.0.0/33", "::/129", "x/8", "10.0.0.0/-1"] {
            assert_eq!(Network::parse(text), None, "{text}");
        }
    }
}
