//! Replication of policies, roles and global tokens from the primary datacenter.
//!
//! The primary sends the changes between two of its indexes, with explicit deletions. A secondary applies them and the
//! new position in one log entry, so it always holds the primary's state at some index and any leader can resume.
//! Changes too large for one entry are staged in pieces and applied with the last.

use super::section::size;
use super::{AclCommand, AclLink, AclPolicy, AclRole, AclRow, AclTables, AclToken, AclVersion};
use crate::snapshot::batches;
use crate::{AppliedAt, Reply, State};
use imbl::OrdSet;
use muster_model::simulation::if_planted;
use muster_model::simulation::is_at_bound;
use muster_model::{AclId, Index, Table, Timestamp, Topic, Touched};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Deletions remembered. A secondary that missed more gets a full copy.
const MAX_DELETIONS: usize = 16_384;

/// A point in the history of the primary's ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationPosition {
    /// The primary's cluster ID. Indexes of different clusters are not comparable.
    pub cluster: u64,
    /// Index of the last change to any ACL table.
    pub index: Index,
    /// Indexes of the last change to policies, roles and tokens.
    pub tables: [Index; 3],
}

/// The delta between two replication positions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclChanges {
    /// The position that the secondary must be at.
    pub from: Option<ReplicationPosition>,
    /// The position afterwards.
    pub to: ReplicationPosition,
    /// Rows created or updated.
    pub rows: Vec<AclRow>,
    /// Rows deleted. `None` if `rows` is a full copy.
    pub deleted: Option<Vec<AclRowId>>,
}

/// Identifies a row. Clients choose accessors, so one may equal the ID of a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AclRowId {
    /// A token, by accessor.
    Token(AclId),
    /// A policy.
    Policy(AclId),
    /// A role.
    Role(AclId),
}

/// The part of a delta that fits into one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationPiece {
    changes: AclChanges,
    number: u64,
    is_last: bool,
}

/// Replication state, on the primary and on secondaries. Not included in archives.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ReplicationLog {
    deletions: OrdSet<(Index, AclRowId)>,
    /// Index of the newest deletion that is no longer remembered.
    forgotten: Index,
    position: Option<(ReplicationPosition, Timestamp)>,
    staged: Vec<Arc<ReplicationPiece>>,
}

/// [`ReplicationLog`] in a snapshot.
#[derive(Serialize, Deserialize)]
pub(crate) enum ReplicationSection {
    Deletions(Index, Vec<(Index, AclRowId)>),
    Position(ReplicationPosition, Timestamp),
    Staged(Arc<ReplicationPiece>),
}

impl ReplicationLog {
    pub(super) fn note_deletion(&mut self, index: Index, row: AclRowId) {
        self.deletions.insert((index, row));
        if is_at_bound("acl-deletions", self.deletions.len(), MAX_DELETIONS + 1, 2) {
            self.forgotten = self.deletions.remove_min().map_or(0, |(index, _)| index);
        }
    }
}

impl AclRow {
    /// The row's kind and ID.
    pub fn id(&self) -> AclRowId {
        match self {
            AclRow::Token(row) => AclRowId::Token(row.accessor),
            AclRow::Policy(row) => AclRowId::Policy(row.id),
            AclRow::Role(row) => AclRowId::Role(row.id),
        }
    }

    /// Its hash and indexes.
    pub fn version(&self) -> AclVersion {
        match self {
            AclRow::Token(row) => row.version,
            AclRow::Policy(row) => row.version,
            AclRow::Role(row) => row.version,
        }
    }

    /// A copy with the given indexes, for another datacenter.
    #[must_use]
    pub fn with_indexes(&self, create_index: Index, modify_index: Index) -> AclRow {
        let version = AclVersion {
            create_index,
            modify_index,
            ..self.version()
        };
        match self {
            AclRow::Token(row) => AclRow::Token(Arc::new(AclToken {
                version,
                ..AclToken::clone(row)
            })),
            AclRow::Policy(row) => AclRow::Policy(Arc::new(AclPolicy {
                version,
                ..AclPolicy::clone(row)
            })),
            AclRow::Role(row) => AclRow::Role(Arc::new(AclRole {
                version,
                ..AclRole::clone(row)
            })),
        }
    }
}

