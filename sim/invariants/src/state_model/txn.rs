//! The model of transactions.

use super::kv::holds;
use super::restore::row_of;
use super::{Expected, Row, RowVersion, StateModel};
use crate::state_model::CatalogNode;
use muster_model::{Index, Key, NodeName};
use muster_state::txn::{CatalogOp, NodeRef, TxnOp, TxnRead, TxnReply, TxnRow};
use muster_state::{CatalogCommand, Condition, KvCommand, NodeUpdate, Reply};
use std::sync::Arc;

/// A row of a transaction's result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModelRow {
    /// A KV entry.
    Entry(Key, Row),
    /// A node by its name.
    Node(String, RowVersion),
    /// An instance by its node and ID.
    Service(String, String, RowVersion),
    /// A check by its node and ID.
    Check(String, String, RowVersion),
}

/// The rows of an operation; `None` if it fails.
type Done = Option<Vec<ModelRow>>;

impl StateModel {
    pub(super) fn txn(&mut self, index: Index, ops: &[TxnOp]) -> Expected {
        let before = self.clone();
        let rows: Option<Vec<Vec<ModelRow>>> =
            ops.iter().map(|op| self.operation(index, op)).collect();
        if rows.is_none() {
            *self = before;
        }
        Expected::Txn(rows.map(|rows| rows.concat()))
    }

    fn operation(&mut self, index: Index, op: &TxnOp) -> Done {
        match op {
            TxnOp::Kv(command) => {
                (self.kv(index, command)? == Expected::Took(true)).then(|| self.written(command))
            }
            TxnOp::Read(read) => self.read_in_txn(read),
            TxnOp::DestroySession { id } => {
                self.end(index, *id);
                Some(Vec::new())
            }
            TxnOp::Catalog(op) => self.catalog_operation(index, op.clone()),
            TxnOp::Refused { .. } => None,
        }
    }

    /// A write returns its entry without the value.
    fn written(&self, command: &KvCommand) -> Vec<ModelRow> {
        match command {
            KvCommand::Put { key, .. }
            | KvCommand::PutFor { key, .. }
            | KvCommand::Lock { key, .. }
            | KvCommand::Unlock { key, .. } => {
                let row = self.rows.get(key).cloned().unwrap_or_default();
                vec![ModelRow::Entry(
                    key.clone(),
                    Row {
                        value: Vec::new(),
                        ..row
                    },
                )]
            }
            KvCommand::Delete { .. } | KvCommand::DeleteTree { .. } | KvCommand::ReapTombstones => {
                Vec::new()
            }
        }
    }

    fn catalog_operation(&mut self, index: Index, op: CatalogOp) -> Done {
        let on = |name: &NodeName, service, checks| {
            let node = self.catalog.node(name.as_str())?.node.clone();
            Some(CatalogCommand::Register {
                node,
                update: NodeUpdate::Skip,
                service,
                checks,
            })
        };
        let (row, condition, command) = match op {
            CatalogOp::PutNode { node, condition } => {
                let row = TxnRead::Node {
                    node: NodeRef {
                        id: node.id,
                        name: node.name.to_string(),
                    },
                };
                (
                    row,
                    condition,
                    CatalogCommand::Register {
                        node,
                        update: NodeUpdate::Apply,
                        service: None,
                        checks: Vec::new(),
                    },
                )
            }
            CatalogOp::DeleteNode { node, condition } => {
                let Some(name) = self.node_by(&node).map(|found| found.node.name.clone()) else {
                    return Some(Vec::new());
                };
                (
                    TxnRead::Node { node },
                    condition,
                    CatalogCommand::DeregisterNode {
                        node: name,
                        only_id: None,
                    },
                )
            }
            CatalogOp::PutService {
                node,
                service,
                condition,
            } => (
                TxnRead::Service {
                    node: node.clone(),
                    service: service.id.clone(),
                },
                condition,
                on(&node, Some(service), Vec::new())?,
            ),
            CatalogOp::DeleteService {
                node,
                service,
                condition,
            } => (
                TxnRead::Service {
                    node: node.clone(),
                    service: service.clone(),
                },
                condition,
                CatalogCommand::DeregisterService { node, service },
            ),
            CatalogOp::PutCheck {
                node,
                check,
                condition,
            } => (
                TxnRead::Check {
                    node: node.clone(),
                    check: check.id.clone(),
                },
                condition,
                on(&node, None, vec![check])?,
            ),
            CatalogOp::DeleteCheck {
                node,
                check,
                condition,
            } => (
                TxnRead::Check {
                    node: node.clone(),
                    check: check.clone(),
                },
                condition,
                CatalogCommand::DeregisterCheck { node, check },
            ),
        };
        self.change_row(index, &row, condition, &command)
    }

