//! `check` and `check history`: check recorded histories.

use super::choice::JsonFlag;
use super::tally::under_faults;
use super::values::one_of;
use super::{Exit, Failure, terminal};
use clap::{ArgAction, Args};
use muster_checker::page::Page;
use muster_checker::rounds::Budget;
use muster_checker::{FailedCas, InitialValues, Recording, Report, Staleness, Verdict, counted};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::{IsTerminal, stdin};
use std::path::Path;

/// The name of standard input.
const STDIN: &str = "-";

#[derive(Args)]
pub(super) struct HistoryFlags {
    /// JSON lines, or Jepsen's EDN, JSON, log or store directory. `-` is standard input.
    #[arg(value_name = "FILE")]
    files: Vec<String>,
    /// refused: Jepsen's :fail of a :cas means that the comparison failed.
    #[arg(long, value_name = "MEANING", default_value = "ignored")]
    #[arg(value_parser = one_of([("ignored", FailedCas::Ignored), ("refused", FailedCas::Refused)]))]
    failed_cas: FailedCas,
    /// The value that all keys, or one, begin with. May be repeated. Default: none.
    #[arg(long, value_name = "[KEY=]VALUE", allow_hyphen_values = true)]
    initial: Vec<String>,
    #[command(flatten)]
    checker: CheckerFlags,
}

/// How a history is checked, and how its verdict is shown.
#[derive(Args)]
pub(super) struct CheckerFlags {
    /// strict: stale reads must be linearizable too.
    #[arg(long = "stale-reads", value_name = "RULE", default_value = "allowed", action = ArgAction::Set)]
    #[arg(value_parser = one_of([("allowed", false), ("strict", true)]))]
    has_strict_stale_reads: bool,
    /// Step limit of the linearizability search. Default: about 250000000.
    #[arg(long, value_name = "STEPS")]
    budget: Option<u64>,
    /// Write an HTML timeline that marks the violation.
    #[arg(long, value_name = "FILE")]
    html: Option<String>,
    #[command(flatten)]
    format: JsonFlag,
}

/// Checks each file. The worst verdict sets the exit code, and the first file with it gets the HTML page. A file that
/// cannot be read is an error, but the others are still checked.
pub(super) fn run(flags: &HistoryFlags) -> Result<Exit, Failure> {
    let mut names = Vec::from_iter(flags.files.iter().map(String::as_str));
    if names.is_empty() {
        if stdin().is_terminal() {
            return Err("which file?".into());
        }
        names.push(STDIN);
    }

    let failed_cas = flags.failed_cas;
    let initial = initial_of(&flags.initial)?;
    let mut check = HistoryChecker::new(&flags.checker, &flags.files)?;
    let mut are_all_read = true;
    for name in names {
        let (name, loaded) = match name {
            STDIN => (
                "standard input",
                Recording::read(stdin(), Path::new("standard input"), failed_cas),
            ),
            _ => (name, Recording::load(Path::new(name), failed_cas)),
        };
        let loaded = loaded.map_err(|e| e.to_string()).and_then(|mut recording| {
            initial
                .iter()
                .try_for_each(|initial| recording.start_with(initial))
                .map_err(|e| format!("{name}: --initial: {e}"))?;
            Ok(recording)
        });
        match loaded {
            Ok(recording) => {
                check.check(name, recording, None, |recording, report, budget| match report.verdict() {
                    Verdict::Illegal => assumptions(recording, report, initial.is_none().then_some(budget)),
                    _ if failed_cas == FailedCas::Refused || recording.failed_cas_count == 0 => String::new(),
                    _ => format!(
                        "{} ended in :fail and did not happen. If that always means a failed comparison, --failed-cas refused checks it too.\n",
                        counted(recording.failed_cas_count, ":cas operation")
                    ),
                })?;
            }
            Err(reason) => {
                terminal::complain(reason);
                are_all_read = false;
            }
        }
    }
    Ok(if are_all_read {
        check.ending()
    } else {
        Exit::Usage
    })
}

