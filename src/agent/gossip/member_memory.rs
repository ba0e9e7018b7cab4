//! The format of the member file (Serf's snapshot). With it a restarted agent rejoins its pool, at a higher
//! incarnation.
//!
//! The file is a list of records, each with length and checksum. Only its tail can be torn, and everything after a bad
//! record is ignored. Losing the last few members is harmless, because any member leads to the rest.

use muster_model::{NodeName, codec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The version of the record format.
const VERSION: u8 = 1;

/// A record's header: length and CRC-32 of its body, little-endian.
const HEADER: usize = 8;

/// The largest valid record body: a name and an address, with margin.
const MAX_FILE_BYTES: usize = 4096;

/// One record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MemberFileLine {
    /// A member and its last address.
    Member { name: NodeName, addr: SocketAddr },
    /// The member left or was reaped.
    Gone { name: NodeName },
    /// Our own incarnation.
    Incarnation(u64),
    /// We left gracefully.
    Left,
}

/// The state that results from all records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MemberFile {
    pub members: BTreeMap<NodeName, SocketAddr>,
    pub incarnation: Option<u64>,
    pub left: Option<LeftInOrder>,
}

/// Marks a graceful leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LeftInOrder;

impl MemberFile {
    /// Replays the records up to the end or the first torn one.
    pub fn read(mut bytes: &[u8]) -> MemberFile {
        let mut memory = MemberFile::default();
        while let Some((record, rest)) = take(bytes) {
            memory.apply(record);
            bytes = rest;
        }
        if !bytes.is_empty() {
            tracing::warn!(
                bytes = bytes.len(),
                "the end of the gossip snapshot is torn and ignored"
            );
        }
        memory
    }

    pub fn apply(&mut self, record: MemberFileLine) {
        match record {
            MemberFileLine::Member { name, addr } => drop(self.members.insert(name, addr)),
            MemberFileLine::Gone { name } => drop(self.members.remove(&name)),
            MemberFileLine::Incarnation(incarnation) => self.incarnation = Some(incarnation),
            MemberFileLine::Left => self.left = Some(LeftInOrder),
        }
    }

    /// The shortest list of records with the same state.
    pub fn records(&self) -> Vec<MemberFileLine> {
        let members = self
            .members
            .iter()
            .map(|(name, addr)| MemberFileLine::Member {
                name: name.clone(),
                addr: *addr,
            });
        let rest = self
            .incarnation
            .map(MemberFileLine::Incarnation)
            .into_iter()
            .chain(self.left.map(|LeftInOrder| MemberFileLine::Left));
        members.chain(rest).collect()
    }
}

/// Encodes `records`.
pub(super) fn write(records: &[MemberFileLine]) -> Vec<u8> {
    let mut out = Vec::new();
    for record in records {
        let body = codec::encode(VERSION, record);
        out.extend_from_slice(&(body.len() as u32).to_le_bytes());
        out.extend_from_slice(&crc32fast::hash(&body).to_le_bytes());
        out.extend_from_slice(&body);
    }
    out
}

fn take(bytes: &[u8]) -> Option<(MemberFileLine, &[u8])> {
    let (header, rest) = bytes.split_first_chunk::<HEADER>()?;
    let [a, b, c, d, e, f, g, h] = *header;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    let body = rest.get(..length).filter(|_| length <= MAX_FILE_BYTES)?;
    if crc32fast::hash(body) != u32::from_le_bytes([e, f, g, h]) {
        return None;
    }
    Some((
        codec::decode("gossip snapshot record", VERSION, body).ok()?,
        &rest[length..],
    ))
}

#[cfg(test)]
mod tests {
    use super::{LeftInOrder, MemberFile, MemberFileLine, write};
    use muster_model::NodeName;

    fn member(n: u16) -> MemberFileLine {
        MemberFileLine::Member {
            name: NodeName::parse(&format!("n{n}")).unwrap(),
            addr: ([127, 0, 0, 1], n).into(),
        }
    }

    fn gone(n: u16) -> MemberFileLine {
        MemberFileLine::Gone {
            name: NodeName::parse(&format!("n{n}")).unwrap(),
        }
    }

    #[test]
    fn what_was_written_is_read() {
        let memory = MemberFile::read(&write(&[
            member(1),
            member(2),
            gone(1),
            MemberFileLine::Incarnation(7),
            MemberFileLine::Left,
        ]));
        assert_eq!(memory.members.len(), 1);
        assert_eq!(
            (memory.incarnation, memory.left),
            (Some(7), Some(LeftInOrder))
        );
        assert_eq!(MemberFile::read(&write(&memory.records())), memory);
    }

    #[test]
    fn a_torn_end_loses_only_what_is_torn() {
        let bytes = write(&[member(1), member(2), member(3)]);
        let two = write(&[member(1), member(2)]).len();
        for cut in two..bytes.len() {
            assert_eq!(
                MemberFile::read(&bytes[..cut]).members.len(),
                2,
                "cut at {cut}"
            );
        }
        let mut flipped = bytes.clone();
        flipped[two + 12] ^= 1;
        assert_eq!(MemberFile::read(&flipped).members.len(), 2);
        assert_eq!(MemberFile::read(&[0xff; 64]), MemberFile::default());
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<MemberFileLine>(
            "gossip snapshot record",
        );
    }
}
