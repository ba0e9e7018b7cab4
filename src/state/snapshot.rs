//! Snapshot encoding: the whole state in sections of bounded size, so that writing and reading both stream.
//!
//! A section is a length (4 bytes, little-endian) and a `model::codec` frame. Rows are in key order, so equal states
//! encode identically; rows out of order are rejected. The last section holds the section count, which detects
//! truncation. Corruption is left to the file's checksum.

mod catalog;
mod from_rows;
mod loader;
mod sessions;
pub(super) mod tally;
mod transcript;

pub(super) use from_rows::encode_rows;
pub(super) use loader::{Loader, SnapshotOrigin};

use super::State;
use super::acl::{AclSection, ReplicationSection};
use super::autopilot::AutopilotRow;
use super::checks::StoredHistory;
use super::coordinates::Located;
use super::identity::IdentityRow;
use super::journal::{JournalAuthor, JournalEntry};
use super::kv::{Entry, TreeTombstone};
use super::migration::Migration;
use super::nodes::fold;
use super::queries::section::{self as queries, QuerySection};
use super::restore::{Lineage, RestoreInProgress};
use super::web_logins::WebLogin;
use bytes::Bytes;
use catalog::CatalogSection;
use muster_model::codec::{self, CodecError};
use muster_model::simulation::announced_format;
use muster_model::simulation::is_at_bound;
use muster_model::{FormatLevel, Index, Key, Timestamp, octets};
use serde::{Deserialize, Serialize};
use sessions::SessionSection;
use std::sync::Arc;

const WHAT: &str = "state snapshot";
/// The newest section version. Each section is written in the version given by [`SnapshotSection::needs`].
const VERSION: u8 = FormatLevel::NEWEST.version();
/// Target size of a section. It can be exceeded by one row, usually at most a 512 KiB value.
const SECTION_BYTES: usize = 256 * 1024;
/// Estimated overhead of a row, in addition to its key and value.
const ROW_BYTES: usize = 64;

