//! `check` and `check history`: check recorded histories.

use super::{Args, Exit, Failure, json_of, terminal};
use crate::checker::page::Page;
use crate::checker::rounds::Budget;
use crate::checker::{FailedCas, Recording, Verdict};
use serde_json::json;
use std::path::Path;

/// Checks each file. The worst verdict sets the exit code, and the first file with it gets the HTML page.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    if args.words.is_empty() {
        return Err("which file?".into());
    }
    let failed_cas = if args.one_of("failed-cas", &["refused", "ignored"])? == "refused" { FailedCas::Refused } else { FailedCas::Ignored };
    let mut check = HistoryChecker::new(args)?;
    for name in &args.words {
        check.check(name, &Recording::load(Path::new(name), failed_cas).map_err(|e| Failure::File(e.to_string()))?)?;
    }
    Ok(check.ending())
}

/// Checks histories and prints verdicts as the flags say.
pub struct HistoryChecker<'a> {
    json: bool,
    html: Option<&'a str>,
    budget: Option<Budget>,
    worst: Option<Verdict>,
}

impl<'a> HistoryChecker<'a> {
    /// Configured by `--format`, `--html` and `--budget`.
    pub fn new(args: &'a Args) -> Result<HistoryChecker<'a>, String> {
        Ok(HistoryChecker { json: json_of(args)?, html: page_path(args)?, budget: args.number("budget")?.map(Budget::of), worst: None })
    }

    /// Checks the recording in the file `name`, and prints the verdict.
    pub fn check(&mut self, name: &str, recording: &Recording) -> Result<(), Failure> {
        let budget = self.budget.unwrap_or(Budget::for_recording(recording.history.operations.len()));
        terminal::progress(&[format!("checking {} operations of {name}", recording.history.operations.len())]);
        let report = recording.check(budget);
        let (verdict, mut text) = (report.verdict(), report.to_string());
        let shown = || report.counterexample.iter().flat_map(|example| &example.parts);
        if verdict == Verdict::Unknown {
            text += &format!("Try --budget {}, or record fewer clients for each key.\n", budget.steps.saturating_mul(4));
        } else if recording.has_assumed_refusals && shown().any(|part| part.operation.is_refused()) {
            text += "A :fail of a :cas counts as a failed comparison. If it may mean other failures too, give --failed-cas ignored.\n";
        }
        terminal::print(match self.json {
            false => format!("{name}: {text}"),
            true => json!({
                "file": name, "verdict": word(verdict), "operations": report.operations, "keys": report.keys, "steps": report.steps,
                "counterexample": shown().map(|part| part.at).collect::<Vec<_>>(), "text": text,
            })
            .to_string(),
        });
        let is_worse = self.worst.is_none_or(|worst| worst != verdict && worst != Verdict::Illegal && verdict != Verdict::Linearizable);
        if is_worse {
            self.worst = Some(verdict);
            self.html.map_or(Ok(()), |path| write_page(path, &Page::of(name, recording, &report)))?;
        }
        Ok(())
    }

    /// The worst verdict so far.
    pub fn ending(&self) -> Exit {
        match self.worst {
            Some(Verdict::Illegal) => Exit::Violation,
            Some(Verdict::Unknown) => Exit::Undecided,
            Some(Verdict::Linearizable) | None => Exit::Success,
        }
    }
}

/// The path of `--html`, validated before any work: it must be writable and not an input.
pub fn page_path(args: &Args) -> Result<Option<&str>, String> {
    let Some(path) = args.text("html") else { return Ok(None) };
    let real = |path: &str| std::fs::canonicalize(path).or_else(|_| std::path::absolute(path)).unwrap_or_default();
    if args.words.iter().map(String::as_str).chain(args.text("history")).any(|other| real(other) == real(path)) {
        return Err(format!("--html {path} would overwrite what it is made from; name another file"));
    }
    let is_in_folder = real(path).parent().is_some_and(Path::is_dir) && !real(path).is_dir();
    if is_in_folder { Ok(Some(path)) } else { Err(format!("--html {path} must be a file in an existing directory")) }
}

/// Writes the file of `--html`.
pub fn write_page(path: &str, page: &Page) -> Result<(), Failure> {
    std::fs::write(path, page.html()).map_err(|e| Failure::File(format!("--html {path}: {e}")))
}

fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Linearizable => "linearizable",
        Verdict::Illegal => "illegal",
        Verdict::Unknown => "unknown",
    }
}
