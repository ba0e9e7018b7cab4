//! A reference model of the replicated state: replays applied commands on plain maps, independently of the product's
//! tables.

mod acl;
mod auth;
mod catalog;
mod catalog_rows;
mod kv;
mod migration;
mod own_tables;
mod permissions;
mod queries;
mod restore;
mod sessions;
mod txn;

pub use acl::{AclModel, ModelToken};
pub use auth::AuthModel;
pub use catalog::NodeVersions;
pub use catalog_rows::{Catalog, CatalogNode};
pub use permissions::{AccessLevel, Permissions};
pub use txn::ModelRow;

use migration::KeyOwner;
use muster_checker::Nanos;
use muster_model::{Coordinate, Index, Key, LockToken, SessionId, Timestamp};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::autopilot::AutopilotSettings;
use muster_state::migration::MigrationStep;
use muster_state::queries::QuerySpec;
use muster_state::sessions::SessionSpec;
use muster_state::timers::{Expiry, Span, Timer};
use muster_state::{Command, Reply, RestoreCommand, State};
use own_tables::OwnTables;
use restore::Restores;
use sim_record::observation::Applied;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

/// `CreateIndex` and `ModifyIndex` of a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RowVersion {
    /// `CreateIndex`.
    pub created: Index,
    /// `ModifyIndex`.
    pub modified: Index,
}

impl RowVersion {
    /// The version that a write at `index` gives a row.
    fn after(before: Option<RowVersion>, index: Index) -> RowVersion {
        RowVersion {
            created: before.map_or(index, |before| before.created),
            modified: index,
        }
    }
}

/// A row with its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned<T> {
    /// The row's content.
    pub spec: T,
    /// The row's indexes.
    pub version: RowVersion,
}

/// Creates or replaces a row.
fn store<K: Ord, T>(table: &mut BTreeMap<K, Versioned<T>>, key: K, spec: T, index: Index) {
    let version = RowVersion::after(table.get(&key).map(|row| row.version), index);
    table.insert(key, Versioned { spec, version });
}

/// The first row in which a server's table differs from the model's.
pub(super) fn differing<K: Ord + Debug, T: PartialEq + Debug>(
    what: &str,
    model: &BTreeMap<K, T>,
    server: &BTreeMap<K, T>,
) -> Option<String> {
    let key = model
        .keys()
        .chain(server.keys())
        .find(|key| model.get(key) != server.get(key))?;
    Some(format!(
        "{what} {key:?} is {:?} in place of {:?}",
        server.get(key),
        model.get(key)
    ))
}

/// A KV entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Row {
    /// The stored value.
    pub value: Vec<u8>,
    /// `Flags`, opaque to the server.
    pub flags: u64,
    /// `CreateIndex`.
    pub created: Index,
    /// `ModifyIndex`.
    pub modified: Index,
    /// `LockIndex`.
    pub locks: u64,
    /// The session that holds its lock.
    pub holder: Option<SessionId>,
}

/// The whole replicated state. Tables that seldom change are shared between clones.
#[derive(Debug, Clone, Default)]
pub struct StateModel {
    /// Nodes, instances and checks.
    pub catalog: Catalog,
    /// The versions of the catalog's rows, by lower-case node name.
    pub versions: BTreeMap<String, Arc<NodeVersions>>,
    /// Network coordinates, by lower-case node name.
    pub coordinates: BTreeMap<String, Coordinate>,
    /// How the catalog spelled each node at the last update of its coordinate.
    pub(crate) coordinate_names: BTreeMap<String, String>,
    /// Prepared queries by ID.
    pub queries: Arc<BTreeMap<String, Versioned<QuerySpec>>>,
    /// Tokens, policies and roles.
    pub acl: Arc<AclModel>,
    /// Autopilot's settings.
    pub autopilot: Option<Versioned<AutopilotSettings>>,
    /// Sessions by ID.
    pub sessions: BTreeMap<SessionId, Versioned<Arc<SessionSpec>>>,
    rows: BTreeMap<Key, Row>,
    delayed: BTreeMap<SessionId, BTreeSet<Key>>,
    /// Each timer's length, and the index at which it started, ignoring restores.
    timers: BTreeMap<Timer, Span>,
    restores: Restores,
    /// The keys that the last command changed.
    touched: BTreeSet<Key>,
    /// The index and the state digest of the last command, if it was a restore.
    replaced: Option<(Index, u128)>,
    key_owner: KeyOwner,
    own: OwnTables,
    /// Whether ACL rows may outlast a restore: those of the built-in CA or a migration, and revocations.
    adopts_acls: bool,
}

