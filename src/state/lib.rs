//! Layer 1: the replicated state machine. [`State::apply`] is the only mutation, and is a deterministic function of the
//! state, the index and the stamped command.
//!
//! This crate is sans-IO, and may use `muster-model` and `muster-acl`. It knows nothing of Raft, gossip or HTTP.
//!
//! Each table has its own module. A new table adds a field to [`State`], a [`Command`], its [`muster_model::Topic`]s
//! and a section kind in `snapshot`.

pub mod acl;
mod addresses;
#[cfg(any(test, feature = "testing"))]
pub mod arbitrary;
pub mod archive;
pub mod autopilot;
pub mod backup;
mod catalog;
pub mod checks;
mod command;
pub mod coordinates;
mod dotted_names;
mod format;
pub mod identity;
mod interner;
mod invariants;
pub mod journal;
pub mod kv;
mod kv_writes;
pub mod migration;
mod node_key;
pub mod nodes;
mod order;
pub mod queries;
pub mod recent_changes;
mod removed_names;
mod restore;
mod rows;
mod sequence;
pub mod services;
pub mod sessions;
mod snapshot;
pub mod timers;
pub mod txn;
pub mod web_logins;
mod write_order;

pub use command::{
    CatalogCommand, Command, Condition, KvCommand, NodeUpdate, Reply, Stamped, StampedFields,
    WriteOrder, WriteOrderFields,
};
use muster_model::Touched;
pub use queries::QueryCommand;
pub use restore::{RestoreCommand, RestoreOptions};
pub use rows::{CatalogRows, NodeRows, StateRows, WithIndexes};
pub use sessions::SessionCommand;
pub use snapshot::batches;
pub use txn::{CatalogOp, TxnOp, TxnRead, TxnReply};
pub use write_order::{MAX_LIFE_STEP, MAX_OPEN_WRITES};

use muster_model::{FormatLevel, Index, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Detached rows cleared by every command. The leader proposes larger batches, but only while it has such rows itself.
const CLEARED_IN_PASSING: usize = 32;

/// About what a row takes in memory besides its encoding: its allocations, and its place in the indexes.
pub const ROW_OVERHEAD: u64 = 128;

/// All tables. Cloning is cheap and gives an immutable view.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    kv: kv::Kv,
    nodes: nodes::Nodes,
    services: services::Services,
    checks: checks::CheckTable,
    histories: checks::CheckHistories,
    recent: recent_changes::RecentChanges,
    fences: write_order::AcceptedByAgent,
    pools: interner::RowInterner,
    autopilot: autopilot::AutopilotTable,
    sessions: sessions::Sessions,
    timers: timers::Timers,
    coordinates: coordinates::Coordinates,
    queries: queries::Queries,
    /// Behind one pointer: the state is cloned for every batch, and these seldom change.
    acl: Arc<acl::AclTables>,
    identity: Arc<identity::IdentityTable>,
    migration: Option<Arc<migration::Migration>>,
    web_logins: web_logins::WebLoginTable,
    lineage: restore::Lineage,
    cluster: Option<u64>,
    journal: journal::ClusterJournal,
    format: FormatLevel,
    /// Boxed, since it exists only during a restore.
    restoring: Option<Box<restore::RestoreInProgress>>,
}

/// The context in which a command is applied.
#[derive(Debug, Clone, Copy)]
struct AppliedAt {
    /// The command's index.
    index: Index,
    /// The leader's timestamp.
    at: Timestamp,
    /// The active format level.
    format: FormatLevel,
}

/// The indexes of a read result, for blocking queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexMarks {
    /// The index reported to the client (`X-Consul-Index`). It never decreases for one state.
    pub index: Index,
    /// The last known change of exactly the requested data; at most `index`. A blocking query waits while this does not
    /// exceed the client's index. `index` would not do: for a missing key it is the table's, and rises with every
    /// unrelated write.
    pub changed: Index,
}

impl IndexMarks {
    /// Sets both to `index`.
    pub const fn at(index: Index) -> IndexMarks {
        IndexMarks {
            index,
            changed: index,
        }
    }

    /// Raises both to `floor`.
    #[must_use]
    pub fn at_least(self, floor: Index) -> IndexMarks {
        IndexMarks {
            index: self.index.max(floor),
            changed: self.changed.max(floor),
        }
    }
}

impl State {
    /// Applies the command of the log entry at `log`, which must be greater than that of any command before. Its
    /// changes have [the index](State::index_of) of that entry.
    pub fn apply(&mut self, log: Index, stamped: &Stamped) -> (Reply, Touched) {
        let (reply, touched) = self.apply_unlisted(log, stamped);
        (reply.listed(), touched)
    }

