//! Linearizability against a model of your own: a state and a step function.
//!
//! Implement [`Model`], record a [`Call`] for each request of your clients, and [`check`] them.
//!
//! ```
//! use muster_checker::Verdict;
//! use muster_checker::model::{Call, Model, check};
//! use std::collections::VecDeque;
//!
//! #[derive(Debug)]
//! enum Request {
//!     Push(u32),
//!     Pop,
//! }
//!
//! struct Queue;
//!
//! impl Model for Queue {
//!     type State = VecDeque<u32>;
//!     type Input = Request;
//!     type Output = Option<u32>;
//!
//!     fn initial(&self) -> VecDeque<u32> {
//!         VecDeque::new()
//!     }
//!
//!     fn step(&self, queue: &VecDeque<u32>, input: &Request, output: Option<&Option<u32>>) -> Option<VecDeque<u32>> {
//!         let mut next = queue.clone();
//!         let expected = match input {
//!             Request::Push(item) => {
//!                 next.push_back(*item);
//!                 None
//!             }
//!             Request::Pop => next.pop_front(),
//!         };
//!         output.is_none_or(|output| *output == expected).then_some(next)
//!     }
//! }
//!
//! // Client, input, the times of the call and of its return, and the output.
//! let mut calls = vec![
//!     Call::returned(1, Request::Push(7), 0, 10, None),
//!     Call::returned(1, Request::Push(8), 20, 30, None),
//!     Call::returned(2, Request::Pop, 40, 50, Some(8)),
//! ];
//! let report = check(&Queue, &calls, Default::default())?;
//! assert_eq!(report.verdict(), Verdict::Illegal);
//! assert!(report.to_string().contains("then c has no place: Pop -> Some(8)"));
//!
//! // A pop that timed out may have taken the 7.
//! calls.push(Call::unknown(3, Request::Pop, 15));
//! assert_eq!(check(&Queue, &calls, Default::default())?.verdict(), Verdict::Linearizable);
//! # Ok::<(), muster_checker::model::CallError>(())
//! ```

mod search;
#[cfg(test)]
mod tests;

use crate::lanes::{Listing, Row, counted, printable};
use crate::report::Verdict;
use crate::rounds::{Budget, FIRST_PORTION};
use crate::search::Progress;
use search::Search;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::hash::Hash;

/// The sequential specification of an object. Its methods must be deterministic.
pub trait Model {
    /// The state between two operations. The search remembers each one that it reaches, so keep it small.
    type State: Eq + Hash + Debug;
    /// A request.
    type Input: Debug;
    /// A response.
    type Output: Debug;

    /// The state before the first operation, of each partition.
    fn initial(&self) -> Self::State;

    /// The state after `input` is applied to `state`; `None` if it cannot return `output` there.
    ///
    /// `output` is `None` if the outcome is unknown. Return the state after the operation takes effect then: the search
    /// also tries without it.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// The independent object that `input` addresses, such as its key. Each has a state of its own and is searched
    /// separately, which is exponentially faster. By default there is one.
    fn partition(&self, _input: &Self::Input) -> String {
        String::new()
    }

    /// An operation in a counterexample.
    fn describe(&self, input: &Self::Input, output: Option<&Self::Output>) -> String {
        output.map_or_else(
            || format!("{input:?}, outcome unknown"),
            |output| format!("{input:?} -> {output:?}"),
        )
    }
}

/// One request of one client. Times have any unit, and come from one clock. Calls whose times touch are concurrent.
///
/// Leave out a request that certainly had no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call<I, O> {
    /// Only displayed.
    pub client: u32,
    /// The request.
    pub input: I,
    /// When the request was sent.
    pub invoked: u64,
    /// When the response arrived, and the response; `None` if the outcome is unknown.
    pub response: Option<(u64, O)>,
}

impl<I, O> Call<I, O> {
    /// A call that took effect between `invoked` and `returned`.
    pub fn returned(client: u32, input: I, invoked: u64, returned: u64, output: O) -> Call<I, O> {
        Call {
            client,
            input,
            invoked,
            response: Some((returned, output)),
        }
    }

    /// A call without a response. It may take effect at any time after `invoked`, or never.
    pub fn unknown(client: u32, input: I, invoked: u64) -> Call<I, O> {
        Call {
            client,
            input,
            invoked,
            response: None,
        }
    }

    fn returned_at(&self) -> Option<u64> {
        self.response.as_ref().map(|(at, _)| *at)
    }

    fn output(&self) -> Option<&O> {
        self.response.as_ref().map(|(_, output)| output)
    }
}

/// A call that returns before it is invoked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("call {at}: returned {returned} must not be before invoked {invoked}")]
pub struct CallError {
    /// Its position among the calls.
    pub at: usize,
    /// When it was invoked.
    pub invoked: u64,
    /// When it returned.
    pub returned: u64,
}

