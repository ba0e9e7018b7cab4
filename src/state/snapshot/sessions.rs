//! The sessions' part of a snapshot. Lock holders and timers are rebuilt from the rows.

use super::batches;
use crate::State;
use crate::kv::Entry;
use crate::sessions::{self, LockDelays, Session};
use crate::timers::Timer;
use muster_model::simulation::is_planted;
use muster_model::{Index, Key, SessionId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// A batch of rows of one table. Nodes must be loaded first.
#[derive(Serialize, Deserialize)]
pub(super) enum SessionSection {
    Sessions(Vec<Arc<Session>>),
    /// Invalidated session, duration, start index and keys.
    LockDelays(Vec<(SessionId, Duration, Index, Vec<Key>)>),
    Mark(Index),
}

/// Estimated size of a session without its strings.
const SESSION: usize = 128;
/// Estimated encoding overhead of a string.
const TEXT: usize = 8;

pub(super) fn sections(state: &State) -> impl Iterator<Item = SessionSection> + '_ {
    let sessions = batches(state.sessions.iter().cloned(), |session| bytes_of(session))
        .map(SessionSection::Sessions);
    let delays = state
        .sessions
        .delays
        .iter()
        .map(|(id, delay)| (*id, delay.length, delay.since, delay.keys.to_vec()));
    let delays = batches(delays, |(_, _, _, keys)| {
        keys.iter().map(|key| key.len() + TEXT).sum()
    })
    .map(SessionSection::LockDelays);
    sessions
        .chain(delays.filter(|_| !is_planted("snapshot-without-lock-delays")))
        .chain([SessionSection::Mark(state.sessions.index)])
}

fn bytes_of(session: &Session) -> usize {
    let spec = &session.spec;
    let checks = spec.node_checks.iter().map(|id| id.len() + TEXT);
    let service_checks = spec
        .service_checks
        .iter()
        .map(|check| check.id.len() + check.namespace.len() + TEXT);
    SESSION
        + spec.name.len()
        + spec.node.as_str().len()
        + checks.chain(service_checks).sum::<usize>()
}

/// Loads a section. Returns whether its rows are in order and their owners exist.
pub(super) fn add(state: &mut State, section: SessionSection) -> bool {
    match section {
        SessionSection::Sessions(rows) => rows.into_iter().all(|row| sessions::restore(state, row)),
        SessionSection::LockDelays(rows) => rows.into_iter().all(|(id, length, since, keys)| {
            let delay = LockDelays {
                length,
                since,
                keys: keys.into(),
            };
            sessions::restore_delay(state, id, delay)
        }),
        SessionSection::Mark(index) => {
            state.sessions.index = index;
            true
        }
    }
}

/// Registers the lock and TTL of a loaded key.
pub(super) fn bind(state: &mut State, entry: &Entry) {
    if let Some(session) = entry.session() {
        state.sessions.hold(session, &entry.key);
    }
    if let Some(ttl) = entry.ttl() {
        state
            .timers
            .restore(Timer::Key(entry.key.clone()), ttl, entry.modify_index);
    }
}

/// Whether every lock is held by an existing session.
pub(super) fn is_whole(state: &State) -> bool {
    state
        .sessions
        .held
        .keys()
        .all(|id| state.sessions.get(*id).is_some())
}
