//! Retry backoff for subscriptions.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// Initial backoff, doubled on each failure. Half of it is jitter, so that a lost server's agents do not reconnect
/// together.
const FIRST: Duration = Duration::from_millis(50);
const MAX_DELAY: Duration = Duration::from_secs(2);

/// The backoff after `failures` consecutive failures, counted from 1.
pub(super) fn pause(failures: u32, rng: &mut ChaCha8Rng) -> Duration {
    let whole = FIRST
        .saturating_mul(1 << failures.saturating_sub(1).min(16))
        .min(MAX_DELAY);
    whole.mul_f64(rng.random_range(0.5..1.0))
}

#[cfg(test)]
mod tests {
    use super::{MAX_DELAY, pause};
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;
    use std::time::Duration;

    #[test]
    fn pauses_double_up_to_the_longest_and_half_of_each_is_drawn() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for (failures, whole) in [(1, 50), (2, 100), (5, 800), (9, 2000), (4_000_000, 2000)] {
            let whole = Duration::from_millis(whole);
            let drawn = pause(failures, &mut rng);
            assert!(
                drawn >= whole / 2 && drawn < whole.min(MAX_DELAY),
                "{failures}: {drawn:?}"
            );
        }
    }
}
