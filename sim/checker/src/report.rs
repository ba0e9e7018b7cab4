//! Combines both checks into one verdict.

use crate::compile::{is_judged, problems};
use crate::counterexample::{Counterexample, explain};
use crate::history::History;
use crate::lanes::{counted, printable};
use crate::rounds::{Budget, CONFIGURATION_BYTES, search_fairly};
use crate::warning::Warning;
use crate::witness::{self, Broken, Log};
use std::fmt;
use std::sync::Arc;

/// The result of checking a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Every key has a legal order, and the indexes agree with it.
    Linearizable,
    /// There is a counterexample.
    Illegal,
    /// Undecided: the budget ran out before the search ended, no operation succeeded, or the order of a file's lines
    /// and that of its times give different verdicts.
    Unknown,
}

impl Verdict {
    /// The word that all commands use for it: `passed`, `FAILED` or `undecided`.
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Linearizable => "passed",
            Verdict::Illegal => "FAILED",
            Verdict::Unknown => "undecided",
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Linearizable => "linearizable",
            Verdict::Illegal => "NOT linearizable",
            Verdict::Unknown => "unknown: the budget was spent",
        })
    }
}

/// The verdict on one history, with its evidence.
#[derive(Debug, Clone)]
pub struct Report {
    /// How many operations were checked: all but failed requests, unanswered reads and stale reads.
    pub operations: usize,
    /// The number of distinct keys.
    pub keys: usize,
    /// Search steps taken.
    pub steps: u64,
    /// The violation that the index-guided check found.
    pub broken: Option<Broken>,
    /// The counterexample that the search found.
    pub counterexample: Option<Counterexample>,
    /// Keys on which the budget ran out.
    pub undecided: Vec<Arc<str>>,
    /// Whether a recording has no successful operation. Any system could have produced it.
    pub lacks_evidence: bool,
    /// Whether a recording passes in the order of its lines and fails in that of its times, or the reverse.
    #[doc(hidden)]
    pub depends_on_order: bool,
    /// What a recording's file has that was not checked, or that contradicts the rest.
    #[doc(hidden)]
    pub warnings: Vec<Warning>,
}

/// Runs both checks. The index-guided one verifies the order of `log` if given, and otherwise the order that readers
/// observed.
pub fn check(history: &History, log: Option<&Log>, budget: Budget) -> Report {
    let broken = match log {
        Some(log) => witness::verify_with(history, log),
        None => witness::verify(history),
    };
    Report {
        broken: broken.err(),
        ..check_apart_from_indexes(history, budget)
    }
}

/// Runs only the search. Use it after a restore, when indexes no longer imply an order.
pub fn check_apart_from_indexes(history: &History, budget: Budget) -> Report {
    search(history, &[], budget, usize::MAX)
}

/// Runs the search with memo tables of at most `memo_bytes`.
pub(crate) fn search(
    history: &History,
    write_counts: &[Option<u64>],
    budget: Budget,
    memo_bytes: usize,
) -> Report {
    let problems = problems(history, write_counts);
    let outcomes = search_fairly(&problems, budget, memo_bytes);

    // An exact search cannot forget, and gets less room instead.
    let budget = Budget {
        room: budget.room.min(memo_bytes / CONFIGURATION_BYTES),
        ..budget
    };
    let mut undecided = outcomes.undecided;
    let counterexample = outcomes.illegal.and_then(|(at, excerpt)| {
        let explained = explain(history, &problems[at], excerpt, budget);
        undecided.extend(explained.is_none().then_some(at));
        explained
    });
    Report {
        operations: history
            .operations
            .iter()
            .filter(|operation| is_judged(operation))
            .count(),
        keys: problems.iter().map(|problem| problem.keys.len()).sum(),
        steps: outcomes.spent,
        broken: None,
        counterexample,
        undecided: undecided
            .into_iter()
            .map(|at| problems[at].name())
            .collect(),
        lacks_evidence: false,
        depends_on_order: false,
        warnings: Vec::new(),
    }
}

impl Report {
    /// The verdict: illegal on any counterexample, else unknown on any undecided key or without clear evidence.
    pub fn verdict(&self) -> Verdict {
        if self.counterexample.is_some() || self.broken.is_some() {
            Verdict::Illegal
        } else if self.undecided.is_empty() && !self.lacks_evidence && !self.depends_on_order {
            Verdict::Linearizable
        } else {
            Verdict::Unknown
        }
    }

    /// The exit code for the verdict: 0, 1 for illegal, 6 for unknown.
    pub fn exit_code(&self) -> u8 {
        match self.verdict() {
            Verdict::Linearizable => 0,
            Verdict::Illegal => 1,
            Verdict::Unknown => 6,
        }
    }

    /// The verdict in a sentence.
    pub fn in_plain_words(&self) -> &'static str {
        match self.verdict() {
            Verdict::Linearizable => {
                "Passed: one order of the operations explains every answer, as if there were a single copy."
            }
            Verdict::Illegal => {
                "Failed: clients got answers that a single copy of the data could not have given."
            }
            Verdict::Unknown if self.lacks_evidence => {
                "Undecided: no operation succeeded, so the history shows nothing."
            }
            Verdict::Unknown if self.depends_on_order => {
                "Undecided: the order of the lines and the order of the times give different verdicts."
            }
            Verdict::Unknown => "Undecided: nothing wrong was found, but the search did not end.",
        }
    }

    /// The position in the history of the operation that exposes the violation.
    pub fn culprit(&self) -> Option<usize> {
        let stuck = self
            .counterexample
            .as_ref()
            .map(|example| example.parts[example.stuck].at);
        stuck.or(self.broken.as_ref().map(|broken| broken.operation))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict() {
            Verdict::Unknown if self.lacks_evidence || self.depends_on_order => {
                "unknown".to_owned()
            }
            verdict => verdict.to_string(),
        };
        let (operations, keys) = (
            counted(self.operations, "operation"),
            counted(self.keys, "key"),
        );
        writeln!(
            f,
            "{verdict}: {operations} on {keys}, {}",
            counted(self.steps as usize, "search step")
        )?;
        writeln!(f, "{}", self.in_plain_words())?;
        if let Some(broken) = &self.broken {
            write!(f, "{broken}\n{}", broken.listing())?;
        }
        for key in &self.undecided {
            writeln!(f, "undecided: key {}", printable(key))?;
        }
        if let Some(counterexample) = &self.counterexample {
            counterexample.fmt(f)?;
        }
        for warning in &self.warnings {
            writeln!(f, "warning: {warning}")?;
        }
        Ok(())
    }
}
