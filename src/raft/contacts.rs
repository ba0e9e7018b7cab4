//! Tracks when each follower last answered this leader's heartbeats.
//!
//! openraft knows when the last answered heartbeat was *sent*, which is what a lease needs. That is one to two round
//! trips ago even on a healthy link, so it cannot distinguish a distant follower from a lost one. Safety does not
//! depend on this module.

use super::catch_up::CatchUps;
use muster_model::{Instant, NodeId, VoterSets};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// A later reply may have waited in a socket during a process stall, so it counts as received at this age.
const MAX_REPLY_AGE: Duration = Duration::from_secs(2);
/// A follower that has answered a heartbeat within this time is reachable.
const RECENT_REPLY: Duration = Duration::from_secs(1);
/// This many consecutive lost batches indicate a broken link.
const MAX_LOST_BATCHES: u32 = 2;
/// So do batches that cannot be sent for this long. A single failed dial may predate the follower's restart.
const MAX_UNSENT: Duration = Duration::from_secs(2);

/// Times are those of [`boot_time`](muster_runtime::Runtime::boot_time).
#[derive(Debug, Default)]
pub(super) struct Contacts {
    term: Mutex<TermContacts>,
    /// Bytes of entries and snapshots that followers have not confirmed yet.
    in_transit: AtomicUsize,
}

/// Counts bytes as in transit until it is dropped.
pub(super) struct InTransit(Arc<Contacts>, usize);

