//! Finds the bad habits of one client in its requests: hot loops, late renewals and leaked sessions.

use super::facts::ClusterFacts;
use super::notes::{Misuse, MisuseFinding};
use super::requests::{KvEffect, KvOperation};
use super::tap::HttpExchange;
use muster_checker::Nanos;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// So many repetitions of a request, one after another and within [`LOOP_WINDOW`], are a hot loop.
const LOOP_LENGTH: usize = 10;
const LOOP_WINDOW: Nanos = 500_000_000;
/// So many abandoned sessions are a leak, if their creation spans [`MIN_LEAK_SPAN`]. A pool is created at once.
const LEAK_LENGTH: usize = 5;
const MIN_LEAK_SPAN: Nanos = 5_000_000_000;
/// A session that has a successor counts as abandoned after its TTL, or after this long, without a request.
const MAX_IDLE_TIME: Duration = Duration::from_secs(20);
/// The most sessions and loops that are tracked, of each.
const MAX_TRACKED: usize = 1_024;

/// A session that the client has created, and has neither destroyed nor been told the end of.
struct CreatedSession {
    ttl: Option<Duration>,
    creation: HttpExchange,
    /// The creation, or the last attempt to renew it.
    renewal: HttpExchange,
    /// Whether the client has been frozen since `renewal`, or has met an outage.
    may_be_late: bool,
    /// When a request last named it.
    used: Nanos,
    /// The lock that it was last used for.
    purpose: Option<String>,
    /// Whether it has been granted a lock that the client has not released.
    holds_lock: bool,
    /// Whether it was the newest session during an outage, after which a client may start over.
    may_be_dropped: bool,
}

/// All requests to one agent count as those of one client.
#[derive(Default)]
pub(super) struct ClientHabits {
    sessions: BTreeMap<String, CreatedSession>,
    /// By request: its last repetitions that achieved nothing.
    loops: BTreeMap<(Misuse, String), VecDeque<HttpExchange>>,
}

impl ClientHabits {
    /// The client is frozen, or its agent is unavailable.
    pub fn excuse(&mut self) {
        for session in self.sessions.values_mut() {
            session.may_be_late = true;
        }

        let newest = self.sessions.values_mut().max_by_key(|it| it.creation.to);
        if let Some(newest) = newest {
            newest.may_be_dropped = true;
        }
    }

    pub fn observe(&mut self, exchange: &HttpExchange, facts: &ClusterFacts) -> Vec<MisuseFinding> {
        if exchange.met_outage() {
            self.excuse();
        }

        let findings = [
            self.follow_sessions(exchange, facts),
            self.follow_queries(exchange),
            self.follow_failures(exchange),
        ];
        findings.into_iter().flatten().collect()
    }

    fn follow_sessions(
        &mut self,
        exchange: &HttpExchange,
        facts: &ClusterFacts,
    ) -> Option<MisuseFinding> {
        let route = exchange.route();
        if route == "session/create" {
            self.add_session(exchange, facts);
            return self.find_leak(exchange);
        }

        let id = self
            .sessions
            .keys()
            .find(|id| exchange.mentions(id))?
            .clone();
        let session = self.sessions.get_mut(&id)?;
        session.used = exchange.to;
        for operation in exchange.kv_operations() {
            session.follow_lock(&operation, exchange.is_done());
        }

        let is_renewal = route.starts_with("session/renew/");
        let finding = is_renewal.then(|| session.renew(exchange)).flatten();
        if route.starts_with("session/destroy/") || is_renewal && exchange.status == Some(404) {
            self.sessions.remove(&id);
        }
        finding
    }

    fn add_session(&mut self, creation: &HttpExchange, facts: &ClusterFacts) {
        let created: Value = serde_json::from_slice(&creation.response).unwrap_or_default();
        let Some(id) = created["ID"].as_str() else {
            return;
        };

        if self.sessions.len() == MAX_TRACKED {
            self.sessions
                .retain(|id, _| facts.sessions.contains_key(id));
        }
        if self.sessions.len() < MAX_TRACKED {
            let session = CreatedSession {
                ttl: facts.sessions.get(id).and_then(|session| session.ttl),
                creation: creation.as_evidence(),
                renewal: creation.as_evidence(),
                may_be_late: false,
                used: creation.to,
                purpose: None,
                holds_lock: false,
                may_be_dropped: false,
            };
            self.sessions.insert(id.to_owned(), session);
        }
    }

