//! Lifeguard's local health awareness (section IV-A): a node that seems degraded is slower to suspect others.

use muster_model::simulation::if_planted;
use std::time::Duration;

/// Health score, where 0 is healthy. Local timeouts are multiplied by score + 1.
#[derive(Debug, Clone, Copy)]
pub(super) struct Awareness {
    score: u32,
    max: u32,
}

impl Awareness {
    /// Starts healthy. The score stays below `max` (and at 0 if `max` is 0 or 1: scaling disabled).
    pub const fn new(max: u32) -> Awareness {
        Awareness { score: 0, max }
    }

    pub const fn score(self) -> u32 {
        self.score
    }

    /// Records a sign of local trouble: a failed probe, missing nacks, a refutation or a stall.
    pub fn worsen(&mut self, by: u32) {
        self.score = self
            .score
            .saturating_add(by)
            .min(self.max.saturating_sub(1));
    }

    /// Records a successful probe.
    pub fn recover(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    pub fn stretch(self, timeout: Duration) -> Duration {
        if_planted!("no-local-health" => return timeout);
        timeout.saturating_mul(self.score + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::Awareness;
    use std::time::Duration;

    #[test]
    fn timeouts_stretch_with_the_score_and_both_are_bounded() {
        let mut awareness = Awareness::new(8);
        assert_eq!(
            awareness.stretch(Duration::from_secs(1)),
            Duration::from_secs(1)
        );
        awareness.worsen(3);
        assert_eq!(
            awareness.stretch(Duration::from_secs(1)),
            Duration::from_secs(4)
        );
        awareness.worsen(u32::MAX);
        assert_eq!(
            awareness.stretch(Duration::from_secs(1)),
            Duration::from_secs(8)
        );
        (0..9).for_each(|_| awareness.recover());
        assert_eq!(awareness.score(), 0);
    }
}
