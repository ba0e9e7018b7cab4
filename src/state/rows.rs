//! The state as plain rows, for conversion from and to Consul's formats.

use super::State;
use super::acl::{AclTables, AuthRow};
use super::autopilot::AutopilotRow;
use super::checks::CheckSpec;
use super::coordinates::Located;
use super::kv::Entry;
use super::nodes::{NodeSpec, fold};
use super::queries::PreparedQuery;
use super::sessions::Session;
use muster_model::{Index, ServiceSpec};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A registration with its `CreateIndex` and `ModifyIndex`.
pub type WithIndexes<T> = (T, [Index; 2]);

/// A node with everything that is registered on it.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeRows {
    /// The node.
    pub node: WithIndexes<NodeSpec>,
    /// Its instances, by ID.
    pub services: BTreeMap<String, WithIndexes<ServiceSpec>>,
    /// Its checks and those of its instances, by ID.
    pub checks: BTreeMap<String, WithIndexes<CheckSpec>>,
}

/// Nodes by lowercase name.
pub type CatalogRows = BTreeMap<Arc<str>, NodeRows>;

/// The rows of an archive, in any order. Tombstones and lock-delays are not among them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StateRows {
    /// The index of every table. No row may have a higher one.
    pub index: Index,
    /// The KV store.
    pub entries: Vec<Arc<Entry>>,
    /// The catalog.
    pub catalog: CatalogRows,
    /// The coordinates of its nodes.
    pub coordinates: Vec<Arc<Located>>,
    /// Sessions.
    pub sessions: Vec<Arc<Session>>,
    /// Prepared queries.
    pub queries: Vec<Arc<PreparedQuery>>,
    /// Tokens, policies, roles, auth methods and binding rules.
    pub acl: Vec<AuthRow>,
    /// The index at which the ACLs were bootstrapped, or 0.
    pub bootstrap: Index,
    /// Autopilot's settings.
    pub autopilot: Option<AutopilotRow>,
}

impl State {
    /// All nodes with their registrations.
    pub fn catalog_rows(&self) -> CatalogRows {
        let of_node = |(folded, slot): (&Arc<str>, &super::nodes::NodeSlot)| {
            let services = self.services.on(folded).map(|row| {
                (
                    row.id().to_owned(),
                    (row.spec(), [row.create_index(), row.modify_index()]),
                )
            });
            let checks = self.checks.on(folded).map(|row| {
                (
                    row.id().to_owned(),
                    (row.spec(), [row.create_index(), row.modify_index()]),
                )
            });
            let node = (
                slot.row.spec.clone(),
                [slot.row.create_index, slot.row.modify_index],
            );
            (
                folded.clone(),
                NodeRows {
                    node,
                    services: services.collect(),
                    checks: checks.collect(),
                },
            )
        };
        self.nodes.rows.iter().map(of_node).collect()
    }

    /// All rows.
    pub fn rows(&self) -> StateRows {
        StateRows {
            index: self.last_change(),
            entries: self.kv.entries.values().cloned().collect(),
            catalog: self.catalog_rows(),
            coordinates: self.coordinates.iter().cloned().collect(),
            sessions: self.sessions.iter().cloned().collect(),
            queries: self.queries.iter().cloned().collect(),
            acl: self.acl.rows().collect(),
            bootstrap: self.acl.bootstrap_index(),
            autopilot: self.autopilot.row.clone(),
        }
    }
}

impl StateRows {
    /// The sections of an archive with these rows, as of [`State::archived`].
    ///
    /// # Errors
    /// If rows conflict, or one refers to another that is missing.
    pub fn encode(mut self) -> Result<Vec<Vec<u8>>, String> {
        self.index = self.index.max(1);
        self.entries.sort_by(|one, other| one.key.cmp(&other.key));
        if let Some(pair) = self
            .entries
            .windows(2)
            .find(|pair| pair[0].key == pair[1].key)
        {
            return Err(format!("the key {:?} occurs twice", pair[0].key));
        }
        self.sessions.sort_by_key(|row| row.id);
        self.queries.sort_by(|one, other| one.id.cmp(&other.id));
        self.coordinates
            .sort_by_cached_key(|row| fold(row.node.as_str()));
        self.coordinates.dedup_by_key(|row| fold(row.node.as_str()));
        let acl = AclTables::from_rows(std::mem::take(&mut self.acl), self.bootstrap, self.index)?;
        super::snapshot::encode_rows(self, acl)
    }
}
