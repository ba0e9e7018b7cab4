//! A reference model of keys, sessions and timers: replays applied commands on plain maps, independently of the
//! product's tables.

mod kv;
mod restore;
mod sessions;
mod txn;

use crate::checker::Nanos;
use crate::record::observation::Applied;
use muster::model::{Index, Key, LockToken, SessionId};
use muster::state::sessions::SessionSpec;
use muster::state::timers::{Expiry, Timer};
use muster::state::{Command, Reply};
use restore::Restores;
use std::collections::{BTreeMap, BTreeSet};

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

/// Keys, sessions, lock-delays and timers.
#[derive(Debug, Clone, Default)]
pub struct StateModel {
    rows: BTreeMap<Key, Row>,
    sessions: BTreeMap<SessionId, SessionSpec>,
    delayed: BTreeMap<SessionId, BTreeSet<Key>>,
    /// The index at which each timer started, ignoring restores.
    timers: BTreeMap<Timer, Index>,
    restores: Restores,
    /// The keys that the last command changed.
    touched: BTreeSet<Key>,
    /// The index and the state digest of the last command, if it was a restore.
    replaced: Option<(Index, u128)>,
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
    /// The keys that a transaction returns; `None` if it was rolled back.
    Txn(Option<Vec<(Key, Row)>>),
}

/// A key whose TTL expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lapsed {
    /// The expired key.
    pub key: Key,
    /// The index at which its TTL started.
    pub since: Index,
}

impl Expected {
    /// Whether `reply` matches.
    pub fn is(&self, reply: &Reply) -> bool {
        match self {
            Expected::Took(true) => matches!(reply, Reply::Took(true) | Reply::Locked(_)),
            Expected::Took(false) => *reply == Reply::Took(false),
            Expected::LockLost => matches!(reply, Reply::LockLost(_)),
            Expected::Refused => matches!(reply, Reply::Refused(_)),
            Expected::Txn(rows) => txn::is(rows.as_deref(), reply),
        }
    }
}

/// The earliest record of each log entry, by index. [`crate::invariants`] compares the others.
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
pub fn replay_log(applied: &[Applied], mut look: impl FnMut(&Applied, &StateModel, Option<Expected>)) {
    let mut model = StateModel::default();
    for entry in entries(applied).into_values() {
        let refused = matches!(entry.reply, Reply::Refused(_) | Reply::Superseded { .. });
        let expected = match &entry.whole {
            Some(command) if !refused || is_known(command) => model.apply(entry.index, command),
            Some(_) | None => model.rest(),
        };
        look(entry, &model, expected);
    }
}

/// Whether the model can predict if such a command is rejected.
fn is_known(command: &Command) -> bool {
    match command {
        Command::Kv(_) | Command::Fenced { .. } | Command::Restore(_) => true,
        Command::Nothing | Command::Catalog(_) | Command::Ordered { .. } | Command::Autopilot { .. } | Command::Locate(_) => false,
        Command::Session(_)
        | Command::Expire(_)
        | Command::Txn(_)
        | Command::Query(_)
        | Command::RaiseFormat(_)
        | Command::NameCluster(_)
        | Command::Acl(_)
        | Command::Sequence { .. } => false,
    }
}

impl StateModel {
    /// The live sessions.
    pub fn sessions(&self) -> BTreeSet<SessionId> {
        self.sessions.keys().copied().collect()
    }

    /// The entries with this prefix.
    pub fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Key, &'a Row)> {
        self.rows.iter().filter(move |(key, _)| key.starts_with(prefix.as_bytes()))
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

    /// The index at which a key's TTL started, if it has one.
    pub fn lives_since(&self, key: &Key) -> Option<Index> {
        self.timers.get(&Timer::Key(key.clone())).copied()
    }

    /// The tokens of all locks that are held.
    pub fn tokens(&self) -> BTreeSet<LockToken> {
        let token = |(key, row): (&Key, &Row)| {
            Some(LockToken { session: row.holder?, key: key.clone(), create_index: row.created, lock_index: row.locks })
        };
        self.rows.iter().filter_map(token).collect()
    }

    /// How the state differs from another, in a sentence.
    pub fn difference(&self, other: &StateModel) -> Option<String> {
        let keys: BTreeSet<&Key> = self.rows.keys().chain(other.rows.keys()).collect();
        if let Some(key) = keys.into_iter().find(|key| self.rows.get(*key) != other.rows.get(*key)) {
            return Some(format!("{key:?} is {:?} in place of {:?}", other.rows.get(key), self.rows.get(key)));
        }
        if self.sessions != other.sessions {
            return Some(format!("the sessions are {:?} in place of {:?}", other.sessions(), self.sessions()));
        }
        if self.delayed != other.delayed {
            return Some(format!("lock-delays keep {:?} in place of {:?}", other.delayed, self.delayed));
        }
        (self.timers != other.timers).then(|| format!("the timers are {:?} in place of {:?}", other.timers, self.timers))
    }

    /// Applies the command at a log index. Returns the expected reply, if the model knows it.
    fn apply(&mut self, log: Index, command: &Command) -> Option<Expected> {
        self.rest();
        let index = self.index_of(log);
        match command {
            Command::Kv(command) => self.kv(index, command),
            Command::Fenced { token, then } if self.tokens().contains(token) => self.kv(index, then),
            Command::Fenced { .. } => Some(Expected::LockLost),
            Command::Session(command) => {
                self.session(index, command);
                None
            }
            Command::Expire(expired) => {
                expired.iter().for_each(|expiry| self.expire(index, expiry));
                None
            }
            Command::Txn(ops) => self.txn(index, ops),
            Command::Catalog(command) => {
                self.catalog(index, command);
                None
            }
            Command::Ordered { command, .. } => {
                self.catalog(index, command);
                None
            }
            Command::Restore(command) => Some(self.restore(log, command)),
            Command::Nothing
            | Command::Autopilot { .. }
            | Command::Locate(_)
            | Command::Query(_)
            | Command::RaiseFormat(_)
            | Command::NameCluster(_)
            | Command::Acl(_)
            | Command::Sequence { .. } => None,
        }
    }

    /// An entry that changes nothing.
    fn rest(&mut self) -> Option<Expected> {
        self.touched.clear();
        self.replaced = None;
        None
    }

    /// The keys that `command` expires.
    pub fn lapsing(&self, command: &Command) -> Vec<Lapsed> {
        let Command::Expire(expired) = command else { return Vec::new() };
        let lapsed = expired.iter().filter(|expiry| self.stands(expiry));
        let keys = lapsed.filter_map(|expiry| match &expiry.timer {
            Timer::Key(key) => Some(Lapsed { key: key.clone(), since: self.lives_since(key)? }),
            Timer::Session(_) | Timer::LockDelay(_) => None,
        });
        keys.collect()
    }

    /// Whether the expiry refers to the timer's current run.
    fn stands(&self, expiry: &Expiry) -> bool {
        self.timers.get(&expiry.timer).is_some_and(|since| self.restores.counts_from(*since) == expiry.since)
    }
}

/// When each index was first applied.
pub fn first_applied(applied: &[Applied]) -> BTreeMap<Index, Nanos> {
    entries(applied).into_iter().map(|(index, entry)| (index, entry.at)).collect()
}

#[cfg(test)]
mod tests;
