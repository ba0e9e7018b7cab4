//! Decides when a program has finished starting, so that a fault meets it at its work.

use super::tap::HttpExchange;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::BTreeSet;

/// A program has settled when it has done nothing new for this long.
const CALM: Nanos = 3_000_000_000;
/// The faults begin anyway this long after its first request, or after its start if it sends none.
const MAX_AFTER_FIRST_REQUEST: Nanos = 30_000_000_000;
const MAX_SILENCE: Nanos = 60_000_000_000;
/// The most kinds of requests that are tracked.
const MAX_TRACKED: usize = 1_024;

#[derive(Default)]
pub(super) struct StartWatch {
    first_request: Option<Nanos>,
    /// When a client last sent a new kind of request.
    last_novelty: Nanos,
    kinds: BTreeSet<(HostId, String)>,
    /// Whether it has written, waited or repeated itself. One read may only be a look whether the agent is there.
    is_working: bool,
}

impl StartWatch {
    pub fn observe(&mut self, exchange: &HttpExchange) {
        let is_new = self.add(exchange.to, exchange.agent, exchange.kind());
        self.is_working |= !is_new || exchange.is_write() || exchange.is_blocking();
    }

    pub fn observe_dns(&mut self, now: Nanos, agent: HostId) {
        self.add(now, agent, "DNS".to_owned());
        self.is_working = true;
    }

    /// `copies` are the agents of those that run. `is_ready` says that its locks are held, and its instances healthy.
    pub fn has_settled(&self, begin: Nanos, now: Nanos, copies: &[HostId], is_ready: bool) -> bool {
        let Some(first) = self.first_request else {
            return now >= begin + MAX_SILENCE;
        };

        let has_begun = |agent: &HostId| self.kinds.iter().any(|(client, _)| client == agent);
        let is_calm = now >= self.last_novelty + CALM;
        let is_at_work = self.is_working && is_ready && copies.iter().all(has_begun);
        is_at_work && is_calm || now >= first + MAX_AFTER_FIRST_REQUEST
    }

    /// Returns whether the kind is new.
    fn add(&mut self, at: Nanos, agent: HostId, kind: String) -> bool {
        self.first_request.get_or_insert(at);

        let is_new = self.kinds.len() < MAX_TRACKED && self.kinds.insert((agent, kind));
        if is_new {
            self.last_novelty = at;
        }
        is_new
    }
}
