//! Follows which locks each client wants, to find those that stay without a holder.

use super::facts::ClusterFacts;
use super::notes::Misuse;
use super::recovery::{RECENT, Symptom};
use super::requests::{KvEffect, KvOperation};
use super::tap::HttpExchange;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::BTreeMap;

/// The most wishes that are tracked.
const MAX_TRACKED: usize = 1_024;

/// A lock that no running client holds.
#[derive(Clone, Copy)]
pub(super) struct LockVacancy {
    pub since: Nanos,
    /// A predicate, such as `has no holder`.
    pub state: &'static str,
    /// Whether its last holder has let go. Its work may then be done.
    pub was_released: bool,
    /// Whether no session has it.
    pub is_free: bool,
}

/// A client's last attempt to acquire a lock, which it has not given up.
struct LockWish {
    attempt: HttpExchange,
    session: String,
    /// The end of the attempt, or of the last blocking query on the lock's key.
    waited: Nanos,
    /// The last weaker sign: a blocking query on a tree with the lock, or a renewal of the attempt's session.
    lingered: Nanos,
    /// When the client lost the lock that this attempt had won.
    lost: Option<Nanos>,
    /// Whether it has since looked at the lock, or created a session.
    has_reacted: bool,
    /// When it began to contend with another session, unless it has used this one again.
    replaced: Option<Nanos>,
    /// Whether the session serves another key too, so that its renewals say nothing about this one.
    shares_session: bool,
}

/// By key and client.
#[derive(Default)]
pub(super) struct LockWishes(BTreeMap<(String, HostId), LockWish>);

impl LockWishes {
    pub fn follow(&mut self, now: Nanos, facts: &ClusterFacts) {
        for ((key, agent), wish) in &mut self.0 {
            // The holder is unknown if its session names a node without an agent.
            let held = facts.locks.get(key);
            let is_lost =
                held.is_none_or(|lock| facts.holder_of(lock).is_some_and(|it| it != *agent));

            if wish.attempt.is_done() && is_lost {
                wish.lost.get_or_insert(now);
            }
        }
    }

    pub fn forget(&mut self, agent: HostId) {
        self.0.retain(|(_, client), _| *client != agent);
    }

    pub fn is_wanted(&self, key: &str) -> bool {
        self.0.keys().any(|(wanted, _)| wanted == key)
    }

    pub fn attempt(&self, key: &str, agent: HostId) -> Option<&HttpExchange> {
        Some(&self.0.get(&(key.to_owned(), agent))?.attempt)
    }

    pub fn observe(&mut self, exchange: &HttpExchange, operations: &[KvOperation]) {
        let agent = exchange.agent;
        let route = exchange.route();
        if let Some(session) = route.strip_prefix("session/destroy/") {
            self.0.retain(|_, wish| wish.session != session);
        }

        for ((key, _), wish) in self
            .0
            .iter_mut()
            .filter(|((_, client), _)| *client == agent)
        {
            wish.follow(key, exchange, &route);
        }

        for operation in operations {
            if operation.effect == KvEffect::Acquire {
                self.add(exchange, operation);
                continue;
            }

            let is_released =
                |key: &str| operation.effect == KvEffect::Release && key == operation.key;
            self.0.retain(|(key, client), _| {
                *client != agent || !is_released(key) && !operation.deletes(key)
            });
        }
    }

