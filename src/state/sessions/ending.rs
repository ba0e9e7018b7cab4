//! Session invalidation, and its effect on held keys.

use super::{Behavior, LockDelays, MAX_LOCK_DELAY};
use crate::journal::SessionEnd;
use crate::timers::Timer;
use crate::{AppliedAt, State};
use muster_model::simulation::is_planted;
use muster_model::{SessionId, Touched};

/// Invalidates a session, if it exists: releases or deletes its keys, and starts the lock-delay on them.
pub(crate) fn end(
    state: &mut State,
    at: AppliedAt,
    id: SessionId,
    cause: &SessionEnd,
    touched: &mut Touched,
) {
    let Some(session) = state.sessions.take(id) else {
        return;
    };
    state.timers.clear(&Timer::Session(id), touched);
    state.queries.unbind(at.index, id, touched);
    // A session may still list keys removed by a bulk prefix deletion.
    let listed = state
        .sessions
        .held
        .remove(&id)
        .unwrap_or_default()
        .into_iter();
    let keys: Vec<_> = listed
        .filter(|key| {
            state
                .kv
                .get(key)
                .is_some_and(|entry| entry.session() == Some(id))
        })
        .collect();
    state.note_lost_locks(at, &keys, &session.spec.node, cause);

    match session.spec.behavior {
        _ if is_planted("lock-outlives-session") => {}
        Behavior::Release => {
            state
                .kv
                .release_all(at.index, keys.iter(), &mut state.timers, touched)
        }
        Behavior::Delete => {
            for key in &keys {
                state.timers.clear(&Timer::Key(key.clone()), touched);
            }
            state.kv.tombstone_keys(at, keys.clone(), touched);
        }
    }
    let length = session.spec.lock_delay.min(MAX_LOCK_DELAY);
    if !keys.is_empty() && !length.is_zero() {
        let delay = LockDelays {
            length,
            since: at.index,
            keys: keys.iter().cloned().collect(),
        };
        state.sessions.delay(id, delay);
        state
            .timers
            .set(Timer::LockDelay(id), length, at.index, touched);
    }
    state.sessions.note(at.index, touched);
    state
        .sessions
        .changed
        .push((session.spec.node.clone(), session));
}

/// Invalidates those of the sessions that exist.
pub(crate) fn end_all(
    state: &mut State,
    at: AppliedAt,
    ids: Vec<SessionId>,
    cause: &SessionEnd,
    touched: &mut Touched,
) {
    ids.into_iter()
        .for_each(|id| end(state, at, id, cause, touched));
}

/// Ends a session's lock-delay, so that its keys can be locked again.
pub(crate) fn end_lock_delay(state: &mut State, id: SessionId, touched: &mut Touched) {
    state.sessions.end_delay(id);
    state.timers.clear(&Timer::LockDelay(id), touched);
}
