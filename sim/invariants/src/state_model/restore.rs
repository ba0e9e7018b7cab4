//! The model of a restore, which takes several log entries.

use super::{AclModel, Expected, Row, RowVersion, StateModel, Versioned};
use muster_model::{FormatLevel, Index, Key, SEMAPHORE_FLAGS, SessionId, Timestamp};
use muster_state::checks::{CheckSpec, SERF_HEALTH};
use muster_state::journal::JournalEvent;
use muster_state::kv::Entry;
use muster_state::queries::PreparedQuery;
use muster_state::sessions::{Behavior, MAX_LOCK_DELAY, Session};
use muster_state::timers::{Span, Timer};
use muster_state::{CatalogCommand, NodeUpdate, RestoreCommand, State};
use sim_record::trace::digest;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone, Default)]
pub(super) struct Restores {
    /// The ID, the total size and the received bytes of the restore in progress.
    under_way: Option<(u128, u64, Vec<u8>)>,
    /// The ID of the last completed restore.
    last: u128,
    ahead: Index,
    /// The index at which it completed.
    at: Index,
    /// Whether it has renewed the fencing tokens.
    has_renewed: bool,
    /// Tokens with a lower `CreateIndex` are another cluster's.
    pub(super) min_token_index: Index,
    pub(super) format: FormatLevel,
    /// Whether the cluster has had a session or a restore. Otherwise it is new.
    pub(super) is_used: bool,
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

    /// Whether a key with this `CreateIndex` gets a new one when it is next locked.
    pub(super) fn renews(&self, created: Index) -> bool {
        self.has_renewed && created < self.at
    }

    /// The bytes that have arrived for `restore`, which is then no longer in progress.
    pub(super) fn take_staged(&mut self, restore: u128) -> Option<Vec<u8>> {
        let (.., bytes) = self.under_way.take_if(|(number, ..)| *number == restore)?;
        Some(bytes)
    }

    pub(super) fn forget_staged(&mut self) {
        self.under_way = None;
    }

    /// Notes that the entry at `log` has replaced the state, with changes at the index `at`.
    pub(super) fn complete(&mut self, restore: u128, log: Index, at: Index, has_renewed: bool) {
        *self = Restores {
            under_way: None,
            last: restore,
            ahead: at - log,
            at,
            has_renewed,
            min_token_index: 0,
            format: self.format,
            is_used: true,
        };
    }

    fn is_under_way(&self, restore: u128) -> bool {
        self.under_way
            .as_ref()
            .is_some_and(|(number, ..)| *number == restore)
    }
}

