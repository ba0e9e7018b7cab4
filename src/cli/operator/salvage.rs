//! `operator raft salvage`: an archive from the data directories of stopped servers.

use crate::args::{FlagSpec, switch, value};
use crate::call::Invocation;
use crate::report::{CommandResult, FORMAT, OutputFormat, Report};
use crate::snapshot::save::write_archive;
use muster_model::{Index, NodeId, Timestamp};
use muster_raft::salvage::{EntryRange, GapPolicy, SalvageAccount, ServerRemains, salvage};
use muster_runtime::tokio::{LOCK_FILE, Tokio};
use muster_runtime::{Runtime, os_text};
use muster_state::archive::Meta;
use rustix::fs::{FlockOperation, flock};
use serde::Serialize;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// The exit code when the file was written, and may lack writes.
const INCOMPLETE: u8 = 2;

pub(super) const FLAGS: &[FlagSpec] = &[
    value(
        "data-dir",
        "path",
        "Data directory of a stopped server. Repeat it for other servers of the cluster.",
    ),
    switch(
        "skip-gaps",
        "Also apply the entries after a missing one. The result may be a state that never existed.",
    ),
    value(
        "stop-before",
        "index",
        "Apply only the log entries before this one, such as an entry on which the servers panic.",
    ),
    FORMAT,
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SalvageSummary<'a> {
    file: &'a str,
    /// As `snapshot inspect` shows it.
    index: Index,
    keys: usize,
    last_write: Option<String>,
    complete: bool,
    #[serde(flatten)]
    account: SalvageAccount,
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let file = call.args.only_word("FILE")?;
    let format = OutputFormat::of(&call.args)?;
    let gaps = if call.args.is_on("skip-gaps") {
        GapPolicy::Skip
    } else {
        GapPolicy::Stop
    };
    let stop_before = call.args.number("stop-before")?;

    let directories: Vec<&str> = call.args.values("data-dir").collect();
    if directories.is_empty() {
        return Err("Missing -data-dir: name the data directory of a stopped server".to_owned());
    }

    let summary = make_archive(&directories, gaps, stop_before, file)
        .map_err(|error| format!("Error salvaging: {error}"))?;
    let mut report = match format {
        OutputFormat::Json => Report::json(&summary),
        OutputFormat::Pretty => Report::line(pretty(&summary)),
    };

    if lacks_wanted_entries(&summary.account) {
        report.code = INCOMPLETE;
    }
    Ok(report)
}

/// Whether entries may be missing, other than those that `-stop-before` leaves out.
fn lacks_wanted_entries(account: &SalvageAccount) -> bool {
    let mut lacking = account.missing.iter().chain(&account.left_out);
    match account.stopped_before {
        Some(stop) => lacking.any(|range| range.first < stop),
        None => lacking.next().is_some() || !account.has_majority,
    }
}

fn make_archive<'a>(
    directories: &[&str],
    gaps: GapPolicy,
    stop_before: Option<Index>,
    file: &'a str,
) -> Result<SalvageSummary<'a>, String> {
    check_target(file, directories)?;

    let servers: Vec<_> = directories
        .iter()
        .map(|directory| read(directory))
        .collect::<Result<_, _>>()?;
    let salvaged = salvage(&servers, gaps, stop_before).map_err(|error| error.to_string())?;
    let account = salvaged.account;

    // Restoring an empty archive would only destroy data.
    let index = salvaged.state.last_change();
    let Some(last) = salvaged.last.filter(|_| index > 0) else {
        return Err(format!(
            "no write can be recovered, so no snapshot file was made\n{}",
            findings(&account).join("\n")
        ));
    };

    let meta = Meta::new(index, last.term, Tokio::wall().as_unix_nanos() / 1_000_000);
    write_archive(file, &salvaged.state, meta)?;

    Ok(SalvageSummary {
        file,
        index,
        keys: salvaged.state.kv().len(),
        last_write: salvaged.last_write.map(Timestamp::rfc3339),
        complete: account.missing.is_empty() && account.left_out.is_empty() && account.has_majority,
        account,
    })
}

