//! Snapshot archives. They are saved from an immutable view, so they block nothing, and restored through the Raft log.
//!
//! An archive is written to a file first. That way its length is known when it is sent, a slow reader pins no state in
//! memory, and a client agent can relay it in parts.

mod restore;
mod save;
mod temporary_files;

pub(crate) use restore::restore_pieces;
pub(crate) use temporary_files::TemporaryFiles;

use crate::cluster::requests::Router;
use bytes::Bytes;
use futures_util::Stream;
use muster_model::{Index, Instant};
use muster_runtime::{Disk, Runtime};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use temporary_files::TemporaryFile;

/// Bytes per RPC.
const PART: usize = 256 * 1024;
/// An archive is deleted if no part of it is fetched for this long.
const IDLE: Duration = Duration::from_secs(60);

/// Saves and restores the replicated state.
pub(crate) struct SnapshotArchives<R: Runtime> {
    router: Arc<Router<R>>,
    /// Holds archives during a save or restore.
    temp_files: TemporaryFiles<R::Disk>,
    offers: Offers<R::Disk>,
}

impl<R: Runtime> SnapshotArchives<R> {
    pub fn new(router: Arc<Router<R>>, temp_files: TemporaryFiles<R::Disk>) -> SnapshotArchives<R> {
        SnapshotArchives {
            router,
            temp_files,
            offers: Offers::default(),
        }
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

/// The archives that this server holds for client agents to fetch.
struct Offers<D: Disk>(Mutex<BTreeMap<u64, (Arc<TemporaryFile<D>>, Instant)>>);

impl<D: Disk> Default for Offers<D> {
    fn default() -> Offers<D> {
        Offers(Mutex::default())
    }
}

impl<D: Disk> Offers<D> {
    fn put(&self, id: u64, temp_file: Arc<TemporaryFile<D>>, now: Instant) {
        self.0
            .lock()
            .expect("no panic while held")
            .insert(id, (temp_file, now));
    }

    fn find(&self, id: u64, now: Instant) -> Option<Arc<TemporaryFile<D>>> {
        let mut offers = self.0.lock().expect("no panic while held");
        let (temp_file, used) = offers.get_mut(&id)?;
        *used = now;
        Some(temp_file.clone())
    }

    fn remove(&self, id: u64) {
        self.0.lock().expect("no panic while held").remove(&id);
    }

    /// Deletes idle archives.
    fn tidy(&self, now: Instant) {
        self.0
            .lock()
            .expect("no panic while held")
            .retain(|_, (_, used)| now.since(*used) <= IDLE);
    }
}
