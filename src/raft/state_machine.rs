//! Applies committed entries to the state, and publishes views of it.

use super::backup_feed::{BackupFeed, FedEntry};
use super::integrity::Integrity;
use super::meters::RaftMeters;
use super::observe::{AppliedEntry, Observer};
use super::snapshot::{SnapshotFile, SnapshotStore, final_name};
use super::types::{LogEntry, LogId, Payload, SnapshotMeta, StoredMembership, Types};
use super::view::{AppliedTerm, PublishedViews, View};
use futures_util::{Stream, TryStreamExt};
use muster_model::memory::{MemoryCharge, MemoryOwner};
use muster_model::simulation::{is_at_bound, reached, takes_rare_turn};
use muster_model::{Index, Timestamp, Touched, VoterSets};
use muster_runtime::panics::applying;
use muster_runtime::{Disk, Runtime, is_no_room, sleep};
use muster_state::Command;
use muster_state::backup::BackupStep;
use muster_state::{Reply, Stamped, State};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The most entries applied before a view is published. It limits how far readers and replies lag.
const BATCH: usize = 1024;
/// The retry delay of a snapshot on a full disk.
const NO_SPACE_BACKOFF: Duration = Duration::from_secs(1);

/// openraft's state machine: the state, its views and its snapshots.
pub struct StateMachine<R: Runtime> {
    state: State,
    /// See [`View::replacements`].
    replacements: u64,
    last: Option<LogId<R>>,
    membership: StoredMembership<R>,
    published: Arc<PublishedViews>,
    snapshots: Arc<SnapshotStore<R>>,
    meters: Arc<RaftMeters>,
    observer: Option<Arc<dyn Observer>>,
    integrity: Option<Arc<Integrity<R>>>,
    backup: Option<Arc<BackupFeed>>,
    memory_limit: Option<u64>,
    history_charge: MemoryCharge,
    restore_charge: MemoryCharge,
}

impl<R: Runtime> StateMachine<R> {
    /// Starts from the newest snapshot.
    pub(super) fn restore(
        snapshots: Arc<SnapshotStore<R>>,
        newest: Option<(SnapshotMeta<R>, State)>,
        waiters: usize,
    ) -> (StateMachine<R>, Arc<PublishedViews>) {
        let (meta, state) = newest.unwrap_or_else(|| {
            (
                SnapshotMeta::<R> {
                    last_log_id: None,
                    last_membership: StoredMembership::<R>::default(),
                },
                State::default(),
            )
        });
        let view = view_of::<R>(&meta.last_log_id, &state);
        let published = Arc::new(PublishedViews::new(view, waiters));
        let (last, membership) = (meta.last_log_id, meta.last_membership);
        (
            StateMachine {
                state,
                replacements: 0,
                last,
                membership,
                published: published.clone(),
                snapshots,
                meters: Arc::default(),
                observer: None,
                integrity: None,
                backup: None,
                memory_limit: R::memory_limit(),
                history_charge: R::ledger().charge(MemoryOwner::History, 0),
                restore_charge: R::ledger().charge(MemoryOwner::Restore, 0),
            },
            published,
        )
    }

    pub(super) fn meters(&self) -> Arc<RaftMeters> {
        self.meters.clone()
    }

    /// Installs an observer, and reports the current state to it.
    pub(super) fn observed_by(mut self, observer: Option<Arc<dyn Observer>>) -> StateMachine<R> {
        self.observer = observer;
        self.observe_installed();
        self
    }

    /// Reports checkpoints and new states to `integrity`.
    pub(super) fn verified_by(mut self, integrity: Arc<Integrity<R>>) -> StateMachine<R> {
        self.integrity = Some(integrity);
        self
    }

    /// Reports the current state and all later entries to `backup`.
    pub(super) fn backed_up_by(mut self, backup: Option<Arc<BackupFeed>>) -> StateMachine<R> {
        self.backup = backup;
        self.restart_backup();
        self
    }

    fn restart_backup(&self) {
        if let Some(backup) = &self.backup {
            let term = self.last.map_or(0, |last| last.committed_leader_id().term);
            let index = self.state.index_of(self.applied_index());
            backup.start_from(term, index, &self.state);
        }
    }

