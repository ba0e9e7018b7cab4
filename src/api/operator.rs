//! `/v1/operator/`: the Raft configuration and autopilot.

use super::{ApiError, params::Params};
use muster_model::duration;
use muster_state::autopilot::{AutopilotRow, AutopilotSettings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The Raft configuration as servers exchange it. Clients get a [`RaftConfigurationShape`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftConfiguration {
    /// Voters and non-voters.
    pub servers: Vec<RaftServer>,
    /// The log index of this configuration.
    pub index: u64,
}

/// A server in Raft's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftServer {
    /// The node ID.
    pub id: String,
    /// Its node's name, `(unknown)` if gossip does not know it.
    pub node: String,
    /// Its RPC address.
    pub address: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Always `"3"`.
    pub protocol_version: String,
    /// Whether it is a voter.
    pub voter: bool,
    /// Its last log index; `None` if it has not responded to this leader.
    pub last_index: Option<u64>,
}

/// `/v1/operator/raft/configuration`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RaftConfigurationShape<'a> {
    servers: Vec<RaftServerShape<'a>>,
    index: u64,
}

/// Separate from `RaftServer` because only JSON can omit fields; the RPC encoding is positional.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RaftServerShape<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    leader: bool,
    protocol_version: &'a str,
    voter: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_index: Option<u64>,
}

impl<'a> From<&'a RaftConfiguration> for RaftConfigurationShape<'a> {
    fn from(configuration: &'a RaftConfiguration) -> RaftConfigurationShape<'a> {
        let servers = configuration.servers.iter().map(|server| RaftServerShape {
            id: &server.id,
            node: &server.node,
            address: &server.address,
            leader: server.leader,
            protocol_version: &server.protocol_version,
            voter: server.voter,
            last_index: server.last_index,
        });
        RaftConfigurationShape {
            servers: servers.collect(),
            index: configuration.index,
        }
    }
}

/// Which server to remove from Raft's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerSelector {
    /// By its node's id.
    Id(String),
    /// By its RPC address.
    Address(String),
}

impl PeerSelector {
    /// Reads `id` or `address`, exactly one of them.
    pub fn parse(params: &Params<'_>) -> Result<PeerSelector, ApiError> {
        match (params.value("id"), params.value("address")) {
            (Some(id), None) => Ok(PeerSelector::Id(id.to_owned())),
            (None, Some(address)) => Ok(PeerSelector::Address(address.to_owned())),
            (None, None) => {
                let text = "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove";
                Err(ApiError::bad_request(text))
            }
            (Some(_), Some(_)) => Err(ApiError::bad_request(
                "Must specify only one of ?id or ?address",
            )),
        }
    }

    /// The error when no server matches.
    pub fn not_found(&self) -> String {
        match self {
            PeerSelector::Id(id) => format!("id \"{id}\" was not found in the Raft configuration"),
            PeerSelector::Address(address) => {
                format!("address \"{address}\" was not found in the Raft configuration")
            }
        }
    }
}

/// `/v1/operator/raft/transfer-leader`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TransferLeader {
    /// Always true: a failed transfer is an HTTP error.
    pub success: bool,
}