impl Drop for InTransit {
    fn drop(&mut self) {
        self.0.in_transit.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The contacts of one term.
#[derive(Debug, Default)]
pub(super) struct TermContacts {
    term: u64,
    /// When this server was first seen as its leader.
    pub(super) since: Instant,
    /// How long the election took, which indicates how slow links and disks are.
    pub(super) election_took: Duration,
    /// The term and the start of its last campaign.
    campaigned: Option<(u64, Instant)>,
    pub(super) followers: BTreeMap<NodeId, Contact>,
    pub(super) catch_ups: CatchUps,
    /// The followers that have refused the last entries or snapshot chunk that they answered.
    refusing: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Contact {
    pub(super) at: Instant,
    /// The minimum since it was last read.
    pub(super) min_round_trip: Option<Duration>,
    pub(super) round_trip: Duration,
    /// Consecutive batches without a reply, while heartbeats were answered.
    lost_batches: u32,
    /// Since when no batch could be sent, while heartbeats were answered.
    unsent_since: Option<Instant>,
    /// Whether it reported at the last heartbeat that it cannot forward requests to its leader.
    is_cut_off: bool,
}

impl Contacts {
    /// The contacts of this leader's `term`, or of a later one.
    pub(super) fn of(&self, term: u64, now: Instant) -> MutexGuard<'_, TermContacts> {
        let mut contacts = self.term.lock().expect("no panic while held");
        if term > contacts.term {
            let election_took = contacts
                .campaigned
                .filter(|(of, _)| *of == term)
                .map_or(contacts.election_took, |(_, began)| now.since(began));
            *contacts = TermContacts {
                term,
                since: now,
                election_took,
                ..TermContacts::default()
            };
        }
        contacts
    }

    /// Records the status that a follower has reported.
    pub(super) fn note_status(&self, follower: NodeId, is_cut_off: bool) {
        let mut contacts = self.term.lock().expect("no panic while held");
        if let Some(contact) = contacts.followers.get_mut(&follower) {
            contact.is_cut_off = is_cut_off;
        }
    }

    /// Records that a batch of `bytes` is sent to a follower.
    pub(super) fn send(self: &Arc<Contacts>, bytes: usize) -> InTransit {
        self.in_transit.fetch_add(bytes, Ordering::Relaxed);
        InTransit(self.clone(), bytes)
    }

    pub(super) fn bytes_in_transit(&self) -> usize {
        self.in_transit.load(Ordering::Relaxed)
    }

    /// Records the start of a campaign.
    pub(super) fn campaigns(&self, term: u64, now: Instant) {
        self.term.lock().expect("no panic while held").campaigned = Some((term, now));
    }

    /// Records a follower's reply to a heartbeat of `term`.
    pub(super) fn answered(&self, term: u64, follower: NodeId, sent: Instant, now: Instant) {
        let mut contacts = self.of(term, now);
        if contacts.term == term {
            let (at, round_trip) = (now.min(sent + MAX_REPLY_AGE), now.since(sent));
            let known = contacts.followers.entry(follower).or_insert(Contact {
                at,
                min_round_trip: None,
                round_trip,
                lost_batches: 0,
                unsent_since: None,
                is_cut_off: false,
            });
            let min_round_trip = Some(
                known
                    .min_round_trip
                    .map_or(round_trip, |min| min.min(round_trip)),
            );
            *known = Contact {
                at: at.max(known.at),
                min_round_trip,
                round_trip,
                ..*known
            };
        }
    }

    /// Records a follower's reply to entries or a snapshot chunk.
    pub(super) fn answered_batch(&self, follower: NodeId, is_refused: bool) {
        let mut contacts = self.term.lock().expect("no panic while held");
        if is_refused {
            contacts.refusing.insert(follower);
        } else {
            contacts.refusing.remove(&follower);
        }
    }

    /// Records a batch without a reply. It counts only if heartbeats get through.
    pub(super) fn lost_batch(&self, follower: NodeId, now: Instant) {
        if let Some(contact) = self
            .term
            .lock()
            .expect("no panic while held")
            .followers
            .get_mut(&follower)
        {
            contact.lost_batches = if now.since(contact.at) < RECENT_REPLY {
                contact.lost_batches + 1
            } else {
                0
            };
        }
    }

    /// Records a batch for which there was no connection. The heartbeats' own connection may outlive a firewall change.
    pub(super) fn unsent_batch(&self, follower: NodeId, now: Instant) {
        let mut contacts = self.term.lock().expect("no panic while held");
        let Some(contact) = contacts.followers.get_mut(&follower) else {
            return;
        };
        if now.since(contact.at) >= RECENT_REPLY {
            contact.unsent_since = None;
            return;
        }

        let since = *contact.unsent_since.get_or_insert(now);
        if now.since(since) >= MAX_UNSENT {
            contact.lost_batches = MAX_LOST_BATCHES;
        }
    }
}

impl TermContacts {
    /// Records that entries or a snapshot have reached `follower`.
    pub(super) fn delivered(&mut self, follower: NodeId) {
        self.catch_ups.succeeded(follower);
        if let Some(contact) = self.followers.get_mut(&follower) {
            contact.unsent_since = None;
        }
    }

    /// Whether `follower` reports being cut off. `None` if it has been silent for `max_silence`.
    pub(super) fn is_cut_off(
        &self,
        follower: NodeId,
        now: Instant,
        max_silence: Duration,
    ) -> Option<bool> {
        let contact = self.followers.get(&follower)?;
        (now.since(contact.at) < max_silence).then_some(contact.is_cut_off)
    }

    pub(super) fn is_refusing(&self, follower: NodeId) -> bool {
        self.refusing.contains(&follower)
    }

    /// Called after a commit, which proves that entries get through.
    pub(super) fn forget_lost_batches(&mut self) {
        self.followers
            .values_mut()
            .for_each(|contact| contact.lost_batches = 0);
    }

    /// Whether every quorum includes a follower that gets heartbeats but no entries, as with an MTU black hole.
    pub(super) fn cannot_replicate(&self, voters: &VoterSets) -> bool {
        !voters.has_majority(|id| {
            self.followers
                .get(&id)
                .is_none_or(|contact| contact.lost_batches < MAX_LOST_BATCHES)
        })
    }

    /// The latest time since which a quorum has responded. The leader itself counts as of `now`.
    pub(super) fn of_quorum(
        &self,
        leader: NodeId,
        voters: &VoterSets,
        now: Instant,
    ) -> Option<Instant> {
        let has_answered = |id, since| {
            id == leader
                || self
                    .followers
                    .get(&id)
                    .is_some_and(|contact| contact.at >= since)
        };
        let times = self
            .followers
            .values()
            .map(|contact| contact.at)
            .chain([now]);
        times
            .filter(|since| voters.has_majority(|id| has_answered(id, *since)))
            .max()
    }
}

#[cfg(test)]
mod tests {
    use super::{Contacts, Instant, NodeId, VoterSets};

    /// Whether the leader of two servers is stuck after batches that were not sent. Each is given as the times, in
    /// milliseconds, of the last heartbeat reply and of the failure.
    fn is_stuck_after(unsent: &[(u64, u64)]) -> bool {
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        let follower = NodeId::from(2);
        let voters = VoterSets::uniform([NodeId::from(1), follower].into());

        let contacts = Contacts::default();
        for &(replied, failed) in unsent {
            contacts.answered(1, follower, at(replied), at(replied));
            contacts.unsent_batch(follower, at(failed));
        }
        contacts.of(1, at(9_000)).cannot_replicate(&voters)
    }

    #[test]
    fn failed_dials_count_only_while_heartbeats_are_answered() {
        assert!(is_stuck_after(&[(0, 50), (2_600, 2_650)]));

        let crash = [(0, 10), (0, 500), (0, 900), (0, 3_000)];
        assert!(!is_stuck_after(&crash));

        let restart = [(0, 10), (0, 2_600), (5_150, 5_200)];
        assert!(!is_stuck_after(&restart));
    }

    #[test]
    fn a_quorum_was_heard_when_its_slowest_member_answered_in_this_term() {
        let (contacts, at) = (Contacts::default(), |millis: u64| {
            Instant::from_nanos(millis * 1_000_000)
        });
        let quorum = |term, servers| {
            let voters = VoterSets::uniform((1..=servers).map(NodeId::from).collect());
            contacts
                .of(term, at(9_000))
                .of_quorum(NodeId::from(1), &voters, at(9_000))
        };
        contacts.answered(1, NodeId::from(2), at(100), at(600));
        assert_eq!(
            [1, 3, 5].map(|servers| quorum(1, servers)),
            [Some(at(9_000)), Some(at(600)), None]
        );
        contacts.answered(1, NodeId::from(3), at(100), at(8_000));
        assert_eq!(
            [3, 5].map(|servers| quorum(1, servers)),
            [Some(at(2_100)), Some(at(600))],
            "a very late reply is old news"
        );
        assert_eq!(quorum(2, 3), None);
        contacts.answered(1, NodeId::from(2), at(8_500), at(8_600));
        assert_eq!(quorum(2, 3), None, "a reply to an earlier term");
    }
}
