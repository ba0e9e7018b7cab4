//! `snapshot save`.

use super::{check, open};
use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::client::{Client, QueryParams, ServerFlags, unexpected};
use crate::report::{CommandResult, Report};
use muster_consul::{export, only_in_muster};

use muster_state::archive::{ArchiveReader, Meta, write_encoded};
use muster_state::{State, StateRows};
use serde_json::Value;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

pub(super) const FLAGS: &[FlagSpec] = &[
    value(
        "append-filename",
        "list",
        "Add these to the file's name, before its extension: version, dc, node, status (comma-separated).",
    ),
    value(
        "format",
        "name",
        "The file's format: muster, or consul for one that Consul restores.",
    )
    .or("muster"),
];

const REPLACES_MESH: &str = "Restoring it replaces all of Consul's state, and deletes its intentions, configuration entries, mesh CA \
    and peerings. Export those first.";

/// What `-append-filename` can add, in the order in which it does.
const NAME_PARTS: [&str; 4] = ["version", "dc", "node", "status"];

/// Downloads a snapshot to a temporary file, verifies it and renames it, so that the file is complete even after a
/// power loss.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let given = call.args.only_word("FILE")?;
    let is_for_consul = match call.args.value("format") {
        None | Some("muster") => false,
        Some("consul") => true,
        Some(other) => {
            return Err(format!(
                "invalid value {other:?} for flag -format: must be muster or consul"
            ));
        }
    };
    let client = call.client()?;
    let file = &with_name_parts(call, &client, given)?;
    let beside = format!("{file}.unverified");
    let fetched = fetch(
        &client,
        QueryParams::default().with_server_flags(&call.args),
        &beside,
    );
    let mut lost = Vec::new();
    let placed = fetched.and_then(|meta| {
        if is_for_consul {
            lost = convert(&beside, &datacenter(call, &client)?)
                .map_err(|e| format!("Error converting snapshot: {e}"))?;
        }
        let placed = fs::rename(&beside, file).and_then(|()| settle(file));
        placed
            .map(|()| meta)
            .map_err(|e| format!("Error renaming {beside} to {file}: {e}"))
    });
    let meta = placed.inspect_err(|_| drop(fs::remove_file(&beside)))?;

    let mut lines = vec![format!(
        "Saved and verified snapshot to index {}",
        meta.index
    )];
    if !is_for_consul && let Some(release) = meta.oldest_release() {
        lines.push(format!(
            "Readable by muster {release} or later (format level {})",
            meta.needs()
        ));
    }
    lines.extend(lost.iter().map(|line| format!("Only in Muster: {line}")));
    if is_for_consul {
        lines.push(REPLACES_MESH.to_owned());
    }

    Ok(Report::line(lines.join("\n")))
}

/// Writes the archive of `state` with the same care.
pub(crate) fn write_archive(file: &str, state: &State, meta: Meta) -> Result<(), String> {
    let beside = format!("{file}.unverified");
    let failed = |error: io::Error| format!("{file}: {error}");

    let place = || {
        let out = create(&beside).map_err(failed)?;
        write_encoded(&out, state.archived(), meta).map_err(failed)?;
        out.sync_all().map_err(failed)?;

        check(&beside, &open(&beside)?, &mut |_| ())?;
        fs::rename(&beside, file).map_err(failed)?;
        settle(file).map_err(failed)
    };

    let placed = place();
    if placed.is_err() {
        let _ = fs::remove_file(&beside);
    }
    placed
}

fn datacenter(call: &Invocation<'_>, client: &Client<'_>) -> Result<String, String> {
    if let Some(name) = call
        .args
        .value("datacenter")
        .filter(|name| !name.is_empty())
    {
        return Ok(name.to_owned());
    }
    let agent: Value = client
        .json("/v1/agent/self", QueryParams::default())
        .map_err(|e| format!("Error querying the agent: {e}"))?;
    Ok(agent["Config"]["Datacenter"]
        .as_str()
        .unwrap_or_default()
        .to_owned())
}

