//! `backup`: reads the directory of a continuous backup. These commands need no agent.

use super::args::{Args, FlagSpec, value};
use super::call::{Action, CliCommand, Invocation};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::snapshot::save::write_archive;
use super::table::{header, table};
use muster_backup::{DAMAGED, UNFINISHED, UNSHIPPED};
use muster_model::{Timestamp, visible};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_state::archive::Meta;
use muster_state::backup::{
    BackupFile, BackupHole, BackupVerdict, RecoveredState, RecoveryTarget, RecoveryWindow, recover,
    recovery_windows, verify,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs::{self, File};
use std::io;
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
    CliCommand {
        name: "backup verify",
        arguments: "DIR",
        about: "Replays a backup directory, and fails if a time within it cannot be recovered.",
        example: "-since=1d /var/backups/muster",
        flags: || vec![SINCE, CLUSTER, FORMAT],
        action: Action::Report(verify_directory),
    },
];

/// The flags that select a state in a backup.
pub(super) const TARGET_FLAGS: &[FlagSpec] = &[
    value(
        "time",
        "time",
        "The state at this time, with its zone, or so long ago, such as 15m.",
    ),
    value("index", "n", "The state after the change with this index."),
    CLUSTER,
];
const CLUSTER: FlagSpec = value(
    "cluster",
    "id",
    "The cluster, if the directory has the files of several.",
);
const SINCE: FlagSpec = value(
    "since",
    "time",
    "Fail only for what is missing after this time, or within this duration before now.",
);

/// A backup directory, or a copy of one.
struct BackupFolder<'a> {
    dir: &'a str,
    files: Vec<BackupFile>,
    /// The files that are there only under a longer name, such as a compressed one, with that name.
    renamed: BTreeMap<String, String>,
}

impl BackupFolder<'_> {
    fn read(dir: &str) -> Result<BackupFolder<'_>, String> {
        let unreadable = |error| format!("Error reading the backup: {dir}: {error}");

        let mut names = BTreeSet::new();
        for entry in fs::read_dir(dir).map_err(unreadable)? {
            names.extend(entry.map_err(unreadable)?.file_name().into_string());
        }

        let mut files = Vec::from_iter(names.iter().filter_map(|name| BackupFile::parse(name)));
        let mut renamed = BTreeMap::new();
        for name in &names {
            if let Some(file) = original_of(name)
                && !names.contains(&file.to_string())
                && renamed.insert(file.to_string(), name.clone()).is_none()
            {
                files.push(file);
            }
        }

        if files.is_empty() {
            return Err(format!(
                "Error reading the backup: {dir} has no backup files: give a server's backup.dir, or a copy of it"
            ));
        }
        Ok(BackupFolder {
            dir,
            files,
            renamed,
        })
    }

    fn open(&self, name: &str) -> io::Result<File> {
        match self.renamed.get(name) {
            Some(longer) => Err(io::Error::other(format!(
                "it is there only as {}: rename, decompress or decrypt that, or copy it again",
                visible(longer)
            ))),
            None => File::open(Path::new(self.dir).join(name)),
        }
    }

    /// The files of each cluster by its ID, or only those of the one that `-cluster` names.
    fn clusters(&self, args: &Args) -> Result<BTreeMap<String, Vec<BackupFile>>, String> {
        let mut clusters: BTreeMap<String, Vec<BackupFile>> = BTreeMap::new();
        for file in &self.files {
            clusters
                .entry(format!("{:016x}", file.cluster()))
                .or_default()
                .push(*file);
        }

        if let Some(id) = args.value("cluster") {
            if !clusters.contains_key(id) {
                let known = ids_of(&clusters);
                return Err(format!(
                    "invalid value {id:?} for flag -cluster: must be one of {known}"
                ));
            }
            clusters.retain(|known, _| known == id);
        }
        Ok(clusters)
    }
}

fn ids_of(clusters: &BTreeMap<String, Vec<BackupFile>>) -> String {
    Vec::from_iter(clusters.keys().map(String::as_str)).join(", ")
}

