//! Finds the Docker bridge address, at which containers reach the host.

use crate::agent::{DefaultRoute, default_route};
use if_addrs::get_if_addrs;
use std::net::IpAddr;
use std::path::Path;

/// The interface of Docker's default bridge, as the host sees it.
const INTERFACE: &str = "docker0";

/// Marker files that container engines create inside containers.
const MARKS: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

/// The address of the bridge. On the host, and in a container that shares its network, it is that of an interface; in
/// other containers, the gateway.
///
/// # Errors
/// Neither exists.
pub(super) fn find() -> Result<IpAddr, String> {
    if let Some(ip) = own_addresses()
        .into_iter()
        .find_map(|(interface, ip)| (interface == INTERFACE && ip.is_ipv4()).then_some(ip))
    {
        return Ok(ip);
    }
    let contained = MARKS.iter().any(|mark| Path::new(mark).exists());
    let gateway = default_gateway()
        .filter(|_| contained)
        .map(|route| IpAddr::V4(route.gateway));
    gateway.ok_or_else(|| {
        let why = if contained { "this container has no default route" } else { "there is no interface docker0" };
        format!("The address of Docker's bridge is not known: {why}. docker run-line and docker dns-setup take it as -bridge=ADDRESS")
    })
}

/// Whether this container shares the host's network. A network of its own has neither bridges nor hardware.
pub(super) fn is_host_network() -> bool {
    let mut interfaces = std::fs::read_dir("/sys/class/net")
        .into_iter()
        .flatten()
        .flatten();
    interfaces.any(|interface| {
        ["bridge", "device"]
            .iter()
            .any(|mark| interface.path().join(mark).exists())
    }) || own_addresses()
        .iter()
        .any(|(interface, _)| interface == INTERFACE)
}

/// All interfaces' names and addresses.
pub(super) fn own_addresses() -> Vec<(String, IpAddr)> {
    let all = get_if_addrs().unwrap_or_default();
    all.into_iter()
        .map(|interface| (interface.name.clone(), interface.ip()))
        .collect()
}

/// The default route, if it has a gateway.
pub(super) fn default_gateway() -> Option<DefaultRoute> {
    default_route(&std::fs::read_to_string("/proc/net/route").ok()?)
        .filter(|route| !route.gateway.is_unspecified())
}
