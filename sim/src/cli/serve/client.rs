//! `check client`: runs a program under each hazard in a cluster of its own, and prints a row for each.

use super::batch::{MAX_AT_ONCE, run_all};
use super::flags::{ClusterFlags, ProgramFlags, spec_of};
use super::judged::{JudgedSeed, RunOrder, printable};
use super::{JunitCase, junit_suite, reruns};
use crate::cli::choice::{MAX_JOBS, VerdictFormat};
use crate::cli::given::GivenLine;
use crate::cli::values::{fault_among, number_in};
use crate::cli::{Exit, Failure, terminal};
use crate::tools::serve::{
    FaultSource, HAZARDS, HazardOutcome, ServeEvent, ServeSpec, ServeVerdict,
};
use clap::Args;
use muster_checker::counted;
use muster_runtime::tokio::sys::require_linux;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A check that takes longer says so.
const USUAL_SECONDS: u64 = 180;
/// The name of the only row if a file has the faults.
const FILE_ROW: &str = "file";

// A program needs no specification: every note fails, and exiting is a way to stop leading.
#[derive(Args)]
#[command(mut_arg("fail_on", |it| it.default_value("all")))]
#[command(mut_arg("restart", |it| it.default_value("after-lock-loss")))]
#[command(mut_arg("command", |it| it.required(true)))]
pub(in crate::cli) struct ClientFlags {
    /// Run only these rows of the verdict (a,b). Default: all.
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        conflicts_with = "file"
    )]
    #[arg(value_parser = fault_among(HAZARDS.iter().map(|it| it.name), |name| name))]
    hazards: Vec<&'static str>,
    #[command(flatten)]
    program: ProgramFlags,
    /// The seed of the clusters.
    #[arg(long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// The most clusters at once. Use 1 if the program has fixed ports.
    #[arg(long, value_name = "N", default_value_t = MAX_AT_ONCE)]
    #[arg(value_parser = number_in::<usize>(1..=MAX_JOBS as u64))]
    jobs: usize,
}

/// The verdict on one hazard.
struct HazardRow {
    name: &'static str,
    outcome: HazardOutcome,
    /// Why the program has not survived.
    reason: String,
    /// `None` if it never started.
    judged: Option<JudgedSeed>,
}

/// Runs the hazards, or one file, and prints the verdict.
pub(in crate::cli) fn run(flags: &ClientFlags, given: &GivenLine) -> Result<Exit, Failure> {
    require_linux("'check client'").map_err(|error| error.to_string())?;

    let ClientFlags { seed, jobs, .. } = *flags;
    let format = flags.program.format;
    let reruns = flags.program.reruns();
    let out = flags.program.out()?;
    let spec = client_spec(&flags.program)?;
    let sources = sources_of(flags);

    terminal::catch_interrupt();
    let elapsed = terminal::stopwatch();
    let judge = |number: usize| {
        let (name, faults) = sources[number].clone();
        let again = match faults {
            FaultSource::File => format!("check client{}", given.without(&["format"])),
            _ => format!(
                "check client --hazards {name}{}",
                given.without(&["format", "hazards"])
            ),
        };

        let spec = Arc::new(ServeSpec {
            faults,
            ..spec.clone()
        });
        let mut judged = RunOrder {
            given,
            spec,
            seed,
            name: name.to_owned(),
            out: &out,
            again,
        }
        .judge()?;
        judged.run.page = None;
        Ok(judged)
    };
    let runs = run_all(sources.len(), jobs, judge, |it| it.run.has_lagged)?;

    let rows = Vec::from_iter(
        sources
            .iter()
            .zip(runs)
            .map(|(source, judged)| HazardRow::new(source, judged)),
    );
    let verdict = ClientVerdict {
        rows,
        seconds: elapsed().as_secs_f64(),
    };
    verdict.write_files(&out)?;
    terminal::print(match format {
        VerdictFormat::Json => verdict.json().to_string(),
        VerdictFormat::Junit => verdict.junit(),
        _ => verdict.text(&out, reruns.is_some()),
    });

    if let Some(reruns) = reruns {
        for (judged, _) in verdict.distinct_failures() {
            reruns::shrink(&spec, judged, reruns, jobs, &out)?.print(format);
        }
    }
    Ok(verdict.exit())
}