    /// Deleting a missing row succeeds, whatever the condition.
    fn change_row(
        &mut self,
        index: Index,
        row: &TxnRead,
        condition: Condition,
        command: &CatalogCommand,
    ) -> Done {
        let existing = self
            .read_in_txn(row)
            .and_then(|rows| Some(rows.first()?.modified()));
        let is_deletion = !matches!(command, CatalogCommand::Register { .. });
        if !(holds(condition, existing) || is_deletion && existing.is_none())
            || self.rejects_catalog(command)
        {
            return None;
        }
        self.change_catalog(index, command);
        if is_deletion {
            Some(Vec::new())
        } else {
            self.read_in_txn(row)
        }
    }

    /// The node that an operation refers to.
    pub fn node_by(&self, node: &NodeRef) -> Option<&Arc<CatalogNode>> {
        if node.id.is_some() {
            self.catalog.with_id(node.id)
        } else {
            self.catalog.node(&node.name)
        }
    }

    /// The rows of a read in a transaction; `None` if it fails.
    pub fn read_in_txn(&self, read: &TxnRead) -> Option<Vec<ModelRow>> {
        let demand = |holds: bool| holds.then(Vec::new);
        let entry = |(key, row): (&Key, &Row)| ModelRow::Entry(key.clone(), row.clone());
        let named = |name: &str| {
            Some((
                self.catalog.node(name)?.node.name.to_string(),
                self.versions.get(&name.to_lowercase())?,
            ))
        };
        match read {
            TxnRead::Get { key } => Some(vec![entry(self.rows.get_key_value(key)?)]),
            TxnRead::GetOrEmpty { key } => Some(vec![ModelRow::Entry(
                key.clone(),
                self.rows.get(key).cloned().unwrap_or_default(),
            )]),
            TxnRead::GetTree { prefix } => Some(
                self.rows
                    .iter()
                    .filter(|(key, _)| key.starts_with(prefix))
                    .map(entry)
                    .collect(),
            ),
            TxnRead::CheckIndex { key, index } => {
                demand(self.rows.get(key).is_some_and(|row| row.modified == *index))
            }
            TxnRead::CheckNotExists { key } => demand(!self.rows.contains_key(key)),
            TxnRead::CheckToken { token } => demand(self.tokens().contains(token)),
            TxnRead::CheckSession { key, session } => {
                let holder = |row: &Row| {
                    row.holder
                        .map_or_else(String::new, |holder| holder.to_string())
                };
                demand(
                    self.rows
                        .get(key)
                        .is_some_and(|row| holder(row).eq_ignore_ascii_case(session)),
                )
            }
            TxnRead::Node { node } => named(self.node_by(node)?.node.name.as_str())
                .map(|(name, of)| vec![ModelRow::Node(name, of.node)]),
            TxnRead::Service { node, service } => {
                let (name, versions) = named(node.as_str())?;
                Some(vec![ModelRow::Service(
                    name,
                    service.clone(),
                    *versions.services.get(service)?,
                )])
            }
            TxnRead::Check { node, check } => {
                let (name, versions) = named(node.as_str())?;
                Some(vec![ModelRow::Check(
                    name,
                    check.clone(),
                    *versions.checks.get(check)?,
                )])
            }
            TxnRead::Refused { .. } => None,
        }
    }
}

impl ModelRow {
    fn modified(&self) -> Index {
        match self {
            ModelRow::Entry(_, row) => row.modified,
            ModelRow::Node(_, version)
            | ModelRow::Service(.., version)
            | ModelRow::Check(.., version) => version.modified,
        }
    }

    fn of(row: &TxnRow) -> ModelRow {
        let version = |created, modified| RowVersion { created, modified };
        match row {
            TxnRow::Entry(entry) => ModelRow::Entry(entry.key.clone(), row_of(entry)),
            TxnRow::Node(node) => ModelRow::Node(
                node.spec.name.to_string(),
                version(node.create_index, node.modify_index),
            ),
            TxnRow::Service(it) => ModelRow::Service(
                it.node().to_string(),
                it.id().into(),
                version(it.create_index(), it.modify_index()),
            ),
            TxnRow::Check(it) => ModelRow::Check(
                it.node().to_string(),
                it.id().into(),
                version(it.create_index(), it.modify_index()),
            ),
        }
    }
}

/// Whether a server's reply matches.
pub(super) fn is(expected: Option<&[ModelRow]>, reply: &Reply) -> bool {
    match (expected, reply) {
        (None, Reply::Txn(TxnReply::Failed(errors))) => !errors.is_empty(),
        (Some(expected), Reply::Txn(TxnReply::Done(rows))) => {
            rows.iter().map(ModelRow::of).eq(expected.iter().cloned())
        }
        (None | Some(_), _) => false,
    }
}
