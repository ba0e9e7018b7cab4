//! Draws the settings that change what a server does beside serving: quotas, rate limits, audit, shipping and tuning.

use crate::outsiders::is_remote;
use crate::{Feature, Job, Plan, Workload};
use serde_json::{Map, Value, json};
use sim_record::{Fault, HostId, Prng, Runbook};
use std::time::Duration;

/// The `backup.ship_command` of generated plans. The harness installs it on every host.
pub const SHIP_COMMAND: &str = "ship";

/// Above the state of every workload, and below the sum of its writes. Only [`Feature::FullState`] reaches it.
const STATE_MAX_BYTES: u64 = 150_000;
/// Writes per second. The busier half of the plans with users exceeds it. The general workload writes half as much.
const ENFORCED_WRITE_RATE: u64 = 20;

/// The share of plans in which one of the [`KNOBS`] differs from its default, in parts per million.
const KNOB_PPM: u32 = 120_000;

/// A key of the configuration, its values in JSON, and whether a plan can have them.
type Knob = (&'static str, &'static [&'static str], fn(&Plan) -> bool);

/// No value makes failure detection faster, because the invariants' excuses assume its default.
#[rustfmt::skip]
const KNOBS: &[Knob] = &[
    ("autopilot.cleanup_dead_servers", &["false"], keeps_voters),
    ("autopilot.last_contact_threshold", &[r#""1s""#], always),
    ("autopilot.max_trailing_logs", &["50", "5000"], always),
    ("autopilot.min_quorum", &["3"], keeps_voters),
    ("autopilot.server_stabilization_time", &[r#""1s""#, r#""4s""#], always),
    ("cache.entry_fetch_max_burst", &["1", "10"], always),
    ("cache.entry_fetch_rate", &["50"], always),
    ("check_update_interval", &[r#""0s""#, r#""2s""#], always),
    // The model expects coordinates.
    ("disable_coordinates", &["true"], |plan| !plan.has_workload(Workload::Api)),
    ("disable_keyring_file", &["true"], keeps_gossip_key),
    ("discard_check_output", &["true"], always),
    // The watchers of `catalog` know their consistency mode.
    ("discovery_max_stale", &[r#""1s""#, r#""5s""#], |plan| !plan.has_workload(Workload::Catalog)),
    ("dns_config.allow_stale", &["false"], always),
    ("dns_config.cache_max_age", &[r#""1s""#], always),
    ("dns_config.max_stale", &[r#""1s""#, r#""5s""#], always),
    ("dns_config.use_cache", &["true"], always),
    ("gossip_lan.gossip_interval", &[r#""100ms""#, r#""300ms""#], always),
    ("gossip_lan.gossip_nodes", &["2", "5"], always),
    ("gossip_lan.probe_interval", &[r#""1200ms""#], always),
    ("gossip_lan.probe_timeout", &[r#""300ms""#], always),
    ("gossip_lan.retransmit_mult", &["3", "6"], always),
    ("gossip_lan.suspicion_mult", &["5"], always),
    ("gossip_wan.gossip_interval", &[r#""200ms""#], always),
    ("gossip_wan.gossip_nodes", &["2"], always),
    ("gossip_wan.probe_interval", &[r#""6s""#], always),
    ("gossip_wan.probe_timeout", &[r#""2s""#], always),
    ("gossip_wan.retransmit_mult", &["3", "6"], always),
    ("gossip_wan.suspicion_mult", &["7"], always),
    ("http_config.use_cache", &["false"], always),
    ("limits.http_max_conns_per_client", &["0"], |plan| !has_crowd(plan)),
    ("limits.rpc_handshake_timeout", &[r#""3s""#, r#""10s""#], always),
    ("limits.rpc_max_burst", &["100"], always),
    ("limits.rpc_max_conns_per_client", &["0", "20"], always),
    ("limits.rpc_rate", &["2000"], |plan| !has_crowd(plan)),
    ("performance.leave_drain_time", &[r#""1s""#], always),
    ("raft_state_repair", &["false"], |plan| !plan.has_fault(|it| matches!(it, Fault::AlterState(_)))),
    ("reconnect_timeout", &[r#""8h""#], always),
    ("reconnect_timeout_wan", &[r#""8h""#], always),
    ("rejoin_after_leave", &["true"], always),
    ("rpc.enable_streaming", &["false"], always),
    ("session_ttl_multiplier", &["1", "1.5"], always),
    ("use_streaming_backend", &["false"], always),
];

fn always(_: &Plan) -> bool {
    true
}

fn keeps_voters(plan: &Plan) -> bool {
    let removes_servers = |it: &Fault| it.removes_voter() || matches!(it, Fault::Runbook(_));
    !plan.has_fault(removes_servers)
}

/// Whether the key in the configuration stays the pool's.
fn keeps_gossip_key(plan: &Plan) -> bool {
    !plan.has_built_in_ca() && !plan.has_fault(|it| *it == Fault::Runbook(Runbook::RotateKey))
}

fn has_crowd(plan: &Plan) -> bool {
    plan.has_fault(|it| matches!(it, Fault::Crowd(..)))
}

impl Plan {
    /// Call it last: the settings depend on the faults and on the clients.
    pub(super) fn generate_settings(&mut self) {
        let seed = self.seed;
        let is_drawn = |setting| Prng::new(seed, setting, 0).chance(250_000);

        let share = self.share_of_condition(250_000);
        let has_condition = |name| Prng::new(seed, name, 0).chance(share);

        let limits = self.generate_limits(has_condition("quota"), has_condition("rate-limit"));
        if !limits.is_empty() {
            self.settings.insert("limits".to_owned(), limits.into());
        }
        self.generate_knobs();
        if is_drawn("read-replica") {
            self.generate_read_replica();
        }

        // The trial of a healed quorum needs room for its writes.
        if self.state_max_bytes().is_some() && self.tolerates_refusals() && !self.heals_quorum() {
            self.features.push(Feature::FullState);
        }

        if is_drawn("audit") {
            let audit = json!({"enabled": true, "sink": {"file": {"path": "/audit/log.json"}}});
            self.settings.insert("audit".to_owned(), audit);
        }

        if let Some(backup) = self.settings.get_mut("backup")
            // A byte limit that is reached removes files before they are shipped, and logs that as an error.
            && backup["retain_bytes"].as_u64() > Some(1 << 20)
            && Prng::new(seed, "shipping", 0).chance(800_000)
        {
            backup["ship_command"] = json!(SHIP_COMMAND);
        }

        // No agent is then absent for that long.
        let has_downtime = self.has_fault(|it| matches!(it, Fault::Runbook(Runbook::Downtime(_))));
        let renews_often = self.settings.get("certificate_ttl") == Some(&json!("20s"));
        if renews_often && !has_downtime && self.storm.as_secs() < 60 {
            self.settings
                .insert("client_identity_ttl".to_owned(), json!("2m"));
        }
    }

    /// The share of plans with a condition of the world, in parts per million. Only the general workload lets it meet
    /// every kind of request, so that gets it more often than `usual`.
    pub(super) fn share_of_condition(&self, usual: u32) -> u32 {
        if self.has_workload(Workload::Api) {
            2 * usual
        } else {
            usual
        }
    }

    fn generate_knobs(&mut self) {
        for (key, values, is_possible) in KNOBS {
            let mut rng = Prng::new(self.seed, key, 0);
            if !rng.chance(KNOB_PPM) || !is_possible(self) {
                continue;
            }

            let text: &str = rng.pick::<&str>(values);
            let value = serde_json::from_str(text).expect("it is JSON");
            match key.split_once('.') {
                Some((block, key)) => self.settings.entry(block).or_insert(json!({}))[key] = value,
                None => drop(self.settings.insert((*key).to_owned(), value)),
            }
        }
    }

    /// Turns a client agent into a read replica. Not where runbooks or credentials depend on a host's role.
    fn generate_read_replica(&mut self) {
        let needs_role = |it: &Fault| it.brings_outsiders() || matches!(it, Fault::Runbook(_));
        let is_possible = !self.has_fault(needs_role)
            && !self.has_built_in_ca()
            && !self.has(Feature::NodeTokens)
            && !self.has(Feature::Migration)
            && !self.clients.iter().copied().any(is_remote);

        if let Some(host) = self.clients.last().filter(|_| is_possible) {
            let settings = self.agent_settings.entry(*host).or_default();
            settings.insert("read_replica".to_owned(), json!(true));
        }
    }

    /// The hosts among [`Plan::clients`] that run a server without a vote.
    pub fn read_replicas(&self) -> Vec<HostId> {
        let is_replica = |host: &HostId| {
            let settings = self.agent_settings.get(host);
            settings.and_then(|it| it.get("read_replica")) == Some(&json!(true))
        };
        self.clients.iter().copied().filter(is_replica).collect()
    }

    /// The hosts of all servers, with and without a vote.
    pub fn all_servers(&self) -> Vec<HostId> {
        [self.servers.clone(), self.read_replicas()].concat()
    }

    pub(super) fn has_only_users(&self) -> bool {
        let mut jobs = self.programs.iter().map(|program| &program.job);
        jobs.all(|job| matches!(job, Job::User(_)))
    }

    /// Whether its clients leave every response to the model. The others take a refusal for a malformed response.
    fn tolerates_refusals(&self) -> bool {
        self.has_only_users() || self.has_workload(Workload::Api)
    }

    fn heals_quorum(&self) -> bool {
        self.has_fault(|it| matches!(it, Fault::HealQuorum(_)))
    }

    /// The state's budget, if the plan sets one.
    pub fn state_max_bytes(&self) -> Option<u64> {
        self.settings.get("limits")?["state_max_bytes"].as_u64()
    }

    fn generate_limits(&self, has_quota: bool, has_rate_limit: bool) -> Map<String, Value> {
        let has_other_load =
            has_crowd(self) || self.has(Feature::PatientClients) || self.has(Feature::Migration);

        let mut limits = Map::new();
        if has_quota && !has_other_load {
            limits.insert("state_max_bytes".to_owned(), json!(STATE_MAX_BYTES));
        }
        if has_rate_limit {
            let may_reject = !has_other_load && self.tolerates_refusals();

            let rates = if may_reject && self.has_only_users() {
                json!({"mode": "enforcing", "write_rate": ENFORCED_WRITE_RATE})
            } else if may_reject && !self.heals_quorum() {
                json!({"mode": "enforcing", "write_rate": ENFORCED_WRITE_RATE / 2})
            } else {
                json!({"mode": "permissive", "write_rate": 1, "read_rate": 1})
            };
            limits.insert("request_limits".to_owned(), rates);
        }
        limits
    }

    /// How many TTLs a session lasts after its last renewal.
    pub fn session_ttl_multiplier(&self) -> f64 {
        let configured = self.settings.get("session_ttl_multiplier");
        configured.and_then(Value::as_f64).unwrap_or(2.0)
    }

    /// How old a DNS answer may be, if the plan limits that.
    pub fn dns_max_stale(&self) -> Option<Duration> {
        let text = self.settings.get("dns_config")?["max_stale"].as_str()?;
        muster_model::duration::parse(text).ok()
    }

    /// Whether an agent that cannot confirm a token refuses it.
    pub fn denies_in_outage(&self) -> bool {
        let acl = self.settings.get("acl");
        acl.is_some_and(|acl| acl["down_policy"] == "deny")
    }

    /// The writes per second above which the old cluster of a migration rejects a request.
    pub fn old_write_rate(&self) -> Option<f64> {
        (self.has(Feature::Migration) && self.seed % 5 == 1).then_some(15.0)
    }

    /// The writes per second above which servers reject a request.
    pub fn enforced_write_rate(&self) -> Option<f64> {
        let limits = &self.settings.get("limits")?["request_limits"];
        let is_enforced = limits["mode"] == "enforcing";
        limits["write_rate"].as_f64().filter(|_| is_enforced)
    }
}
