//! Judges the writes beside one lock, to find two clients that both act as its holder.

use super::notes::{Misuse, MisuseFinding};
use super::requests::{KvEffect, KvOperation, WriteGuard, shape_of};
use super::tap::HttpExchange;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};

/// The most keys that are tracked.
const MAX_TRACKED: usize = 256;
/// So many writes by a client without the lock show that it does not guard a key. One may initialize it.
const SHARING_WRITES: usize = 2;
/// So many writes for one acquire, or attempts for one lock, are a loop.
const LOOP_LENGTH: usize = 3;
/// Writes that are closer together belong to one round of work.
const MIN_PERIOD: Nanos = 300_000_000;

/// What a writer has to do with the lock. `is_intruding` says that another client held it throughout the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriterRole<'a> {
    Holder,
    /// With its last attempt, if that was refused.
    NeverHeld {
        refusal: Option<&'a HttpExchange>,
        is_intruding: bool,
    },
    Released {
        is_intruding: bool,
    },
    Deposed {
        lease_end: Nanos,
        is_intruding: bool,
    },
}

/// Who has written one key.
#[derive(Default)]
struct KeyWriters {
    by_holder: Option<HttpExchange>,
    /// By client: the writes that did not pretend to the lock.
    by_others: BTreeMap<HostId, usize>,
    /// Those among them that do not follow a refusal, or that compare an index.
    unprompted: BTreeMap<HostId, usize>,
    /// The last refusal that an unconditional write has followed while another client held the lock, and that write.
    after_refusal: Option<[HttpExchange; 2]>,
}

impl KeyWriters {
    fn is_shared(&self) -> bool {
        self.by_others
            .values()
            .any(|writes| *writes >= SHARING_WRITES)
    }
}

/// The writes of the present tenure.
#[derive(Default)]
struct TenureWrites {
    /// By key: the holder's last write.
    own: BTreeMap<String, HttpExchange>,
    /// By key: a former holder's last write that no lock guarded.
    intrusions: BTreeMap<String, HttpExchange>,
    /// The holder's writes since its last acquire.
    since_attempt: usize,
    /// When its last two rounds of writes began, oldest first.
    rounds: [Option<Nanos>; 2],
    last_write: Nanos,
}

#[derive(Default)]
pub(super) struct LockWriters {
    keys: BTreeMap<String, KeyWriters>,
    tenure: TenureWrites,
    /// The guards that holders have used for other keys.
    holder_guards: Vec<WriteGuard>,
    /// The shapes of the keys that each client has written as the holder, and after a refusal.
    holder_shapes: BTreeMap<HostId, BTreeSet<String>>,
    refused_shapes: BTreeMap<HostId, BTreeSet<String>>,
    /// By client.
    refusals: BTreeMap<HostId, usize>,
    /// Whether a holder has kept writing without acquiring again.
    has_holder_loop: bool,
}

impl LockWriters {
    /// The lock has changed hands, or has become free.
    pub fn begin_tenure(&mut self) {
        self.tenure = TenureWrites::default();
    }

    /// Takes an operation of `write`, whatever its outcome. `name` is the lock's key.
    pub fn add(
        &mut self,
        name: &str,
        role: WriterRole<'_>,
        write: &HttpExchange,
        operation: &KvOperation,
    ) -> Option<MisuseFinding> {
        let key = &operation.key;
        if key == name && operation.effect == KvEffect::Acquire {
            self.count_attempt(role, write);
        }

        // A client that goes on beyond its lease acts as the leader, even if its write gets nowhere.
        let is_overdue =
            matches!(role, WriterRole::Deposed { lease_end, .. } if write.from > lease_end);
        let is_tried = is_overdue && write.met_outage() && operation.guard == WriteGuard::Nothing;
        let is_fenced_off = role != WriterRole::Holder && operation.guard == WriteGuard::Lock;
        if is_fenced_off || !write.is_applied() && !is_tried {
            return None;
        }

        // Deleting a lock is judged by whose it was.
        if key == name && operation.deletes(name) {
            return None;
        }

        let compares = operation.guard == WriteGuard::Index;
        match role {
            WriterRole::Holder => self.add_own(name, write, operation),
            WriterRole::NeverHeld {
                refusal,
                is_intruding,
            } => {
                self.add_other(write, key, refusal.filter(|_| !compares), is_intruding);
            }
            WriterRole::Released { .. } if compares => self.add_other(write, key, None, false),
            WriterRole::Released { is_intruding } | WriterRole::Deposed { is_intruding, .. } => {
                // An index that was read before the successor's first write does fence.
                let follows_successor = self
                    .tenure
                    .own
                    .get(key)
                    .is_some_and(|it| it.to <= write.from);
                if is_intruding && (!compares || follows_successor) {
                    insert_bounded(&mut self.tenure.intrusions, key, write);
                }
            }
        }
        self.find_two_writers(name, key, compares)
    }

