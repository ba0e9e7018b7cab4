//! What agents and servers report about themselves. It travels as JSON, so that a release can add fields.

use muster_api::explain::LoadCounters;
use muster_api::vitals::{BackupVitals, IdentityVitals};
use muster_config::{AclSettings, Config, DefaultPolicy};
use muster_model::IncidentReport;
use muster_model::{Timestamp, duration};
use muster_node::antientropy::SyncObstacle;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// An agent's response to the gossip query.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentVitals {
    /// Its wall clock when it responded.
    pub clock: Timestamp,
    /// The values of the configuration keys that should be the same on all agents that have them.
    pub settings: BTreeMap<String, String>,
    /// Its listeners beyond loopback that lack a protection.
    pub exposures: Vec<Exposure>,
    /// When its certificate and its CA expire, if they are from files.
    pub expiry: [Option<Timestamp>; 2],
    /// When its certificate from the built-in CA expires, if the renewal is overdue.
    pub overdue: Option<Timestamp>,
    /// The free and the usable bytes of the disk with `data_dir`.
    pub disk: Option<(u64, u64)>,
    /// As many as fit into the response.
    pub unsynced: Vec<UnsyncedRow>,
    /// The number of registered instances that did not fit.
    pub more_unsynced: usize,
    /// The most important ones, without details.
    pub incidents: Vec<IncidentReport>,
    /// Whether it is a client agent that knows live servers, and has no connection to any.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_rpc: bool,
    /// How often it has refuted a suspicion since its start.
    pub refutations: u64,
    /// In seconds, if it has started recently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uptime: Option<u64>,
    /// How often it has crashed within [`FLAP_WINDOW`](super::FLAP_WINDOW).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crashes: Option<usize>,
    /// Those that are near, or have caused refusals.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<super::LimitUse>,
    /// The number of [`LoggedProblem`](super::LoggedProblem)s.
    #[serde(skip_serializing_if = "is_zero")]
    pub logged_problems: usize,
    /// Whether its self-test is still running.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_testing: bool,
    /// Whether the test of its disk has timed out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_disk_hung: bool,
    /// Whether the test of its agent token has timed out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_untested_token: bool,
    /// What its self-test has found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<super::OwnFault>,
    /// Its own instances, if the query asked for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<super::OwnInstances>,
    /// Whether it has lately received gossip that it cannot decrypt.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_undecrypted: bool,
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// A registration that differs from its row in the catalog.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UnsyncedRow {
    /// Why it has not been written to the catalog.
    pub obstacle: SyncObstacle,
    /// Filled in by the receiver.
    #[serde(skip)]
    pub node: String,
    /// The instance's ID; empty for the node and its checks.
    pub id: String,
    /// Empty also if the instance was deregistered.
    pub service: String,
}

/// A listener beyond loopback that lacks a protection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exposure {
    Scripts,
    Api,
    Http,
    Rpc,
    Gossip,
    /// A kind that a later release has added.
    #[serde(other)]
    Other,
}

