//! Minimizes a non-linearizable history.
//!
//! A subset of a history proves nothing by itself: a read without its write is always illegal. So omitted steps are
//! relaxed instead of removed. A read is dropped, a write becomes optional, and the state before the first kept step is
//! unknown. If even the relaxed history has no legal order, the original has none.

use crate::compile::{Need, Problem, Step};
use crate::history::Nanos;
use crate::search::{Progress, Search, Start};
use crate::seen::Fingerprints;
use crate::store::Effect;
use std::collections::BTreeSet;

/// The steps that must be linearized, while all others are relaxed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excerpt {
    /// Positions in [`Problem::steps`], ascending.
    pub kept: Vec<usize>,
    /// The state of the store when the first kept step is invoked.
    pub start: Start,
}

/// Memo table size of one attempt.
const ROOM: usize = 1_000_000;

impl Excerpt {
    /// An excerpt that keeps every step.
    pub fn whole(problem: &Problem) -> Excerpt {
        Excerpt {
            kept: (0..answered(problem)).collect(),
            start: Start::Empty,
        }
    }

    /// The steps to search.
    pub fn steps(&self, problem: &Problem) -> Vec<Step> {
        let kept = || self.kept.iter().map(|at| &problem.steps[*at]);
        let first = kept()
            .map(|step| step.invoked)
            .min()
            .filter(|_| self.start == Start::Unknown)
            .unwrap_or(0);
        let last = kept().next_back().map_or(0, |step| step.returned);
        let from = problem.steps.partition_point(|step| step.returned < first);
        let mut kept = self.kept.iter().peekable();
        let relaxed =
            problem
                .steps
                .iter()
                .enumerate()
                .skip(from)
                .filter_map(|(at, step)| match step.need {
                    _ if kept.next_if_eq(&&at).is_some() => Some(*step),
                    _ if step.invoked > last => None,
                    Need::Unanswered => Some(*step),
                    Need::Required | Need::Possible => {
                        problem.deed(step).writes().then_some(Step {
                            need: Need::Possible,
                            ..*step
                        })
                    }
                });
        relaxed.collect()
    }

    /// Whether it certainly has no legal order; false if the search ends early. One attempt gets a share of `budget`.
    fn is_illegal(&self, problem: &Problem, budget: &mut u64) -> bool {
        if *budget == 0 {
            return false;
        }
        let steps = self.steps(problem);
        // Setting a search up is work, too.
        *budget = budget.saturating_sub(steps.len() as u64);
        let share = *budget / 8;
        let mut left = share;
        let progress = Search::<Fingerprints>::new(problem, steps, self.start, ROOM).run(&mut left);
        *budget -= share - left;
        progress == Progress::Illegal
    }
}

fn answered(problem: &Problem) -> usize {
    problem
        .steps
        .partition_point(|step| step.need == Need::Required)
}

/// Looks for the cause just before `stuck`, where a search failed. Proving a short window illegal is far cheaper than
/// proving the whole prefix illegal.
pub fn locate(problem: &Problem, stuck: Nanos, budget: &mut u64) -> Option<Excerpt> {
    let (at, end) = (
        problem.steps.partition_point(|step| step.returned < stuck),
        answered(problem),
    );
    let firsts = std::iter::successors(Some(8usize), |before| before.checked_mul(4))
        .take_while(|before| before / 4 <= at);
    let mut tries = firsts.map(|before| Excerpt {
        kept: (at.saturating_sub(before)..end).collect(),
        start: Start::Unknown,
    });
    tries.find(|excerpt| excerpt.is_illegal(problem, budget))
}

/// Minimizes an illegal excerpt. If the budget runs out, returns the smallest so far.
pub fn shrink(problem: &Problem, excerpt: Excerpt, budget: u64) -> Excerpt {
    let mut shrinking = Shrinking {
        problem,
        best: excerpt,
        budget,
    };
    shrinking.cut_tail();
    let mut chunk = shrinking.best.kept.len().div_ceil(2);
    while chunk > 0 {
        let is_smaller = shrinking.drop_chunks(chunk);
        chunk = if chunk == 1 && is_smaller {
            1
        } else {
            (chunk / 2).min(shrinking.best.kept.len())
        };
    }
    shrinking.prefer_writers();
    // A step may be kept only to fix the initial state, which the real start of the history does as well.
    for at in (0..shrinking.best.kept.len())
        .rev()
        .filter(|_| problem.steps.len() < 1_000)
    {
        shrinking.drop(at..at + 1, Start::Empty);
    }
    shrinking.best
}

