//! Rate limiting.

use muster_model::Instant;
use std::time::Duration;

/// Allows a burst, then one event per interval (the generic cell rate algorithm, ITU-T I.371).
#[derive(Debug)]
pub struct RateLimit {
    interval: Duration,
    /// Burst tolerance: how early an event may come.
    ahead: Duration,
    /// Theoretical arrival time of the next event.
    due: Instant,
}

impl RateLimit {
    /// A zero `interval` disables the limit.
    pub fn new(interval: Duration, burst: u32) -> RateLimit {
        RateLimit {
            interval,
            ahead: interval.saturating_mul(burst.saturating_sub(1)),
            due: Instant::ZERO,
        }
    }

    /// The earliest time for the next event; `now` if it is allowed immediately.
    pub fn next(&self, now: Instant) -> Instant {
        // Interval 1 s, burst 3: an event may come 2 s before its time, so three pass at once and then one a second.
        now.max(self.due - self.ahead)
    }

    /// Records an event.
    pub fn spend(&mut self, now: Instant) {
        self.due = self.due.max(now) + self.interval;
    }

    /// Whether an event may come now. If so, it is counted.
    pub fn admits(&mut self, now: Instant) -> bool {
        let is_admitted = self.next(now) <= now;
        if is_admitted {
            self.spend(now);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::RateLimit;
    use muster_model::Instant;
    use std::time::Duration;

    #[test]
    fn a_burst_passes_at_once_and_the_rest_at_the_interval() {
        let second = Duration::from_secs(1);
        let (mut pace, start) = (RateLimit::new(second, 3), Instant::ZERO + second * 100);
        let mut now = start;
        let mut times = Vec::new();
        for _ in 0..5 {
            now = pace.next(now);
            pace.spend(now);
            times.push(now.since(start));
        }
        assert_eq!(times, [0, 0, 0, 1, 2].map(|s| second * s));
        let mut free = RateLimit::new(Duration::ZERO, 1);
        (0..10).for_each(|_| free.spend(now));
        assert_eq!(free.next(now), now);
    }

    #[test]
    fn what_is_refused_costs_nothing() {
        let mut limit = RateLimit::new(Duration::from_secs(1), 2);
        let admitted = [0, 0, 0, 999, 1_000, 1_000]
            .map(|millis| limit.admits(Instant::ZERO + Duration::from_millis(millis)));
        assert_eq!(admitted, [true, true, false, false, true, false]);
    }
}
