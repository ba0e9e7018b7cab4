//! Shares one budget between keys: round-robin with doubling slices, so that one hard key does not starve the others.

use crate::compile::Problem;
use crate::search::{Progress, Search, Start};
use crate::seen::Fingerprints;
use crate::shrink::{Excerpt, locate};

const MILLION: usize = 1_000_000;
/// The memory for the check of a recording, for each million operations. The allocator needs the rest of 1 GB.
const RECORDING_BYTES: usize = 850_000_000;
/// What an operation takes in a recording, a problem and a search together.
const OPERATION_BYTES: usize = 640;
/// The unit of [`Budget::room`].
pub(crate) const CONFIGURATION_BYTES: usize = 48;

/// Resource limits of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Search steps over all keys. Steps, not seconds: the same history always gives the same verdict.
    pub steps: u64,
    /// Memoized configurations over all keys, at about 48 bytes each.
    pub room: usize,
}

impl Default for Budget {
    /// A few seconds and at most about 200 MB.
    fn default() -> Budget {
        Budget::of(50_000_000)
    }
}

impl Budget {
    /// This many steps, and the memory that they usually need.
    pub fn of(steps: u64) -> Budget {
        Budget {
            steps,
            room: (steps / 12).clamp(100_000, 100_000_000) as usize,
        }
    }

    /// A budget for interactive use: half a minute and 1 GB, unless there are very many operations.
    pub fn for_recording(operations: usize) -> Budget {
        Budget::of(250_000_000 + 200 * operations as u64)
    }

    /// What the memo tables may take in the check of a recording: the part of its memory that the operations leave.
    /// It grows with any steps beyond the usual ones, so that a larger budget decides more.
    pub(crate) fn memo_bytes(self, operations: usize) -> usize {
        let usual = Budget::for_recording(operations).steps;
        let allowed = RECORDING_BYTES as u128 * operations.max(MILLION) as u128 / MILLION as u128;
        let scaled = allowed * u128::from(self.steps.max(usual)) / u128::from(usual);

        let left = scaled - OPERATION_BYTES as u128 * operations as u128;
        usize::try_from(left).unwrap_or(usize::MAX)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Outcomes {
    /// The first problem without a legal order, and the excerpt that proves it. The search stops there.
    pub illegal: Option<(usize, Excerpt)>,
    /// Problems for which the budget ran out.
    pub undecided: Vec<usize>,
    /// Steps taken.
    pub spent: u64,
}

pub(crate) const FIRST_PORTION: u64 = 1_024;

/// Searches all problems until one is illegal, all are decided, or the budget is spent. Their memo tables together
/// stay within `memo_bytes`.
pub(crate) fn search_fairly(problems: &[Problem], budget: Budget, memo_bytes: usize) -> Outcomes {
    let steps: usize = problems.iter().map(|problem| problem.steps.len()).sum();
    let begin = |problem| {
        let problem: &Problem = problem;
        let room = (budget.room as u128 * problem.steps.len() as u128 / steps as u128) as usize;
        let steps = problem.steps.clone();
        Box::new(Search::<Fingerprints>::new(
            problem,
            steps,
            Start::Empty,
            room,
        ))
    };

    // A search is set up at its first turn, in which most of them also end.
    let mut going = Vec::from_iter((0..problems.len()).map(|at| (at, None)));
    let mut outcomes = Outcomes::default();
    let mut portion = FIRST_PORTION;
    let mut waiting_bytes = 0;

    while !going.is_empty() && outcomes.spent < budget.steps {
        let is_shared = going.len() > 1;
        for (at, search) in std::mem::take(&mut going) {
            let mut search = search.unwrap_or_else(|| begin(&problems[at]));
            waiting_bytes -= search.seen().bytes();
            search
                .seen()
                .limit(memo_bytes.saturating_sub(waiting_bytes));

            let (allowed, before) = (
                portion.min(budget.steps - outcomes.spent),
                search.furthest(),
            );
            let mut left = allowed;
            let progress = search.run(&mut left);
            outcomes.spent += allowed - left;
            let is_stuck = progress == Progress::OutOfRoom
                || (progress == Progress::Going && search.furthest() == before);
            if progress == Progress::Illegal {
                let furthest = search.furthest();
                drop(search);

                let located = locate(&problems[at], furthest, &mut (budget.steps / 4));
                return Outcomes {
                    illegal: Some((at, located.unwrap_or_else(|| Excerpt::whole(&problems[at])))),
                    ..outcomes
                };
            } else if is_stuck {
                let allowed = portion.min(budget.steps - outcomes.spent);
                let mut left = allowed;
                outcomes.illegal = locate(&problems[at], search.furthest(), &mut left)
                    .map(|excerpt| (at, excerpt));
                outcomes.spent += allowed - left;
            }
            match progress {
                _ if outcomes.illegal.is_some() => return outcomes,
                Progress::Going => {
                    // Half is kept for whichever runs. Portions double, so forgetting repeats little of the work.
                    if is_shared && waiting_bytes + search.seen().bytes() > memo_bytes / 2 {
                        search.seen().forget();
                    }
                    waiting_bytes += search.seen().bytes();
                    going.push((at, Some(search)));
                }
                Progress::OutOfRoom => outcomes.undecided.push(at),
                Progress::Linearizable | Progress::Illegal => {}
            }
        }
        portion = portion.saturating_mul(2);
    }
    outcomes
        .undecided
        .extend(going.into_iter().map(|(at, _)| at));
    outcomes.undecided.sort_unstable();
    outcomes
}

#[cfg(test)]
mod tests {
    use super::{Budget, search_fairly};
    use crate::Recording;
    use crate::compile::problems;

    #[test]
    fn a_million_operations_leave_the_memo_a_part_of_a_gigabyte_unless_the_budget_is_raised() {
        let usual = Budget::for_recording(1_000_000);
        let raised = Budget::of(4 * usual.steps);

        assert!((100_000_000..300_000_000).contains(&usual.memo_bytes(1_000_000)));
        assert!(raised.memo_bytes(1_000_000) > 2_000_000_000);
    }

    #[test]
    fn a_search_that_has_to_forget_takes_more_steps_to_the_same_verdict() {
        // The read shows that the delete is the last of the concurrent writes, but the search tries it first. Without
        // the later reads, all the other values would be alike.
        let values = ["nil", "1", "2", "3", "4", "5", "6", "7"];
        let log_of = |key: u32| {
            let write =
                |kind: &str, at: usize| format!("{at} {kind} :write [{key} {}]\n", values[at]);
            let read = |at: usize| {
                format!(
                    "0 :invoke :read [{key} nil]\n0 :ok :read [{key} {}]\n",
                    values[at]
                )
            };

            let concurrent = [":invoke", ":ok"]
                .into_iter()
                .flat_map(|kind| (0..8).map(move |at| write(kind, at)));
            let serial = (1..8).flat_map(|at| [write(":invoke", at), write(":ok", at), read(at)]);
            String::from_iter(concurrent.chain([read(0)]).chain(serial))
        };
        let recording = Recording::parse(&String::from_iter((0..3).map(log_of))).unwrap();
        let problems = problems(&recording.history, &[]);

        let [free, limited] =
            [usize::MAX, 0].map(|bytes| search_fairly(&problems, Budget::default(), bytes));
        for outcomes in [&free, &limited] {
            assert!(
                outcomes.illegal.is_none() && outcomes.undecided.is_empty(),
                "{outcomes:?}"
            );
        }
        assert!(limited.spent > free.spent, "{limited:?} {free:?}");
    }
}
