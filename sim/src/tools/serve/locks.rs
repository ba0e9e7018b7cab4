//! Judges the use of locks by its effects: a former holder that writes the present holder's keys, and a lock that is
//! wanted and not held.
//!
//! What a client could have learnt does not matter. Lock libraries read such responses whether or not their program
//! listens.

use super::facts::{ClusterFacts, LockFact};
use super::notes::{Misuse, MisuseFinding};
use super::recovery::{RECENT, Symptom};
use super::requests::{KvEffect, KvOperation};
use super::tap::HttpExchange;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};

/// The most locks, and the most keys for each lock, that are tracked.
const MAX_TRACKED: usize = 256;
/// So many writes by a client that has never held the lock show that it does not guard a key. One may initialize it.
const SHARING_WRITES: usize = 2;

/// The time for which one acquisition has lasted.
struct Tenure {
    lock: LockFact,
    holder: Option<HostId>,
    /// When it was first seen.
    since: Nanos,
    /// When its client ended, if the session has no TTL to follow it.
    orphaned: Option<Nanos>,
    has_ttl: bool,
    /// By key: the holder's last write.
    writes: BTreeMap<String, HttpExchange>,
    /// By key: the last unfenced write of a former holder.
    intrusions: BTreeMap<String, HttpExchange>,
}

/// A client's last attempt to acquire a lock, which it has not given up.
struct LockWish {
    attempt: HttpExchange,
    /// When the client last showed that it waits.
    confirmed: Nanos,
    /// When the client lost the lock that this attempt had won.
    lost: Option<Nanos>,
    /// Whether it has since sent any request about the lock, or about sessions.
    has_reacted: bool,
}

#[derive(Default)]
struct LockUse {
    tenure: Option<Tenure>,
    /// When it was last seen held.
    held_at: Nanos,
    /// The running clients that have held it, or hold it.
    holders: BTreeSet<HostId>,
    wishes: BTreeMap<HostId, LockWish>,
    /// By key and client: the unfenced writes from before the client has held the lock.
    early_writes: BTreeMap<String, BTreeMap<HostId, usize>>,
}

/// The locks of a run, by key.
#[derive(Default)]
pub(super) struct LockWatch {
    locks: BTreeMap<String, LockUse>,
}

impl LockWatch {
    /// Call it before [`observe`](Self::observe) for the exchanges that have ended by `now`.
    pub fn follow(&mut self, now: Nanos, facts: &ClusterFacts) {
        for key in facts.locks.keys() {
            self.track(key, now);
        }
        for (key, lock) in &mut self.locks {
            lock.follow(now, facts.locks.get(key), facts);
        }
    }

    /// The client has ended, and its successor has held nothing.
    pub fn forget(&mut self, now: Nanos, agent: HostId) {
        for lock in self.locks.values_mut() {
            lock.holders.remove(&agent);
            lock.wishes.remove(&agent);

            if let Some(tenure) = &mut lock.tenure
                && tenure.holder == Some(agent)
                && !tenure.has_ttl
            {
                tenure.orphaned.get_or_insert(now);
            }
        }
    }

    pub fn observe(&mut self, exchange: &HttpExchange) -> Option<MisuseFinding> {
        self.follow_session(exchange);

        let mut finding = None;
        for operation in exchange.kv_operations() {
            self.follow_wish(exchange, &operation);
            if exchange.is_done() {
                finding = finding.or(self.follow_write(exchange, &operation));
            }
        }
        finding
    }