/// The file that `name` is a renamed copy of: with a further suffix that is none of a server's own, a remark as in
/// `NAME (1).log`, or another case.
fn original_of(name: &str) -> Option<BackupFile> {
    if [UNFINISHED, UNSHIPPED, DAMAGED]
        .iter()
        .any(|suffix| name.ends_with(suffix))
    {
        return None;
    }

    // A server writes upper case only in the time, which ends the stem.
    let name = name.to_ascii_lowercase();
    let (stem, suffixes) = name.split_at(
        [".snap", ".ctx", ".log"]
            .iter()
            .find_map(|it| name.find(it))?,
    );
    let extension = suffixes.split('.').nth(1)?;
    let (place, time) = stem.split([' ', '(', '_']).next()?.rsplit_once('-')?;
    BackupFile::parse(&format!(
        "{place}-{}.{extension}",
        time.to_ascii_uppercase()
    ))
}

fn list(call: &Invocation<'_>) -> CommandResult {
    let format = OutputFormat::of(&call.args)?;
    let dir = call.args.only_word("DIR")?;

    let windows = recovery_windows(&BackupFolder::read(dir)?.files);
    if windows.is_empty() {
        return Err(format!(
            "Error reading the backup: {dir} has no snapshot file (.snap) with its context file (.ctx)"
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

fn verify_directory(call: &Invocation<'_>) -> CommandResult {
    let format = OutputFormat::of(&call.args)?;
    let since = call
        .args
        .past_time("since")?
        .map(|it| it.resolve(Tokio::wall()));
    let folder = BackupFolder::read(call.args.only_word("DIR")?)?;

    let mut verdicts = BTreeMap::new();
    for (id, mut files) in folder.clusters(&call.args)? {
        let mut verdict = verify(&files, |name| folder.open(name));

        // Its server may have removed expired files meanwhile.
        let present = BTreeSet::from_iter(BackupFolder::read(folder.dir)?.files);
        if files.iter().any(|file| !present.contains(file)) {
            files.retain(|file| present.contains(file));
            verdict = verify(&files, |name| folder.open(name));
        }

        verdict
            .holes
            .retain(|hole| since.is_none_or(|since| hole.to.1 > since));

        // A copy that has stopped has nothing after that time.
        if let Some((since, last)) = since.zip(verdict.windows.last())
            && last.last_time < since
        {
            let millis = Tokio::wall().as_unix_nanos() / 1_000_000;
            verdict.holes.push(BackupHole {
                epoch: last.epoch,
                from: (last.last_index, last.last_time),
                to: (
                    last.last_index,
                    Timestamp::from_unix_nanos(millis * 1_000_000),
                ),
            });
        }
        verdicts.insert(id, verdict);
    }

    let is_whole = |it: &BackupVerdict| it.holes.is_empty() && !it.windows.is_empty();
    let is_recoverable = verdicts.values().all(is_whole);
    let report = match format {
        OutputFormat::Json => {
            let clusters = Vec::from_iter(verdicts.iter().map(|(id, it)| verdict_json(id, it)));
            Report::json(&json!({"Recoverable": is_recoverable, "Clusters": clusters}))
        }
        _ => Report::text(verdicts_text(&verdicts, is_recoverable)),
    };
    Ok(Report {
        code: u8::from(!is_recoverable),
        ..report
    })
}

fn verdict_json(id: &str, verdict: &BackupVerdict) -> serde_json::Value {
    let span = |epoch: u64, from: (u64, Timestamp), to: (u64, Timestamp)| {
        json!({
            "Epoch": epoch, "FirstIndex": from.0, "FirstTime": from.1.rfc3339(),
            "LastIndex": to.0, "LastTime": to.1.rfc3339(),
        })
    };
    let windows = verdict.windows.iter().map(|it| {
        span(
            it.epoch,
            (it.first_index, it.first_time),
            (it.last_index, it.last_time),
        )
    });
    let gaps = verdict
        .holes
        .iter()
        .map(|it| span(it.epoch, it.from, it.to));
    let unusable = verdict
        .unusable
        .iter()
        .map(|(file, why)| json!({"File": file.to_string(), "Reason": why}));

    json!({
        "Cluster": id, "Windows": Vec::from_iter(windows), "Gaps": Vec::from_iter(gaps),
        "Unusable": Vec::from_iter(unusable),
    })
}

fn verdicts_text(verdicts: &BTreeMap<String, BackupVerdict>, is_recoverable: bool) -> String {
    let mut rows = vec![header([
        "Cluster", "Epoch", "From", "To", "Indexes", "Result",
    ])];
    let mut unusable = String::new();

    for (id, verdict) in verdicts {
        let windows = verdict.windows.iter().map(|it| {
            let (from, to) = (
                (it.first_index, it.first_time),
                (it.last_index, it.last_time),
            );
            (it.epoch, from, to, "recoverable")
        });
        let holes = verdict
            .holes
            .iter()
            .map(|&BackupHole { epoch, from, to }| (epoch, from, to, "gap"));
        let spans = BTreeSet::from_iter(windows.chain(holes));

        rows.extend(spans.into_iter().map(|(epoch, from, to, result)| {
            let indexes = format!("{} to {}", from.0, to.0);
            [
                id.clone(),
                epoch.to_string(),
                from.1.rfc3339(),
                to.1.rfc3339(),
                indexes,
                result.to_owned(),
            ]
        }));
        for (file, why) in &verdict.unusable {
            let _ = writeln!(unusable, "Cannot use {file}: {why}");
        }
    }

    let conclusion = if is_recoverable {
        "The backup is recoverable."
    } else {
        "Not all of the backup is recoverable. Copy another server's files into the directory, and try again."
    };
    format!("{}\n{unusable}{conclusion}\n", table(&rows))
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

/// One line for each damaged file that the recovery has done without, and one for a time that no leader has confirmed.
pub(super) fn warnings(recovered: &RecoveredState) -> String {
    let mut text = String::new();
    for damage in &recovered.skipped {
        let _ = writeln!(text, "Warning: skipped {damage}");
    }
    if recovered.is_time_unconfirmed {
        text += "Warning: only a file name of 0.4.0 says that nothing changed until that time. It is from the clock of its \
            server, not the leader's.\n";
    }
    text
}

/// The state that [`TARGET_FLAGS`] select in the directory.
pub(super) fn recover_from(dir: &str, args: &Args) -> Result<RecoveredState, String> {
    let target = target(args)?;
    let folder = BackupFolder::read(dir)?;

    let clusters = folder.clusters(args)?;
    let [files] = Vec::from_iter(clusters.values())[..] else {
        let known = ids_of(&clusters);
        return Err(format!(
            "Error! {dir} has the files of several clusters ({known}): choose one with -cluster"
        ));
    };

    recover(files, target, |name| folder.open(name))
        .map_err(|error| format!("Error recovering from {dir}: {error}"))
}

pub(super) fn target(args: &Args) -> Result<RecoveryTarget, String> {
    match (args.past_time("time")?, args.number("index")?) {
        (Some(_), Some(_)) => Err("Error! Give -time or -index, not both".to_owned()),
        (Some(time), None) => Ok(RecoveryTarget::Time(time.resolve(Tokio::wall()))),
        (None, Some(index)) => Ok(RecoveryTarget::Index(index)),
        (None, None) => Ok(RecoveryTarget::Latest),
    }
}

#[cfg(test)]
mod tests {
    use super::original_of;

    #[test]
    fn a_renamed_file_is_recognised() {
        let stem = "c19c36e4ca0eb30f-0-ac2d32af-000000000010-000000000011-20270102T183406.268Z";
        let name = format!("{stem}.log");

        for renamed in [
            format!("{name}.gz"),
            format!("{stem} (1).log"),
            name.to_uppercase(),
            name.to_lowercase(),
        ] {
            assert_eq!(original_of(&renamed).unwrap().to_string(), name);
        }
        assert_eq!(original_of(&format!("{name}{}", super::UNSHIPPED)), None);
        assert_eq!(original_of("notes.log"), None);
    }
}
