//! Decodes Raft's log records as a sync makes them durable, so that invariants need not trust the servers.

use crate::runtime::Sim;
use muster_model::codec;
use muster_raft::Vote;
use muster_raft::wal::{HEADER, RECORDS, RecordKind, claim};
use sim_record::observation::OnDisk;

/// The records of one write to a segment.
pub fn records(offset: u64, mut bytes: &[u8]) -> Vec<OnDisk> {
    let (mut found, mut next) = (Vec::new(), None);
    // After a break in the sequence come old records of a recycled segment.
    while let Some((record, length)) = claim(bytes)
        .filter(|(record, _)| offset >= RECORDS && next.is_none_or(|n| n == record.sequence))
    {
        let (body, rest) = bytes[HEADER..].split_at(length);
        found.extend(match record.kind {
            RecordKind::Entry => Some(OnDisk::Entry(record.sequence, record.index, record.term)),
            RecordKind::Truncate => Some(OnDisk::Truncate(record.sequence, record.index)),
            RecordKind::Vote => {
                // A committed vote names the winner, not this server's choice.
                let vote = codec::decode::<Vote<Sim>>("vote", 1, body)
                    .ok()
                    .filter(|vote| !vote.committed);
                vote.map(|vote| OnDisk::Vote(vote.leader_id.term, vote.leader_id.voted_for))
            }
            RecordKind::Checkpoint | RecordKind::Purge => None,
        });
        (bytes, next) = (rest, Some(record.sequence + 1));
    }
    found
}
