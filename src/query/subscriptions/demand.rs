//! Decides which reads are frequent enough for a view.

use super::confirmed::ConfirmedList;
use crate::Query;
use muster_model::Instant;
use muster_model::simulation::bound;
use std::collections::BTreeMap;
use std::time::Duration;

/// A read is remembered for at least this long, unless the table is full.
const WINDOW: Duration = Duration::from_secs(60);
/// The reads that one window remembers.
const MAX_READS: usize = 8_192;
/// The blocking queries on one key that make it a view. For a single watcher, a view would save nothing.
const KEY_WATCHES: u8 = 8;

/// Counts the recent reads that had no view.
#[derive(Debug, Default)]
pub struct ViewDemand {
    /// By a hash of the view, which bounds the memory. A collision only starts a view early.
    current: BTreeMap<u64, u8>,
    previous: BTreeMap<u64, u8>,
    since: Instant,
}

impl ViewDemand {
    /// Whether a read of `query` may use its confirmed view, if it has one.
    pub fn may_use_view(query: &Query, is_blocking: bool) -> bool {
        match query {
            // Reading one key costs the server no more than a confirmation.
            Query::KvGet { .. } => is_blocking,
            Query::ExecutePrepared { execution, .. } => execution.is_unordered,
            _ => true,
        }
    }

    /// Records a read that `view` could have served. Returns whether to subscribe to it.
    pub fn note(&mut self, now: Instant, view: &Query, is_blocking: bool) -> bool {
        let needed = match view.confirmed_list() {
            Some(ConfirmedList::Entry(_)) => bound("shared-answer", KEY_WATCHES, 2),
            _ if is_blocking => return true,
            _ => 2,
        };
        self.forget_old_reads(now);

        let hash = view.view_hash();
        let earlier = self.previous.get(&hash).copied().unwrap_or(0);
        let count = self.current.entry(hash).or_default();
        *count = count.saturating_add(1);
        count.saturating_add(earlier) >= needed
    }

    fn forget_old_reads(&mut self, now: Instant) {
        let age = now.since(self.since);
        if age < WINDOW && self.current.len() < MAX_READS {
            return;
        }

        self.previous = std::mem::take(&mut self.current);
        self.since = now;
        if age >= 2 * WINDOW {
            self.previous.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, KEY_WATCHES, MAX_READS, Query, ViewDemand, WINDOW};
    use muster_model::{Key, Requester};

    fn prefix(name: &str) -> Query {
        let list = Query::KvList {
            prefix: Key::from(name),
        };
        list.confirmed_view(&Requester::Anonymous).unwrap()
    }

    #[test]
    fn a_list_becomes_a_view_when_it_is_read_again_soon_or_watched() {
        let (mut demand, start) = (ViewDemand::default(), Instant::ZERO);
        assert!(!demand.note(start, &prefix("a"), false));
        assert!(!demand.note(start, &prefix("b"), false));
        assert!(demand.note(start, &prefix("c"), true));

        assert!(demand.note(start + WINDOW, &prefix("a"), false));
        assert!(!demand.note(start + WINDOW * 3, &prefix("b"), false));
    }

    #[test]
    fn a_key_becomes_a_view_only_for_many_blocking_queries() {
        let key = Query::KvGet {
            key: Key::from("a"),
        };
        assert!(!ViewDemand::may_use_view(&key, false));

        let view = key.confirmed_view(&Requester::Anonymous).unwrap();
        let mut demand = ViewDemand::default();
        let first = (1..=u8::MAX).find(|_| demand.note(Instant::ZERO, &view, true));
        assert_eq!(first, Some(KEY_WATCHES));
    }

    #[test]
    fn distinct_reads_take_bounded_memory() {
        let mut demand = ViewDemand::default();
        for number in 0..3 * MAX_READS {
            assert!(!demand.note(Instant::ZERO, &prefix(&number.to_string()), false));
        }
        assert!(demand.current.len() + demand.previous.len() <= 2 * MAX_READS);
    }
}
