//! Names the objects that a request changes, for the audit log. A name is `KIND:NAME`, such as `key:app/url`.

use crate::local::LocalChange;
use muster_model::Index;
use muster_state::acl::{AclCommand, AclRow, AclWrite, AuthCommand, AuthRow};
use muster_state::{
    CatalogCommand, CatalogOp, Command, KvCommand, QueryCommand, Reply, SessionCommand, TxnOp,
    TxnReply,
};
use std::fmt::Display;

/// As many as a transaction has by default.
const MAX_OBJECTS: usize = 128;
const MAX_NAME_BYTES: usize = 512;

/// What the endpoint has learnt about its request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChangeNotes {
    /// The objects that the request changes, each as `KIND:NAME`.
    pub objects: Vec<String>,
    /// Whether it deletes all keys below a prefix.
    pub deletes_tree: bool,
    /// The index of the change, once it is committed.
    pub index: Option<Index>,
    /// It was answered with success, but its condition did not hold.
    pub is_not_applied: bool,
    /// A transaction's operation lacked a permission.
    pub is_denied: bool,
    /// It has the method of a write, and only reads.
    pub is_read_only: bool,
}

impl ChangeNotes {
    fn add(&mut self, kind: &str, name: impl Display) {
        let mut object = format!("{kind}:{name}");
        object.truncate(object.floor_char_boundary(MAX_NAME_BYTES));

        match self.objects.len() {
            _ if self.objects.contains(&object) => {}
            ..MAX_OBJECTS => self.objects.push(object),
            MAX_OBJECTS => self.objects.push("more".to_owned()),
            _ => {}
        }
    }

    /// Notes the objects that `command` changes.
    pub fn note_command(&mut self, command: &Command) {
        match command {
            Command::Kv(write)
            | Command::Fenced { then: write, .. }
            | Command::Sequence { write, .. } => {
                self.note_kv(write);
            }
            Command::Catalog(command) => self.note_catalog(command),
            Command::Session(
                SessionCommand::Create { id, .. } | SessionCommand::Destroy { id },
            ) => {
                self.add("session", id);
            }
            Command::Query(
                QueryCommand::Create { id, .. }
                | QueryCommand::Update { id, .. }
                | QueryCommand::Delete { id },
            ) => self.add("query", id),
            Command::Txn(ops) => ops.iter().for_each(|op| self.note_op(op)),
            Command::Acl(command) => self.note_acl(command),
            // The path says what it changes.
            _ => {}
        }
    }

    /// Notes the index of a write, whether it was applied, and the objects that only its reply names.
    pub fn note_reply(&mut self, index: Index, reply: &Reply) {
        self.index = Some(index);

        match reply {
            Reply::Took(false) => self.is_not_applied = true,
            Reply::Created(key) if self.objects.iter().any(|it| it.starts_with("key:")) => {
                self.objects.clear();
                self.add("key", String::from_utf8_lossy(key));
            }
            Reply::Acl(row) | Reply::Auth(AuthRow::Acl(row, _)) => match row {
                AclRow::Token(token) => self.add("token", token.accessor),
                AclRow::Policy(policy) => self.add("policy", policy.id),
                AclRow::Role(role) => self.add("role", role.id),
            },
            _ => {}
        }
    }

    /// Notes whether ACLs denied an operation of a failed transaction.
    pub fn note_txn_reply(&mut self, reply: &TxnReply) {
        if let TxnReply::Failed(errors) = reply {
            let mut texts = errors.iter().map(|error| &error.what);
            self.is_denied = texts.any(|text| muster_acl::Denial::is_text_of(text));
        }
    }

    /// Notes the service or check of this agent that `change` concerns.
    pub fn note_local(&mut self, change: &LocalChange) {
        match change {
            LocalChange::RegisterService { definition, .. } => {
                self.add("service", &definition.spec.id)
            }
            LocalChange::DeregisterService { id }
            | LocalChange::ServiceMaintenance { id, .. }
            | LocalChange::EditService { id, .. } => {
                self.add("service", id);
            }
            LocalChange::RegisterCheck { definition } => self.add("check", &definition.id),
            LocalChange::DeregisterCheck { id } | LocalChange::Heartbeat { id, .. } => {
                self.add("check", id)
            }
            LocalChange::NodeMaintenance(_) => {}
        }
    }

    fn note_kv(&mut self, command: &KvCommand) {
        match command {
            KvCommand::Put { key, .. }
            | KvCommand::Delete { key, .. }
            | KvCommand::PutFor { key, .. }
            | KvCommand::Lock { key, .. }
            | KvCommand::Unlock { key, .. } => self.add("key", String::from_utf8_lossy(key)),
            KvCommand::DeleteTree { prefix } => {
                self.deletes_tree = true;
                self.add("delete-tree", String::from_utf8_lossy(prefix));
            }
            KvCommand::ReapTombstones => {}
        }
    }

    fn note_catalog(&mut self, command: &CatalogCommand) {
        self.add("node", command.node());

        match command {
            CatalogCommand::Register {
                service, checks, ..
            } => {
                service.iter().for_each(|it| self.add("service", &it.id));
                checks.iter().for_each(|it| self.add("check", &it.id));
            }
            CatalogCommand::DeregisterService { service, .. } => self.add("service", service),
            CatalogCommand::DeregisterCheck { check, .. } => self.add("check", check),
            CatalogCommand::DeregisterNode { .. } => {}
        }
    }

    fn note_op(&mut self, op: &TxnOp) {
        match op {
            TxnOp::Kv(command) => self.note_kv(command),
            TxnOp::DestroySession { id } => self.add("session", id),
            TxnOp::Catalog(op) => match op {
                CatalogOp::PutNode { node, .. } => self.add("node", &node.name),
                CatalogOp::DeleteNode { node, .. } => match node.id {
                    Some(id) => self.add("node", id),
                    None => self.add("node", &node.name),
                },
                CatalogOp::PutService { service, .. } => self.add("service", &service.id),
                CatalogOp::DeleteService { service, .. } => self.add("service", service),
                CatalogOp::PutCheck { check, .. } => self.add("check", &check.id),
                CatalogOp::DeleteCheck { check, .. } => self.add("check", check),
            },
            TxnOp::Read(_) | TxnOp::Refused { .. } => {}
        }
    }

    fn note_acl(&mut self, command: &AclCommand) {
        match command {
            AclCommand::SetPolicy(_, policy) => self.add("policy", &policy.name),
            AclCommand::SetRole(_, role) => self.add("role", &role.name),
            AclCommand::Auth(AuthCommand::SetMethod(method)) => {
                self.add("auth-method", &method.name)
            }
            AclCommand::Auth(AuthCommand::Login(login)) => self.add("auth-method", &login.method),
            AclCommand::Auth(AuthCommand::SetRule(
                AclWrite::Create(id) | AclWrite::Update(id),
                _,
            )) => {
                self.add("binding-rule", id);
            }
            // The path or the reply names the object.
            _ => {}
        }
    }
}