/// Where every order of a partition's calls ends. It displays the end of the longest order, the state after it, and the
/// calls that do not fit there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The partition without a legal order.
    pub partition: String,
    /// The longest legal order, as positions among the calls.
    pub longest: Vec<usize>,
    /// The position of the call that had to come next, and cannot.
    pub stuck: usize,
    text: String,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The result of [`check`]. It displays the verdict with its evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The number of calls.
    pub calls: usize,
    /// How often the search called [`Model::step`] or backtracked.
    pub steps: u64,
    /// The first violation that was found.
    pub counterexample: Option<Counterexample>,
    /// The partitions on which the budget ran out.
    pub undecided: Vec<String>,
}

impl Report {
    /// Illegal on a counterexample, else [`Verdict::Unknown`] if a partition is undecided.
    pub fn verdict(&self) -> Verdict {
        match (&self.counterexample, &self.undecided[..]) {
            (Some(_), _) => Verdict::Illegal,
            (None, []) => Verdict::Linearizable,
            (None, _) => Verdict::Unknown,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}: {}, {}",
            self.verdict(),
            counted(self.calls, "call"),
            counted(self.steps as usize, "search step")
        )?;
        self.undecided
            .iter()
            .filter(|it| !it.is_empty())
            .try_for_each(|it| writeln!(f, "undecided: partition {}", printable(it)))?;
        self.counterexample
            .iter()
            .try_for_each(|example| write!(f, "{example}"))
    }
}

/// Searches for an order of the calls that `model` allows and that respects real time.
///
/// States are compared exactly, so a counterexample is certain. Partitions share the budget in turns, so that a hard
/// one does not hide a violation in another. [`Budget::room`] bounds the number of states, but not their size.
pub fn check<M: Model>(
    model: &M,
    calls: &[Call<M::Input, M::Output>],
    budget: Budget,
) -> Result<Report, CallError> {
    let mut partitions: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (at, call) in calls.iter().enumerate() {
        if let Some(returned) = call
            .returned_at()
            .filter(|returned| *returned < call.invoked)
        {
            return Err(CallError {
                at,
                invoked: call.invoked,
                returned,
            });
        }
        partitions
            .entry(model.partition(&call.input))
            .or_default()
            .push(at);
    }
    let mut going: Vec<_> = partitions
        .into_iter()
        .map(|(name, members)| (name, Search::new(model, calls, members)))
        .collect();
    let mut report = Report {
        calls: calls.len(),
        steps: 0,
        counterexample: None,
        undecided: Vec::new(),
    };
    let (mut portion, mut room) = (FIRST_PORTION, budget.room);
    while !going.is_empty() && report.steps < budget.steps {
        for (name, mut search) in std::mem::take(&mut going) {
            let allowed = portion.min(budget.steps - report.steps);
            let mut left = allowed;
            let progress = search.run(&mut left, &mut room);
            report.steps += allowed - left;
            match progress {
                Progress::Going => going.push((name, search)),
                Progress::Illegal => {
                    return Ok(Report {
                        counterexample: Some(explain(model, calls, name, &search)),
                        ..report
                    });
                }
                Progress::OutOfRoom | Progress::Linearizable => {
                    room += search.room_taken();
                    report
                        .undecided
                        .extend((progress == Progress::OutOfRoom).then_some(name));
                }
            }
        }
        portion = portion.saturating_mul(2);
    }
    report
        .undecided
        .extend(going.into_iter().map(|(name, _)| name));
    report.undecided.sort();
    Ok(report)
}

fn explain<M: Model>(
    model: &M,
    calls: &[Call<M::Input, M::Output>],
    partition: String,
    search: &Search<'_, M>,
) -> Counterexample {
    let (longest, state, open) = search.dead_end();
    let mut shown = [&longest[..], &open].concat();
    shown.sort_by_key(|at| (calls[*at].invoked, *at));
    let place = |at: &usize| {
        shown.partition_point(|other| (calls[*other].invoked, other) < (calls[*at].invoked, at))
    };
    let rows = shown.iter().map(|at| &calls[*at]).map(|call| Row {
        client: Some(call.client),
        asked: "",
        words: printable(&model.describe(&call.input, call.output())),
        invoked: call.invoked,
        returned: call.returned_at(),
        interval: None,
    });
    let order: Vec<usize> = longest.iter().map(place).collect();
    let remark = Some(format!(
        "the state after the longest legal order: {}",
        printable(&format!("{state:?}"))
    ));
    let listing = Listing {
        rows: rows.collect(),
        longest: &order,
        stuck: place(&open[0]),
        remark,
    };
    let name = if partition.is_empty() {
        String::new()
    } else {
        format!("partition {}: ", printable(&partition))
    };
    let text = format!(
        "{name}no order of the calls explains every answer\n{}",
        listing.render(|at| at.to_string())
    );
    Counterexample {
        partition,
        longest,
        stuck: open[0],
        text,
    }
}
