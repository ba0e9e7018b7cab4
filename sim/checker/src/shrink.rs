//! From a history without a legal order to a few steps that still have none.
//!
//! A part of a history is no proof by itself: a read without its write is always wrong. So what is not kept is not
//! removed but given freedom. A read is left out, a write may happen in its time or never, and before the first kept
//! step the store may hold anything. If even that has no legal order, the whole has none.

use crate::compile::{Need, Problem, Step};
use crate::history::Nanos;
use crate::search::{Progress, Search, Start};
use crate::seen::Fingerprints;
use std::collections::BTreeSet;

/// The steps that have to find a place, while all others are given freedom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excerpt {
    /// Positions in [`Problem::steps`], ascending.
    pub kept: Vec<usize>,
    /// What the store holds when the first of them is requested.
    pub start: Start,
}

/// Configurations that one try remembers.
const ROOM: usize = 1_000_000;

impl Excerpt {
    /// All of the problem.
    pub fn whole(problem: &Problem) -> Excerpt {
        Excerpt { kept: (0..answered(problem)).collect(), start: Start::Empty }
    }

    /// The steps to search.
    pub fn steps(&self, problem: &Problem) -> Vec<Step> {
        let kept = || self.kept.iter().map(|at| &problem.steps[*at]);
        let first = kept().map(|step| step.invoked).min().filter(|_| self.start == Start::Unknown).unwrap_or(0);
        let last = kept().next_back().map_or(0, |step| step.returned);
        let from = problem.steps.partition_point(|step| step.returned < first);
        let mut kept = self.kept.iter().peekable();
        let relaxed = problem.steps.iter().enumerate().skip(from).filter_map(|(at, step)| match step.need {
            _ if kept.next_if_eq(&&at).is_some() => Some(*step),
            _ if step.invoked > last => None,
            Need::Unanswered => Some(*step),
            Need::Required | Need::Possible => problem.deed(step).writes().then_some(Step { need: Need::Possible, ..*step }),
        });
        relaxed.collect()
    }

    /// Whether it is certain to have no legal order: a search that ends early is not. One try gets a share of `budget`.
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
    problem.steps.partition_point(|step| step.need == Need::Required)
}

/// Looks for the cause just before `stuck`, where a search could not get past. To prove the whole history illegal takes
/// every order of all that came before; to prove its end illegal takes only the orders of that end.
pub fn locate(problem: &Problem, stuck: Nanos, budget: &mut u64) -> Option<Excerpt> {
    let (at, end) = (problem.steps.partition_point(|step| step.returned < stuck), answered(problem));
    let firsts = std::iter::successors(Some(8usize), |before| before.checked_mul(4)).take_while(|before| before / 4 <= at);
    let mut tries = firsts.map(|before| Excerpt { kept: (at.saturating_sub(before)..end).collect(), start: Start::Unknown });
    tries.find(|excerpt| excerpt.is_illegal(problem, budget))
}

/// Makes an illegal excerpt small. When the budget ends, the smallest one found so far stands.
pub fn shrink(problem: &Problem, excerpt: Excerpt, budget: u64) -> Excerpt {
    let mut shrinking = Shrinking { problem, best: excerpt, budget };
    shrinking.cut_tail();
    let mut chunk = shrinking.best.kept.len().div_ceil(2);
    while chunk > 0 {
        let is_smaller = shrinking.drop_chunks(chunk);
        chunk = if chunk == 1 && is_smaller { 1 } else { (chunk / 2).min(shrinking.best.kept.len()) };
    }
    shrinking.prefer_writers();
    // A step may be kept only to say what the store held. The real beginning says that as well.
    for at in (0..shrinking.best.kept.len()).rev().filter(|_| problem.steps.len() < 1_000) {
        shrinking.drop(at..at + 1, Start::Empty);
    }
    shrinking.best
}

/// The kept steps, and the write that each of them saw. The proof does not need it, but whoever reads it does.
pub fn with_writers(problem: &Problem, kept: &[usize]) -> BTreeSet<usize> {
    /// A longer list is no help to anybody.
    const EXPLAINED: usize = 50;
    let mut shown: BTreeSet<usize> = kept.iter().copied().collect();
    for reader in kept.iter().map(|at| &problem.steps[*at]).filter(|step| !problem.deed(step).is_refused && kept.len() <= EXPLAINED) {
        for value in problem.deed(reader).effects.iter().filter_map(|(_, effect)| effect.needs()) {
            let provides = |at: &usize| {
                let deed = problem.deed(&problem.steps[*at]);
                deed.writes() && deed.effects.iter().any(|(_, effect)| effect.provides() == Some(value))
            };
            // The last one before it; else the first one, which came too late.
            let writer = (0..problem.steps.len()).filter(provides).min_by_key(|at| {
                let invoked = problem.steps[*at].invoked;
                (invoked > reader.returned, invoked.abs_diff(reader.returned))
            });
            shown.extend(writer);
        }
    }
    shown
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

    /// Tries to do without each run of `chunk` steps; whether any went.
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

    /// A read may be kept only to prove that a write had happened. If that write proves it too, it is one step less
    /// to show.
    fn prefer_writers(&mut self) {
        let (problem, kept) = (self.problem, self.best.kept.clone());
        for read in kept.iter().filter(|at| kept.len() < 10 && !problem.deed(&problem.steps[**at]).writes()) {
            let exchanged: BTreeSet<usize> = with_writers(problem, &[*read]).into_iter().chain(self.best.kept.clone()).collect();
            let rest = Excerpt { kept: exchanged.into_iter().filter(|at| at != read && *at < answered(problem)).collect(), ..self.best };
            let is_shorter = with_writers(problem, &rest.kept).len() < with_writers(problem, &self.best.kept).len();
            if is_shorter && rest.is_illegal(problem, &mut self.budget) {
                self.best = rest;
            }
        }
    }

    /// Does without these kept steps if the rest is still illegal.
    fn drop(&mut self, gone: std::ops::Range<usize>, start: Start) -> bool {
        let rest = Excerpt { kept: [&self.best.kept[..gone.start], &self.best.kept[gone.end..]].concat(), start };
        let is_illegal = rest.is_illegal(self.problem, &mut self.budget);
        if is_illegal {
            self.best = rest;
        }
        is_illegal
    }
}
