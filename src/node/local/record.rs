//! On-disk format of registrations, one per file: a version byte and bincode ([`muster_model::codec`]), then a CRC-32
//! of both.

use super::effects::{FileChange, RecordFile, RecordFolder};
use super::view::Embedding;
use muster_model::codec::{self, CodecError};
use muster_model::{CheckDefinition, CheckStatus, ServiceSpec, Timestamp};
use serde::{Deserialize, Serialize};

/// The newest version written and read here.
const VERSION: u8 = 1;

/// The record's name in error messages.
const WHAT: &str = "registration";

/// One file's content.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum StoredRecord {
    /// A service that was registered over HTTP.
    Service {
        /// The service without its checks, which have their own records.
        spec: ServiceSpec,
        /// The ACL token for syncing it to the catalog.
        token: String,
    },
    /// A check registered over HTTP, embedded or standalone, or a maintenance check.
    Check {
        /// The check's definition.
        definition: CheckDefinition,
        /// How the check was registered.
        embedding: Embedding,
    },
    /// A check's last known state.
    State(CheckState),
    /// When the agent was last running.
    Life(SignOfLife),
    /// A tag check registered over HTTP.
    TagCheck {
        /// The check's definition, without its tag.
        definition: CheckDefinition,
        /// How the check was registered.
        embedding: Embedding,
        /// The tag that it grants.
        tag: String,
    },
}

/// A timestamp at which the agent was running and all check states on disk were valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignOfLife {
    /// When the record was written.
    pub at: Timestamp,
    /// Whether the agent was running or shutting down.
    pub sign: LifeSign,
}

/// The agent's state when it wrote its last [`SignOfLife`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LifeSign {
    /// Running: later heartbeats may not have been persisted.
    Alive,
    /// Graceful shutdown: the persisted states are exact.
    Rests,
}

/// File name of [`StoredRecord::Life`]. It cannot collide with the others, which are hexadecimal.
const LIFE: &str = "life";

/// The persisted state of a check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckState {
    /// The check's id.
    pub check: String,
    /// The last status.
    pub status: CheckStatus,
    /// The last output.
    pub output: String,
    /// When the state was last known to be valid.
    pub at: Timestamp,
}

/// Why a file is not a valid record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// Truncated, or the checksum does not match.
    #[error("{WHAT}: damaged: the checksum does not fit")]
    Damaged,
    /// Written by a newer release, or otherwise undecodable.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The record belongs in another file.
    #[error("{WHAT}: the file {0:?} holds the record of another file")]
    Misplaced(RecordFile),
}

impl StoredRecord {
    /// The record of a check of either kind.
    pub(super) fn of_check(definition: &CheckDefinition, embedding: Embedding) -> StoredRecord {
        let mut definition = definition.clone();

        match definition.grants_tag.take() {
            Some(tag) => StoredRecord::TagCheck {
                definition,
                embedding,
                tag,
            },
            None => StoredRecord::Check {
                definition,
                embedding,
            },
        }
    }

    /// The file that stores this record.
    pub fn file(&self) -> RecordFile {
        match self {
            StoredRecord::Service { spec, .. } => RecordFile::of(RecordFolder::Services, &spec.id),
            StoredRecord::Check { definition, .. } => {
                RecordFile::of(RecordFolder::Checks, &definition.id)
            }
            StoredRecord::TagCheck { definition, .. } => {
                RecordFile::of(RecordFolder::TagChecks, &definition.id)
            }
            StoredRecord::State(state) => RecordFile::of(RecordFolder::States, &state.check),
            StoredRecord::Life(_) => RecordFile {
                folder: RecordFolder::States,
                name: LIFE.to_owned(),
            },
        }
    }

    /// The change that writes it.
    pub(super) fn write(&self) -> FileChange {
        FileChange::Write {
            file: self.file(),
            bytes: self.encode(),
        }
    }

    /// Encodes the record with its checksum.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = codec::encode(VERSION, self);
        let sum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Decodes a file's content. Rejects anything that [`StoredRecord::encode`] did not write for that file.
    pub fn decode(file: &RecordFile, bytes: &[u8]) -> Result<StoredRecord, RecordError> {
        let (body, sum) = bytes.split_last_chunk::<4>().ok_or(RecordError::Damaged)?;
        if crc32fast::hash(body) != u32::from_le_bytes(*sum) {
            return Err(RecordError::Damaged);
        }
        let record: StoredRecord = codec::decode(WHAT, VERSION, body)?;
        if record.file() == *file {
            Ok(record)
        } else {
            Err(RecordError::Misplaced(file.clone()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CheckState, LifeSign, RecordError, SignOfLife, StoredRecord};
    use crate::local::effects::{RecordFile, RecordFolder};
    use muster_model::{CheckStatus, Timestamp};
    use proptest::prelude::{any, proptest};

    fn state() -> StoredRecord {
        let at = Timestamp::from_unix_nanos(7);
        StoredRecord::State(CheckState {
            check: "web".to_owned(),
            status: CheckStatus::Warning,
            output: "hm".to_owned(),
            at,
        })
    }

    #[test]
    fn what_was_written_is_read() {
        let life = StoredRecord::Life(SignOfLife {
            at: Timestamp::from_unix_nanos(8),
            sign: LifeSign::Rests,
        });
        for record in [state(), life] {
            assert_eq!(
                StoredRecord::decode(&record.file(), &record.encode()),
                Ok(record)
            );
        }
    }

    #[test]
    fn every_damaged_bit_and_every_cut_is_refused() {
        let (file, bytes) = (state().file(), state().encode());
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(StoredRecord::decode(&file, &damaged).is_err(), "bit {bit}");
        }
        for length in 0..bytes.len() {
            assert!(
                StoredRecord::decode(&file, &bytes[..length]).is_err(),
                "cut to {length}"
            );
        }
    }

    #[test]
    fn a_record_in_another_file_is_refused() {
        let other = RecordFile::of(RecordFolder::States, "db");
        assert_eq!(
            StoredRecord::decode(&other, &state().encode()),
            Err(RecordError::Misplaced(other))
        );
    }

    proptest! {
        #[test]
        fn no_file_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut summed = bytes.clone();
            summed.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
            assert!(StoredRecord::decode(&state().file(), &bytes).is_err());
            let _ = StoredRecord::decode(&state().file(), &summed);
        }
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<StoredRecord>("registration");
    }
}
