//! `debug`: records an agent's diagnostics for a while into an archive.

mod archive;
mod capture;

use super::args::{Args, FlagSpec, switch, value};
use super::call::Invocation;
use super::client::{QueryParams, decoded};
use super::files::UnfinishedPath;
use super::report::{CommandResult, Report};
use super::supervise::interruption;
use capture::DebugCapture;
use muster_model::duration;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, os_text};
use serde_json::{Value, json};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch("archive", "Pack the output directory into OUTPUT.tar.gz.").or("true"),
    value(
        "capture",
        "name",
        "One of metrics, pprof, logs, host, agent, cluster, members. May be repeated.",
    )
    .or("all"),
    value(
        "duration",
        "duration",
        "How long to record, from 10s to 24h.",
    )
    .or("2m"),
    value(
        "interval",
        "duration",
        "Time between captures of metrics and profiles, at least 5s.",
    )
    .or("30s"),
    value("output", "dir", "Output directory to create.").or("consul-debug-TIME"),
];

/// The default of `-capture`.
const DEFAULT_CAPTURES: [&str; 6] = ["metrics", "pprof", "logs", "host", "agent", "cluster"];
/// What later releases of Consul call `cluster`.
const MEMBERS: &str = "members";

const MIN_DURATION: Duration = Duration::from_secs(10);
const MAX_DURATION: Duration = Duration::from_secs(24 * 3600);
const MIN_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct DebugPlan {
    targets: Vec<&'static str>,
    duration: Duration,
    interval: Duration,
    dir: PathBuf,
    /// `None` with `-archive=false`.
    archive: Option<PathBuf>,
}

impl DebugPlan {
    fn of(args: &Args) -> Result<DebugPlan, String> {
        let (duration, interval) = timing(args)?;
        let known = || DEFAULT_CAPTURES.into_iter().chain([MEMBERS]);
        if let Some(unknown) = args
            .values("capture")
            .find(|given| !known().any(|target| target == *given))
        {
            return Err(format!(
                "target not found: {unknown}; -capture takes {}",
                known().collect::<Vec<_>>().join(", ")
            ));
        }
        let asked: Vec<&str> = known()
            .filter(|target| args.values("capture").any(|given| given == *target))
            .collect();
        let output = args
            .value("output")
            .map_or_else(|| format!("consul-debug-{}", unix_seconds()), str::to_owned);
        let dir = PathBuf::from(output.trim_end_matches('/'));
        let archive = (args.value("archive") != Some("false"))
            .then(|| PathBuf::from(format!("{}.tar.gz", dir.display())));
        check_place(&dir, archive.as_deref())?;
        Ok(DebugPlan {
            targets: if asked.is_empty() {
                DEFAULT_CAPTURES.to_vec()
            } else {
                asked
            },
            duration,
            interval,
            dir,
            archive,
        })
    }

    fn wants(&self, target: &str) -> bool {
        self.targets.contains(&target)
    }
}

/// `-duration` and `-interval`.
fn timing(args: &Args) -> Result<(Duration, Duration), String> {
    let duration = args
        .duration("duration")?
        .unwrap_or(Duration::from_secs(120));
    let interval = args
        .duration("interval")?
        .unwrap_or(Duration::from_secs(30));
    let [lasts, every] = [duration, interval].map(duration::format);
    if duration < MIN_DURATION {
        Err(format!(
            "duration must be longer than 10s, or just that, and -duration is {lasts}"
        ))
    } else if duration > MAX_DURATION {
        Err(format!(
            "duration must be at most 24h, and -duration is {lasts}"
        ))
    } else if interval < MIN_INTERVAL {
        Err(format!(
            "interval must be longer than 5s, or just that, and -interval is {every}"
        ))
    } else if duration < interval {
        Err(format!(
            "duration ({lasts}) must be longer than interval ({every}): set -interval"
        ))
    } else {
        Ok((duration, interval))
    }
}

