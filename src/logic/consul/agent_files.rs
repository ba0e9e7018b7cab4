//! The files in the data directory of a Consul client agent.

use super::catalog::read_service;
use super::record::{ConsulRow, compact, merged};
use crate::config::definition::check_from_json;
use crate::logic::local::{CheckState, Embedding, RecordFolder, StoredRecord, is_maintenance};
use crate::model::{CheckDefinition, CheckStatus, Probe, Timestamp, quote};
use serde_json::{Value, json};

/// The fields of `ChkType` that a registration has too.
const PROBE_FIELDS: &str = "HTTP Method Header Body DisableRedirects TCP TCPUseTLS UDP H2PING GRPC GRPCUseTLS OSService TLSServerName \
    TLSSkipVerify ScriptArgs DockerContainerID Shell AliasNode AliasService SuccessBeforePassing FailuresBeforeWarning \
    FailuresBeforeCritical OutputMaxSize Interval Timeout TTL DeregisterCriticalServiceAfter";

/// One of Consul's files, as Muster's record.
#[derive(Debug, Clone, PartialEq)]
pub struct ConsulFile {
    /// The service, check or state.
    pub record: StoredRecord,
    /// Whether it was registered over HTTP, so that a script needs `enable_script_checks`.
    pub is_remote: bool,
}

/// Whether Consul wrote this `serf/local.snapshot`. It buffers its lines of text, so the file may be empty.
pub fn is_member_file(bytes: &[u8]) -> bool {
    let starts = [
        "alive: ",
        "not-alive: ",
        "clock: ",
        "event-clock: ",
        "query-clock: ",
        "coordinate: ",
        "leave\n",
    ];
    bytes.is_empty()
        || starts
            .iter()
            .any(|start| bytes.starts_with(start.as_bytes()))
}

/// Reads a file in `folder`. `None` for a heartbeat that has expired by `now`.
///
/// # Errors
/// If it is malformed, or needs something that Muster lacks.
pub fn read_agent_file(
    folder: RecordFolder,
    bytes: &[u8],
    now: Timestamp,
) -> Result<Option<ConsulFile>, String> {
    let json: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let file = ConsulRow(&json);
    let record = match folder {
        RecordFolder::Services => {
            let service = file.child("Service");
            let why = format!(
                "{} is a proxy or gateway, and Muster has no service mesh",
                quote(service.text("ID")?)
            );
            StoredRecord::Service {
                spec: read_service(service)?.ok_or(why)?,
                token: file.field("Token")?,
            }
        }
        RecordFolder::Checks => read_check(file)?,
        RecordFolder::States
            if file.field::<u64>("Expires")? <= now.as_unix_nanos() / 1_000_000_000 =>
        {
            return Ok(None);
        }
        RecordFolder::States => {
            let status = CheckStatus::parse(file.text("Status")?)
                .ok_or("Status must be passing, warning or critical")?;
            StoredRecord::State(CheckState {
                check: file.field("CheckID")?,
                status,
                output: file.field("Output")?,
                at: now,
            })
        }
    };
    Ok(Some(ConsulFile {
        record,
        is_remote: file.text("Source")? != "local",
    }))
}

fn read_check(file: ConsulRow<'_>) -> Result<StoredRecord, String> {
    let (check, kind) = (file.child("Check"), file.child("ChkType"));
    check.check_tenancy()?;
    let (id, service) = (check.text("CheckID")?, check.text("ServiceID")?);
    let mut probe = compact(
        PROBE_FIELDS
            .split_whitespace()
            .map(|name| (name, kind.0[name].clone()))
            .collect(),
    );
    if is_maintenance(id) {
        // No registration can describe it, so it is parsed as a TTL check.
        probe = json!({"TTL": "1s"});
    }
    let more = json!({"ID": id, "Name": id, "Notes": check.text("Notes")?, "ServiceID": service, "H2PingUseTLS": kind.0["H2PingUseTLS"] != false});
    let parsed = check_from_json(merged(probe, more).to_string().as_bytes())
        .map_err(|error| format!("check {}: {error}", quote(id)))?;
    let mut definition = CheckDefinition {
        name: check.field("Name")?,
        token: file.field("Token")?,
        ..parsed
    };
    if is_maintenance(id) {
        (definition.probe, definition.initial) = (Probe::Maintenance, Some(CheckStatus::Critical));
    }
    let is_alone = service.is_empty() || is_maintenance(id) || !check.text("Interval")?.is_empty();
    Ok(StoredRecord::Check {
        definition,
        embedding: if is_alone {
            Embedding::Alone
        } else {
            Embedding::InService
        },
    })
}
