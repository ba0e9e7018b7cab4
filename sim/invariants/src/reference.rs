//! The model's keys at every index, in the form that the checker takes.

use super::migration;
use super::state_model::{self, StateModel};
use muster_checker::Found;
use muster_checker::witness::{Change, Law, Log, Written};
use muster_model::{Index, Key};
use muster_state::{Command, KvCommand};
use sim_plan::Workload;
use sim_record::Violation;
use sim_record::observation::Applied;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The KV store at each index according to the log.
pub struct Reference {
    log: Log,
}

impl Reference {
    /// Replays the applied entries. The first record of each index counts; `one_log` compares the others.
    pub fn of(applied: &[Applied]) -> Reference {
        Reference::continuing(&[], applied)
    }

    /// Like [`of`](Self::of), for a cluster whose keys were in the `old` log until the switch of a migration.
    pub(super) fn continuing(old: &[Applied], applied: &[Applied]) -> Reference {
        let (mut written, _) = Reference::replay(old);
        let (own, switch) = Reference::replay(applied);

        written.retain(|it| switch.is_none_or(|switch| it.index < switch));
        written.extend(own);
        Reference {
            log: Log::whole(&written),
        }
    }

    /// The writes of one log, and the index of a migration's switch.
    fn replay(applied: &[Applied]) -> (Vec<Written>, Option<Index>) {
        let mut written = Vec::new();
        let mut switch = None;
        state_model::replay_log(applied, |entry, after, _| {
            let Some(command) = &entry.whole else { return };
            let index = after.index_of(entry.index);
            if migration::is_switch(entry) {
                switch = Some(index);
                // They were refused, because the old cluster had the keys.
                written.clear();
            }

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
        });
        (written, switch)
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
}

/// K6 for a run in which several `logs` take writes. Each of the users' values is unique.
pub(super) fn repeated_write(logs: &[&[Applied]]) -> Option<Violation> {
    let entries = logs
        .iter()
        .flat_map(|log| state_model::entries(log).into_values());
    let mut seen = BTreeSet::new();

    for entry in entries {
        if let Some(Command::Kv(KvCommand::Put { key, value, .. })) = entry.whole.as_deref()
            && key.starts_with(Workload::Keys.prefix().as_bytes())
            && !seen.insert(value)
        {
            return Some(Violation {
                id: Law::AtMostOnce.id(),
                message: format!(
                    "the write of {} to {} is logged twice",
                    text(value),
                    text(key)
                ),
                at: entry.at,
            });
        }
    }
    None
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

/// Lossy, but workloads write only UTF-8.
fn text(bytes: &[u8]) -> Arc<str> {
    String::from_utf8_lossy(bytes).into()
}