impl AgentVitals {
    /// The part that follows from the configuration.
    pub fn configured(config: &Config, acl: &AclSettings, encrypts_gossip: bool) -> AgentVitals {
        let (listen, gossip) = (&config.listen, &config.gossip_lan);
        let is_open =
            |addresses: &[SocketAddr]| addresses.iter().any(|address| !address.ip().is_loopback());
        let admits_anyone =
            is_open(&listen.http) || is_open(&listen.https) && !config.tls.https.verify_incoming;
        let has_open_api =
            admits_anyone && !(acl.enabled && acl.default_policy == DefaultPolicy::Deny);
        let runs_programs = config.check_tuning.scripts == muster_config::ScriptChecks::All
            || !config.disable_remote_exec;
        let exposures = [
            (Exposure::Scripts, has_open_api && runs_programs),
            (Exposure::Api, has_open_api),
            (Exposure::Http, is_open(&listen.http)),
            (
                Exposure::Rpc,
                config.server && is_open(listen.rpc.as_slice()) && !config.tls.rpc.verify_incoming,
            ),
            (
                Exposure::Gossip,
                is_open(&[listen.serf_lan]) && !encrypts_gossip,
            ),
        ];
        let settings = [
            (
                "performance.raft_multiplier",
                config.server.then(|| config.raft.multiplier.to_string()),
            ),
            (
                "gossip_lan.probe_interval",
                Some(duration::format(gossip.probe_interval)),
            ),
            (
                "gossip_lan.probe_timeout",
                Some(duration::format(gossip.probe_timeout)),
            ),
            (
                "gossip_lan.gossip_interval",
                Some(duration::format(gossip.gossip_interval)),
            ),
            (
                "gossip_lan.suspicion_mult",
                Some(gossip.suspicion_mult.to_string()),
            ),
            ("acl.enabled", Some(acl.enabled.to_string())),
            (
                "acl.default_policy",
                acl.enabled.then(|| acl.default_policy.as_str().to_owned()),
            ),
        ];
        AgentVitals {
            settings: settings
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value?)))
                .collect(),
            exposures: exposures
                .into_iter()
                .filter_map(|(kind, applies)| applies.then_some(kind))
                .collect(),
            ..AgentVitals::default()
        }
    }
}

/// An agent's response, with the asker's clock before and after it.
#[derive(Debug, Clone, Default)]
pub struct AgentEvidence {
    /// The agent's node name.
    pub node: String,
    /// What it has reported.
    pub vitals: AgentVitals,
    /// The asker's clock before the query and after the response.
    pub between: [Timestamp; 2],
}

/// A server's response to the RPC. Only the fields that were asked for are filled.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerVitals {
    /// Since when it leads; `None` unless it is the leader.
    pub leader_since: Option<Timestamp>,
    /// Whether the cluster follows Consul.
    pub is_migrating: bool,
    /// How long ago it last had everything that a leader had committed.
    pub behind: Option<Duration>,
    /// On the leader: the entries by which each server trails, by name.
    pub lags: BTreeMap<String, u64>,
    /// The median duration of its log's `fsync`.
    pub fsync: Option<Duration>,
    /// For how long its log's current `fsync` has been running, if there is one.
    pub pending_fsync: Option<Duration>,
    /// Whether its log's disk is so full that it rejects writes.
    pub lacks_space: bool,
    /// On the leader.
    pub budget: Option<muster_route::budget::BudgetStatus>,
    /// Where it comes from.
    pub budget_source: Option<String>,
    /// On the leader: the servers that have just answered a heartbeat.
    pub in_contact: Vec<String>,
    /// The servers whose release cannot read the format in force.
    pub too_old: Vec<String>,
    /// The status of the upgrade, as it knows it.
    pub upgrade: Option<muster_api::upgrade::UpgradeStatus>,
    /// The round trip to each other server by name, or why it does not respond.
    pub links: BTreeMap<String, Result<Duration, String>>,
    /// What to do about a round trip beyond the supported one.
    pub link_advice: Option<String>,
    /// The other datacenters that it cannot send requests to, each with the reason.
    pub lost_datacenters: BTreeMap<String, String>,
    /// The other datacenters with a live server of an unsupported release, each with that release.
    pub older_datacenters: BTreeMap<String, String>,
    /// Its work since its start.
    pub load: LoadCounters,
    /// Its integrity incidents since its start, by kind.
    pub incidents: Vec<IncidentReport>,
    /// On the leader: what it knows of the built-in CA.
    pub identity: Option<IdentityVitals>,
    /// With `backup.dir`.
    pub backup: Option<BackupVitals>,
    /// The timers of the lock that was asked about.
    pub lock: Option<LockTimers>,
    /// The journal's entries that were asked for.
    pub journal: Option<super::JournalExcerpt>,
    /// When each check of a node last changed its status.
    pub changed: BTreeMap<String, Timestamp>,
}

/// The lock-delay or the TTL that decides when a lock will be free.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct LockTimers {
    /// Whether a lock-delay is in force.
    pub is_delayed: bool,
    /// The rest of the lock-delay, or of the holder's TTL. Only the leader knows it.
    pub left: Option<Duration>,
}
