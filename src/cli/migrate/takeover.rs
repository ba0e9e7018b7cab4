//! `migrate takeover`: the way out when Consul is lost before the switch.

use super::{await_step, request_step, show};
use crate::call::Invocation;
use crate::client::QueryParams;
use crate::report::{CommandResult, OutputFormat, Report};
use crate::upload::FileBody;
use muster_logic::consul::{ConsulSnapshot, ImportAction, import_archive};
use muster_model::{Timestamp, duration, visible};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_state::archive::{ArchiveReader, Meta, write_encoded};
use muster_state::migration::MigrationPhase;
use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::Value;
use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::time::Duration;

/// More than Consul can have used since the backup. Clients have seen those indexes, so none may be used again.
const LOST_INDEXES: u64 = 1 << 32;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let file = call.args.only_word("FILE")?;
    OutputFormat::of(&call.args)?;
    let client = call.client()?;

    // Before Consul is given up, so that a wrong file changes nothing.
    let agent: Value = client
        .json("/v1/agent/self", QueryParams::default())
        .map_err(|why| format!("Error: {why}"))?;
    let unusable = |why: String| format!("Error: {file}: {}", visible(&why));
    let (meta, snapshot) = read(file).map_err(unusable)?;
    snapshot
        .check_datacenter(agent["Config"]["Datacenter"].as_str().unwrap_or_default())
        .map_err(unusable)?;

    let mut notes = vec![age_of(&meta)];
    notes.extend(
        snapshot
            .report
            .texts(ImportAction::Refused)
            .map(|rows| format!("Not taken from it: {}", visible(&rows))),
    );
    let archive = convert(snapshot, &meta).map_err(unusable)?;

    let (status, deadline) =
        request_step(call, "takeover", Vec::new()).map_err(|why| format!("{}\n{why}", notes[0]))?;
    client
        .upload("/v1/snapshot", QueryParams::default(), archive)
        .map_err(|why| {
            format!("Error: {why}\nRequests wait for the backup: run this command again.")
        })?;

    let status = await_step(call, status, deadline, |status| {
        status.phase == Some(MigrationPhase::Switched)
    })?;
    notes.push("Keys that were written since are lost, and all sessions have ended. Do not start Consul's servers again.".to_owned());

    let shown = show(call, &status)?;
    Ok(Report {
        err: notes.join("\n") + "\n",
        ..shown
    })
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
        let mut copy = File::from(memfd_create("backup", MemfdFlags::CLOEXEC)?);
        write_encoded(&copy, sections.into_iter(), Meta::new(index, meta.term, 0))?;
        copy.rewind()?;
        FileBody::of_rest(copy)
    };
    write().map_err(|error| error.to_string())
}

/// An archive's ID ends with the time of its creation, in milliseconds.
fn age_of(meta: &Meta) -> String {
    let millis = meta
        .id
        .rsplit('-')
        .next()
        .and_then(|text| text.parse::<u64>().ok());
    let Some(saved) = millis
        .and_then(|it| it.checked_mul(1_000_000))
        .map(Timestamp::from_unix_nanos)
    else {
        return "The backup does not tell its age.".to_owned();
    };

    let age = Duration::from_secs(Tokio::wall().since(saved).as_secs());
    format!(
        "The backup is {} old: it was saved at {}.",
        duration::format(age),
        saved.rfc3339()
    )
}
