//! Blocking query logic: timeouts, and when to respond.

use super::fingerprint::Fingerprint;
use super::{Answer, Query};
use muster_model::Index;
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
    #[doc(hidden)]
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
            BlockingDecision::Send
                if self.seen.is_some() && self.seen == answer.rows.fingerprint() =>
            {
                BlockingDecision::Wait
            }
            BlockingDecision::Send => BlockingDecision::Send,
        }
    }
}