    /// The symptom of the client that has wanted a vacant lock most recently. `waiting` are the open blocking queries.
    pub fn unfulfilled(
        &self,
        now: Nanos,
        key: &str,
        vacancy: LockVacancy,
        waiting: &[&HttpExchange],
    ) -> Option<Symptom> {
        let query_of = |wish: &LockWish| {
            let mut own = waiting.iter().filter(|it| it.agent == wish.attempt.agent);
            own.find(|it| it.reads_key(key) && !(it.is_of_tree() && vacancy.was_released))
        };
        // A client that was granted the lock wants it until it lets go, even if it is silent.
        let confirmed = |wish: &LockWish| match (
            wish.attempt.is_done() || query_of(wish).is_some(),
            vacancy.was_released,
        ) {
            (true, _) => now,
            (false, true) => wish.waited,
            (false, false) => wish.waited.max(wish.lingered),
        };

        let wishes = self
            .0
            .iter()
            .filter(|((wanted, _), wish)| wanted == key && wish.replaced.is_none());
        let wish = wishes
            .map(|(_, wish)| wish)
            .max_by_key(|wish| confirmed(wish))?;
        if confirmed(wish) + RECENT <= now {
            return None;
        }

        let mut text = format!("it wants the lock {key:?}, which {}", vacancy.state);
        let mut evidence = vec![wish.attempt.clone()];
        let mut code = Misuse::NoRecovery;

        let is_asleep =
            vacancy.is_free && !wish.attempt.is_done() && wish.attempt.to + RECENT <= now;
        if let Some(&query) = query_of(wish).filter(|_| is_asleep) {
            code = Misuse::SleepingContender;
            text += ". It waits for the key to change, which the end of a lock-delay does not do";
            evidence.push(query.clone());
        }

        Some(Symptom {
            code,
            agent: wish.attempt.agent,
            text,
            since: vacancy.since,
            confirmed: confirmed(wish),
            evidence,
        })
    }

    /// The clients that have lost a lock, and neither look at it nor start over.
    pub fn unnoticed_losses(&self, now: Nanos) -> impl Iterator<Item = Symptom> {
        let silent = self
            .0
            .iter()
            .filter(|(_, wish)| !wish.has_reacted && wish.replaced.is_none());

        silent.filter_map(move |((key, agent), wish)| {
            Some(Symptom {
                code: Misuse::NoRecovery,
                agent: *agent,
                text: format!("it has lost the lock {key:?}, and has neither read it nor contended again since"),
                since: wish.lost?,
                confirmed: now,
                evidence: vec![wish.attempt.clone()],
            })
        })
    }

    fn add(&mut self, attempt: &HttpExchange, operation: &KvOperation) {
        let agent = attempt.agent;
        let session = operation.session.clone().unwrap_or_default();
        let place = (operation.key.clone(), agent);

        // A client may contend under a new key each time, as in a semaphore.
        self.0
            .retain(|(_, client), wish| *client != agent || wish.lost.is_none());

        let mut shares_session = false;
        let mut replaced = None;
        for (_, wish) in self
            .0
            .iter_mut()
            .filter(|(other, _)| other.1 == agent && **other != place)
        {
            if wish.session == session {
                (wish.shares_session, shares_session) = (true, true);
            } else if wish.attempt.from <= attempt.from {
                wish.replaced.get_or_insert(attempt.from);
            } else {
                // The client has given up waiting for this response.
                replaced = Some(wish.attempt.from);
            }
        }

        if self.0.len() >= MAX_TRACKED {
            self.0
                .retain(|_, wish| wish.attempt.is_done() && wish.replaced.is_none());
        }
        if self.0.len() < MAX_TRACKED {
            let wish = LockWish {
                attempt: attempt.as_evidence(),
                session,
                waited: attempt.to,
                lingered: attempt.to,
                lost: None,
                has_reacted: false,
                replaced,
                shares_session,
            };
            self.0.insert(place, wish);
        }
    }
}

impl LockWish {
    /// Takes a request of its client.
    fn follow(&mut self, key: &str, exchange: &HttpExchange, route: &str) {
        let is_session_used = exchange.is_done() && exchange.mentions(&self.session);
        self.replaced
            .take_if(|at| is_session_used && exchange.from > *at);

        let is_waiting = exchange.is_blocking() && exchange.reads_key(key);
        if is_waiting && !exchange.is_of_tree() {
            self.waited = exchange.to;
        } else if is_waiting || is_session_used && !self.shares_session {
            self.lingered = exchange.to;
        }

        // The response that tells it of the loss is no reaction yet.
        let is_later = self.lost.is_some_and(|lost| exchange.from >= lost);
        let is_related = exchange.reads_key(key) || route == "session/create";
        self.has_reacted |= is_later && is_related && !exchange.met_outage();
    }
}