    fn back_up(&self, term: u64, log: Index, command: Option<(Timestamp, BackupStep<'_>)>) {
        if let Some(backup) = &self.backup {
            backup.push(FedEntry {
                term,
                index: self.state.index_of(log),
                command,
                state: &self.state,
            });
        }
    }

    pub(super) fn applied_index(&self) -> Index {
        index_of::<R>(&self.last)
    }

    /// What a snapshot taken now would hold.
    pub(super) fn contents(&self) -> (SnapshotMeta<R>, State) {
        (self.meta(), self.state.clone())
    }

    /// Publishes `state` as that of the last applied entry. Returns the previous state.
    pub(super) fn replace_state(&mut self, state: State) -> State {
        let previous = std::mem::replace(&mut self.state, state);
        self.replacements += 1;
        self.update_charges();
        self.observe_installed();
        self.restart_backup();
        self.published.republish(self.view());
        if let Some(integrity) = &self.integrity {
            integrity.note_new_state();
        }
        previous
    }

    fn update_charges(&mut self) {
        self.history_charge.resize(self.state.history_bytes());
        self.restore_charge
            .resize(self.state.restoring_bytes() as usize);
    }

    fn apply_entry(&mut self, entry: LogEntry<R>, touched: &mut Touched) -> Reply {
        let index = entry.log_id.index();
        assert!(
            self.last.as_ref().is_none_or(|last| last.index() < index),
            "entry {index} applied out of turn"
        );
        let term = entry.log_id.committed_leader_id().term;
        let before = self.last.replace(entry.log_id);
        if before.is_none_or(|it| it.committed_leader_id().term != term) {
            self.publish_term(term, index);
        }

        match entry.payload {
            Payload::<R>::Blank => {
                self.back_up(term, index, None);
                self.observed(term, index, None, Reply::Done)
            }
            Payload::<R>::Normal(stamped) => {
                // For each entry, because a snapshot, a restore or a repair replaces the state.
                if let Some(bytes) = self.memory_limit {
                    self.state.limit_history(bytes);
                }

                let step = self
                    .backup
                    .is_some()
                    .then(|| self.state.backup_step(&stamped));
                let (reply, changed) = self.state.apply_unlisted(index, &stamped);
                touched.merge(changed);
                self.back_up(term, index, step.map(|step| (stamped.at, step)));

                if let Some(observer) = &self.observer {
                    observer.alter(index, &stamped, &mut self.state);
                }
                if let (Command::Nothing, Some(integrity)) = (&stamped.command, &self.integrity) {
                    integrity.keep_checkpoint(index, &self.state);
                }
                self.observed(term, index, Some(&stamped), reply)
            }
            Payload::<R>::Membership(membership) => {
                if let Some(observer) = &self.observer {
                    observer.configured(index, membership.get_joint_config());
                }
                reached(
                    "joint-configuration",
                    membership.get_joint_config().len() > 1,
                );
                self.membership = StoredMembership::<R>::new(Some(entry.log_id), membership);
                self.publish_term(term, index);
                self.back_up(term, index, None);
                self.observed(term, index, None, Reply::Done)
            }
        }
    }

    /// It precedes the reply to a change of the voters, and so the next change.
    fn publish_term(&self, number: u64, index: Index) {
        let membership = self.membership.membership();
        let addresses = membership.nodes().map(|(id, server)| (*id, server.addr));

        self.published.term.store(Some(Arc::new(AppliedTerm {
            number,
            index,
            voters: VoterSets::new(membership.get_joint_config().clone()),
            addresses: addresses.collect(),
        })));
    }

    fn observed(&self, term: u64, index: Index, command: Option<&Stamped>, reply: Reply) -> Reply {
        if let Some(observer) = &self.observer {
            observer.applied(AppliedEntry {
                term,
                index,
                command,
                reply: &reply.clone().listed(),
                state: &self.state,
            });
        }
        reply
    }

    fn observe_installed(&self) {
        if let (Some(observer), Some(last)) = (&self.observer, &self.last) {
            observer.installed(last.committed_leader_id().term, last.index(), &self.state);
        }
    }

    fn view(&self) -> View {
        View {
            replacements: self.replacements,
            ..view_of::<R>(&self.last, &self.state)
        }
    }

    fn observe_snapshot(&self) {
        if let Some(observer) = &self.observer {
            observer.snapshotting(
                index_of::<R>(&self.last),
                index_of::<R>(self.membership.log_id()),
            );
        }
    }

    fn meta(&self) -> SnapshotMeta<R> {
        SnapshotMeta::<R> {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
        }
    }
}

fn view_of<R: Runtime>(last: &Option<LogId<R>>, state: &State) -> View {
    let log = index_of::<R>(last);
    // With nothing applied the index is 0, whatever offset a restored state has.
    View {
        index: if log == 0 { 0 } else { state.index_of(log) },
        log,
        replacements: 0,
        state: state.clone(),
    }
}

fn index_of<R: Runtime>(id: &Option<LogId<R>>) -> Index {
    id.as_ref().map_or(0, LogId::<R>::index)
}

/// A batch's replies. They are sent after its view is published, so that a client reads its own writes.
struct ReplyBatch<R: Runtime> {
    touched: Touched,
    replies: Vec<(ApplyResponder<Types<R>>, Reply)>,
    entries: usize,
}

impl<R: Runtime> ReplyBatch<R> {
    fn new() -> ReplyBatch<R> {
        ReplyBatch {
            touched: Touched::default(),
            replies: Vec::new(),
            entries: 0,
        }
    }