    /// The same in a time that depends only on the command and on what it changes: the trees that a transaction reads
    /// are not listed.
    pub fn apply_unlisted(&mut self, log: Index, stamped: &Stamped) -> (Reply, Touched) {
        let index = self.index_of(log);
        assert!(
            index > self.last_change(),
            "commands are applied in the order of their indexes"
        );
        let (mut touched, catalog_index) = (Touched::default(), self.last_catalog_change());
        let keys_before = self.kv.len();
        self.kv.history.turn(stamped.at);
        self.kv.history.set_author(stamped.optional.author);
        let at = AppliedAt {
            index,
            at: stamped.at,
            format: self.format,
        };
        let author = self.journal_author(stamped);
        let access_event = self.access_event(&stamped.command);

        let reply = match &stamped.command {
            Command::Restore(RestoreCommand::Commit { restore }) if self.awaits_backup() => self
                .take_over_from_backup(log, at, *restore, &mut touched)
                .map_or_else(Reply::Refused, |()| Reply::Took(true)),
            // It was proposed just before the migration began. The switch would lose it.
            command if self.is_following() && command.is_consuls() => {
                Reply::Refused("a migration has just begun: try again".to_owned())
            }
            Command::Nothing => Reply::Done,
            Command::Migration(command) => self
                .migrate(log, at, command, &mut touched)
                .map_or_else(Reply::Refused, |()| Reply::Done),
            Command::Kv(command) => self.apply_kv(at, command, &mut touched),
            Command::Fenced { token, then } => match self.kv.check_token(token) {
                Ok(()) => self.apply_kv(at, then, &mut touched),
                Err(lost) => Reply::LockLost(lost.to_string()),
            },
            Command::Sequence { fence, write } => {
                self.apply_in_sequence(at, fence.as_ref(), write, &mut touched)
            }
            Command::Catalog(command) => catalog::apply(self, at, command, &mut touched),
            Command::Ordered { order, command } => {
                catalog::apply_ordered(self, at, order, command, &mut touched)
            }
            Command::Autopilot {
                settings,
                condition,
            } => self
                .autopilot
                .set(index, settings, *condition, &mut touched),
            Command::Session(command) => sessions::apply(self, at, command, &mut touched),
            Command::Expire(expired) => self.expire(at, expired, &mut touched),
            Command::Txn(ops) => txn::apply(self, at, ops, &mut touched),
            Command::Locate(text) => {
                coordinates::set(self, index, text, &mut touched);
                Reply::Done
            }
            Command::Restore(command) => self.restore(log, stamped, command, &mut touched),
            Command::Query(command) => queries::apply(self, index, command, &mut touched),
            Command::Acl(command) => Arc::make_mut(&mut self.acl).apply(at, command, &mut touched),
            Command::Identity(command) => identity::apply(self, at, command, &mut touched),
            Command::WebLogin(command) => self.web_logins.apply(stamped.at, command),
            Command::NameCluster(id) => {
                self.cluster.get_or_insert(*id);
                Reply::Done
            }
            Command::Journal(event) => {
                self.journal.record(at, (**event).clone());
                Reply::Done
            }
            Command::RaiseFormat(level) => {
                self.note_format_of_birth(*level);
                self.format = self.format.max(*level);
                Reply::Done
            }
        };

        self.note_deleted_keys(at, &stamped.command, keys_before);
        if let Some(event) = access_event
            && !matches!(reply, Reply::Refused(_) | Reply::Denied(_))
        {
            self.journal.record(at, event);
        }
        if let Some(author) = author {
            // A restore has raised the index.
            self.journal.attribute(self.index_of(log), &author);
        }

        sessions::update_checks(self, at, &mut touched);
        self.clear_detached(
            muster_model::simulation::bound("large-delete", CLEARED_IN_PASSING, 0),
            &mut touched,
        );
        self.note_changed_nodes(catalog_index, index, &touched);
        (reply, touched)
    }

    /// Bounds the history of keys by a server's memory limit. That changes no reply to a command, and no snapshot.
    pub fn limit_history(&mut self, memory_bytes: u64) {
        self.kv.history.limit_by_memory(memory_bytes);
    }

    /// The memory of the history of keys.
    pub fn history_bytes(&self) -> usize {
        self.kv.history.bytes()
    }

    /// The bytes that a restore in progress has loaded beside this state.
    pub fn restoring_bytes(&self) -> u64 {
        self.restoring.as_ref().map_or(0, |restore| restore.taken)
    }

    fn clear_detached(&mut self, most: usize, touched: &mut Touched) {
        self.kv.clear_detached(
            most,
            &mut kv::LinkedTables {
                sessions: &mut self.sessions,
                timers: &mut self.timers,
            },
            touched,
        );
    }