/// The values of `--initial`, each `VALUE` or `KEY=VALUE`.
fn initial_of(values: &[String]) -> Result<Option<InitialValues>, String> {
    let mut initial = InitialValues::default();
    for given in values {
        let earlier = match given
            .split_once('=')
            .filter(|(key, _)| key.matches('"').count() % 2 == 0)
        {
            Some((key, value)) => initial.keys.insert(key.to_owned(), value.to_owned()),
            None => initial.default.replace(given.to_owned()),
        };
        if let Some(earlier) = earlier {
            return Err(format!(
                "--initial {given:?} must not replace {earlier:?}; a key begins with one value"
            ));
        }
    }
    Ok((!values.is_empty()).then_some(initial))
}

/// Remarks on the assumptions that a violation rests on. With a `budget`, it looks for initial values.
fn assumptions(recording: &Recording, report: &Report, budget: Option<Budget>) -> String {
    let mut text = String::new();
    if recording.has_assumed_refusals
        && report
            .counterexample
            .iter()
            .flat_map(|it| &it.parts)
            .any(|part| part.operation.is_refused())
    {
        text += "A :fail of a :cas counts as a failed comparison. If it may mean other failures too, give --failed-cas ignored.\n";
    }
    if let Some(InitialValues { default, keys }) =
        budget.and_then(|budget| recording.missing_initial_values(budget))
    {
        let is_plain = |text: &str| {
            text.chars()
                .all(|c| c.is_ascii_alphanumeric() || "=:/._-".contains(c))
        };
        let quoted = |text: String| {
            if is_plain(&text) {
                text
            } else {
                format!(
                    "'{}'",
                    text.replace('\'', "'\\''").replace(char::is_control, "?")
                )
            }
        };
        let values = default
            .into_iter()
            .chain(keys.iter().map(|(key, value)| format!("{key}={value}")));
        let flags: String = values
            .map(|value| format!(" --initial {}", quoted(value)))
            .collect();
        text += &format!(
            "This assumes that keys begin without a value. The history is linearizable with{flags}\n"
        );
    }
    text
}

/// Why a check cannot pass, even if its history is linearizable.
#[derive(Debug)]
pub struct Objection {
    /// Not `Linearizable`.
    pub verdict: Verdict,
    pub reason: String,
}

/// Checks histories and prints verdicts as the flags say.
pub struct HistoryChecker<'a> {
    json: bool,
    html: Option<&'a str>,
    budget: Option<Budget>,
    has_strict_stale_reads: bool,
    worst: Option<Verdict>,
    /// The caller's own fields of a verdict in JSON.
    pub more_fields: Map<String, Value>,
}

