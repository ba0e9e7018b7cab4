//! One served run as the user sees it: its verdict, its page and its regression file.

use crate::cli::check::write_page;
use crate::cli::given::{GivenLine, quoted};
use crate::cli::tally::under_faults;
use crate::cli::{Failure, terminal};
use crate::tools::serve::{
    FailureKind, MisuseNote, Regression, ServeSpec, ServeVerdict, ServedRun, run_seed,
};
use muster_checker::counted;
use muster_checker::page::Page;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The flags that say how a program runs and is judged. A regression file has the rest.
const PROGRAM_FLAGS: [&str; 12] = [
    "copies",
    "check",
    "check-within",
    "restart",
    "leader-begins",
    "leader-ends",
    "max-overlap",
    "recover-within",
    "fail-on",
    "warm-up",
    "max-lag",
    "out",
];

/// A run, and what it has left for the user.
pub(super) struct JudgedSeed {
    pub run: ServedRun,
    pub page: Option<PathBuf>,
    /// The file with the faults of a failure, and the command that runs it.
    pub regression: Option<(PathBuf, String)>,
    /// The command that runs this seed again.
    again: String,
}

/// One run to make.
pub(super) struct RunOrder<'a> {
    pub given: &'a GivenLine,
    pub spec: Arc<ServeSpec>,
    pub seed: u64,
    /// The start of its directory's name, and of its page's title.
    pub name: String,
    pub out: &'a Path,
    /// The command that makes it again, without the program's name.
    pub again: String,
}

impl RunOrder<'_> {
    /// Runs in a fresh directory. That stays, with a page, if the run has failed, is undecided or has notes.
    pub fn judge(&self) -> Result<JudgedSeed, Failure> {
        let RunOrder {
            spec,
            seed,
            out,
            name,
            ..
        } = self;
        let again = format!("{} {}", own_command(), self.again);
        if spec.command.is_empty() {
            let run = run_seed(spec, *seed, out).map_err(Failure::File)?;
            return Ok(JudgedSeed {
                run,
                page: None,
                regression: None,
                again,
            });
        }

        let directory = out.join(format!(
            "{}-{}",
            name.to_lowercase().replace(' ', "-"),
            terminal::fresh_seed()
        ));
        std::fs::create_dir_all(&directory)
            .map_err(|e| Failure::File(format!("--out {}: {e}", out.display())))?;

        let served = run_seed(spec, *seed, &directory);
        let is_kept = served.as_ref().is_ok_and(|run| match run.verdict {
            ServeVerdict::Failed => true,
            ServeVerdict::Undecided => !(run.has_lagged && spec.stops_at_failure),
            ServeVerdict::Passed | ServeVerdict::Interrupted => !run.notes.is_empty(),
        });
        if !is_kept && let Err(error) = std::fs::remove_dir_all(&directory) {
            terminal::complain(format!("cannot remove {}: {error}", directory.display()));
        }

        let mut run = served.map_err(Failure::File)?;
        let page = run.page.take();
        let mut judged = JudgedSeed {
            run,
            page: None,
            regression: None,
            again,
        };
        if let Some(regression) = &judged.run.regression {
            let path = directory.join("regression.toml");
            write_regression(&path, regression, &judged.run.reason)?;
            judged.regression = Some((path.clone(), self.command_for(&path)));
        }

        let page = page.map(|page| Page {
            title: format!("{name}: {}", judged.word()),
            text: judged.details(),
            ..page
        });
        if let Some(page) = page.as_ref().filter(|_| is_kept) {
            let path = directory.join("page.html");
            write_page(&path.to_string_lossy(), page)?;
            judged.page = Some(path);
        }

        judged.run.page = page;
        Ok(judged)
    }

    /// The command that runs a regression file as this run was.
    fn command_for(&self, file: &Path) -> String {
        let is_of_serve = !self.spec.stops_at_failure;
        let restart = if is_of_serve && !self.given.has("restart") {
            " --restart no"
        } else {
            ""
        };

        let file = quoted(&file.to_string_lossy());
        format!(
            "{} check client {file}{restart}{}",
            own_command(),
            self.given.with_only(&PROGRAM_FLAGS)
        )
    }
}

pub(super) fn write_regression(
    path: &Path,
    regression: &Regression,
    about: &str,
) -> Result<(), Failure> {
    std::fs::write(path, regression.text(about))
        .map_err(|e| Failure::File(format!("{}: {e}", path.display())))
}

/// How this program was started.
fn own_command() -> String {
    quoted(&std::env::args().next().unwrap_or_default())
}

