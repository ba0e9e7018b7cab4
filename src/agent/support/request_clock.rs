//! Decides when an HTTP request has gone without progress for too long.
//!
//! A prompt request needs no timer. The server's periodic sweep finds the few that are late, and only those arm one.
//!
//! ```text
//!            start              the sweep, or a failed supervised wait
//!  Stopped ────────► Running ──────────────────────────────────────────► Late
//!     ▲                 │ stop                                             │ stop
//!     └─────────────────┴──────────────────────────────────────────────────┘
//! ```
//!
//! Some progress cannot be seen from here: only the leader knows that the log ahead of a write still moves. Such a wait
//! is *supervised*: it has a timeout of its own, and the request does not expire during it.

use futures_util::FutureExt;
use muster_model::Instant;
use muster_runtime::progress::ProgressMark;
use std::sync::atomic::{AtomicU8, AtomicU16, Ordering};
use std::time::Duration;

const STOPPED: u8 = 0;
const RUNNING: u8 = 1;
const LATE: u8 = 2;

/// The time without progress of a connection's current request.
#[derive(Debug, Default)]
pub struct RequestClock {
    progress: ProgressMark,
    state: AtomicU8,
    supervised_waits: AtomicU16,
}

/// Keeps a request from expiring, until it is dropped.
pub(crate) struct SupervisedWait<'a>(&'a RequestClock);

impl RequestClock {
    /// Begins to time a request. One for which this is not called never expires.
    pub(crate) fn start(&self, now: Instant) {
        self.progress.note(now);
        self.state.store(RUNNING, Ordering::Relaxed);
    }

    pub(crate) fn stop(&self) {
        self.state.store(STOPPED, Ordering::Relaxed);
    }

    /// Gives the request its whole time again.
    pub(crate) fn note_progress(&self, now: Instant) {
        self.progress.note(now);
    }

    /// Leaves it to `wait` to end in time. Its success counts as progress. `now` reads the time.
    pub(crate) fn supervised<T, E>(
        &self,
        now: fn() -> Instant,
        wait: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, E>> {
        let supervised = SupervisedWait::begin(self);

        // An `async` block would hold `wait` twice.
        wait.map(move |result| {
            supervised.end(result.is_ok().then(now));
            result
        })
    }

    /// The sweep's visit. Returns whether the request has just turned late, so that its task must be woken.
    pub(crate) fn sweep(&self, now: Instant, late_after: Duration) -> bool {
        let is_stalled = now.since(self.progress.last()) >= late_after;
        is_stalled && !self.is_supervised() && self.turn_late()
    }

    /// When the request expires unless it makes progress. `None` while it needs no timer.
    pub(crate) fn expiry(&self, limit: Duration) -> Option<Instant> {
        let is_late = self.state.load(Ordering::Relaxed) == LATE;
        (is_late && !self.is_supervised()).then(|| self.progress.last() + limit)
    }

    fn is_supervised(&self) -> bool {
        self.supervised_waits.load(Ordering::Relaxed) > 0
    }

    fn turn_late(&self) -> bool {
        self.state
            .compare_exchange(RUNNING, LATE, Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
    }
}

impl SupervisedWait<'_> {
    /// For a wait whose timeout covers only a part of it. Otherwise use [`RequestClock::supervised`].
    pub(crate) fn begin(clock: &RequestClock) -> SupervisedWait<'_> {
        clock.supervised_waits.fetch_add(1, Ordering::Relaxed);
        SupervisedWait(clock)
    }

    /// `None` if the wait has failed.
    pub(crate) fn end(self, succeeded_at: Option<Instant>) {
        match succeeded_at {
            Some(now) => self.0.note_progress(now),
            // The sweeps have passed the request over, and the next may come too late.
            None => _ = self.0.turn_late(),
        }
    }
}

impl Drop for SupervisedWait<'_> {
    fn drop(&mut self) {
        self.0.supervised_waits.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::RequestClock;
    use futures_util::FutureExt;
    use muster_model::Instant;
    use std::future::ready;
    use std::time::Duration;

    const LATE_AFTER: Duration = Duration::from_secs(10);
    const LIMIT: Duration = Duration::from_secs(16);

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    fn started() -> RequestClock {
        let clock = RequestClock::default();
        clock.start(at(0));
        clock
    }

    #[test]
    fn only_a_late_request_needs_a_timer_and_it_is_woken_once() {
        let clock = started();
        assert!(!clock.sweep(at(9), LATE_AFTER));
        assert_eq!(clock.expiry(LIMIT), None);

        assert!(clock.sweep(at(10), LATE_AFTER));
        assert!(!clock.sweep(at(15), LATE_AFTER));
        assert_eq!(clock.expiry(LIMIT), Some(at(16)));
    }

    #[test]
    fn progress_postpones_the_expiry() {
        let clock = started();
        clock.note_progress(at(5));
        assert!(!clock.sweep(at(14), LATE_AFTER));
        assert!(clock.sweep(at(15), LATE_AFTER));

        clock.note_progress(at(20));
        assert_eq!(clock.expiry(LIMIT), Some(at(36)));
    }

    #[test]
    fn a_request_inherits_nothing_from_the_one_before() {
        let clock = started();
        assert!(clock.sweep(at(10), LATE_AFTER));
        clock.stop();

        assert!(!clock.sweep(at(100), LATE_AFTER));
        assert_eq!(clock.expiry(LIMIT), None);

        clock.start(at(100));
        assert_eq!(clock.expiry(LIMIT), None);
    }

    #[test]
    fn a_supervised_wait_suspends_the_expiry_and_its_success_is_progress() {
        let clock = started();
        assert!(clock.sweep(at(10), LATE_AFTER));

        let wait = clock.supervised(|| at(60), ready(Ok::<(), ()>(())));
        assert_eq!(clock.expiry(LIMIT), None);

        assert_eq!(wait.now_or_never(), Some(Ok(())));
        assert_eq!(clock.expiry(LIMIT), Some(at(76)));
    }

    #[test]
    fn the_time_of_a_failed_wait_counts_without_another_sweep() {
        let clock = started();
        let wait = clock.supervised(|| at(14), ready(Err::<(), ()>(())));
        assert!(!clock.sweep(at(13), LATE_AFTER));

        assert_eq!(wait.now_or_never(), Some(Err(())));
        assert_eq!(clock.expiry(LIMIT), Some(at(16)));
    }

    #[test]
    fn a_cancelled_wait_is_over() {
        let clock = started();
        drop(clock.supervised(|| at(1), ready(Ok::<(), ()>(()))));

        assert!(clock.sweep(at(10), LATE_AFTER));
    }
}