fn client_spec(flags: &ProgramFlags) -> Result<ServeSpec, Failure> {
    let mut spec = spec_of(flags, &ClusterFlags::default())?;
    spec.stops_at_failure = true;

    let announced = AtomicU64::new(USUAL_SECONDS / 60);
    spec.announce = Arc::new(move |event| {
        if let ServeEvent::Forecast { seconds } = event
            && let minutes = seconds.div_ceil(60)
            && announced.fetch_max(minutes, Ordering::Relaxed) < minutes
        {
            terminal::complain(format!(
                "To outlast this program's sessions and recovery, a run takes up to {minutes} min."
            ));
        }
    });
    Ok(spec)
}

/// The name and the faults of each row.
fn sources_of(flags: &ClientFlags) -> Vec<(&'static str, FaultSource)> {
    if flags.program.file.is_some() {
        return vec![(FILE_ROW, FaultSource::File)];
    }

    HAZARDS
        .iter()
        .filter(|it| flags.hazards.is_empty() || flags.hazards.contains(&it.name))
        .map(|it| (it.name, FaultSource::Hazard(it)))
        .collect()
}

impl HazardRow {
    fn new((name, faults): &(&'static str, FaultSource), judged: Option<JudgedSeed>) -> HazardRow {
        let hazard = match faults {
            FaultSource::Hazard(hazard) => hazard,
            // Like the first hazard, a file expects nothing of its faults.
            FaultSource::File | FaultSource::Seed(_) => &HAZARDS[0],
        };
        let (outcome, reason) = match &judged {
            Some(judged) => hazard.outcome(&judged.run),
            None => (HazardOutcome::NotExercised, "interrupted".to_owned()),
        };
        HazardRow {
            name,
            outcome,
            reason,
            judged,
        }
    }

    fn is_decided(&self) -> bool {
        let verdict = self.judged.as_ref().map(|it| it.run.verdict);
        matches!(verdict, Some(ServeVerdict::Passed | ServeVerdict::Failed))
    }

    fn word(&self) -> &'static str {
        match self.outcome {
            HazardOutcome::Survived => "survived",
            HazardOutcome::Failed => "FAILED",
            HazardOutcome::NotExercised => "not exercised",
        }
    }

    /// The reason, and for a row that has not failed the caveats and the notes.
    fn remarks(&self) -> String {
        let mut remarks = Vec::from_iter((!self.reason.is_empty()).then(|| self.reason.clone()));

        if let Some(judged) = self
            .judged
            .as_ref()
            .filter(|_| self.outcome != HazardOutcome::Failed)
        {
            remarks.extend(
                judged
                    .run
                    .caveats
                    .iter()
                    .map(|it| format!("ambiguous: {it}")),
            );
            remarks.extend(
                judged
                    .run
                    .notes
                    .iter()
                    .map(|it| format!("note {} by {}", it.code.code(), it.client)),
            );
        }
        printable(&remarks.join("; "))
    }
}

struct ClientVerdict {
    rows: Vec<HazardRow>,
    seconds: f64,
}

impl ClientVerdict {
    fn count(&self, outcome: HazardOutcome) -> usize {
        self.rows
            .iter()
            .filter(|row| row.outcome == outcome)
            .count()
    }

    /// Surviving only the run without a fault shows too little, unless it was the only one.
    fn exit(&self) -> Exit {
        let is_evidence = |row: &HazardRow| {
            row.outcome == HazardOutcome::Survived
                && (row.name != HAZARDS[0].name || self.rows.len() == 1)
        };

        if self.count(HazardOutcome::Failed) > 0 {
            Exit::Violation
        } else if self.rows.iter().all(HazardRow::is_decided) && self.rows.iter().any(is_evidence) {
            Exit::Success
        } else {
            Exit::Undecided
        }
    }

