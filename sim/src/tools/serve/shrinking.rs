//! Decides which subsets of a failure's faults to rerun. A program's timing varies, so each is tried twice.

/// The runs of each candidate.
pub(crate) const SHRINKING_TRIES: usize = 2;
/// Each takes as long as a run.
const MAX_ROUNDS: usize = 5;
/// Further faults are tried in groups.
const MAX_GROUPS: usize = 8;

/// Shrinks in rounds, whose candidates all run at once. A fault is named by its place.
#[derive(Debug)]
pub(crate) struct FaultShrinker {
    /// The smallest set that is known to fail.
    pub kept: Vec<usize>,
    /// What the last round suggests: the faults without which the failure went away.
    needed: Option<Vec<usize>>,
    /// Whether every group has been tried alone.
    has_tried_groups: bool,
    rounds_left: usize,
}

impl FaultShrinker {
    pub fn new(faults: usize) -> FaultShrinker {
        FaultShrinker {
            kept: (0..faults).collect(),
            needed: None,
            has_tried_groups: false,
            rounds_left: MAX_ROUNDS,
        }
    }

    /// The next round. There is none if this is empty. Whether the last fault is needed is left to the measurement.
    pub fn candidates(&self) -> Vec<Vec<usize>> {
        if self.rounds_left == 0 || self.kept.len() <= 1 {
            return Vec::new();
        }

        let groups = self.kept.chunks(self.kept.len().div_ceil(MAX_GROUPS));
        if !self.has_tried_groups {
            return groups.map(<[usize]>::to_vec).collect();
        }

        let without = |group: &[usize]| {
            Vec::from_iter(self.kept.iter().copied().filter(|it| !group.contains(it)))
        };
        groups.map(without).chain(self.needed.clone()).collect()
    }

    /// Takes how often each of the [`candidates`](Self::candidates) has failed.
    pub fn learn(&mut self, failures: &[usize]) {
        let candidates = self.candidates();
        assert_eq!(candidates.len(), failures.len());
        self.rounds_left -= 1;

        let tried = || candidates.iter().zip(failures);
        let failing = tried().filter(|(_, failures)| **failures > 0);
        let best =
            failing.min_by_key(|(faults, failures)| (faults.len(), SHRINKING_TRIES - **failures));

        let Some((best, _)) = best else {
            // Neither a group nor the rest without it fails, and for two faults those are the same.
            if std::mem::replace(&mut self.has_tried_groups, true) || self.kept.len() == 2 {
                self.rounds_left = 0;
            }
            return;
        };

        let is_needed = |fault: &usize| {
            tried().all(|(faults, failures)| *failures == 0 || faults.contains(fault))
        };
        let needed = Vec::from_iter(best.iter().copied().filter(is_needed));
        let is_useful = self.has_tried_groups && (1..best.len()).contains(&needed.len());

        self.needed = is_useful.then_some(needed);
        self.kept.clone_from(best);
    }
}

#[cfg(test)]
mod tests {
    use super::{FaultShrinker, SHRINKING_TRIES};

    fn shrunk(faults: usize, needed: &[usize]) -> Vec<usize> {
        let mut shrinker = FaultShrinker::new(faults);

        while !shrinker.candidates().is_empty() {
            let fails = |faults: &Vec<usize>| needed.iter().all(|it| faults.contains(it));
            let candidates = shrinker.candidates();
            shrinker.learn(&Vec::from_iter(
                candidates
                    .iter()
                    .map(|it| usize::from(fails(it)) * SHRINKING_TRIES),
            ));
        }
        shrinker.kept
    }

    #[test]
    fn only_the_faults_that_the_failure_needs_are_kept() {
        for (faults, needed) in [
            (1, &[0][..]),
            (2, &[0, 1]),
            (7, &[4]),
            (40, &[33]),
            (8, &[1, 6]),
            (14, &[0, 5, 13]),
        ] {
            assert_eq!(shrunk(faults, needed), needed, "of {faults}");
        }
    }

    #[test]
    fn a_failure_that_never_recurs_keeps_its_faults() {
        assert_eq!(shrunk(5, &[9]), [0, 1, 2, 3, 4]);
    }
}