/// A batch of rows of one table. New variants go at the end. Catalog rows are stored as registered and re-interned on
/// load.
#[derive(Serialize, Deserialize)]
enum SnapshotSection {
    Entries(Vec<Arc<Entry>>),
    TombstoneBatches(Vec<(Index, Timestamp, Vec<Key>)>),
    Autopilot(AutopilotRow),
    Catalog(CatalogSection),
    Marks {
        kv: Index,
        kv_reaped: Index,
    },
    End {
        sections: u64,
    },
    Sessions(SessionSection),
    Coordinates(Vec<Arc<Located>>),
    CoordinateMark(Index),
    Lineage(Lineage),
    /// A restore in progress: ID, total size and time of the last step. Its pieces follow.
    Restoring(u128, u64, Timestamp),
    Piece(#[serde(with = "octets")] Bytes),
    Queries(QuerySection),
    /// The active format level; comes first. If absent, the first level applies.
    Format(FormatLevel),
    Acl(AclSection),
    /// Not in archives, which an older release could otherwise never restore.
    CheckHistories(Vec<StoredHistory>),
    /// Not in archives either: a restore raises every index, so they need no tombstones.
    TreeTombstones(Arc<Vec<TreeTombstone>>),
    /// This and the next variant describe the cluster and not its data, so archives omit them.
    Cluster(u64),
    AclReplication(ReplicationSection),
    /// Rows of the identity table, with its indexes. Not in archives.
    Identity(Vec<IdentityRow>, (Index, Index)),
    /// Not in archives.
    Migration(Arc<Migration>),
    /// Not in archives, whose restore would revive logins that have ended.
    WebLogins(Vec<Arc<WebLogin>>),
    /// Not in archives.
    Journal(Vec<Arc<JournalEntry>>),
    /// In place of `Journal` from level 6 on.
    AuthoredJournal(Vec<(Arc<JournalEntry>, Option<JournalAuthor>)>),
}

impl SnapshotSection {
    /// The format level required to decode this section. A section may be written only while its level is active. An
    /// archive declares its level, and a cluster below that rejects it.
    fn needs(&self) -> FormatLevel {
        match self {
            SnapshotSection::Entries(_)
            | SnapshotSection::TombstoneBatches(_)
            | SnapshotSection::Autopilot(_)
            | SnapshotSection::Marks { .. }
            | SnapshotSection::End { .. }
            | SnapshotSection::Sessions(_)
            | SnapshotSection::Coordinates(_)
            | SnapshotSection::CoordinateMark(_)
            | SnapshotSection::Lineage(_)
            | SnapshotSection::Restoring(..)
            | SnapshotSection::Piece(_) => FormatLevel::FIRST,
            SnapshotSection::Catalog(section) => section.needs(),
            SnapshotSection::Queries(section) => section.needs(),
            SnapshotSection::Format(level) => *level,
            SnapshotSection::Acl(section) => section.needs(),
            SnapshotSection::CheckHistories(_) => FormatLevel::ACL,
            SnapshotSection::Identity(rows, _) => rows
                .iter()
                .map(IdentityRow::needs)
                .fold(FormatLevel::IDENTITY, FormatLevel::max),
            SnapshotSection::Migration(_) => FormatLevel::IDENTITY,
            SnapshotSection::WebLogins(_) => FormatLevel::WEB_LOGINS,
            SnapshotSection::TreeTombstones(_) => FormatLevel::SLICED_DELETES,
            SnapshotSection::Journal(entries) => entries
                .iter()
                .map(|entry| entry.event.needs())
                .fold(FormatLevel::JOURNAL, FormatLevel::max),
            SnapshotSection::AuthoredJournal(_) => FormatLevel::AUTHORED_JOURNAL,
            SnapshotSection::Cluster(_) | SnapshotSection::AclReplication(_) => {
                FormatLevel::FEDERATION
            }
        }
    }
}

impl State {
    /// Encodes the whole state. Equal states give equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for section in self.sections() {
            out.extend_from_slice(&section);
        }
        out
    }

    /// The same encoding, produced lazily in pieces of bounded size.
    pub fn sections(&self) -> impl Iterator<Item = Vec<u8>> + '_ {
        let lineage = (self.lineage != Lineage::default())
            .then(|| SnapshotSection::Lineage(self.lineage.clone()));
        let begun = self
            .restoring
            .iter()
            .map(|on| SnapshotSection::Restoring(on.restore, on.bytes, on.at));
        let pieces = self
            .restoring
            .iter()
            .flat_map(|on| on.pieces().map(SnapshotSection::Piece));
        let format =
            (self.format > FormatLevel::FIRST).then_some(SnapshotSection::Format(self.format));
        let histories = self
            .histories
            .sections()
            .map(SnapshotSection::CheckHistories);
        let trees = (!self.kv.tree_tombstones.is_empty())
            .then(|| SnapshotSection::TreeTombstones(self.kv.tree_tombstones.clone()));
        let federation = self
            .acl
            .replication_sections()
            .map(SnapshotSection::AclReplication)
            .chain(self.cluster.map(SnapshotSection::Cluster));
        let journal = batches(self.journal.entries().cloned(), |_| {
            size_of::<JournalEntry>()
        });
        let journal = journal.map(|entries| {
            if self.format < FormatLevel::AUTHORED_JOURNAL {
                return SnapshotSection::Journal(entries);
            }
            let authored = entries
                .into_iter()
                .map(|it| (it.clone(), it.author.clone()));
            SnapshotSection::AuthoredJournal(authored.collect())
        });
        let identity = batches(self.identity.rows(), |_| size_of::<IdentityRow>());
        // The empty batch carries the indexes of a table without rows.
        let identity = identity
            .chain((self.identity.marks.0 > 0).then(Vec::new))
            .map(|rows| SnapshotSection::Identity(rows, self.identity.marks));
        let logins = batches(self.web_logins.rows.values().cloned(), |login| {
            size_of::<WebLogin>() + login.sealed.len()
        });
        framed(
            self.format,
            format
                .into_iter()
                .chain(self.tables())
                .chain(trees)
                .chain(federation)
                .chain(identity)
                .chain(self.migration.clone().map(SnapshotSection::Migration))
                .chain(logins.map(SnapshotSection::WebLogins))
                .chain(histories)
                .chain(journal)
                .chain(lineage)
                .chain(begun)
                .chain(pieces),
        )
    }

    /// The encoding for an archive: only the tables, without cluster-specific state.
    pub fn archived(&self) -> impl Iterator<Item = Vec<u8>> + '_ {
        framed(self.format, self.tables())
    }

    /// What a replay needs besides the archive of this state. It has none of the secrets that archives omit.
    pub(super) fn replay_context(&self) -> Vec<u8> {
        let migration = self.migration.as_deref().map(|migration| Migration {
            source: Default::default(),
            ..migration.clone()
        });
        let trees = Some(self.kv.tree_tombstones.clone()).filter(|trees| !trees.is_empty());

        let sections = [
            Some(SnapshotSection::Format(self.format)),
            Some(SnapshotSection::Lineage(self.lineage.clone())),
            trees.map(SnapshotSection::TreeTombstones),
            self.cluster.map(SnapshotSection::Cluster),
            migration.map(|it| SnapshotSection::Migration(Arc::new(it))),
        ];
        let replication = self
            .acl
            .replication_sections()
            .map(SnapshotSection::AclReplication);

        let sections = sections.into_iter().flatten().chain(replication);
        sections
            .flat_map(|section| frame(self.format, &section))
            .collect()
    }

    /// Adds what [`State::replay_context`] wrote to the state of an archive.
    pub(super) fn add_replay_context(&mut self, mut bytes: &[u8]) -> Result<(), CodecError> {
        while !bytes.is_empty() {
            let body = loader::body(bytes)?.ok_or_else(|| malformed("cut off"))?;
            self.add(
                codec::decode_compact(WHAT, VERSION, body)?,
                SnapshotOrigin::Archive,
            )?;
            bytes = &bytes[4 + body.len()..];
        }
        Ok(())
    }

    fn tables(&self) -> impl Iterator<Item = SnapshotSection> + '_ {
        let entries = batches(self.kv.entries.values().cloned(), |entry| {
            entry.key.len() + entry.value.len()
        })
        .map(SnapshotSection::Entries);
        let tombstone_batches = self
            .kv
            .tombstone_batches
            .iter()
            .map(|(index, burial)| (*index, burial.at, burial.keys.to_vec()));
        let tombstone_batches = batches(tombstone_batches, |(_, _, keys)| {
            keys.iter().map(|key| key.len() + ROW_BYTES).sum()
        })
        .map(SnapshotSection::TombstoneBatches);
        let autopilot = self.autopilot.row.clone().map(SnapshotSection::Autopilot);
        let catalog = catalog::sections(self).map(SnapshotSection::Catalog);
        let coordinates = batches(self.coordinates.rows.values().cloned(), |row| {
            row.node.as_str().len() + size_of::<Located>()
        });
        let coordinates = coordinates
            .map(SnapshotSection::Coordinates)
            .chain([SnapshotSection::CoordinateMark(self.coordinates.index)]);
        let marks = SnapshotSection::Marks {
            kv: self.kv.index,
            kv_reaped: self.kv.reaped,
        };
        let sessions = sessions::sections(self).map(SnapshotSection::Sessions);
        let queries = queries::sections(&self.queries).map(SnapshotSection::Queries);
        let acl = self.acl.sections().map(SnapshotSection::Acl);
        entries
            .chain(tombstone_batches)
            .chain(autopilot)
            .chain(catalog)
            .chain(sessions)
            .chain(queries)
            .chain(acl)
            .chain(coordinates)
            .chain([marks])
    }

    /// Reads what [`State::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<State, CodecError> {
        let mut loader = Loader::new(SnapshotOrigin::Own);
        match loader.consume(bytes)? == bytes.len() {
            true => loader.finish(),
            false => Err(malformed("cut off, or something follows the end")),
        }
    }

    /// The same from consecutive chunks, so that the whole encoding is never in memory beside the state.
    pub fn decode_chunks<E: From<CodecError>>(
        chunks: impl Iterator<Item = Result<Vec<u8>, E>>,
    ) -> Result<State, E> {
        let mut loader = Loader::new(SnapshotOrigin::Own);
        for chunk in chunks {
            loader.take(&chunk?)?;
        }
        Ok(loader.finish()?)
    }

    fn add(&mut self, section: SnapshotSection, origin: SnapshotOrigin) -> Result<(), CodecError> {
        match section {
            SnapshotSection::Entries(entries) => entries.into_iter().try_for_each(|entry| {
                let ascends = self
                    .kv
                    .entries
                    .last_key()
                    .is_none_or(|last| *last < entry.key);
                sessions::bind(self, &entry);
                self.kv.entries.insert(entry);
                in_order(ascends)
            }),
            SnapshotSection::TombstoneBatches(tombstone_batches) => tombstone_batches
                .into_iter()
                .try_for_each(|(index, at, keys)| self.add_tombstone_batch(index, at, keys)),
            SnapshotSection::TreeTombstones(trees) => {
                let is_first =
                    std::mem::replace(&mut self.kv.tree_tombstones, trees.clone()).is_empty();
                in_order(is_first && trees.is_sorted_by_key(|tree| tree.index))
            }
            SnapshotSection::Identity(rows, marks) => {
                let table = Arc::make_mut(&mut self.identity);
                table.import(&rows);
                table.marks = marks;
                Ok(())
            }
            SnapshotSection::Migration(migration) => {
                in_order(self.migration.replace(migration).is_none())
            }
            SnapshotSection::WebLogins(rows) => rows
                .into_iter()
                .try_for_each(|login| in_order(self.web_logins.load(login))),
            SnapshotSection::Cluster(id) => in_order(self.cluster.replace(id).is_none()),
            SnapshotSection::AuthoredJournal(entries) => {
                for (mut entry, author) in entries {
                    Arc::make_mut(&mut entry).author = author;
                    self.journal.push(entry);
                }
                Ok(())
            }
            SnapshotSection::Journal(entries) => {
                entries
                    .into_iter()
                    .for_each(|entry| self.journal.push(entry));
                Ok(())
            }
            SnapshotSection::AclReplication(section) => {
                in_order(Arc::make_mut(&mut self.acl).add_replication(section))
            }
            SnapshotSection::Autopilot(row) => in_order(self.autopilot.row.replace(row).is_none()),
            SnapshotSection::Catalog(section) => in_order(catalog::add(self, section, origin)),
            SnapshotSection::Sessions(section) => in_order(sessions::add(self, section)),
            SnapshotSection::Queries(section) => in_order(queries::add(&mut self.queries, section)),
            SnapshotSection::Acl(section) => in_order(Arc::make_mut(&mut self.acl).add(section)),
            SnapshotSection::CheckHistories(rows) => {
                in_order(self.histories.add(&self.checks, rows))
            }
            SnapshotSection::Marks { kv, kv_reaped } => {
                (self.kv.index, self.kv.reaped) = (kv, kv_reaped);
                Ok(())
            }
            SnapshotSection::Coordinates(rows) => rows
                .into_iter()
                .try_for_each(|row| self.add_coordinate(row)),
            SnapshotSection::CoordinateMark(index) => {
                self.coordinates.index = index;
                Ok(())
            }
            SnapshotSection::Lineage(lineage) => {
                self.set_lineage(lineage);
                Ok(())
            }
            SnapshotSection::Restoring(restore, bytes, at) => {
                let begun = RestoreInProgress::new(restore, bytes, at);
                in_order(self.restoring.replace(Box::new(begun)).is_none())
            }
            SnapshotSection::Piece(piece) => in_order(
                self.restoring
                    .as_mut()
                    .is_some_and(|on| on.take(on.at, &piece).is_ok()),
            ),
            // Accepting it would make this server write snapshots that it cannot read.
            SnapshotSection::Format(level) if level > announced_format() => {
                Err(malformed("its format level is newer than its version"))
            }
            SnapshotSection::Format(level) => {
                self.format = level;
                Ok(())
            }
            SnapshotSection::End { .. } => Err(malformed("an end before the end")),
        }
    }

    fn add_coordinate(&mut self, row: Arc<Located>) -> Result<(), CodecError> {
        let folded = fold(row.node.as_str());
        let ascends = self
            .coordinates
            .rows
            .get_max()
            .is_none_or(|(last, _)| *last < folded);
        let sound = self.nodes.at(&folded).is_some() && row.coordinate.check().is_ok();
        self.coordinates.rows.insert(folded, row);
        in_order(ascends && sound)
    }

    /// Whether all references between rows resolve.
    fn is_whole(&self) -> bool {
        catalog::is_whole(self)
            && sessions::is_whole(self)
            && queries::is_whole(self)
            && self.acl.is_whole()
    }

    fn add_tombstone_batch(
        &mut self,
        index: Index,
        at: Timestamp,
        keys: Vec<Key>,
    ) -> Result<(), CodecError> {
        let ascends = self
            .kv
            .tombstone_batches
            .get_max()
            .is_none_or(|(last, _)| *last < index);
        self.kv.add_tombstones(index, at, keys);
        in_order(ascends)
    }
}

