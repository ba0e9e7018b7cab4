//! Rotating the gossip key and the built-in CA, and revoking a node, in the steps that the command line takes.

use super::{
    Abandoned, FINISHES, LOGBOOK, Operator, RETRY_DELAY, fail, items, node_name, provisioning,
};
use crate::harness::script::configure;
use muster_model::GossipKey;
use serde_json::{Value, json};
use sim_plan::Feature;
use sim_record::HostId;
use sim_record::judgements::judges;
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeSet;
use std::time::Duration;

const KEYS_PART_NOBODY: &str = "G8-new-keys-part-nobody";
const REVOKED_IN_TIME: &str = "I4-revoked-within-a-second";

/// A live member's `Status`.
pub(super) const ALIVE: u64 = 1;

impl Operator {
    pub(super) async fn rotate_key(&mut self) -> Result<(), Abandoned> {
        // Two rotations at once could remove each other's key.
        let is_free = || !LOGBOOK.with_borrow(|log| log.is_rotating_key);
        self.wait_for("another rotation", is_free).await?;

        LOGBOOK.with_borrow_mut(|log| log.is_rotating_key = true);
        let outcome = self.replace_keys().await;
        LOGBOOK.with_borrow_mut(|log| log.is_rotating_key = false);
        outcome.map(drop)
    }

    /// Returns the new key.
    pub(super) async fn replace_keys(&mut self) -> Result<String, Abandoned> {
        LOGBOOK.with_borrow_mut(|log| log.has_open_key_rotation = true);
        let old = keys_of(&self.keyring("GET", None).await?);

        let bytes = [self.rng.bits(), self.rng.bits()].map(u64::to_le_bytes);
        let new = GossipKey::of(&bytes.concat()).expect("a length that AES has");
        let new = new.reveal();

        if let Err(abandoned) = self.keyring("POST", Some(&new)).await {
            LOGBOOK.with_borrow_mut(|log| log.abandoned_keys.push(new));
            return Err(abandoned);
        }
        self.keyring("PUT", Some(&new)).await?;
        for key in &old {
            self.keyring("DELETE", Some(key)).await?;
        }

        // An install whose client has gone goes on, and may reach a member after the removal.
        let mut left = keys_of(&self.keyring("GET", None).await?);
        for key in LOGBOOK.with_borrow(|log| log.abandoned_keys.clone()) {
            if left.contains(&key) {
                self.keyring("DELETE", Some(&key)).await?;
                left = keys_of(&self.keyring("GET", None).await?);
            }
        }

        if judges(KEYS_PART_NOBODY, true) && left != BTreeSet::from([new.clone()]) {
            let message = format!("after a rotation to {new} the members have {left:?}");
            fail(KEYS_PART_NOBODY, message);
        }

        // Agents that enroll get the key from a server.
        let enrolls = |host: &HostId| {
            self.plan.has(Feature::Secure)
                || self.plan.has(Feature::AutoConfig) && self.plan.clients.contains(host)
        };
        for host in self.plan.agents().into_iter().filter(|it| !enrolls(it)) {
            configure(host, "encrypt", json!(new));
        }
        LOGBOOK.with_borrow_mut(|log| log.has_open_key_rotation = false);
        Ok(new)
    }

    /// Repeats a request of the keyring until every agent has acknowledged it.
    async fn keyring(&mut self, method: &str, key: Option<&str>) -> Result<Value, Abandoned> {
        let line = format!("{method} operator/keyring");
        let body = key.map_or(Value::Null, |key| json!({"Key": key}));

        loop {
            // Gossip asks no failed member, and one may fail or return meanwhile.
            let server = self.any_server();
            let attempt = async {
                self.check_members(server).await?;
                let rings = self.ask(server, &line, &body).await?;
                self.check_members(server).await.map(|()| rings)
            };

            match attempt.await {
                Ok(rings) => return Ok(rings),
                Err(step) => self.pause(RETRY_DELAY, step).await?,
            }
            self.prune_members().await?;
            self.keep_absent_out().await;
        }
    }

