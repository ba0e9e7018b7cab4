//! Blocking query logic: timeouts, and when to respond.

use super::fingerprint::Fingerprint;
use super::{Answer, Query, Rows};
use muster_model::Index;
use muster_state::State;
use std::time::Duration;

/// Jitter adds up to one part in this many, so that clients that started together do not return together.
const JITTER_PART: u32 = 16;

/// The timeout of a blocking query: `wait` (or `default` if it is unset or invalid), capped at `longest`, plus up to
/// 1/16 jitter taken from `chance`.
pub fn patience(
    wait: Option<Duration>,
    default: Duration,
    longest: Duration,
    chance: u64,
) -> Duration {
    let wait = wait
        .filter(|wait| !wait.is_zero())
        .unwrap_or(default)
        .min(longest);
    let max = u64::try_from((wait / JITTER_PART).as_nanos()).unwrap_or(u64::MAX);
    // The high half of the product is uniform in 0..=most.
    let extra = (u128::from(chance) * (u128::from(max) + 1)) >> 64;
    wait + Duration::from_nanos(extra as u64)
}

/// What to do with a query's current result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockingDecision {
    /// Respond now.
    Send,
    /// Wait for a change to the query's topics or for the timeout, then re-evaluate.
    Wait,
}

/// Whether `answer` is new to a client that has seen `min_index`.
///
/// An index from the future blocks like any other: a view cannot tell another cluster's index from its own lag.
pub fn judge(min_index: Index, answer: &Answer) -> BlockingDecision {
    if min_index == 0 || answer.marks.changed > min_index {
        BlockingDecision::Send
    } else {
        BlockingDecision::Wait
    }
}

/// The state of a blocking query.
///
/// Topics are coarser than results: a filter, tag or node metadata may exclude everything that changed. In that case
/// the query keeps waiting.
#[derive(Debug)]
pub struct Wait {
    min_index: Index,
    /// Fingerprint of the client's rows. Set after an unchanged result from a view at least as new as the client's.
    seen: Option<Fingerprint>,
    /// Whether a newer index ends the wait even if the rows are the same.
    follows_index: bool,
}

impl Wait {
    /// For a client that has seen `min_index`; 0 if it has seen nothing.
    pub fn new(min_index: Index) -> Wait {
        Wait {
            min_index,
            seen: None,
            follows_index: false,
        }
    }

    /// Like [`new`](Wait::new), with the rules of `query`.
    pub fn of_query(query: &Query, min_index: Index) -> Wait {
        Wait {
            follows_index: matches!(query, Query::CatalogServices { choice } if choice.takes_all()),
            ..Wait::new(min_index)
        }
    }

    /// Evaluates a result from a view at index `as_of`.
    ///
    /// A lagging server may produce older rows than the client has. They are not recorded as seen, or a later change
    /// back to them would be suppressed.
    pub fn look(&mut self, as_of: Index, answer: &Answer) -> BlockingDecision {
        match judge(self.min_index, answer) {
            BlockingDecision::Wait => {
                if as_of >= self.min_index && !self.follows_index {
                    self.seen = answer.rows.fingerprint();
                }
                BlockingDecision::Wait
            }
            // As in Consul, any change under a prefix ends the wait.
            BlockingDecision::Send if matches!(*answer.rows, Rows::Entries(_) | Rows::Keys(_)) => {
                BlockingDecision::Send
            }
            BlockingDecision::Send
                if self.seen.is_some() && self.seen == answer.rows.fingerprint() =>
            {
                BlockingDecision::Wait
            }
            BlockingDecision::Send => BlockingDecision::Send,
        }
    }

    /// Like [`look`](Wait::look), for a server that has the `state`. Reaping a tombstone raises the index of every
    /// prefix, which ends no wait whose rows are provably the same. `rights_changed` gives the index at which the
    /// client's permissions last changed.
    pub fn look_in(
        &mut self,
        query: &Query,
        (as_of, state): (Index, &State),
        answer: &Answer,
        rights_changed: impl FnOnce() -> Index,
    ) -> BlockingDecision {
        let decision = self.look(as_of, answer);
        let (Query::KvList { prefix } | Query::KvKeys { prefix, .. }) = query else {
            return decision;
        };

        let kv = state.kv();
        let may_be_reaping = decision == BlockingDecision::Send
            && self.min_index > 0
            && answer.marks.changed == kv.reaped()
            && state.restored_at().max(rights_changed()) <= self.min_index;
        if !may_be_reaping {
            return decision;
        }

        let rows = answer.rows.fingerprint();
        let is_same = match self.seen {
            Some(seen) => rows == Some(seen),
            None => kv.history().proves_untouched(prefix, self.min_index),
        };
        if !is_same {
            return decision;
        }

        self.seen = rows;
        BlockingDecision::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::{BlockingDecision, Index, Query, State, Wait};
    use muster_model::{Key, Timestamp};
    use muster_state::{Command, Condition, KvCommand, Stamped};

    struct WatchedStore {
        state: State,
        index: Index,
    }

    impl WatchedStore {
        /// Has `app/a` and `app/b`.
        fn new() -> WatchedStore {
            let state = State::default();
            let mut store = WatchedStore { state, index: 0 };
            store.put("app/a");
            store.put("app/b");
            store
        }

        fn apply(&mut self, minute: u64, command: KvCommand) {
            self.index += 1;
            let at = Timestamp::from_unix_nanos(minute * 60_000_000_000);
            let stamped = Stamped::new(at, Command::Kv(command));
            self.state.apply(self.index, &stamped);
        }

        fn put(&mut self, key: &str) {
            let put = KvCommand::Put {
                key: Key::from(key),
                value: self.index.to_le_bytes().to_vec().into(),
                flags: 0,
                condition: Condition::Always,
            };
            self.apply(100, put);
        }

        /// Deletes `key`, and reaps its tombstone by a jump of the clock to `minute`.
        fn delete_and_reap(&mut self, key: &str, minute: u64) {
            self.put(key);
            let key = Key::from(key);
            let condition = Condition::Always;
            self.apply(100, KvCommand::Delete { key, condition });
            self.apply(minute, KvCommand::ReapTombstones);
            assert_eq!(self.state.kv().reaped(), self.index - 1);
        }

        fn sleeps(&self, wait: &mut Wait, rights_changed: Index) -> bool {
            let prefix = Key::from("app/");
            let query = Query::KvList { prefix };
            let answer = query.answer(&self.state);
            let view = (self.index, &self.state);
            wait.look_in(&query, view, &answer, || rights_changed) == BlockingDecision::Wait
        }
    }

    #[test]
    fn reaping_elsewhere_ends_no_wait() {
        let (mut store, mut wait) = (WatchedStore::new(), Wait::new(2));
        assert!(store.sleeps(&mut wait, 0));

        store.delete_and_reap("other", 200);
        assert!(store.sleeps(&mut wait, 0));
        assert!(!store.sleeps(&mut wait, 3), "the permissions have changed");

        store.delete_and_reap("app/b", 200);
        assert!(!store.sleeps(&mut wait, 0));
    }

    #[test]
    fn a_new_wait_needs_the_history_as_its_proof() {
        // A clock that goes back reaps without expiring the history.
        for (key, minute, sleeps) in [
            ("other", 1, true),
            ("app/b", 1, false),
            ("other", 200, false),
        ] {
            let mut store = WatchedStore::new();
            store.delete_and_reap(key, minute);
            assert_eq!(store.sleeps(&mut Wait::new(2), 0), sleeps, "{key} {minute}");
        }
    }
}
