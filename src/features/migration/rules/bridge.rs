//! Keeps a host's services visible while its agent is replaced.
//!
//! For some time neither cluster has the host's node, and then its checks start critical. A *bridge* covers that time:
//! a node `NAME-moving` in both catalogs, with the host's last known instances. It is only a guess, so whatever the new
//! agent says about an instance replaces it at once. Muster's catalog stores the bridge. A new leader lacks only the
//! timers, and starts them again.

use super::mirror::{CONSUL, MUSTER, MirrorSide, STAND_IN, copy_of, register};
use muster_consul::catalog::drop_orphaned_checks;
use muster_model::simulation::if_planted;
use muster_model::{Instant, NodeName, StoredMeta, Timestamp};
use muster_state::checks::{CheckSpec, SERF_HEALTH};
use muster_state::migration::ORIGIN_KEY;
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, CatalogRows, NodeRows, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) const BRIDGE: &str = "bridge";
pub(super) const BRIDGE_SUFFIX: &str = "-moving";
pub(super) const TARGET_KEY: &str = "migrate-to";
const DEADLINE_KEY: &str = "migrate-until";

/// A bridge's health is frozen once the old agent is gone, so it must not last.
const BRIDGE_TTL: Duration = Duration::from_secs(5 * 60);
/// An instance outlives its copy's arrival by this much: Consul deregisters a pruned member some time later, copy and
/// all.
const SETTLING: Duration = Duration::from_secs(3);
/// An agent that has registered one instance has registered all that it knows after this time.
const SYNC_TIME: Duration = Duration::from_secs(10);
/// The same for an agent that has registered only its node. Its programs may still be registering again.
const EMPTY_SYNC_TIME: Duration = Duration::from_secs(60);

/// The command that begins or extends the bridge of a host; `None` if that is where it should go.
pub fn announce(
    state: &State,
    host: &NodeName,
    back: bool,
    now: Timestamp,
) -> Result<Option<CatalogCommand>, String> {
    let agent = [SERF_HEALTH, STAND_IN]
        .into_iter()
        .find_map(|check| state.checks().get(host.as_str(), check));
    let node = state
        .nodes()
        .get(host.as_str())
        .filter(|node| agent.is_some() && node.spec.origin() != Some(BRIDGE));
    let node = &node
        .ok_or_else(|| {
            format!("no agent is named {host}: 'muster migrate status' lists the hosts")
        })?
        .spec;
    let name = NodeName::parse(&format!("{}{BRIDGE_SUFFIX}", node.name))
        .map_err(|error| error.to_string())?;
    if state
        .nodes()
        .get(name.as_str())
        .is_some_and(|other| other.spec.origin() != Some(BRIDGE))
    {
        return Err(format!(
            "the move needs the node name {name}, which is taken"
        ));
    }
    let mut bridge = NodeSpec {
        id: None,
        name,
        ..node.clone()
    };
    let marks = [
        (ORIGIN_KEY, BRIDGE),
        (TARGET_KEY, if back { CONSUL } else { MUSTER }),
        (DEADLINE_KEY, &now.after(BRIDGE_TTL).rfc3339()),
    ];
    bridge
        .meta
        .extend(marks.map(|(key, value)| (key.to_owned(), value.to_owned())));
    Ok((node.origin().is_none() == back).then(|| register(bridge, Vec::new())))
}

/// The command that makes the bridge of a host expire.
pub fn cancel(state: &State, host: &NodeName) -> Result<CatalogCommand, String> {
    let bridge = state.nodes().get(&format!("{host}{BRIDGE_SUFFIX}"));
    let bridge = bridge.filter(|node| node.spec.origin() == Some(BRIDGE));
    let mut node = bridge
        .ok_or_else(|| format!("{host} has no bridge: see 'muster migrate status'"))?
        .spec
        .clone();

    node.meta.remove(DEADLINE_KEY);
    Ok(register(node, Vec::new()))
}

/// What a leader has observed of the moves, by host.
#[derive(Debug, Default)]
pub(super) struct HostBridges(BTreeMap<Arc<str>, MoveProgress>);

#[derive(Debug, Default)]
struct MoveProgress {
    /// The instances that the new agent has had at some time.
    seen: BTreeSet<String>,
    /// Those of them that have been healthy there.
    passed: BTreeSet<String>,
    /// Since when each instance has had an equal copy in the old cluster. The empty ID stands for the node.
    copied: BTreeMap<String, Instant>,
    /// Since when the new agent has had its node in the catalog, and any instance.
    node_since: Option<Instant>,
    instance_since: Option<Instant>,
}

