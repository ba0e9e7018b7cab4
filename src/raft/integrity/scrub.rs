//! Finds and repairs rot in the files of a running server.
//!
//! A running server has the effect of every applied entry in memory. So it needs no peer for most repairs, and never
//! writes beside a damaged record: it takes a new snapshot, and purges the damaged segments. Only an entry that is yet
//! to be applied or replicated is fetched from another server.

use crate::compaction;
use crate::handle::{Raft, RaftInner};
use crate::setup::OnFatal;
use crate::snapshot::SnapshotFile;
use crate::wal::{EntryId, Retirement, WalHandle};
use muster_model::simulation::if_planted;
use muster_model::{IncidentKind, Instant};
use muster_runtime::panics::ChangeInProgress;
use muster_runtime::progress::unless_stalled;
use muster_runtime::{Runtime, sleep, timeout};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Weak;
use std::time::Duration;

const MIN_INTERVAL: Duration = Duration::from_secs(60);
/// The average bytes per second that the scrub reads, which lengthens the interval of a large server.
const RATE: u64 = 256 << 10;
/// The pause between two steps of a repair.
const STEP_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a repair has failed.
const ERROR_PAUSE: Duration = Duration::from_secs(10);
/// How long a quorum may lack an entry that this server needs, before the server stops.
const MAX_UNOBTAINABLE: Duration = Duration::from_secs(30);

/// How long an operator waits for a scrub that reads nothing. The response must still keep its deadline.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The damage that is not repaired yet, each with its description.
#[derive(Default)]
pub(super) struct FileDamage {
    snapshots: BTreeMap<String, String>,
    /// The last segment that may be damaged.
    log: Option<(u64, String)>,
}

impl FileDamage {
    fn descriptions(&self) -> Vec<String> {
        let log = self.log.iter().map(|(_, text)| text);
        self.snapshots.values().chain(log).cloned().collect()
    }
}

pub(super) async fn scrub_periodically<R: Runtime>(inner: Weak<RaftInner<R>>) -> Option<()> {
    let integrity = inner.upgrade()?.integrity.clone();
    let mut interval = MIN_INTERVAL;
    let mut is_repaired = true;

    loop {
        let wait = if is_repaired {
            interval
        } else {
            Duration::ZERO
        };
        let is_requested = timeout::<R, _>(wait, integrity.scrub_due.notified())
            .await
            .is_ok();

        let raft = Raft(inner.upgrade()?);
        let mut damage = integrity.damage.lock().await;
        if is_repaired || is_requested {
            match raft.scrub(&mut damage).await {
                Ok(bytes) => interval = MIN_INTERVAL.max(Duration::from_secs(bytes / RATE)),
                Err(error) => tracing::warn!(%error, "cannot scrub the log and the snapshots"),
            }
        }

        let mut pause = STEP_PAUSE;
        if let Err(error) = raft.repair_files(&mut damage).await {
            tracing::warn!(%error, "cannot repair a damaged file; retrying in {ERROR_PAUSE:?}");
            pause = ERROR_PAUSE;
        }
        is_repaired = damage.descriptions().is_empty();
        drop((damage, raft));
        sleep::<R>(pause).await;
    }
}

