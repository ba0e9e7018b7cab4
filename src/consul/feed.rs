//! Imports a snapshot while it is downloaded, so that the download is never in memory as a whole.

use super::import::{ConsulSnapshot, KeyImport, PIECE, RecordStream};
use muster_state::archive::{ArchiveError, ArchiveReader};
use std::collections::VecDeque;

/// The reader takes an empty input for the end of the file. So it runs only while it has more than a piece can need.
const LOOKAHEAD: usize = 2 * PIECE;

/// Converts one of Consul's snapshots while its bytes arrive.
pub struct SnapshotFeed {
    /// What has arrived before there is a reader.
    head: VecDeque<u8>,
    reader: Option<ArchiveReader<VecDeque<u8>>>,
    records: RecordStream,
}

impl SnapshotFeed {
    /// A feed that has no bytes yet.
    pub fn new(keys: KeyImport) -> SnapshotFeed {
        SnapshotFeed {
            head: VecDeque::new(),
            reader: None,
            records: RecordStream::new(keys),
        }
    }

    /// Takes the next bytes of the file. One in Muster's own format is kept until the end.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        let reader = match &mut self.reader {
            Some(reader) => {
                reader.input_mut().extend(bytes);
                reader
            }
            None => {
                self.head.extend(bytes);
                if self.head.len() < LOOKAHEAD {
                    return Ok(());
                }
                let opened = ArchiveReader::open(std::mem::take(&mut self.head))?;
                self.reader.insert(opened)
            }
        };

        while reader.meta().is_consul() && reader.input_mut().len() >= LOOKAHEAD {
            let too_long = || ArchiveError::Shape("it goes on after its end".to_owned());
            self.records
                .take(&reader.piece(PIECE)?.ok_or_else(too_long)?);
        }
        Ok(())
    }

    /// The snapshot, after its last byte.
    pub fn finish(self) -> Result<ConsulSnapshot, ArchiveError> {
        let reader = match self.reader {
            Some(reader) => reader,
            None => ArchiveReader::open(self.head)?,
        };
        self.records.finish(reader)
    }
}
