//! H2 and H4, which judge the cluster during the faults.

use super::ledger::{self, ELECTS, QUORUM_FIRST, fail};
use super::server::CoreServer;
use crate::harness::fault::forced::{self, node_id};
use crate::harness::{Agent, Cluster};
use muster_model::{IncidentKind, Index};
use sim_record::judgements::{judged, judges};
use sim_record::{Fault, HostId, InjectedFault};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// As for a healed quorum in R19.
const ELECTED_WITHIN: Duration = Duration::from_secs(10);
/// How long a server with a needless file, and its cluster, must be undisturbed for it to find the leader.
const INQUIRY: Duration = Duration::from_secs(3);

/// A term and an index, ordered as Raft orders logs.
type LastEntry = (u64, Index);

fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}

/// Whether no fault is active, except those that keep a server down.
fn are_links_and_disks_sound() -> bool {
    let only_stops = |it: &InjectedFault| matches!(it.fault, Fault::Crash(..) | Fault::Blackout(_));
    world::with(|w| {
        w.injected
            .iter()
            .all(|it| only_stops(it) || !it.disturbs(w.now(), w.now()))
    })
}

impl CoreServer {
    /// The detail of an incident that lasts.
    pub(super) fn open_incident(&self, kind: IncidentKind) -> Option<String> {
        let mut reports = self.incidents.reports().into_iter();
        reports
            .find(|it| it.is_open && it.code == kind.code())
            .map(|it| it.detail)
    }

    fn last_entry(&self) -> LastEntry {
        let stats = self.raft.stats();
        (stats.last_log_term, stats.last_log_index)
    }

    /// The oldest log for which it could safely vote. `None` if there is none.
    fn least_candidate(&self) -> Option<LastEntry> {
        if self.open_incident(IncidentKind::LogContradicted).is_some() {
            return None;
        }
        let Some(loss) = self.open_incident(IncidentKind::LogReverted) else {
            return Some(self.last_entry());
        };

        let (index, term) = loss
            .strip_prefix("those up to entry ")?
            .split_once(" of term ")?;
        Some(
            self.last_entry()
                .max((term.parse().ok()?, index.parse().ok()?)),
        )
    }
}

/// A server that a majority of `servers` could safely elect.
fn electable(servers: &BTreeMap<HostId, CoreServer>) -> Option<HostId> {
    let could_win = |candidate: &CoreServer| {
        let accepts = |voter: &CoreServer| {
            voter
                .least_candidate()
                .is_some_and(|it| it <= candidate.last_entry())
        };
        let votes = |id| {
            servers
                .iter()
                .any(|(host, it)| node_id(*host) == id && accepts(it))
        };

        let voters = candidate.raft.configuration().voter_sets;
        accepts(candidate)
            && voters.everyone().contains(&candidate.raft.id())
            && voters.has_majority(votes)
    };
    servers
        .iter()
        .find(|(_, it)| could_win(it))
        .map(|(host, _)| *host)
}

/// H4. It never returns.
pub(super) async fn watch_elections(cluster: &Cluster<CoreServer>) {
    let mut since = now();
    loop {
        KernelWait::after(POLL_INTERVAL).await;

        // A recovery may rightly keep a server from elections.
        let applies = are_links_and_disks_sound() && forced::files() == 0;
        let candidate = electable(&cluster.agents()).filter(|_| applies);
        judged(ELECTS, usize::from(candidate.is_some()));

        match candidate {
            Some(host) if cluster.leader().is_none() && now() - since > nanos(ELECTED_WITHIN) => {
                let message = format!(
                    "for {ELECTED_WITHIN:?} a connected majority could have elected {host}, and has no leader"
                );
                fail(ELECTS, message);
                since = now();
            }
            Some(_) if cluster.leader().is_none() => {}
            Some(_) | None => since = now(),
        }
    }
}

/// Whether a quorum without `host` follows a leader, in a configuration that also has `host`.
fn has_quorum_without(cluster: &Cluster<CoreServer>, host: HostId) -> bool {
    let mut servers = cluster.agents();
    servers.remove(&host);

    servers
        .values()
        .filter(|it| it.leads().is_some())
        .any(|leader| {
            let voters = leader.raft.configuration().voter_sets;
            let follows = |it: &CoreServer| {
                it.raft
                    .leadership()
                    .leader
                    .is_some_and(|it| it.id == leader.raft.id())
            };
            let votes = |id| servers.values().any(|it| it.raft.id() == id && follows(it));
            voters.everyone().contains(&node_id(host)) && voters.has_majority(votes)
        })
}

/// H2. It never returns.
pub(super) async fn watch_needless_files(cluster: &Cluster<CoreServer>) {
    // The faults that have begun, by their numbers, with whether a quorum was there when each ended.
    let mut has_quorum = BTreeMap::new();
    loop {
        KernelWait::after(POLL_INTERVAL).await;

        let faults = cluster.faults.injected();
        for (number, file) in faults.iter().enumerate() {
            let (Fault::PeersFile(host, _), Some(started)) = (&file.fault, file.to) else {
                continue;
            };
            if now() < started + nanos(INQUIRY) {
                has_quorum
                    .entry(number)
                    .or_insert_with(|| has_quorum_without(cluster, *host));
                continue;
            }
            let Some(had_quorum) = has_quorum.remove(&number) else {
                continue;
            };

            let mut others = faults
                .iter()
                .enumerate()
                .filter(|(other, _)| *other != number);
            let is_undisturbed = !others.any(|(_, it)| it.disturbs(file.from, now()));
            let is_refusal =
                |reporter, kind| (reporter, kind) == (*host, IncidentKind::RecoveryRefused);
            let is_refused = ledger::with(|ledger| ledger.has_reported(started, is_refusal));

            if judges(QUORUM_FIRST, had_quorum && is_undisturbed) && !is_refused {
                fail(
                    QUORUM_FIRST,
                    format!(
                        "{host} has not set its peers.json aside, although a quorum has a leader"
                    ),
                );
            }
        }
    }
}