impl<R: Runtime> Raft<R> {
    /// Waits for the scrub that is running, and delays the next one until the result is dropped. A scrub has a whole
    /// segment in memory, which would distort a measurement of the heap.
    pub async fn pause_scrubs(&self) -> impl Sized + '_ {
        self.0.integrity.damage.lock().await
    }

    pub(super) async fn scrub_on_request(&self) -> io::Result<Vec<String>> {
        // A scrub that hangs keeps its lock, so that the next request does not start another thread.
        let raft = self.clone();
        let scrubbing = async { R::run_to_end(async move { raft.scrub_now().await }).await? };

        let progress = &self.0.integrity.scrub_progress;
        let scrubbed = unless_stalled::<R, _>(STALL_TIMEOUT, progress, scrubbing).await;

        scrubbed.unwrap_or_else(|_| {
            let why = format!(
                "it has read no file for {STALL_TIMEOUT:?}: its disk hangs, or it is repairing one"
            );
            Err(io::Error::new(io::ErrorKind::TimedOut, why))
        })
    }

    async fn scrub_now(&self) -> io::Result<Vec<String>> {
        let mut damage = self.0.integrity.damage.lock().await;
        let _change = ChangeInProgress;
        self.scrub(&mut damage).await?;

        let found = damage.descriptions();
        if !found.is_empty() {
            self.0.integrity.scrub_due.notify_one();
        }
        Ok(found)
    }

    /// Reads the snapshots and the log, and adds to `damage`. Returns the bytes read.
    async fn scrub(&self, damage: &mut FileDamage) -> io::Result<u64> {
        if_planted!("no-scrub" => return Ok(0));
        let integrity = &self.0.integrity;
        let progress = integrity.scrub_progress.clone();
        let note_progress = move || progress.note(R::now());

        let snapshots = self.0.snapshots.clone();
        let of_snapshots = note_progress.clone();
        let (mut bytes, damaged) =
            R::spawn_blocking(move || snapshots.scrub(of_snapshots)).await??;
        for (name, fault) in damaged {
            let text = format!("raft/{name}: {fault}");
            integrity
                .incidents
                .open(IncidentKind::SnapshotDamaged, &text);
            damage.snapshots.insert(name, text);
        }

        let Some(wal) = &integrity.wal else {
            return Ok(bytes);
        };
        let scrubbed = wal.scrub(note_progress).await?;
        bytes += scrubbed.bytes;
        if let Some(index) = scrubbed.corrupt_in_cache {
            integrity.incidents.record(
                IncidentKind::CorruptEntry,
                format!("entry {index}, in its own cache"),
            );
        }
        if let Some((_, text)) = &scrubbed.damage {
            integrity.incidents.open(IncidentKind::LogDamaged, text);
        }
        damage.log = damage.log.take().max(scrubbed.damage);
        Ok(bytes)
    }

    /// Takes the next steps of the repairs, and removes from `damage` what is done.
    async fn repair_files(&self, damage: &mut FileDamage) -> io::Result<()> {
        if damage.descriptions().is_empty() || self.is_quarantined() {
            return Ok(());
        }
        let incidents = &self.0.integrity.incidents;
        let _files = self.0.integrity.files.lock().await;

        if_planted!("claimed-repair" => if !std::mem::take(&mut damage.snapshots).is_empty() {
            incidents.close(IncidentKind::SnapshotDamaged);
            incidents.record(IncidentKind::SnapshotRepaired, "wrote nothing");
        });

        // First, because the log may be purged only behind an intact snapshot.
        if !damage.snapshots.is_empty() {
            let written = self.write_snapshot().await?;
            for name in damage.snapshots.keys() {
                self.0.snapshots.discard(name)?;
            }
            damage.snapshots.clear();
            incidents.close(IncidentKind::SnapshotDamaged);
            incidents.record(
                IncidentKind::SnapshotRepaired,
                format!("wrote raft/{} from memory", written.name),
            );
        }

        let Some((segment, _)) = damage.log else {
            return Ok(());
        };
        match self.wal()?.retire_through(segment).await? {
            Retirement::NeedsPurge(last) => compaction::purge_through(&self.0, last)
                .await
                .map_err(io::Error::other)?,
            Retirement::Pending => {}
            Retirement::Done => {
                damage.log = None;
                incidents.close(IncidentKind::LogDamaged);
                incidents.record(
                    IncidentKind::LogRepaired,
                    format!("a snapshot replaces the segments up to {segment}"),
                );
            }
        }
        Ok(())
    }

    /// Saves the current state, even if there is a snapshot of it, for which openraft would write none. The caller
    /// holds the lock on the files.
    pub(super) async fn write_snapshot(&self) -> io::Result<SnapshotFile> {
        let current = self
            .0
            .core
            .with_state_machine(|machine| Box::pin(std::future::ready(machine.contents())));
        let (meta, state) = current.await.map_err(io::Error::other)?;
        self.0.snapshots.save(meta, state).await
    }

    /// Asks the other servers for an entry. Returns whether a quorum has answered that it lacks it.
    async fn fetch_entry(&self, wal: &WalHandle<R>, entry: EntryId) -> bool {
        let configuration = self.configuration();
        let mut lacking = BTreeSet::from([self.0.id]);

        for (&id, configured) in configuration
            .servers
            .iter()
            .filter(|(id, _)| **id != self.0.id)
        {
            let peer = (id, configured.server.addr);
            let Ok(entries) = self
                .0
                .integrity
                .peers
                .entries::<R>(peer, entry.into())
                .await
            else {
                continue;
            };
            if !entries.is_empty() {
                wal.patch(entries);
                return false;
            }
            lacking.insert(id);
        }
        configuration
            .voter_sets
            .has_majority(|id| lacking.contains(&id))
    }
}

/// Fetches the entries that a reader has found to be damaged.
pub(super) async fn fetch_unreadable_entries<R: Runtime>(
    inner: Weak<RaftInner<R>>,
    on_fatal: OnFatal,
) -> Option<()> {
    let integrity = inner.upgrade()?.integrity.clone();
    let wal = integrity.wal.as_ref()?;
    let mut stuck: Option<(EntryId, Instant)> = None;

    loop {
        let entries = wal.unreadable_entries().await;
        integrity.scrub_due.notify_one();

        let raft = Raft(inner.upgrade()?);
        let mut unobtainable = None;
        for entry in entries {
            // An applied entry is about to be purged.
            if raft.fetch_entry(wal, entry).await && entry.index > raft.view().log {
                unobtainable = unobtainable.or(Some(entry));
            }
        }
        drop(raft);

        if unobtainable != stuck.map(|(entry, _)| entry) {
            stuck = unobtainable.map(|entry| (entry, R::now()));
        }
        if let Some((entry, since)) = stuck
            && R::now().since(since) > MAX_UNOBTAINABLE
        {
            // A running openraft can neither skip an entry nor take one back.
            on_fatal(&format!(
                "entry {} of the write-ahead log is damaged, and the other servers' logs lack it. Start this server again: it then rebuilds its log",
                entry.index
            ));
            return None;
        }
        sleep::<R>(STEP_PAUSE).await;
    }
}
