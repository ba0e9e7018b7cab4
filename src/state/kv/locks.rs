//! Session locks on keys, and their fencing tokens.
//!
//! Locks are advisory: any client may write or delete a locked key. A plain write keeps the session and the lock index.
//! Consul resets the lock index to zero, which would make an old token valid again.

use super::{Entry, KeyWrite, Kv, LinkedTables, LockAndTtl};
use crate::sessions::Sessions;
use crate::timers::{Timer, Timers};
use muster_model::simulation::is_planted;
use muster_model::{Index, Key, LockToken, SEMAPHORE_FLAGS, SessionId, Topic, Touched, quote};
use std::sync::Arc;

/// Why a lock could not be acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LockRefused {
    /// No such session.
    #[error("invalid session \"{0}\"")]
    NoSession(SessionId),
    /// Another session holds it.
    #[error("lock is already held")]
    Held,
    /// The session that held it was invalidated, and its lock-delay is not over.
    #[error("due to lock delay")]
    Delayed,
}

/// A token whose lock is no longer held.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the lock on key {} is no longer held as the token says: {why}", quote(&String::from_utf8_lossy(key)))]
pub struct LockLost {
    key: Key,
    why: &'static str,
}

impl Kv {
    /// Checks that the lock for `token` is still held.
    ///
    /// # Errors
    /// If it is not, with the reason.
    pub fn check_token(&self, token: &LockToken) -> Result<(), LockLost> {
        let entry = self.get(&token.key).map(|entry| &**entry);
        token_holds(entry, token, self.min_token_index)
    }

    /// A token with a lower `CreateIndex` is another cluster's, where it may have been lost since the backup.
    pub fn min_token_index(&self) -> Index {
        self.min_token_index
    }