impl StateModel {
    pub(super) fn restore(
        &mut self,
        log: Index,
        now: Timestamp,
        command: &RestoreCommand,
    ) -> Expected {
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
            RestoreCommand::Commit { restore } => match restores.take_staged(*restore) {
                Some(bytes) => self.replace(log, now, *restore, &bytes),
                None => Expected::Refused,
            },
            RestoreCommand::Forget { restore } => {
                Expected::Took(restores.take_staged(*restore).is_some())
            }
        }
    }

    fn replace(&mut self, log: Index, now: Timestamp, restore: u128, bytes: &[u8]) -> Expected {
        let Ok(state) = State::decode(bytes) else {
            return Expected::Refused;
        };
        let is_clocked = self.restores.format >= FormatLevel::new(8);
        // 25,000 for each second since 1970, up to 9 × 10^13.
        let by_clock = (now.as_unix_nanos() / 40_000).min(9 * 10_u64.pow(13));
        let is_past = self.index_of(log) > state.last_change();
        let lowest = (state.last_change() + 1).max(if is_clocked { by_clock } else { 0 });
        let at = self.index_of(log).max(lowest);

        let old = std::mem::replace(self, StateModel::of(&state));
        self.adopts_acls = old.adopts_acls || is_clocked && !old.acl.tokens.is_empty();
        self.restores.format = old.restores.format;
        let is_in_place = old.restores.is_used && old.restores.format >= FormatLevel::new(5);
        self.restores
            .complete(restore, log, at, is_in_place || is_clocked);

        let has_archived_server = old.catalog.nodes.values().any(|it| {
            let mut archived = self.catalog.nodes.values().filter_map(|it| it.node.id);
            it.services.contains_key("consul") && archived.any(|id| Some(id) == it.node.id)
        });
        if !is_in_place && old.restores.format >= FormatLevel::new(5) {
            self.adopt_rebuilt_nodes(&old, at);
        }
        let is_from_consul = matches!(restore & 0xffff, 0xc0c0 | 0xc0c4);
        if !is_in_place && is_clocked && !is_from_consul {
            self.restores.min_token_index = at;
        }
        if is_in_place {
            self.restores.min_token_index = old.restores.min_token_index;
            self.delay_freed_locks(&old, at);
            self.settle_lost_locks(&old, at);
        }
        if is_clocked && (is_in_place || has_archived_server && is_past) {
            self.fail_dead_nodes(&old, at);
        }

        self.own = old.own.after_restore();
        self.note(at, &JournalEvent::Restored);
        self.replaced = Some((at, digest(bytes)));
        Expected::Took(true)
    }

    fn fail_dead_nodes(&mut self, old: &StateModel, at: Index) {
        let is_healthy = |model: &StateModel, name: &String| {
            let check = model
                .catalog
                .nodes
                .get(name)
                .and_then(|it| it.checks.get(SERF_HEALTH));
            check.is_some_and(|it| it.status.as_str() != "critical")
        };

        for (name, archived) in self.catalog.nodes.clone() {
            if is_healthy(self, &name) && !is_healthy(old, &name) {
                let failure = CatalogCommand::Register {
                    node: archived.node.clone(),
                    update: NodeUpdate::Skip,
                    service: None,
                    checks: vec![CheckSpec::serf_failed()],
                };
                self.change_catalog(at, &failure);
            }
        }
    }

    /// The lock-delay that `key` is under, or that it gets because `other` lacks its lock.
    fn delay_owed(&self, other: &StateModel, key: &Key) -> Duration {
        if let Some((id, _)) = self.delayed.iter().find(|(_, keys)| keys.contains(key)) {
            return self.timers[&Timer::LockDelay(*id)].length;
        }

        let lock = |model: &StateModel| {
            let row = model.rows.get(key)?;
            Some((row.holder?, row.created, row.locks))
        };
        match lock(self) {
            Some((holder, ..)) if lock(self) != lock(other) => {
                self.sessions[&holder].spec.lock_delay.min(MAX_LOCK_DELAY)
            }
            _ => Duration::ZERO,
        }
    }

    /// Whether the archive's holder of `key` is the only session with a claim to it in `old`.
    fn keeps_holder(&self, old: &StateModel, key: &Key) -> bool {
        let Some(archived) = self.rows.get(key).and_then(|row| row.holder) else {
            return false;
        };

        let holder = old.rows.get(key).and_then(|row| row.holder);
        let delaying = old.delayed.iter().filter(|(_, keys)| keys.contains(key));
        let mut claimants = delaying.map(|(session, _)| *session).chain(holder);
        claimants.all(|session| session == archived)
    }

    /// The leader names a lock-delay when it ends it, so the model must number them as servers do.
    fn delay_freed_locks(&mut self, old: &StateModel, at: Index) {
        let keys = [old, &*self]
            .into_iter()
            .flat_map(|model| model.rows.keys().chain(model.delayed.values().flatten()));
        let longest = |key| old.delay_owed(self, key).max(self.delay_owed(old, key));
        let owed: BTreeSet<(Duration, Key)> = keys
            .filter(|key| !self.keeps_holder(old, key))
            .map(|key| (longest(key), key.clone()))
            .filter(|(length, _)| !length.is_zero())
            .collect();
        let owed = Vec::from_iter(owed);

        self.delayed.clear();
        self.timers
            .retain(|timer, _| !matches!(timer, Timer::LockDelay(_)));

        let groups = owed
            .chunk_by(|one, next| one.0 == next.0)
            .flat_map(|group| group.chunks(1_024));
        for (number, group) in (u128::from(at) << 64..).zip(groups) {
            let id = SessionId::from_u128(number);
            let span = Span {
                length: group[0].0,
                since: at,
            };

            self.delayed
                .insert(id, group.iter().map(|(_, key)| key.clone()).collect());
            self.timers.insert(Timer::LockDelay(id), span);
        }
    }

    fn settle_lost_locks(&mut self, old: &StateModel, at: Index) {
        for token in self.held_tokens().difference(&old.held_tokens()) {
            if self.keeps_holder(old, &token.key) {
                // It is released and acquired in one step.
                self.release(at, &token.key);
                let replaced = old.rows.get(&token.key).map_or(0, |row| row.locks);
                let row = self.rows.get_mut(&token.key).expect("it was locked");
                row.holder = Some(token.session);
                row.created = at;
                row.locks = row.locks.max(replaced) + 1;
                continue;
            }

            match self.sessions[&token.session].spec.behavior {
                Behavior::Release => self.release(at, &token.key),
                Behavior::Delete => self.delete(&token.key),
            }
        }

        for (key, newer) in &old.rows {
            let is_plain = |model: &StateModel| {
                model.rows.get(key).is_none_or(|row| row.holder.is_none())
                    && !model.timers.contains_key(&Timer::Key(key.clone()))
            };
            let is_semaphore = newer.flags == SEMAPHORE_FLAGS && key.ends_with(b"/.lock");
            if is_semaphore
                && old.restores.format >= FormatLevel::new(8)
                && is_plain(old)
                && is_plain(self)
                && self.rows.get(key) != Some(newer)
            {
                let kept = Row {
                    modified: at,
                    ..newer.clone()
                };
                self.rows.insert(key.clone(), kept);
            }

            if let Some(row) = self.rows.get_mut(key)
                && row.locks < newer.locks
            {
                row.locks = newer.locks;
                self.release(at, key);
            }
        }
        self.touched.clear();
    }

    fn adopt_rebuilt_nodes(&mut self, new: &StateModel, at: Index) {
        let sessions = self.sessions.values();
        let names: BTreeSet<_> = sessions
            .map(|session| session.spec.node.as_str().to_lowercase())
            .collect();

        for name in names {
            let Some(id) = new.catalog.nodes.get(&name).and_then(|it| it.node.id) else {
                continue;
            };
            if self.catalog.nodes.values().any(|it| it.node.id == Some(id)) {
                continue;
            }

            let node = self.catalog.nodes.get_mut(&name).expect("it has a session");
            Arc::make_mut(node).node.id = Some(id);
            let versions = self.versions.get_mut(&name).expect("it is registered");
            Arc::make_mut(versions).node.modified = at;
        }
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
        model.coordinate_names = state
            .coordinates()
            .iter()
            .map(|row| (row.node.as_str().to_lowercase(), row.node.to_string()))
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