    fn word(&self) -> &'static str {
        match self.exit() {
            Exit::Success => "passed",
            Exit::Violation => "failed",
            _ => "undecided",
        }
    }

    /// The first run with each kind of failure, and the names of all rows that have it.
    fn distinct_failures(&self) -> Vec<(&JudgedSeed, Vec<&'static str>)> {
        let mut distinct: Vec<(&JudgedSeed, Vec<&str>)> = Vec::new();

        for row in self
            .rows
            .iter()
            .filter(|row| row.outcome == HazardOutcome::Failed)
        {
            let judged = row.judged.as_ref().expect("it has run");
            match distinct
                .iter_mut()
                .find(|(it, _)| it.run.failure == judged.run.failure)
            {
                Some((_, names)) => names.push(row.name),
                None => distinct.push((judged, vec![row.name])),
            }
        }
        distinct
    }

    /// What the runs that have ended with a verdict had an occasion to check.
    fn checked(&self) -> BTreeSet<&'static str> {
        let decided = self.rows.iter().filter(|row| row.is_decided());
        decided
            .flat_map(|row| &row.judged)
            .flat_map(|it| it.run.checked.iter().copied())
            .collect()
    }

    fn text(&self, out: &Path, is_shrunk: bool) -> String {
        let mut text = format!("{:<17}  verdict", "hazard");
        for row in &self.rows {
            let line = format!("{:<17}  {:<13}  {}", row.name, row.word(), row.remarks());
            let _ = write!(text, "\n{}", line.trim_end());
        }

        let failures = self.distinct_failures();
        for (judged, names) in &failures {
            let _ = write!(
                text,
                "\n\nUnder {}: {}.{}",
                names.join(", "),
                judged.run.reason,
                judged.findings()
            );
        }

        let _ = write!(
            text,
            "\n\nThe check has {} in {:.0} s. Of {}: {} survived, {} failed, {} not exercised.",
            if self.exit() == Exit::Undecided {
                "no verdict"
            } else {
                self.word()
            },
            self.seconds,
            counted(self.rows.len(), "hazard"),
            self.count(HazardOutcome::Survived),
            self.count(HazardOutcome::Failed),
            self.count(HazardOutcome::NotExercised),
        );
        if !self.checked().is_empty() {
            let _ = write!(
                text,
                "\nChecked {}.",
                Vec::from_iter(self.checked()).join(", ")
            );
        }
        if !failures.is_empty() && !is_shrunk {
            text += "\nAdd --shrink to a regression's command to see how often it fails with its faults and without.";
        }
        format!(
            "{text}\nreports: {0}/verdict.json, {0}/junit.xml",
            out.display()
        )
    }

    fn json(&self) -> Value {
        let row = |row: &HazardRow| {
            let run = row.judged.as_ref().map(JudgedSeed::json);
            json!({"hazard": row.name, "outcome": row.outcome, "reason": row.reason, "run": run})
        };

        json!({
            "event": "verdict",
            "verdict": self.word(),
            "seconds": self.seconds,
            "checked": self.checked(),
            "hazards": Vec::from_iter(self.rows.iter().map(row)),
        })
    }

    fn junit(&self) -> String {
        let case = |row: &HazardRow| JunitCase {
            name: row.name.to_owned(),
            seconds: row.judged.as_ref().map_or(0.0, |it| it.run.seconds),
            has_passed: (row.outcome != HazardOutcome::NotExercised)
                .then_some(row.outcome == HazardOutcome::Survived),
            message: row.reason.clone(),
            details: row.remarks()
                + &row
                    .judged
                    .as_ref()
                    .map(JudgedSeed::findings)
                    .unwrap_or_default(),
        };
        junit_suite("check client", &Vec::from_iter(self.rows.iter().map(case)))
    }

    fn write_files(&self, out: &Path) -> Result<(), Failure> {
        for (name, text) in [
            ("verdict.json", self.json().to_string()),
            ("junit.xml", self.junit()),
        ] {
            let path = out.join(name);
            let written =
                std::fs::create_dir_all(out).and_then(|()| std::fs::write(&path, text + "\n"));
            written.map_err(|error| Failure::File(format!("{}: {error}", path.display())))?;
        }
        Ok(())
    }
}
