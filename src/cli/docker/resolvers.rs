//! The DNS resolvers configured on a host or in a container.

use super::bridge;
use serde::Deserialize;
use std::net::{IpAddr, Ipv4Addr};

/// The second file is systemd-resolved's upstream list; the first then names only its stub.
const FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// The configuration file of Docker's daemon.
pub(super) const DAEMON_FILE: &str = "/etc/docker/daemon.json";

/// Docker's embedded resolver in user-defined networks. It forwards to the daemon's DNS servers, the first of which may
/// be Muster.
const OF_NETWORKS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

/// The resolvers that the agent in this container can use as recursors.
///
/// If Muster is the containers' DNS server, its own container lists it too, as the gateway. Forwarding there would
/// loop.
pub(super) fn for_agent() -> Vec<IpAddr> {
    let gateway = bridge::default_gateway()
        .filter(|route| is_virtual(&route.interface))
        .map(|route| IpAddr::V4(route.gateway));
    let ours: Vec<IpAddr> = bridge::own_addresses()
        .into_iter()
        .map(|(_, ip)| ip)
        .chain(gateway)
        .chain([OF_NETWORKS])
        .collect();
    of_host()
        .into_iter()
        .filter(|ip| !ours.contains(ip))
        .collect()
}

/// The resolvers that local programs use.
pub(crate) fn of_host() -> Vec<IpAddr> {
    named(&std::fs::read_to_string(FILES[0]).unwrap_or_default())
}

/// Whether this container's only resolver is its host, which may well be this agent.
pub(super) fn is_only_the_host() -> bool {
    let all = of_host();
    !all.is_empty() && !all.contains(&OF_NETWORKS) && for_agent().is_empty()
}

/// The DNS settings that containers get.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InheritedDns {
    pub(super) servers: Vec<IpAddr>,
    pub(super) search: Vec<String>,
    /// Whether [`DAEMON_FILE`] has some of them.
    pub(super) is_in_daemon_file: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct DaemonSettings {
    dns: Vec<String>,
    dns_search: Vec<String>,
}

/// What containers get now, without the resolver `bridge`.
pub(super) fn for_containers(bridge: IpAddr) -> InheritedDns {
    let read = |file: &str| std::fs::read_to_string(file).unwrap_or_default();
    inherited(&read(DAEMON_FILE), &FILES.map(read), bridge)
}

/// The daemon's settings replace the host's, each by itself.
fn inherited(daemon: &str, files: &[String], bridge: IpAddr) -> InheritedDns {
    let daemon: DaemonSettings = serde_json::from_str(daemon).unwrap_or_default();
    let is_in_daemon_file = !daemon.dns.is_empty() || !daemon.dns_search.is_empty();
    let lists = [daemon.dns.iter().filter_map(|ip| ip.parse().ok()).collect()]
        .into_iter()
        .chain(files.iter().map(|text| named(text)));
    let reachable = |all: Vec<IpAddr>| {
        all.into_iter()
            .filter(|ip| !ip.is_loopback() && *ip != bridge)
            .collect::<Vec<_>>()
    };
    let servers = lists
        .map(reachable)
        .find(|found| !found.is_empty())
        .unwrap_or_default();
    let mut lists = [daemon.dns_search]
        .into_iter()
        .chain(files.iter().map(|text| searched(text)));
    let mut search = lists.find(|found| !found.is_empty()).unwrap_or_default();
    // `.` means none. The names may come from DHCP, and are printed for a shell.
    search.retain(|name| {
        name != "."
            && name
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
    });
    InheritedDns {
        servers,
        search,
        is_in_daemon_file,
    }
}

/// The search domains: those of the last `search` or `domain` line (resolv.conf(5)).
fn searched(text: &str) -> Vec<String> {
    let line = text
        .lines()
        .rfind(|line| matches!(line.split_whitespace().next(), Some("search" | "domain")));
    let words = line.unwrap_or_default().split_whitespace().skip(1);
    words
        .take_while(|word| !word.starts_with(['#', ';']))
        .map(str::to_owned)
        .collect()
}

/// Whether an interface is one end of a veth pair, as a container's is: its index differs from its peer's
/// (sysfs-class-net).
fn is_virtual(interface: &str) -> bool {
    let index =
        |file: &str| std::fs::read_to_string(format!("/sys/class/net/{interface}/{file}")).ok();
    index("ifindex") != index("iflink")
}

/// The distinct `nameserver` addresses (resolv.conf(5)).
fn named(text: &str) -> Vec<IpAddr> {
    let mut found = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let ip = words
            .next()
            .filter(|word| *word == "nameserver")
            .and_then(|_| words.next())
            .and_then(|word| word.parse().ok());
        found.extend(ip.filter(|ip| !found.contains(ip)));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::{inherited, named};

    #[test]
    fn containers_inherit_from_the_daemon_and_else_from_the_host() {
        let found = |daemon: &str, files: &[&str]| {
            let files: Vec<String> = files.iter().map(|text| (*text).to_owned()).collect();
            let found = inherited(daemon, &files, "172.17.0.1".parse().unwrap());
            format!("{:?} {}", found.servers, found.search.join(" "))
        };
        let host = "domain old\nnameserver 10.0.0.2\nsearch a.example $(id) b.example # c\n";
        assert_eq!(found("", &[host]), "[10.0.0.2] a.example b.example");
        assert_eq!(
            found(r#"{"dns": ["172.17.0.1", "10.0.0.3"]}"#, &[host]),
            "[10.0.0.3] a.example b.example"
        );
        assert_eq!(found(r#"{"dns-search": ["."]}"#, &[host]), "[10.0.0.2] ");
        assert_eq!(
            found("", &["nameserver 127.0.0.53\nsearch lan", host]),
            "[10.0.0.2] lan"
        );
        assert_eq!(found("", &["nameserver 127.0.0.1", ""]), "[] ");
    }

    #[test]
    fn servers_are_read_in_their_order() {
        let text = "# nameserver 1.1.1.1\nsearch example\nnameserver 10.0.0.2\nnameserver\tfd00::1 \nnameserver 10.0.0.2\nnameserver x\n";
        let actual: Vec<String> = named(text).iter().map(ToString::to_string).collect();
        assert_eq!(actual, ["10.0.0.2", "fd00::1"]);
        assert!(named("").is_empty());
    }
}
