//! The bytes of a restore in progress, without a second copy of its keys.
//!
//! A Raft snapshot holds the pieces as they came, and state hashes cover them, so they must be reproduced exactly. A
//! section of keys is kept as the rows that the staging state shares, and is encoded again when it is needed.

use super::{SnapshotSection, frame};
use crate::kv::Entry;
use bytes::Bytes;
use imbl::Vector;
use muster_model::FormatLevel;
use std::sync::Arc;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct RestoreTranscript {
    sections: Vector<KeptSection>,
    piece_lengths: Vector<usize>,
}

#[derive(Debug, Clone, PartialEq)]
enum KeptSection {
    Verbatim(Bytes),
    Entries(Arc<[Arc<Entry>]>),
}

impl KeptSection {
    fn encode(&self) -> Bytes {
        match self {
            KeptSection::Verbatim(bytes) => bytes.clone(),
            KeptSection::Entries(rows) => {
                frame(FormatLevel::FIRST, &SnapshotSection::Entries(rows.to_vec())).into()
            }
        }
    }
}

impl RestoreTranscript {
    /// Records `section`, which was decoded from `framed`.
    pub(super) fn note_section(&mut self, framed: &[u8], section: &SnapshotSection) {
        let shared = match section {
            SnapshotSection::Entries(rows) => Some(KeptSection::Entries(rows.as_slice().into())),
            _ => None,
        };

        // The decoder also accepts encodings that this release would not write.
        let kept = shared
            .filter(|shared| shared.encode() == framed)
            .unwrap_or_else(|| KeptSection::Verbatim(Bytes::copy_from_slice(framed)));
        self.sections.push_back(kept);
    }

    pub(super) fn note_piece(&mut self, length: usize) {
        self.piece_lengths.push_back(length);
    }

    /// The pieces so far. `rest` is the incomplete section at their end.
    pub(super) fn pieces<'a>(&'a self, rest: &'a [u8]) -> impl Iterator<Item = Bytes> + 'a {
        let last = std::iter::once_with(|| Bytes::copy_from_slice(rest));
        let mut sections = self.sections.iter().map(KeptSection::encode).chain(last);
        let mut unread = Bytes::new();

        self.piece_lengths.iter().map(move |&length| {
            let mut piece = Vec::with_capacity(length);
            while piece.len() < length {
                if unread.is_empty() {
                    unread = sections.next().expect("every byte of a piece is kept");
                }
                let wanted = unread.len().min(length - piece.len());
                piece.extend_from_slice(&unread.split_to(wanted));
            }
            piece.into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Entry, FormatLevel, KeptSection, RestoreTranscript, SnapshotSection, frame};

    #[test]
    fn keys_are_shared_unless_their_encoding_would_differ() {
        let entry = Arc::new(Entry {
            key: "a".into(),
            value: [7; 300].into(),
            flags: 0,
            hold: None,
            create_index: 1,
            modify_index: 2,
        });
        let section = SnapshotSection::Entries(vec![entry.clone()]);
        let usual = frame(FormatLevel::NEWEST, &section);
        let mut unusual = usual.clone();
        unusual[4] += 1;

        let mut transcript = RestoreTranscript::default();
        for framed in [&usual, &unusual] {
            transcript.note_section(framed, &section);
            transcript.note_piece(framed.len());
        }

        let KeptSection::Entries(rows) = &transcript.sections[0] else {
            panic!("the values are kept twice");
        };
        assert!(Arc::ptr_eq(&rows[0], &entry));
        assert!(transcript.pieces(&[]).eq([usual, unusual]));
    }
}
