//! The part of [`Lists`](super::Lists) that holds the servers' last answers to queries without a view. DNS and the web
//! UI serve them while no server answers.

use crate::{Answer, Query};
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::{Index, Instant, Requester, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Beyond this the oldest answer of DNS is dropped.
const MAX_DNS_ANSWERS: usize = 1_024;
/// The same for the web UI.
const MAX_PAGE_ANSWERS: usize = 128;
/// What an answer takes besides its rows and its query.
const SLOT_BYTES: usize = 768;

/// Who has asked what.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum LastKnownKey {
    /// DNS, whose queries all have one token.
    Dns(Query),
    /// A page of the web UI.
    Page {
        /// What it has read.
        query: Query,
        /// Where it has read that.
        datacenter: String,
        /// With whose token.
        requester: Requester,
        /// When that token's permissions last changed.
        rights_index: Index,
    },
}

/// An answer, and when a server gave it.
#[derive(Debug, Clone)]
pub struct LastKnown {
    /// The rows.
    pub answer: Arc<Answer>,
    /// By a monotonic clock.
    pub learned: Instant,
    /// By the wall clock.
    pub learned_wall: Timestamp,
}

/// The last answers, of which the oldest goes first. They may take half of the room for outages, and always have half
/// of its share, however many cached views there are.
#[derive(Debug)]
pub struct LastKnownAnswers {
    answers: BTreeMap<Arc<LastKnownKey>, KeptAnswer>,
    /// The keys of DNS and those of pages, each by number.
    by_age: [BTreeMap<u64, Arc<LastKnownKey>>; 2],
    last_number: u64,
    ledger: MemoryLedger,
    charge: MemoryCharge,
}

#[derive(Debug)]
struct KeptAnswer {
    known: LastKnown,
    number: u64,
    bytes: usize,
}

impl LastKnownKey {
    /// Its place in `by_age`, and how many of its kind are kept.
    fn kind(&self) -> (usize, usize) {
        match self {
            LastKnownKey::Dns(_) => (0, MAX_DNS_ANSWERS),
            LastKnownKey::Page { .. } => (1, MAX_PAGE_ANSWERS),
        }
    }

    fn query(&self) -> &Query {
        match self {
            LastKnownKey::Dns(query) | LastKnownKey::Page { query, .. } => query,
        }
    }
}

impl LastKnownAnswers {
    pub(super) fn new(ledger: MemoryLedger) -> LastKnownAnswers {
        LastKnownAnswers {
            answers: BTreeMap::new(),
            by_age: Default::default(),
            last_number: 0,
            charge: ledger.charge(MemoryOwner::Outages, 0),
            ledger,
        }
    }

    /// The last answer to `key`.
    pub fn recall(&self, key: &LastKnownKey) -> Option<LastKnown> {
        Some(self.answers.get(key)?.known.clone())
    }

    /// Replaces the answer to `key` by one whose rows take `heap_bytes`. If that can never fit, there is none.
    pub fn keep(&mut self, key: LastKnownKey, known: LastKnown, heap_bytes: usize) {
        self.forget(&key);

        let bytes = SLOT_BYTES + key.query().heap_bytes() + heap_bytes;
        let Some(max_others) = self.max_bytes().checked_sub(bytes) else {
            return self.ledger.note_refusal(MemoryOwner::Outages);
        };

        let (kind, max_answers) = key.kind();
        if self.by_age[kind].len() >= max_answers {
            self.forget_oldest(kind);
        }
        while self.charge.bytes() > max_others {
            // Its own kind first, so that a flood of DNS queries leaves the pages.
            self.forget_oldest(if self.by_age[kind].is_empty() {
                1 - kind
            } else {
                kind
            });
        }

        self.last_number += 1;
        let number = self.last_number;
        let key = Arc::new(key);
        self.by_age[kind].insert(number, key.clone());
        self.answers.insert(
            key,
            KeptAnswer {
                known,
                number,
                bytes,
            },
        );
        self.charge.resize(self.charge.bytes() + bytes);
    }

    fn max_bytes(&self) -> usize {
        let owner = MemoryOwner::Outages;
        let available = self.charge.bytes() + self.ledger.room(owner);
        let max_bytes = available.min(self.ledger.capacity(owner) / 2);
        max_bytes.max(self.ledger.share(owner) / 2)
    }

    /// Drops the answer to `key`, because a server's newer one is a denial, or may not be kept.
    pub fn forget(&mut self, key: &LastKnownKey) {
        if let Some(kept) = self.answers.remove(key) {
            self.by_age[key.kind().0].remove(&kept.number);
            self.charge.resize(self.charge.bytes() - kept.bytes);
        }
    }

    /// Drops all answers of DNS, because its token has other permissions now.
    pub fn forget_dns(&mut self) {
        while !self.by_age[0].is_empty() {
            self.forget_oldest(0);
        }
    }

    fn forget_oldest(&mut self, kind: usize) {
        let (_, oldest) = self.by_age[kind].pop_first().expect("there is an answer");
        self.forget(&oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RowFilter, Rows};
    use muster_state::IndexMarks;

    fn dns(number: usize) -> LastKnownKey {
        LastKnownKey::Dns(Query::CatalogNode {
            node: format!("n{number}"),
            choice: RowFilter::default(),
        })
    }

    fn page() -> LastKnownKey {
        LastKnownKey::Page {
            query: Query::LastChange,
            datacenter: "dc1".to_owned(),
            requester: Requester::default(),
            rights_index: 0,
        }
    }

    fn known(index: Index) -> LastKnown {
        LastKnown {
            answer: Arc::new(Answer::new(IndexMarks::at(index), Rows::NodeServices(None))),
            learned: Instant::ZERO,
            learned_wall: Timestamp::default(),
        }
    }

    fn index_of(answers: &LastKnownAnswers, key: &LastKnownKey) -> Option<Index> {
        Some(answers.recall(key)?.answer.marks.index)
    }

    #[test]
    fn the_newest_answer_is_kept_and_the_oldest_of_its_kind_goes_at_the_bound() {
        let ledger = MemoryLedger::default();
        let mut answers = LastKnownAnswers::new(ledger.clone());
        answers.keep(page(), known(9), 0);
        (0..MAX_DNS_ANSWERS).for_each(|number| answers.keep(dns(number), known(1), 0));

        answers.keep(dns(0), known(2), 0);
        answers.keep(dns(MAX_DNS_ANSWERS), known(3), 0);
        let keys = [dns(0), dns(1), dns(MAX_DNS_ANSWERS), page()];
        let indexes = keys.each_ref().map(|key| index_of(&answers, key));
        assert_eq!(indexes, [Some(2), None, Some(3), Some(9)]);

        answers.forget_dns();
        assert_eq!(answers.answers.len(), 1);
        answers.forget(&page());
        assert_eq!(ledger.used(MemoryOwner::Outages), 0);
    }

    #[test]
    fn answers_have_their_share_when_views_and_connections_have_taken_the_rest() {
        let ledger = MemoryLedger::new(Some(128 << 20));
        let mut answers = LastKnownAnswers::new(ledger.clone());
        let _others = [MemoryOwner::Outages, MemoryOwner::Connections]
            .map(|owner| ledger.charge(owner, ledger.room(owner)));

        (0..20).for_each(|number| answers.keep(dns(number), known(1), 100_000));
        assert_eq!(answers.answers.len(), 10);

        answers.keep(dns(19), known(2), 2 << 20);
        assert_eq!(
            index_of(&answers, &dns(19)),
            None,
            "the outdated answer goes too"
        );
        assert_eq!(answers.answers.len(), 9);
    }
}
