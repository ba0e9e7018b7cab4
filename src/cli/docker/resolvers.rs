//! The DNS resolvers configured on a host or in a container.

use super::bridge;
use std::net::{IpAddr, Ipv4Addr};

/// The second file is systemd-resolved's upstream list; the first then names only its stub.
const FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// Docker's embedded resolver in user-defined networks. It forwards to the daemon's DNS servers, the first of which may
/// be Muster.
const OF_NETWORKS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

/// The resolvers that the agent in this container can use as recursors.
///
/// If Muster is the containers' DNS server, its own container lists it too, as the gateway. Forwarding there would
/// loop.
pub(super) fn for_agent() -> Vec<IpAddr> {
    let gateway = bridge::default_gateway().filter(|route| is_virtual(&route.interface)).map(|route| IpAddr::V4(route.gateway));
    let ours: Vec<IpAddr> = bridge::own_addresses().into_iter().map(|(_, ip)| ip).chain(gateway).chain([OF_NETWORKS]).collect();
    of_host().into_iter().filter(|ip| !ours.contains(ip)).collect()
}

/// The resolvers that local programs use.
pub(in crate::cli) fn of_host() -> Vec<IpAddr> {
    named(&std::fs::read_to_string(FILES[0]).unwrap_or_default())
}

/// The resolvers that containers can use besides `bridge`.
pub(super) fn for_containers(bridge: IpAddr) -> Vec<IpAddr> {
    let read = |file: &&str| named(&std::fs::read_to_string(file).unwrap_or_default());
    let reachable = |all: Vec<IpAddr>| all.into_iter().filter(|ip| !ip.is_loopback() && *ip != bridge).collect::<Vec<_>>();
    FILES.iter().map(read).map(reachable).find(|found| !found.is_empty()).unwrap_or_default()
}

/// Whether an interface is one end of a veth pair, as a container's is: its index differs from its peer's
/// (sysfs-class-net).
fn is_virtual(interface: &str) -> bool {
    let index = |file: &str| std::fs::read_to_string(format!("/sys/class/net/{interface}/{file}")).ok();
    index("ifindex") != index("iflink")
}

/// The distinct `nameserver` addresses (resolv.conf(5)).
fn named(text: &str) -> Vec<IpAddr> {
    let mut found = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let ip = words.next().filter(|word| *word == "nameserver").and_then(|_| words.next()).and_then(|word| word.parse().ok());
        found.extend(ip.filter(|ip| !found.contains(ip)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::named;

    #[test]
    fn servers_are_read_in_their_order() {
        let text = "# nameserver 1.1.1.1\nsearch example\nnameserver 10.0.0.2\nnameserver\tfd00::1 \nnameserver 10.0.0.2\nnameserver x\n";
        let actual: Vec<String> = named(text).iter().map(ToString::to_string).collect();
        assert_eq!(actual, ["10.0.0.2", "fd00::1"]);
        assert!(named("").is_empty());
    }
}
