//! Scheduling of full syncs.

use super::interface::FetchId;
use muster_model::{Backoff, Instant};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// Time between full syncs for up to `SCALE_FROM` members, plus up to 100 % jitter.
pub const FULL_INTERVAL: Duration = Duration::from_secs(60);

/// Delay before a failed full sync is retried, plus up to 100 % jitter.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// Maximum random delay of the full sync after a server is found, to avoid a thundering herd.
pub const FOUND_STAGGER: Duration = Duration::from_secs(3);

/// Failures that are retried within [`FOUND_STAGGER`]. Most are due to one lost server, and meanwhile the catalog may
/// list a broken instance as healthy. A successful full sync refills the budget, at most once a minute.
const QUICK_RETRIES: u32 = 4;

/// After the catalog rejects the node's name. A name is free soon after its holder died, and may never be while the
/// holder lives.
const NAME_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), FULL_INTERVAL.saturating_mul(2));

/// Pool size above which full syncs become less frequent.
const SCALE_FROM: usize = 128;

/// Time between full syncs, which grows logarithmically with the pool size.
pub fn full_interval(members: usize) -> Duration {
    if members <= SCALE_FROM {
        return FULL_INTERVAL;
    }
    // 128 members: 60 s. 1,000 members: 240 s, so eight times as many agents read the catalog only twice as often.
    let doublings = members.next_power_of_two().ilog2() - SCALE_FROM.ilog2();
    FULL_INTERVAL * (doublings + 1)
}

/// The schedule of full syncs.
#[derive(Debug)]
pub(super) struct SyncPace {
    /// Start of the next full sync. During one, set only if another was requested.
    due: Option<Instant>,
    /// The full sync in progress.
    fetching: Option<FetchId>,
    last_fetch: u64,
    members: usize,
    refusals: Backoff,
    /// What is left of [`QUICK_RETRIES`], and the earliest time to refill them.
    quick_retries: (u32, Instant),
}

impl SyncPace {
    /// The first full sync is due at once.
    pub fn new(now: Instant) -> SyncPace {
        SyncPace {
            due: Some(now),
            fetching: None,
            last_fetch: 0,
            members: 1,
            refusals: NAME_BACKOFF,
            quick_retries: (0, now),
        }
    }

    /// When the next full sync is due; `None` while one is in progress.
    pub fn due(&self) -> Option<Instant> {
        self.due.filter(|_| self.fetching.is_none())
    }

    pub fn fetching(&self) -> Option<FetchId> {
        self.fetching
    }

    /// Begins a full sync if one is due.
    pub fn begin(&mut self, now: Instant) -> Option<FetchId> {
        if self.due()? > now {
            return None;
        }
        // Later requests get a new full sync: this one may read the catalog before their change.
        self.due = None;
        self.last_fetch += 1;
        self.fetching = Some(FetchId(self.last_fetch));
        self.fetching
    }

    /// Ends the full sync in progress. Returns `false` if `fetch` is not that one.
    pub fn end(&mut self, fetch: FetchId) -> bool {
        let ours = self.fetching == Some(fetch);
        if ours {
            self.fetching = None;
        }
        ours
    }

    pub fn set_members(&mut self, members: usize) {
        self.members = members;
    }

    /// Schedules the next periodic full sync, unless an earlier one is due.
    pub fn usual(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        if now >= self.quick_retries.1 {
            self.quick_retries = (QUICK_RETRIES, now + FULL_INTERVAL);
        }
        let interval = full_interval(self.members);
        self.by(now + interval + part(interval, rng));
    }

    /// Schedules a full sync after a failure.
    pub fn retry(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        if self.quick_retries.0 > 0 && self.due.is_none_or(|due| due > now + FOUND_STAGGER) {
            self.quick_retries.0 -= 1;
            return self.found(now, rng);
        }
        self.by(now + RETRY_INTERVAL + part(RETRY_INTERVAL, rng));
    }

    /// Backs off after a rejection that may be temporary: a name conflict or a missing permission.
    pub fn back_off(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        let delay = self.refusals.next_delay(rng.random());
        self.by(now + delay);
    }

    /// Resets the backoff, since the catalog has accepted the node.
    pub fn name_is_ours(&mut self) {
        self.refusals.reset();
    }

    /// Schedules a full sync after a server was found.
    pub fn found(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        self.by(now + part(FOUND_STAGGER, rng));
    }

    /// Schedules a full sync no later than `at`.
    pub fn by(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }
}

/// A random fraction of `whole`.
pub(super) fn part(whole: Duration, rng: &mut ChaCha8Rng) -> Duration {
    whole.mul_f64(rng.random_range(0.0..1.0))
}

#[cfg(test)]
mod tests {
    use super::{FULL_INTERVAL, full_interval};

    #[test]
    fn full_syncs_become_rarer_as_the_pool_grows() {
        let times = |members| full_interval(members).as_secs() / FULL_INTERVAL.as_secs();
        let found: Vec<u64> = [0, 1, 128, 129, 256, 257, 512, 1000, 4096]
            .into_iter()
            .map(times)
            .collect();
        assert_eq!(found, [1, 1, 1, 2, 2, 3, 3, 4, 6]);
    }
}
