//! What of Raft's log really got to the disks. The simulated disk reads the records as a sync makes them durable, so
//! the servers' own word is not needed.

use crate::checker::Nanos;
use crate::runtime::Sim;
use crate::world::Who;
use muster::model::{Index, NodeId, codec};
use muster::raft::Vote;
use muster::raft::wal::{HEADER, RECORDS, RecordKind, claim};

/// Something became durable, or failed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskEvent {
    /// When the sync ended.
    pub at: Nanos,
    /// Whose disk it is.
    pub server: Who,
    /// How often that disk had been exchanged.
    pub disk: u32,
    /// The process that asked for the sync.
    pub process: u64,
    /// The inode of the segment.
    pub file: u64,
    /// What it was.
    pub what: OnDisk,
}

/// What a sync did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OnDisk {
    /// The record with this sequence holds the entry of this index and term.
    Entry(u64, Index, u64),
    /// The record with this sequence drops the entries from this index on.
    Truncate(u64, Index),
    /// A vote in this term, for this candidate.
    Vote(u64, NodeId),
    /// It failed.
    FailedSync,
}

/// The records of one write to a segment.
pub fn records(offset: u64, mut bytes: &[u8]) -> Vec<OnDisk> {
    let (mut found, mut next) = (Vec::new(), None);
    // Behind a break in the sequence lies what a segment held before it was used again.
    while let Some((record, length)) = claim(bytes).filter(|(record, _)| offset >= RECORDS && next.is_none_or(|n| n == record.sequence)) {
        let (body, rest) = bytes[HEADER..].split_at(length);
        found.extend(match record.kind {
            RecordKind::Entry => Some(OnDisk::Entry(record.sequence, record.index, record.term)),
            RecordKind::Truncate => Some(OnDisk::Truncate(record.sequence, record.index)),
            RecordKind::Vote => {
                // A committed one names who has won, whomever this server voted for.
                let vote = codec::decode::<Vote<Sim>>("vote", 1, body).ok().filter(|vote| !vote.committed);
                vote.map(|vote| OnDisk::Vote(vote.leader_id.term, vote.leader_id.voted_for))
            }
            RecordKind::Checkpoint | RecordKind::Purge => None,
        });
        (bytes, next) = (rest, Some(record.sequence + 1));
    }
    found
}