impl AclChanges {
    /// Splits the delta into commands, to be applied in order.
    pub fn into_commands(mut self) -> Vec<AclCommand> {
        let mut runs: Vec<Vec<AclRow>> =
            batches(std::mem::take(&mut self.rows).into_iter(), size).collect();
        let last = AclChanges {
            rows: runs.pop().unwrap_or_default(),
            deleted: self.deleted.take(),
            ..self
        };
        let count = runs.len() as u64;
        let pieces = runs
            .into_iter()
            .map(|rows| AclChanges {
                rows,
                deleted: None,
                from: self.from,
                to: self.to,
            })
            .chain([last]);
        (0..)
            .zip(pieces)
            .map(|(number, changes)| {
                AclCommand::Replicate(Arc::new(ReplicationPiece {
                    changes,
                    number,
                    is_last: number == count,
                }))
            })
            .collect()
    }
}

impl State {
    /// The changes that a secondary at `from` lacks. This state must be the primary's and verified as current.
    ///
    /// # Errors
    /// If this state is not authoritative for the secondary.
    pub fn acl_changes(&self, from: Option<ReplicationPosition>) -> Result<AclChanges, String> {
        let acl = self.acl();
        let cluster = self
            .cluster()
            .filter(|_| acl.is_initialized())
            .ok_or("the primary datacenter has not set up its ACLs yet")?;
        let tables = [acl.policies.index, acl.roles.index, acl.marks.tokens]
            .map(|index| index.max(self.restored_at()));
        let to = ReplicationPosition {
            cluster,
            index: acl.index().max(self.restored_at()),
            tables,
        };
        let is_ours =
            |from: &ReplicationPosition| from.cluster == cluster && from.index <= to.index;
        if from.is_some_and(|from| !is_ours(&from)) && self.restored_at() == 0 {
            return Err("the primary datacenter is not the cluster that these ACLs came from, so they are kept: restore its snapshot \
                        there, or save and restore one here to take its ACLs as they are"
                .to_owned());
        }
        let after = from
            .filter(is_ours)
            .map(|from| from.index)
            .filter(|index| *index >= acl.replication.forgotten.max(self.restored_at()));
        let rows = acl
            .global_rows()
            .take_while(|_| after != Some(to.index))
            .filter(|row| Some(row.version().modify_index) > after)
            .collect();
        let deletions = acl.replication.deletions.iter().rev();
        let mut deleted = after.map(|after| {
            deletions
                .take_while(|(index, _)| *index > after)
                .map(|(_, row)| *row)
                .collect()
        });
        if_planted!("unreplicated-deletes" => deleted = after.map(|_| Vec::new()));
        Ok(AclChanges {
            from,
            to,
            rows,
            deleted,
        })
    }
}

impl AclTables {
    /// This datacenter's replication position, and when it was reached.
    pub fn replicated(&self) -> Option<(ReplicationPosition, Timestamp)> {
        self.replication.position
    }

    /// All rows that are replicated to every datacenter.
    pub fn global_rows(&self) -> impl Iterator<Item = AclRow> {
        let tokens = self
            .tokens()
            .filter(|token| !token.spec.local)
            .cloned()
            .map(AclRow::Token);
        self.policies
            .iter()
            .cloned()
            .map(AclRow::Policy)
            .chain(self.roles.iter().cloned().map(AclRow::Role))
            .chain(tokens)
    }

    /// One of [`AclTables::global_rows`].
    pub fn global_row(&self, id: AclRowId) -> Option<AclRow> {
        match id {
            AclRowId::Token(id) => self
                .token(id)
                .filter(|token| !token.spec.local)
                .cloned()
                .map(AclRow::Token),
            AclRowId::Policy(id) => self.policies.find(&id.into()).cloned().map(AclRow::Policy),
            AclRowId::Role(id) => self.roles.find(&id.into()).cloned().map(AclRow::Role),
        }
    }

    pub(super) fn replicate(
        &mut self,
        at: AppliedAt,
        piece: &Arc<ReplicationPiece>,
        touched: &mut Touched,
    ) -> Result<Reply, String> {
        let (changes, log) = (&piece.changes, &mut self.replication);
        let continues = log
            .staged
            .last()
            .is_some_and(|last| last.changes.to == changes.to && last.number + 1 == piece.number);
        if changes.from != log.position.map(|(position, _)| position)
            || !(piece.number == 0 || continues)
        {
            return Err("these changes do not follow the ones before".to_owned());
        }
        log.staged.truncate(piece.number as usize);
        log.staged.push(piece.clone());
        if piece.is_last {
            log.position = Some((changes.to, at.at));
            let pieces = std::mem::take(&mut log.staged);
            let rows = pieces
                .iter()
                .flat_map(|piece| &piece.changes.rows)
                .map(|row| (row.id(), row))
                .collect();
            self.take_over(at.index, &rows, changes.deleted.as_deref(), touched);
            self.marks.bootstrap = at.index;
            touched.add(Topic::Table(Table::AclTokens));
        }
        Ok(Reply::Done)
    }

