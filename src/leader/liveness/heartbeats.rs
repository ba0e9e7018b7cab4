//! The heartbeats that agents send over RPC while their gossip does not work. They overrule gossip.

use muster_gossip::{Member, MemberList};
use muster_model::{Instant, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a heartbeat counts. With the interval of the weighing, it is the most that a real death is delayed.
pub(super) const HEARTBEAT_LIFE: Duration = Duration::from_millis(2_500);
/// The same for a node that has sent one since gossip declared it dead. Heartbeats are then its only failure detector,
/// and it may have to try several servers.
pub(super) const KEPT_HEARTBEAT_LIFE: Duration = Duration::from_secs(6);
/// After a partition gossip needs some time to find a node again. Beyond this its port counts as blocked.
pub(super) const MIN_BLOCKED: Duration = Duration::from_secs(10);

/// Twice the nodes of the largest pool.
const MAX_HEARD: usize = 1 << 16;

/// When each node's last heartbeat arrived.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeardNodes(BTreeMap<NodeId, Instant>);

impl HeardNodes {
    /// Records a heartbeat. At the limit, those of further nodes are dropped.
    pub fn note(&mut self, node: NodeId, at: Instant) {
        if self.0.len() < MAX_HEARD || self.0.contains_key(&node) {
            self.0.insert(node, at);
        }
    }
}

/// The heartbeats that still count.
#[derive(Debug, Default)]
pub(super) struct NodeHeartbeats {
    heard: HeardNodes,
    /// The members that have failed in gossip and send heartbeats, each with the time since which that is known.
    kept: BTreeMap<NodeId, Instant>,
}

impl NodeHeartbeats {
    /// Keeps a `pause` of this server, which has ended `now`, from counting as any node's silence.
    pub(super) fn excuse(&mut self, pause: Duration, now: Instant) {
        for at in self.heard.0.values_mut().chain(self.kept.values_mut()) {
            *at = now.min(*at + pause);
        }
    }

    /// Adds the `new` heartbeats, and forgets the expired ones. Returns whether the kept members have changed.
    pub(super) fn weigh(&mut self, now: Instant, new: &HeardNodes, members: &MemberList) -> bool {
        for (node, at) in &new.0 {
            let known = self.heard.0.get(node).copied();
            self.heard.note(*node, known.unwrap_or(*at).max(*at));
        }

        self.heard.0.retain(|node, at| {
            let is_proven = self.kept.get(node).is_some_and(|since| *at > *since);
            let life = if is_proven {
                KEPT_HEARTBEAT_LIFE
            } else {
                HEARTBEAT_LIFE
            };
            now.since(*at) < life
        });

        let failed = self
            .heard
            .0
            .keys()
            .filter(|node| members.failed(**node).is_some());
        let kept = BTreeMap::from_iter(
            failed.map(|node| (*node, self.kept.get(node).copied().unwrap_or(now))),
        );

        let has_changed = kept != self.kept;
        self.kept = kept;
        has_changed
    }

    /// The nodes that count as alive, whatever gossip says.
    pub(super) fn reachable(&self) -> BTreeSet<NodeId> {
        self.heard.0.keys().copied().collect()
    }

    /// The kept members that gossip should have found again by now, sorted by name.
    pub(super) fn blocked<'a>(&self, now: Instant, members: &'a MemberList) -> Vec<&'a Member> {
        let overdue = self
            .kept
            .iter()
            .filter(|(_, since)| now.since(**since) >= MIN_BLOCKED);

        let mut blocked = Vec::from_iter(overdue.filter_map(|(node, _)| members.failed(*node)));
        blocked.sort_by_key(|member| member.name());
        blocked
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.heard.0.len() <= MAX_HEARD);
        assert!(
            self.kept.keys().all(|node| self.heard.0.contains_key(node)),
            "only a heartbeat keeps a member"
        );
    }
}
