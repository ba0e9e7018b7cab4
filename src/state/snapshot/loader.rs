//! Incremental snapshot decoder, fed with pieces of any size.

use super::transcript::RestoreTranscript;
use super::{SnapshotSection, VERSION, WHAT, malformed};
use crate::State;
use bytes::Bytes;
use muster_model::codec::{self, CodecError};
use std::sync::Arc;

/// A section that declares a larger size is rejected.
const MAX_SECTION_BYTES: usize = 256 << 20;

/// The source of the bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotOrigin {
    /// This cluster's own snapshot. Its instances are indexed by name at the end, which is fastest.
    Own,
    /// An archive, which may hold only tables and no cluster-specific state. It is indexed row by row, because a
    /// restore must not stall the log with one long step.
    Archive,
}

/// A partially loaded state.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Loader {
    origin: SnapshotOrigin,
    state: State,
    /// An incomplete section. Shared between clones, since views are taken during a load.
    rest: Arc<Vec<u8>>,
    read: u64,
    ended: bool,
    transcript: Option<RestoreTranscript>,
}

impl Loader {
    /// An empty loader.
    pub(crate) fn new(origin: SnapshotOrigin) -> Loader {
        Loader {
            origin,
            state: State::default(),
            rest: Arc::default(),
            read: 0,
            ended: false,
            transcript: None,
        }
    }

    /// An empty loader of an archive, which can reproduce its [pieces](Self::pieces).
    pub(crate) fn of_restore() -> Loader {
        Loader {
            transcript: Some(RestoreTranscript::default()),
            ..Loader::new(SnapshotOrigin::Archive)
        }
    }

    /// What the loader [of a restore](Self::of_restore) has taken, if that has never failed.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = Bytes> + '_ {
        self.transcript.iter().flat_map(|it| it.pieces(&self.rest))
    }

    /// Feeds the next bytes, which may end anywhere.
    pub(crate) fn take(&mut self, bytes: &[u8]) -> Result<(), CodecError> {
        if let Some(transcript) = &mut self.transcript {
            transcript.note_piece(bytes.len());
        }

        if self.rest.is_empty() {
            let consumed = self.consume(bytes)?;
            self.rest = Arc::new(bytes[consumed..].to_vec());
            return Ok(());
        }
        let mut rest = std::mem::take(&mut self.rest);
        let joined = Arc::make_mut(&mut rest);
        joined.extend_from_slice(bytes);
        let consumed = self.consume(joined)?;
        joined.drain(..consumed);
        self.rest = rest;
        Ok(())
    }

    /// Loads the complete sections at the start of `bytes`, and returns their length.
    pub(crate) fn consume(&mut self, bytes: &[u8]) -> Result<usize, CodecError> {
        let mut consumed = 0;
        while let Some(body) = body(&bytes[consumed..])? {
            if self.ended {
                return Err(malformed("something follows the end"));
            }

            let section = codec::decode_compact(WHAT, VERSION, body)?;
            if let Some(transcript) = &mut self.transcript {
                transcript.note_section(&bytes[consumed..][..4 + body.len()], &section);
            }

            match section {
                SnapshotSection::End { sections } if sections == self.read => self.ended = true,
                SnapshotSection::End { .. } => {
                    return Err(malformed("sections are missing or too many"));
                }
                SnapshotSection::Lineage(_)
                | SnapshotSection::Restoring(..)
                | SnapshotSection::Piece(_)
                | SnapshotSection::Format(_)
                | SnapshotSection::CheckHistories(_)
                | SnapshotSection::TreeTombstones(_)
                | SnapshotSection::Identity(..)
                | SnapshotSection::Migration(_)
                | SnapshotSection::WebLogins(_)
                | SnapshotSection::Cluster(_)
                | SnapshotSection::AclReplication(_)
                | SnapshotSection::Journal(_)
                | SnapshotSection::AuthoredJournal(_)
                    if self.origin == SnapshotOrigin::Archive =>
                {
                    return Err(malformed("a snapshot file holds no history of its cluster"));
                }
                section => self.state.add(section, self.origin)?,
            }
            self.read += 1;
            consumed += 4 + body.len();
        }
        Ok(consumed)
    }

    /// Returns the state, or fails if it is incomplete.
    pub(crate) fn finish(self) -> Result<State, CodecError> {
        let Loader {
            origin,
            mut state,
            rest,
            ended,
            ..
        } = self;
        match ended && rest.is_empty() && state.is_whole() {
            true => {
                if origin == SnapshotOrigin::Own {
                    state.services.index_by_name(&state.checks);
                }
                state.kv.history.begin_at(state.last_change());
                Ok(state)
            }
            false => Err(malformed("cut off, or sections are missing")),
        }
    }
}

/// The body of the section at the start of `bytes`, if it is complete.
pub(super) fn body(bytes: &[u8]) -> Result<Option<&[u8]>, CodecError> {
    let Some((length, rest)) = bytes.split_first_chunk::<4>() else {
        return Ok(None);
    };
    let length = u32::from_le_bytes(*length) as usize;
    if length > MAX_SECTION_BYTES {
        return Err(malformed("a section claims more bytes than any has"));
    }
    Ok(rest.get(..length))
}

#[cfg(test)]
mod tests {
    use super::{Loader, SnapshotOrigin};
    use crate::arbitrary::a_command;
    use crate::{Stamped, State};
    use muster_model::Timestamp;
    use proptest::prelude::{ProptestConfig, prop_assert, prop_assert_eq, proptest};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn a_state_reads_back_however_its_bytes_are_cut(commands in proptest::collection::vec(a_command(), 0..40), size in 1usize..300) {
            let mut state = State::default();
            for (index, command) in (1..).zip(commands) {
                state.apply(index, &Stamped { optional: Default::default(), checksum: None, at: Timestamp::from_unix_nanos(index), command });
            }
            let bytes: Vec<u8> = state.archived().flatten().collect();
            let mut loader = Loader::of_restore();
            for (at, piece) in bytes.chunks(size).enumerate() {
                prop_assert!(loader.clone().finish().is_err(), "before piece {at}");
                loader.take(piece).unwrap();
                prop_assert!(loader.pieces().eq(bytes.chunks(size).take(at + 1)), "after piece {at}");
            }
            prop_assert_eq!(loader.finish().unwrap(), State { web_logins: Default::default(), ..state });
        }
    }

    #[test]
    fn what_follows_the_end_and_a_huge_section_are_refused() {
        let bytes: Vec<u8> = State::default().archived().flatten().collect();
        let mut loader = Loader::new(SnapshotOrigin::Archive);
        loader.take(&bytes).unwrap();
        assert!(loader.take(&bytes).is_err());
        assert!(
            Loader::new(SnapshotOrigin::Archive)
                .take(&u32::MAX.to_le_bytes())
                .is_err()
        );
    }
}
