//! A follower's staleness: the value of `X-Consul-Lastcontact`, which `max_stale` is compared with.
//!
//! Heartbeats have their own connection, so they may arrive while entries do not. A message from the leader therefore
//! counts only once this server holds everything that was committed when it was sent.

use crate::model::{Index, Instant};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// Times are those of [`boot_time`](crate::runtime::Runtime::boot_time).
#[derive(Debug, Default)]
pub(super) struct LogCurrency {
    /// The arrival of the last message that counts, in nanoseconds; 0 is never.
    pub(super) as_of: AtomicU64,
    /// The oldest message that does not count yet, with its commit index.
    awaited: Mutex<Option<(Instant, Index)>>,
}

impl LogCurrency {
    /// Records a message with the commit index `committed`, while this server holds the leader's log up to `held`.
    pub(super) fn note(&self, now: Instant, held: Index, committed: Option<Index>) {
        let mut awaited = self.awaited.lock().expect("no panic while held");
        let mut reached = awaited
            .take_if(|(_, index)| *index <= held)
            .map(|(at, _)| at);
        match committed {
            Some(committed) if committed <= held => (reached, *awaited) = (Some(now), None),
            Some(committed) => _ = awaited.get_or_insert((now, committed)),
            None => {}
        }
        reached.inspect(|at| self.as_of.store(at.as_nanos().max(1), Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, LogCurrency, Ordering};

    #[test]
    fn a_follower_that_lags_is_as_old_as_the_last_commit_that_it_has_reached() {
        let freshness = LogCurrency::default();
        let note = |(now, held, committed)| {
            freshness.note(Instant::from_nanos(now), held, committed);
            freshness.as_of.load(Ordering::Relaxed)
        };
        let received = [
            (1, 0, None),
            (2, 5, Some(5)),
            (3, 5, Some(8)),
            (4, 5, Some(9)),
            (5, 8, Some(12)),
            (6, 12, Some(12)),
        ];
        assert_eq!(received.map(note), [0, 2, 2, 2, 3, 6]);
    }
}
