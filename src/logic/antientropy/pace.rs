//! When everything is compared.

use super::interface::FetchId;
use crate::model::Instant;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// Time between full syncs in a pool of up to `SCALE_FROM` members; as much again is added at random.
pub const FULL_INTERVAL: Duration = Duration::from_secs(60);

/// Time before a full sync that failed is tried again; as much again is added at random.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// A full sync comes within this time of a server being found, at random: agents that lost it together do not come back
/// together.
pub const FOUND_STAGGER: Duration = Duration::from_secs(3);

/// So many failures are tried again within [`FOUND_STAGGER`]. Most are one server that went away, and meanwhile the
/// catalog may call a broken instance healthy. A full sync that succeeds renews them, once a minute at most.
const QUICK_RETRIES: u32 = 4;

/// Time before a name that the catalog refuses is tried for the second time; doubled each time, up to
/// [`FULL_INTERVAL`].
const NAME_AGAIN: Duration = Duration::from_secs(1);

/// Members from which on full syncs become rarer.
const SCALE_FROM: usize = 128;

/// Time between full syncs in a pool of so many members: it grows with the logarithm of their number.
pub fn full_interval(members: usize) -> Duration {
    if members <= SCALE_FROM {
        return FULL_INTERVAL;
    }
    // 128 members: 60 s. 1,000 members: 240 s, so eight times as many agents read the catalog only twice as often.
    let doublings = members.next_power_of_two().ilog2() - SCALE_FROM.ilog2();
    FULL_INTERVAL * (doublings + 1)
}

/// See the module.
#[derive(Debug)]
pub(super) struct SyncPace {
    /// When the next full sync begins; while one is under way, only if another was asked for meanwhile.
    due: Option<Instant>,
    /// The full sync under way.
    fetching: Option<FetchId>,
    last_fetch: u64,
    members: usize,
    /// How often in a row the node's name was refused.
    refusals: u32,
    /// What is left of [`QUICK_RETRIES`], and from when on they are renewed.
    quick_retries: (u32, Instant),
}

impl SyncPace {
    /// The first full sync is due at once.
    pub fn new(now: Instant) -> SyncPace {
        SyncPace { due: Some(now), fetching: None, last_fetch: 0, members: 1, refusals: 0, quick_retries: (0, now) }
    }

    /// When the next full sync is due; none is while one is under way.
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
        // What asks for a full sync from now on gets another one: this one may have read the catalog before the change.
        self.due = None;
        self.last_fetch += 1;
        self.fetching = Some(FetchId(self.last_fetch));
        self.fetching
    }

    /// The full sync under way is over; `false` if it was not this one.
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

    /// The next full sync comes at its usual time, unless one comes earlier anyway.
    pub fn usual(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        if now >= self.quick_retries.1 {
            self.quick_retries = (QUICK_RETRIES, now + FULL_INTERVAL);
        }
        let interval = full_interval(self.members);
        self.by(now + interval + part(interval, rng));
    }

    /// Something failed.
    pub fn retry(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        if self.quick_retries.0 > 0 && self.due.is_none_or(|due| due > now + FOUND_STAGGER) {
            self.quick_retries.0 -= 1;
            return self.found(now, rng);
        }
        self.by(now + RETRY_INTERVAL + part(RETRY_INTERVAL, rng));
    }

    /// A write was refused for a reason that may pass: another node has this name, or a token lacks a permission.
    pub fn back_off(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        // 1 s, 2 s, 4 s, up to 60 s: a name is free soon after its holder died, and may never be while the holder
        // lives.
        let pause = (NAME_AGAIN * 2u32.pow(self.refusals.min(6))).min(FULL_INTERVAL);
        self.refusals = self.refusals.saturating_add(1);
        self.by(now + pause + part(pause, rng));
    }

    /// The catalog has the node as it is.
    pub fn name_is_ours(&mut self) {
        self.refusals = 0;
    }

    /// There is somebody again to ask.
    pub fn found(&mut self, now: Instant, rng: &mut ChaCha8Rng) {
        self.by(now + part(FOUND_STAGGER, rng));
    }

    /// A full sync begins at `at` at the latest.
    pub fn by(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }
}

/// A random part of `whole`.
pub(super) fn part(whole: Duration, rng: &mut ChaCha8Rng) -> Duration {
    whole.mul_f64(rng.random_range(0.0..1.0))
}

#[cfg(test)]
mod tests {
    use super::{FULL_INTERVAL, full_interval};

    #[test]
    fn full_syncs_become_rarer_as_the_pool_grows() {
        let times = |members| full_interval(members).as_secs() / FULL_INTERVAL.as_secs();
        let found: Vec<u64> = [0, 1, 128, 129, 256, 257, 512, 1000, 4096].into_iter().map(times).collect();
        assert_eq!(found, [1, 1, 1, 2, 2, 3, 3, 4, 6]);
    }
}
