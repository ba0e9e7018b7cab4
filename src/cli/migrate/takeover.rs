//! `migrate takeover`: the way out when Consul is lost before the switch.

use super::{await_step, current_status, request_step, show};
use crate::args::{FlagSpec, switch, value};
use crate::call::Invocation;
use crate::client::{Client, QueryParams, decoded, unexpected};
use crate::report::{CommandResult, OutputFormat, Report};
use crate::upload::FileBody;
use muster_consul::record::ConsulRow;
use muster_consul::{ConsulSnapshot, ImportAction, import_archive};
use muster_migration::rules::steering::StepObstacle;
use muster_migration::rules::takeover::{BackupOrigin, sampled_tokens, shared_nodes};
use muster_model::{Timestamp, duration, visible};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::sys::system;
use muster_state::archive::{ArchiveReader, Meta, write_encoded};
use muster_state::migration::MigrationPhase;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, BufReader, Seek, Write};
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    value(
        "assume-dead",
        "address",
        "A host or address where Consul does not run, although a connection is accepted or the name is unknown. May be repeated.",
    ),
    switch(
        "dry-run",
        "Show the backup's age and origin, and change nothing.",
    ),
    switch(
        "force",
        "Accept a backup that shares no server and no token with this cluster.",
    ),
];

const FOREIGN: &str = "Error: nothing was changed. Give a backup of the cluster that Muster follows. If this is one, and all of \
    its servers were replaced since, add -force.";
const STAY_STOPPED: &str = "Consul's servers must stay stopped. Their silence does not prove that they are gone, and one that comes \
    back would grant the same locks as Muster.";

/// More than Consul can have used since the backup. Clients have seen those indexes, so none may be used again.
const LOST_INDEXES: u64 = 1 << 32;
const MAX_SHOWN_NODES: usize = 7;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let file = call.args.only_word("FILE")?;
    let format = OutputFormat::of(&call.args)?;
    let client = call.client()?;

    // The copies that the backup is compared with exist only until the switch.
    match current_status(call)?.phase {
        None => return Err(
            "Error: no migration was started: restore the backup with 'muster snapshot restore'."
                .to_owned(),
        ),
        Some(MigrationPhase::Finishing | MigrationPhase::Switched) => {
            return Err(format!("Error: {}.", StepObstacle::SwitchIsDone));
        }
        Some(_) => {}
    }

    // Before Consul is given up, so that a wrong file changes nothing.
    let agent: Value = client
        .json("/v1/agent/self", QueryParams::default())
        .map_err(|why| format!("Error: {why}"))?;
    let unusable = |why: String| format!("Error: {file}: {}", visible(&why));
    let (meta, snapshot) = read(file).map_err(unusable)?;
    snapshot
        .check_datacenter(agent["Config"]["Datacenter"].as_str().unwrap_or_default())
        .map_err(unusable)?;

    let origin = origin_of(&client, &snapshot).map_err(|why| format!("Error: {why}"))?;
    let mut notes = vec![age_of(&meta), origin_text(&origin)];
    let refused = snapshot.report.texts(ImportAction::Refused);
    notes.extend(refused.map(|rows| format!("Not taken from it: {}", visible(&rows))));

    let is_refused = origin == BackupOrigin::Foreign && !call.args.is_on("force");
    if call.args.is_on("dry-run") {
        let report = match format {
            OutputFormat::Json => Report::json(&preview(&meta, &origin)),
            OutputFormat::Pretty => Report::line(notes.join("\n")),
        };
        return Ok(Report {
            code: is_refused.into(),
            ..report
        });
    }

    _ = writeln!(io::stderr(), "{}", notes.join("\n"));
    if is_refused {
        return Err(FOREIGN.to_owned());
    }

    let archive = convert(snapshot, &meta).map_err(unusable)?;
    let (status, deadline) = request_step(call, "takeover", Vec::new())?;
    client
        .upload("/v1/snapshot", QueryParams::default(), archive)
        .map_err(|why| {
            format!("Error: {why}\nRequests wait for the backup: run this command again.")
        })?;

    let status = await_step(call, status, deadline, |status| {
        status.phase == Some(MigrationPhase::Switched)
    })?;

    Ok(Report {
        err: format!(
            "Keys that were written since are lost, and all sessions have ended.\n{STAY_STOPPED}\n"
        ),
        ..show(call, &status)?
    })
}