    /// Finds a client that does after a refusal just what the holder does. `is_passed_on` says that holders take
    /// turns, so that they too acquire again and again.
    pub fn find_refused_leader(&self, name: &str, is_passed_on: bool) -> Option<MisuseFinding> {
        let holder_shapes = self.holder_shapes.values().map(BTreeSet::len).max()?;
        let tells_apart = |agent| {
            let keeps_trying = self.refusals.get(&agent) >= Some(&LOOP_LENGTH);
            let shapes = self.refused_shapes.get(&agent).map_or(0, BTreeSet::len);
            shapes < holder_shapes || keeps_trying && self.has_holder_loop && !is_passed_on
        };

        self.keys.iter().find_map(|(key, writers)| {
            let [refusal, write] = writers.after_refusal.as_ref()?;
            let by_holder = writers.by_holder.as_ref()?;

            let is_for_all = writers.unprompted.values().any(|it| *it >= SHARING_WRITES);
            if !writers.is_shared() || is_for_all || tells_apart(write.agent) {
                return None;
            }

            Some(MisuseFinding {
                code: Misuse::RefusedLeader,
                agent: write.agent,
                summary: format!("Two leaders: it was refused the lock {name:?}, and then wrote {key:?} just as the holder does."),
                evidence: vec![refusal.clone(), write.clone(), by_holder.clone()],
            })
        })
    }

    /// The keys that holders write, and others too.
    pub fn shared_keys(&self) -> impl Iterator<Item = &str> {
        let shared = self
            .keys
            .iter()
            .filter(|(_, it)| it.by_holder.is_some() && it.is_shared());
        shared.map(|(key, _)| key.as_str())
    }

    pub fn has_holder_writes(&self, guard: Option<WriteGuard>) -> bool {
        self.holder_guards
            .iter()
            .any(|it| guard.is_none_or(|guard| guard == *it))
    }

    /// When the holder will write next, if it keeps its rhythm.
    pub fn next_write(&self) -> Option<Nanos> {
        let [earlier, last] = self.tenure.rounds;
        Some(2 * last? - earlier?)
    }

    fn count_attempt(&mut self, role: WriterRole<'_>, attempt: &HttpExchange) {
        if role == WriterRole::Holder {
            self.tenure.since_attempt = 0;
        } else if !attempt.met_outage() && !attempt.is_done() {
            *self.refusals.entry(attempt.agent).or_default() += 1;
        }
    }

    fn add_own(&mut self, name: &str, write: &HttpExchange, operation: &KvOperation) {
        let key = &operation.key;
        insert_bounded(&mut self.tenure.own, key, write);
        if key == name || operation.effect == KvEffect::Acquire {
            return;
        }

        if !self.holder_guards.contains(&operation.guard) {
            self.holder_guards.push(operation.guard);
        }
        add_shape(&mut self.holder_shapes, write.agent, key);
        if let Some(writers) = self.track(key) {
            writers.by_holder = Some(write.as_evidence());
        }

        let tenure = &mut self.tenure;
        if write.from >= tenure.last_write + MIN_PERIOD {
            tenure.rounds = [tenure.rounds[1], Some(write.from)];
            tenure.since_attempt += 1;
        }
        tenure.last_write = write.to;
        self.has_holder_loop |= tenure.since_attempt >= LOOP_LENGTH;
    }

    fn add_other(
        &mut self,
        write: &HttpExchange,
        key: &str,
        refusal: Option<&HttpExchange>,
        is_intruding: bool,
    ) {
        add_shape(&mut self.refused_shapes, write.agent, key);
        let Some(writers) = self.track(key) else {
            return;
        };

        *writers.by_others.entry(write.agent).or_default() += 1;
        match refusal {
            Some(refusal) if is_intruding => {
                writers.after_refusal = Some([refusal.clone(), write.as_evidence()])
            }
            Some(_) => {}
            None => *writers.unprompted.entry(write.agent).or_default() += 1,
        }
    }

    fn track(&mut self, key: &str) -> Option<&mut KeyWriters> {
        if self.keys.len() == MAX_TRACKED && !self.keys.contains_key(key) {
            self.keys.retain(|_, writers| writers.is_shared());
        }

        let has_room = self.keys.len() < MAX_TRACKED || self.keys.contains_key(key);
        has_room.then(|| self.keys.entry(key.to_owned()).or_default())
    }

    fn find_two_writers(&self, name: &str, key: &str, compares: bool) -> Option<MisuseFinding> {
        let intrusion = self.tenure.intrusions.get(key)?;
        let write = self.tenure.own.get(key)?;
        if self.keys.get(key).is_some_and(KeyWriters::is_shared) {
            return None;
        }

        let verb = if intrusion.is_applied() {
            "wrote"
        } else {
            "tried to write"
        };
        let mut summary = format!(
            "Two leaders: it {verb} {key:?} without a fence while another copy held the lock {name:?}, \
             and that copy wrote the key too."
        );
        if compares && intrusion.to >= write.to {
            summary += " Its cas has a freshly read index, which says nothing about the lock.";
        }

        Some(MisuseFinding {
            code: Misuse::UnfencedWrite,
            agent: intrusion.agent,
            summary,
            evidence: vec![write.clone(), intrusion.clone()],
        })
    }
}

fn insert_bounded(writes: &mut BTreeMap<String, HttpExchange>, key: &str, write: &HttpExchange) {
    if writes.len() == MAX_TRACKED {
        writes.clear();
    }
    writes.insert(key.to_owned(), write.as_evidence());
}

fn add_shape(shapes: &mut BTreeMap<HostId, BTreeSet<String>>, agent: HostId, key: &str) {
    let shapes = shapes.entry(agent).or_default();
    if shapes.len() < MAX_TRACKED {
        shapes.insert(shape_of(key));
    }
}
