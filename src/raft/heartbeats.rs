//! The task that sends a leader's heartbeats, steps down without a quorum (CheckQuorum), and reports whether this
//! server is cut off from the leader.

use super::handle::{Raft, RaftInner};
use super::leadership::{Leadership, RaftRole, is_leader_of_nobody};
use crate::model::{Index, Instant};
use crate::runtime::{Runtime, sleep};
use openraft::rt::watch::WatchReceiver as _;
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
/// How long a leader that could not replicate does not campaign. It has the longest log, and would win again.
const ABSTENTION: Duration = Duration::from_secs(5);
/// How often round trips are checked against the supported limit.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(30);

/// Counters for one term.
#[derive(Default)]
struct TermCounts {
    term: u64,
    unanswered: u32,
    while_removed: u32,
    committed: Option<Index>,
    round_trips_due: Option<Instant>,
}

/// Runs until Raft stops.
pub(super) async fn keep_in_contact<R: Runtime>(inner: Weak<RaftInner<R>>) -> Option<()> {
    let (mut leadership, mut metrics) = inner
        .upgrade()
        .map(|inner| (inner.leadership.clone(), inner.core.server_metrics()))?;
    let mut counts = TermCounts::default();
    loop {
        let (raft, now) = (Raft(inner.upgrade()?), *leadership.borrow_and_update());
        let is_idle = now.is_us() && is_leader_of_nobody::<R>(&metrics.borrow_and_update());
        let is_longer =
            |silence: Option<Duration>, limit| silence.is_none_or(|silence| silence > limit);
        let is_cut_off = is_longer(raft.leader_silence(), CUT_OFF_AFTER)
            || is_longer(raft.last_contact(), STALLED_AFTER);
        raft.0
            .cut_off
            .send_if_modified(|was| std::mem::replace(was, is_cut_off) != is_cut_off);
        let is_lagging = is_cut_off
            || is_longer(
                raft.last_contact(),
                raft.leader_silence().unwrap_or_default() + LAGGING_AFTER,
            );
        raft.0
            .lagging
            .send_if_modified(|was| std::mem::replace(was, is_lagging) != is_lagging);
        if now.role == RaftRole::Stopped {
            return None;
        } else if now.is_us() && !is_idle {
            counts = if counts.term == now.term {
                counts
            } else {
                TermCounts {
                    term: now.term,
                    ..TermCounts::default()
                }
            };
            raft.lead(now, &mut counts).await?;
        }
        let interval = if now.is_us() || is_cut_off {
            raft.0.tuning.heartbeat()
        } else {
            FOLLOWER_INTERVAL
        };
        drop(raft);
        tokio::select! {
            biased;
            changed = leadership.changed() => changed.ok()?,
            // The metrics close before the leadership says that Raft has stopped.
            Ok(()) = metrics.changed(), if is_idle => {}
            () = async { sleep::<R>(interval).await }, if !is_idle => {}
        }
    }
}

impl<R: Runtime> Raft<R> {
    /// One heartbeat interval of a leader.
    async fn lead(&self, leadership: Leadership, counts: &mut TermCounts) -> Option<()> {
        self.0.core.trigger().heartbeat().await.ok()?;
        self.warn_of_long_round_trips(leadership.term, &mut counts.round_trips_due);
        self.step_down_if_removed(&mut counts.while_removed).await?;
        let now = R::boot_time();
        // Recorded for stale reads after this server has lost leadership.
        self.quorum_contact(leadership.term, now).inspect(|at| {
            _ = self
                .0
                .freshness
                .as_of
                .fetch_max(at.as_nanos(), Ordering::Relaxed)
        });
        // A follower syncs a new leader's vote and first entry before it answers.
        let is_starting = {
            let contacts = self.0.contacts.of(leadership.term, now);
            now.since(contacts.since) < contacts.election_took * 2
        };
        counts.unanswered = if is_starting || self.hears_quorum() {
            0
        } else {
            counts.unanswered + 1
        };
        if let Some(other) = self
            .successor(None)
            .filter(|_| counts.unanswered >= MAX_UNANSWERED)
        {
            tracing::warn!(
                term = leadership.term,
                "no quorum answers this leader's heartbeats: stepping down"
            );
            self.step_down(leadership, other).await.ok()?;
        }
        self.step_down_if_stuck(leadership, &mut counts.committed)
            .await
    }

    /// Without this, a leader whose heartbeats get through but whose entries do not would never be replaced.
    async fn step_down_if_stuck(
        &self,
        leadership: Leadership,
        known: &mut Option<Index>,
    ) -> Option<()> {
        let (committed, last) = {
            let metrics = self.0.core.data_metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.local_committed.map(|id| id.index()),
                metrics.last_log.map(|id| id.index()),
            )
        };
        let is_stuck = {
            let (voters, mut contacts) = (
                self.configuration().voter_sets,
                self.0.contacts.of(leadership.term, R::boot_time()),
            );
            if std::mem::replace(known, committed) != committed || committed == last {
                contacts.forget_lost_batches();
            }
            contacts.cannot_replicate(&voters)
        };
        if let Some(other) = self.successor(None).filter(|_| is_stuck) {
            tracing::warn!(
                term = leadership.term,
                "heartbeats reach a quorum but entries do not: stepping down. Check the MTU of this server's links"
            );
            self.0
                .election
                .lock()
                .await
                .abstain(R::boot_time() + ABSTENTION);
            self.step_down(leadership, other).await.ok()?;
        }
        Some(())
    }

    /// openraft would wait for one of its own long heartbeat intervals.
    async fn step_down_if_removed(&self, while_removed: &mut u32) -> Option<()> {
        let (vote, committed) = {
            let metrics = self.0.core.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.committed_membership_config.clone())
        };
        *while_removed = if committed.membership().get_node(&self.0.id).is_none() {
            *while_removed + 1
        } else {
            0
        };
        if let Some(log_id) = committed
            .log_id()
            .filter(|_| *while_removed > MAX_WHILE_REMOVED)
        {
            self.0
                .core
                .trigger()
                .refresh_server_state(Some(vote), Some(log_id))
                .await
                .ok()?;
        }
        Some(())
    }

    fn warn_of_long_round_trips(&self, term: u64, due: &mut Option<Instant>) {
        let now = R::boot_time();
        if now < *due.get_or_insert(now + ROUND_TRIP_INTERVAL / 6) {
            return;
        }
        *due = Some(now + ROUND_TRIP_INTERVAL);
        for (id, contact) in &mut self.0.contacts.of(term, now).followers {
            if let Some(advice) = contact
                .min_round_trip
                .take()
                .and_then(|round_trip| self.0.tuning.advice_for(round_trip))
            {
                tracing::warn!(server = %id, "a follower is too far away: {advice}");
            }
        }
    }
}
