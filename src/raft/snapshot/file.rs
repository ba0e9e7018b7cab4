//! The snapshot file format.
//!
//! ```text
//! magic     8 bytes   "MUSTSNAP"
//! length    u32       of the header (all numbers little-endian)
//! header    bytes     codec frame: last entry, membership
//! state     bytes     sections as `state` writes them
//! checksum  u32       CRC-32 (IEEE) of everything before it
//! ```

use crate::types::Membership;
use crate::types::SnapshotMeta;
use crate::wire::layout::SnapshotHeaderLayout;
use muster_model::codec::{self, CodecError};
use muster_runtime::{DiskFile, Runtime};
use muster_state::State;
use std::io;
use std::ops::Range;

const MAGIC: &[u8; 8] = b"MUSTSNAP";
const VERSION: u8 = 1;
/// Magic, length and checksum.
const MIN_FILE_BYTES: usize = 16;
/// How much of a file is in memory while it is read.
const CHUNK_BYTES: u64 = 1 << 20;

/// Why a snapshot file is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotDamage {
    /// It is truncated, or not a snapshot.
    #[error("it is not a snapshot file, or its end is missing")]
    NotASnapshot,
    /// The checksum does not match.
    #[error("its checksum is {found:08x}, its content's is {computed:08x}")]
    Checksum {
        /// The checksum stored in the file.
        found: u32,
        /// The checksum of its contents.
        computed: u32,
    },
    /// The disk fails to read it.
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    /// It cannot be decoded: another release wrote it, or there is a bug.
    #[error(transparent)]
    Codec(#[from] CodecError),
}

/// Writes the snapshot at the start of `file`, without fsync. Returns its length and checksum.
pub(super) fn write<R: Runtime>(
    file: &impl DiskFile,
    meta: &SnapshotMeta<R>,
    state: &State,
) -> io::Result<(u64, u32)> {
    let mut out = Appender {
        file,
        offset: 0,
        sum: crc32fast::Hasher::new(),
    };
    let header = codec::encode(VERSION, &SnapshotHeaderLayout::of::<R>(meta));
    let mut front = MAGIC.to_vec();
    front.extend((header.len() as u32).to_le_bytes());
    front.extend(header);
    out.append(&front)?;
    for section in state.sections() {
        out.append(&section)?;
    }
    let sum = out.sum.clone().finalize();
    out.append(&sum.to_le_bytes())?;
    Ok((out.offset, sum))
}

/// The size of a snapshot of `state`, without its short header.
pub(crate) fn length_of(state: &State) -> u64 {
    state.sections().map(|section| section.len() as u64).sum()
}

struct Appender<'a, F> {
    file: &'a F,
    offset: u64,
    sum: crc32fast::Hasher,
}

impl<F: DiskFile> Appender<'_, F> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(self.offset, bytes)?;
        self.offset += bytes.len() as u64;
        self.sum.update(bytes);
        Ok(())
    }
}

pub(crate) struct ParsedSnapshot<R: Runtime> {
    pub(crate) meta: SnapshotMeta<R>,
    pub(crate) state: State,
    pub(crate) sum: u32,
}

/// Verifies and decodes the output of [`write`]. Only a chunk of it is in memory at a time.
pub(crate) fn load<R: Runtime>(file: &impl DiskFile) -> Result<ParsedSnapshot<R>, SnapshotDamage> {
    let size = file.size()?;
    parse_with(size, |offset, buffer| file.read_at(offset, buffer))
}

/// The same for a file that has been read whole.
pub(crate) fn parse<R: Runtime>(bytes: &[u8]) -> Result<ParsedSnapshot<R>, SnapshotDamage> {
    parse_with(bytes.len() as u64, |offset, buffer| {
        buffer.copy_from_slice(&bytes[offset as usize..][..buffer.len()]);
        Ok(())
    })
}

fn parse_with<R: Runtime>(
    size: u64,
    read_at: impl Fn(u64, &mut [u8]) -> io::Result<()>,
) -> Result<ParsedSnapshot<R>, SnapshotDamage> {
    if size < MIN_FILE_BYTES as u64 {
        return Err(SnapshotDamage::NotASnapshot);
    }

    let mut front = [0; MAGIC.len() + 4];
    read_at(0, &mut front)?;
    let length = front
        .strip_prefix(MAGIC)
        .ok_or(SnapshotDamage::NotASnapshot)?;
    let length = u32::from_le_bytes(length.try_into().expect("four bytes follow the magic"));

    // First, so that damage is never mistaken for another release's format.
    let sum = check_sum(size, &read_at)?;

    let state_bytes = front.len() as u64 + u64::from(length)..size - 4;
    if state_bytes.start > state_bytes.end {
        return Err(SnapshotDamage::NotASnapshot);
    }
    let mut header = vec![0; length as usize];
    read_at(front.len() as u64, &mut header)?;

    let header: SnapshotHeaderLayout = codec::decode("snapshot header", VERSION, &header)?;
    let meta = header
        .into_meta::<R>()
        .map_err(|error| CodecError::Malformed {
            what: "snapshot header",
            reason: error.to_string(),
        })?;
    let state = State::decode_chunks(chunks(state_bytes, &read_at))?;

    Ok(ParsedSnapshot { meta, state, sum })
}

/// Reads a file from the device and checks its checksum, without decoding it. Returns its length.
pub(super) fn verify(
    file: &impl DiskFile,
    note_progress: &impl Fn(),
) -> Result<u64, SnapshotDamage> {
    let size = file.size()?;
    if size < MIN_FILE_BYTES as u64 {
        return Err(SnapshotDamage::NotASnapshot);
    }

    file.evict(size);
    check_sum(size, &|offset, buffer| {
        note_progress();
        file.read_at(offset, buffer)
    })?;
    Ok(size)
}

