//! What the leader knows about failed members besides its own gossip.
//!
//! A node whose heartbeats arrive is alive, whatever gossip says. And a failure that every server has seen needs no
//! time to settle, although a new leader has missed the event that named its witnesses. And a leader that has failed
//! for the other servers cannot trust its own probes.

use super::LeaderDuties;
use crate::wire::liveness;
use futures_util::future::join_all;
use muster_gossip::{Member, MemberList};
use muster_model::{IncidentKind, Instant, NodeId};
use muster_runtime::Runtime;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// How often the evidence is weighed while there is any.
pub(super) const WEIGH_INTERVAL: Duration = Duration::from_millis(500);
/// How long a heartbeat counts. With [`WEIGH_INTERVAL`] it is the most that a real death is delayed.
const HEARTBEAT_LIFE: Duration = Duration::from_millis(2_500);
/// The same for a node that has sent one since gossip declared it dead. Heartbeats are then its only failure detector,
/// and it may have to try several servers.
const KEPT_HEARTBEAT_LIFE: Duration = Duration::from_secs(6);
/// After a partition gossip needs some time to find a node again. Beyond this its port counts as blocked.
const MIN_BLOCKED: Duration = Duration::from_secs(10);
const WITNESS_TIMEOUT: Duration = Duration::from_secs(1);

/// Twice the nodes of the largest pool.
const MAX_HEARD: usize = 1 << 16;
const MAX_NAMED: usize = 5;

/// When each node's last heartbeat arrived.
#[derive(Debug, Default)]
pub(crate) struct HeardNodes(Mutex<BTreeMap<NodeId, Instant>>);

impl HeardNodes {
    pub(crate) fn note(&self, node: NodeId, now: Instant) {
        let mut heard = self.table();
        if heard.len() < MAX_HEARD || heard.contains_key(&node) {
            heard.insert(node, now);
        }
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.0.lock().expect("no panic while held")
    }
}

/// The members that have failed in gossip and send heartbeats, each with the time since which that is known.
#[derive(Debug, Default)]
pub(super) struct KeptMembers(BTreeMap<NodeId, Instant>);

impl KeptMembers {
    /// Returns the nodes that count as alive by their heartbeats, and whether the kept members have changed.
    pub(super) fn weigh(
        &mut self,
        now: Instant,
        heard: &HeardNodes,
        members: &MemberList,
    ) -> (BTreeSet<NodeId>, bool) {
        let mut heard = heard.table();
        heard.retain(|node, at| {
            let is_proven = self.0.get(node).is_some_and(|since| *at > *since);
            let life = if is_proven {
                KEPT_HEARTBEAT_LIFE
            } else {
                HEARTBEAT_LIFE
            };
            now.since(*at) < life
        });
        let reachable: BTreeSet<NodeId> = heard.keys().copied().collect();
        drop(heard);

        let kept: BTreeMap<NodeId, Instant> = reachable
            .iter()
            .filter(|node| members.failed(**node).is_some())
            .map(|node| (*node, self.0.get(node).copied().unwrap_or(now)))
            .collect();
        let has_changed = kept != self.0;
        self.0 = kept;

        (reachable, has_changed)
    }

    /// The members that gossip should have found again by now.
    fn blocked<'a>(&self, now: Instant, members: &'a MemberList) -> Vec<&'a Member> {
        let overdue = self
            .0
            .iter()
            .filter(|(_, since)| now.since(**since) >= MIN_BLOCKED);
        let mut blocked = Vec::from_iter(overdue.filter_map(|(node, _)| members.failed(*node)));
        blocked.sort_by_key(|member| member.name());
        blocked
    }
}

impl<R: Runtime> LeaderDuties<R> {
    /// Opens or closes the incident about a blocked gossip port.
    pub(super) fn report_blocked_gossip(&self, kept: &KeptMembers) {
        let incidents = self.rpc_pool.guard().incidents();
        let members = self.lan.member_list();
        let blocked = kept.blocked(R::now(), &members);
        if blocked.is_empty() {
            incidents.close(IncidentKind::GossipBlocked);
            return;
        }

        let named: Vec<String> = blocked
            .iter()
            .take(MAX_NAMED)
            .map(|member| format!("{} at {}", member.name(), member.addr()))
            .collect();
        let mut detail = named.join(", ");
        if blocked.len() > MAX_NAMED {
            detail += &format!(", and {} more", blocked.len() - MAX_NAMED);
        }
        incidents.open(IncidentKind::GossipBlocked, detail);
    }

    /// For each other server that answers: which of `suspects` and this server have failed in its pool.
    pub(super) async fn ask_witnesses(
        &self,
        suspects: &BTreeSet<NodeId>,
    ) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
        let mut asked = suspects.clone();
        asked.insert(self.node_id);
        let request = liveness::encode(&asked);

        // A call to a failed server would only wait for its timeout.
        let configuration = self.raft.configuration();
        let members = self.lan.member_list();
        let others = configuration
            .servers
            .iter()
            .filter(|(id, _)| **id != self.node_id && members.failed(**id).is_none());
        let calls = others.map(|(id, configured)| {
            let addr = configured.server.addr;
            let call = self.rpc_pool.call(
                addr,
                liveness::FAILED_MEMBERS,
                request.clone(),
                WITNESS_TIMEOUT,
            );
            async move {
                let failed: BTreeSet<NodeId> = liveness::decode(&call.await.ok()?).ok()?;
                Some((*id, failed))
            }
        });
        join_all(calls).await.into_iter().flatten().collect()
    }
}
