//! The history of sessions and locks, from replaying the applied commands on the model.

use crate::state_model::{self, Expected, Lapsed, StateModel};
use muster_checker::Nanos;
use muster_model::{Index, Key, LockToken, SessionId};
use muster_state::{Command, KvCommand, Reply};
use sim_record::observation::Applied;
use std::collections::BTreeMap;

/// Why a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The TTL ran out without a renewal.
    Expired,
    /// It was destroyed, or invalidated by its node or a check.
    Otherwise,
}

/// A session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ended {
    /// The session that ended.
    pub session: SessionId,
    /// The entry that ended it.
    pub index: Index,
    /// When that was first applied.
    pub at: Nanos,
    /// Why the session ended.
    pub cause: Cause,
}

/// How a key's lifetime ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifeEnd {
    /// The TTL ran out.
    Expired,
    /// The key was written or deleted.
    Otherwise,
}

/// One lifetime of a key with a TTL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Life {
    /// The key that has the TTL.
    pub key: Key,
    /// Its value in this lifetime.
    pub value: String,
    /// The change that began it.
    pub since: Index,
    /// When that was first applied.
    pub at: Nanos,
    /// When it ended, and how.
    pub ended: Option<(Nanos, LifeEnd)>,
}

/// The lifetimes of sessions, locks and keys according to the log.
#[derive(Debug, Default)]
pub struct Replay {
    /// The sessions that ended, in that order.
    pub ended: Vec<Ended>,
    /// The lifetimes of keys with a TTL, in order of their start.
    pub lives: Vec<Life>,
    /// Replies of servers that differ from the model, with their times.
    pub disagreements: Vec<(Nanos, String)>,
    /// Locks whose session ended while it held them: by which entry, and when.
    pub orphaned: Vec<(LockToken, Index, Nanos)>,
    /// Locks that a server granted, with the entry and its time.
    pub given: Vec<(Key, Index, Nanos)>,
    /// The interval in which each lock was held, by token.
    spans: BTreeMap<LockToken, (Nanos, Nanos)>,
}

impl Replay {
    /// Replays what the servers applied.
    pub fn of(applied: &[Applied]) -> Replay {
        let mut replay = Replay::default();
        let mut before = StateModel::default();
        state_model::replay_log(applied, |entry, after, expected| {
            if let Some(command) = &entry.whole {
                replay.step(entry, command, &before, after, expected.as_ref());
                before = after.clone();
            }
        });
        replay
    }

    fn step(
        &mut self,
        entry: &Applied,
        command: &Command,
        before: &StateModel,
        after: &StateModel,
        expected: Option<&Expected>,
    ) {
        let of_locks = expected.filter(|_| is_of_locks(command));
        if let Some(expected) = of_locks.filter(|expected| !expected.is(&entry.reply)) {
            let message = format!(
                "{} answered {:?} at {} instead of {expected:?}: {command:?}",
                entry.server, entry.reply, entry.index
            );
            self.disagreements.push((entry.at, message));
        }
        self.put_for(entry, command, before, after);
        let cause = if matches!(command, Command::Expire(_)) {
            Cause::Expired
        } else {
            Cause::Otherwise
        };
        let (was, is) = (before.sessions(), after.sessions());
        let gone = was.difference(&is).map(|session| Ended {
            session: *session,
            index: entry.index,
            at: entry.at,
            cause,
        });
        self.ended.extend(gone);
        let (held, holds) = (before.tokens(), after.tokens());
        if let (Command::Kv(KvCommand::Lock { key, .. }), Reply::Locked(_)) =
            (command, &entry.reply)
        {
            self.given.push((key.clone(), entry.index, entry.at));
        }
        for lost in held.difference(&holds) {
            self.orphaned.extend(
                (!is.contains(&lost.session)).then(|| (lost.clone(), entry.index, entry.at)),
            );
            self.spans
                .entry(lost.clone())
                .and_modify(|span| span.1 = entry.at);
        }
        for taken in holds.difference(&held) {
            self.spans.insert(taken.clone(), (entry.at, Nanos::MAX));
        }
    }

    /// Records the TTLs that a command started or ended.
    fn put_for(
        &mut self,
        entry: &Applied,
        command: &Command,
        before: &StateModel,
        after: &StateModel,
    ) {
        for Lapsed { key, since } in before.lapsing(command) {
            let life = self
                .lives
                .iter_mut()
                .find(|life| life.key == key && life.since == since);
            life.into_iter()
                .for_each(|life| life.ended = Some((entry.at, LifeEnd::Expired)));
        }
        for key in after.touched() {
            let earlier = self
                .lives
                .iter_mut()
                .filter(|life| life.key == *key && life.ended.is_none());
            earlier.for_each(|life| life.ended = Some((entry.at, LifeEnd::Otherwise)));
            if let Some((since, row)) = after.lives_since(key).zip(after.row(key)) {
                let value = String::from_utf8_lossy(&row.value).into_owned();
                self.lives.push(Life {
                    key: key.clone(),
                    value,
                    since,
                    at: entry.at,
                    ended: None,
                });
            }
        }
    }

    /// The interval in which the lock of `token` was held; `None` if it never was.
    pub fn span(&self, token: &LockToken) -> Option<(Nanos, Nanos)> {
        self.spans.get(token).copied()
    }
}

fn is_of_locks(command: &Command) -> bool {
    match command {
        Command::Fenced { .. } | Command::Kv(KvCommand::Lock { .. } | KvCommand::Unlock { .. }) => {
            true
        }
        Command::Kv(_)
        | Command::Nothing
        | Command::Catalog(_)
        | Command::Ordered { .. }
        | Command::Autopilot { .. } => false,
        Command::Locate(_)
        | Command::Session(_)
        | Command::Expire(_)
        | Command::Txn(_)
        | Command::Query(_)
        | Command::Restore(_) => false,
        Command::Identity(_)
        | Command::Migration(_)
        | Command::WebLogin(_)
        | Command::RaiseFormat(_)
        | Command::NameCluster(_)
        | Command::Journal(_)
        | Command::Acl(_)
        | Command::Sequence { .. } => false,
    }
}