/// An existing file may be the last good backup.
fn check_target(file: &str, directories: &[&str]) -> Result<(), String> {
    if fs::symlink_metadata(file).is_ok() {
        return Err(format!("{file} exists already: name a new file"));
    }

    let folder = std::path::absolute(file)
        .and_then(|path| path.parent().unwrap_or(&path).canonicalize())
        .map_err(|error| format!("{file}: {}", os_text(&error)))?;

    for directory in directories {
        if fs::canonicalize(directory).is_ok_and(|directory| folder.starts_with(directory)) {
            return Err(format!(
                "{file} is inside {directory}, which must stay as it is: name a file elsewhere"
            ));
        }
    }
    Ok(())
}

fn read(directory: &str) -> Result<ServerRemains<Tokio>, String> {
    let root = Path::new(directory);
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => {
            format!("{directory} has no directory raft: -data-dir must be a server's data_dir")
        }
        io::ErrorKind::WouldBlock => format!(
            "{directory} is in use by a running agent: stop it, or use 'muster snapshot save -stale'"
        ),
        _ => format!("{directory}: {}", os_text(&error)),
    };

    // Opening a disk would create a missing directory.
    let raft = root.join("raft").canonicalize().map_err(failed)?;
    let disk = Tokio::disk(&raft).map_err(failed)?;
    let _lock = keep_agents_out(root).map_err(failed)?;

    let id = fs::read_to_string(root.join("node-id")).unwrap_or_default();
    ServerRemains::read(directory, NodeId::parse(id.trim()).ok(), &disk)
        .map_err(|error| error.to_string())
}

/// Shares the directory's lock, which needs no write access. A copy may lack the file.
fn keep_agents_out(root: &Path) -> io::Result<Option<File>> {
    let file = match File::open(root.join(LOCK_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };

    flock(&file, FlockOperation::NonBlockingLockShared)?;
    Ok(Some(file))
}

fn pretty(summary: &SalvageSummary<'_>) -> String {
    let mut lines = vec![
        format!(
            "Saved and verified {} to index {}",
            summary.file, summary.index
        ),
        fact("Complete:", summary.complete),
        fact("Keys:", summary.keys),
    ];

    lines.extend(summary.last_write.iter().map(|at| fact("Last Write:", at)));
    lines.extend(findings(&summary.account));
    lines.join("\n")
}

fn findings(account: &SalvageAccount) -> Vec<String> {
    let snapshot = account
        .snapshot_index
        .map_or("none".to_owned(), |index| format!("to entry {index}"));
    let mut lines = vec![
        fact("Snapshot:", snapshot),
        fact("Applied Entries:", listed(&account.applied)),
        fact("Unconfirmed:", listed(&account.unconfirmed)),
        fact("Missing:", listed(&account.missing)),
        fact("Left Out:", listed(&account.left_out)),
    ];
    lines.extend(account.damage.iter().map(|damage| fact("Damage:", damage)));

    let first_left_out = account.left_out.first().map(|range| range.first);
    let follows_gap =
        first_left_out.is_some_and(|first| account.stopped_before.is_none_or(|stop| first < stop));

    let advice = [
        (
            !account.unconfirmed.is_empty(),
            "Unconfirmed entries are applied, but not known to be committed. A log usually ends with some.",
        ),
        (
            !account.missing.is_empty(),
            "Another server may have the missing entries: add its directory with another -data-dir.",
        ),
        (
            account.stopped_before.is_some(),
            "The entries from -stop-before on were left out, although some may have been acknowledged.",
        ),
        (
            follows_gap,
            "The entries that were left out are intact, but follow a gap. -skip-gaps applies them.",
        ),
        (
            !account.has_majority,
            "Later writes may be missing: the end of the log was not read for a majority of the voters.",
        ),
    ];
    for (applies, sentence) in advice {
        if applies {
            lines.push(sentence.to_owned());
        }
    }

    lines
}

fn fact(name: &str, value: impl std::fmt::Display) -> String {
    format!("{name:<18}{value}")
}

fn listed(ranges: &[EntryRange]) -> String {
    if ranges.is_empty() {
        return "none".to_owned();
    }

    let texts: Vec<String> = ranges.iter().map(EntryRange::to_string).collect();
    texts.join(", ")
}
