//! Deregistration and the start of maintenance. They take effect at once and are stored afterwards, so that a full,
//! broken or hung disk cannot keep an instance in service.

use super::core::{LocalCore, StepTime};
use super::{LocalAgent, SharedLocal, records, spare_files};
use muster_acl::Rights;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::{NodeName, codec};
use muster_node::access::authorize_local;
use muster_node::local::{FileChange, LocalChange, LocalError, LocalView, RecordFolder};
use muster_route::admission::WriteClass;
use muster_runtime::{Runtime, is_no_room, timeout};
use muster_state::journal::RemovalCause;
use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// How long a request waits for the disk, before it is told that its change is not stored.
pub(super) const DISK_TIMEOUT: Duration = Duration::from_secs(7);
/// The registrations that wait for the disk take at most this much memory, and stay within the share of queues.
pub(super) const MAX_PENDING_BYTES: u64 = 64 << 20;
/// The memory of such a registration's task.
const TASK_BYTES: u64 = 4 << 10;

/// Between two attempts to store them.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A change is in effect, but not on disk.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotStored {
    /// The disk still has the state from before the change.
    #[error(
        "the change is in effect, but not stored ({0}): the old state returns if the agent restarts before its data_dir \
         can be written"
    )]
    OldStateKept(String),
    /// The file with a check's old status was deleted instead.
    #[error(
        "the status is in effect, but not stored ({0}): after a restart the check is critical until it runs or is updated"
    )]
    StatusForgotten(String),
}

impl NotStored {
    pub(super) fn timed_out() -> NotStored {
        NotStored::OldStateKept("the disk does not respond".to_owned())
    }
}

/// A registration, or the end of a maintenance, that waits for the disk.
#[derive(Debug)]
pub(super) struct PendingChange {
    pub(super) change: LocalChange,
    charge: MemoryCharge,
    is_withdrawn: AtomicBool,
    /// The checks of its service that later requests have deregistered.
    removed_checks: Mutex<BTreeSet<String>>,
    awaits_disk: AtomicBool,
}

impl PendingChange {
    /// Whether a later request has already undone it. It must not take effect then.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Acquire)
    }

    /// Whether its commit has yet to end.
    pub(super) fn awaits_disk(&self) -> bool {
        self.awaits_disk.load(Ordering::Acquire)
    }

    pub(super) fn end_disk_wait(&self) {
        self.awaits_disk.store(false, Ordering::Release);
    }

    /// Keeps it from undoing a later `withdrawal`.
    fn yield_to(&self, withdrawal: &LocalChange, view: &LocalView) {
        if withdrawal.undoes(&self.change) {
            self.is_withdrawn.store(true, Ordering::Release);
        }
        if let Some(id) = withdrawal.removed_check_of(&self.change, view) {
            self.removed_checks().insert(id.to_owned());
        }
    }

    fn removed_checks(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.removed_checks.lock().expect("no panic while held")
    }
}

/// The files that withdrawals have yet to change.
#[derive(Debug, Default)]
pub(super) struct UnstoredFiles {
    /// Oldest first, and at most one for each file.
    changes: Vec<FileChange>,
    pending: Vec<Weak<PendingChange>>,
    /// Requests that wait for the next attempt.
    waiters: Vec<oneshot::Sender<Option<NotStored>>>,
    /// Wakes the task that stores them, while there is one.
    writer: Option<Arc<Notify>>,
}

impl UnstoredFiles {
    pub(super) fn begin(
        &mut self,
        change: LocalChange,
        ledger: &MemoryLedger,
    ) -> Result<Arc<PendingChange>, LocalError> {
        self.pending.retain(|other| other.strong_count() > 0);
        let bytes = self
            .pending()
            .map(|other| other.charge.bytes() as u64)
            .sum();
        if bytes >= MAX_PENDING_BYTES || WriteClass::Health.exceeds_share(bytes, ledger) {
            ledger.note_refusal(MemoryOwner::Queues);
            return Err(LocalError::Disk(format!(
                "{} registrations already wait for the disk. Check the volume with data_dir, and try again",
                self.pending.len()
            )));
        }

        let definition_bytes = match &change {
            LocalChange::RegisterService { definition, .. } => codec::encoded_length(definition),
            LocalChange::RegisterCheck { definition } => codec::encoded_length(definition),
            LocalChange::EditService { edit, .. } => edit.bytes(),
            _ => 0,
        };
        let pending = Arc::new(PendingChange {
            change,
            charge: ledger.charge(
                MemoryOwner::Queues,
                (TASK_BYTES + definition_bytes) as usize,
            ),
            is_withdrawn: AtomicBool::new(false),
            removed_checks: Mutex::default(),
            awaits_disk: AtomicBool::new(true),
        });
        self.pending.push(Arc::downgrade(&pending));
        Ok(pending)
    }

