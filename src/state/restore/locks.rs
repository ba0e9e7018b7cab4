//! What a restore does to locks.
//!
//! Clients and the resources that they guard are not restored, so a token
//! must not go back in time with its key:
//!
//! - A token stays valid only if it is valid in both states.
//! - The archive's holder gets its lock back under a new token, as Consul's clients expect, unless
//!   another session may still be acting on that lock: it holds it, or its lock-delay runs.
//! - Every other lock of either state is freed as if its session had ended, with its lock-delay.
//! - No `LockIndex` decreases. That of a key which was deleted meanwhile is unknown, so the next
//!   acquisition also renews the key's `CreateIndex` (`Kv::put`).
//! - From level 8 a semaphore keeps its present record. The archive's would give away the slots of
//!   holders that it does not list, without their lock-delays.
//!
//! A new cluster knows of no other holder, and changes no key. It refuses the archive's tokens, and gives
//! a holder a new one when it acquires the lock again. It accepts those of a snapshot of Consul, and
//! below level 8 those of any archive.

use crate::kv::{Entry, LinkedTables};
use crate::nodes;
use crate::sessions::{self, Behavior, LockDelays, MAX_LOCK_DELAY, SessionSpec};
use crate::timers::Timer;
use crate::{AppliedAt, State};
use muster_model::{FormatLevel, Index, Key, SessionId, Touched};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A lock-delay is one row of a snapshot, whose size this bounds.
const KEYS_PER_DELAY: usize = 1_024;

/// Whether the cluster may have issued or invalidated a fencing token. Otherwise it is new, and the
/// archive is all that is known of the locks.
///
/// An earlier restore counts, because it has replaced the index of the sessions.
pub(super) fn may_have_had_locks(state: &State) -> bool {
    state.sessions.index > 0 || state.restored_at() > 0
}

/// Changes the locks of `restored`, which is about to replace `old`.
pub(super) fn carry_over(old: &State, restored: &mut State, at: AppliedAt, touched: &mut Touched) {
    let returned: BTreeSet<Key> = locks_only_in(restored, old)
        .filter(|(entry, _)| is_uncontested(old, entry))
        .map(|(entry, _)| entry.key.clone())
        .collect();

    let mut delays = lock_delays(old, restored);
    delays.retain(|key, _| !returned.contains(key));

    free_lost_locks(old, restored, &returned, at, touched);
    replace_lock_delays(restored, delays, at.index, touched);

    let timers = &mut restored.timers;
    for key in &returned {
        restored
            .kv
            .renew_token(key, &old.kv, at.index, timers, touched);
    }
    if at.format >= FormatLevel::CLOCKED_RESTORES {
        restored
            .kv
            .keep_semaphores(&old.kv, at.index, timers, touched);
    }
    restored
        .kv
        .raise_lock_indexes(&old.kv, at.index, timers, touched);
}

/// Gives each archived node that has sessions the ID that its name has in the `new` cluster.
///
/// A rebuilt server keeps its name and draws another ID. The leader would take the archived node
/// for one that was replaced, and remove it with its sessions.
pub(super) fn adopt_rebuilt_nodes(
    new: &State,
    restored: &mut State,
    index: Index,
    touched: &mut Touched,
) {
    let names: BTreeSet<_> = restored
        .sessions
        .iter()
        .map(|session| nodes::fold(session.spec.node.as_str()))
        .collect();

    for name in names {
        if let Some(id) = new.nodes.at(&name).and_then(|node| node.spec.id)
            && restored.nodes.with_id(id).is_none()
        {
            nodes::change_id(restored, index, &name, id, touched);
        }
    }
}

/// Whether no session but the holder of `archived` has a claim to its lock in `old`.
fn is_uncontested(old: &State, archived: &Entry) -> bool {
    let holder = old.kv.get(&archived.key).and_then(|entry| entry.session());
    let claimant = holder.or_else(|| old.sessions.delayed(&archived.key));
    claimant.is_none() || claimant == archived.session()
}

/// The locks of `state` that `other` does not hold under the same token, with their sessions.
fn locks_only_in<'a>(
    state: &'a State,
    other: &'a State,
) -> impl Iterator<Item = (&'a Entry, &'a SessionSpec)> {
    state.sessions.iter().flat_map(move |session| {
        // A session may still list keys that a bulk prefix deletion has removed.
        state
            .sessions
            .held_by(session.id)
            .filter_map(|key| state.kv.get(key))
            .filter(|entry| entry.session() == Some(session.id))
            .filter(|entry| other.kv.get(&entry.key).and_then(|it| it.token()) != entry.token())
            .map(|entry| (&**entry, &session.spec))
    })
}

/// For each key, the longest lock-delay that runs in either state or that the restore starts.
fn lock_delays(old: &State, restored: &State) -> BTreeMap<Key, Duration> {
    let mut delays: BTreeMap<Key, Duration> = BTreeMap::new();

    for (state, other) in [(old, restored), (restored, old)] {
        let running = state
            .sessions
            .delays
            .values()
            .flat_map(|delay| delay.keys.iter().map(|key| (key, delay.length)));
        let started = locks_only_in(state, other)
            .map(|(entry, session)| (&entry.key, session.lock_delay.min(MAX_LOCK_DELAY)));

        for (key, length) in running.chain(started) {
            if !length.is_zero() {
                let longest = delays.entry(key.clone()).or_default();
                *longest = length.max(*longest);
            }
        }
    }

    delays
}

fn free_lost_locks(
    old: &State,
    restored: &mut State,
    returned: &BTreeSet<Key>,
    at: AppliedAt,
    touched: &mut Touched,
) {
    let mut released = Vec::new();
    let mut deleted = Vec::new();

    for (entry, session) in locks_only_in(restored, old) {
        if returned.contains(&entry.key) {
            continue;
        }
        match session.behavior {
            Behavior::Release => released.extend(entry.token()),
            // An ephemeral key without a holder would stay forever.
            Behavior::Delete => deleted.push(entry.key.clone()),
        }
    }

    for token in &released {
        restored.sessions.let_go(token.session, &token.key);
    }
    let keys = released.iter().map(|token| &token.key);
    restored
        .kv
        .release_all(at.index, keys, &mut restored.timers, touched);

    deleted.sort();
    let mut linked = LinkedTables {
        sessions: &mut restored.sessions,
        timers: &mut restored.timers,
    };
    restored.kv.delete(at, deleted, &mut linked, touched);
}

/// A lock-delay is filed under the ID of a session that has ended. The sessions behind these may
/// be alive, and may start a delay of their own later, so they get IDs that no session has.
fn replace_lock_delays(
    restored: &mut State,
    delays: BTreeMap<Key, Duration>,
    index: Index,
    touched: &mut Touched,
) {
    let archived: Vec<SessionId> = restored.sessions.delays.keys().copied().collect();
    for id in archived {
        sessions::end_lock_delay(restored, id, touched);
    }

    let mut by_length: BTreeMap<Duration, Vec<Key>> = BTreeMap::new();
    for (key, length) in delays {
        by_length.entry(length).or_default().push(key);
    }

    let mut ids = (u128::from(index) << 64..).map(SessionId::from_u128);
    for (length, keys) in by_length {
        for keys in keys.chunks(KEYS_PER_DELAY) {
            let id = ids
                .find(|id| restored.sessions.get(*id).is_none())
                .expect("there are more IDs than sessions");
            let delay = LockDelays {
                length,
                since: index,
                keys: keys.into(),
            };

            restored.sessions.delay(id, delay);
            restored
                .timers
                .set(Timer::LockDelay(id), length, index, touched);
        }
    }
}

#[cfg(test)]
mod tests;
