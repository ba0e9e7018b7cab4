//! Commits concurrent registrations together, so that they share the syncs of their directories.

use super::withdrawals::PendingChange;
use super::{LocalAgent, records};
use muster_model::Timestamp;
use muster_node::local::{FileChange, Local, LocalError, RecordFile, RecordFolder};
use muster_runtime::{Runtime, sleep};
use muster_state::journal::RemovalCause;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;

/// Registrations per commit.
const MAX_GROUP_SIZE: usize = 64;
/// If other registrations are under way, a commit waits until none has arrived or ended for this long. A single one
/// does not wait.
const GATHER_PAUSE: Duration = Duration::from_millis(5);
/// It waits for at most this many pauses.
const MAX_GATHER_PAUSES: usize = 6;

/// What became of a registration.
pub(super) enum CommitOutcome {
    /// A later request has undone it before anything was written.
    Withdrawn,
    /// It is in effect. The receiver completes after an attempt to sync it to the catalog.
    Applied {
        attempted: oneshot::Receiver<()>,
        is_stored: bool,
    },
    /// It was written, and then withdrawn or found invalid. Its files are yet to be restored.
    Undone(Result<(), LocalError>),
    Failed(LocalError),
}

/// The registrations that wait for a commit, oldest first. Their size is bounded when they begin.
#[derive(Default)]
pub(super) struct CommitQueue(Mutex<VecDeque<QueuedChange>>);

struct QueuedChange {
    pending: Arc<PendingChange>,
    outcome: oneshot::Sender<CommitOutcome>,
}

/// A registration of a commit, with the files that it changes.
struct GroupMember {
    queued: QueuedChange,
    files: Vec<FileChange>,
}

impl CommitQueue {
    fn lock(&self) -> MutexGuard<'_, VecDeque<QueuedChange>> {
        self.0.lock().expect("no panic while held")
    }

    /// Takes the oldest registrations that are valid one after the other, and have no file in common. They are tried on
    /// a copy of `local`: nothing may take effect before it is on disk.
    fn take_group(&self, local: &Local, wall: Timestamp) -> Vec<GroupMember> {
        let mut queue = self.lock();
        let mut local = local.clone();
        let mut group = Vec::new();
        let mut taken_files = BTreeSet::<RecordFile>::new();

        while group.len() < MAX_GROUP_SIZE
            && let Some(queued) = queue.pop_front()
        {
            if queued.pending.is_withdrawn() {
                _ = queued.outcome.send(CommitOutcome::Withdrawn);
                continue;
            }

            let is_free = |files: &[FileChange]| {
                !files
                    .iter()
                    .any(|it| taken_files.contains(records::file_of(it)))
            };
            let mut changed = local.clone();
            match changed.apply(wall, queued.pending.change.clone()) {
                Ok(effects) if is_free(&effects.files) => {
                    taken_files.extend(effects.files.iter().map(records::file_of).cloned());
                    group.push(GroupMember {
                        queued,
                        files: effects.files,
                    });
                    local = changed;
                }
                Err(error) if group.is_empty() => {
                    _ = queued.outcome.send(CommitOutcome::Failed(error))
                }
                // It depends on the others, which may still fail.
                Ok(_) | Err(_) => {
                    queue.push_front(queued);
                    break;
                }
            }
        }
        group
    }
}

impl<R: Runtime> LocalAgent<R> {
    /// Writes a registration and applies it, together with others that wait.
    ///
    /// Withdrawals do not wait for `changing`, so they may take effect at any await in here.
    pub(super) async fn commit(&self, pending: Arc<PendingChange>) -> CommitOutcome {
        let (outcome, mut committed) = oneshot::channel();
        self.0
            .commits
            .lock()
            .push_back(QueuedChange { pending, outcome });

        loop {
            let _turn = tokio::select! {
                biased;
                outcome = &mut committed => return outcome.unwrap_or_else(|_| stopping()),
                turn = self.0.changing.lock() => turn,
            };

            self.gather().await;
            self.commit_group().await;
        }
    }

    async fn gather(&self) {
        // Those that are being synced to the catalog count too: their clients are about to send the next.
        let mut under_way = self.unstored().count_pending();
        let mut queued = self.0.commits.lock().len();
        if under_way <= 1 {
            return;
        }

        for _ in 0..MAX_GATHER_PAUSES {
            sleep::<R>(GATHER_PAUSE).await;

            let before = (under_way, queued);
            under_way = self.unstored().count_pending();
            queued = self.0.commits.lock().len();
            if (under_way, queued) == before || queued >= MAX_GROUP_SIZE {
                return;
            }
        }
    }

    async fn commit_group(&self) {
        let group = self.step(|core, now| self.0.commits.take_group(&core.local, now.wall));

        let is_durable =
            |change: &&FileChange| records::file_of(change).folder != RecordFolder::States;
        let durable = group
            .iter()
            .map(|member| Vec::from_iter(member.files.iter().filter(is_durable).cloned()));
        let durable = Vec::from_iter(durable);
        if durable.iter().any(|files| !files.is_empty()) {
            self.0.records_written.notify_one();
        }

        let sequences = Vec::from_iter(durable.iter().map(Vec::as_slice));
        let written =
            records::write_concurrently(&self.0.disk, &sequences, &|| self.note_sync()).await;

        for member in group {
            let outcome = match &written {
                Ok(undo) => self.apply_written(&member, undo),
                Err(error) => CommitOutcome::Failed(LocalError::Disk(error.to_string())),
            };
            _ = member.queued.outcome.send(outcome);
        }
    }

    /// `undo` has the changes that restore the files of the whole group.
    fn apply_written(&self, member: &GroupMember, undo: &[FileChange]) -> CommitOutcome {
        let pending = &member.queued.pending;
        let change = &pending.change;

        let applied = self.step(|core, now| {
            if pending.is_withdrawn() {
                return Ok(None);
            }
            let needed = core.local.clone().apply(now.wall, change.clone())?.files;
            self.0.removals.note(change, RemovalCause::Deregistered);
            let touched = core.change(now, change.clone(), self)?;
            let has_all_files = self.unstored().note_written(&member.files, needed);
            let has_lost_checks = self.repeat_check_removals(core, now, pending);
            let is_stored = has_all_files && !has_lost_checks;
            Ok(Some(CommitOutcome::Applied {
                attempted: core.attempted(touched),
                is_stored,
            }))
        });
        if let Ok(Some(outcome)) = applied {
            return outcome;
        }

        let own_files = BTreeSet::from_iter(member.files.iter().map(records::file_of));
        let own_undo = undo
            .iter()
            .filter(|change| own_files.contains(records::file_of(change)));
        self.unstored()
            .add_unless_changed(own_undo.cloned().collect());
        CommitOutcome::Undone(applied.map(drop))
    }
}

fn stopping() -> CommitOutcome {
    CommitOutcome::Failed(LocalError::Disk("the agent is stopping".to_owned()))
}
