//! Reads the host facts that the configuration depends on: hostname, addresses and default route.

use crate::docker::of_host;
use if_addrs::IfAddr;
use muster_config::{Host, HostAddress};
use muster_runtime::tokio::resolver;
use muster_runtime::tokio::sys::system;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

/// The desired limit of open files, capped by the hard limit.
const OPEN_FILES: u64 = 65_536;

/// Raises the soft limit of open files. Shells and service managers leave it at 1,024 for programs that use select(2),
/// but each blocking query holds a socket.
pub(crate) fn raise_open_files() {
    let now = getrlimit(Resource::Nofile);
    let wanted = now.maximum.map_or(OPEN_FILES, |hard| hard.min(OPEN_FILES));
    if now.current.is_some_and(|soft| soft < wanted) {
        // Best effort: if the limit cannot be raised, run with the current one.
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(wanted),
                ..now
            },
        );
    }
}

/// An address of a host name: IPv4 if it has one, as in Consul.
pub(super) fn resolve(name: &str) -> io::Result<IpAddr> {
    resolver::resolve(name)?
        .into_iter()
        .min_by_key(IpAddr::is_ipv6)
        .ok_or_else(|| io::Error::other("it has no address"))
}

/// The hostname and addresses. Anything undetectable is omitted; the configuration reports an error if it needs it.
pub(super) fn ask() -> Host {
    let table = |path| system().kernel_file(Path::new(path)).unwrap_or_default();
    let over_v4 = default_route(&table("/proc/net/route")).map(|route| route.interface);
    // Without an IPv6 default route, use the IPv4 default interface for IPv6 too.
    let over_v6 = default_interface_v6(&table("/proc/net/ipv6_route")).or_else(|| over_v4.clone());
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let addresses = interfaces.into_iter().map(|interface| HostAddress {
        ip: interface.ip(),
        prefix: match &interface.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        },
        is_up: interface.is_oper_up(),
        on_default_route: if interface.ip().is_ipv4() {
            &over_v4
        } else {
            &over_v6
        }
        .as_ref()
            == Some(&interface.name),
        interface_flags: flags_of(&interface.name),
        interface: interface.name,
    });
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    Host {
        name,
        addresses: addresses.collect(),
        resolvers: of_host(),
        ..Host::default()
    }
}

/// The flags of an interface, which Linux shows as `0x1003`. `eth0:1` is another name of `eth0`.
fn flags_of(interface: &str) -> Option<u32> {
    let name = interface.split(':').next()?;
    let flags = system().kernel_file(Path::new(&format!("/sys/class/net/{name}/flags")))?;
    u32::from_str_radix(flags.trim().strip_prefix("0x")?, 16).ok()
}

/// The IPv4 default route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DefaultRoute {
    pub(crate) interface: String,
    /// The next hop; unspecified for a directly connected route.
    pub(crate) gateway: Ipv4Addr,
}

/// The default route in Linux's table of IPv4 routes (proc(5): name, destination, gateway, flags, two counters, metric,
/// mask). Addresses are hexadecimal, in memory byte order. Of several routes, the system uses the one with the lowest
/// metric.
pub(crate) fn default_route(table: &str) -> Option<DefaultRoute> {
    let routes = table.lines().skip(1).filter_map(|line| {
        match line.split_whitespace().collect::<Vec<_>>().as_slice() {
            [
                name,
                "00000000",
                gateway,
                flags,
                _,
                _,
                metric,
                "00000000",
                ..,
            ] if is_usable(flags) => {
                let gateway = u32::from_str_radix(gateway, 16).ok()?.to_ne_bytes().into();
                Some((
                    metric.parse::<u32>().ok()?,
                    DefaultRoute {
                        interface: (*name).to_owned(),
                        gateway,
                    },
                ))
            }
            _ => None,
        }
    });
    routes
        .min_by_key(|(metric, _)| *metric)
        .map(|(_, route)| route)
}

/// The interface of the default route from the table of IPv6 routes, which has no heading and hexadecimal metrics:
/// destination and the length of its prefix, source and the length of its prefix, gateway, metric, two counters, flags,
/// name.
fn default_interface_v6(table: &str) -> Option<String> {
    let routes = table.lines().filter_map(|line| {
        match line.split_whitespace().collect::<Vec<_>>().as_slice() {
            [_, "00", _, "00", _, metric, _, _, flags, name] if is_usable(flags) => {
                Some((u32::from_str_radix(metric, 16).ok()?, *name))
            }
            _ => None,
        }
    });
    routes
        .min_by_key(|(metric, _)| *metric)
        .map(|(_, name)| name.to_owned())
}

/// Whether a route with these hexadecimal flags is up (`RTF_UP`) and not a reject route (`RTF_REJECT`).
fn is_usable(flags: &str) -> bool {
    u32::from_str_radix(flags, 16).is_ok_and(|flags| flags & 0x201 == 1)
}

#[cfg(test)]
mod tests {
    use super::{DefaultRoute, ask, default_interface_v6, default_route};
    use std::net::Ipv4Addr;

    #[test]
    fn of_several_default_routes_the_lowest_metric_counts() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
            *\t00000000\t00000000\t0201\t0\t0\t5\t00000000\t0\t0\t0\n\
            cable0\t00000000\t0100000A\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
            wlan0\t00000000\t0101A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
            eth1\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
        let gateway = if cfg!(target_endian = "little") {
            Ipv4Addr::new(192, 168, 1, 1)
        } else {
            Ipv4Addr::new(1, 1, 168, 192)
        };
        assert_eq!(
            default_route(table),
            Some(DefaultRoute {
                interface: "wlan0".to_owned(),
                gateway
            })
        );
        let interface = |table: &str| default_route(table).map(|route| route.interface);
        assert_eq!(
            interface(&table.replace("\t600\t", "\t20\t")).as_deref(),
            Some("cable0")
        );
        assert_eq!(interface(""), None);
    }

    #[test]
    fn ipv6_routes_count_by_their_hexadecimal_metric() {
        let (zero, router) = ("0".repeat(32), "fe800000000000000000000000000001");
        let route = |length, metric, flags, name| {
            format!(
                "{zero} {length} {zero} 00 {router} {metric} 00000001 00000000 {flags} {name}\n"
            )
        };
        let table = [
            route("00", "00000400", "00000003", "cable0"),
            route("00", "0000006a", "00000003", "wlan0"),
            route("40", "00000001", "00000001", "eth1"),
            route("00", "00000001", "00200200", "lo"),
        ];
        assert_eq!(
            default_interface_v6(&table.concat()).as_deref(),
            Some("wlan0")
        );
        assert_eq!(default_interface_v6(&table[2..].concat()), None);
    }

    #[test]
    fn this_machine_has_a_name_and_a_loopback() {
        let host = ask();
        assert!(!host.name.is_empty());
        let loopback = host
            .addresses
            .iter()
            .find(|address| address.ip.is_loopback())
            .unwrap();
        assert!(
            loopback.interface_flags.is_none_or(|flags| flags & 8 == 8),
            "IFF_LOOPBACK"
        );
    }
}
