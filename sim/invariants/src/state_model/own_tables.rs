//! The tables that describe the cluster and not its data: its ID, its journal, the logins of the web UI, and the phase
//! of a migration. Archives omit them.

use super::{CatalogNode, StateModel};
use muster_model::{FormatLevel, Index, Key, Timestamp};
use muster_state::acl::{AclCommand, AclWrite, AuthCommand};
use muster_state::checks::SERF_HEALTH;
use muster_state::journal::{AccessChange, AccessObject, JournalEvent};
use muster_state::migration::{MigrationPhase, MigrationStep};
use muster_state::web_logins::{LOGIN_LEASE, MAX_LOGIN_AGE, WebLoginCommand, WebLoginId};
use muster_state::{Command, KvCommand, State, TxnOp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The journal is compared for so many indexes. It drops no entry that is that recent.
const JOURNAL_WINDOW: Index = 200;

#[derive(Debug, Clone, Default)]
pub(super) struct OwnTables {
    cluster: Option<u64>,
    /// Each event with its index, as [`summary`] puts it.
    journal: Arc<BTreeSet<(Index, String)>>,
    logins: Arc<BTreeMap<WebLoginId, ModelLogin>>,
    migration: Option<MigrationPhase>,
}

#[derive(Debug, Clone, Copy)]
struct ModelLogin {
    has_ended: bool,
    expires: Timestamp,
    deadline: Timestamp,
}

/// What the model knows of an event. `None` for those of the built-in CA, which has a model of its own.
fn summary(event: &JournalEvent) -> Option<String> {
    use AccessObject::{CaRoot, JoinToken, Node};

    let text = match event {
        JournalEvent::NodeFailed(node) => format!("{node} failed"),
        JournalEvent::NodeReturned(node) => format!("{node} returned"),
        JournalEvent::NodeRemoved(node) => format!("{node} was removed"),
        JournalEvent::InstanceRemoved { node, id, .. } => format!("{node}/{id} was removed"),
        JournalEvent::KeysDeleted { count, .. } => format!("{count} keys were deleted"),
        JournalEvent::LockLost { key, others, .. } => format!("{key:?} and {others} were lost"),
        JournalEvent::Access {
            object: CaRoot | JoinToken | Node,
            ..
        } => return None,
        JournalEvent::Access { object, change, .. } => format!("{object:?} was {change:?}"),
        _ => format!("{event:?}"),
    };
    Some(text.to_lowercase())
}

fn has_failed(node: &CatalogNode) -> Option<bool> {
    let check = node.checks.get(SERF_HEALTH)?;
    Some(check.status.is_critical())
}

fn deletes_tree(command: &Command) -> bool {
    let is_tree = |it: &KvCommand| matches!(it, KvCommand::DeleteTree { .. });
    match command {
        Command::Kv(it) | Command::Fenced { then: it, .. } => is_tree(it),
        Command::Txn(ops) => ops
            .iter()
            .any(|op| matches!(op, TxnOp::Kv(it) if is_tree(it))),
        _ => false,
    }
}

impl StateModel {
    /// The format level that is in force.
    pub fn format(&self) -> FormatLevel {
        self.restores.format
    }

    /// How a server's `state` differs from the model in these tables, in a sentence.
    pub(crate) fn difference_in_own_tables(&self, state: &State, index: Index) -> Option<String> {
        let own = &self.own;
        if own.cluster != state.cluster() {
            return Some(format!("the cluster's ID is {:?}", state.cluster()));
        }

        let phase = state.migration().map(|it| it.phase);
        if own.migration != phase {
            return Some(format!(
                "the migration is {phase:?} in place of {:?}",
                own.migration
            ));
        }

        for (id, login) in own.logins.iter() {
            let row = state.web_logins().find(id);
            let row = row.map(|row| (row.sealed.is_empty(), row.expires));
            if row != Some((login.has_ended, login.expires)) {
                return Some(format!("a web login is {row:?} in place of {login:?}"));
            }
        }

        let is_recent = |(at, _): &(Index, String)| at + JOURNAL_WINDOW > index;
        let entries = state.journal().entries();
        let entries = entries.filter_map(|it| Some((it.index, summary(&it.event)?)));
        let theirs = BTreeSet::from_iter(entries.filter(is_recent));
        let ours = BTreeSet::from_iter(own.journal.iter().filter(|it| is_recent(it)).cloned());

        let event = ours.symmetric_difference(&theirs).next()?;
        let verb = if ours.contains(event) { "lacks" } else { "has" };
        Some(format!("the journal {verb} {event:?}"))
    }

    pub(super) fn note(&mut self, index: Index, event: &JournalEvent) {
        let needs = match event {
            JournalEvent::Access { .. } => FormatLevel::AUTHORED_JOURNAL,
            _ => FormatLevel::JOURNAL,
        };
        if let Some(text) = summary(event).filter(|_| self.format() >= needs) {
            Arc::make_mut(&mut self.own.journal).insert((index, text));
        }
    }

    /// Notes that the node `old` has become `new`. One of them is `None` if the node is new, or was removed.
    pub(super) fn note_node_change(
        &mut self,
        index: Index,
        old: Option<&CatalogNode>,
        new: Option<&CatalogNode>,
    ) {
        let node = new.or(old).expect("a node has changed").node.name.clone();

        let ids = old.iter().flat_map(|old| old.services.keys());
        for id in ids.filter(|id| new.is_none_or(|new| !new.services.contains_key(*id))) {
            let event = JournalEvent::InstanceRemoved {
                node: node.clone(),
                service: Arc::default(),
                id: id.as_str().into(),
                cause: Default::default(),
            };
            self.note(index, &event);
        }

        let event = match (old.and_then(has_failed), new.map(has_failed)) {
            (Some(_), None) => JournalEvent::NodeRemoved(node),
            (None | Some(false), Some(Some(true))) => JournalEvent::NodeFailed(node),
            (Some(true), Some(Some(false))) => JournalEvent::NodeReturned(node),
            _ => return,
        };
        self.note(index, &event);
    }

    /// Notes the keys that `command` has deleted recursively, if there were `before` so many.
    pub(super) fn note_deleted_keys(&mut self, index: Index, command: &Command, before: usize) {
        let count = before.saturating_sub(self.rows.len()) as u64;
        if count > 0 && deletes_tree(command) {
            let prefix = Key::default();
            self.note(index, &JournalEvent::KeysDeleted { prefix, count });
        }
    }

    /// Notes what `command`, which is about to be applied, does to an object that grants access.
    pub(super) fn note_access(&mut self, index: Index, command: &AclCommand) {
        use AccessChange::{Created, Deleted, Updated};
        use AccessObject::{AuthMethod, BindingRule, Policy, Role, Token};

        let (acl, auth) = (&self.acl, &self.acl.auth);
        let of = |write: &AclWrite| match write {
            AclWrite::Create(_) => Created,
            AclWrite::Update(_) => Updated,
        };

        let (object, change) = match command {
            AclCommand::Initialize(Some(ids)) if acl.token_of(ids.secret.reveal()).is_none() => {
                (Token, Created)
            }
            AclCommand::Bootstrap { .. }
            | AclCommand::CreateToken { .. }
            | AclCommand::CloneToken { .. } => (Token, Created),
            AclCommand::UpdateToken { .. } => (Token, Updated),
            AclCommand::DeleteToken(id) if acl.tokens.contains_key(id) => (Token, Deleted),
            AclCommand::SetPolicy(write, _) => (Policy, of(write)),
            AclCommand::DeletePolicy(id) if acl.policies.contains_key(id) => (Policy, Deleted),
            AclCommand::SetRole(write, _) => (Role, of(write)),
            AclCommand::DeleteRole(id) if acl.roles.contains_key(id) => (Role, Deleted),
            AclCommand::Auth(command) => match command {
                AuthCommand::SetMethod(spec) if auth.methods.contains_key(&spec.name) => {
                    (AuthMethod, Updated)
                }
                AuthCommand::SetMethod(_) => (AuthMethod, Created),
                AuthCommand::DeleteMethod(name) if auth.methods.contains_key(name) => {
                    (AuthMethod, Deleted)
                }
                AuthCommand::SetRule(write, _) => (BindingRule, of(write)),
                AuthCommand::DeleteRule(id) if auth.rules.contains_key(id) => {
                    (BindingRule, Deleted)
                }
                _ => return,
            },
            _ => return,
        };

        let name = Arc::default();
        self.note(
            index,
            &JournalEvent::Access {
                object,
                name,
                change,
            },
        );
    }
}

impl OwnTables {
    /// What outlasts a restore.
    pub(super) fn after_restore(self) -> OwnTables {
        OwnTables {
            migration: None,
            ..self
        }
    }

    pub(super) fn name_cluster(&mut self, id: u64) {
        self.cluster.get_or_insert(id);
    }

    pub(super) fn change_login(&mut self, now: Timestamp, command: &WebLoginCommand) {
        let logins = Arc::make_mut(&mut self.logins);
        logins.retain(|_, login| login.expires > now);

        let new = |life| ModelLogin {
            has_ended: false,
            expires: now,
            deadline: now.after(life),
        };
        let login = match command {
            WebLoginCommand::Begin { id, life, .. } => {
                Some(logins.entry(*id).or_insert(new(MAX_LOGIN_AGE.min(*life))))
            }
            WebLoginCommand::Renew(id) => logins.get_mut(id),
            WebLoginCommand::End(id) => {
                let login = logins.entry(*id).or_insert(new(MAX_LOGIN_AGE));
                (login.has_ended, login.expires) = (true, login.deadline);
                None
            }
        };

        if let Some(login) = login.filter(|it| !it.has_ended) {
            login.expires = now.after(LOGIN_LEASE).min(login.deadline);
        }
    }

    /// Follows a step that the servers have accepted.
    pub(super) fn follow_migration(&mut self, step: &MigrationStep) {
        use MigrationPhase::{Following, Lifting, Switched, Switching};

        self.migration = Some(match (step, self.migration) {
            (MigrationStep::Start(..), None) | (MigrationStep::Follow, _) => Following,
            (
                MigrationStep::Freeze(_) | MigrationStep::Fence { .. } | MigrationStep::AwaitBackup,
                _,
            ) => Switching,
            (MigrationStep::Abort, Some(Switching)) | (MigrationStep::Lift(_), _) => Lifting,
            (MigrationStep::Finish, _) => Switched,
            _ => return,
        });
    }

    pub(super) fn finish_switch(&mut self) {
        self.migration = Some(MigrationPhase::Finishing);
    }
}