/// Encodes the sections of a state whose format level is `active`.
fn framed(
    active: FormatLevel,
    rows: impl Iterator<Item = SnapshotSection>,
) -> impl Iterator<Item = Vec<u8>> {
    let mut sections = 0;
    let mut rows = rows.map(Some).chain([None]);
    std::iter::from_fn(move || {
        let section = rows.next()?.unwrap_or(SnapshotSection::End { sections });
        sections += 1;
        Some(frame(active, &section))
    })
}

fn frame(active: FormatLevel, section: &SnapshotSection) -> Vec<u8> {
    let mut out = vec![0; 4];
    let version = section.needs().version();

    if active >= FormatLevel::OPTIONAL_FIELDS {
        codec::encode_compact_whole_into(&mut out, version, section);
    } else {
        codec::encode_compact_into(&mut out, version, section);
    }

    let length = u32::try_from(out.len() - 4).expect("a section is a few rows beyond its bound");
    out[..4].copy_from_slice(&length.to_le_bytes());
    out
}

/// The format level that a framed section needs: its version byte follows its length.
pub fn needs(section: &[u8]) -> FormatLevel {
    section.get(4).map_or(FormatLevel::FIRST, |version| {
        FormatLevel::of_version(*version)
    })
}

fn malformed(reason: &str) -> CodecError {
    CodecError::Malformed {
        what: WHAT,
        reason: reason.to_owned(),
    }
}

