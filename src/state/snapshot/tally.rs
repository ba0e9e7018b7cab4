//! The sizes of the tables: of an encoded state without loading it, and of a state in memory.

use super::catalog::CatalogSection;
use super::loader::body;
use super::sessions::SessionSection;
use super::{SnapshotSection, VERSION, WHAT, malformed};
use crate::kv::Entry;
use crate::{ROW_OVERHEAD, State};
use muster_model::codec::{self, CodecError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Streaming counter of the rows and bytes of each table.
#[derive(Debug, Default)]
pub struct Tally {
    tables: BTreeMap<&'static str, (u64, u64)>,
    rest: Vec<u8>,
    ended: bool,
}

/// The size of one table in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableSize {
    /// Consul's name for such rows.
    pub table: &'static str,
    /// Number of rows.
    pub rows: u64,
    /// Encoded size in bytes.
    pub bytes: u64,
}

impl Tally {
    /// Feeds the next bytes, which may end anywhere. Calls `each` for every KV entry.
    ///
    /// # Errors
    /// If the bytes are not a valid state.
    pub fn take(&mut self, bytes: &[u8], each: &mut dyn FnMut(&Entry)) -> Result<(), CodecError> {
        self.rest.extend_from_slice(bytes);
        let mut consumed = 0;
        while let Some(body) = body(&self.rest[consumed..])? {
            consumed += 4 + body.len();
            let section: SnapshotSection = codec::decode_compact(WHAT, VERSION, body)?;
            if let SnapshotSection::Entries(entries) = &section {
                entries.iter().map(Arc::as_ref).for_each(&mut *each);
            }
            let Some((table, rows)) = table_of(&section) else {
                self.ended = true;
                continue;
            };

            let counted = self.tables.entry(table).or_default();
            *counted = (counted.0 + rows as u64, counted.1 + 4 + body.len() as u64);
        }
        self.rest.drain(..consumed);
        Ok(())
    }

    /// The tables, largest first.
    ///
    /// # Errors
    /// If the input was truncated.
    pub fn finish(self) -> Result<Vec<TableSize>, CodecError> {
        if !self.ended || !self.rest.is_empty() {
            return Err(malformed("cut off"));
        }
        let mut tables: Vec<TableSize> = self
            .tables
            .into_iter()
            .map(|(table, (rows, bytes))| TableSize { table, rows, bytes })
            .collect();
        tables.sort_by(|one, other| other.bytes.cmp(&one.bytes).then(one.table.cmp(other.table)));
        Ok(tables)
    }
}

impl State {
    /// The memory that each table takes, largest first. It visits every row, and leaves out what only records a
    /// deletion, so that deleting makes room at once.
    pub fn footprint(&self) -> Vec<TableSize> {
        let mut tables: BTreeMap<&'static str, TableSize> = BTreeMap::new();

        for section in self.tables() {
            let (table, rows) = table_of(&section).expect("a table is no end mark");
            if ["Tombstone", "Departed", "Index"].contains(&table) || rows == 0 {
                continue;
            }

            let size = tables.entry(table).or_insert(TableSize {
                table,
                rows: 0,
                bytes: 0,
            });
            size.rows += rows as u64;
            size.bytes += codec::encoded_length(&section) + rows as u64 * ROW_OVERHEAD;
        }

        let mut tables = Vec::from_iter(tables.into_values());
        tables.sort_by_key(|size| std::cmp::Reverse(size.bytes));
        tables
    }
}

/// The table of a section and its number of rows. `None` for the end.
fn table_of(section: &SnapshotSection) -> Option<(&'static str, usize)> {
    Some(match section {
        SnapshotSection::Entries(entries) => ("KVS", entries.len()),
        SnapshotSection::TombstoneBatches(tombstone_batches) => (
            "Tombstone",
            tombstone_batches
                .iter()
                .map(|(_, _, keys)| keys.len())
                .sum(),
        ),
        SnapshotSection::Autopilot(_) => ("Autopilot", 1),
        SnapshotSection::Catalog(section) => of_catalog(section),
        SnapshotSection::Sessions(section) => of_sessions(section),
        SnapshotSection::Queries(section) => ("PreparedQuery", section.len()),
        SnapshotSection::Acl(section) => section.tally(),
        SnapshotSection::TreeTombstones(rows) => ("Tombstone", rows.len()),
        SnapshotSection::CheckHistories(rows) => ("CheckHistory", rows.len()),
        SnapshotSection::Coordinates(rows) => ("Coordinate", rows.len()),
        SnapshotSection::Marks { .. }
        | SnapshotSection::CoordinateMark(_)
        | SnapshotSection::Lineage(_)
        | SnapshotSection::Identity(..)
        | SnapshotSection::Migration(_)
        | SnapshotSection::WebLogins(_)
        | SnapshotSection::Cluster(_)
        | SnapshotSection::AclReplication(_)
        | SnapshotSection::Journal(_)
        | SnapshotSection::AuthoredJournal(_)
        | SnapshotSection::Format(_) => ("Index", 1),
        SnapshotSection::Restoring(..) | SnapshotSection::Piece(_) => ("Restore", 1),
        SnapshotSection::End { .. } => return None,
    })
}

fn of_sessions(section: &SessionSection) -> (&'static str, usize) {
    match section {
        SessionSection::Sessions(rows) => ("Session", rows.len()),
        SessionSection::LockDelays(rows) => ("LockDelay", rows.len()),
        SessionSection::Mark(_) => ("Index", 1),
    }
}

fn of_catalog(section: &CatalogSection) -> (&'static str, usize) {
    match section {
        CatalogSection::Nodes(rows) => ("Node", rows.len()),
        CatalogSection::Services(rows) => ("Service", rows.len()),
        CatalogSection::Names(rows) => ("ServiceName", rows.len()),
        CatalogSection::Checks(rows) => ("Check", rows.len()),
        CatalogSection::GoneNodes(rows) | CatalogSection::GoneNames(rows) => {
            ("Departed", rows.len())
        }
        CatalogSection::Fences(rows) => ("WriteFence", rows.len()),
        CatalogSection::Marks { .. } => ("Index", 1),
    }
}
