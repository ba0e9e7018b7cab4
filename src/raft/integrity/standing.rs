//! What a server knows to be wrong with itself. It is kept in a file, so that a restart does not clear it.

use super::Integrity;
use super::outline::LogPoint;
use muster_model::{IncidentKind, Index, codec};
use muster_runtime::{Disk, Runtime, is_media_error, replace_file};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::atomic::Ordering;

/// In the Raft directory. It exists only while something is wrong, and older releases ignore it.
const FILE: &str = "standing";
const VERSION: u8 = 1;

/// The default is a server in good standing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaStanding {
    /// It has lost acknowledged entries up to this one. An index of [`Index::MAX`] stands for an unknown one.
    pub(super) lost: Option<LogPoint>,
    /// It has committed this entry, and a later leader lacks it.
    pub(super) contradicted: Option<LogPoint>,
    /// Its state differed from the majority's at this index.
    pub(super) diverged: Option<Index>,
}

impl ReplicaStanding {
    pub(super) fn is_quarantined(&self) -> bool {
        self.contradicted.is_some() || self.diverged.is_some()
    }

    pub(crate) fn has_diverged(&self) -> bool {
        self.diverged.is_some()
    }

    /// Reads the standing of a server whose vote is of `term`.
    pub(crate) fn load(disk: &impl Disk, term: u64) -> io::Result<ReplicaStanding> {
        let bytes = match disk.read(FILE) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(ReplicaStanding::default());
            }
            Err(error) if is_media_error(&error) => Vec::new(),
            Err(error) => return Err(error),
        };

        if let Some((body, sum)) = bytes.split_last_chunk()
            && crc32fast::hash(body) == u32::from_le_bytes(*sum)
            && let Ok(standing) = codec::decode("standing", VERSION, body)
        {
            return Ok(standing);
        }

        // The other two faults are found again. A loss is not, once its leader is gone.
        Ok(ReplicaStanding {
            lost: Some(LogPoint {
                term,
                index: Index::MAX,
            }),
            ..ReplicaStanding::default()
        })
    }

    pub(crate) async fn store(&self, disk: &impl Disk) -> io::Result<()> {
        if *self == ReplicaStanding::default() {
            return match disk.remove(FILE) {
                Ok(()) => disk.sync_dir("").await,
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error),
            };
        }

        let mut bytes = codec::encode(VERSION, self);
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        replace_file(disk, FILE, &bytes).await
    }
}

impl<R: Runtime> Integrity<R> {
    pub(super) fn standing(&self) -> ReplicaStanding {
        self.notes().standing
    }

    /// Changes the standing with immediate effect, and reports that. The background task saves it.
    pub(super) fn change_standing(&self, change: impl FnOnce(&mut ReplicaStanding)) {
        let mut notes = self.notes();
        change(&mut notes.standing);
        let standing = notes.standing;
        self.is_quarantined
            .store(standing.is_quarantined(), Ordering::Release);

        let lost = standing.lost.map(|last| match last.index {
            Index::MAX => format!("raft/{FILE} is damaged, so it is not known which"),
            _ => format!("those up to {last}"),
        });
        let contradicted = standing
            .contradicted
            .map(|last| format!("the last of them is {last}"));
        let diverged = standing
            .diverged
            .map(|index| format!("the hashes at index {index} differ"));

        for (kind, detail) in [
            (IncidentKind::LogReverted, lost),
            (IncidentKind::LogContradicted, contradicted),
            (IncidentKind::StateDiverged, diverged),
        ] {
            if let Some(detail) = detail {
                self.incidents.open(kind, detail);
            } else if self.incidents.close(kind) {
                tracing::info!(incident = kind.code(), "the incident is resolved");
            }
        }
        self.noted.notify_one();
    }

    /// Makes the current standing durable.
    pub(super) async fn save_standing(&self) -> io::Result<()> {
        let mut saved = self.saved.lock().await;
        let standing = self.standing();
        if *saved != standing {
            standing.store(&self.disk).await?;
            *saved = standing;
        }
        Ok(())
    }
}