fn in_order(holds: bool) -> Result<(), CodecError> {
    if holds {
        Ok(())
    } else {
        Err(malformed("rows are not in order"))
    }
}

/// Groups rows into batches of about `SECTION_BYTES`.
pub fn batches<T>(
    rows: impl Iterator<Item = T>,
    bytes: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut rows = rows.peekable();
    std::iter::from_fn(move || {
        rows.peek()?;
        let mut batch = Vec::new();
        let mut size = 0;
        while let Some(row) =
            rows.next_if(|_| !is_at_bound("snapshot-section", size, SECTION_BYTES, 256))
        {
            size += bytes(&row) + ROW_BYTES;
            batch.push(row);
        }
        Some(batch)
    })
}

#[cfg(test)]
mod tests {
    use super::{SECTION_BYTES, SnapshotSection, frame};
    use crate::{Command, Condition, KvCommand, Stamped, State};
    use muster_model::{Key, Timestamp};

    fn state(keys: u64, value: usize) -> State {
        let mut state = State::default();
        for index in 1..=keys {
            let key = Key::new(format!("key/{index:06}").as_bytes());
            let command = Command::Kv(KvCommand::Put {
                key,
                value: vec![b'x'; value].into(),
                flags: 0,
                condition: Condition::Always,
            });
            state.apply(
                index,
                &Stamped {
                    optional: Default::default(),
                    checksum: None,
                    at: Timestamp::default(),
                    command,
                },
            );
        }
        state
    }

