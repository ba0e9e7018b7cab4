//! The task that sends a leader's heartbeats, steps down without a quorum (CheckQuorum), and reports whether this
//! server is cut off from the leader.

use super::handle::{Raft, RaftInner};
use super::leadership::{Leadership, RaftRole, is_leader_of_nobody};
use super::network::PeerCalls;
use super::undialable::{FollowerStatus, Undialable};
use super::{PeerProgress, config};
use muster_model::simulation::if_planted;
use muster_model::{Index, Instant, NodeId, VoterSets};
use muster_runtime::{Runtime, sleep, watch};
use openraft::rt::watch::WatchReceiver as _;
use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A server without leader contact for this long is cut off. A LAN election is over by then.
const CUT_OFF_AFTER: Duration = Duration::from_millis(1_500);
/// So is one that gets heartbeats but whose log is this far behind.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// A follower lags if its log is this far behind the leader's last message. An election alone does not count.
const LAGGING_AFTER: Duration = Duration::from_millis(250);
/// How often a follower checks whether it is cut off.
const FOLLOWER_INTERVAL: Duration = Duration::from_millis(250);
/// A leader steps down after this many heartbeats without a quorum. They are counted, not timed, so that a stall of the
/// whole cluster causes no election.
const MAX_UNANSWERED: u32 = 40;
/// A leader whose removal is committed stays for this many heartbeats, while openraft transfers leadership.
const MAX_WHILE_REMOVED: u32 = 4;
/// A leader transfers leadership after this many heartbeats in which its followers cannot dial it. The status that they
/// report lags behind an election.
const MAX_WHILE_UNDIALABLE: u32 = 20;
/// After this many such heartbeats, a leader asks its followers whether they are quarantined.
const POLL_WHILE_UNDIALABLE: u32 = MAX_WHILE_UNDIALABLE / 2;
/// The minimum interval between transfers that need the votes of silent servers. Each failure costs an election.
const UNCERTAIN_TRANSFER_PAUSE: Duration = Duration::from_secs(60);
/// A leader transfers leadership once its own `fsync` has held up all commits for this long.
const MAX_DISK_STALL: Duration = Duration::from_secs(4);
/// How long a leader that could not replicate does not campaign. It has the longest log, and would win again.
const ABSTENTION: Duration = Duration::from_secs(5);
/// How often round trips are checked against the supported limit.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(30);

// A follower that lags is noticed before it counts as cut off.
const _: () = assert!(LAGGING_AFTER.as_millis() < CUT_OFF_AFTER.as_millis());
const _: () = assert!(CUT_OFF_AFTER.as_millis() < STALLED_AFTER.as_millis());

/// A leader's counters for one term.
#[derive(Default)]
struct TermCounts {
    term: u64,
    /// Consecutive heartbeats without a quorum.
    unanswered: u32,
    /// Heartbeats since this server's removal was committed.
    while_removed: u32,
    /// Consecutive heartbeats in which the followers could not dial this server.
    while_undialable: u32,
    /// The sum of the consecutive heartbeat intervals in which a commit waited only for this server's disk.
    disk_stall: Duration,
    /// The commit index at the last heartbeat.
    committed: Option<Index>,
    round_trips_due: Option<Instant>,
    has_ended_backoff: bool,
}

/// What a follower knows of its leader's quorum.
///
/// A leader in a minority sends heartbeats until it steps down, which may take longer than a request is held. Its
/// followers would seem healthy meanwhile, and keep their client agents from the majority.
#[derive(Default)]
struct LeaderQuorum {
    /// The term whose leader reports that it is cut off, and since when.
    lost: Option<(u64, Instant)>,
}