/// Compares the backup with Muster's copies. It answers both reads without Consul.
fn origin_of(client: &Client<'_>, snapshot: &ConsulSnapshot) -> Result<BackupOrigin, String> {
    let nodes: Value = client.json("/v1/catalog/nodes", QueryParams::default())?;
    let shared = shared_nodes(&snapshot.rows, ConsulRow(&nodes))?;
    if !shared.is_empty() {
        return Ok(BackupOrigin::Nodes(shared));
    }

    for (accessor, created) in sampled_tokens(&snapshot.rows) {
        let query = QueryParams::default().with("expanded", true);
        let response = client.send(
            "GET",
            &format!("/v1/acl/token/{accessor}"),
            query,
            Vec::new(),
        )?;

        let copy: Value = match response.status {
            200 => decoded(&response.body)?,
            401 | 403 | 404 => continue,
            _ => return Err(unexpected(&response)),
        };
        if ConsulRow(&copy).time("CreateTime")? == Some(created) {
            return Ok(BackupOrigin::Token);
        }
    }
    Ok(BackupOrigin::Foreign)
}

fn origin_text(origin: &BackupOrigin) -> String {
    match origin {
        BackupOrigin::Nodes(names) => {
            let names = names[..names.len().min(MAX_SHOWN_NODES)].join(", ");
            format!("It is from the cluster that Muster follows: both have {}.", visible(&names))
        }
        BackupOrigin::Token => "It has a token of the cluster that Muster follows, but none of its servers. Either those were \
            replaced since, or it is from a clone of that cluster."
            .to_owned(),
        BackupOrigin::Foreign => {
            "It shares no server and no token with the cluster that Muster follows, so it may be another cluster's.".to_owned()
        }
    }
}

fn preview(meta: &Meta, origin: &BackupOrigin) -> Value {
    let (origin, nodes) = match origin {
        BackupOrigin::Nodes(names) => ("nodes", &names[..]),
        BackupOrigin::Token => ("token", &[][..]),
        BackupOrigin::Foreign => ("nothing", &[][..]),
    };
    json!({"SavedAt": saved_at(meta).map(Timestamp::rfc3339), "Shares": origin, "SharedNodes": nodes})
}

fn read(file: &str) -> Result<(Meta, ConsulSnapshot), String> {
    let opened = File::open(file).map_err(|error| error.to_string())?;
    let reader = ArchiveReader::open(BufReader::new(opened)).map_err(|error| error.to_string())?;

    let meta = reader.meta().clone();
    if !meta.is_consul() {
        return Err(
            "it is a snapshot of Muster's: give one from 'consul snapshot save'".to_owned(),
        );
    }
    Ok((
        meta,
        import_archive(reader).map_err(|error| error.to_string())?,
    ))
}

/// An archive in Muster's format. A server would refuse Consul's for a single unreadable row.
fn convert(mut snapshot: ConsulSnapshot, meta: &Meta) -> Result<FileBody, String> {
    snapshot.rows.index = snapshot.rows.index.saturating_add(LOST_INDEXES);
    let index = snapshot.rows.index;
    let sections = snapshot.rows.encode()?;

    let write = || -> io::Result<FileBody> {
        let mut copy = system().anonymous_file("backup")?;
        write_encoded(&copy, sections.into_iter(), Meta::new(index, meta.term, 0))?;
        copy.rewind()?;
        FileBody::of_rest(copy)
    };
    write().map_err(|error| error.to_string())
}

/// An archive's ID ends with the time of its creation, in milliseconds.
fn saved_at(meta: &Meta) -> Option<Timestamp> {
    let millis: u64 = meta.id.rsplit('-').next()?.parse().ok()?;
    millis
        .checked_mul(1_000_000)
        .map(Timestamp::from_unix_nanos)
}

fn age_of(meta: &Meta) -> String {
    let Some(saved) = saved_at(meta) else {
        return "The backup does not tell its age.".to_owned();
    };

    let age = Duration::from_secs(Tokio::wall().since(saved).as_secs());
    format!(
        "The backup is {} old: it was saved at {}.",
        duration::format(age),
        saved.rfc3339()
    )
}