    /// The locks that a client wants and that no running client holds, and those whose loss a client has missed.
    pub fn symptoms(&self, now: Nanos) -> Vec<Symptom> {
        let symptom = |(key, lock): (&String, &LockUse)| {
            let (since, state) = match &lock.tenure {
                Some(tenure) => (
                    tenure.orphaned?,
                    "is still held by the session of a copy that has ended",
                ),
                None => (lock.held_at, "has no holder"),
            };

            // A client that was granted the lock wants it until it lets go, even if it is silent.
            let confirmed = |wish: &LockWish| {
                if wish.attempt.is_done() {
                    now
                } else {
                    wish.confirmed
                }
            };
            let wish = lock.wishes.values().max_by_key(|wish| confirmed(wish))?;

            (confirmed(wish) + RECENT > now).then(|| Symptom {
                agent: wish.attempt.agent,
                text: format!("it wants the lock {key:?}, which {state}"),
                since,
                confirmed: confirmed(wish),
                evidence: vec![wish.attempt.clone()],
            })
        };
        let mut symptoms = Vec::from_iter(self.locks.iter().filter_map(symptom));

        for (key, lock) in &self.locks {
            let silent = lock.wishes.values().filter(|wish| !wish.has_reacted);
            symptoms.extend(silent.filter_map(|wish| {
                Some(Symptom {
                    agent: wish.attempt.agent,
                    text: format!("it has lost the lock {key:?}, and sent no request about it or its session since"),
                    since: wish.lost?,
                    confirmed: now,
                    evidence: vec![wish.attempt.clone()],
                })
            }));
        }
        symptoms
    }

    fn track(&mut self, key: &str, now: Nanos) -> Option<&mut LockUse> {
        if !self.locks.contains_key(key) {
            if self.locks.len() == MAX_TRACKED {
                self.locks
                    .retain(|_, lock| lock.tenure.is_some() || !lock.wishes.is_empty());
            }
            if self.locks.len() < MAX_TRACKED {
                let lock = LockUse {
                    held_at: now,
                    ..LockUse::default()
                };
                self.locks.insert(key.to_owned(), lock);
            }
        }
        self.locks.get_mut(key)
    }

    fn follow_session(&mut self, exchange: &HttpExchange) {
        let route = exchange.route();
        let destroyed = route.strip_prefix("session/destroy/");

        for (key, lock) in &mut self.locks {
            if let Some(wish) = lock.wishes.get_mut(&exchange.agent) {
                let is_about_lock = route
                    .strip_prefix("kv/")
                    .is_some_and(|prefix| key.starts_with(prefix));
                let is_related = is_about_lock || route.starts_with("session/") || route == "txn";
                wish.has_reacted |= wish.lost.is_some() && is_related;
            }
            if let Some(session) = destroyed {
                lock.wishes.retain(|_, wish| {
                    wish.attempt
                        .parameter("acquire")
                        .is_some_and(|it| it != session)
                });
            }

            let Some(tenure) = lock
                .tenure
                .as_mut()
                .filter(|tenure| tenure.orphaned.is_some())
            else {
                continue;
            };
            if exchange.is_done() && exchange.mentions(&tenure.lock.session) {
                // The successor has kept the session.
                tenure.orphaned = None;
            } else if let Some(wish) = lock.wishes.get_mut(&exchange.agent)
                && route.strip_prefix("kv/") == Some(key)
            {
                wish.confirmed = exchange.to;
            }
        }
    }

    fn follow_wish(&mut self, exchange: &HttpExchange, operation: &KvOperation) {
        let agent = exchange.agent;

        match operation.effect {
            KvEffect::Acquire => {
                // A client may contend under a new key each time, as in a semaphore.
                for lock in self.locks.values_mut() {
                    lock.wishes
                        .retain(|client, wish| *client != agent || wish.lost.is_none());
                }

                let Some(lock) = self.track(&operation.key, exchange.to) else {
                    return;
                };
                let wish = LockWish {
                    attempt: exchange.as_evidence(),
                    confirmed: exchange.to,
                    lost: None,
                    has_reacted: false,
                };
                lock.wishes.insert(agent, wish);

                // A short tenure falls between two looks at the servers.
                if exchange.is_done() {
                    lock.held_at = lock.held_at.max(exchange.to);
                    lock.holders.insert(agent);
                }
            }
            KvEffect::Release | KvEffect::Delete => {
                let given_up = self
                    .locks
                    .iter_mut()
                    .filter(|(key, _)| key.starts_with(&operation.key));
                given_up.for_each(|(_, lock)| drop(lock.wishes.remove(&agent)));
            }
            KvEffect::Write => {}
        }
    }

