//! What `include` keeps and `exclude` drops.

use super::{pattern, rfc};
use crate::host::{HostAddress, is_forwardable, is_link_local};
use crate::network::Network;
use regex::Regex;
use std::net::IpAddr;

/// A predicate of `include` and `exclude`.
enum AddressTest {
    /// Lies in one of these.
    Networks(Vec<Network>),
    /// Is of one of these types.
    Types(Vec<fn(IpAddr) -> bool>),
    Name(Regex),
    Address(Regex),
    /// The length of the prefix.
    Size(u8),
    /// All of these.
    Flags(Vec<AddressFlag>),
    Port(u16),
}

/// A flag of an address, or of its interface.
enum AddressFlag {
    Known(fn(&HostAddress) -> bool),
    /// An interface flag from the system: its name and bit (netdevice(7)).
    Interface(&'static str, u32),
}

/// The addresses for which the predicate given by `by` and `value` equals `wanted`.
pub(super) fn select(
    found: Vec<HostAddress>,
    by: &str,
    value: &str,
    wanted: bool,
) -> Result<Vec<HostAddress>, String> {
    let test = AddressTest::parse(by, value)?;
    let mut kept = Vec::new();
    for address in found {
        if test.holds(&address)? == wanted {
            kept.push(address);
        }
    }
    Ok(kept)
}

impl AddressTest {
    fn parse(by: &str, value: &str) -> Result<AddressTest, String> {
        let parts = || value.split('|').map(str::trim);
        match by.to_ascii_lowercase().as_str() {
            "network" => parts()
                .map(network)
                .collect::<Result<_, _>>()
                .map(AddressTest::Networks),
            "rfc" | "rfcs" => Ok(AddressTest::Networks(
                parts()
                    .map(rfc::networks)
                    .collect::<Result<Vec<_>, _>>()?
                    .concat(),
            )),
            "type" => parts()
                .map(type_of_address)
                .collect::<Result<_, _>>()
                .map(AddressTest::Types),
            "name" => pattern(value).map(AddressTest::Name),
            "address" => pattern(value).map(AddressTest::Address),
            "size" => {
                let length = value.parse().ok().filter(|length| *length <= 128);
                length
                    .map(AddressTest::Size)
                    .ok_or_else(|| format!("has the size {value:?}, which must be the length of a prefix, such as \"24\""))
            }
            "flag" | "flags" => parts()
                .map(flag)
                .collect::<Result<_, _>>()
                .map(AddressTest::Flags),
            "port" => value
                .parse()
                .map(AddressTest::Port)
                .map_err(|_| format!("has the port {value:?}, which must be a number up to 65535")),
            _ => Err(format!(
                "filters by {by:?}, which is not known; known are address, flags, name, network, port, rfc, size and type"
            )),
        }
    }

    fn holds(&self, address: &HostAddress) -> Result<bool, String> {
        Ok(match self {
            AddressTest::Networks(networks) => {
                networks.iter().any(|network| network.holds(address.ip))
            }
            AddressTest::Types(types) => types.iter().any(|is_of| is_of(address.ip)),
            AddressTest::Name(pattern) => pattern.is_match(&address.interface),
            AddressTest::Address(pattern) => pattern.is_match(&address.ip.to_string()),
            AddressTest::Size(length) => address.prefix == *length,
            // Interfaces have addresses without ports.
            AddressTest::Port(port) => *port == 0,
            AddressTest::Flags(flags) => {
                for flag in flags {
                    if !flag.is_set(address)? {
                        return Ok(false);
                    }
                }
                true
            }
        })
    }
}

impl AddressFlag {
    fn is_set(&self, address: &HostAddress) -> Result<bool, String> {
        match self {
            AddressFlag::Known(holds) => Ok(holds(address)),
            AddressFlag::Interface(name, bit) => {
                let flags = address.interface_flags;
                let unknown = || {
                    format!(
                        "asks for the flag {name:?}, which this system does not tell of {}",
                        address.interface
                    )
                };
                flags.map(|flags| flags & bit != 0).ok_or_else(unknown)
            }
        }
    }
}

fn network(text: &str) -> Result<Network, String> {
    Network::parse(text).ok_or_else(|| {
        format!("has the network {text:?}, which must be written like \"10.0.0.0/8\"")
    })
}

fn type_of_address(name: &str) -> Result<fn(IpAddr) -> bool, String> {
    match name.to_ascii_lowercase().as_str() {
        "ip" => Ok(|_| true),
        "ipv4" => Ok(|ip| ip.is_ipv4()),
        "ipv6" => Ok(|ip| ip.is_ipv6()),
        // Sockets in the file system belong to no interface.
        "unix" => Ok(|_| false),
        _ => Err(format!(
            "has the type {name:?}, which is not known; known are ip, ipv4, ipv6 and unix"
        )),
    }
}

fn flag(name: &str) -> Result<AddressFlag, String> {
    let known: fn(&HostAddress) -> bool = match name.to_ascii_lowercase().as_str() {
        "broadcast" => return Ok(AddressFlag::Interface("broadcast", 0x2)),
        "point-to-point" => return Ok(AddressFlag::Interface("point-to-point", 0x10)),
        "multicast" => return Ok(AddressFlag::Interface("multicast", 0x1000)),
        "up" => |address| address.is_up,
        "down" => |address| !address.is_up,
        "loopback" => |address| address.ip.is_loopback(),
        "forwardable" => |address| is_forwardable(address.ip),
        "unspecified" => |address| address.ip.is_unspecified(),
        "link-local unicast" => |address| is_link_local(address.ip),
        "global unicast" => |address| {
            let ip = address.ip;
            !ip.is_loopback() && !is_link_local(ip) && !ip.is_unspecified() && !ip.is_multicast()
        },
        "link-local multicast" => |address| match address.ip {
            IpAddr::V4(v4) => v4.octets()[..3] == [224, 0, 0],
            IpAddr::V6(v6) => v6.segments()[0] & 0xff0f == 0xff02,
        },
        "interface-local multicast" => {
            |address| matches!(address.ip, IpAddr::V6(v6) if v6.segments()[0] & 0xff0f == 0xff01)
        }
        _ => {
            return Err(format!(
                "asks for the flag {name:?}, which is not known; known are broadcast, down, forwardable, global unicast, interface-local \
                 multicast, link-local multicast, link-local unicast, loopback, multicast, point-to-point, unspecified and up"
            ));
        }
    };
    Ok(AddressFlag::Known(known))
}
