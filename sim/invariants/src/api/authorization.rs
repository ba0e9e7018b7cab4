//! The permissions that a command needs in the model: on the new row, and on the row that it replaces.

use crate::state_model::{Permissions, StateModel};
use muster_model::{Key, NodeName, SessionId};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::checks::CheckSpec;
use muster_state::journal::{AccessObject, JournalEvent};
use muster_state::nodes::NodeSpec;
use muster_state::queries::QuerySpec;
use muster_state::{
    CatalogCommand, CatalogOp, Command, KvCommand, NodeUpdate, QueryCommand, SessionCommand, TxnOp,
    TxnRead,
};

/// Whether a client with these permissions may issue the command in this state.
pub(super) fn allows(may: &Permissions, model: &StateModel, command: &Command) -> bool {
    let writer = ModelWriter { may, model };
    match command {
        Command::Kv(write) => writer.key(write),
        Command::Fenced { token, then } => writer.key(then) && may.reads("key", &text(&token.key)),
        Command::Sequence {
            fence,
            write:
                KvCommand::Put { key, .. } | KvCommand::PutFor { key, .. } | KvCommand::Lock { key, .. },
        } => {
            may.writes_tree(&text(key))
                && fence
                    .iter()
                    .all(|token| may.reads("key", &text(&token.key)))
        }
        Command::Catalog(command) => writer.catalog(command),
        Command::Autopilot { .. } => may.writes("operator", ""),
        Command::Session(SessionCommand::Create { spec, .. }) => {
            may.writes("session", writer.stored_name(&spec.node))
        }
        Command::Session(SessionCommand::Destroy { id }) => writer.session(*id),
        Command::Txn(ops) => ops.iter().all(|op| match op {
            TxnOp::Read(read) => allows_txn_read(may, read),
            TxnOp::Kv(write) => writer.key(write),
            TxnOp::Catalog(op) => writer.catalog_operation(op),
            TxnOp::DestroySession { id } => writer.session(*id),
            TxnOp::Refused { .. } => true,
        }),
        Command::Query(QueryCommand::Create { query, .. }) => writer.query(query),
        Command::Query(QueryCommand::Update { id, query }) => {
            writer.query(query) && writer.stored_query(id)
        }
        Command::Query(QueryCommand::Delete { id }) => writer.stored_query(id),
        Command::Acl(
            AclCommand::Bootstrap { .. }
            | AclCommand::Auth(AuthCommand::Login(_) | AuthCommand::Logout(_)),
        ) => true,
        // Its cookie is the credential. `grants` checks who begins it.
        Command::WebLogin(_) => true,
        Command::Acl(_) | Command::Restore(_) => may.writes("acl", ""),
        Command::Journal(event) if is_key_change(event) => may.writes("keyring", ""),
        // No request stands for these.
        Command::Nothing
        | Command::Sequence { .. }
        | Command::Expire(_)
        | Command::Locate(_)
        | Command::Ordered { .. }
        | Command::Identity(_)
        | Command::Migration(_)
        | Command::RaiseFormat(_)
        | Command::NameCluster(_)
        | Command::Journal(_) => false,
    }
}

/// The agent that has changed the keyring records that with the caller's token.
fn is_key_change(event: &JournalEvent) -> bool {
    matches!(event, JournalEvent::Access { object, .. } if *object == AccessObject::GossipKey)
}

/// Conditions need a permission. The rows of plain reads are filtered instead.
pub(super) fn allows_txn_read(may: &Permissions, read: &TxnRead) -> bool {
    match read {
        TxnRead::CheckIndex { key, .. } | TxnRead::CheckSession { key, .. } => {
            may.reads("key", &text(key))
        }
        TxnRead::CheckToken { token } => may.reads("key", &text(&token.key)),
        TxnRead::CheckNotExists { key } => may.writes("key", &text(key)),
        _ => true,
    }
}

struct ModelWriter<'a> {
    may: &'a Permissions,
    model: &'a StateModel,
}

