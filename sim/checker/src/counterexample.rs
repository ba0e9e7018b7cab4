//! A small set of operations that cannot be linearized, and the longest legal prefix.

use crate::compile::{Need, Problem, Step};
use crate::history::{Clock, History, Operation};
use crate::initial::INITIAL_CLIENT;
use crate::lanes::{Listing, Row, label, moment, printable};
use crate::rounds::Budget;
use crate::search::{Deepest, Progress, Search, Start};
use crate::seen::Exact;
use crate::shrink::{Excerpt, shrink, with_writers};
use std::collections::BTreeSet;
use std::sync::Arc;

/// One operation of a counterexample.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The operation as it was recorded.
    pub operation: Operation,
    /// Its position in the history.
    pub at: usize,
    /// The operation and its response, in the words of the file that it was read from.
    pub words: String,
    /// Its times in that file, if those of `operation` had to be moved to give the order.
    #[doc(hidden)]
    pub interval: Option<String>,
}

impl Part {
    pub(crate) fn of(history: &History, at: usize) -> Part {
        Part {
            operation: history.operations[at].clone(),
            at,
            words: label(&history.operations[at]),
            interval: None,
        }
    }

    pub(crate) fn row(&self) -> Row<'_> {
        let Part {
            operation, words, ..
        } = self;
        let client = Some(operation.client).filter(|client| *client != INITIAL_CLIENT);
        Row {
            client,
            asked: &operation.asked,
            words: words.clone(),
            invoked: operation.invoked,
            returned: operation.returned(),
            interval: self.interval.as_deref(),
        }
    }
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
pub(crate) fn explain(
    history: &History,
    problem: &Problem,
    found: Excerpt,
    budget: Budget,
) -> Option<Counterexample> {
    let is_confirmed = |excerpt: &Excerpt| {
        Search::<Exact>::new(problem, excerpt.steps(problem), excerpt.start, budget.room)
            .run(&mut { budget.steps })
            == Progress::Illegal
    };
    let excerpt = [shrink(problem, found.clone(), budget.steps), found]
        .into_iter()
        .find(is_confirmed)?;
    let mut steps: Vec<Step> = with_writers(problem, &excerpt.kept)
        .into_iter()
        .map(|at| problem.steps[at])
        .collect();
    let mut sources: BTreeSet<usize> = steps.iter().map(|step| step.source).collect();
    let starts = [Start::Unknown, Start::Empty];
    let mut deepest = starts
        .into_iter()
        .find_map(|start| longest_order(problem, &steps, start, budget));
    // The kept steps alone may fail too early: a mutex's acquires do without the releases between them. Then the
    // optional writes that the longest order uses are shown as well.
    let last = excerpt.kept.last().map(|at| problem.steps[*at].returned);
    if deepest.as_ref().map(|it| steps[it.stuck as usize].returned) < last {
        let relaxed = excerpt.steps(problem);
        if let Some(further) = longest_order(problem, &relaxed, excerpt.start, budget) {
            let stuck = excerpt
                .kept
                .iter()
                .copied()
                .filter(|at| problem.steps[*at] == relaxed[further.stuck as usize]);
            let shown = with_writers(problem, &Vec::from_iter(stuck))
                .into_iter()
                .chain(excerpt.kept.iter().copied());
            let placed = further.placed.iter().map(|at| relaxed[*at as usize]);
            sources = shown
                .map(|at| problem.steps[at])
                .chain(placed)
                .map(|step| step.source)
                .collect();
            (steps, deepest) = (relaxed, Some(further));
        }
    }
    let stuck = steps
        .iter()
        .rposition(|step| step.need == Need::Required)
        .unwrap_or(0) as u32;
    let deepest = deepest.unwrap_or(Deepest {
        placed: Vec::new(),
        stuck,
    });
    let mut parts: Vec<Part> = sources.iter().map(|at| Part::of(history, *at)).collect();
    parts.sort_by_key(|part| (part.operation.invoked, part.at));
    let place = |step: u32| {
        let at = steps[step as usize].source;
        parts.partition_point(|part| {
            (part.operation.invoked, part.at) < (history.operations[at].invoked, at)
        })
    };
    Some(Counterexample {
        key: problem.name(),
        useless: excerpt
            .steps(problem)
            .iter()
            .filter(|step| !sources.contains(&step.source))
            .count(),
        longest: deepest.placed.iter().copied().map(place).collect(),
        stuck: place(deepest.stuck),
        parts,
        clock: Clock::Time,
    })
}

/// The longest legal order of these steps; `None` if all have one.
fn longest_order(
    problem: &Problem,
    steps: &[Step],
    start: Start,
    budget: Budget,
) -> Option<Deepest> {
    let mut search = Search::<Exact>::new(problem, steps.to_vec(), start, budget.room).explaining();
    (search.run(&mut (budget.steps / 10)) != Progress::Linearizable)
        .then(|| search.deepest().cloned())?
}

/// A text timeline with one lane per client.
impl std::fmt::Display for Counterexample {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (count, key) = (self.parts.len(), printable(&self.key));
        match count {
            1 => writeln!(
                f,
                "key {key}: no order explains the answer of this operation"
            )?,
            _ => writeln!(
                f,
                "key {key}: no order of these {count} operations explains every answer"
            )?,
        }
        let remark = (self.useless > 0).then(|| {
            format!(
                "other writes that could come in between do not help ({})",
                self.useless
            )
        });
        let listing = Listing {
            rows: self.parts.iter().map(Part::row).collect(),
            longest: &self.longest,
            stuck: self.stuck,
            remark,
        };
        f.write_str(&listing.render(|at| moment(at, self.clock)))
    }
}
