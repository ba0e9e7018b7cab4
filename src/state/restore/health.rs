//! What a restore does to the health of agents' nodes.
//!
//! Gossip is not restored. A host that has died or left since the backup would come back as passing, until the leader
//! has noticed. So a node is healthy after a restore only if it was before.
//!
//! A new cluster has no such evidence, and its agents may be about to join. It keeps the archive's statuses.

use crate::checks::{CheckSpec, SERF_HEALTH};
use crate::{AppliedAt, CatalogCommand, NodeUpdate, State, catalog, sessions};
use muster_model::{Index, Touched};

/// The service of which each server is an instance.
const SERVERS: &str = "consul";

/// Whether the archive is of the cluster's own past. A new cluster may have its servers' IDs, but hardly its index too.
pub(super) fn is_own_past(old: &State, restored: &State, log: Index) -> bool {
    if old.index_of(log) <= restored.last_change() {
        return false;
    }

    old.nodes.iter().any(|node| {
        let name = crate::nodes::fold(node.spec.name.as_str());
        let is_archived = node
            .spec
            .id
            .is_some_and(|id| restored.nodes.with_id(id).is_some());
        is_archived && old.services.at(&name, SERVERS).is_some()
    })
}

/// Fails the nodes of `restored` that are not healthy in `old`, which it is about to replace.
pub(super) fn carry_over(old: &State, restored: &mut State, at: AppliedAt, touched: &mut Touched) {
    let is_healthy = |state: &State, name: &str| {
        let check = state.checks.get(name, SERF_HEALTH);
        check.is_some_and(|it| !it.status().is_critical())
    };
    let specs = restored.nodes.iter().map(|node| &node.spec);
    let dead = specs.filter(|node| {
        is_healthy(restored, node.name.as_str()) && !is_healthy(old, node.name.as_str())
    });

    for node in Vec::from_iter(dead.cloned()) {
        let failure = CatalogCommand::Register {
            node,
            update: NodeUpdate::Skip,
            service: None,
            checks: vec![CheckSpec::serf_failed()],
        };
        catalog::apply(restored, at, &failure, touched);
    }
    sessions::update_checks(restored, at, touched);
}
