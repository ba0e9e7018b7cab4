//! Queries, as in Serf: they spread like user events, and responses go directly to the originator. Members that do not
//! match the filters respond too, so that the originator knows when it has all responses.

use super::direct_query::DirectSends;
use super::frame::LastingCondition;
use super::lamport::MAX_LAMPORT;
use super::machine::{Gossip, GossipOutput};
use super::packet::{ProbeMessage, Rumor};
use super::recent::EventTime;
use super::user_event::{MAX_SAID, Scope};
use bytes::Bytes;
use muster_model::{Instant, NodeName, octets};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum pending local queries. A further one finishes immediately, without responses.
const MAX_ASKED: usize = 64;

/// Default timeout, in gossip intervals per digit of the pool size (Serf's query timeout multiplier).
const TIMEOUT_INTERVALS: u32 = 16;

const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// Maximum relays per response, in addition to the direct send.
const MAX_RELAYS: u8 = 5;

/// A query, as broadcast.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// Chosen at random.
    pub id: u128,
    /// Lamport time.
    pub at: u64,
    /// The originator.
    pub asker: NodeName,
    /// Where responses are sent.
    pub reply_to: SocketAddr,
    /// The query's name.
    pub name: String,
    /// Opaque argument.
    #[serde(with = "octets")]
    pub payload: Bytes,
    /// Selects the members that should answer.
    pub scope: Scope,
    /// Number of members that relay each response, in addition to the direct send.
    pub relays: u8,
    /// The originator's timeout, in milliseconds.
    pub patience: u32,
}

impl Question {
    pub(super) fn is_within_limits(&self) -> bool {
        self.at <= MAX_LAMPORT
            && self.name.len() + self.payload.len() + self.scope.len() <= MAX_SAID
    }
}

/// A member's response to a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuestionReply {
    /// Final: the member does not match the filters, or has no answer.
    Nothing,
    /// Acknowledgement: the member matches, and an answer may follow.
    Heard,
    /// Final: the answer, at most [`MAX_SAID`] bytes.
    Answer(#[serde(with = "octets")] Bytes),
}

impl QuestionReply {
    fn is_last(&self) -> bool {
        match self {
            QuestionReply::Nothing | QuestionReply::Answer(_) => true,
            QuestionReply::Heard => false,
        }
    }
}

/// A response on its way to the originator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedReply {
    /// The query's ID.
    pub question: u128,
    /// The responder.
    pub by: NodeName,
    /// The response or acknowledgement.
    pub word: QuestionReply,
}

/// Parameters of a new query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuestionSpec {
    /// The query's name.
    pub name: String,
    /// Opaque argument. With the name and the scope at most [`MAX_SAID`] bytes.
    #[serde(with = "octets")]
    pub payload: Bytes,
    /// Selects the members that should answer.
    pub scope: Scope,
    /// Timeout. `None` scales it with the pool size.
    pub patience: Option<Duration>,
    /// Number of members that relay each response, in addition to the direct send. For lossy networks.
    pub relays: u8,
    /// The query finishes once this percentage of members has sent a final response.
    pub until: u8,
}

/// The outcome of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuestionResult {
    /// Live members that were not leaving when the query started, including the originator.
    pub members: usize,
    /// Those that sent no final response.
    pub silent: Vec<NodeName>,
}

/// A local query that awaits responses.
#[derive(Debug)]
pub(super) struct PendingQuery {
    ticket: u64,
    ends_at: Instant,
    members: usize,
    /// Members without a final response yet.
    pub silent: BTreeSet<NodeName>,
    pub heard: BTreeSet<NodeName>,
    /// Set while a direct query has datagrams to send.
    pub direct: Option<DirectSends>,
    /// Members that sent a final response.
    finished: BTreeSet<NodeName>,
    until: u8,
}

/// Pending local queries, by ID.
#[derive(Debug, Default)]
pub(super) struct OwnQueries {
    pub waiting: BTreeMap<u128, PendingQuery>,
}

impl OwnQueries {
    pub fn deadline(&self) -> Option<Instant> {
        let sends = self.waiting.values().filter_map(|it| it.direct.as_ref());
        let ends = self.waiting.values().map(|it| it.ends_at);
        ends.chain(sends.map(|it| it.due)).min()
    }

    pub fn check_invariants(&self) {
        assert!(
            self.waiting.len() <= MAX_ASKED,
            "pending queries are bounded"
        );
    }
}

impl Gossip {
    /// Broadcasts a query. Emits [`GossipOutput::Said`] for each response and [`GossipOutput::Finished`] at the end.
    pub(super) fn start_query(&mut self, now: Instant, ticket: u64, id: u128, ask: QuestionSpec) {
        // A dead member that was forced to leave stays `leaving` until probes confirm it: a minute in the WAN pool.
        let members: BTreeSet<NodeName> = self
            .table
            .live()
            .iter()
            .map(|id| &self.table[*id])
            .filter(|slot| slot.mark() != LastingCondition::Leaving)
            .map(|slot| slot.profile.name.clone())
            .chain([self.setup.name.clone()])
            .collect();

        let at = self.query_clock.tick();
        if let Some(question) = self.open_query(now, ticket, (at, id), ask, members) {
            self.handle_query(now, question);
        }
    }

