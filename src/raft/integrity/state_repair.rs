//! Replaces a state that differs from the majority's.
//!
//! The server is *quarantined*: it answers nothing from its state and does not lead. Its log and its vote are not in
//! doubt, so it goes on replicating and voting, and a false alarm costs no quorum. It fetches a snapshot, replays its
//! own log on that, and swaps the result in between two entries. openraft sees nothing of it. The quarantine ends only
//! when a later comparison agrees.

use super::evidence;
use super::messages::{RepairReadiness, StateHash};
use crate::handle::Raft;
use crate::replica::ReplicaEvent;
use crate::types::Payload;
use crate::wal::{WalHandle, decode_entry};
use muster_model::simulation::if_planted;
use muster_model::{Backoff, IncidentKind, Index, Instant, NodeId};
use muster_runtime::Runtime;
use muster_runtime::panics;
use muster_state::State;
use std::io;
use std::time::Duration;

/// The agent caches large answers by their index, which a repair does not change. Unused ones expire within this time.
const MIN_QUARANTINE: Duration = Duration::from_secs(3);
/// Between attempts, until a comparison agrees.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(3), Duration::from_hours(1));
/// The bytes of log that are replayed at once.
const REPLAY_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct RepairProgress {
    /// The server to fetch from, until the attempt has ended.
    donor: Option<NodeId>,
    /// `None` before the first attempt.
    backoff: Option<Backoff>,
    next_attempt: Instant,
    quarantined_at: Instant,
}

impl<R: Runtime> Raft<R> {
    pub(super) fn repair_readiness(&self) -> RepairReadiness {
        let notes = self.0.integrity.notes();
        if !self.0.compaction.load().repairs_state || self.0.integrity.wal.is_none() {
            RepairReadiness::Disabled
        } else if notes.repair.donor.is_some() {
            RepairReadiness::Running
        } else if R::now() < notes.repair.next_attempt {
            RepairReadiness::BackingOff
        } else {
            RepairReadiness::Ready
        }
    }

    /// Whether a verdict on `hash` is about the present state, and not one that has been replaced.
    fn has_reported(&self, hash: StateHash) -> bool {
        self.0
            .integrity
            .notes()
            .last_hash
            .is_some_and(|kept| kept.hash == hash)
    }

    pub(super) fn accept_divergence(&self, hash: StateHash, donor: Option<NodeId>) {
        if_planted!("ignored-divergence" => return);
        if !self.has_reported(hash) {
            return;
        }

        let is_new = self.0.replica.standing().diverged.is_none();
        let mut notes = self.0.integrity.notes();
        notes.repair.donor = notes.repair.donor.or(donor);
        if is_new {
            notes.repair.quarantined_at = R::now();
        }
        drop(notes);

        self.0.replica.feed(ReplicaEvent::Diverged(hash.index));
        self.publish_leader_contact();
        self.0.integrity.divergence_found.notify_one();
    }

    pub(super) fn accept_agreement(&self, hash: StateHash) {
        let since = self.0.integrity.notes().repair.quarantined_at;
        if self.has_reported(hash) && R::now().since(since) >= MIN_QUARANTINE {
            self.end_quarantine();
        }
        // One more comparison either ends the quarantine, or shows the leader that it has ended.
        self.0.integrity.notes().is_announced = false;
    }

    fn end_quarantine(&self) {
        self.0.integrity.notes().repair = RepairProgress::default();
        self.0.replica.feed(ReplicaEvent::QuarantineEnded);
    }

    /// If the state differs: repairs it when it is this server's turn.
    pub(super) async fn act_on_divergence(&self) {
        let integrity = &self.0.integrity;
        if self.0.replica.standing().diverged.is_none() {
            return;
        }
        // A state that differs because its log does is not wrong: it has the last copy of some writes.
        let has_own_history = self.0.replica.standing().contradicted.is_some();
        if has_own_history || self.repair_readiness() == RepairReadiness::Disabled {
            return self.end_quarantine();
        }

        let Some(donor) = integrity.notes().repair.donor else {
            return;
        };
        match self.repair_state(donor).await {
            Ok(index) => integrity.incidents.record(
                IncidentKind::StateRepaired,
                format!("at index {index}, from server {donor}"),
            ),
            Err(error) => {
                tracing::warn!(%error, %donor, "cannot repair the state; retrying after a later comparison")
            }
        }

        let mut notes = integrity.notes();
        notes.repair.donor = None;
        let backoff = notes.repair.backoff.get_or_insert(BACKOFF);
        notes.repair.next_attempt = R::now() + backoff.next_delay(R::random());
        notes.is_announced = false;
    }

