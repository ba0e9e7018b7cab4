//! A small set of operations that cannot be linearized, and the longest legal prefix.

use crate::compile::{Need, Problem, Step};
use crate::history::{Clock, History, Operation};
use crate::rounds::Budget;
use crate::search::{Deepest, Progress, Search, Start};
use crate::seen::Exact;
use crate::shrink::{Excerpt, shrink, with_writers};
use std::sync::Arc;

/// One operation of a counterexample.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The operation as it was recorded.
    pub operation: Operation,
    /// Its position in the history.
    pub at: usize,
}

/// Operations without a legal order, minimized as far as the budget allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The key or keys that the operations touch.
    pub key: Arc<str>,
    /// Sorted by invocation time.
    pub parts: Vec<Part>,
    /// How many other writes could have happened in between without making the history legal.
    pub useless: usize,
    /// The longest legal order, as positions in `parts`.
    pub longest: Vec<usize>,
    /// The operation that had to be placed next and cannot be, as a position in `parts`.
    pub stuck: usize,
    /// The unit of the times.
    pub clock: Clock,
}

/// The counterexample in an excerpt that a search by fingerprints found illegal. `None` if an exact search does not
/// confirm it: two fingerprints collided, or the budget ran out.
pub(crate) fn explain(history: &History, problem: &Problem, found: Excerpt, budget: Budget) -> Option<Counterexample> {
    let is_confirmed = |excerpt: &Excerpt| {
        Search::<Exact>::new(problem, excerpt.steps(problem), excerpt.start, budget.room).run(&mut { budget.steps }) == Progress::Illegal
    };
    let excerpt = [shrink(problem, found.clone(), budget.steps), found].into_iter().find(is_confirmed)?;
    let steps: Vec<Step> = with_writers(problem, &excerpt.kept).into_iter().map(|at| problem.steps[at]).collect();
    let deepest = longest_order(problem, &steps, budget);
    let mut sources: Vec<usize> = steps.iter().map(|step| step.source).collect();
    sources.sort_by_key(|at| (history.operations[*at].invoked, *at));
    let place = |step: u32| sources.iter().position(|at| *at == steps[step as usize].source).expect("each step is a part");
    Some(Counterexample {
        key: problem.name(),
        useless: excerpt.steps(problem).iter().filter(|step| !sources.contains(&step.source)).count(),
        longest: deepest.placed.iter().copied().map(place).collect(),
        stuck: place(deepest.stuck),
        parts: sources.iter().map(|at| Part { operation: history.operations[*at].clone(), at: *at }).collect(),
        clock: Clock::Time,
    })
}

/// The longest legal order of these steps alone. Prefers an unknown initial state if that already makes them illegal.
fn longest_order(problem: &Problem, steps: &[Step], budget: Budget) -> Deepest {
    let ends = [Start::Unknown, Start::Empty].into_iter().filter_map(|start| {
        let mut search = Search::<Exact>::new(problem, steps.to_vec(), start, budget.room).explaining();
        (search.run(&mut (budget.steps / 10)) != Progress::Linearizable).then(|| search.deepest().cloned())?
    });
    let last = steps.iter().rposition(|step| step.need == Need::Required).unwrap_or(0) as u32;
    { ends }.next().unwrap_or(Deepest { placed: Vec::new(), stuck: last })
}

/// A text timeline with one lane per client.
impl std::fmt::Display for Counterexample {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&crate::lanes::render(self))
    }
}
