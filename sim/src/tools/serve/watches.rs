//! Judges what a program reads: a client that follows a result must keep up with it, and must not spin.

use super::locks::LockWatch;
use super::notes::{Misuse, MisuseFinding};
use super::recovery::Symptom;
use super::requests::KvEffect;
use super::tap::{HttpExchange, Undelivered};
use muster_checker::Nanos;
use muster_model::Index;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};

/// The results that programs follow for as long as they run. A session's is followed only while it lives.
const ROUTES: [&str; 5] = ["kv/", "health/", "catalog/", "event/", "query/"];
/// The most results that are tracked.
const MAX_TRACKED: usize = 1_024;
/// So many reads of a result, over at least [`MIN_POLLING_TIME`], are polling.
const MIN_POLLS: usize = 4;
const MIN_POLLING_TIME: Nanos = 2_000_000_000;
/// A client asks again within twice its longest pause so far, and this.
const PAUSE_MARGIN: Nanos = 1_000_000_000;
/// So many responses without news in [`SPIN_WINDOW`] are a spin: of a watch, and of a result that is only polled.
const WATCH_SPIN: usize = 20;
const POLL_SPIN: usize = 150;
const SPIN_WINDOW: Nanos = 5_000_000_000;

/// One client's reads of one result.
struct FollowedResult {
    /// The last that has ended, or else the first.
    last: HttpExchange,
    /// The blocking queries that wait, oldest first.
    waiting: Vec<HttpExchange>,
    first: Nanos,
    results: usize,
    has_blocked: bool,
    longest_pause: Nanos,
    /// When the last read failed, or the next one must have.
    broken: Option<Nanos>,
    /// The last result, if its index is below the one that the client has waited for since.
    overshot: Option<HttpExchange>,
    /// The index of the last result.
    index: Option<Index>,
    /// The first of the responses that came at once and without news, and their number.
    spin: (Nanos, usize),
}

impl FollowedResult {
    fn is_followed(&self) -> bool {
        self.has_blocked
            || self.results >= MIN_POLLS && self.last.to - self.first >= MIN_POLLING_TIME
    }

    fn is_dead(&self) -> bool {
        self.is_followed() && self.broken.is_some() && self.waiting.is_empty()
    }

    fn begin(&mut self, read: &HttpExchange) {
        self.has_blocked |= read.is_blocking();
        if self.broken.is_none() && self.results > 0 {
            self.longest_pause = self
                .longest_pause
                .max(read.from.saturating_sub(self.last.to));
        }

        if read.awaited_index() <= self.index {
            self.overshot = None;
        } else if self.last.has_result() && self.last.index < self.last.awaited_index() {
            self.overshot.get_or_insert_with(|| self.last.clone());
        }
    }

    fn count_spin(&mut self, read: &HttpExchange) -> Option<MisuseFinding> {
        let has_no_news = read.index.is_some() && read.index == self.index;
        let has_waited = read.awaited_index() >= read.index || !self.waiting.is_empty();
        let (first, count) = &mut self.spin;
        if !has_no_news || has_waited || read.to - *first > SPIN_WINDOW {
            self.spin = (read.to, 0);
            return None;
        }

        // Concurrent requests are those of several threads.
        *count += usize::from(read.from >= self.last.to);
        let limit = if self.has_blocked {
            WATCH_SPIN
        } else {
            POLL_SPIN
        };
        (*count == limit).then(|| MisuseFinding {
            code: Misuse::SpinningQuery,
            agent: read.agent,
            summary: format!(
                "It read an unchanged result {limit} times in {} ms, and never waited for its index.",
                (read.to - *first) / 1_000_000
            ),
            evidence: vec![self.last.clone(), read.as_evidence()],
        })
    }
}

#[derive(Default)]
pub(super) struct ResultWatch {
    /// By client, and by [`HttpExchange::result_name`].
    results: BTreeMap<(HostId, String), FollowedResult>,
    /// The results that a client has read without ever having held a lock. The others may be for leaders only.
    of_followers: BTreeSet<String>,
    /// Whether any client has followed a result.
    pub has_followers: bool,
}

impl ResultWatch {
    /// A blocking query has begun.
    pub fn begin(&mut self, query: &HttpExchange, locks: &LockWatch) {
        if let Some(result) = self.track(query, locks) {
            result.begin(query);
            if result.waiting.len() < MAX_TRACKED {
                result.waiting.push(query.clone());
            }
        }
    }

    /// `was_struck` says that a fault has affected the client's host during the exchange.
    pub fn observe(
        &mut self,
        exchange: &HttpExchange,
        was_struck: bool,
        locks: &LockWatch,
    ) -> Option<MisuseFinding> {
        self.follow_attempts(exchange);

        let result = self.track(exchange, locks)?;
        if !exchange.is_blocking() {
            result.begin(exchange);
        } else if let Some(place) = result
            .waiting
            .iter()
            .position(|it| it.from == exchange.from)
        {
            result.waiting.remove(place);
        }

        let mut finding = None;
        if exchange.has_result() {
            finding = result.count_spin(exchange);
            result.results += 1;
            result.index = exchange.index;
        }

        // A client may cancel a watch. During a fault, that is its timeout.
        let is_given_up = exchange.undelivered == Some(Undelivered::Cancelled) && !was_struck;
        result.broken = (!exchange.has_result() && !is_given_up).then_some(exchange.to);
        result.last = exchange.as_evidence();

        self.has_followers |= result.is_followed();
        finding
    }