/// Checks the output location up front, rather than failing after the recording.
fn check_place(dir: &Path, archive: Option<&Path>) -> Result<(), String> {
    if dir.symlink_metadata().is_ok() {
        return Err(format!(
            "output directory already exists: {}; give another -output",
            dir.display()
        ));
    }
    let Some(name) = dir.file_name() else {
        return Err(format!(
            "could not create output directory {dir:?}: no such file or directory; -output must end in a name"
        ));
    };
    match archive {
        Some(archive) if archive.symlink_metadata().is_ok() => Err(format!(
            "{} already exists; give another -output",
            archive.display()
        )),
        Some(_) if name.len() > archive::MAX_NAME_LEN => Err(format!(
            "the name in -output, {name:?}, must have at most {} bytes",
            archive::MAX_NAME_LEN
        )),
        Some(_) | None => Ok(()),
    }
}

fn unix_seconds() -> u64 {
    Tokio::wall().as_unix_nanos() / 1_000_000_000
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let invalid = |why: String| format!("Capture validation failed: {why}");
    let (plan, client) = (DebugPlan::of(&call.args).map_err(invalid)?, call.client()?);
    let itself = client
        .succeed("GET", "/v1/agent/self", QueryParams::default(), Vec::new())
        .and_then(|body| decoded::<Value>(&body));
    let itself = itself.map_err(|e| invalid(format!("error querying target agent: {e}")))?;
    let version = itself["Config"]["Version"].as_str().unwrap_or("unknown");
    let [interval, lasts] = [plan.interval, plan.duration].map(duration::format);
    let place = plan.archive.as_ref().unwrap_or(&plan.dir).display();
    let agent = client.remote(&call.args);
    Tokio::block_on(async {
        let interrupted = interruption()?;
        let dir = UnfinishedPath::of(&plan.dir);
        let unwritten = |e: std::io::Error| format!("Error writing {place}: {}", os_text(&e));
        // Logs and configuration are privileged, so only the owner may read them.
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir.beside)
            .map_err(unwritten)?;
        super::say(&format!(
            "==> Starting debugger and capturing static information...\n     Agent Version: '{version}'\n          Interval: '{interval}'\n          \
             Duration: '{lasts}'\n            Output: '{place}'\n           Capture: '{}'\n",
            plan.targets.join(", ")
        ));
        let capture = DebugCapture::new(&plan, &agent, &dir.beside);
        let index = json!({"Version": 1, "AgentVersion": version, "Interval": interval, "Duration": lasts, "Targets": plan.targets});
        capture
            .write_json("index.json", &index)
            .map_err(unwritten)?;
        tokio::select! {
            biased;
            () = interrupted => super::say("==> Interrupted: keeping what is captured\n"),
            captured = capture.all(&itself) => captured.map_err(unwritten)?,
        }
        let err = capture.warnings();
        match &plan.archive {
            Some(file) => archive::pack(&dir.beside, &plan.dir, file),
            None => dir.finish(),
        }
        .map_err(unwritten)?;
        Ok(Report {
            err,
            ..Report::line(format_args!("Saved debug archive: {place}"))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::{Args, DebugPlan, FLAGS};

    fn plan(line: &str) -> Result<DebugPlan, String> {
        DebugPlan::of(
            &Args::parse(
                &line.split(' ').map(str::to_owned).collect::<Vec<_>>(),
                FLAGS,
            )
            .unwrap(),
        )
    }

    #[test]
    fn what_would_fail_later_is_refused_at_once() {
        for (line, why) in [
            ("-duration=20ms -interval=10ms", "duration must be longer"),
            ("-duration=10s -interval=10ms", "interval must be longer"),
            ("-duration=20s", "must be longer than interval (30s)"),
            ("-duration=25h", "at most 24h"),
            (
                "-capture=log",
                "target not found: log; -capture takes metrics",
            ),
            ("-output=", "no such file or directory"),
            ("-output=/dev", "directory already exists"),
            (&format!("-output={}", "x".repeat(101)), "at most 100 bytes"),
        ] {
            let text = plan(line).unwrap_err();
            assert!(text.contains(why), "{line}: {text}");
        }
        let plan = plan("-capture=agent -capture=logs -capture=agent -output=/none/x/").unwrap();
        assert_eq!(
            (plan.targets, plan.archive),
            (vec!["logs", "agent"], Some("/none/x.tar.gz".into()))
        );
    }
}