/// Rewrites an archive in Consul's format, and returns what that cannot hold.
fn convert(file: &str, datacenter: &str) -> Result<Vec<String>, String> {
    let reader = ArchiveReader::open(open(file)?).map_err(|e| e.to_string())?;
    if reader.meta().is_consul() {
        return Ok(Vec::new());
    }
    let meta = Meta {
        size: 0,
        format: String::new(),
        ..reader.meta().clone()
    };
    let state = reader.load().map_err(|e| e.to_string())?;
    let rows = StateRows {
        index: meta.index,
        ..state.rows()
    };
    create(file)
        .and_then(|out| {
            write_encoded(&out, export(rows, datacenter), meta).and_then(|_| out.sync_all())
        })
        .map_err(|e| format!("{file}: {e}"))?;
    check(file, &open(file)?, &mut |_| ())?;
    Ok(only_in_muster(&state))
}

/// `file` with the parts that `-append-filename` asks for.
fn with_name_parts(
    call: &Invocation<'_>,
    client: &Client<'_>,
    file: &str,
) -> Result<String, String> {
    let wanted: Vec<&str> = call
        .args
        .values("append-filename")
        .flat_map(|list| list.split(','))
        .filter(|part| !part.is_empty())
        .collect();
    if let Some(unknown) = wanted.iter().find(|part| !NAME_PARTS.contains(part)) {
        return Err(format!(
            "invalid value {unknown:?} for flag -append-filename: must be one of {}",
            NAME_PARTS.join(", ")
        ));
    }
    if wanted.is_empty() {
        return Ok(file.to_owned());
    }
    let agent: Value = client
        .json("/v1/agent/self", QueryParams::default())
        .map_err(|e| format!("Error querying the agent: {e}"))?;
    let configured = |key: &str| agent["Config"][key].as_str().unwrap_or_default();
    let datacenter = call
        .args
        .value("datacenter")
        .filter(|name| !name.is_empty())
        .unwrap_or(configured("Datacenter"));
    let status = if agent["Stats"]["consul"]["leader"] == "true" {
        "leader"
    } else {
        "follower"
    };
    let parts = NAME_PARTS.iter().zip([
        configured("Version"),
        datacenter,
        configured("NodeName"),
        status,
    ]);
    let extension = Path::new(file)
        .extension()
        .map_or(0, |extension| extension.len() + 1);
    let (stem, extension) = file
        .split_at_checked(file.len() - extension)
        .unwrap_or((file, ""));
    let mut name = stem.to_owned();
    for (_, text) in parts.filter(|(part, _)| wanted.contains(*part)) {
        name.push('-');
        // A node's name must not choose the directory.
        name.push_str(&text.replace('/', "_"));
    }
    Ok(name + extension)
}

/// Downloads to the file `beside`, verifies it, and returns its metadata.
fn fetch(client: &Client<'_>, query: QueryParams, beside: &str) -> Result<Meta, String> {
    let mut out =
        create(beside).map_err(|e| format!("Error opening snapshot file: {beside}: {e}"))?;
    let wrong = |e: String| format!("Error saving snapshot: {e}");
    let answer = client
        .stream("/v1/snapshot", query, &mut out)
        .map_err(wrong)?;
    if answer.status != 200 {
        return Err(wrong(unexpected(&answer)));
    }
    out.sync_all()
        .map_err(|e| wrong(format!("{beside}: {e}")))?;
    let (meta, ..) = check(beside, &open(beside)?, &mut |_| ())
        .map_err(|e| format!("Error verifying snapshot file: {e}"))?;
    Ok(meta)
}

/// Creates a file with mode 0600, since snapshots contain secrets. Removes any leftover of an earlier attempt.
fn create(path: &str) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        Ok(()) | Err(_) => {}
    }
    File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

/// Syncs the directory, to make the rename durable.
fn settle(file: &str) -> io::Result<()> {
    let dir = Path::new(file)
        .parent()
        .filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}