    /// The client's agent refuses connections, which no tap sees.
    pub fn interrupt(&mut self, now: Nanos, agent: HostId) {
        for (_, result) in self
            .results
            .iter_mut()
            .filter(|((client, _), _)| *client == agent)
        {
            let is_running = now <= result.last.to + 2 * result.longest_pause + PAUSE_MARGIN;
            if is_running && result.last.has_result() {
                result.broken.get_or_insert(now);
            }
        }
    }

    pub fn forget(&mut self, agent: HostId) {
        self.results.retain(|(client, _), _| *client != agent);
    }

    /// The open blocking queries.
    pub fn waiting(&self) -> Vec<&HttpExchange> {
        self.results
            .values()
            .flat_map(|result| &result.waiting)
            .collect()
    }

    /// The client of each result that is followed.
    pub fn followers(&self) -> impl Iterator<Item = HostId> {
        let followed = self
            .results
            .iter()
            .filter(|(_, result)| result.is_followed());
        followed.map(|((agent, _), _)| *agent)
    }

    /// The watches that have died, and those that wait beyond the cluster's `index`.
    pub fn symptoms(&self, now: Nanos, index: Index, locks: &LockWatch) -> Vec<Symptom> {
        let mut symptoms = Vec::new();

        for ((agent, name), result) in &self.results {
            let query = result.waiting.last().unwrap_or(&result.last);
            let awaited = query.awaited_index().filter(|awaited| *awaited > index);

            if let Some(since) = result
                .broken
                .filter(|_| result.is_dead() && !self.is_excused(*agent, name, locks))
            {
                let cause = if result.last.has_result() {
                    "its agent went down"
                } else {
                    "an error"
                };
                symptoms.push(Symptom {
                    code: Misuse::StaleWatch,
                    agent: *agent,
                    text: format!(
                        "it has not sent {name} again since {cause}, so it misses every change"
                    ),
                    since,
                    confirmed: now,
                    evidence: vec![result.last.clone()],
                });
            } else if let Some((lower, awaited)) = result.overshot.as_ref().zip(awaited) {
                let lowered = lower.index.unwrap_or_default();
                symptoms.push(Symptom {
                    code: Misuse::StuckIndex,
                    agent: *agent,
                    text: format!("it still waits for the index {awaited}, which went back to {lowered}, so no change wakes it"),
                    since: lower.to,
                    confirmed: now,
                    evidence: vec![lower.clone(), query.clone()],
                });
            }
        }
        symptoms
    }

    /// The watches that have died, and that only leaders may need.
    pub fn excused(&self, locks: &LockWatch) -> BTreeSet<&str> {
        let dead = self.results.iter().filter(|(_, result)| result.is_dead());
        let excused = dead.filter(|((agent, name), _)| self.is_excused(*agent, name, locks));
        excused.map(|((_, name), _)| name.as_str()).collect()
    }

    fn is_excused(&self, agent: HostId, name: &str, locks: &LockWatch) -> bool {
        !self.of_followers.contains(name) && !locks.holds_any(agent)
    }

    /// An answered attempt tells a client about a lock as well as a read of its key does.
    fn follow_attempts(&mut self, exchange: &HttpExchange) {
        let operations = exchange.kv_operations();
        let attempts = operations
            .iter()
            .filter(|it| it.effect == KvEffect::Acquire && !exchange.met_outage());

        for attempt in attempts {
            for ((client, _), result) in &mut self.results {
                if *client == exchange.agent
                    && !result.last.is_of_tree()
                    && result.last.reads_key(&attempt.key)
                {
                    result.broken = None;
                }
            }
        }
    }

    fn track(&mut self, read: &HttpExchange, locks: &LockWatch) -> Option<&mut FollowedResult> {
        let route = read.route();
        if read.method != "GET" || !ROUTES.iter().any(|it| route.starts_with(it)) {
            return None;
        }

        let place = (read.agent, read.result_name());
        if self.results.len() == MAX_TRACKED && !self.results.contains_key(&place) {
            self.results.retain(|_, result| result.is_followed());
            self.of_followers
                .retain(|name| self.results.keys().any(|(_, it)| it == name));
            if self.results.len() == MAX_TRACKED {
                return None;
            }
        }

        if !locks.has_held_any(read.agent) && self.of_followers.len() < MAX_TRACKED {
            self.of_followers.insert(place.1.clone());
        }
        self.has_followers |= read.is_blocking();

        Some(self.results.entry(place).or_insert_with(|| FollowedResult {
            last: read.as_evidence(),
            waiting: Vec::new(),
            first: read.from,
            results: 0,
            has_blocked: false,
            longest_pause: 0,
            broken: None,
            overshot: None,
            index: None,
            spin: (read.from, 0),
        }))
    }
}
