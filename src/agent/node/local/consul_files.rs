//! Shares the registrations in a data directory with a Consul agent that has run there, and may run there again.
//!
//! Each of Consul's files is copied once, or a service that is deregistered later would return with the next start. It
//! is copied again if Consul has run here meanwhile. In the other direction, Consul's files follow the registrations a
//! moment after each change. That is never worth failing a registration, or a shutdown.

use super::{LocalAgent, records};
use crate::config::{ScriptChecks, runs_programs};
use crate::logic::consul::{ConsulFile, is_member_file, read_agent_file, write_agent_file};
use crate::logic::local::{FileChange, RecordFile, RecordFolder, StoredRecord};
use crate::runtime::{Disk, Runtime, replace_file, sleep};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

/// For each file that was copied, a CRC-32 and the name of the copy.
const TAKEN_FILE: &str = "consul-files.json";
/// In a file that Muster wrote for Consul: the checksum of Consul's last run by then.
const WRITTEN_AFTER: &str = "MusterWrittenAfter";
/// Between two updates of Consul's files, each of which reads all registrations.
const HAND_BACK_PAUSE: Duration = Duration::from_millis(500);

/// The contents of [`TAKEN_FILE`], by path.
type TakenFiles = BTreeMap<String, (u32, String)>;

fn read_taken<D: Disk>(disk: &D) -> io::Result<Option<TakenFiles>> {
    let invalid = |error| {
        io::Error::other(format!(
            "{TAKEN_FILE}: {error}: delete it to take up all of Consul's files again"
        ))
    };
    let bytes = records::existing(disk, TAKEN_FILE)?;
    bytes
        .map(|bytes| serde_json::from_slice(&bytes).map_err(invalid))
        .transpose()
}

/// Every run of Consul changes this file.
fn member_file<D: Disk>(disk: &D) -> io::Result<Vec<u8>> {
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

impl<R: Runtime> LocalAgent<R> {
    /// Keeps Consul's files current, in a directory that is shared with it.
    pub(super) async fn keep_consuls_files(&self) {
        if !self.0.is_shared_with_consul {
            return;
        }

        loop {
            self.update_consuls_files().await;
            sleep::<R>(HAND_BACK_PAUSE).await;
            self.0.registrations_written.notified().await;
        }
    }

    pub(super) async fn update_consuls_files(&self) {
        if !self.0.is_shared_with_consul {
            return;
        }

        let _no_changes = self.0.changing.lock().await;
        if let Err(error) = hand_back::<R>(&self.0.disk).await {
            tracing::warn!(%error, "cannot update Consul's files: Consul would start here with older registrations");
        }
    }
}

/// Makes Consul's files of services and checks match Muster's. Those that were skipped stay.
async fn hand_back<R: Runtime>(disk: &R::Disk) -> io::Result<()> {
    let before = read_taken(disk)?.unwrap_or_default();
    let last_run = crc32fast::hash(&member_file(disk)?);
    let mut taken = before.clone();

    for folder in [RecordFolder::Services, RecordFolder::Checks] {
        let is_here = |path: &str| {
            path.rsplit_once('/')
                .is_some_and(|(dir, _)| dir == folder.path())
        };
        let originals = before.iter().filter(|(path, _)| is_here(path));
        let mut originals =
            BTreeMap::from_iter(originals.map(|(path, (_, copy))| (copy.clone(), path.clone())));

        for name in disk.list(folder.path())? {
            let file = RecordFile { folder, name };
            let Some(bytes) = records::existing(disk, &format!("{}/{}", folder.path(), file.name))?
            else {
                continue;
            };
            let original = originals.remove(&file.name);
            let Ok(record) = StoredRecord::decode(&file, &bytes) else {
                continue;
            };
            let Some((name, mut json)) = write_agent_file(&record) else {
                continue;
            };

            let path = original.unwrap_or_else(|| format!("{}/{name}", folder.path()));
            json[WRITTEN_AFTER] = last_run.into();
            let wanted = json.to_string().into_bytes();

            let is_current = |bytes: Vec<u8>| {
                bytes == wanted
                    || read_agent_file(folder, &bytes, R::wall())
                        .is_ok_and(|read| read.is_some_and(|it| it.record == record))
            };
            if !records::existing(disk, &path)?.is_some_and(is_current) {
                replace_file(disk, &path, &wanted).await?;
                taken.insert(path, (crc32fast::hash(&wanted) ^ last_run, file.name));
            }
        }

        for path in originals.into_values() {
            records::remove(disk, &path)?;
            taken.remove(&path);
        }
        disk.sync_dir(folder.path()).await?;
    }

    if taken != before {
        replace_file(disk, TAKEN_FILE, &serde_json::to_vec(&taken)?).await?;
    }
    Ok(())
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