    /// Checks that `server` sees every agent alive in the LAN pool, and every server in the WAN pool.
    async fn check_members(&self, server: HostId) -> Result<(), String> {
        let pools = [
            ("GET agent/members", self.plan.agents(), ""),
            ("GET agent/members?wan=1", self.plan.servers.clone(), ".dc1"),
        ];

        let absent = LOGBOOK.with_borrow(|log| log.absent);
        for (line, mut hosts, suffix) in pools {
            hosts.retain(|host| Some(*host) != absent);

            let members = self.ask(server, line, &Value::Null).await?;
            let is_alive = |host: &HostId| {
                let name = node_name(*host) + suffix;
                items(&members).any(|it| it["Name"] == name && it["Status"] == ALIVE)
            };
            if let Some(host) = hosts.iter().find(|host| !is_alive(host)) {
                return Err(format!("{server} answers {line} without {host} alive"));
            }
        }
        Ok(())
    }

    pub(super) async fn rotate_ca(&mut self) -> Result<(), Abandoned> {
        let started = self.insist("PUT operator/ca/rotate", &Value::Null).await?;
        self.finish_ca_rotation().await?;

        // Another operator may have begun the next rotation.
        let line = "GET connect/ca/roots?consistent";
        let roots = self.insist(line, &Value::Null).await?;
        let is_latest = roots["ActiveRootID"] == started["ActiveRootID"];
        if judges(FINISHES, is_latest) && items(&roots["Roots"]).count() != 1 {
            fail(FINISHES, format!("after a rotation the roots are {roots}"));
        }
        Ok(())
    }

    /// Returns the ID of the root that is left.
    pub(super) async fn finish_ca_rotation(&mut self) -> Result<String, Abandoned> {
        loop {
            let line = "PUT operator/ca/finish-rotation";
            let rotation = self.insist(line, &Value::Null).await?;
            if rotation["Finished"] == true {
                return Ok(rotation["ActiveRootID"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned());
            }

            for name in items(&rotation["Pending"]).filter_map(Value::as_str) {
                self.prune_if_gone(name).await;
                self.deregister_if_stray(name).await;
            }
            self.keep_absent_out().await;
            self.pause(RETRY_DELAY, rotation).await?;
        }
    }

    pub(super) async fn revoke(&mut self, host: HostId) -> Result<(), Abandoned> {
        let is_member = || provisioning::is_admitted(host);
        self.wait_for("the agent's start", is_member).await?;

        // Nobody leaves it in doubt whether a node is revoked.
        self.commit_to_finish();

        provisioning::begin_revocation(host);
        let line = format!("PUT operator/node/revoke/{}", node_name(host));
        let outcome = self.insist(&line, &Value::Null).await;
        if outcome.is_ok() {
            self.check_refused(host).await;
        }

        provisioning::end_revocation(host);
        outcome.map(drop)
    }

    /// A second after its revocation, no server answers the agent.
    async fn check_refused(&self, host: HostId) {
        let revoked_at = now();
        KernelWait::after(Duration::from_secs(1)).await;
        let read = self.ask(host, "GET status/peers", &Value::Null).await;

        // A server that has lately been cut off may not know yet.
        let recently = revoked_at.saturating_sub(10_000_000_000);
        let were_servers_impaired = world::with(|w| {
            let mut recent = w.impairments.iter().filter(|it| it.time.end >= recently);
            recent.any(|it| self.plan.servers.iter().any(|one| it.what.affects(*one)))
        });

        if judges(REVOKED_IN_TIME, !were_servers_impaired) && read.is_ok() {
            fail(REVOKED_IN_TIME, format!("a server still answers {host}"));
        }
    }
}

fn keys_of(rings: &Value) -> BTreeSet<String> {
    let keys = items(rings).filter_map(|ring| ring["Keys"].as_object());
    keys.flat_map(|keys| keys.keys().cloned()).collect()
}