/// The reply that a command must produce.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expected {
    /// Whether the command took effect.
    Took(bool),
    /// The fencing token is no longer valid.
    LockLost,
    /// The command is rejected: no such session or restore.
    Refused,
    /// The rows that a transaction returns; `None` if it was rolled back.
    Txn(Option<Vec<ModelRow>>),
    /// A sequential key was created.
    Created(Key),
}

impl Expected {
    /// Whether `reply` matches.
    pub fn is(&self, reply: &Reply) -> bool {
        match self {
            Expected::Took(true) => matches!(
                reply,
                Reply::Took(true) | Reply::Locked(_) | Reply::Restored(_)
            ),
            Expected::Took(false) => *reply == Reply::Took(false),
            Expected::LockLost => matches!(reply, Reply::LockLost(_)),
            Expected::Refused => matches!(reply, Reply::Refused(_) | Reply::Denied(_)),
            Expected::Created(key) => {
                matches!(reply, Reply::Created(made) | Reply::Locked(LockToken { key: made, .. }) if made == key)
            }
            Expected::Txn(rows) => txn::is(rows.as_deref(), reply),
        }
    }
}

/// The earliest record of each log entry, by index. [`crate`] compares the others.
pub fn entries(applied: &[Applied]) -> BTreeMap<Index, &Applied> {
    let mut entries: BTreeMap<Index, &Applied> = BTreeMap::new();
    for entry in applied {
        let first = entries.entry(entry.index).or_insert(entry);
        if entry.at < first.at {
            *first = entry;
        }
    }
    entries
}

/// Replays the log. `look` receives each entry, the model after it and the expected reply. A rejected command is
/// skipped unless the model can predict the rejection.
pub fn replay_log(
    applied: &[Applied],
    mut look: impl FnMut(&Applied, &StateModel, Option<Expected>),
) {
    let mut model = StateModel::default();
    for entry in entries(applied).into_values() {
        let refused = matches!(
            entry.reply,
            Reply::Refused(_) | Reply::Denied(_) | Reply::Superseded { .. }
        );
        let expected = match &entry.whole {
            Some(command) if !refused || is_known(command) => {
                model.apply(entry.index, entry.stamp, command)
            }
            Some(_) | None => model.rest(),
        };

        if entry.whole.as_deref().is_some_and(has_unknown_tokens)
            && (model.adopts_acls || model.replaced.is_none())
            && let Some(state) = state_after(entry, applied)
        {
            model.acl = Arc::new(AclModel::of(state.acl()));
        }
        look(entry, &model, expected);
    }
}

/// The state after `entry`. A server whose state was altered records none, so it may be another server's.
fn state_after<'a>(entry: &'a Applied, applied: &'a [Applied]) -> Option<&'a State> {
    let replicas = applied
        .iter()
        .filter(|it| it.index == entry.index && it.command == entry.command);
    std::iter::once(entry)
        .chain(replicas)
        .find_map(|it| it.after.as_ref())
}