    fn follow_write(
        &mut self,
        exchange: &HttpExchange,
        operation: &KvOperation,
    ) -> Option<MisuseFinding> {
        // The key may be guarded by another lock, which the client does hold.
        let agent = exchange.agent;
        let holds_contended_lock = self.locks.values().any(|lock| {
            lock.holder() == Some(agent)
                && lock
                    .wishes
                    .keys()
                    .chain(&lock.holders)
                    .any(|it| *it != agent)
        });
        let is_suspect = !operation.is_fenced && !holds_contended_lock;

        let mut finding = None;
        for (name, lock) in &mut self.locks {
            lock.add_write(exchange, &operation.key, is_suspect);
            finding = finding.or(lock.find_two_writers(name, &operation.key));
        }
        finding
    }
}

impl LockUse {
    fn holder(&self) -> Option<HostId> {
        self.tenure.as_ref()?.holder
    }

    fn follow(&mut self, now: Nanos, held: Option<&LockFact>, facts: &ClusterFacts) {
        let holder = held.and_then(|lock| facts.holder_of(lock));
        for (agent, wish) in &mut self.wishes {
            // The holder is unknown if its session names a node without an agent.
            let is_lost = held.is_none() || holder.is_some_and(|holder| holder != *agent);
            if wish.attempt.is_done() && is_lost {
                wish.lost.get_or_insert(now);
            }
        }

        let Some(lock) = held else {
            self.tenure = None;
            return;
        };

        self.held_at = now;
        if self
            .tenure
            .as_ref()
            .is_some_and(|tenure| tenure.lock == *lock)
        {
            return;
        }

        self.holders.extend(holder);
        self.tenure = Some(Tenure {
            lock: lock.clone(),
            holder,
            since: now,
            orphaned: None,
            has_ttl: facts
                .sessions
                .get(&lock.session)
                .is_some_and(|it| it.ttl.is_some()),
            writes: BTreeMap::new(),
            intrusions: BTreeMap::new(),
        });
    }

    fn add_write(&mut self, write: &HttpExchange, key: &str, is_suspect: bool) {
        let is_holder = self.holder() == Some(write.agent);
        if is_suspect && !is_holder && !self.holders.contains(&write.agent) {
            if self.early_writes.len() < MAX_TRACKED || self.early_writes.contains_key(key) {
                let writers = self.early_writes.entry(key.to_owned()).or_default();
                *writers.entry(write.agent).or_default() += 1;
            }
            return;
        }

        let writes = match &mut self.tenure {
            Some(tenure) if is_holder => &mut tenure.writes,
            // A write that began earlier may have been applied while its client held the lock.
            Some(tenure) if is_suspect && tenure.since <= write.from => &mut tenure.intrusions,
            _ => return,
        };
        if writes.len() == MAX_TRACKED {
            writes.clear();
        }
        writes.insert(key.to_owned(), write.as_evidence());
    }

    fn find_two_writers(&self, name: &str, key: &str) -> Option<MisuseFinding> {
        let tenure = self.tenure.as_ref()?;
        let intrusion = tenure.intrusions.get(key)?;
        let write = tenure.writes.get(key)?;

        let mut early = self
            .early_writes
            .get(key)
            .into_iter()
            .flat_map(BTreeMap::values);
        let is_shared = early.any(|writes| *writes >= SHARING_WRITES);

        (!is_shared).then(|| MisuseFinding {
            code: Misuse::UnfencedWrite,
            agent: intrusion.agent,
            summary: format!(
                "Two leaders: it wrote {key:?} without a fence while another copy held the lock {name:?}, \
                 and that copy wrote the key too."
            ),
            evidence: vec![write.clone(), intrusion.clone()],
        })
    }
}