impl LeaderQuorum {
    fn is_lost(&mut self, leadership: Leadership, peers: &impl PeerCalls, now: Instant) -> bool {
        if_planted!("content-in-minority" => return false);

        let leader = leadership.leader.filter(|_| !leadership.is_us());
        let is_reported = leader.is_some_and(|it| peers.is_leader_cut_off(it.id, it.addr));
        self.lost = self
            .lost
            .filter(|(term, _)| is_reported && *term == leadership.term);
        if !is_reported {
            return false;
        }

        // A new leader's first heartbeat may overtake the report that it is no longer cut off.
        let (_, since) = *self.lost.get_or_insert((leadership.term, now));
        now.since(since) >= FOLLOWER_INTERVAL
    }
}

/// Runs until Raft stops.
pub(super) async fn keep_in_contact<R: Runtime>(
    inner: Weak<RaftInner<R>>,
    peers: impl PeerCalls,
) -> Option<()> {
    let mut changes = inner.upgrade()?.leadership.clone();
    let mut metrics = inner.upgrade()?.core.server_metrics();
    let mut counts = TermCounts::default();
    let mut leader_quorum = LeaderQuorum::default();

    loop {
        let raft = Raft(inner.upgrade()?);
        let leadership = *changes.borrow_and_update();

        // A leader without followers needs no timer until the configuration changes.
        let is_idle = leadership.is_us() && is_leader_of_nobody::<R>(&metrics.borrow_and_update());

        let follows_minority = leader_quorum.is_lost(leadership, &peers, R::now());
        raft.0
            .follows_minority
            .store(follows_minority, Ordering::Relaxed);

        let is_cut_off = raft.publish_leader_contact();
        if leadership.role == RaftRole::Stopped {
            return None;
        }

        if leadership.is_us() && !is_idle {
            if counts.term != leadership.term {
                counts = TermCounts {
                    term: leadership.term,
                    ..TermCounts::default()
                };
            }
            raft.lead(leadership, &mut counts).await?;
        }

        let interval = if leadership.is_us() || is_cut_off {
            raft.0.tuning.heartbeat()
        } else {
            FOLLOWER_INTERVAL
        };
        drop(raft);

        tokio::select! {
            biased;
            changed = changes.changed() => changed.ok()?,
            // The metrics close before the leadership says that Raft has stopped.
            Ok(()) = metrics.changed(), if is_idle => {}
            () = async { sleep::<R>(interval).await }, if !is_idle => {}
        }
    }
}

/// Whether something last happened more than `limit` ago, or never.
fn is_older(age: Option<Duration>, limit: Duration) -> bool {
    age.is_none_or(|age| age > limit)
}

/// Sets a flag, and wakes its watchers only if that changes it.
fn publish(flag: &watch::Sender<bool>, value: bool) {
    flag.send_if_modified(|current| {
        let has_changed = *current != value;
        *current = value;
        has_changed
    });
}

impl<R: Runtime> Raft<R> {
    /// Publishes whether this server is cut off, and whether it lags. Returns the former.
    pub(super) fn publish_leader_contact(&self) -> bool {
        let silence = self.leader_silence();
        let staleness = self.last_contact();

        let is_cut_off = is_older(silence, CUT_OFF_AFTER)
            || is_older(staleness, STALLED_AFTER)
            || self.0.follows_minority.load(Ordering::Relaxed);
        publish(&self.0.cut_off, is_cut_off);

        let max_staleness = silence.unwrap_or_default() + LAGGING_AFTER;
        let is_lagging = is_cut_off || is_older(staleness, max_staleness);
        publish(&self.0.lagging, is_lagging);

        is_cut_off
    }

    /// One heartbeat interval of a leader. Returns `None` once Raft has stopped, like its steps.
    async fn lead(&self, leadership: Leadership, counts: &mut TermCounts) -> Option<()> {
        assert!(leadership.is_us());
        assert_eq!(counts.term, leadership.term, "each term has its own counts");

        self.0.core.trigger().heartbeat().await.ok()?;
        self.warn_of_long_round_trips(counts);
        self.end_election_backoff(counts);
        self.transfer_if_undialable(counts);

        let has_progressed = self.track_commit_index(counts);
        self.transfer_if_disk_stalls(counts, has_progressed);

        self.step_down_if_removed(counts).await?;
        self.check_quorum(leadership, counts).await?;
        self.step_down_if_stuck(leadership, has_progressed).await
    }