impl JudgedSeed {
    pub fn is_clean(&self) -> bool {
        self.run.verdict == ServeVerdict::Passed && self.run.notes.is_empty()
    }

    fn word(&self) -> &'static str {
        match self.run.verdict {
            ServeVerdict::Passed if !self.run.notes.is_empty() => "has notes",
            ServeVerdict::Passed => "passed",
            ServeVerdict::Failed => "FAILED",
            ServeVerdict::Undecided => "undecided",
            ServeVerdict::Interrupted => "interrupted",
        }
    }

    pub fn row(&self) -> String {
        let ServedRun {
            seed,
            faults,
            requests,
            failed_requests,
            notes,
            ..
        } = &self.run;
        format!(
            "{seed:>4}  {:<11}  {faults:>6}  {requests:>8}  {failed_requests:>6}  {:>5}",
            self.word(),
            notes.len()
        )
    }

    pub fn details(&self) -> String {
        let run = &self.run;
        let mut text = format!("Seed {} {} at {:.1} s", run.seed, self.word(), run.seconds);
        text += &if run.reason.is_empty() {
            ".".to_owned()
        } else {
            format!(": {}.", run.reason)
        };

        if self.is_clean() {
            let _ = write!(text, "\n{}", evidence(&[self]));
        }
        text += &self.findings();
        format!("{text}\nagain: {}", self.again)
    }

    /// What went wrong, and the files that show it. Each line follows a line break.
    pub fn findings(&self) -> String {
        let run = &self.run;
        let mut text = String::new();

        for line in &run.output {
            let _ = write!(text, "\n  | {}", printable(line));
        }
        if run.failure == Some(FailureKind::Exit)
            && run.reason.starts_with("copy-")
            && run.faults > 0
        {
            if let Some(request) = &run.last_failed_request {
                let _ = write!(
                    text,
                    "\nIts last request that failed:\n  {}",
                    printable(request)
                );
            }
            text += "\n  next: If it has crashed on an error of its agent, catch that, back off and try again. If it \
                     exits on purpose and a service manager would restart it, add --restart on-failure, which would \
                     also hide a failed assertion.";
        }
        for note in &run.notes {
            let _ = write!(text, "\n{}", note_text(note));
        }

        if let Some(page) = &self.page {
            let _ = write!(text, "\npage:  {}", page.display());
        }
        if let Some((_, command)) = &self.regression {
            let _ = write!(text, "\nregression: {command}");
        }
        text
    }

    pub fn json(&self) -> serde_json::Value {
        let mut object = json!(self.run);
        object["event"] = json!("verdict");
        object["page"] = json!(self.page.as_ref().map(|page| page.to_string_lossy()));
        object["regression"] = json!(
            self.regression
                .as_ref()
                .map(|(file, _)| file.to_string_lossy())
        );
        object["clean"] = json!(self.is_clean());
        object["again"] = json!(self.again);
        object
    }
}

pub(super) fn note_text(note: &MisuseNote) -> String {
    let requests = String::from_iter(
        note.requests
            .iter()
            .map(|request| format!("\n  {}", printable(request))),
    );
    format!(
        "note {}, {}: {}{requests}\n  next: {}",
        note.code.code(),
        note.client,
        note.summary,
        note.remedy
    )
}

/// A program's text without the characters that would control the terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(|c: char| c.is_control() && c != '\t', " ")
}

/// What these runs have checked, under which faults.
pub(super) fn evidence(runs: &[&JudgedSeed]) -> String {
    let mut faults = BTreeMap::new();
    let mut requests = 0;
    let mut checked = runs[0].run.checked.clone();

    for JudgedSeed { run, .. } in runs {
        for (kind, count) in &run.faults_by_kind {
            *faults.entry(*kind).or_default() += count;
        }
        requests += run.requests + run.dns_queries;
        checked.retain(|what| run.checked.contains(what));
    }

    let requests = counted(requests as usize, "request");
    let mut text = format!(
        "Checked {} over {requests}, {}.",
        checked.join(", "),
        under_faults(&faults)
    );

    let mut caveats = BTreeMap::<&str, usize>::new();
    for caveat in runs.iter().flat_map(|it| &it.run.caveats) {
        *caveats.entry(caveat).or_default() += 1;
    }
    for (caveat, seeds) in caveats {
        let _ = write!(
            text,
            "\nCaveat in {}: {}.",
            counted(seeds, "seed"),
            printable(caveat)
        );
    }
    text
}
