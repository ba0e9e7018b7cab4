//! A container, as the engine describes it (`/containers/ID/json` and `/containers/json`).

use muster_model::simulation::if_planted;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Docker writes `null` for empty values.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// The relevant parts of a container's inspect response, with Docker's names and nesting.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Container {
    /// 64 hexadecimal digits.
    pub id: String,
    /// The name, with a leading slash.
    pub name: String,
    /// The ID of its image.
    #[serde(deserialize_with = "or_default")]
    pub image: String,
    /// The ports that its image exposes. Known only for a member of a Podman pod.
    #[serde(skip)]
    pub image_ports: Option<BTreeSet<String>>,
    /// Run state and health.
    #[serde(deserialize_with = "or_default")]
    pub state: RunState,
    /// Image, environment and labels.
    #[serde(deserialize_with = "or_default")]
    pub config: ContainerSettings,
    /// Host configuration.
    #[serde(deserialize_with = "or_default")]
    pub host_config: HostSettings,
    /// Addresses and published ports.
    #[serde(deserialize_with = "or_default")]
    pub network_settings: ContainerAddresses,
}

/// A container's run state and health.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RunState {
    /// Also true while it is paused or restarting.
    pub running: bool,
    /// Whether it is paused.
    pub paused: bool,
    /// It has exited and is about to be restarted.
    pub restarting: bool,
    /// The last exit code.
    pub exit_code: i64,
    /// The last start time (RFC 3339).
    pub started_at: String,
    /// The state of its `HEALTHCHECK`, if it has one.
    pub health: Option<HealthState>,
}

/// The state of a container's `HEALTHCHECK`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthState {
    /// `starting`, `healthy`, `unhealthy`, or `none`.
    pub status: String,
    /// The last probes, oldest first.
    #[serde(deserialize_with = "or_default")]
    pub log: Vec<HealthProbe>,
}

/// One probe of a `HEALTHCHECK`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthProbe {
    /// The probe command's output.
    #[serde(deserialize_with = "or_default")]
    pub output: String,
}

/// A container's image, environment and labels.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerSettings {
    /// Its host name.
    pub hostname: String,
    /// The image reference, as given.
    pub image: String,
    /// `NAME=value`.
    #[serde(deserialize_with = "or_default")]
    pub env: Vec<String>,
    /// Labels of image and container.
    #[serde(deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
    /// The image's exposed ports, such as `80/tcp`.
    #[serde(deserialize_with = "or_default")]
    pub exposed_ports: BTreeMap<String, serde_json::Value>,
}

/// A container's host configuration.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostSettings {
    /// `default`, `bridge`, `host`, `none`, `container:ID`, or the name of a network.
    pub network_mode: String,
}

/// A container's addresses and published ports.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerAddresses {
    /// Its address in the default network. Engine 29 no longer reports it.
    #[serde(rename = "IPAddress", deserialize_with = "or_default")]
    pub ip_address: String,
    /// Where its ports are published on the host; `null` for one that is only exposed.
    #[serde(deserialize_with = "or_default")]
    pub ports: BTreeMap<String, Option<Vec<PublishedAddress>>>,
    /// Its networks by name.
    #[serde(deserialize_with = "or_default")]
    pub networks: BTreeMap<String, NetworkEndpoint>,
}

/// A host address at which a container's port is published.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PublishedAddress {
    /// `0.0.0.0` for every address.
    pub host_ip: String,
    /// The port, as text.
    pub host_port: String,
}

/// A container's endpoint in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkEndpoint {
    /// Empty until the container runs.
    #[serde(rename = "IPAddress", deserialize_with = "or_default")]
    pub ip_address: String,
    /// Empty in a network without IPv6.
    #[serde(rename = "GlobalIPv6Address", deserialize_with = "or_default")]
    pub ipv6_address: String,
}

impl NetworkEndpoint {
    /// Whether `address` is the endpoint's IPv4 or IPv6 address.
    pub fn has_address(&self, address: &str) -> bool {
        self.ip_address == address || self.ipv6_address == address
    }
}

impl Container {
    /// Its name without the slash.
    pub fn plain_name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// Whether there is a process that can serve.
    pub fn is_up(&self) -> bool {
        self.state.running && !self.state.restarting
    }

    /// The container whose network it uses (`--net container:X`), by its ID or name.
    pub fn network_owner(&self) -> Option<&str> {
        self.host_config.network_mode.strip_prefix("container:")
    }

    /// Whether it is listed with the ports of a network that it shares, as the members of a Podman pod are.
    pub fn is_pod_member(&self) -> bool {
        self.network_owner().is_some() && !self.network_settings.ports.is_empty()
    }
}

/// An entry of the list of running containers. While it is unchanged, so are the container's services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedContainer {
    /// 64 hexadecimal digits.
    pub id: String,
    #[serde(deserialize_with = "or_default")]
    names: Vec<String>,
    state: String,
    /// `Up 5 minutes (healthy)`.
    #[serde(deserialize_with = "health_word")]
    status: String,
    /// In any order.
    #[serde(deserialize_with = "or_default")]
    ports: BTreeSet<ListedPort>,
    #[serde(deserialize_with = "or_default")]
    network_settings: ListedNetworks,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ListedPort {
    #[serde(rename = "IP")]
    ip: String,
    private_port: u16,
    public_port: u16,
    r#type: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ListedNetworks {
    #[serde(deserialize_with = "or_default")]
    networks: BTreeMap<String, NetworkEndpoint>,
}

/// Keeps only the health in parentheses; the rest changes with the uptime.
fn health_word<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let status: String = or_default(deserializer)?;
    Ok(status
        .split_once('(')
        .map(|(_, word)| word.trim_end_matches(')').to_owned())
        .unwrap_or_default())
}

impl ListedContainer {
    /// An entry with only an ID.
    pub fn new(id: impl Into<String>) -> ListedContainer {
        ListedContainer {
            id: id.into(),
            ..ListedContainer::default()
        }
    }

    /// Whether the container has this address in one of its networks.
    pub fn has_address(&self, address: &str) -> bool {
        self.network_settings
            .networks
            .values()
            .any(|endpoint| endpoint.has_address(address))
    }

    /// Whether this entry matches a later inspection. If not, the container changed in between and may have changed
    /// back, so an equal entry in the next list proves nothing.
    pub fn agrees_with(&self, facts: &Container) -> bool {
        let is_paused = self.state == "paused";
        let health = facts
            .state
            .health
            .as_ref()
            .map_or("", |health| health.status.as_str());
        let health = if health == "none" { "" } else { health };
        // `health: starting`, but `healthy`.
        let has_health = self.status.trim_start_matches("health: ") == health;
        let is_same = self.names.contains(&facts.name)
            && is_paused == facts.state.paused
            && (is_paused || has_health);
        if_planted!("unnoticed-port" => return is_same);
        is_same && self.has_addresses_of(facts)
    }

    fn has_addresses_of(&self, facts: &Container) -> bool {
        let published = self.ports.iter().filter(|port| port.public_port != 0);
        let listed: BTreeSet<_> = published
            .map(|port| {
                (
                    format!("{}/{}", port.private_port, port.r#type),
                    &port.ip,
                    port.public_port.to_string(),
                )
            })
            .collect();
        let seen = facts
            .network_settings
            .ports
            .iter()
            .flat_map(|(port, addresses)| {
                addresses
                    .iter()
                    .flatten()
                    .map(move |address| (port.clone(), &address.host_ip, address.host_port.clone()))
            });
        listed == seen.collect()
            && self.network_settings.networks == facts.network_settings.networks
    }
}