impl ModelWriter<'_> {
    fn key(&self, write: &KvCommand) -> bool {
        match write {
            KvCommand::Put { key, .. }
            | KvCommand::PutFor { key, .. }
            | KvCommand::Delete { key, .. }
            | KvCommand::Lock { key, .. }
            | KvCommand::Unlock { key, .. } => self.may.writes("key", &text(key)),
            KvCommand::DeleteTree { prefix } => self.may.writes_tree(&text(prefix)),
            KvCommand::ReapTombstones => false,
        }
    }

    fn session(&self, id: SessionId) -> bool {
        self.model
            .sessions
            .get(&id)
            .is_none_or(|session| self.may.writes("session", session.spec.node.as_str()))
    }

    /// An unnamed query belongs to its session.
    fn query(&self, query: &QuerySpec) -> bool {
        let is_unnamed = query.name.is_empty() && query.template.kind.is_empty();
        let owner = SessionId::parse(&query.session)
            .ok()
            .filter(|id| is_unnamed && self.model.sessions.contains_key(id));
        owner.map_or_else(
            || self.may.writes("query", &query.name),
            |id| self.session(id),
        )
    }

    fn stored_query(&self, id: &str) -> bool {
        self.model
            .queries
            .get(id)
            .is_none_or(|row| self.query(&row.spec))
    }

    fn catalog(&self, command: &CatalogCommand) -> bool {
        match command {
            CatalogCommand::Register {
                node,
                update,
                service,
                checks,
            } => {
                let stored = self
                    .model
                    .catalog
                    .node(node.name.as_str())
                    .map(|stored| &stored.node);
                let stays = stored.is_some_and(|old| {
                    *update == NodeUpdate::Skip
                        || *old
                            == NodeSpec {
                                id: node.id.or(old.id),
                                ..node.clone()
                            }
                });
                let is_of_new_service = |check: &CheckSpec| {
                    service
                        .as_ref()
                        .is_some_and(|service| service.id == check.service_id)
                };
                let may_check = |check: &CheckSpec| {
                    let replaced = self
                        .owner_of(&node.name, &check.id)
                        .filter(|old| service.as_ref().is_none_or(|service| service.id != *old));
                    (is_of_new_service(check) || self.owner(&node.name, &check.service_id))
                        && replaced.is_none_or(|old| self.owner(&node.name, old))
                };
                (stays && (service.is_some() || !checks.is_empty()) || self.put_node(node))
                    && service
                        .iter()
                        .all(|service| self.put_service(&node.name, &service.id, &service.name))
                    && checks.iter().all(may_check)
            }
            CatalogCommand::DeregisterNode { node, .. } => self.node(node),
            CatalogCommand::DeregisterService { node, service } => self.remove(node, service),
            CatalogCommand::DeregisterCheck { node, check } => {
                self.remove(node, self.owner_of(node, check).unwrap_or_default())
            }
        }
    }

    fn catalog_operation(&self, op: &CatalogOp) -> bool {
        match op {
            CatalogOp::PutNode { node, .. } => self.put_node(node),
            CatalogOp::DeleteNode { node, .. } => {
                let stored = self
                    .model
                    .catalog
                    .with_id(node.id)
                    .or(self.model.catalog.node(&node.name));
                self.may.writes(
                    "node",
                    stored.map_or(&node.name, |stored| stored.node.name.as_str()),
                )
            }
            CatalogOp::PutService { node, service, .. } => {
                self.put_service(node, &service.id, &service.name)
            }
            CatalogOp::DeleteService { node, service, .. } => self.remove(node, service),
            CatalogOp::PutCheck { node, check, .. } => {
                self.owner(node, &check.service_id)
                    && self
                        .owner_of(node, &check.id)
                        .is_none_or(|old| self.owner(node, old))
            }
            CatalogOp::DeleteCheck { node, check, .. } => {
                self.remove(node, self.owner_of(node, check).unwrap_or_default())
            }
        }
    }

    fn stored_name<'a>(&'a self, name: &'a NodeName) -> &'a str {
        self.model
            .catalog
            .node(name.as_str())
            .map_or(name, |stored| &stored.node.name)
            .as_str()
    }

    fn node(&self, name: &NodeName) -> bool {
        self.may.writes("node", self.stored_name(name))
    }

    fn put_node(&self, node: &NodeSpec) -> bool {
        let renamed = self.model.catalog.with_id(node.id);
        self.may.writes("node", node.name.as_str())
            && self.node(&node.name)
            && renamed.is_none_or(|old| self.node(&old.node.name))
    }

    fn put_service(&self, node: &NodeName, id: &str, name: &str) -> bool {
        self.may.writes("service", name)
            && self
                .service_name(node, id)
                .is_none_or(|old| self.may.writes("service", old))
    }

    fn remove(&self, node: &NodeName, service_id: &str) -> bool {
        self.node(node) || self.owner(node, service_id)
    }

    /// The permission on an instance, or on its node if there is no such instance.
    fn owner(&self, node: &NodeName, service_id: &str) -> bool {
        self.service_name(node, service_id)
            .map_or_else(|| self.node(node), |name| self.may.writes("service", name))
    }

    fn service_name(&self, node: &NodeName, id: &str) -> Option<&str> {
        Some(
            &self
                .model
                .catalog
                .node(node.as_str())?
                .services
                .get(id)?
                .name,
        )
    }

    /// The ID of a stored check's instance; empty for a check of the node.
    fn owner_of(&self, node: &NodeName, check: &str) -> Option<&str> {
        Some(
            &self
                .model
                .catalog
                .node(node.as_str())?
                .checks
                .get(check)?
                .service_id,
        )
    }
}

fn text(key: &Key) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(key)
}
