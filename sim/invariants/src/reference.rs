//! A reference model of the KV store: every key at every index, and the expected replies.

use super::state_model::{self, Expected, StateModel};
use muster_checker::Found;
use muster_checker::witness::{Change, Log, Written};
use muster_model::{Index, Key};
use muster_state::{Command, KvCommand};
use sim_record::Violation;
use sim_record::observation::Applied;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The KV store at each index according to the log.
pub struct Reference {
    log: Log,
    replies: BTreeMap<Index, Expected>,
}

impl Reference {
    /// Replays the applied entries. The first record of each index counts; `one_log` compares the others.
    pub fn of(applied: &[Applied]) -> Reference {
        let (mut written, mut replies) = (Vec::new(), BTreeMap::new());
        state_model::replay_log(applied, |entry, after, expected| {
            let Some(command) = &entry.whole else { return };
            let index = after.index_of(entry.index);
            written.extend(after.touched().iter().map(|key| changed(index, key, after)));
            written.extend(
                asked(command)
                    .filter(|(key, _)| !after.touched().contains(*key))
                    .map(|(key, change)| Written {
                        index,
                        key: text(key),
                        change,
                        took: false,
                    }),
            );
            if let Some(expected) = expected.filter(|_| is_checked(command)) {
                replies.insert(entry.index, expected);
            }
        });
        Reference {
            log: Log::whole(&written),
            replies,
        }
    }

    /// The log for the checker.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The entry of `key` at `index`; `None` if absent.
    pub fn at(&self, key: &str, index: Index) -> Option<Found> {
        let version = self.log.at(key, index)?;
        Some(Found {
            value: version.value.clone()?,
            modify: version.modify,
            create: version.create,
        })
    }

    /// Every key below `prefix` at `index`, in byte order.
    pub fn below(&self, prefix: &str, index: Index) -> Vec<(Arc<str>, Found)> {
        let keys = self.log.keys().filter(|key| key.starts_with(prefix));
        keys.filter_map(|key| Some((key.clone(), self.at(key, index)?)))
            .collect()
    }

    /// K4: replies of servers that differ from the model.
    pub(super) fn disagreements(&self, applied: &[Applied]) -> Vec<Violation> {
        let mut found = Vec::new();
        for entry in applied {
            let Some(expected) = self.replies.get(&entry.index) else {
                continue;
            };
            if !expected.is(&entry.reply) {
                let (server, reply, index) = (entry.server, &entry.reply, entry.index);
                let message = format!(
                    "{server} answered {reply:?} at {index}, the reference {expected:?}: {:?}",
                    entry.whole
                );
                found.push(Violation {
                    id: "K4-index-honesty",
                    message,
                    at: entry.at,
                });
            }
        }
        found
    }
}

/// The effect of a command on a key.
fn changed(index: Index, key: &Key, after: &StateModel) -> Written {
    let change = after
        .row(key)
        .map_or(Change::Delete, |row| Change::Put(text(&row.value)));
    Written {
        index,
        key: text(key),
        change,
        took: true,
    }
}

/// The one key that a plain write or deletion is about, whether it takes effect or not.
fn asked(command: &Command) -> impl Iterator<Item = (&Key, Change)> {
    let asked = match command {
        Command::Kv(KvCommand::Put { key, value, .. }) => Some((key, Change::Put(text(value)))),
        Command::Kv(KvCommand::Delete { key, .. }) => Some((key, Change::Delete)),
        Command::Kv(
            KvCommand::DeleteTree { .. } | KvCommand::PutFor { .. } | KvCommand::ReapTombstones,
        ) => None,
        Command::Kv(KvCommand::Lock { .. } | KvCommand::Unlock { .. }) => None,
        Command::Nothing
        | Command::Catalog(_)
        | Command::Ordered { .. }
        | Command::Autopilot { .. }
        | Command::Locate(_) => None,
        Command::Session(_) | Command::Expire(_) | Command::Txn(_) | Command::Fenced { .. } => None,
        Command::Restore(_)
        | Command::Query(_)
        | Command::Identity(_)
        | Command::Migration(_)
        | Command::WebLogin(_)
        | Command::RaiseFormat(_)
        | Command::NameCluster(_)
        | Command::Journal(_)
        | Command::Acl(_)
        | Command::Sequence { .. } => None,
    };
    asked.into_iter()
}

/// Whether its reply is checked here. [`super::locks`] checks those of locks.
fn is_checked(command: &Command) -> bool {
    match command {
        Command::Kv(
            KvCommand::Put { .. }
            | KvCommand::PutFor { .. }
            | KvCommand::Delete { .. }
            | KvCommand::DeleteTree { .. },
        ) => true,
        Command::Txn(_) | Command::Restore(_) => true,
        Command::Kv(
            KvCommand::Lock { .. } | KvCommand::Unlock { .. } | KvCommand::ReapTombstones,
        ) => false,
        Command::Nothing
        | Command::Catalog(_)
        | Command::Ordered { .. }
        | Command::Autopilot { .. }
        | Command::Locate(_) => false,
        Command::Session(_)
        | Command::Expire(_)
        | Command::Fenced { .. }
        | Command::Query(_)
        | Command::Identity(_)
        | Command::Migration(_)
        | Command::WebLogin(_)
        | Command::RaiseFormat(_)
        | Command::NameCluster(_)
        | Command::Journal(_)
        | Command::Acl(_)
        | Command::Sequence { .. } => false,
    }
}

/// Lossy, but workloads write only UTF-8.
fn text(bytes: &[u8]) -> Arc<str> {
    String::from_utf8_lossy(bytes).into()
}