    fn find_leak(&self, creation: &HttpExchange) -> Option<MisuseFinding> {
        let mut newest = BTreeMap::new();
        for session in self.sessions.values() {
            let created = newest.entry(&session.purpose).or_default();
            *created = session.creation.to.max(*created);
        }

        let is_abandoned = |session: &&CreatedSession| {
            let idle = Duration::from_nanos(creation.to.saturating_sub(session.used));
            idle > session.ttl.unwrap_or(MAX_IDLE_TIME).min(MAX_IDLE_TIME)
                && session.creation.to < newest[&session.purpose]
                && !session.holds_lock
                && !session.may_be_dropped
        };
        let abandoned = self.sessions.values().filter(is_abandoned);
        let mut creations = Vec::from_iter(abandoned.map(|session| &session.creation));
        creations.sort_by_key(|creation| creation.to);

        let span = creations.last()?.to - creations[0].to;
        (creations.len() >= LEAK_LENGTH && span >= MIN_LEAK_SPAN).then(|| MisuseFinding {
            code: Misuse::LeakedSessions,
            agent: creation.agent,
            summary: format!(
                "It replaced {} sessions in {:.0?} without destroying them.",
                creations.len(),
                Duration::from_nanos(span)
            ),
            evidence: creations.into_iter().take(3).cloned().collect(),
        })
    }

    fn follow_queries(&mut self, exchange: &HttpExchange) -> Option<MisuseFinding> {
        let is_blocking = ["index", "wait"]
            .iter()
            .any(|name| exchange.parameter(name).is_some());
        if !is_blocking || exchange.index.is_none() {
            return None;
        }

        let key = (
            Misuse::SpinningQuery,
            exchange.line_without(&["index", "wait"]),
        );
        if self
            .loops
            .get(&key)
            .and_then(VecDeque::back)
            .is_some_and(|last| last.index != exchange.index)
        {
            self.loops.remove(&key);
        }
        self.repeat(
            key,
            exchange,
            "a blocking query whose result had not changed",
        )
    }

    fn follow_failures(&mut self, exchange: &HttpExchange) -> Option<MisuseFinding> {
        let key = (
            Misuse::NoBackoff,
            exchange.line_without(&["index", "wait", "acquire"]),
        );
        let is_refused =
            exchange.parameter("acquire").is_some() && exchange.response.trim_ascii() == b"false";

        if is_refused || exchange.met_outage() || matches!(exchange.status, Some(403 | 429)) {
            return self.repeat(key, exchange, "a request that kept failing");
        }
        self.loops.remove(&key);
        None
    }

    /// Adds a repetition that achieved nothing.
    fn repeat(
        &mut self,
        key: (Misuse, String),
        exchange: &HttpExchange,
        what: &str,
    ) -> Option<MisuseFinding> {
        if self.loops.len() == MAX_TRACKED {
            self.loops.clear();
        }
        let misuse = key.0;
        let run = self.loops.entry(key).or_default();

        // Concurrent requests are those of several threads.
        if run.back().is_some_and(|last| last.to > exchange.from) {
            return None;
        }
        run.retain(|it| it.from + LOOP_WINDOW >= exchange.from);
        run.push_back(exchange.as_evidence());
        if run.len() < LOOP_LENGTH {
            return None;
        }

        let took = Duration::from_nanos(exchange.from - run[0].from);
        let summary = format!(
            "It sent {what} {LOOP_LENGTH} times in {} ms.",
            took.as_millis()
        );
        Some(MisuseFinding {
            code: misuse,
            agent: exchange.agent,
            summary,
            evidence: run.drain(..).take(3).collect(),
        })
    }
}

impl CreatedSession {
    fn follow_lock(&mut self, operation: &KvOperation, is_done: bool) {
        match operation.effect {
            KvEffect::Acquire => {
                self.purpose = Some(operation.key.clone());
                self.holds_lock |= is_done;
            }
            KvEffect::Release => self.holds_lock = false,
            KvEffect::Write | KvEffect::Delete | KvEffect::DeleteTree => {}
        }
    }

    fn renew(&mut self, exchange: &HttpExchange) -> Option<MisuseFinding> {
        let last = std::mem::replace(&mut self.renewal, exchange.as_evidence());
        let may_be_late = std::mem::replace(&mut self.may_be_late, exchange.met_outage());
        let ttl = self.ttl?;

        // The time that the cluster took to respond is not the client's fault.
        let pause = Duration::from_nanos(exchange.from.saturating_sub(last.to));
        (pause > ttl && !may_be_late).then(|| MisuseFinding {
            code: Misuse::LateRenewal,
            agent: exchange.agent,
            summary: format!("It waited {pause:.1?} to renew a session whose TTL is {ttl:?}."),
            evidence: vec![last, exchange.as_evidence()],
        })
    }
}
