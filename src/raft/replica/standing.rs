//! What a server must remember of itself after a restart: its faults and its history.

use crate::integrity::LogPoint;
use muster_model::{Index, RaftHistory, codec};
use muster_runtime::{Disk, checked_file, is_media_error, replace_file};
use serde::{Deserialize, Serialize};
use std::io;

/// In the Raft directory. It exists only while something is wrong.
pub(super) const FILE: &str = "standing";
const VERSION: u8 = 1;

/// In the Raft directory. It exists only after a recovery.
const HISTORY_FILE: &str = "history";

/// What a server knows to be wrong with itself. The default is a server in good standing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaStanding {
    /// It has lost acknowledged entries up to this one. An index of [`Index::MAX`] stands for an unknown one.
    pub lost: Option<LogPoint>,
    /// It has committed this entry, and a later leader lacks it.
    pub contradicted: Option<LogPoint>,
    /// Its state differed from the majority's at this index.
    pub diverged: Option<Index>,
}

impl ReplicaStanding {
    pub(crate) fn is_quarantined(&self) -> bool {
        self.contradicted.is_some() || self.diverged.is_some()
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

/// The history of a server whose vote is in `epoch`. The file is written first, so it may be ahead of the vote.
///
/// If the file is damaged, the server learns the IDs again from its leader.
pub(crate) fn load_history(disk: &impl Disk, epoch: u64) -> RaftHistory {
    checked_file::read_or_default::<RaftHistory>(disk, HISTORY_FILE).at(epoch)
}

pub(crate) async fn store_history(disk: &impl Disk, history: &RaftHistory) -> io::Result<()> {
    checked_file::write(disk, HISTORY_FILE, history).await
}
