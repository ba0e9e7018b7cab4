//! Where a container's ports are reached.
//!
//! An address and a port always come from the same network: the host's address goes with the published port, and the
//! container's address with its own port.

use super::variables::ServiceVariables;
use super::{Container, PublishedAddress};
use muster_checks::docker::container::NetworkEndpoint;
use muster_config::ContainerRules;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Swarm's routing mesh. Only its load balancer can reach a task there.
const INGRESS: &str = "ingress";

/// A container in its network.
pub(super) struct ContainerSite<'a> {
    pub container: &'a Container,
    /// The container that owns the network: itself, or the X of `--net container:X`. `None` if X is not running.
    pub owner: Option<&'a Container>,
    /// The host's address, if it is known.
    pub host: Option<IpAddr>,
    pub rules: &'a ContainerRules,
}

/// A port of a container, and where it is reached.
pub(super) struct ContainerPort {
    /// The port inside the container.
    pub number: u16,
    pub is_udp: bool,
    /// The address and port to register.
    pub at: (String, u16),
}

impl<'a> ContainerSite<'a> {
    /// The ports that can be reached, by number.
    pub fn ports(&self) -> Vec<ContainerPort> {
        let port = |key: &str| {
            let (number, protocol) = key.split_once('/').unwrap_or((key, "tcp"));
            let number = number.parse().ok()?;
            Some(ContainerPort {
                number,
                is_udp: protocol == "udp",
                at: self.labelled(self.reach(key, number)?, number),
            })
        };
        let mut ports: Vec<ContainerPort> = self.port_keys().into_iter().filter_map(port).collect();
        ports.sort_by_key(|port| (port.number, port.is_udp));
        ports
    }

    /// The container's ports as the engine writes them, such as `80/tcp`.
    fn port_keys(&self) -> BTreeSet<&'a str> {
        let container = self.container;
        let (exposed, listed) = (
            &container.config.exposed_ports,
            &container.network_settings.ports,
        );
        let all = exposed.keys().chain(listed.keys()).map(String::as_str);
        if container.network_owner().is_none() {
            return all.collect();
        }
        // Podman lists a pod's ports for each member, and some versions also call them exposed. The member's image and
        // its variables tell which of them it serves.
        let of_image = container.image_ports.as_ref();
        let is_its_own = |key: &&str| {
            let variables =
                ServiceVariables::of(container, key.split('/').next().unwrap_or_default());
            let is_exposed = match of_image {
                Some(ports) if listed.contains_key(*key) => {
                    ports.contains(*key) || (ports.is_empty() && variables.text("name").is_some())
                }
                Some(_) | None => exposed.contains_key(*key),
            };
            is_exposed || variables.names_port()
        };
        all.filter(is_its_own).collect()
    }

    /// Where a port is reached; `None` if it is not to be registered.
    fn reach(&self, key: &str, number: u16) -> Option<(String, u16)> {
        let host = self.rules.ip.or(self.host);
        let mode = self.owner?.host_config.network_mode.as_str();
        match mode {
            "none" => return None,
            "host" => return Some((host?.to_string(), number)),
            _ => {}
        }
        let variables = ServiceVariables::of(self.container, &number.to_string());
        let wanted = variables.text("network");
        let inner = self.own_address(wanted).map(|own| (own.to_owned(), number));
        let is_usual = matches!(mode, "" | "default" | "bridge") && wanted.is_none();
        let listed = self.container.network_settings.ports.get(key);
        let Some((bound, port)) = listed.and_then(|published| binding(published.as_deref()?))
        else {
            // The engine lists no ports in networks that do not publish, such as macvlan, or in a shared one.
            let is_direct =
                listed.is_none() && (!is_usual || self.container.network_owner().is_some());
            return inner.filter(|_| self.rules.internal || wanted.is_some() || is_direct);
        };
        // `ip` may stand for a bound address behind NAT, but never leads to loopback.
        let address = bound
            .filter(IpAddr::is_loopback)
            .or(self.rules.ip)
            .or(bound)
            .or(host);
        let outer = address.map(|address| (address.to_string(), port));
        if self.rules.internal || (!is_usual && self.rules.ip.is_none()) {
            inner.or(outer)
        } else {
            outer.or(inner)
        }
    }

    /// Applies `use_ip_from_label`.
    fn labelled(&self, (address, port): (String, u16), number: u16) -> (String, u16) {
        let (container, name) = (self.container, &self.rules.ip_label);
        let label = container
            .config
            .labels
            .get(name)
            .filter(|label| !name.is_empty() && !label.is_empty());
        let Some(label) = label.filter(|_| container.network_owner().is_none()) else {
            return (address, port);
        };
        // `10.0.0.7/24` as some networks write it.
        let label = label.split('/').next().unwrap_or(label);
        let is_own = container
            .network_settings
            .networks
            .values()
            .any(|endpoint| endpoint.has_address(label));
        (label.to_owned(), if is_own { number } else { port })
    }

    /// The container's own address: in the requested network, else the one it was started in, else any.
    pub fn own_address(&self, wanted: Option<&str>) -> Option<&'a str> {
        let owner = self.owner?;
        let at = &owner.network_settings;
        let address = |endpoint: &'a NetworkEndpoint| {
            [&endpoint.ip_address, &endpoint.ipv6_address]
                .into_iter()
                .map(String::as_str)
                .find(|ip| !ip.is_empty())
        };
        let mode = match owner.host_config.network_mode.as_str() {
            "" | "default" => "bridge",
            mode => mode,
        };
        let named = [wanted, Some(mode)]
            .into_iter()
            .flatten()
            .find_map(|name| at.networks.get(name).and_then(address));
        let default = Some(at.ip_address.as_str()).filter(|ip| !ip.is_empty());
        let any = || {
            at.networks
                .iter()
                .filter(|(name, _)| *name != INGRESS)
                .find_map(|(_, endpoint)| address(endpoint))
        };
        named.or(default).or_else(any)
    }
}

/// The first binding that other hosts can reach, else the first. Its address is `None` for all of the host's.
fn binding(published: &[PublishedAddress]) -> Option<(Option<IpAddr>, u16)> {
    let bindings = published.iter().filter_map(|one| {
        Some((
            one.host_ip
                .parse()
                .ok()
                .filter(|ip: &IpAddr| !ip.is_unspecified()),
            one.host_port.parse().ok()?,
        ))
    });
    bindings.min_by_key(|(ip, _)| ip.is_some_and(|ip| ip.is_loopback()))
}

/// `address:port`, with brackets around an IPv6 address.
pub(super) fn joined(address: &str, port: u16) -> String {
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}