    pub(super) fn take_over(
        &mut self,
        index: Index,
        rows: &BTreeMap<AclRowId, &AclRow>,
        deleted: Option<&[AclRowId]>,
        touched: &mut Touched,
    ) {
        let deleted = deleted.map_or_else(
            || self.global_rows().map(|row| row.id()).collect(),
            <[AclRowId]>::to_vec,
        );
        for id in deleted {
            if !rows.contains_key(&id) && self.global_row(id).is_some() {
                self.remove_row(index, id, touched);
                self.marks.unlinked = if matches!(id, AclRowId::Token(_)) {
                    self.marks.unlinked
                } else {
                    index
                };
            }
        }
        let stamp = |row: &&AclRow| match self.global_row(row.id()) {
            Some(old) if old.with_indexes(0, 0) == row.with_indexes(0, 0) => None,
            old => {
                Some(row.with_indexes(old.map_or(index, |old| old.version().create_index), index))
            }
        };
        for row in rows.values().filter_map(stamp).collect::<Vec<_>>() {
            // A row that has this name was renamed too and comes later. A local token with this secret is removed.
            let named = |name: &String| AclLink {
                id: None,
                name: name.clone(),
            };
            let rival = match &row {
                AclRow::Token(token) => self
                    .token_of(&token.secret)
                    .map(|old| AclRowId::Token(old.accessor)),
                AclRow::Policy(policy) => self
                    .policies
                    .find(&named(&policy.spec.name))
                    .map(|old| AclRowId::Policy(old.id)),
                AclRow::Role(role) => self
                    .roles
                    .find(&named(&role.spec.name))
                    .map(|old| AclRowId::Role(old.id)),
            };
            rival
                .into_iter()
                .chain([row.id()])
                .for_each(|id| self.remove_row(index, id, touched));
            match row {
                AclRow::Token(token) => self.put_token(token),
                AclRow::Policy(policy) => self.policies.put(policy),
                AclRow::Role(role) => self.roles.put(role),
            };
        }
    }

    /// Marks the table as changed even if the row did not exist.
    pub(super) fn remove_row(&mut self, index: Index, id: AclRowId, touched: &mut Touched) {
        let (_, table_index, topic) = match id {
            AclRowId::Token(id) => (
                self.take_token(id).is_some(),
                &mut self.marks.tokens,
                Topic::Token(id),
            ),
            AclRowId::Policy(id) => (
                self.policies.take(id),
                &mut self.policies.index,
                Topic::Table(Table::AclPolicies),
            ),
            AclRowId::Role(id) => (
                self.roles.take(id),
                &mut self.roles.index,
                Topic::Table(Table::AclRoles),
            ),
        };
        *table_index = index;
        touched.add(topic);
        if let AclRowId::Policy(id) | AclRowId::Role(id) = id {
            touched.add(Topic::PolicyOrRole(id));
        }
    }

    pub(crate) fn replication_sections(&self) -> impl Iterator<Item = ReplicationSection> {
        let log = &self.replication;
        let deletions = batches(log.deletions.iter().copied(), size)
            .map(|rows| ReplicationSection::Deletions(log.forgotten, rows));
        let position = log
            .position
            .map(|(position, at)| ReplicationSection::Position(position, at));
        deletions
            .chain(position)
            .chain(log.staged.iter().cloned().map(ReplicationSection::Staged))
    }

    /// Loads a snapshot section. Returns whether it is valid.
    pub(crate) fn add_replication(&mut self, section: ReplicationSection) -> bool {
        let log = &mut self.replication;
        match section {
            ReplicationSection::Deletions(forgotten, rows) => {
                log.forgotten = forgotten;
                !rows.is_empty()
                    && rows
                        .into_iter()
                        .all(|row| log.deletions.insert(row).is_none())
            }
            ReplicationSection::Position(position, at) => {
                log.position.replace((position, at)).is_none()
            }
            ReplicationSection::Staged(piece) => {
                log.staged.push(piece.clone());
                piece.number == log.staged.len() as u64 - 1
            }
        }
    }
}

#[cfg(test)]
mod tests;
