//! `backup`: reads the directory of a continuous backup. These commands need no agent.

use super::args::{Args, FlagSpec, value};
use super::call::{Action, CliCommand, Invocation};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::snapshot::save::write_archive;
use super::table::{header, table};
use muster_model::{Timestamp, duration};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_state::archive::Meta;
use muster_state::backup::{
    BackupFile, RecoveredState, RecoveryTarget, RecoveryWindow, recover, recovery_windows,
};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "backup list",
        arguments: "DIR",
        about: "Lists the times and indexes that a backup directory can recover, and its gaps.",
        example: "/var/backups/muster",
        flags: || vec![FORMAT],
        action: Action::Report(list),
    },
    CliCommand {
        name: "backup recover",
        arguments: "DIR FILE",
        about: "Writes a snapshot of the state at a time or index, for 'snapshot restore'.",
        example: "-time=2026-03-02T14:03:00Z /var/backups/muster before.snap",
        flags: || TARGET_FLAGS.to_vec(),
        action: Action::Report(write_recovered),
    },
];

/// The flags that select a state in a backup.
pub(super) const TARGET_FLAGS: &[FlagSpec] = &[
    value(
        "time",
        "time",
        "The state at this time: RFC 3339, or a duration before now such as 15m.",
    ),
    value("index", "n", "The state after the change with this index."),
    value(
        "cluster",
        "id",
        "The cluster, if the directory has the files of several.",
    ),
];

fn files_in(dir: &str) -> Result<Vec<BackupFile>, String> {
    let unreadable = |error| format!("Error reading the backup: {dir}: {error}");

    let mut files = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable)? {
        let name = entry.map_err(unreadable)?.file_name();
        files.extend(name.to_str().and_then(BackupFile::parse));
    }

    if files.is_empty() {
        return Err(format!(
            "Error reading the backup: {dir} has no backup files: give a server's backup.dir, or a copy of it"
        ));
    }
    Ok(files)
}

fn list(call: &Invocation<'_>) -> CommandResult {
    let format = OutputFormat::of(&call.args)?;
    let dir = call.args.only_word("DIR")?;

    let windows = recovery_windows(&files_in(dir)?);
    if windows.is_empty() {
        return Err(format!(
            "Error reading the backup: {dir} has no archive (.snap) with its context file (.ctx)"
        ));
    }
    let follows_gap = |at: usize, window: &RecoveryWindow| {
        let earlier = windows[..at]
            .last()
            .filter(|it| it.cluster == window.cluster);
        earlier
            .filter(|earlier| window.has_gap_after(earlier))
            .copied()
    };

    if format == OutputFormat::Json {
        let shapes = windows.iter().enumerate().map(|(at, it)| {
            json!({
                "Cluster": format!("{:016x}", it.cluster), "Epoch": it.epoch,
                "FirstIndex": it.first_index, "FirstTime": it.first_time.rfc3339(),
                "LastIndex": it.last_index, "LastTime": it.last_time.rfc3339(),
                "FollowsGap": follows_gap(at, it).is_some(),
            })
        });
        return Ok(Report::json(&Vec::from_iter(shapes)));
    }

    let mut rows = vec![header(["Cluster", "Epoch", "From", "To", "Indexes"])];
    for (at, window) in windows.iter().enumerate() {
        let row = |from: Timestamp, to: Timestamp, indexes| {
            let cluster = format!("{:016x}", window.cluster);
            [
                cluster,
                window.epoch.to_string(),
                from.rfc3339(),
                to.rfc3339(),
                indexes,
            ]
        };

        if let Some(earlier) = follows_gap(at, window) {
            rows.push(row(earlier.last_time, window.first_time, "gap".to_owned()));
        }
        let indexes = format!("{} to {}", window.first_index, window.last_index);
        rows.push(row(window.first_time, window.last_time, indexes));
    }
    Ok(Report::text(table(&rows)))
}

fn write_recovered(call: &Invocation<'_>) -> CommandResult {
    let [dir, file] = call.args.words.as_slice() else {
        return Err(format!(
            "Error! Expected the arguments DIR and FILE, got {}",
            call.args.words.len()
        ));
    };

    let recovered = recover_from(dir, &call.args)?;
    let millis = recovered.time.as_unix_nanos() / 1_000_000;
    let meta = Meta::new(recovered.state.last_change(), 1, millis);
    write_archive(file, &recovered.state, meta)
        .map_err(|error| format!("Error writing snapshot: {error}"))?;

    let line = format!(
        "Recovered the state at {} (index {}, {} keys) to {file}",
        recovered.time.rfc3339(),
        recovered.index,
        recovered.state.kv().len()
    );
    Ok(Report {
        err: warnings(&recovered),
        ..Report::line(line)
    })
}

/// One line for each damaged file that the recovery has done without.
pub(super) fn warnings(recovered: &RecoveredState) -> String {
    let lines = recovered.skipped.iter();
    lines
        .map(|damage| format!("Warning: skipped {damage}\n"))
        .collect()
}

/// The state that [`TARGET_FLAGS`] select in the directory.
pub(super) fn recover_from(dir: &str, args: &Args) -> Result<RecoveredState, String> {
    let target = target(args)?;
    let mut files = files_in(dir)?;

    let clusters = BTreeSet::from_iter(files.iter().map(|file| format!("{:016x}", file.cluster())));
    let known = Vec::from_iter(clusters.iter().map(String::as_str)).join(", ");
    match args.value("cluster") {
        Some(id) if clusters.contains(id) => {
            files.retain(|file| format!("{:016x}", file.cluster()) == id)
        }
        Some(id) => {
            return Err(format!(
                "invalid value {id:?} for flag -cluster: must be one of {known}"
            ));
        }
        None if clusters.len() > 1 => {
            return Err(format!(
                "Error! {dir} has the files of several clusters ({known}): choose one with -cluster"
            ));
        }
        None => {}
    }

    recover(&files, target, |name| File::open(Path::new(dir).join(name)))
        .map_err(|error| format!("Error recovering from {dir}: {error}"))
}

fn target(args: &Args) -> Result<RecoveryTarget, String> {
    match (args.value("time"), args.number("index")?) {
        (Some(_), Some(_)) => Err("Error! Give -time or -index, not both".to_owned()),
        (Some(text), None) => parse_time(text).map(RecoveryTarget::Time).ok_or_else(|| {
            format!(
                "invalid value {text:?} for flag -time: must be like 2026-03-02T14:03:00Z, or a duration before now such as 15m"
            )
        }),
        (None, Some(index)) => Ok(RecoveryTarget::Index(index)),
        (None, None) => Ok(RecoveryTarget::Latest),
    }
}

fn parse_time(text: &str) -> Option<Timestamp> {
    Timestamp::parse_rfc3339(text).or_else(|| {
        let ago = u64::try_from(duration::parse(text).ok()?.as_nanos()).ok()?;
        Some(Timestamp::from_unix_nanos(
            Tokio::wall().as_unix_nanos().saturating_sub(ago),
        ))
    })
}
