//! A follower's staleness: the value of `X-Consul-Lastcontact`, which `max_stale` is compared with.
//!
//! Heartbeats have their own connection, so they may arrive while entries do not. A message from the leader therefore
//! counts only once this server holds everything that was committed when it was sent.
//!
//! A message is dated by its arrival. That is wrong after a partition or a pause, when TCP delivers the whole backlog:
//! its oldest messages ask for nothing that this server lacks. So while a backlog shows that entries are missing, this
//! server is as stale as it was before the silence.
//!
//! Reads see the applied state. A server that is current applies an entry right after its commit, but one that catches
//! up may hold minutes of entries that it has not applied. Only its applied entries count.

use muster_model::simulation::is_planted;
use muster_model::{Index, Instant};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Messages that follow a longer silence may be a backlog. A LAN election is over sooner.
const MAX_SILENCE: Duration = Duration::from_millis(1_500);
/// How long a backlog takes to arrive.
const BACKLOG_WINDOW: Duration = Duration::from_secs(1);

/// Times are those of [`boot_time`](muster_runtime::Runtime::boot_time).
#[derive(Debug, Default)]
pub(super) struct LogCurrency {
    /// The arrival of the last message that counts, in nanoseconds; 0 is never.
    pub(super) as_of: AtomicU64,
    /// The highest term of which an entry is known to be applied.
    pub(super) applied_term: AtomicU64,
    arrivals: Mutex<Arrivals>,
}

#[derive(Debug, Default)]
struct Arrivals {
    /// In nanoseconds; 0 is never.
    last: u64,
    /// The sender's term, and the highest commit index that it has sent. Its connections overtake each other.
    highest: (u64, Index),
    /// The oldest message that does not count yet.
    awaited: Option<Awaited>,
    backlog: Option<Backlog>,
}

#[derive(Debug)]
struct Awaited {
    committed: Index,
    arrival: u64,
}

#[derive(Debug)]
struct Backlog {
    until: Instant,
    /// [`LogCurrency::as_of`] before the silence.
    as_of: u64,
}

impl LogCurrency {
    /// The index to pass to [`note`](Self::note), for a log that is held up to `held` and applied up to `applied`.
    pub(super) fn counted(&self, now: Instant, held: Index, applied: Index) -> Index {
        let as_of = self.as_of.load(Ordering::Relaxed);
        let is_catching_up = as_of == 0 || now.since(Instant::from_nanos(as_of)) > MAX_SILENCE;

        if is_catching_up && !is_planted("unapplied-is-current") {
            held.min(applied)
        } else {
            held
        }
    }

    /// Records a message from the leader of `term` with the commit index `committed`, while this server holds that
    /// leader's log up to `held`.
    pub(super) fn note(&self, now: Instant, term: u64, held: Index, committed: Option<Index>) {
        let mut arrivals = self.arrivals.lock().expect("no panic while held");
        let arrival = now.as_nanos().max(1);

        // A former leader was current without any arrival. A new process has no backlog.
        let as_of = self.as_of.load(Ordering::Relaxed);
        let last_heard = std::mem::replace(&mut arrivals.last, arrival).max(as_of);
        if last_heard > 0 && now.since(Instant::from_nanos(last_heard)) > MAX_SILENCE {
            let until = now + BACKLOG_WINDOW;
            arrivals.backlog = Some(Backlog { until, as_of });
        }

        if let Some(reached) = arrivals.awaited.take_if(|it| it.committed <= held) {
            self.as_of.store(reached.arrival, Ordering::Relaxed);
        }

        let Some(committed) = committed else {
            return;
        };
        arrivals.highest = arrivals.highest.max((term, committed));
        let (_, committed) = arrivals.highest;

        if committed <= held || is_planted("heartbeat-as-contact") {
            arrivals.awaited = None;
            self.as_of.store(arrival, Ordering::Relaxed);
        } else if let Some(backlog) = arrivals.backlog.as_ref().filter(|it| now < it.until) {
            self.as_of.store(backlog.as_of, Ordering::Relaxed);
            arrivals.awaited = None;
        } else if arrivals.awaited.is_none() {
            arrivals.awaited = Some(Awaited { committed, arrival });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Index, Instant, LogCurrency, Ordering};

    /// The arrival in milliseconds, the term, the index held and the commit index.
    type Message = (u64, u64, Index, Option<Index>);

    /// The time in milliseconds that a follower is current as of, after each message. It was current at 9,000.
    fn currency<const N: usize>(messages: [Message; N]) -> [u64; N] {
        let freshness = LogCurrency::default();
        let note = |(now, term, held, committed): Message| {
            freshness.note(Instant::from_nanos(now * 1_000_000), term, held, committed);
            freshness.as_of.load(Ordering::Relaxed) / 1_000_000
        };

        note((9_000, 1, 1, Some(1)));
        messages.map(note)
    }

    #[test]
    fn a_follower_that_lags_is_as_old_as_the_last_commit_that_it_has_reached() {
        let received = [
            (9_001, 1, 1, None),
            (9_002, 1, 5, Some(5)),
            (9_003, 1, 5, Some(8)),
            (9_004, 1, 5, Some(9)),
            (9_005, 1, 8, Some(12)),
            (9_006, 1, 12, Some(12)),
        ];
        assert_eq!(
            currency(received),
            [9_000, 9_002, 9_002, 9_002, 9_003, 9_006]
        );
    }

    #[test]
    fn a_server_that_catches_up_counts_only_what_it_has_applied() {
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        let freshness = LogCurrency::default();
        assert_eq!(freshness.counted(at(100), 9, 3), 3, "after a restart");

        freshness.note(at(200), 1, 9, Some(9));
        assert_eq!(freshness.counted(at(300), 12, 9), 12);
        assert_eq!(freshness.counted(at(5_000), 90, 12), 12, "after a silence");
    }

    #[test]
    fn an_overtaken_message_does_not_count_but_that_of_a_new_leader_does() {
        let received = [
            (9_001, 1, 5, Some(8)),
            (9_002, 1, 5, Some(2)),
            (9_003, 2, 5, Some(2)),
        ];
        assert_eq!(currency(received), [9_000, 9_000, 9_003]);
    }

    #[test]
    fn a_backlog_that_shows_missing_entries_leaves_a_follower_as_stale_as_before() {
        let received = [
            (13_000, 1, 1, Some(1)),
            (13_001, 1, 1, Some(4)),
            (13_500, 1, 4, Some(9)),
            (14_100, 1, 4, Some(9)),
            (14_200, 1, 9, Some(12)),
        ];
        assert_eq!(currency(received), [13_000, 9_000, 9_000, 9_000, 14_100]);
    }
}
