//! Draws the settings that change what a server does beside serving: quotas, rate limits, audit and shipping.

use crate::{Feature, Job, Plan};
use serde_json::{Map, Value, json};
use sim_record::{Fault, Prng, Runbook};

/// The `backup.ship_command` of generated plans. The harness installs it on every host.
pub const SHIP_COMMAND: &str = "ship";

/// Above the state of every workload, and below the sum of its writes. The leader must then measure, and never refuse.
const STATE_MAX_BYTES: u64 = 150_000;
/// Writes per second. The busier half of the plans exceeds it.
const ENFORCED_WRITE_RATE: u64 = 20;

impl Plan {
    /// Call it last: the settings depend on the faults and on the clients.
    pub(super) fn generate_settings(&mut self) {
        let seed = self.seed;
        let is_drawn = |setting| Prng::new(seed, setting, 0).chance(250_000);

        let limits = self.generate_limits(is_drawn("quota"), is_drawn("rate-limit"));
        if !limits.is_empty() {
            self.settings.insert("limits".to_owned(), limits.into());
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

    fn generate_limits(&self, has_quota: bool, has_rate_limit: bool) -> Map<String, Value> {
        let has_crowd = self.has_fault(|it| matches!(it, Fault::Crowd(..)));
        let has_other_load =
            has_crowd || self.has(Feature::PatientClients) || self.has(Feature::Migration);

        let mut limits = Map::new();
        if has_quota && !has_other_load {
            limits.insert("state_max_bytes".to_owned(), json!(STATE_MAX_BYTES));
        }
        if has_rate_limit {
            // The other clients take a rejection for a malformed response.
            let mut jobs = self.programs.iter().map(|program| &program.job);
            let may_reject = !has_other_load && jobs.all(|job| matches!(job, Job::User(_)));

            let rates = if may_reject {
                json!({"mode": "enforcing", "write_rate": ENFORCED_WRITE_RATE})
            } else {
                json!({"mode": "permissive", "write_rate": 1, "read_rate": 1})
            };
            limits.insert("request_limits".to_owned(), rates);
        }
        limits
    }

    /// The writes per second above which servers reject a request.
    pub fn enforced_write_rate(&self) -> Option<f64> {
        let limits = &self.settings.get("limits")?["request_limits"];
        let is_enforced = limits["mode"] == "enforcing";
        limits["write_rate"].as_f64().filter(|_| is_enforced)
    }
}