impl<'a> HistoryChecker<'a> {
    /// `inputs` are the files of the histories, which the page must not replace.
    pub(super) fn new(
        flags: &'a CheckerFlags,
        inputs: &[String],
    ) -> Result<HistoryChecker<'a>, String> {
        Ok(HistoryChecker {
            json: flags.format.is_json,
            html: page_path(flags.html.as_deref(), inputs)?,
            budget: flags.budget.map(Budget::of),
            has_strict_stale_reads: flags.has_strict_stale_reads,
            worst: None,
            more_fields: Map::new(),
        })
    }

    /// Checks the recording in the file `name`, and prints the verdict and the caller's `remarks` on it.
    pub fn check(
        &mut self,
        name: &str,
        mut recording: Recording,
        objection: Option<Objection>,
        remarks: impl Fn(&Recording, &Report, Budget) -> String,
    ) -> Result<(), Failure> {
        recording.has_strict_stale_reads = self.has_strict_stale_reads;
        let budget = self
            .budget
            .unwrap_or(Budget::for_recording(recording.history.operations.len()));
        terminal::progress(&[format!(
            "checking {} of {name}",
            counted(recording.history.operations.len(), "operation")
        )]);
        let (report, staleness) = (recording.check(budget), Staleness::of(&recording.history));
        let (verdict, mut text) = overall(&report, objection);
        if verdict == Verdict::Linearizable {
            text += &format!("The history was recorded {}.\n", faults_of(&recording));
        }
        if report.verdict() == Verdict::Unknown && !report.undecided.is_empty() {
            text += &format!(
                "Try --budget {}, or record fewer clients for each key.\n",
                budget.steps.saturating_mul(4)
            );
        }
        if staleness.reads > 0 {
            let is_allowed = !self.has_strict_stale_reads && !staleness.outdated.is_empty();
            text += &format!(
                "{staleness}{}\n",
                if is_allowed {
                    " That is allowed, unless you give --stale-reads strict."
                } else {
                    ""
                }
            );
        }
        text += &remarks(&recording, &report, budget);
        let [median, p99, max] =
            [50, 99, 100].map(|percent| staleness.percentile(percent) as f64 / 1e9);
        let warnings = Vec::from_iter(report.warnings.iter().map(
            |warning| json!({"line": warning.line, "count": warning.count, "text": warning.text}),
        ));
        if self.json {
            let mut object = json!({
                "file": name, "verdict": word(report.verdict()), "result": verdict.word().to_lowercase(),
                "operations": report.operations, "keys": report.keys, "steps": report.steps,
                "counterexample": report.counterexample.iter().flat_map(|it| &it.parts).map(|part| part.at).collect::<Vec<_>>(),
                "stale_reads": {"answered": staleness.reads, "out_of_date": staleness.outdated.len(), "median": median, "p99": p99, "max": max},
                "warnings": warnings,
                "text": text,
            });
            for (field, value) in &self.more_fields {
                object[field] = value.clone();
            }
            terminal::print(object);
        } else {
            terminal::print(format!("{name}: {text}"));
        }

        let is_worse = self.worst.is_none_or(|worst| {
            worst != verdict && worst != Verdict::Illegal && verdict != Verdict::Linearizable
        });
        if is_worse {
            self.worst = Some(verdict);
            self.html.map_or(Ok(()), |path| {
                write_page(
                    path,
                    &Page {
                        title: format!("{name}: {}", verdict.word()),
                        text,
                        ..Page::of(name, &recording, &report)
                    },
                )
            })?;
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

/// The verdict on a history and its cluster together, and its text.
fn overall(report: &Report, objection: Option<Objection>) -> (Verdict, String) {
    let text = report.to_string();
    let Some(Objection { verdict, reason }) = objection else {
        return (report.verdict(), text);
    };
    if report.verdict() == Verdict::Illegal {
        return (Verdict::Illegal, format!("{text}Also, {reason}\n"));
    }

    let word = if verdict == Verdict::Illegal {
        "Failed"
    } else {
        "Undecided"
    };
    (
        verdict,
        text.replacen(
            report.in_plain_words(),
            &format!("{word}: {}", reason.trim_end()),
            1,
        ),
    )
}

fn faults_of(recording: &Recording) -> String {
    let mut kinds = BTreeMap::new();
    for span in &recording.faults {
        let word = span.fault.split(' ').next().unwrap_or_default();
        *kinds.entry(word).or_default() += 1;
    }

    if kinds.is_empty() {
        return "without any fault that it names".to_owned();
    }
    under_faults(&kinds).replace(char::is_control, "?")
}

/// The path of `--html`, validated before any work: it must be writable and not an input.
pub fn page_path<'a>(html: Option<&'a str>, inputs: &[String]) -> Result<Option<&'a str>, String> {
    let Some(path) = html else {
        return Ok(None);
    };
    let real = |path: &str| {
        std::fs::canonicalize(path)
            .or_else(|_| std::path::absolute(path))
            .unwrap_or_default()
    };
    if inputs.iter().any(|other| real(other) == real(path)) {
        return Err(format!(
            "--html {path} would overwrite what it is made from; name another file"
        ));
    }
    let is_in_folder = real(path).parent().is_some_and(Path::is_dir) && !real(path).is_dir();
    if is_in_folder {
        Ok(Some(path))
    } else {
        Err(format!(
            "--html {path} must be a file in an existing directory"
        ))
    }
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