/// Returns the checksum at the end of a file of `size` bytes, if it is right.
fn check_sum(
    size: u64,
    read_at: &impl Fn(u64, &mut [u8]) -> io::Result<()>,
) -> Result<u32, SnapshotDamage> {
    let end = size - 4;
    let mut sum = crc32fast::Hasher::new();
    for chunk in chunks(0..end, read_at) {
        sum.update(&chunk?);
    }

    let mut trailer = [0; 4];
    read_at(end, &mut trailer)?;
    let found = u32::from_le_bytes(trailer);
    let computed = sum.finalize();
    if found != computed {
        return Err(SnapshotDamage::Checksum { found, computed });
    }
    Ok(found)
}

fn chunks(
    range: Range<u64>,
    read_at: &impl Fn(u64, &mut [u8]) -> io::Result<()>,
) -> impl Iterator<Item = Result<Vec<u8>, SnapshotDamage>> {
    let end = range.end;
    range.step_by(CHUNK_BYTES as usize).map(move |offset| {
        let mut chunk = vec![0; CHUNK_BYTES.min(end - offset) as usize];
        read_at(offset, &mut chunk)?;
        Ok(chunk)
    })
}

/// The configuration in the header of a file that may be damaged.
pub(super) fn unverified_membership<R: Runtime>(file: &impl DiskFile) -> Option<Membership> {
    let mut length = [0; 4];
    file.read_at(MAGIC.len() as u64, &mut length).ok()?;
    let mut header = vec![0; CHUNK_BYTES.min(u32::from_le_bytes(length).into()) as usize];
    file.read_at(MAGIC.len() as u64 + 4, &mut header).ok()?;

    let header: SnapshotHeaderLayout = codec::decode("snapshot header", VERSION, &header).ok()?;
    Some(
        header
            .into_meta::<R>()
            .ok()?
            .last_membership
            .membership()
            .clone(),
    )
}

#[cfg(test)]
mod tests {
    use super::{SnapshotDamage, parse, write};
    use crate::tests::folder::TestDirectory;
    use crate::types::{LogId, Membership, Server, SnapshotMeta, StoredMembership};
    use bytes::Bytes;
    use muster_model::{Index, Key, NodeId, Timestamp};
    use muster_runtime::tokio::Tokio;
    use muster_runtime::{Disk, DiskFile};
    use muster_state::{Command, Condition, KvCommand, Stamped, State};
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
    use std::collections::{BTreeMap, BTreeSet};

    fn state(keys: u64) -> State {
        let mut state = State::default();
        for index in 1..=keys {
            let key = Key::new(format!("key-{index}").as_bytes());
            let put = KvCommand::Put {
                key,
                value: Bytes::from_static(b"value"),
                flags: 0,
                condition: Condition::Always,
            };
            state.apply(
                index,
                &Stamped {
                    optional: Default::default(),
                    checksum: None,
                    at: Timestamp::from_unix_nanos(1),
                    command: Command::Kv(put),
                },
            );
        }
        state
    }

    fn meta(index: Index) -> SnapshotMeta<Tokio> {
        let voters = BTreeSet::from([NodeId::from(1)]);
        let members = Membership::new(
            vec![voters],
            BTreeMap::from([(NodeId::from(1), Server::default())]),
        )
        .unwrap();
        let id = LogId::<Tokio>::new_term_index(3, index);
        SnapshotMeta::<Tokio> {
            last_log_id: Some(id),
            last_membership: StoredMembership::<Tokio>::new(Some(id), members),
        }
    }

    fn bytes_of(index: Index, state: &State) -> Vec<u8> {
        let folder = TestDirectory::new();
        let disk = folder.disk();
        let file = disk.create("snapshot").unwrap();
        let (length, sum) = write::<Tokio>(&file, &meta(index), state).unwrap();
        let bytes = disk.read("snapshot").unwrap();
        assert_eq!((bytes.len() as u64, file.size().unwrap()), (length, length));
        assert_eq!(sum.to_le_bytes(), bytes[bytes.len() - 4..]);
        bytes
    }

    #[test]
    fn what_was_written_is_read_back() {
        for keys in [0, 1, 20_000] {
            let parsed = parse::<Tokio>(&bytes_of(keys + 7, &state(keys))).unwrap();
            assert_eq!((parsed.meta, parsed.state), (meta(keys + 7), state(keys)));
        }
    }

    #[test]
    fn equal_snapshots_have_equal_bytes() {
        assert_eq!(bytes_of(9, &state(100)), bytes_of(9, &state(100)));
    }

    #[test]
    fn another_file_is_told_from_a_damaged_one() {
        assert!(matches!(
            parse::<Tokio>(b""),
            Err(SnapshotDamage::NotASnapshot)
        ));
        assert!(matches!(
            parse::<Tokio>(b"PNG and so on and so on"),
            Err(SnapshotDamage::NotASnapshot)
        ));
    }

    proptest! {
        #[test]
        fn no_damage_goes_unnoticed(at in any::<proptest::sample::Index>(), flip in 1u8..=255, cut in any::<proptest::sample::Index>()) {
            let whole = bytes_of(50, &state(50));
            let mut flipped = whole.clone();
            flipped[at.index(whole.len())] ^= flip;
            prop_assert!(parse::<Tokio>(&flipped).is_err());
            prop_assert!(parse::<Tokio>(&whole[..cut.index(whole.len())]).is_err());
            prop_assert_eq!(parse::<Tokio>(&whole).unwrap().state, state(50));
        }
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<super::SnapshotHeaderLayout>(
            "snapshot header",
        );
    }
}