impl HostBridges {
    /// The bridges that are still needed, by host.
    pub fn plan(
        &mut self,
        (now, wall): (Instant, Timestamp),
        muster: &MirrorSide,
        consul: &MirrorSide,
    ) -> CatalogRows {
        let mut before = std::mem::take(&mut self.0);
        let mut needed = CatalogRows::new();

        for (name, stored) in &muster.nodes {
            let meta = &stored.node.0.meta;
            let deadline = meta
                .stored_value(DEADLINE_KEY)
                .and_then(Timestamp::parse_rfc3339);
            if stored.node.0.origin() != Some(BRIDGE) || deadline.is_none_or(|it| it <= wall) {
                continue;
            }

            let host = name.strip_suffix(BRIDGE_SUFFIX).unwrap_or(name);
            let (old, new, target) = if meta.stored_value(TARGET_KEY) == Some(CONSUL) {
                (muster, consul, CONSUL)
            } else {
                (consul, muster, MUSTER)
            };
            if_planted!("early-bridge-removal" => if !old.is_alive(host) { continue });

            // Until `STAND_IN` is gone, the node has the old agent's health.
            let adopted = new
                .own(host)
                .filter(|rows| !rows.checks.contains_key(STAND_IN));
            let running = old
                .own(host)
                .filter(|rows| adopted.is_none() && is_agent_passing(rows));
            let mut bridge = NodeRows {
                node: stored.node.clone(),
                ..copy_of(running.unwrap_or(stored), BRIDGE)
            };

            let mut progress = before.remove(host).unwrap_or_default();
            let is_done = adopted.is_some_and(|rows| {
                let copy = old.nodes.get(host).filter(|_| old.own(host).is_none());
                progress.give_way(now, &mut bridge, (rows, &copy_of(rows, target)), copy)
            });

            if !is_done {
                needed.insert(host.into(), bridge);
            }
            self.0.insert(host.into(), progress);
        }
        needed
    }
}

impl MoveProgress {
    /// Replaces in `bridge` what the new agent knows better. `host` is that agent's node, `wanted` the copy that the
    /// old cluster should have of it, and `copy` the one that it has. Returns whether the move is complete.
    fn give_way(
        &mut self,
        now: Instant,
        bridge: &mut NodeRows,
        (host, wanted): (&NodeRows, &NodeRows),
        copy: Option<&NodeRows>,
    ) -> bool {
        let has_synced = self.has_synced(now, host);
        self.seen.extend(wanted.services.keys().cloned());

        for id in Vec::from_iter(bridge.services.keys().cloned()) {
            let Some(instance) = wanted.services.get(&id) else {
                if has_synced || self.seen.contains(&id) || checks_of(bridge, &id).any(is_critical)
                {
                    bridge.services.remove(&id);
                }
                continue;
            };

            bridge.services.insert(id.clone(), instance.clone());
            // A TTL check can be failed without an output. Its last status is taken over with the data directory.
            let has_verdict = |check: &CheckSpec| {
                has_run(check) || self.passed.contains(&id) || check.kind == "ttl" && has_synced
            };
            let has_failed =
                checks_of(host, &id).any(|check| is_critical(check) && has_verdict(check));
            if has_failed || checks_of(bridge, &id).any(is_critical) {
                bridge.services.remove(&id);
                continue;
            }
            if checks_of(host, &id).any(is_critical) {
                continue;
            }

            // An agent may register an instance a moment before its checks.
            if wanted
                .checks
                .values()
                .any(|(check, _)| check.service_id == id)
            {
                self.passed.insert(id.clone());
            }
            bridge.checks.retain(|_, (check, _)| check.service_id != id);
            let own_checks = wanted
                .checks
                .iter()
                .filter(|(_, (check, _))| check.service_id == id);
            bridge
                .checks
                .extend(own_checks.map(|(id, check)| (id.clone(), check.clone())));
            if self.has_settled(now, &id, wanted, copy) {
                bridge.services.remove(&id);
            }
        }
        drop_orphaned_checks(bridge);

        self.has_settled(now, "", wanted, copy) && bridge.services.is_empty()
    }

    /// Whether an instance that `host` lacks is unknown to its agent.
    fn has_synced(&mut self, now: Instant, host: &NodeRows) -> bool {
        // The leader registers a member without these addresses.
        if !host.node.0.tagged_addresses.is_empty() && !host.node.0.meta.contains_key(ORIGIN_KEY) {
            self.node_since.get_or_insert(now);
        }
        if !host.services.is_empty() {
            self.instance_since.get_or_insert(now);
        }

        self.instance_since
            .is_some_and(|since| now.since(since) >= SYNC_TIME)
            || self
                .node_since
                .is_some_and(|since| now.since(since) >= EMPTY_SYNC_TIME)
    }

    /// Outputs are ignored, because they may change all the time.
    fn has_settled(
        &mut self,
        now: Instant,
        id: &str,
        wanted: &NodeRows,
        copy: Option<&NodeRows>,
    ) -> bool {
        let health =
            |rows| Vec::from_iter(checks_of(rows, id).map(|check| (&check.id, &check.status)));
        let is_copied = copy.is_some_and(|copy| {
            (id.is_empty() || copy.services.contains_key(id)) && health(copy) == health(wanted)
        });

        if !is_copied {
            self.copied.remove(id);
            return false;
        }
        now.since(*self.copied.entry(id.to_owned()).or_insert(now)) >= SETTLING
    }
}

/// The checks that decide on an instance, including those of its node.
fn checks_of<'a>(rows: &'a NodeRows, id: &str) -> impl Iterator<Item = &'a CheckSpec> {
    let all = rows.checks.values().map(|(check, _)| check);
    all.filter(move |check| check.service_id.is_empty() || check.service_id == id)
}

fn is_critical(check: &CheckSpec) -> bool {
    check.status.is_critical()
}

/// A check has no output until it has run.
fn has_run(check: &CheckSpec) -> bool {
    !check.output.is_empty() || check.kind == "maintenance"
}

fn is_agent_passing(rows: &NodeRows) -> bool {
    rows.checks
        .get(SERF_HEALTH)
        .is_some_and(|(check, _)| check.status.is_passing())
}
