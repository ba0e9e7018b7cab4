//! `/v1/operator/migration`: a live migration from Consul.

use crate::model::NodeName;
use crate::state::migration::{MigrationPhase, MigrationSource};
use serde::{Deserialize, Serialize};

/// An operator's request. Each can be repeated, and returns the [`MigrationStatus`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationOperation {
    /// Changes nothing.
    Status,
    /// Begins to follow Consul.
    Start(Box<MigrationSource>),
    /// Keeps a host's services visible while its agent is replaced.
    Host {
        /// The host's node.
        node: NodeName,
        /// Whether it moves back to Consul.
        back: bool,
    },
    /// Begins the switch.
    Switch {
        /// Whether to go on although the fence cannot hold or hosts have not moved.
        force: bool,
    },
    /// Cancels any switch, so that the hosts can move back.
    Abort,
}

/// Which agent a host runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostPlace {
    /// Consul's.
    Consul,
    /// It is being replaced, or both clusters have an agent of that name.
    Moving,
    /// Muster's.
    Muster,
}

/// A host with an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MigrationHost {
    /// Its node name.
    pub node: String,
    /// Its agent.
    pub agent: HostPlace,
    /// Whether that is a server.
    pub server: bool,
    /// Its service instances, without `consul`.
    pub services: usize,
}

/// How far a migration is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MigrationStatus {
    /// `None` if none was started.
    pub phase: Option<MigrationPhase>,
    /// Whether the hosts are to move back.
    pub aborted: bool,
    /// Consul's addresses.
    pub addresses: Vec<String>,
    /// For how long the copies have been behind. `None` until the leader has completed them once.
    pub lag_millis: Option<u64>,
    /// Why copying fails.
    pub errors: Vec<String>,
    /// Why the last switch failed.
    pub failure: String,
    /// The hosts, by name.
    pub hosts: Vec<MigrationHost>,
    /// What the operator should do now.
    pub next_step: String,
}

impl MigrationStatus {
    /// The names of the hosts that must still move to `target`. A server without services just stops.
    pub fn pending(&self, target: HostPlace) -> Vec<&str> {
        self.hosts
            .iter()
            .filter(|host| host.agent != target && (!host.server || host.services > 0))
            .map(|host| host.node.as_str())
            .collect()
    }

    /// Fills in `next_step`.
    #[must_use]
    pub fn advised(self) -> MigrationStatus {
        let pending = self.pending(if self.aborted {
            HostPlace::Consul
        } else {
            HostPlace::Muster
        });
        let moving = self
            .hosts
            .iter()
            .find(|host| host.agent == HostPlace::Moving);
        let client = self
            .hosts
            .iter()
            .find(|host| host.agent == HostPlace::Consul && !host.server);
        let next_step = match (self.phase, moving, client) {
            (None, ..) => "Run 'muster migrate check', then 'muster migrate start'.".to_owned(),
            (Some(MigrationPhase::Finishing), ..) => {
                "Muster decides. Wait until it has taken over the copies.".to_owned()
            }
            (Some(MigrationPhase::Switched), ..) if pending.is_empty() => {
                "Stop Consul's servers.".to_owned()
            }
            (Some(MigrationPhase::Switched), ..) => {
                format!(
                    "Stop Consul. Start Muster on these hosts, whose health is frozen until then: {}.",
                    pending.join(", ")
                )
            }
            _ if !self.errors.is_empty() => {
                "Fix the errors. 'muster migrate start' replaces Consul's addresses and token."
                    .to_owned()
            }
            (Some(MigrationPhase::Switching), ..) => {
                "Wait for the switch, or cancel it with 'muster migrate abort'.".to_owned()
            }
            (Some(MigrationPhase::Lifting), ..) => "Wait until the fence is lifted.".to_owned(),
            _ if self.lag_millis.is_none() => "Wait for the first copy.".to_owned(),
            (_, Some(host), _) => format!(
                "Replace the agent of {}, and wait until its checks have run.",
                host.node
            ),
            _ if self.aborted && pending.is_empty() => {
                "No host is left to move back. Stop Muster's servers.".to_owned()
            }
            _ if self.aborted => format!(
                "Move these hosts back, each after 'muster migrate host -back NAME': {}.",
                pending.join(", ")
            ),
            (_, _, Some(host)) => format!(
                "Run 'muster migrate host {}', then replace its agent.",
                host.node
            ),
            _ if pending.is_empty() => "Run 'muster migrate switch'.".to_owned(),
            _ => format!(
                "Move the services off Consul's servers ({}), or run 'muster migrate switch -force'.",
                pending.join(", ")
            ),
        };
        MigrationStatus { next_step, ..self }
    }
}
