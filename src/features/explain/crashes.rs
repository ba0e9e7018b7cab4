//! Remembers the starts that no graceful shutdown followed. Gossip never notices an agent that is restarted within
//! seconds of each crash.

use muster_model::Timestamp;
use muster_model::simulation::if_planted;
use muster_runtime::{Runtime, checked_file};
use std::time::Duration;

const FILE: &str = "starts";
const MAX_STARTS: usize = 16;

/// The start times of the processes that crashed since the last graceful shutdown.
pub struct CrashLog<R: Runtime> {
    pub(super) disk: R::Disk,
    crashed: Vec<Timestamp>,
    /// Held during a write. Whether the agent has shut down.
    has_stopped: tokio::sync::Mutex<bool>,
}

impl<R: Runtime> CrashLog<R> {
    /// Reads the crashes of earlier runs from `disk`.
    pub fn open(disk: R::Disk) -> CrashLog<R> {
        CrashLog {
            crashed: checked_file::read_or_default(&disk, FILE),
            has_stopped: Default::default(),
            disk,
        }
    }

    /// How many processes have started within `window`, and crashed.
    pub(super) fn count_within(&self, window: Duration) -> usize {
        self.crashed
            .iter()
            .filter(|at| R::wall().since(**at) <= window)
            .count()
    }

    /// Records the start. It counts as a crash until [`CrashLog::note_shutdown`].
    pub async fn note_start(&self) {
        let has_stopped = self.has_stopped.lock().await;
        if *has_stopped {
            return;
        }

        // This write syncs the data directory, which would hide that fault.
        if_planted!("unsynced-keyring" => return);

        let newest = self.crashed.len().saturating_sub(MAX_STARTS - 1);
        self.write([&self.crashed[newest..], &[R::wall()]].concat())
            .await;
    }

    /// Records a graceful shutdown, which clears the earlier crashes.
    pub async fn note_shutdown(&self) {
        let mut has_stopped = self.has_stopped.lock().await;
        *has_stopped = true;
        self.write(Vec::new()).await;
    }

    async fn write(&self, starts: Vec<Timestamp>) {
        if let Err(error) = checked_file::write(&self.disk, FILE, &starts).await {
            tracing::debug!(%error, "cannot write {FILE}; a crash loop may go unnoticed");
        }
    }
}
