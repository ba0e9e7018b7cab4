//! Decides when a round of linearizable reads may begin before the last has ended.
//!
//! A read cannot share a round that began before it arrived. If it had to wait for that to end, it would take up to two
//! round trips. So on a long link several rounds overlap, evenly spaced. On a short one a round ends before the next is
//! due, and the reads that have gathered meanwhile share that.

use muster_model::Instant;
use muster_model::simulation::reached;
use std::time::Duration;

/// The rounds that begin during one.
const ROUNDS_PER_ROUND_TRIP: u32 = 8;
/// The resolution of timers.
const MIN_SPACING: Duration = Duration::from_millis(1);
/// Reached only if rounds take longer than the last one did, as when a partition begins.
const MAX_RUNNING: usize = 16;

/// The rounds in progress.
#[derive(Debug, Default)]
pub struct RoundPacer {
    running: usize,
    last_began: Instant,
    last_took: Duration,
}

impl RoundPacer {
    /// When the next round may begin. `None` if one has to end first.
    pub fn next_due(&self) -> Option<Instant> {
        match self.running {
            0 => Some(Instant::ZERO),
            MAX_RUNNING.. => None,
            _ => {
                let spacing = MIN_SPACING.max(self.last_took / ROUNDS_PER_ROUND_TRIP);
                Some(self.last_began + spacing)
            }
        }
    }

    /// Records that a round begins.
    pub fn began(&mut self, now: Instant) {
        reached("overlapping-proofs", self.running > 0);
        self.running += 1;
        self.last_began = now;
    }

    /// Records the end of a round, and how long it took if it has succeeded.
    pub fn ended(&mut self, took: Option<Duration>) {
        self.running -= 1;
        self.last_took = took.unwrap_or(self.last_took);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, MAX_RUNNING, RoundPacer};

    #[test]
    fn rounds_overlap_by_the_duration_of_the_last_up_to_a_limit() {
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        let mut pacer = RoundPacer::default();
        pacer.began(at(10));
        assert_eq!(pacer.next_due(), Some(at(11)));

        pacer.ended(Some(Duration::from_millis(80)));
        assert_eq!(pacer.next_due(), Some(Instant::ZERO));
        pacer.began(at(90));
        assert_eq!(pacer.next_due(), Some(at(100)));

        (1..MAX_RUNNING).for_each(|_| pacer.began(at(200)));
        assert_eq!(pacer.next_due(), None);
        pacer.ended(None);
        assert_eq!(pacer.next_due(), Some(at(210)));
    }
}