    #[test]
    fn a_large_state_is_written_in_sections_of_bounded_size() {
        let state = state(3_000, 1_000);
        let sizes: Vec<usize> = state.sections().map(|section| section.len()).collect();
        assert!(
            sizes.len() > 10 && sizes.iter().all(|size| *size < SECTION_BYTES + 4_096),
            "{sizes:?}"
        );
        assert_eq!(State::decode(&state.encode()), Ok(state));
    }

    #[test]
    fn a_snapshot_cut_off_anywhere_is_refused() {
        let bytes = state(3, 1).encode();
        assert!((0..bytes.len()).all(|length| State::decode(&bytes[..length]).is_err()));
        assert!(State::decode(&[bytes.as_slice(), &[0]].concat()).is_err());
    }

    #[test]
    fn a_section_left_out_or_rows_out_of_order_are_refused() {
        let state = state(3_000, 1_000);
        let sections: Vec<Vec<u8>> = state.sections().collect();
        let mut missing = sections.clone();
        missing.remove(1);
        assert!(
            State::decode(&missing.concat())
                .unwrap_err()
                .to_string()
                .contains("missing")
        );
        let mut swapped = sections;
        swapped.swap(0, 1);
        assert!(
            State::decode(&swapped.concat())
                .unwrap_err()
                .to_string()
                .contains("order")
        );
    }

    #[test]
    fn a_newer_snapshot_is_refused_by_its_version() {
        let mut bytes = frame(
            muster_model::FormatLevel::FIRST,
            &SnapshotSection::End { sections: 0 },
        );
        bytes[4] = super::VERSION + 1;
        assert!(
            State::decode(&bytes)
                .unwrap_err()
                .to_string()
                .contains("newer")
        );
        let mut bytes = frame(
            muster_model::FormatLevel::FIRST,
            &SnapshotSection::Format(muster_model::FormatLevel::of_version(super::VERSION + 1)),
        );
        bytes[4] = super::VERSION;
        assert!(
            State::decode(&bytes)
                .unwrap_err()
                .to_string()
                .contains("newer")
        );
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<SnapshotSection>("state snapshot");
    }
}