    /// A winner hears no leader, which is what ends a follower's backoff. Its next election would wait ever longer.
    fn end_election_backoff(&self, counts: &mut TermCounts) {
        if !counts.has_ended_backoff
            && self.hears_quorum()
            && let Ok(mut timer) = self.0.election.try_lock()
        {
            timer.end_backoff();
            counts.has_ended_backoff = true;
        }
    }

    fn transfer_if_undialable(&self, counts: &mut TermCounts) {
        let voters = self.configuration().voter_sets;
        let followers = self.follower_statuses(&voters, counts);

        // If this leader is cut off itself, the followers only echo its status.
        let evidence = Undialable::from_reports(&voters, &followers)
            .filter(|_| self.hears_quorum() && !self.is_quarantined());
        let Some(evidence) = evidence else {
            counts.while_undialable = 0;
            return;
        };

        counts.while_undialable += 1;
        if counts.while_undialable == POLL_WHILE_UNDIALABLE {
            let raft = self.clone();
            drop(R::spawn(async move { raft.poll_quarantines().await }));
        }

        let may_try =
            evidence == Undialable::ByQuorum || !self.has_offered_within(UNCERTAIN_TRANSFER_PAUSE);
        if counts.while_undialable >= MAX_WHILE_UNDIALABLE && may_try {
            self.offer_place(
                "its followers cannot connect to it: check the firewall of its RPC port",
            );
        }
    }

    fn follower_statuses(
        &self,
        voters: &VoterSets,
        counts: &TermCounts,
    ) -> BTreeMap<NodeId, FollowerStatus> {
        let now = R::boot_time();
        let max_silence = config::lease(&self.0.tuning);
        let voters = voters.everyone();
        let mut peers = self.peers();
        peers.retain(|id, _| voters.contains(id));

        let contacts = self.0.contacts.of(counts.term, now);
        let status = |id, peer: &PeerProgress| match contacts.is_cut_off(id, now, max_silence) {
            None => FollowerStatus::Silent,
            Some(false) => FollowerStatus::Serving,
            Some(true) if peer.is_impaired => FollowerStatus::Impaired,
            Some(true) if peer.matched < counts.committed => FollowerStatus::Lagging,
            Some(true) => FollowerStatus::CutOff,
        };
        peers
            .iter()
            .map(|(id, peer)| (*id, status(*id, peer)))
            .collect()
    }

    /// A leader that reaches only a bare quorum needs its own disk for every commit. Its followers may reach a server
    /// that it does not, and could commit without it.
    fn transfer_if_disk_stalls(&self, counts: &mut TermCounts, has_progressed: bool) {
        if_planted!("stalled-leader-stays" => return);

        if has_progressed || !self.awaits_only_own_disk(counts.committed) {
            counts.disk_stall = Duration::ZERO;
            return;
        }

        counts.disk_stall += self.0.tuning.heartbeat();
        if counts.disk_stall >= MAX_DISK_STALL {
            self.offer_place("its fsync does not return, and commits wait for it: check its disk");
        }
    }

