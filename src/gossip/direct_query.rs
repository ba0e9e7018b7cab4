//! Queries that are sent to each of their members instead of being broadcast.
//!
//! A broadcast costs every member some twenty datagrams, and brings all responses back at once. A direct query costs
//! one datagram each way, and is paced so that the responses fit the originator's queues.
//!
//! It leaves the Lamport clock alone. Members that it does not reach would fall behind that clock, and their own
//! queries would then count as old. Duplicates are recognised by their ID instead.

use super::frame::LastingCondition;
use super::machine::{Gossip, GossipOutput};
use super::packet::ProbeMessage;
use super::question::{Question, QuestionSpec};
use muster_model::{Instant, NodeName};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// So many members are asked at once, every `BURST_INTERVAL`.
pub const DIRECT_BURST: usize = 32;
const BURST_INTERVAL: Duration = Duration::from_millis(10);
/// How often the query is sent to a member that says nothing.
const ROUNDS: u8 = 3;
/// The IDs that a recipient remembers.
const MAX_REMEMBERED: usize = 256;

/// How long it takes to send a query to so many members.
pub fn time_to_ask(members: usize) -> Duration {
    BURST_INTERVAL * (members / DIRECT_BURST) as u32
}

/// What is left to send of a direct query.
#[derive(Debug)]
pub(super) struct DirectSends {
    question: Arc<Question>,
    began: Instant,
    /// The rounds that have begun.
    round: u8,
    /// The members that this round has yet to ask.
    unsent: Vec<NodeName>,
    pub due: Instant,
}

impl Gossip {
    /// Like [`Gossip::start_query`], for `members` only.
    pub(super) fn start_direct_query(
        &mut self,
        now: Instant,
        ticket: u64,
        id: u128,
        ask: QuestionSpec,
        members: Vec<NodeName>,
    ) {
        let slots = members.iter().filter_map(|name| self.table.find(name));
        let live = slots
            .map(|slot| &self.table[slot])
            .filter(|slot| slot.mark() == LastingCondition::Here);

        let members = BTreeSet::from_iter(live.map(|slot| slot.profile.name.clone()));
        let at = self.query_clock.last();
        let Some(question) = self.open_query(now, ticket, (at, id), ask, members) else {
            return;
        };

        let pending = self.asked.waiting.get_mut(&id).expect("it was just opened");
        pending.direct = Some(DirectSends {
            question,
            began: now,
            round: 0,
            unsent: Vec::new(),
            due: now,
        });
        self.direct_queries_due(now);
    }

    /// Sends the next burst of each direct query whose time has come.
    pub(super) fn direct_queries_due(&mut self, now: Instant) {
        let mut messages = Vec::new();

        for pending in self.asked.waiting.values_mut() {
            let Some(sends) = pending.direct.as_mut().filter(|it| it.due <= now) else {
                continue;
            };
            if sends.unsent.is_empty() {
                sends.round += 1;
                sends.unsent = pending.silent.difference(&pending.heard).cloned().collect();
            }

            let age = if sends.round == 1 {
                0
            } else {
                now.since(sends.began).as_millis() as u32
            };
            let rest = sends.unsent.len().saturating_sub(DIRECT_BURST);
            let burst = sends.unsent.drain(rest..);
            messages.extend(burst.map(|to| (to, age, sends.question.clone())));

            if rest > 0 {
                sends.due = now + BURST_INTERVAL;
            } else if sends.round < ROUNDS {
                sends.due = now + self.setup.tuning.probe_timeout.max(BURST_INTERVAL);
            } else {
                pending.direct = None;
            }
        }

        for (to, age, question) in messages {
            if to == self.setup.name {
                self.handle_direct_query(now, &to, age, question);
            } else if let Some(slot) = self.table.find(&to) {
                let addr = self.table[slot].profile.addr;
                self.transmit(addr, Some(&ProbeMessage::Ask { to, age, question }), None);
            }
        }
    }

    pub(super) fn handle_direct_query(
        &mut self,
        now: Instant,
        to: &NodeName,
        age: u32,
        question: Arc<Question>,
    ) {
        if *to != self.setup.name || !question.is_within_limits() {
            self.stats.refused += 1;
            return;
        }

        // The process before this one may have been given an earlier copy.
        let predates_start = u64::from(age) > self.uptime_millis(now);
        if predates_start || self.direct_questions.contains(&question.id) {
            return;
        }

        if self.direct_questions.len() == MAX_REMEMBERED {
            self.direct_questions.pop_front();
        }
        self.direct_questions.push_back(question.id);
        self.stats.questions += 1;
        self.output(GossipOutput::Asked(question));
    }
}