/// `/v1/operator/autopilot/configuration`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AutopilotShape<'a> {
    cleanup_dead_servers: bool,
    last_contact_threshold: String,
    max_trailing_logs: u64,
    min_quorum: u32,
    server_stabilization_time: String,
    redundancy_zone_tag: &'a str,
    disable_upgrade_migration: bool,
    upgrade_version_tag: &'a str,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a AutopilotRow> for AutopilotShape<'a> {
    fn from(row: &'a AutopilotRow) -> AutopilotShape<'a> {
        let settings = &row.settings;
        AutopilotShape {
            cleanup_dead_servers: settings.cleanup_dead_servers,
            last_contact_threshold: duration::format(settings.last_contact_threshold),
            max_trailing_logs: settings.max_trailing_logs,
            min_quorum: settings.min_quorum,
            server_stabilization_time: duration::format(settings.server_stabilization_time),
            redundancy_zone_tag: &settings.redundancy_zone_tag,
            disable_upgrade_migration: settings.disable_upgrade_migration,
            upgrade_version_tag: &settings.upgrade_version_tag,
            create_index: row.create_index,
            modify_index: row.modify_index,
        }
    }
}

/// Parses an autopilot configuration. Field names are case-insensitive; omitted fields get their defaults.
pub fn parse_autopilot(body: &[u8]) -> Result<AutopilotSettings, ApiError> {
    let refused = |why: String| {
        ApiError::bad_request(format!(
            "Bad request: Error parsing autopilot config: {why}"
        ))
    };
    if body.iter().all(u8::is_ascii_whitespace) {
        return Err(refused("EOF".to_owned()));
    }
    let fields: BTreeMap<String, serde_json::Value> =
        serde_json::from_slice(body).map_err(|error| refused(error.to_string()))?;
    let mut settings = default_settings();
    for (name, value) in fields {
        set(&mut settings, &name, value).map_err(refused)?;
    }
    Ok(settings)
}

/// What a field left out of the body is set to.
fn default_settings() -> AutopilotSettings {
    AutopilotSettings {
        cleanup_dead_servers: true,
        last_contact_threshold: Duration::from_millis(200),
        max_trailing_logs: 250,
        server_stabilization_time: Duration::from_secs(10),
        ..AutopilotSettings::default()
    }
}

fn set(
    settings: &mut AutopilotSettings,
    name: &str,
    value: serde_json::Value,
) -> Result<(), String> {
    match name.to_lowercase().as_str() {
        "cleanupdeadservers" => settings.cleanup_dead_servers = typed(name, value)?,
        "lastcontactthreshold" => settings.last_contact_threshold = span(name, &value)?,
        "maxtrailinglogs" => settings.max_trailing_logs = typed(name, value)?,
        "minquorum" => settings.min_quorum = typed(name, value)?,
        "serverstabilizationtime" => settings.server_stabilization_time = span(name, &value)?,
        "redundancyzonetag" => settings.redundancy_zone_tag = typed(name, value)?,
        "disableupgrademigration" => settings.disable_upgrade_migration = typed(name, value)?,
        "upgradeversiontag" => settings.upgrade_version_tag = typed(name, value)?,
        // Clients send back what they read.
        "createindex" | "modifyindex" => {}
        _ => return Err(format!("json: unknown field {}", muster_model::quote(name))),
    }
    Ok(())
}

fn typed<T: serde::de::DeserializeOwned + Default>(
    name: &str,
    value: serde_json::Value,
) -> Result<T, String> {
    if value.is_null() {
        return Ok(T::default());
    }
    serde_json::from_value(value).map_err(|error| format!("{name}: {error}"))
}

/// A duration: text, or a number of nanoseconds.
fn span(name: &str, value: &serde_json::Value) -> Result<Duration, String> {
    let refused =
        || format!("{name}: must be a duration such as \"200ms\", or a number of nanoseconds");
    match value {
        serde_json::Value::Null => Ok(Duration::ZERO),
        serde_json::Value::String(text) if text.is_empty() => Ok(Duration::ZERO),
        serde_json::Value::String(text) => {
            duration::parse(text).map_err(|error| format!("{name}: {error}"))
        }
        serde_json::Value::Number(nanos) => {
            nanos.as_u64().map(Duration::from_nanos).ok_or_else(refused)
        }
        serde_json::Value::Bool(_) | serde_json::Value::Array(_) | serde_json::Value::Object(_) => {
            Err(refused())
        }
    }
}

/// `/v1/operator/autopilot/health`: 200 if healthy, 429 if not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServersHealth {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// How many voters can fail without losing quorum.
    pub failure_tolerance: u32,
    /// The health of each server.
    pub servers: Vec<ServerHealth>,
}

/// The health of one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServerHealth {
    /// The node ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The node name.
    pub name: String,
    /// Its RPC address.
    pub address: String,
    /// How gossip sees it: `alive`, `left` and so on.
    pub serf_status: String,
    /// The Consul version in its `build` tag.
    pub version: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Time since its last contact with the leader, as a Go duration.
    pub last_contact: String,
    /// The term of the last entry in its log.
    pub last_term: u64,
    /// Its last log index.
    pub last_index: u64,
    /// Whether autopilot considers it healthy.
    pub healthy: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// When `healthy` last changed, in RFC 3339.
    pub stable_since: String,
}

/// `/v1/operator/autopilot/state`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AutopilotState {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// How many voters can fail without losing quorum.
    pub failure_tolerance: u32,
    /// The failure tolerance if non-voters replaced failed voters.
    pub optimistic_failure_tolerance: u32,
    /// Each server by its node's id.
    pub servers: BTreeMap<String, AutopilotServer>,
    /// The id of the leader.
    pub leader: String,
    /// The ids of the voters.
    pub voters: Vec<String>,
}

/// A server as autopilot sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AutopilotServer {
    /// The node ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The node name.
    pub name: String,
    /// Its RPC address.
    pub address: String,
    /// Its gossip status.
    pub node_status: String,
    /// The Consul version in its `build` tag.
    pub version: String,
    /// Time since its last contact with the leader, as a Go duration.
    pub last_contact: String,
    /// The term of the last entry in its log.
    pub last_term: u64,
    /// Its last log index.
    pub last_index: u64,
    /// Whether autopilot considers it healthy.
    pub healthy: bool,
    /// When `healthy` last changed, in RFC 3339.
    pub stable_since: String,
    /// Whether it is a permanent non-voter.
    pub read_replica: bool,
    /// `leader`, `voter`, `non-voter` or `staging`.
    pub status: String,
    /// Its node's meta.
    pub meta: BTreeMap<String, String>,
    /// `voter` or `read-replica`.
    pub node_type: String,
}

#[cfg(test)]
mod tests;