    /// How many registrations have begun and not been answered.
    pub(super) fn count_pending(&self) -> usize {
        self.pending
            .iter()
            .filter(|it| it.strong_count() > 0)
            .count()
    }

    /// Records the files of a registration. Returns whether they are all that it has `needed` when it took effect.
    pub(super) fn note_written(
        &mut self,
        written: &[FileChange],
        mut needed: Vec<FileChange>,
    ) -> bool {
        self.supersede(written);
        if needed == written {
            return true;
        }

        let written = BTreeSet::from_iter(written.iter().map(records::file_of));
        needed.retain(|change| is_durable(change) && !written.contains(records::file_of(change)));
        let is_stored = needed.is_empty();
        self.add(needed);
        is_stored
    }

    /// Adds `older` changes, except for files that have a newer one.
    pub(super) fn add_unless_changed(&mut self, older: Vec<FileChange>) {
        let newer = std::mem::replace(&mut self.changes, older);
        self.add(newer);
    }

    fn pending(&self) -> impl Iterator<Item = Arc<PendingChange>> {
        self.pending.iter().filter_map(Weak::upgrade)
    }

    /// Forgets the changes of files that `newer` changes too.
    fn supersede(&mut self, newer: &[FileChange]) {
        if !self.changes.is_empty() {
            let newer = BTreeSet::from_iter(newer.iter().map(records::file_of));
            self.changes
                .retain(|old| !newer.contains(records::file_of(old)));
        }
    }

    fn add(&mut self, mut changes: Vec<FileChange>) {
        changes.retain(is_durable);
        self.supersede(&changes);
        self.changes.extend(changes);
    }
}

/// The states of checks have a writer of their own.
fn is_durable(change: &FileChange) -> bool {
    records::file_of(change).folder != RecordFolder::States
}

impl<R: Runtime> LocalAgent<R> {
    /// Returns after one attempt each to store the change and to sync it to the catalog.
    pub(super) async fn withdraw(
        &self,
        change: LocalChange,
    ) -> Result<Option<NotStored>, LocalError> {
        let is_removal = change.is_removal();
        let applied = self.step(|core, now| {
            let effects = core.local.clone().apply(now.wall, change.clone());
            if effects.is_ok() || is_removal {
                for pending in self.unstored().pending() {
                    pending.yield_to(&change, core.view());
                }
            }

            let files = effects?.files;
            self.0.removals.note(&change, RemovalCause::Deregistered);
            let touched = core.change(now, change, self)?;
            self.unstored().add(files);
            Ok(core.attempted(touched))
        });
        self.0.aliases.notify_one();
        self.0.alias_tokens.notify_one();

        let has_unstored = !self.unstored().changes.is_empty();
        let attempted = match applied {
            Ok(attempted) => Some(attempted),
            // A retry of a deregistration must not be told that it is stored.
            Err(LocalError::UnknownService(_) | LocalError::UnknownCheck(_))
                if has_unstored && is_removal =>
            {
                None
            }
            Err(error) => return Err(error),
        };

        let synced = async {
            if let Some(attempted) = attempted {
                // Anti-entropy retries a failed attempt.
                let _ = timeout::<R, _>(self.0.attempt, attempted).await;
            }
        };
        let (warning, ()) = tokio::join!(biased; self.store_files(), synced);
        Ok(warning)
    }

    /// If `change` is a removal, applies it to the registrations that wait for the disk. No view shows those, so it
    /// takes only the ones that `rights` could have made on this `node`.
    pub fn withdraw_pending(&self, change: &LocalChange, node: &NodeName, rights: &Rights) {
        if !change.is_removal() {
            return;
        }

        self.step(|core, _| {
            for pending in self.unstored().pending() {
                if authorize_local(&pending.change, core.view(), node, rights).is_ok() {
                    pending.yield_to(change, core.view());
                }
            }
        });
    }