    fn apply_kv(&mut self, at: AppliedAt, command: &KvCommand, touched: &mut Touched) -> Reply {
        let mut bonds = kv::LinkedTables {
            sessions: &mut self.sessions,
            timers: &mut self.timers,
        };
        self.kv.apply(at, command, &mut bonds, touched)
    }

    /// Applies the leader's expirations, skipping timers that were reset since.
    fn expire(
        &mut self,
        at: AppliedAt,
        expired: &[timers::Expiry],
        touched: &mut Touched,
    ) -> Reply {
        for expiry in expired {
            if !self.timers.stands(expiry) {
                continue;
            }
            match &expiry.timer {
                timers::Timer::Session(id) => {
                    sessions::end(self, at, *id, &journal::SessionEnd::Expired, touched)
                }
                timers::Timer::LockDelay(id) => sessions::end_lock_delay(self, *id, touched),
                // The key was removed by a bulk prefix deletion.
                timers::Timer::Key(key)
                    if self.kv.get(key).and_then(|entry| entry.ttl()).is_none() =>
                {
                    self.timers.clear(&expiry.timer, touched)
                }
                timers::Timer::Key(key) => {
                    let mut bonds = kv::LinkedTables {
                        sessions: &mut self.sessions,
                        timers: &mut self.timers,
                    };
                    self.kv
                        .delete(at, [key.clone()].into(), &mut bonds, touched);
                }
            }
        }
        Reply::Done
    }

    /// Refreshes the checks stored with an instance, or with the node if `service_id` is empty.
    fn seat_checks(&mut self, folded: &str, service_id: &str) {
        let own: checks::OwnChecks = self.checks.of(folded, service_id).cloned().collect();
        match service_id {
            "" => self.nodes.set_own(folded, own),
            id => self.services.set_own(folded, id, own),
        }
    }

    /// The index of the last command that changed data. Some commands change none, such as the steps of a migration.
    pub fn last_change(&self) -> Index {
        self.kv
            .index
            .max(self.last_catalog_change())
            .max(self.autopilot.index())
            .max(self.queries.index())
            .max(self.acl.index())
            .max(self.identity.marks.0)
            .max(self.sessions.index)
            .max(self.coordinates.index)
            .max(self.restored_at())
    }

    /// The ID that distinguishes clusters with the same datacenter name. A restore does not change it.
    pub fn cluster(&self) -> Option<u64> {
        self.cluster
    }

    /// Tokens, policies and roles.
    pub fn acl(&self) -> &acl::AclTables {
        &self.acl
    }

    /// The built-in CA, join tokens and enrolled nodes.
    pub fn identity(&self) -> &Arc<identity::IdentityTable> {
        &self.identity
    }

    /// The logins of the web UI.
    pub fn web_logins(&self) -> &web_logins::WebLoginTable {
        &self.web_logins
    }

    /// Prepared queries.
    pub fn queries(&self) -> &queries::Queries {
        &self.queries
    }

    /// The KV store.
    pub fn kv(&self) -> &kv::Kv {
        &self.kv
    }

    /// The catalog's nodes.
    pub fn nodes(&self) -> &nodes::Nodes {
        &self.nodes
    }

    /// The catalog's instances.
    pub fn services(&self) -> &services::Services {
        &self.services
    }

    /// The service names, in order, each with the sorted union of its instances' tags.
    pub fn services_listed(&self) -> impl Iterator<Item = (Arc<str>, Vec<Arc<str>>)> {
        self.pools.tags_by_name()
    }

    /// The catalog's checks.
    pub fn checks(&self) -> &checks::CheckTable {
        &self.checks
    }

    /// Recent status changes of the checks.
    pub fn histories(&self) -> &checks::CheckHistories {
        &self.histories
    }

    /// The sessions.
    pub fn sessions(&self) -> &sessions::Sessions {
        &self.sessions
    }

    /// Timers of sessions, key TTLs and lock-delays.
    pub fn timers(&self) -> &timers::Timers {
        &self.timers
    }

    /// Autopilot's settings.
    pub fn autopilot(&self) -> &autopilot::AutopilotTable {
        &self.autopilot
    }

    /// The nodes' network coordinates.
    pub fn coordinates(&self) -> &coordinates::Coordinates {
        &self.coordinates
    }

    /// Whether a leader whose clock shows `now` should propose [`KvCommand::ReapTombstones`].
    pub fn reaping_is_due(&self, now: Timestamp) -> bool {
        self.kv.reaping_is_due(now, self.format)
    }
}

#[cfg(test)]
mod tests;