    /// Whether the entry after `committed` would be on a quorum's disks if it were on this leader's.
    fn awaits_only_own_disk(&self, committed: Option<Index>) -> bool {
        let voters = self.configuration().voter_sets;
        let metrics = self.0.core.data_metrics();
        let metrics = metrics.borrow_watched();

        let has_next = |id| {
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(&id)?);
            matched.map(|entry| entry.index()) > committed
        };
        !has_next(self.0.id) && voters.has_majority(|id| id == self.0.id || has_next(id))
    }

    /// Steps down when no quorum has answered for [`MAX_UNANSWERED`] heartbeats.
    async fn check_quorum(&self, leadership: Leadership, counts: &mut TermCounts) -> Option<()> {
        let now = R::boot_time();

        // Recorded for stale reads after this server has lost leadership.
        if let Some(contact) = self.quorum_contact(leadership.term, now) {
            self.0
                .freshness
                .as_of
                .fetch_max(contact.as_nanos(), Ordering::Relaxed);
        }

        // A follower syncs a new leader's vote and first entry before it answers.
        let is_starting = {
            let contacts = self.0.contacts.of(leadership.term, now);
            now.since(contacts.since) < contacts.election_took * 2
        };
        if is_starting || self.hears_quorum() {
            counts.unanswered = 0;
            return Some(());
        }

        counts.unanswered += 1;
        if counts.unanswered >= MAX_UNANSWERED
            && let Some(successor) = self.successor(None)
        {
            tracing::warn!(
                term = leadership.term,
                "no quorum answers this leader's heartbeats: stepping down"
            );
            self.step_down(leadership, successor).await.ok()?;
        }

        Some(())
    }

    /// Without this, a leader whose heartbeats get through but whose entries do not would never be
    /// replaced.
    async fn step_down_if_stuck(&self, leadership: Leadership, has_progressed: bool) -> Option<()> {
        let voters = self.configuration().voter_sets;

        let is_stuck = {
            let mut contacts = self.0.contacts.of(leadership.term, R::boot_time());
            if has_progressed {
                contacts.forget_lost_batches();
            }
            contacts.cannot_replicate(&voters)
        };

        if is_stuck && let Some(successor) = self.successor(None) {
            tracing::warn!(
                term = leadership.term,
                "heartbeats reach a quorum but entries do not: stepping down. Check the MTU and the firewalls of this server's links"
            );
            let until = R::boot_time() + ABSTENTION;
            self.0.election.lock().await.abstain(until);
            self.step_down(leadership, successor).await.ok()?;
        }

        Some(())
    }

    /// Records the commit index. Returns whether it has advanced, or has reached the end of the log.
    fn track_commit_index(&self, counts: &mut TermCounts) -> bool {
        let metrics = self.0.core.data_metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.local_committed.map(|id| id.index());
        let last = metrics.last_log.map(|id| id.index());

        let has_advanced = committed != counts.committed;
        counts.committed = committed;

        has_advanced || committed == last
    }

    /// openraft would wait for one of its own long heartbeat intervals.
    async fn step_down_if_removed(&self, counts: &mut TermCounts) -> Option<()> {
        let metrics = self.0.core.server_metrics().borrow_watched().clone();
        let committed = &metrics.committed_membership_config;

        if committed.get_node(&self.0.id).is_some() {
            counts.while_removed = 0;
            return Some(());
        }

        counts.while_removed += 1;
        if counts.while_removed > MAX_WHILE_REMOVED
            && let Some(removal) = *committed.log_id()
        {
            let trigger = self.0.core.trigger();
            trigger
                .refresh_server_state(Some(metrics.vote), Some(removal))
                .await
                .ok()?;
        }

        Some(())
    }

    fn warn_of_long_round_trips(&self, counts: &mut TermCounts) {
        let now = R::boot_time();

        // The first check of a term comes early.
        let due = counts
            .round_trips_due
            .get_or_insert(now + ROUND_TRIP_INTERVAL / 6);
        if now < *due {
            return;
        }
        *due = now + ROUND_TRIP_INTERVAL;

        let mut contacts = self.0.contacts.of(counts.term, now);
        for (id, contact) in &mut contacts.followers {
            let Some(round_trip) = contact.min_round_trip.take() else {
                continue;
            };
            if let Some(advice) = self.0.tuning.advice_for(round_trip) {
                tracing::warn!(server = %id, "a follower is too far away: {advice}");
            }
        }
    }
}
