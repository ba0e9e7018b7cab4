//! Exponential backoff with jitter, for every retry that the agent makes on its own.

use std::time::Duration;

/// The delays between attempts. Each is drawn from the upper half of a ceiling that doubles, so that agents which
/// failed together do not retry together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// The ceiling starts at `initial`, and never exceeds `max`.
    pub const fn new(initial: Duration, max: Duration) -> Backoff {
        Backoff {
            initial,
            max,
            failures: 0,
        }
    }

    /// Counts a failure, and returns the delay before the next attempt. `random` is any 64 random bits.
    pub fn next_delay(&mut self, random: u64) -> Duration {
        let half = self.ceiling() / 2;
        self.failures = self.failures.saturating_add(1);

        let range = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX);
        half + Duration::from_nanos(random % range.max(1))
    }

    /// The bound on the next delay.
    pub fn ceiling(&self) -> Duration {
        let factor = 1 << self.failures.min(u32::BITS - 1);
        self.initial.saturating_mul(factor).min(self.max)
    }

    /// The failures since the last reset.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Forgets the failures, so that the next delay is the shortest again.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::{Backoff, Duration};

    #[test]
    fn delays_fill_the_upper_half_of_a_ceiling_that_doubles_up_to_the_maximum() {
        let nanos = Duration::from_nanos;
        let mut backoff = Backoff::new(nanos(100), nanos(500));

        for ceiling in [100, 200, 400].into_iter().chain([500; 100]) {
            let drawn = (0..1_000).map(|random| { backoff }.next_delay(random));
            assert_eq!(drawn.clone().min(), Some(nanos(ceiling / 2)));
            assert_eq!(drawn.max(), Some(nanos(ceiling - 1)));
            backoff.next_delay(0);
        }

        backoff.reset();
        assert_eq!(backoff.ceiling(), nanos(100));
    }
}