/// Whether the model takes the ACL tables after this command from a server. It knows neither the built-in CA, whose
/// agent tokens also outlast a restore, nor a migration's copies, nor the claims of a login that does not repeat them
/// in its `Meta`.
pub(crate) fn has_unknown_tokens(command: &Command) -> bool {
    match command {
        Command::Identity(_) | Command::Restore(RestoreCommand::Commit { .. }) => true,
        Command::Migration(command) => matches!(
            command.step,
            MigrationStep::CopyAcls(..) | MigrationStep::Activate(_)
        ),
        Command::Acl(AclCommand::Auth(AuthCommand::IssueToken(login))) => {
            AuthModel::meta_of(login).is_empty()
        }
        _ => false,
    }
}

/// Whether [`StateModel::apply`] itself rejects such a command. For the others, see [`StateModel::rejects`].
fn is_known(command: &Command) -> bool {
    matches!(
        command,
        Command::Kv(_) | Command::Fenced { .. } | Command::Sequence { .. } | Command::Restore(_)
    )
}

impl StateModel {
    /// The live sessions.
    pub fn sessions(&self) -> BTreeSet<SessionId> {
        self.sessions.keys().copied().collect()
    }

    /// The entries with this prefix.
    pub fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Key, &'a Row)> {
        self.rows
            .iter()
            .filter(move |(key, _)| key.starts_with(prefix.as_bytes()))
    }

    /// `None` if the key is absent.
    pub fn row(&self, key: &Key) -> Option<&Row> {
        self.rows.get(key)
    }

    /// The keys that the last command changed. Empty after a restore: see [`StateModel::replaced`].
    pub fn touched(&self) -> &BTreeSet<Key> {
        &self.touched
    }

    /// The index of the last command, if it was a restore.
    pub fn replaced(&self) -> Option<Index> {
        self.replaced.map(|(index, _)| index)
    }

    /// The digest of the restored state, if the last command was a restore.
    pub fn placed(&self) -> Option<u128> {
        self.replaced.map(|(_, state)| state)
    }

    /// The index of the changes that the log entry at `log` makes.
    pub fn index_of(&self, log: Index) -> Index {
        log + self.restores.ahead()
    }

    /// The running timers.
    pub fn timers(&self) -> &BTreeMap<Timer, Span> {
        &self.timers
    }

    /// The index at which a key's TTL started, if it has one.
    pub fn lives_since(&self, key: &Key) -> Option<Index> {
        self.timers
            .get(&Timer::Key(key.clone()))
            .map(|span| span.since)
    }

    /// The tokens that are valid.
    pub fn tokens(&self) -> BTreeSet<LockToken> {
        let mut tokens = self.held_tokens();
        tokens.retain(|token| token.create_index >= self.restores.min_token_index);
        tokens
    }

    /// The tokens of all locks that are held.
    fn held_tokens(&self) -> BTreeSet<LockToken> {
        let token = |(key, row): (&Key, &Row)| {
            Some(LockToken {
                session: row.holder?,
                key: key.clone(),
                create_index: row.created,
                lock_index: row.locks,
            })
        };
        self.rows.iter().filter_map(token).collect()
    }

    /// How the state differs from another, in a sentence.
    pub fn difference(&self, other: &StateModel) -> Option<String> {
        let autopilot = || {
            format!(
                "autopilot has {:?} in place of {:?}",
                other.autopilot, self.autopilot
            )
        };
        differing("key", &self.rows, &other.rows)
            .or_else(|| differing("session", &self.sessions, &other.sessions))
            .or_else(|| differing("the lock-delay of", &self.delayed, &other.delayed))
            .or_else(|| differing("timer", &self.timers, &other.timers))
            .or_else(|| differing("node", &self.catalog.nodes, &other.catalog.nodes))
            .or_else(|| differing("the versions of node", &self.versions, &other.versions))
            .or_else(|| differing("the coordinate of", &self.coordinates, &other.coordinates))
            .or_else(|| differing("prepared query", &self.queries, &other.queries))
            .or_else(|| self.acl.difference(&other.acl))
            .or_else(|| (self.autopilot != other.autopilot).then(autopilot))
    }

    /// Whether a server in this state must reject the command, at the leader's time `now`.
    pub fn rejects(&self, command: &Command, now: Timestamp) -> bool {
        match command {
            Command::Catalog(command) | Command::Ordered { command, .. } => {
                self.rejects_catalog(command)
            }
            Command::Session(command) => self.rejects_session(command),
            Command::Query(command) => self.rejects_query(command),
            Command::Acl(command) => self.acl.rejects(command, now),
            _ if is_known(command) => {
                self.clone().apply(Index::MAX / 2, now, command) == Some(Expected::Refused)
            }
            _ => false,
        }
    }

    /// Applies the command at a log index. Returns the expected reply, if it says more than that the command was
    /// accepted.
    pub fn apply(&mut self, log: Index, now: Timestamp, command: &Command) -> Option<Expected> {
        self.rest();
        if let Some(expected) = self.intercept(log, command) {
            return Some(expected);
        }

        let (index, keys_before) = (self.index_of(log), self.rows.len());
        let expected = self.change(log, now, command);
        self.note_deleted_keys(index, command, keys_before);
        expected
    }

    fn change(&mut self, log: Index, now: Timestamp, command: &Command) -> Option<Expected> {
        let index = self.index_of(log);
        match command {
            Command::Fenced { token, .. }
            | Command::Sequence {
                fence: Some(token), ..
            } if !self.tokens().contains(token) => {
                return Some(Expected::LockLost);
            }
            Command::Kv(command) | Command::Fenced { then: command, .. } => {
                return self.kv(index, command);
            }
            Command::Sequence { write, .. } => return self.sequence(index, write),
            Command::Txn(ops) => return Some(self.txn(index, ops)),
            Command::Restore(command) => return Some(self.restore(log, now, command)),
            Command::Autopilot {
                settings,
                condition,
            } => {
                let before = self.autopilot.as_ref().map(|row| row.version);
                let holds = kv::holds(*condition, before.map(|version| version.modified));
                if holds {
                    self.autopilot = Some(Versioned {
                        spec: settings.clone(),
                        version: RowVersion::after(before, index),
                    });
                }
                return Some(Expected::Took(holds));
            }
            Command::Session(command) => self.session(index, command),
            Command::Expire(expired) => {
                expired.iter().for_each(|expiry| self.expire(index, expiry))
            }
            Command::Catalog(command) | Command::Ordered { command, .. } => {
                self.change_catalog(index, command)
            }
            Command::RaiseFormat(level) => self.restores.format = self.restores.format.max(*level),
            Command::Locate(located) => located.iter().for_each(|one| self.locate(one)),
            Command::Query(command) => self.change_query(index, command),
            Command::Acl(command) => {
                self.note_access(index, command);
                Arc::make_mut(&mut self.acl).apply(index, now, command);
            }
            Command::Migration(command) => self.migrate(log, &command.step),
            Command::Identity(_) => self.adopts_acls = true,
            Command::NameCluster(id) => self.own.name_cluster(*id),
            Command::WebLogin(command) => self.own.change_login(now, command),
            Command::Journal(event) => self.note(index, event),
            Command::Nothing => {}
        }
        None
    }

    /// An entry that changes nothing.
    fn rest(&mut self) -> Option<Expected> {
        self.touched.clear();
        self.replaced = None;
        None
    }

    /// Whether the expiry refers to the timer's current run.
    fn stands(&self, expiry: &Expiry) -> bool {
        self.timers
            .get(&expiry.timer)
            .is_some_and(|span| self.restores.counts_from(span.since) == expiry.since)
    }
}

/// When each index was first applied.
pub fn first_applied(applied: &[Applied]) -> BTreeMap<Index, Nanos> {
    entries(applied)
        .into_iter()
        .map(|(index, entry)| (index, entry.at))
        .collect()
}

#[cfg(test)]
mod tests;