    fn finish(self, view: View, published: &PublishedViews) {
        published.publish(view, &self.touched);
        for (responder, reply) in self.replies {
            responder.send(reply);
        }
    }
}

impl<R: Runtime> RaftStateMachine<Types<R>> for StateMachine<R> {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder<R>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId<R>>, StoredMembership<R>)> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types<R>>>> + Unpin + OptionalSend,
    {
        if takes_rare_turn("late-apply", 4) {
            sleep::<R>(std::time::Duration::from_millis(20)).await;
        }
        let (mut batch, began) = (ReplyBatch::<R>::new(), R::now());
        while let Some((entry, responder)) = entries.try_next().await? {
            let index = entry.log_id.index();
            let reply = applying(index, || self.apply_entry(entry, &mut batch.touched));
            batch
                .replies
                .extend(responder.map(|responder| (responder, reply)));
            batch.entries += 1;
            if is_at_bound("apply-batch", batch.entries, BATCH, 2) {
                std::mem::replace(&mut batch, ReplyBatch::new())
                    .finish(self.view(), &self.published);
            }
        }
        if batch.entries > 0 {
            batch.finish(self.view(), &self.published);
        }
        self.update_charges();
        self.meters.batches.since::<R>(began);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<R> {
        self.observe_snapshot();
        // A restart applies only the entries after the snapshot again.
        if let Some(backup) = &self.backup {
            backup.hurry();
        }
        SnapshotBuilder {
            meta: self.meta(),
            state: self.state.clone(),
            snapshots: self.snapshots.clone(),
            meters: self.meters(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<R>,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let SnapshotFile {
            name,
            bytes,
            sum,
            state,
        } = snapshot;
        let state = match state {
            Some(received) => received.state,
            None => when_there_is_room::<R, _, _>(|| self.snapshots.read(&name)).await?,
        };
        let open = || std::future::ready(self.snapshots.disk().open(&name));
        let file = when_there_is_room::<R, _, _>(open).await?;
        let kept = SnapshotFile {
            name: final_name::<R>(meta),
            bytes,
            sum,
            state: None,
        };

        reached("snapshot-received", true);
        let adopt = || {
            self.snapshots
                .adopt(&name, &file, meta.clone(), kept.clone())
        };
        when_there_is_room::<R, _, _>(adopt).await?;
        reached("snapshot-installed", true);
        self.last = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.replace_state(state);
        self.observe_snapshot();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<StoredSnapshot<R>>> {
        Ok(self
            .snapshots
            .current()
            .map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Repeats a step of a snapshot's install while the disk is full, because any error is fatal to openraft.
async fn when_there_is_room<R: Runtime, T, F: Future<Output = io::Result<T>>>(
    step: impl Fn() -> F,
) -> io::Result<T> {
    loop {
        match step().await {
            Err(error) if is_no_room(&error) => {
                reached("install-without-space", true);
                tracing::warn!(%error, "no space to install a snapshot, trying again in {NO_SPACE_BACKOFF:?}");
            }
            done => return done,
        }
        sleep::<R>(NO_SPACE_BACKOFF).await;
    }
}

type StoredSnapshot<R> = openraft::alias::SnapshotOf<Types<R>, SnapshotFile>;

/// Writes a snapshot of the state at the builder's creation, in its own task, while entries keep being applied.
pub struct SnapshotBuilder<R: Runtime> {
    meta: SnapshotMeta<R>,
    state: State,
    snapshots: Arc<SnapshotStore<R>>,
    meters: Arc<RaftMeters>,
}

impl<R: Runtime> RaftSnapshotBuilder<Types<R>> for SnapshotBuilder<R> {
    type SnapshotData = SnapshotFile;

    /// Waits for disk space indefinitely, because any error is fatal to openraft. The log is kept meanwhile.
    async fn build_snapshot(&mut self) -> io::Result<StoredSnapshot<R>> {
        loop {
            let began = R::now();
            match self
                .snapshots
                .save(self.meta.clone(), self.state.clone())
                .await
            {
                Ok(snapshot) => {
                    self.meters.snapshots.since::<R>(began);
                    // This may be the last reference to a million rows that were deleted meanwhile.
                    let state = std::mem::take(&mut self.state);
                    R::spawn_blocking(move || drop(state)).await?;
                    return Ok(Snapshot {
                        meta: self.meta.clone(),
                        snapshot,
                    });
                }
                Err(e) if is_no_room(&e) => {
                    tracing::warn!(error = %e, "no space for a snapshot of the state, trying again in {NO_SPACE_BACKOFF:?}");
                    sleep::<R>(NO_SPACE_BACKOFF).await;
                }
                Err(e) => return Err(e),
            }
        }
    }
}
