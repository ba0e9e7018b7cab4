//! `/v1/operator/migration`: a live migration from Consul.

use muster_model::{FormatLevel, NodeName};
use muster_state::migration::{MigrationPhase, MigrationSource};
use serde::{Deserialize, Serialize};
use std::time::Duration;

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
    /// Changes nothing. The status has what [`Start`](Self::Start) would refuse, and its warnings.
    Check(Box<MigrationSource>),
    /// Begins the switch, with more options.
    SwitchWith(SwitchOptions),
    /// Ends the bridge of a host.
    CancelHost(NodeName),
    /// Gives Consul up, unless it responds. The next restore of a snapshot completes the switch.
    TakeOver,
    /// The same. These hosts or addresses count as dead, unless they answer as Consul.
    TakeOverDespite(Vec<String>),
    /// Changes nothing. The status has the locks that the sessions of these nodes hold.
    ListLocks(Vec<NodeName>),
}

/// What an operator allows a switch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchOptions {
    /// Whether to go on although the fence cannot hold or hosts have not moved.
    pub force: bool,
    /// Whether to go on without the rows that are set aside.
    pub drop_set_aside: bool,
    /// The longest time for which requests may be held.
    pub max_pause: Option<Duration>,
}

impl MigrationOperation {
    /// The format level at which servers understand the operation.
    pub fn needs(&self) -> FormatLevel {
        match self {
            MigrationOperation::Status
            | MigrationOperation::Start(_)
            | MigrationOperation::Host { .. }
            | MigrationOperation::Switch { .. }
            | MigrationOperation::Abort => FormatLevel::IDENTITY,
            MigrationOperation::Check(_)
            | MigrationOperation::SwitchWith(_)
            | MigrationOperation::CancelHost(_)
            | MigrationOperation::TakeOver => FormatLevel::STAGED_SWITCH,
            MigrationOperation::TakeOverDespite(_) | MigrationOperation::ListLocks(_) => {
                FormatLevel::MIGRATION_EVIDENCE
            }
        }
    }

    /// A switch, in the form that older servers read if that can express it.
    pub fn switch(options: SwitchOptions) -> MigrationOperation {
        if options.drop_set_aside || options.max_pause.is_some() {
            MigrationOperation::SwitchWith(options)
        } else {
            MigrationOperation::Switch {
                force: options.force,
            }
        }
    }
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

/// A key that a session holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeLock {
    /// The locked key.
    pub key: String,
    /// The session's node.
    pub node: String,
}

/// What a host's new agent must fit, according to Muster's leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterRequirements {
    /// The datacenter's name.
    pub datacenter: String,
    /// Whether ACLs are enabled.
    #[serde(rename = "ACLs")]
    pub acls: bool,
    /// Whether the servers run with `-secure`.
    pub secure: bool,
    /// Fingerprints, the primary key's first.
    pub gossip_keys: Vec<String>,
    /// Whether the servers accept gossip that is not encrypted.
    pub allows_plaintext_gossip: bool,
    /// Fingerprints of the built-in CA's roots.
    pub roots: Vec<String>,
    /// Whether the servers issue certificates to agents.
    pub issues_certificates: bool,
    /// Whether Consul has `auto_encrypt` or `auto_config`.
    pub consul_issues_certificates: bool,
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
    /// The rows that one cluster cannot take from the other, each with the reason.
    #[serde(default)]
    pub set_aside: Vec<String>,
    /// What works differently through Muster.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Why the fence cannot hold, so that the switch needs `-force`.
    #[serde(default)]
    pub fence_gaps: Vec<String>,
    /// Only in the response to [`MigrationOperation::ListLocks`].
    #[serde(default)]
    pub held_locks: Vec<NodeLock>,
    /// `None` after the switch, and from an older leader.
    #[serde(default)]
    pub requirements: Option<ClusterRequirements>,
}

/// The layout of a [`MigrationStatus`] between agents, where its newer fields are optional.
pub mod status_layout {
    use super::{ClusterRequirements, MigrationHost, MigrationPhase, MigrationStatus, NodeLock};
    use muster_model::codec::optional_fields;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    optional_fields! {
        struct StatusFields {
            1 => set_aside: Vec<String>,
            2 => warnings: Vec<String>,
            3 => fence_gaps: Vec<String>,
            4 => held_locks: Vec<NodeLock>,
            5 => requirements: Option<ClusterRequirements>,
        }
    }

    #[derive(Serialize, Deserialize)]
    struct StatusLayout {
        phase: Option<MigrationPhase>,
        aborted: bool,
        addresses: Vec<String>,
        lag_millis: Option<u64>,
        errors: Vec<String>,
        failure: String,
        hosts: Vec<MigrationHost>,
        next_step: String,
        optional: StatusFields,
    }

    /// Writes `status` in the layout of the RPC.
    pub fn serialize<S: Serializer>(
        status: &MigrationStatus,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let status = status.clone();
        let layout = StatusLayout {
            phase: status.phase,
            aborted: status.aborted,
            addresses: status.addresses,
            lag_millis: status.lag_millis,
            errors: status.errors,
            failure: status.failure,
            hosts: status.hosts,
            next_step: status.next_step,
            optional: StatusFields {
                set_aside: status.set_aside,
                warnings: status.warnings,
                fence_gaps: status.fence_gaps,
                held_locks: status.held_locks,
                requirements: status.requirements,
            },
        };
        layout.serialize(serializer)
    }

    /// Reads a status in the layout of the RPC.
    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Box<MigrationStatus>, D::Error> {
        let layout = StatusLayout::deserialize(deserializer)?;
        Ok(Box::new(MigrationStatus {
            phase: layout.phase,
            aborted: layout.aborted,
            addresses: layout.addresses,
            lag_millis: layout.lag_millis,
            errors: layout.errors,
            failure: layout.failure,
            hosts: layout.hosts,
            next_step: layout.next_step,
            set_aside: layout.optional.set_aside,
            warnings: layout.optional.warnings,
            fence_gaps: layout.optional.fence_gaps,
            held_locks: layout.optional.held_locks,
            requirements: layout.optional.requirements,
        }))
    }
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

    /// The nodes that the switch removes, with their sessions: the hosts without services that still run Consul.
    pub fn retired_by_switch(&self) -> Vec<&str> {
        self.hosts
            .iter()
            .filter(|host| host.agent == HostPlace::Consul && host.services == 0)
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
                "Muster is in charge. Wait until it has taken over the copies.".to_owned()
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
                "Fix the errors. 'muster migrate start' replaces Consul's addresses and token. If Consul is lost for good, \
                 run 'muster migrate takeover BACKUP'."
                    .to_owned()
            }
            (Some(MigrationPhase::Switching), ..) => {
                "Wait for the switch, or cancel it with 'muster migrate abort'.".to_owned()
            }
            (Some(MigrationPhase::Lifting), ..) => "Wait until the write block is lifted.".to_owned(),
            _ if self.lag_millis.is_none() => "Wait for the first copy.".to_owned(),
            (_, Some(host), _) => format!(
                "Replace the agent of {0}, and wait until its checks have run. 'muster migrate host -cancel {0}' cancels the move.",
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
            _ if !self.set_aside.is_empty() => {
                "Fix the skipped objects, or run 'muster migrate switch -drop-skipped'.".to_owned()
            }
            _ if pending.is_empty() && !self.fence_gaps.is_empty() => format!(
                "Keep all programs from writing to Consul, and run 'muster migrate switch -force': {}.",
                self.fence_gaps.join("; ")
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
