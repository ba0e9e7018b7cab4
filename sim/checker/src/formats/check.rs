//! The verdict on a recording: its history is checked with all that its file says, and reported in the file's words.

use super::Recording;
use super::times::Contradiction;
use crate::counterexample::Part;
use crate::history::{Action, History, Mode, Operation};
use crate::initial::INITIAL_CLIENT;
use crate::lanes::{label, printable};
use crate::report::{Report, Verdict, search};
use crate::rounds::Budget;
use crate::warning::Warning;
use crate::{stale, witness};
use std::borrow::Cow;

/// What a clause of a transaction takes in a recording, a problem and a search together.
const CLAUSE_BYTES: usize = 100;

impl Recording {
    /// Runs the index-guided check and the search. Unless it is checked strictly, a stale read only has to return a
    /// value that was written.
    ///
    /// If the times of Jepsen's entries contradict their order, the history is checked in both orders, each with the
    /// whole `budget`. It is undecided if one passes and the other fails.
    pub fn check(&self, budget: Budget) -> Report {
        let mut history = Cow::Borrowed(&self.history);
        let mut report = self.check_variant(&mut history, budget);

        report.warnings = self.source.warnings.to_vec();
        if let Some(contradiction) = self.source.times.contradiction {
            let by_lines = report.verdict();
            let by_times = (by_lines != Verdict::Unknown).then(|| {
                self.source.times.reorder(history.to_mut());
                self.check_variant(&mut history, budget).verdict()
            });
            report
                .warnings
                .push(contradiction.warning(by_lines, by_times));

            if by_times.is_some_and(|it| it != by_lines && it != Verdict::Unknown) {
                report.depends_on_order = true;
                report.broken = None;
                report.counterexample = None;
            }
        }
        report.warnings.sort_by_key(|warning| warning.line);

        self.quote_file(&mut report);
        report
    }

    /// Checks this recording's history, or a changed copy. Any further change is made in the same copy, since a long
    /// history leaves no memory for a second one.
    pub(crate) fn check_variant(&self, history: &mut Cow<'_, History>, budget: Budget) -> Report {
        let is_stale = |operation: &Operation| !operation.is_linearizable();
        if self.has_strict_stale_reads && history.operations.iter().any(is_stale) {
            let operations = history.to_mut().operations.iter_mut();
            for read in operations.filter(|it| is_stale(it)) {
                read.action = Action::Get {
                    mode: Mode::Default,
                };
            }
        }

        let operations = &history.operations;
        let memo_bytes = memo_bytes(history, matches!(history, Cow::Owned(_)), budget);

        let broken = witness::verify(history).err();
        let broken = broken.or_else(|| stale::invented(history));
        let report = search(history, &self.source.write_counts, budget, memo_bytes);

        let initial = operations.iter().filter(|it| it.client == INITIAL_CLIENT);
        Report {
            operations: report.operations - initial.count(),
            lacks_evidence: !operations.iter().any(|it| self.is_evidence(it)),
            broken,
            ..report
        }
    }

    /// Whether an operation got a successful response. Jepsen's `:fail` is none, whatever it is taken to mean.
    fn is_evidence(&self, operation: &Operation) -> bool {
        let is_assumed = self.has_assumed_refusals && operation.is_refused();
        operation.client != INITIAL_CLIENT && operation.returned().is_some() && !is_assumed
    }

    /// Gives the operations in a report the words and the times that they have in the file.
    fn quote_file(&self, report: &mut Report) {
        if let Some(broken) = &mut report.broken {
            for part in &broken.parts {
                let words = self.words_of(part.at);
                broken.says = broken.says.replacen(&part.words, &words, 1);
            }
            broken.clock = self.clock;
            broken.at = self.file_times(broken.operation).0;
            self.quote_parts(&mut broken.parts);
        }

        if let Some(example) = &mut report.counterexample {
            example.clock = self.clock;
            self.quote_parts(&mut example.parts);
        }
    }

    fn quote_parts(&self, parts: &mut [Part]) {
        let is_displaced = parts.iter().any(|part| self.is_displaced(part.at));
        for part in parts {
            part.operation = self.history.operations[part.at].clone();
            part.words = self.words_of(part.at);
            part.interval = is_displaced.then(|| self.interval_of(part.at));
        }
    }

    pub(crate) fn words_of(&self, at: usize) -> String {
        self.words.get(&at).map_or_else(
            || label(&self.history.operations[at]),
            |words| printable(words),
        )
    }
}

/// The memory for the search's memo tables. A copy of the history and its transactions take theirs from it.
fn memo_bytes(history: &History, is_copy: bool, budget: Budget) -> usize {
    let operations = &history.operations[..];
    let copied = if is_copy { size_of_val(operations) } else { 0 };
    let clauses: usize = operations.iter().map(|it| it.action.clauses().len()).sum();

    let usual = budget.memo_bytes(operations.len());
    let left = usual.saturating_sub(copied + clauses * CLAUSE_BYTES);
    left.max(usual / 4)
}

impl Contradiction {
    /// `by_times` is `None` if that order was not checked.
    fn warning(self, by_lines: Verdict, by_times: Option<Verdict>) -> Warning {
        let effect = match by_times {
            None => "",
            Some(Verdict::Unknown) => " In the order of the times, the search did not end.",
            Some(verdict) if verdict == by_lines => {
                " The order of the times gives the same verdict."
            }
            Some(Verdict::Illegal) => {
                " In that order the history passes, but by its times it fails."
            }
            Some(Verdict::Linearizable) => {
                " In that order the history fails, but by its times it passes."
            }
        };

        let text = format!(
            ":time {} is before :time {} of line {}. The order of the lines defines real time.{effect} \
             If the times come from one clock, sort the entries by :time. If the lines are in the true order, \
             remove :time.",
            self.entry.time, self.previous.time, self.previous.line
        );
        Warning {
            line: self.entry.line,
            count: self.count,
            text,
        }
    }
}
