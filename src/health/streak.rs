//! Thresholds of consecutive results.

use muster_model::simulation::if_planted;
use muster_model::{CheckStatus, Thresholds};

/// Consecutive results of one kind. A new check has none, so the thresholds apply to its first results too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Streak {
    /// This many successes (passing or warning) in a row.
    Good(u32),
    /// This many failures in a row.
    Bad(u32),
}

impl Default for Streak {
    fn default() -> Streak {
        Streak::Good(0)
    }
}

impl Streak {
    /// Counts a result and returns the new status; `None` while the threshold is not reached.
    pub fn count(&mut self, found: CheckStatus, thresholds: &Thresholds) -> Option<CheckStatus> {
        match found {
            CheckStatus::Passing | CheckStatus::Warning => {
                let reached = self.good() >= thresholds.success_before_passing;
                reached.then_some(found)
            }
            CheckStatus::Critical => {
                let failures = self.bad();
                let warning = thresholds
                    .failures_before_warning
                    .unwrap_or(thresholds.failures_before_critical);
                match failures {
                    n if n >= thresholds.failures_before_critical => Some(CheckStatus::Critical),
                    n if n >= warning => Some(CheckStatus::Warning),
                    _ => None,
                }
            }
        }
    }

    fn good(&mut self) -> u32 {
        if_planted!("failures-as-successes" => if let Streak::Bad(count) = *self { *self = Streak::Good(count) });
        let count = match *self {
            Streak::Good(count) => count.saturating_add(1),
            Streak::Bad(_) => 1,
        };
        *self = Streak::Good(count);
        count
    }

    fn bad(&mut self) -> u32 {
        let count = match *self {
            Streak::Bad(count) => count.saturating_add(1),
            Streak::Good(_) => 1,
        };
        *self = Streak::Bad(count);
        count
    }
}

#[cfg(test)]
mod tests {
    use super::Streak;
    use muster_model::CheckStatus::{self, Critical, Passing, Warning};
    use muster_model::Thresholds;

    fn reported(found: &[CheckStatus], thresholds: Thresholds) -> Vec<Option<CheckStatus>> {
        let mut streak = Streak::default();
        found
            .iter()
            .map(|status| streak.count(*status, &thresholds))
            .collect()
    }

    #[test]
    fn thresholds_hold_for_the_first_results_too() {
        let slow = Thresholds {
            success_before_passing: 3,
            failures_before_warning: None,
            failures_before_critical: 2,
        };
        assert_eq!(
            reported(&[Passing, Passing, Passing], slow),
            [None, None, Some(Passing)]
        );
        assert_eq!(
            reported(&[Critical, Critical], slow),
            [None, Some(Critical)]
        );
    }

    #[test]
    fn without_thresholds_every_result_counts() {
        let all = [Passing, Critical, Warning, Critical, Passing];
        assert_eq!(reported(&all, Thresholds::default()), all.map(Some));
    }

    #[test]
    fn failures_warn_first_and_are_critical_later() {
        let thresholds = Thresholds {
            success_before_passing: 2,
            failures_before_warning: Some(2),
            failures_before_critical: 4,
        };
        let found = [
            Passing, Critical, Critical, Critical, Critical, Critical, Warning, Passing,
        ];
        let expected = [
            None,
            None,
            Some(Warning),
            Some(Warning),
            Some(Critical),
            Some(Critical),
            None,
            Some(Passing),
        ];
        assert_eq!(reported(&found, thresholds), expected);
    }

    #[test]
    fn a_success_in_between_begins_the_count_of_failures_again() {
        let thresholds = Thresholds {
            success_before_passing: 0,
            failures_before_warning: None,
            failures_before_critical: 2,
        };
        let found = [Passing, Critical, Warning, Critical, Critical];
        assert_eq!(
            reported(&found, thresholds),
            [Some(Passing), None, Some(Warning), None, Some(Critical)]
        );
    }

    #[test]
    fn a_warning_counts_as_a_success() {
        let thresholds = Thresholds {
            success_before_passing: 2,
            failures_before_warning: None,
            failures_before_critical: 0,
        };
        assert_eq!(
            reported(&[Critical, Warning, Passing], thresholds),
            [Some(Critical), None, Some(Passing)]
        );
    }
}
