//! Snapshot archives. They are saved from an immutable view, so they block nothing, and restored through the Raft log.
//!
//! An archive is written to a file first. That way its length is known when it is sent, a slow reader pins no state in
//! memory, and a client agent can relay it in parts.

mod offers;
mod restore;
mod save;
mod temporary_files;
mod watched_reads;

pub use restore::restore_pieces;
pub use temporary_files::TemporaryFiles;

use crate::cluster::requests::Router;
use bytes::Bytes;
use futures_util::Stream;
use muster_model::Index;
use muster_runtime::{Runtime, sleep};
use offers::Offers;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use temporary_files::TemporaryFile;

/// Bytes per RPC.
const PART: usize = 256 * 1024;
/// How often abandoned offers are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Saves and restores the replicated state.
pub struct SnapshotArchives<R: Runtime> {
    router: Arc<Router<R>>,
    /// Holds archives during a save or restore.
    temp_files: TemporaryFiles<R::Disk>,
    offers: Mutex<Offers<Arc<TemporaryFile<R::Disk>>>>,
}

impl<R: Runtime> SnapshotArchives<R> {
    /// Offers no archive yet. Archives are kept in `temp_files`.
    pub fn new(router: Arc<Router<R>>, temp_files: TemporaryFiles<R::Disk>) -> SnapshotArchives<R> {
        SnapshotArchives {
            router,
            temp_files,
            offers: Mutex::new(Offers::new()),
        }
    }

    /// Deletes the file of each transfer that has ended. Runs until the agent stops.
    pub async fn delete_finished(&self) {
        let deleting = async {
            loop {
                self.temp_files.delete_next::<R>().await;
            }
        };
        let sweeping = async {
            loop {
                sleep::<R>(SWEEP_INTERVAL).await;
                self.offers().expire(R::now());
            }
        };
        tokio::join!(biased; deleting, sweeping);
    }

    fn offers(&self) -> MutexGuard<'_, Offers<Arc<TemporaryFile<R::Disk>>>> {
        self.offers.lock().expect("no panic while held")
    }
}

/// An archive that is being streamed to a client.
pub struct SavedSnapshot {
    /// The archive's total length.
    pub bytes: u64,
    /// The index of the last change that it contains.
    pub index: Index,
    /// For `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// For `X-Consul-LastContact`.
    pub last_contact: Duration,
    /// The contents. The stream ends early on an error.
    pub parts: Parts,
}

/// A stream of an archive's bytes.
pub type Parts = Pin<Box<dyn Stream<Item = Bytes> + Send>>;
