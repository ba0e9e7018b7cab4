//! Takes up the registrations in a data directory that a Consul agent has used. `hand_back.rs` is the other direction.
//!
//! Each of Consul's files is copied once, or a service that is deregistered later would return with the next start. It
//! is copied again if Consul has run here meanwhile.

use super::records;
use muster_config::{ScriptChecks, runs_programs};
use muster_consul::{ConsulFile, is_member_file, read_agent_file};
use muster_node::local::{FileChange, RecordFile, RecordFolder, StoredRecord};
use muster_runtime::{Disk, Runtime, replace_file};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;

/// For each file that was copied, a CRC-32 and the name of the copy.
pub(super) const TAKEN_FILE: &str = "consul-files.json";
/// In a file that Muster wrote for Consul: the checksum of Consul's last run by then.
pub(super) const WRITTEN_AFTER: &str = "MusterWrittenAfter";

/// The contents of [`TAKEN_FILE`], by path.
pub(super) type TakenFiles = BTreeMap<String, (u32, String)>;

pub(super) fn read_taken<D: Disk>(disk: &D) -> io::Result<Option<TakenFiles>> {
    let invalid = |error| {
        io::Error::other(format!(
            "{TAKEN_FILE}: {error}: delete it to import all of Consul's files again"
        ))
    };
    let bytes = records::existing(disk, TAKEN_FILE)?;
    bytes
        .map(|bytes| serde_json::from_slice(&bytes).map_err(invalid))
        .transpose()
}

/// Every run of Consul changes this file.
pub(super) fn member_file<D: Disk>(disk: &D) -> io::Result<Vec<u8>> {
    let bytes = records::existing(disk, "serf/local.snapshot")?;
    Ok(bytes
        .filter(|bytes| is_member_file(bytes))
        .unwrap_or_default())
}

/// Whether Consul has run in this directory.
pub(super) fn is_shared<D: Disk>(disk: &D) -> bool {
    matches!(read_taken(disk), Ok(Some(_)))
        || member_file(disk).is_ok_and(|bytes| !bytes.is_empty())
}

/// Consul's files are JSON, and Muster's begin with a version byte. Only Consul's may have long names.
pub(super) fn is_consuls(name: &str, bytes: &[u8]) -> bool {
    bytes.starts_with(b"{") || name.trim_end_matches(".tmp").len() > 32
}

/// Copies what is new among `files`, and removes the copies of files that Consul has deleted. Returns whether any
/// record changed.
pub(super) async fn take_up<R: Runtime>(
    disk: &R::Disk,
    files: Vec<(RecordFile, Vec<u8>)>,
    scripts: ScriptChecks,
) -> io::Result<bool> {
    let mut gone = read_taken(disk)?.unwrap_or_default();
    let (mut taken, mut changes) = (TakenFiles::new(), Vec::new());
    let last_run = if files.is_empty() {
        0
    } else {
        crc32fast::hash(&member_file(disk)?)
    };

    for (RecordFile { folder, name }, bytes) in files {
        let (path, sum) = (
            format!("{}/{name}", folder.path()),
            crc32fast::hash(&bytes) ^ last_run,
        );
        taken.extend(gone.remove_entry(&path));
        if taken.get(&path).is_some_and(|(known, _)| *known == sum) {
            continue;
        }
        match read_agent_file(folder, &bytes, R::wall())
            .and_then(|file| file.map(|file| permitted(file, scripts)).transpose())
        {
            Ok(Some(record)) => {
                taken.insert(path, (sum, record.file().name));

                // A crash came before its entry in the list. The record may hold more than Consul's file can.
                let is_own = serde_json::from_slice::<Value>(&bytes)
                    .is_ok_and(|json| json[WRITTEN_AFTER] == last_run);
                if !is_own {
                    changes.push(FileChange::Write {
                        file: record.file(),
                        bytes: record.encode(),
                    });
                }
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(file = path, error, "skipping one of Consul's registrations")
            }
        }
    }
    if taken == read_taken(disk)?.unwrap_or_default() {
        return Ok(false);
    }
    tracing::info!(
        files = changes.len(),
        "taking up Consul's services, checks and heartbeats"
    );
    let removals = gone.into_iter().filter_map(|(path, (_, name))| {
        let folder = RecordFolder::ALL
            .into_iter()
            .find(|folder| path.starts_with(folder.path()))?;
        name.bytes()
            .all(|byte| byte.is_ascii_hexdigit())
            .then_some(FileChange::Remove(RecordFile { folder, name }))
    });
    records::write(disk, &removals.chain(changes).collect::<Vec<_>>()).await?;
    replace_file(disk, TAKEN_FILE, &serde_json::to_vec(&taken)?).await?;
    Ok(true)
}

fn permitted(file: ConsulFile, scripts: ScriptChecks) -> Result<StoredRecord, String> {
    let allows_script =
        scripts == ScriptChecks::All || scripts == ScriptChecks::Files && !file.is_remote;
    match &file.record {
        StoredRecord::Check { definition, .. }
            if runs_programs(&definition.probe) && !allows_script =>
        {
            Err(format!(
                "check {:?} runs a script: set enable_script_checks, and restart",
                definition.id
            ))
        }
        _ => Ok(file.record),
    }
}