    /// Returns the index at which the state was replaced.
    async fn repair_state(&self, donor: NodeId) -> io::Result<Index> {
        // Compaction would save the wrong state again, and purge the entries to replay.
        let _files = self.0.integrity.files.lock().await;

        // Later entries are in the log of the others too, so the copy may be older than the state that is replaced.
        let view = self.view();
        let position = (self.leadership().term, view.log);
        let archiving =
            evidence::archive::<R>(&self.0.integrity.disk, position, view.state.clone());
        drop(view);
        if let Err(error) = archiving.await {
            tracing::warn!(%error, "cannot keep a copy of the state that differs");
        }

        let (fetched, state) = self.replace_snapshots(donor).await?;

        let wal = self.wal()?.clone();
        let applied = self.view().log;
        let state = replay(&wal, state, fetched, applied).await?;

        let swapped = self.0.core.with_state_machine(move |machine| {
            Box::pin(async move {
                let index = machine.applied_index();
                let repaired = replay(&wal, state, applied, index).await?;
                let wrong = machine.replace_state(repaired.clone());
                io::Result::Ok((index, wrong, repaired))
            })
        });
        let (index, wrong, repaired) = swapped.await.map_err(io::Error::other)??;

        if let Err(error) =
            evidence::save::<R>(&self.0.integrity.disk, index, wrong, repaired).await
        {
            tracing::warn!(%error, "cannot save how the state differed");
        }
        Ok(index)
    }

    /// Replaces this server's snapshots, which may hold the wrong state, by one of `donor`. Returns its contents.
    async fn replace_snapshots(&self, donor: NodeId) -> io::Result<(Index, State)> {
        let integrity = &self.0.integrity;
        let donor = self.peer(donor).map_err(io::Error::other)?;

        // The download shares its temporary file with a leader's.
        let mut incoming = self.0.incoming.lock().await;
        *incoming = None;
        let (meta, mut file) = integrity
            .peers
            .snapshot::<R>(donor, self.view().log, &integrity.disk)
            .await?;
        let received = file.state.take().expect("it was read back");
        let index = meta.last_log_id.map_or(0, |last| last.index());

        // openraft's snapshot must never be ahead of its state machine.
        self.applied_soon(index).await?;
        if self.contradicted_by(meta.last_log_id.into_iter()).is_some() {
            return Err(io::Error::other(
                "its snapshot lacks entries that are committed here",
            ));
        }

        self.0.snapshots.adopt_received(meta, file).await?;
        self.0.snapshots.drop_older()?;
        Ok((index, received.state))
    }
}

/// Brings `state` from the entry `applied` to the entry `last`.
async fn replay<R: Runtime>(
    wal: &WalHandle<R>,
    mut state: State,
    mut applied: Index,
    last: Index,
) -> io::Result<State> {
    assert!(applied <= last, "a state cannot go back");

    while applied < last {
        let entries = wal
            .intact_entries(applied + 1..last + 1, REPLAY_BYTES)
            .await;
        if entries
            .first()
            .is_none_or(|first| first.id.index != applied + 1)
        {
            return Err(io::Error::other(format!(
                "entry {} cannot be read",
                applied + 1
            )));
        }
        applied += entries.len() as u64;

        let applying = R::spawn_blocking(move || {
            for entry in entries {
                let index = entry.id.index;
                if let Payload::<R>::Normal(stamped) = decode_entry::<R>(entry)?.payload {
                    panics::applying(index, || state.apply(index, &stamped));
                }
            }
            io::Result::Ok(state)
        });
        state = applying.await??;
    }
    Ok(state)
}
