//! Reads around damaged entries of an open log. Their bodies come from other servers, and stay in memory until the
//! entries are purged.

use super::live::EntryId;
use super::read::StoredEntry;
use super::storage::{WalReader, encode_entry};
use bytes::Bytes;
use muster_runtime::{Disk, Runtime};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

#[derive(Default)]
pub(super) struct LogPatches {
    /// `None` for an entry that a reader has found damaged, and that is not fetched yet.
    bodies: Mutex<BTreeMap<EntryId, Option<Bytes>>>,
    pub(super) wanted: Notify,
    /// Whether a task fetches the entries. Otherwise damage is an error.
    pub(super) is_served: AtomicBool,
}

impl LogPatches {
    pub(super) fn bodies(&self) -> MutexGuard<'_, BTreeMap<EntryId, Option<Bytes>>> {
        self.bodies.lock().expect("no panic while held")
    }
}

impl<R: Runtime, D: Disk> WalReader<R, D> {
    /// Reads entry by entry, and stops before the first of which there is no intact copy here.
    pub(super) async fn read_around_damage(
        &self,
        range: Range<u64>,
        bound: usize,
    ) -> Vec<StoredEntry> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for index in range {
            let Some(entry) = self.read_any_copy(index).await else {
                break;
            };
            bytes += entry.body.len();
            entries.push(entry);
            if bytes >= bound {
                break;
            }
        }
        entries
    }

    async fn read_any_copy(&self, index: u64) -> Option<StoredEntry> {
        let id = self.reader.id(index)?;
        if let Some(Some(body)) = self.patches.bodies().get(&id) {
            return Some(StoredEntry {
                id,
                body: body.clone(),
            });
        }
        if let Ok(mut entries) = self.reader.read(index..index + 1, 0).await {
            return entries.pop();
        }

        let cached = self.tail().read(index..index + 1, 0).unwrap_or_default();
        if let Some(entry) = cached
            .first()
            .filter(|entry| entry.log_id.committed_leader_id().term == id.term)
        {
            let mut body = Vec::new();
            encode_entry::<R>(&mut body, entry, self.reader.layout());
            return Some(StoredEntry {
                id,
                body: body.into(),
            });
        }

        self.patches.bodies().entry(id).or_default();
        self.patches.wanted.notify_one();
        None
    }

    /// Whether entry `index` is damaged, and not fetched yet.
    pub(super) fn is_unreadable(&self, index: u64) -> bool {
        self.reader
            .id(index)
            .is_some_and(|id| self.patches.bodies().get(&id) == Some(&None))
    }
}