    /// Begins to wait for the responses of `members`. `None` if too many queries are pending, which finishes this one.
    pub(super) fn open_query(
        &mut self,
        now: Instant,
        ticket: u64,
        (at, id): EventTime,
        ask: QuestionSpec,
        members: BTreeSet<NodeName>,
    ) -> Option<Arc<Question>> {
        if self.asked.waiting.len() >= MAX_ASKED {
            let tally = QuestionResult {
                members: members.len(),
                silent: members.into_iter().collect(),
            };
            self.output(GossipOutput::Finished { ticket, tally });
            return None;
        }

        let patience = ask
            .patience
            .unwrap_or_else(|| self.default_query_timeout())
            .min(MAX_TIMEOUT);
        let question = Question {
            id,
            at,
            asker: self.setup.name.clone(),
            reply_to: self.setup.addr,
            name: ask.name,
            payload: ask.payload,
            scope: ask.scope,
            relays: ask.relays.min(MAX_RELAYS),
            patience: u32::try_from(patience.as_millis()).unwrap_or(u32::MAX),
        };
        assert!(
            question.is_within_limits(),
            "a query longer than {MAX_SAID} bytes was let in"
        );
        let waiting = PendingQuery {
            ticket,
            ends_at: now + patience,
            members: members.len(),
            silent: members,
            heard: BTreeSet::new(),
            direct: None,
            finished: BTreeSet::new(),
            until: ask.until.min(100),
        };
        self.asked.waiting.insert(id, waiting);
        Some(Arc::new(question))
    }

    fn default_query_timeout(&self) -> Duration {
        let digits = ((self.table.alive_count() as f64 + 1.0).log10().ceil() as u32).max(1);
        self.setup.tuning.gossip_interval * (TIMEOUT_INTERVALS * digits)
    }

    /// Handles a remote or local query.
    pub(super) fn handle_query(&mut self, now: Instant, question: Arc<Question>) {
        if question.at == 0 || !question.is_within_limits() {
            self.stats.refused += 1;
            return;
        }
        self.query_clock.witness(question.at);
        if self.questions.take((question.at, question.id), ()) {
            self.stats.questions += 1;
            self.broadcast_event(now, question.id, &Rumor::Question(question.clone()));
            self.output(GossipOutput::Asked(question));
        }
    }

    /// Sends a response to the originator, directly and through the requested number of relays.
    pub(super) fn say(&mut self, question: &Question, word: QuestionReply) {
        if let QuestionReply::Answer(bytes) = &word {
            assert!(
                bytes.len() <= MAX_SAID,
                "an answer longer than {MAX_SAID} bytes was let in"
            );
        }
        let saying = RelayedReply {
            question: question.id,
            by: self.setup.name.clone(),
            word,
        };
        if question.asker == self.setup.name {
            return self.handle_query_reply(saying);
        }
        let asker = self.table.find(&question.asker);
        for helper in self.random_live(usize::from(question.relays), asker) {
            let pass = ProbeMessage::Pass {
                to: question.asker.clone(),
                saying: saying.clone(),
            };
            self.transmit(self.table[helper].profile.addr, Some(&pass), None);
        }
        self.transmit(question.reply_to, Some(&ProbeMessage::Say(saying)), None);
    }

    /// Relays a response. Only to members, so that it cannot be used to send to arbitrary addresses.
    pub(super) fn relay_query_reply(&mut self, to: &NodeName, saying: RelayedReply) {
        match self.table.find(to) {
            Some(id) if id != super::table::SlotId::SELF => {
                self.stats.relayed += 1;
                self.transmit(
                    self.table[id].profile.addr,
                    Some(&ProbeMessage::Say(saying)),
                    None,
                );
            }
            Some(_) | None => self.stats.refused += 1,
        }
    }

    /// Delivers a response, dropping duplicates.
    pub(super) fn handle_query_reply(&mut self, saying: RelayedReply) {
        let RelayedReply { question, by, word } = saying;
        if self.table.find(&by).is_none() {
            self.stats.refused += 1;
            return;
        }
        let Some(waiting) = self.asked.waiting.get_mut(&question) else {
            return;
        };
        let update = if word.is_last() {
            waiting.silent.remove(&by);
            waiting.finished.insert(by.clone())
        } else {
            !waiting.finished.contains(&by) && waiting.heard.insert(by.clone())
        };
        if update {
            let ticket = waiting.ticket;
            self.output(GossipOutput::Said { ticket, by, word });
        }
    }

    /// Finishes the queries that have enough responses or have timed out.
    pub(super) fn finish_queries(&mut self, now: Instant) {
        let enough = |one: &PendingQuery| {
            (one.members - one.silent.len()) * 100 >= one.members * usize::from(one.until)
        };
        let done = self
            .asked
            .waiting
            .extract_if(.., |_, one| one.ends_at <= now || enough(one));
        for (_, one) in done.collect::<Vec<_>>() {
            let tally = QuestionResult {
                members: one.members,
                silent: one.silent.into_iter().collect(),
            };
            self.output(GossipOutput::Finished {
                ticket: one.ticket,
                tally,
            });
        }
    }
}
