//! Shares one budget between keys: round-robin with doubling slices, so that one hard key does not starve the others.

use crate::compile::Problem;
use crate::search::{Progress, Search, Start};
use crate::seen::Fingerprints;
use crate::shrink::{Excerpt, locate};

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

/// Searches all problems until one is illegal, all are decided, or the budget is spent.
pub(crate) fn search_fairly(problems: &[Problem], budget: Budget) -> Outcomes {
    let steps: usize = problems.iter().map(|problem| problem.steps.len()).sum();
    let search = |(at, problem)| {
        let problem: &Problem = problem;
        let room = (budget.room as u128 * problem.steps.len() as u128 / steps as u128) as usize;
        (
            at,
            Search::<Fingerprints>::new(problem, problem.steps.clone(), Start::Empty, room),
        )
    };
    let mut going: Vec<_> = problems.iter().enumerate().map(search).collect();
    let (mut outcomes, mut portion) = (Outcomes::default(), FIRST_PORTION);
    while !going.is_empty() && outcomes.spent < budget.steps {
        for (at, mut search) in std::mem::take(&mut going) {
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
                let located = locate(&problems[at], search.furthest(), &mut (budget.steps / 4));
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
                Progress::Going => going.push((at, search)),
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
