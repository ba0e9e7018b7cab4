//! A container, as the engine describes it (`/containers/ID/json` and `/containers/json`).

use crate::model::simulation::if_planted;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The engine writes `null` for what is empty.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// What the engine knows of a container, as far as it matters here. Names and nesting are the engine's.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Container {
    /// 64 hexadecimal digits.
    pub id: String,
    /// The name, with a slash before it.
    pub name: String,
    /// Whether it runs, and how well.
    #[serde(deserialize_with = "or_default")]
    pub state: RunState,
    /// What it was made of.
    #[serde(deserialize_with = "or_default")]
    pub config: ContainerSettings,
    /// How it is tied to its host.
    #[serde(deserialize_with = "or_default")]
    pub host_config: HostSettings,
    /// Where it is reached.
    #[serde(deserialize_with = "or_default")]
    pub network_settings: ContainerAddresses,
}

/// Whether a container runs, and how well.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RunState {
    /// Also true while it is paused, or waits to be started again.
    pub running: bool,
    /// It is frozen.
    pub paused: bool,
    /// It ended and is about to be started again.
    pub restarting: bool,
    /// How it ended last.
    pub exit_code: i64,
    /// When it was started last (RFC 3339).
    pub started_at: String,
    /// What its `HEALTHCHECK` says, if it has one.
    pub health: Option<HealthState>,
}

/// What a container's `HEALTHCHECK` says.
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
    /// What the program wrote.
    #[serde(deserialize_with = "or_default")]
    pub output: String,
}

/// What a container was made of.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerSettings {
    /// Its host name.
    pub hostname: String,
    /// The image, as it was asked for.
    pub image: String,
    /// `NAME=value`.
    #[serde(deserialize_with = "or_default")]
    pub env: Vec<String>,
    /// Labels of image and container.
    #[serde(deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
    /// Ports on which the image says it listens: `80/tcp`.
    #[serde(deserialize_with = "or_default")]
    pub exposed_ports: BTreeMap<String, serde_json::Value>,
}

/// How a container is tied to its host.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostSettings {
    /// `default`, `bridge`, `host`, `none`, `container:ID`, or the name of a network.
    pub network_mode: String,
}

/// Where a container is reached.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerAddresses {
    /// Its address in the usual network. Engine 29 does not tell it any more.
    #[serde(rename = "IPAddress", deserialize_with = "or_default")]
    pub ip_address: String,
    /// Where its ports are published on the host; `null` for one that is only exposed.
    #[serde(deserialize_with = "or_default")]
    pub ports: BTreeMap<String, Option<Vec<PublishedAddress>>>,
    /// Its networks by name.
    #[serde(deserialize_with = "or_default")]
    pub networks: BTreeMap<String, NetworkEndpoint>,
}

/// An address of the host that leads to a port of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PublishedAddress {
    /// `0.0.0.0` for every address.
    pub host_ip: String,
    /// The port, as text.
    pub host_port: String,
}

/// A container in a network.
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
}

/// A container in the list of those that run. As long as this stays the same, so do its services.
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

/// The word in parentheses: the rest changes with the time.
fn health_word<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let status: String = or_default(deserializer)?;
    Ok(status.split_once('(').map(|(_, word)| word.trim_end_matches(')').to_owned()).unwrap_or_default())
}

impl ListedContainer {
    /// One of which nothing but its ID is known.
    pub fn new(id: impl Into<String>) -> ListedContainer {
        ListedContainer { id: id.into(), ..ListedContainer::default() }
    }

    /// Whether the list said the same as a look at the container that came later. If not, the container changed in
    /// between, and may have changed back since: what the next list says of it proves nothing.
    pub(super) fn agrees_with(&self, facts: &Container) -> bool {
        let is_paused = self.state == "paused";
        let health = facts.state.health.as_ref().map_or("", |health| health.status.as_str());
        let health = if health == "none" { "" } else { health };
        // `health: starting`, but `healthy`.
        let has_health = self.status.trim_start_matches("health: ") == health;
        let is_same = self.names.contains(&facts.name) && is_paused == facts.state.paused && (is_paused || has_health);
        if_planted!("unnoticed-port" => return is_same);
        is_same && self.has_addresses_of(facts)
    }

    fn has_addresses_of(&self, facts: &Container) -> bool {
        let published = self.ports.iter().filter(|port| port.public_port != 0);
        let listed: BTreeSet<_> =
            published.map(|port| (format!("{}/{}", port.private_port, port.r#type), &port.ip, port.public_port.to_string())).collect();
        let seen = facts.network_settings.ports.iter().flat_map(|(port, addresses)| {
            addresses.iter().flatten().map(move |address| (port.clone(), &address.host_ip, address.host_port.clone()))
        });
        listed == seen.collect() && self.network_settings.networks == facts.network_settings.networks
    }
}
