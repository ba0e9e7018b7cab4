//! Holds a request while the cluster has no leader, so that clients do not notice a short election.

use muster_model::simulation::if_planted;
use muster_model::{Backoff, Instant};
use muster_runtime::{Runtime, sleep};
use std::future::Future;
use std::time::Duration;

/// The backoff after the first failed attempt. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
/// The most that a failover adds to a held request beyond the election itself.
const MAX_BACKOFF: Duration = Duration::from_millis(160);

/// By then a dial or a silent connection has timed out, and a leaderless server has returned the request.
const MAX_FAILING_ATTEMPT: Duration = Duration::from_secs(3);

/// The hold timeout and backoff of one request (`rpc_hold_timeout`).
#[derive(Debug)]
pub(crate) struct LeaderWait {
    until: Instant,
    backoff: Backoff,
    has_restarted: bool,
}

impl LeaderWait {
    pub fn new<R: Runtime>(time_limit: Duration) -> LeaderWait {
        LeaderWait {
            until: R::now() + time_limit,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            has_restarted: false,
        }
    }

    pub fn left<R: Runtime>(&self) -> Duration {
        self.until.since(R::now())
    }

    /// Called after a read sent at `sent` failed. If that took longer than a failing attempt can, it was waiting for a
    /// change or a transfer, not for a leader, so its hold timeout restarts.
    pub fn restart_if_parked<R: Runtime>(&mut self, sent: Instant, timeout: Duration) {
        if R::now().since(sent) > MAX_FAILING_ATTEMPT {
            self.restart::<R>(timeout);
        }
    }

    /// The same for a request without a wait time, which nothing else would end.
    pub fn restart_once_if_parked<R: Runtime>(&mut self, sent: Instant, timeout: Duration) {
        if !self.has_restarted {
            self.restart_if_parked::<R>(sent, timeout);
        }
    }

    /// Restarts the hold timeout, unless that has happened before.
    pub fn restart_once<R: Runtime>(&mut self, timeout: Duration) {
        if !self.has_restarted {
            self.restart::<R>(timeout);
        }
    }

    fn restart<R: Runtime>(&mut self, timeout: Duration) {
        *self = LeaderWait::new::<R>(timeout);
        self.has_restarted = true;
    }

    /// Backs off with jitter, or until `update` reports a leadership change. Returns whether there is time for another
    /// attempt.
    pub async fn pause<R: Runtime>(&mut self, update: impl Future<Output = ()>) -> bool {
        let left = self.left::<R>();
        if left.is_zero() {
            return false;
        }
        if_planted!("spinning-hold" => return true);

        let pause = self.backoff.next_delay(R::random()).min(left);
        tokio::select! {
            biased;
            () = update => {}
            () = sleep::<R>(pause) => {}
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{Backoff, LeaderWait};
    use muster_runtime::tokio::{Tokio, virtual_time};
    use muster_runtime::{Runtime, sleep};
    use std::future::{pending, ready};
    use std::time::Duration;

    const ENDLESS: Backoff = Backoff::new(Duration::from_secs(3000), Duration::MAX);

    #[test]
    fn news_of_a_leader_ends_a_pause_at_once() {
        Tokio::block_on(async {
            let mut hold = LeaderWait::new::<Tokio>(Duration::from_secs(3600));
            hold.backoff = ENDLESS;
            let before = Tokio::now();
            assert!(hold.pause::<Tokio>(ready(())).await);
            assert!(
                Tokio::now().since(before) < Duration::from_secs(60),
                "it does not sit the pause out"
            );
        });
    }

    #[test]
    fn only_the_first_parked_attempt_restarts_the_timeout() {
        virtual_time::block_on(async {
            let timeout = Duration::from_secs(7);
            let mut hold = LeaderWait::new::<Tokio>(timeout);

            for (took, left) in [(1, 6.0), (5, 7.0), (5, 2.0)] {
                let sent = Tokio::now();
                sleep::<Tokio>(Duration::from_secs(took)).await;
                hold.restart_once_if_parked::<Tokio>(sent, timeout);
                assert_eq!(hold.left::<Tokio>().as_secs_f64().round(), left);
            }

            hold.restart_once::<Tokio>(timeout);
            assert!(hold.left::<Tokio>() < timeout / 2);
        });
    }

    #[test]
    fn a_renewal_that_has_waited_for_an_election_gets_one_more_timeout() {
        virtual_time::block_on(async {
            let timeout = Duration::from_secs(7);
            let mut hold = LeaderWait::new::<Tokio>(timeout);

            for has_time_left in [true, false] {
                sleep::<Tokio>(timeout).await;
                assert!(!hold.pause::<Tokio>(ready(())).await);

                hold.restart_once::<Tokio>(timeout);
                assert_eq!(hold.pause::<Tokio>(ready(())).await, has_time_left);
            }
        });
    }

    #[test]
    fn timeout_ends_and_no_pause_outlasts_it() {
        Tokio::block_on(async {
            let time_limit = Duration::from_millis(30);
            let (mut hold, before) = (LeaderWait::new::<Tokio>(time_limit), Tokio::now());
            hold.backoff = ENDLESS;
            while hold.pause::<Tokio>(pending()).await {}
            assert!(
                Tokio::now().since(before) >= time_limit,
                "not before the time_limit is over"
            );
            assert!(
                Tokio::now().since(before) < Duration::from_secs(60),
                "the pause is cut to what is left"
            );
            assert!(!hold.pause::<Tokio>(ready(())).await, "not even for news");
        });
    }
}
