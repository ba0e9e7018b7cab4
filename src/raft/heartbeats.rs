//! The task that sends a leader's heartbeats, and reports whether this server is cut off from the leader. The election
//! machine decides what follows from them.

use super::config;
use super::election::{
    ElectionAction, ElectionEvent, FOLLOWER_INTERVAL, LeaderReport, StepDownCause,
};
use super::handle::{Raft, RaftInner};
use super::leadership::{Leadership, RaftRole, is_leader_of_nobody};
use super::network::PeerCalls;
use muster_runtime::{Runtime, sleep, watch};
use muster_state::{Command, KvCommand};
use openraft::rt::watch::WatchReceiver as _;
use std::sync::Weak;
use std::sync::atomic::Ordering;

/// Runs until Raft stops.
pub(super) async fn keep_in_contact<R: Runtime>(
    inner: Weak<RaftInner<R>>,
    peers: impl PeerCalls,
) -> Option<()> {
    let mut changes = inner.upgrade()?.leadership.clone();
    let mut metrics = inner.upgrade()?.core.server_metrics();

    loop {
        let raft = Raft(inner.upgrade()?);
        let leadership = *changes.borrow_and_update();

        // A leader without followers needs no timer until the configuration changes.
        let is_idle = leadership.is_us() && is_leader_of_nobody::<R>(&metrics.borrow_and_update());

        raft.note_leader_status(leadership, &peers);
        let is_cut_off = raft.publish_leader_contact();
        if leadership.role == RaftRole::Stopped {
            return None;
        }

        if leadership.is_us() && !is_idle {
            raft.lead(leadership).await?;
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

/// Sets a flag, and wakes its watchers only if that changes it.
fn publish(flag: &watch::Sender<bool>, value: bool) {
    flag.send_if_modified(|current| {
        let has_changed = *current != value;
        *current = value;
        has_changed
    });
}

impl<R: Runtime> Raft<R> {
    fn note_leader_status(&self, leadership: Leadership, peers: &impl PeerCalls) {
        let leader = leadership.leader.filter(|_| !leadership.is_us());
        let cut_off = leader.filter(|it| peers.is_leader_cut_off(it.id, it.addr));

        let mut election = self.0.election.machine();
        let cut_off_term = cut_off.map(|_| leadership.term);
        election.leader_quorum.note(R::boot_time(), cut_off_term);
    }

    /// Publishes whether this server is cut off, and whether it lags. Returns the former.
    pub(super) fn publish_leader_contact(&self) -> bool {
        let silence = self.leader_silence();
        let staleness = self.replica_staleness();
        let contact = self
            .0
            .election
            .machine()
            .leader_quorum
            .contact(silence, staleness);

        publish(&self.0.cut_off, contact.is_cut_off);
        publish(&self.0.lagging, contact.is_lagging);
        contact.is_cut_off
    }

    /// One heartbeat interval of a leader. Returns `None` once Raft has stopped.
    async fn lead(&self, leadership: Leadership) -> Option<()> {
        assert!(leadership.is_us());
        self.0.core.trigger().heartbeat().await.ok()?;

        // Recorded for stale reads after this server has lost leadership.
        if let Some(contact) = self.quorum_contact(leadership.term, R::boot_time())
            && self.has_applied_in(leadership.term)
        {
            let as_of = &self.0.freshness.as_of;
            as_of.fetch_max(contact.as_nanos(), Ordering::Relaxed);
        }

        let report = Box::new(self.leader_report(leadership.term));
        for action in self.0.election.feed(ElectionEvent::Heartbeat(report)) {
            self.act_as_leader(leadership, action).await?;
        }
        Some(())
    }

    fn leader_report(&self, term: u64) -> LeaderReport {
        let followers = self.followers();
        let hears_quorum = self.hears_quorum();

        let server = self.0.core.server_metrics();
        let is_removed = {
            let server = server.borrow_watched();
            server
                .committed_membership_config
                .get_node(&self.0.id)
                .is_none()
        };

        let data = self.0.core.data_metrics();
        let (committed, durable, last) = {
            let data = data.borrow_watched();
            let own = data
                .replication
                .as_ref()
                .and_then(|all| *all.get(&self.0.id)?);
            (data.local_committed, own, data.last_log)
        };

        let now = R::boot_time();
        let contacts = self.0.contacts.of(term, now);
        let lease = config::lease(&self.0.tuning);
        let ids = followers.progress.keys();
        let cut_off = ids.filter_map(|id| Some((*id, contacts.is_cut_off(*id, now, lease)?)));

        LeaderReport {
            term,
            cut_off: cut_off.collect(),
            failed: self.0.failed_servers.load_full(),
            hears_quorum,
            is_starting: now.since(contacts.since) < contacts.election_took * 2,
            has_committed: committed.is_some_and(|id| id.committed_leader_id().term == term),
            loses_batches: contacts.cannot_replicate(&followers.voters),
            is_quarantined: self.is_quarantined(),
            is_removed,
            committed: committed.map(|id| id.index()),
            durable: durable.map(|id| id.index()),
            last: last.map(|id| id.index()),
            followers,
        }
    }

    async fn act_as_leader(&self, leadership: Leadership, action: ElectionAction) -> Option<()> {
        let term = leadership.term;
        match action {
            ElectionAction::ForgetLostBatches => {
                self.0
                    .contacts
                    .of(term, R::boot_time())
                    .forget_lost_batches();
            }
            ElectionAction::WarnOfLongRoundTrips => self.warn_of_long_round_trips(term),
            ElectionAction::PollQuarantines => {
                let raft = self.clone();
                drop(R::spawn(async move { raft.poll_quarantines().await }));
            }
            ElectionAction::ProbeDisks => {
                // Reaping is harmless at any time.
                let (raft, probe) = (self.clone(), Command::Kv(KvCommand::ReapTombstones));
                drop(R::spawn(async move { raft.propose(probe).await.is_ok() }));
            }
            ElectionAction::Transfer(reason) => self.transfer_in_background(reason),
            ElectionAction::CompleteRemoval => self.complete_removal().await?,
            ElectionAction::StepDown(cause) => {
                match cause {
                    StepDownCause::NoQuorum => tracing::warn!(
                        term,
                        "no quorum answers this leader's heartbeats: stepping down"
                    ),
                    StepDownCause::CannotReplicate => tracing::warn!(
                        term,
                        "heartbeats reach a quorum but entries do not: stepping down. Check the MTU and the firewalls of this server's links"
                    ),
                }
                if let Some(successor) = self.followers().successor(None) {
                    self.step_down(leadership, successor).await.ok()?;
                }
            }
            ElectionAction::CheckCandidacy
            | ElectionAction::RequestPreVotes { .. }
            | ElectionAction::CheckVoters
            | ElectionAction::Campaign => unreachable!("a heartbeat starts no election"),
        }
        Some(())
    }

    async fn complete_removal(&self) -> Option<()> {
        let metrics = self.0.core.server_metrics().borrow_watched().clone();
        let Some(removal) = *metrics.committed_membership_config.log_id() else {
            return Some(());
        };

        let trigger = self.0.core.trigger();
        let refreshed = trigger.refresh_server_state(Some(metrics.vote), Some(removal));
        refreshed.await.ok()
    }

    fn warn_of_long_round_trips(&self, term: u64) {
        let mut contacts = self.0.contacts.of(term, R::boot_time());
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