/// The kept steps, and the write that each of them observed. The proof does not need those, but a reader does.
pub fn with_writers(problem: &Problem, kept: &[usize]) -> BTreeSet<usize> {
    /// Longer lists are unreadable.
    const EXPLAINED: usize = 50;
    let mut shown: BTreeSet<usize> = kept.iter().copied().collect();
    for reader in kept
        .iter()
        .map(|at| &problem.steps[*at])
        .filter(|step| !problem.deed(step).is_refused && kept.len() <= EXPLAINED)
    {
        if let Some(writer) = writer_of_count(problem, reader) {
            shown.insert(writer);
            continue;
        }

        for value in problem
            .deed(reader)
            .effects
            .iter()
            .filter_map(|(_, effect)| effect.needs())
        {
            let provides = |at: &usize| {
                let deed = problem.deed(&problem.steps[*at]);
                deed.writes()
                    && deed
                        .effects
                        .iter()
                        .any(|(_, effect)| effect.provides(&problem.appends).any(|it| it == value))
            };
            // The last writer before the step; otherwise the first writer, which came too late.
            let writer = (0..problem.steps.len()).filter(provides).min_by_key(|at| {
                let invoked = problem.steps[*at].invoked;
                (invoked > reader.returned, invoked.abs_diff(reader.returned))
            });
            shown.extend(writer);
        }
    }
    shown
}

/// The write that gave a counter the version that `reader` observed. It is more exact than a write of the same value.
fn writer_of_count(problem: &Problem, reader: &Step) -> Option<usize> {
    let effects = &problem.deed(reader).effects;
    let (cell, effect) = *effects.last()?;
    let observes = effects.iter().any(|(_, effect)| !effect.writes());
    let version = effect
        .needs_count()
        .filter(|version| observes && *version > 0)?;

    let increment = (cell, Effect::Increment(version));
    let mut steps = problem.steps.iter();
    steps.position(|step| problem.deed(step).effects.contains(&increment))
}

struct Shrinking<'a> {
    problem: &'a Problem,
    best: Excerpt,
    budget: u64,
}

impl Shrinking<'_> {
    /// Legal orders are closed under prefixes, so the shortest illegal prefix is found by doubling and halving.
    fn cut_tail(&mut self) {
        let mut legal = 0;
        while self.best.kept.len() - legal > 1 {
            let length = legal.midpoint(self.best.kept.len()).min(2 * legal + 16);
            if !self.drop(length..self.best.kept.len(), self.best.start) {
                legal = length;
            }
        }
    }

    /// Tries to drop each run of `chunk` steps. Returns whether any was dropped.
    fn drop_chunks(&mut self, chunk: usize) -> bool {
        let (mut from, before) = (0, self.best.kept.len());
        while from < self.best.kept.len() && self.budget > 0 {
            let to = (from + chunk).min(self.best.kept.len());
            if !self.drop(from..to, self.best.start) {
                from = to;
            }
        }
        self.best.kept.len() < before
    }

    /// A read may be kept only to prove that a write happened. Keeping the write instead saves a step.
    fn prefer_writers(&mut self) {
        let (problem, kept) = (self.problem, self.best.kept.clone());
        for read in kept
            .iter()
            .filter(|at| kept.len() < 10 && !problem.deed(&problem.steps[**at]).writes())
        {
            let exchanged: BTreeSet<usize> = with_writers(problem, &[*read])
                .into_iter()
                .chain(self.best.kept.clone())
                .collect();
            let rest = Excerpt {
                kept: exchanged
                    .into_iter()
                    .filter(|at| at != read && *at < answered(problem))
                    .collect(),
                ..self.best
            };
            let is_shorter = with_writers(problem, &rest.kept).len()
                < with_writers(problem, &self.best.kept).len();
            if is_shorter && rest.is_illegal(problem, &mut self.budget) {
                self.best = rest;
            }
        }
    }

    /// Drops these kept steps if the rest is still illegal.
    fn drop(&mut self, gone: std::ops::Range<usize>, start: Start) -> bool {
        let rest = Excerpt {
            kept: [&self.best.kept[..gone.start], &self.best.kept[gone.end..]].concat(),
            start,
        };
        let is_illegal = rest.is_illegal(self.problem, &mut self.budget);
        if is_illegal {
            self.best = rest;
        }
        is_illegal
    }
}