    /// Checks that `session` could acquire the lock on `key`.
    ///
    /// # Errors
    /// If it could not.
    pub(crate) fn may_lock(
        &self,
        key: &Key,
        session: SessionId,
        sessions: &Sessions,
    ) -> Result<(), LockRefused> {
        if sessions.get(session).is_none() {
            return Err(LockRefused::NoSession(session));
        }
        if sessions.delayed(key).is_some() && !is_planted("no-lock-delay") {
            return Err(LockRefused::Delayed);
        }
        match self.get(key).and_then(|entry| entry.session()) {
            Some(holder) if holder != session => Err(LockRefused::Held),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn lock(
        &mut self,
        index: Index,
        write: KeyWrite<'_>,
        session: SessionId,
        bonds: &mut LinkedTables<'_>,
        touched: &mut Touched,
    ) -> Result<(), LockRefused> {
        self.may_lock(write.key, session, bonds.sessions)?;
        let existing = self.entries.get(write.key);
        let hold = existing
            .and_then(|entry| entry.hold.as_deref())
            .cloned()
            .unwrap_or_default();

        // The holder of another cluster's token gets a new one.
        let is_foreign = existing.is_some_and(|entry| entry.create_index < self.min_token_index);
        let lock_index = match hold.session.filter(|_| !is_foreign) {
            Some(_) if existing.is_some_and(|entry| write.is_in(entry)) => return Ok(()),
            Some(_) => hold.lock_index,
            None => hold.lock_index + 1,
        };
        bonds.sessions.hold(session, write.key);
        self.put(
            index,
            write,
            LockAndTtl {
                lock_index,
                session: Some(session),
                ..hold
            },
            bonds,
            touched,
        );
        Ok(())
    }

    /// Releases a lock and writes the key. Returns whether the session held it.
    pub(super) fn unlock(
        &mut self,
        index: Index,
        write: KeyWrite<'_>,
        session: SessionId,
        bonds: &mut LinkedTables<'_>,
        touched: &mut Touched,
    ) -> bool {
        let hold = self
            .entries
            .get(write.key)
            .and_then(|entry| entry.hold.as_deref())
            .filter(|hold| hold.session == Some(session));
        let Some(hold) = hold.cloned() else {
            return false;
        };
        bonds.sessions.let_go(session, write.key);
        self.put(
            index,
            write,
            LockAndTtl {
                session: None,
                ..hold
            },
            bonds,
            touched,
        );
        true
    }

    /// Gives the lock on `key` a token above all earlier ones, also those of `old`, which a restore replaces.
    pub(crate) fn renew_token(
        &mut self,
        key: &Key,
        old: &Kv,
        index: Index,
        timers: &mut Timers,
        touched: &mut Touched,
    ) {
        let mut entry = Entry::clone(self.entries.get(key).expect("the key is locked"));
        let replaced = old.get(key).map_or(0, |newer| newer.lock_index());
        let lock_index = entry.lock_index().max(replaced) + 1;

        entry.hold.get_or_insert_default().lock_index = lock_index;
        entry.create_index = index;
        self.put_restored(entry, index, timers, touched);
    }

    /// Raises each key's lock index to the one that it has in `old`, which a restore replaces.
    pub(crate) fn raise_lock_indexes(
        &mut self,
        old: &Kv,
        index: Index,
        timers: &mut Timers,
        touched: &mut Touched,
    ) {
        for newer in old.entries.values().filter(|entry| entry.lock_index() > 0) {
            let restored = self.entries.get(&newer.key);
            let Some(behind) = restored.filter(|it| it.lock_index() < newer.lock_index()) else {
                continue;
            };
            assert!(
                behind.session().is_none(),
                "a lock that survives has the same token in both states"
            );

            let mut entry = Entry::clone(behind);
            entry.hold.get_or_insert_default().lock_index = newer.lock_index();
            self.put_restored(entry, index, timers, touched);
        }
    }

    /// Takes the records of the semaphores from `old`, which a restore replaces.
    pub(crate) fn keep_semaphores(
        &mut self,
        old: &Kv,
        index: Index,
        timers: &mut Timers,
        touched: &mut Touched,
    ) {
        let is_plain = |entry: &Entry| entry.session().is_none() && entry.ttl().is_none();
        let is_record = |entry: &Entry| {
            entry.flags == SEMAPHORE_FLAGS && entry.key.ends_with(b"/.lock") && is_plain(entry)
        };

        for record in old.entries.values().filter(|entry| is_record(entry)) {
            let archived = self.entries.get(&record.key);
            if archived.is_none_or(|it| is_plain(it) && it != record) {
                self.put_restored(Entry::clone(record), index, timers, touched);
            }
        }
    }

    /// Stores an entry that a restore has changed. The history begins after it.
    fn put_restored(
        &mut self,
        mut entry: Entry,
        index: Index,
        timers: &mut Timers,
        touched: &mut Touched,
    ) {
        entry.modify_index = index;
        if let Some(ttl) = entry.ttl() {
            timers.set(Timer::Key(entry.key.clone()), ttl, index, touched);
        }

        self.entries.insert(Arc::new(entry));
        self.index = index;
    }

    /// Releases the locks on these keys. Like any change, this restarts their TTLs.
    pub(crate) fn release_all<'a>(
        &mut self,
        index: Index,
        keys: impl Iterator<Item = &'a Key>,
        timers: &mut Timers,
        touched: &mut Touched,
    ) {
        for key in keys {
            let Some(before) = self.entries.get(key) else {
                continue;
            };
            let entry = Entry::clone(before);
            if let Some(ttl) = entry.ttl() {
                timers.set(Timer::Key(key.clone()), ttl, index, touched);
            }
            let hold = entry.hold.and_then(|hold| {
                LockAndTtl {
                    session: None,
                    ..*hold
                }
                .kept()
            });
            let after = Arc::new(Entry {
                hold,
                modify_index: index,
                ..entry
            });
            let before = self.entries.insert(after.clone());
            self.history.note(index, key, before, Some(after));
            self.index = index;
            touched.add(Topic::Key(key.clone()));
        }
    }
}

/// Checks `token` against `entry`, the current entry of its key, and against [`Kv::min_token_index`].
///
/// # Errors
/// If the lock is no longer held, with the reason.
pub fn token_holds(
    entry: Option<&Entry>,
    token: &LockToken,
    min_token_index: Index,
) -> Result<(), LockLost> {
    let why = match entry {
        None => "the key was deleted",
        Some(entry) if entry.create_index != token.create_index => {
            "the key was deleted and made anew"
        }
        Some(entry) => match entry.session() {
            None => "nobody holds it",
            Some(holder) if holder != token.session => "another session holds it",
            Some(_) if entry.lock_index() != token.lock_index => {
                "it was lost and taken again since"
            }
            Some(_) if token.create_index < min_token_index => {
                "it was restored from a backup; acquire it again for a new token"
            }
            Some(_) => return Ok(()),
        },
    };
    Err(LockLost {
        key: token.key.clone(),
        why,
    })
}
