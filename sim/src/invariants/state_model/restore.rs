//! The model of a restore, which takes several log entries.

use super::{AclModel, Expected, Row, RowVersion, StateModel, Versioned};
use crate::record::trace::digest;
use muster::model::{Index, Key};
use muster::state::kv::Entry;
use muster::state::queries::PreparedQuery;
use muster::state::sessions::Session;
use muster::state::timers::Timer;
use muster::state::{RestoreCommand, State};
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(super) struct Restores {
    /// The ID, the total size and the received bytes of the restore in progress.
    under_way: Option<(u128, u64, Vec<u8>)>,
    /// The ID of the last completed restore.
    last: u128,
    ahead: Index,
    /// The index at which it completed.
    at: Index,
}

impl Restores {
    /// The offset from log index to state index.
    pub(super) fn ahead(&self) -> Index {
        self.ahead
    }

    /// The effective start of a timer: a restore restarts all timers.
    pub(super) fn counts_from(&self, since: Index) -> Index {
        since.max(self.at)
    }

    fn is_under_way(&self, restore: u128) -> bool {
        self.under_way
            .as_ref()
            .is_some_and(|(number, ..)| *number == restore)
    }
}

impl StateModel {
    pub(super) fn restore(&mut self, log: Index, command: &RestoreCommand) -> Expected {
        let restores = &mut self.restores;
        match command {
            RestoreCommand::Begin { restore, bytes } => {
                if restores.last != *restore && !restores.is_under_way(*restore) {
                    restores.under_way = Some((*restore, *bytes, Vec::new()));
                }
                Expected::Took(true)
            }
            RestoreCommand::Piece {
                restore,
                offset,
                bytes,
            } => match restores.under_way.take() {
                Some((number, length, mut came)) if number == *restore => {
                    // An earlier offset is a retry of a piece whose acknowledgement was lost.
                    if *offset == came.len() as u64 {
                        came.extend_from_slice(bytes);
                    }
                    let fits = *offset <= came.len() as u64 && came.len() as u64 <= length;
                    if fits {
                        restores.under_way = Some((number, length, came));
                        return Expected::Took(true);
                    }
                    Expected::Refused
                }
                other => {
                    restores.under_way = other;
                    Expected::Refused
                }
            },
            RestoreCommand::Commit { restore } if restores.last == *restore => Expected::Took(true),
            RestoreCommand::Commit { restore } => {
                match restores.under_way.take_if(|(number, ..)| number == restore) {
                    Some((number, _, bytes)) => self.replace(log, number, &bytes),
                    None => Expected::Refused,
                }
            }
            RestoreCommand::Forget { restore } => Expected::Took(
                restores
                    .under_way
                    .take_if(|(number, ..)| number == restore)
                    .is_some(),
            ),
        }
    }

    fn replace(&mut self, log: Index, restore: u128, bytes: &[u8]) -> Expected {
        let Ok(state) = State::decode(bytes) else {
            return Expected::Refused;
        };
        let at = self.index_of(log).max(state.last_change() + 1);
        *self = StateModel::of(&state);
        self.restores = Restores {
            under_way: None,
            last: restore,
            ahead: at - log,
            at,
        };
        self.replaced = Some((at, digest(bytes)));
        Expected::Took(true)
    }

    /// The model of a product state, such as an archive's.
    pub fn of(state: &State) -> StateModel {
        let (mut model, everything) = (StateModel::default(), Key::default());
        for entry in state.kv().below(&everything) {
            model.rows.insert(entry.key.clone(), row_of(entry));
        }
        model.delayed = state
            .sessions()
            .delays()
            .map(|(session, keys)| (session, keys.iter().cloned().collect()))
            .collect();
        let session = |row: &Arc<Session>| {
            (
                row.id,
                versioned(
                    Arc::new(row.spec.clone()),
                    row.create_index,
                    row.modify_index,
                ),
            )
        };
        model.sessions = state.sessions().iter().map(session).collect();
        let query = |row: &Arc<PreparedQuery>| {
            (
                row.id.clone(),
                versioned(row.spec.clone(), row.create_index, row.modify_index),
            )
        };
        model.queries = Arc::new(state.queries().iter().map(query).collect());
        model.autopilot = state
            .autopilot()
            .row()
            .map(|row| versioned(row.settings.clone(), row.create_index, row.modify_index));
        model.coordinates = state
            .coordinates()
            .iter()
            .map(|row| (row.node.as_str().to_lowercase(), row.coordinate))
            .collect();
        model.acl = Arc::new(AclModel::of(state.acl()));
        model.copy_catalog(state);
        // The timers of keys that a large deletion has removed are cleared later.
        let is_running = |timer: &Timer| !matches!(timer, Timer::Key(key) if state.kv().get(key).and_then(|entry| entry.ttl()).is_none());
        model.timers = state
            .timers()
            .rows()
            .iter()
            .filter(|(timer, _)| is_running(timer))
            .map(|(timer, span)| (timer.clone(), *span))
            .collect();
        model
    }
}

pub(super) fn versioned<T>(spec: T, created: Index, modified: Index) -> Versioned<T> {
    Versioned {
        spec,
        version: RowVersion { created, modified },
    }
}

pub(super) fn row_of(entry: &Entry) -> Row {
    Row {
        value: entry.value.to_vec(),
        flags: entry.flags,
        created: entry.create_index,
        modified: entry.modify_index,
        locks: entry.lock_index(),
        holder: entry.session(),
    }
}