    /// Removes the checks that were deregistered while `pending`, which has just been applied, waited for the disk.
    /// Returns whether there were any. Their files are yet to be deleted.
    pub(super) fn repeat_check_removals(
        &self,
        core: &mut LocalCore<R::JoinHandle<()>>,
        now: StepTime,
        pending: &PendingChange,
    ) -> bool {
        let removed = std::mem::take(&mut *pending.removed_checks());
        let mut has_removed = false;

        for id in removed {
            // A check whose ID has been taken meanwhile is registered under another.
            let removal = LocalChange::DeregisterCheck { id };
            if removal
                .removed_check_of(&pending.change, core.view())
                .is_some()
                && let Ok(effects) = core.local.apply(now.wall, removal)
            {
                self.unstored().add(effects.files.clone());
                core.carry_out(now, effects, self);
                has_removed = true;
            }
        }
        has_removed
    }

    /// Waits for one attempt to store the unstored files, if there are any.
    pub(super) async fn store_files(&self) -> Option<NotStored> {
        if self.unstored().changes.is_empty() {
            return None;
        }

        let warning = match timeout::<R, _>(DISK_TIMEOUT, self.request_store()).await {
            Ok(Ok(warning)) => warning?,
            Ok(Err(_)) | Err(_) => NotStored::timed_out(),
        };
        tracing::warn!("{warning}");
        Some(warning)
    }

    pub(super) fn unstored(&self) -> MutexGuard<'_, UnstoredFiles> {
        self.0.unstored.lock().expect("no panic while held")
    }

    fn request_store(&self) -> oneshot::Receiver<Option<NotStored>> {
        let (reply, outcome) = oneshot::channel();
        let mut unstored = self.unstored();
        // A hung disk must not accumulate waiters that have given up.
        unstored.waiters.retain(|waiter| !waiter.is_closed());
        unstored.waiters.push(reply);

        match &unstored.writer {
            Some(writer) => writer.notify_one(),
            None => {
                let wake = unstored.writer.insert(Arc::default()).clone();
                drop(R::spawn(store_until_done(Arc::downgrade(&self.0), wake)));
            }
        }
        outcome
    }

    /// One attempt. Returns whether all is stored, which ends the writer.
    async fn store_withdrawals(&self) -> bool {
        let _turn = self.0.changing.lock().await;
        let (changes, waiters) = {
            let mut unstored = self.unstored();
            (
                unstored.changes.clone(),
                std::mem::take(&mut unstored.waiters),
            )
        };

        let mut warning = None;
        for change in changes {
            match self.store_withdrawal(&change).await {
                Ok(()) => self.unstored().changes.retain(|other| *other != change),
                Err(error) => warning = Some(NotStored::OldStateKept(error.to_string())),
            }
            self.note_sync();
        }
        self.0.records_written.notify_one();
        for waiter in waiters {
            let _ = waiter.send(warning.clone());
        }

        let mut unstored = self.unstored();
        let is_done = unstored.changes.is_empty() && unstored.waiters.is_empty();
        if is_done {
            unstored.writer = None;
        }
        is_done
    }

    /// A full disk lets a file be deleted, and has a spare for a new one.
    async fn store_withdrawal(&self, change: &FileChange) -> io::Result<()> {
        let disk = &self.0.disk;
        let stored = records::make(disk, change).await;
        let FileChange::Write { file, bytes } = change else {
            return stored;
        };

        match stored {
            Ok(()) => _ = spare_files::replenish(disk),
            Err(error) if is_no_room(&error) => {
                let path = records::path_of(change);
                spare_files::store(disk, file.folder.path(), &path, bytes).await?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

async fn store_until_done<R: Runtime>(local: Weak<SharedLocal<R>>, wake: Arc<Notify>) {
    while let Some(local) = local.upgrade().map(LocalAgent) {
        if local.store_withdrawals().await {
            return;
        }
        drop(local);
        let _ = timeout::<R, _>(RETRY_INTERVAL, wake.notified()).await;
    }
}
