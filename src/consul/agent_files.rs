//! The files in the data directory of a Consul client agent.

use super::catalog::{drop_rejected_meta, is_proxy, read_service, service_json};
use super::record::{ConsulRow, compact, merged, nanos};
use md5::{Digest, Md5};
use muster_config::definition::check_from_json;
use muster_model::{
    CertificateTrust, CheckDefinition, CheckStatus, Probe, Redirects, Timestamp, TlsProbe, quote,
};
use muster_node::local::{CheckState, Embedding, RecordFolder, StoredRecord, is_maintenance};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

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
        RecordFolder::TagChecks => return Err("Consul has no tag checks".to_owned()),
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

/// The fields of `ChkType` that Consul 1.7 lacks. It skips a check that has one, and its service would then pass.
const LATER_FIELDS: &str =
    "DisableRedirects TCPUseTLS UDP H2PING H2PingUseTLS TLSServerName FailuresBeforeWarning";

/// Writes Muster's records for the Consul agent that has used a directory.
pub struct AgentFileWriter {
    /// The [`LATER_FIELDS`] that no file of that agent has. It writes all fields that it knows, even empty ones.
    unknown_fields: BTreeSet<&'static str>,
    /// By service ID. In Muster a check without a token uses its service's.
    tokens: BTreeMap<String, String>,
}

impl AgentFileWriter {
    /// A writer that follows the layout of Consul's own files, `consuls`.
    pub fn new(consuls: impl Iterator<Item = Value>, records: &[StoredRecord]) -> AgentFileWriter {
        let mut unknown_fields = BTreeSet::from_iter(LATER_FIELDS.split_whitespace());
        for file in consuls {
            unknown_fields.retain(|field| file["ChkType"].get(field).is_none());
        }

        let tokens = records.iter().filter_map(|record| match record {
            StoredRecord::Service { spec, token } => Some((spec.id.clone(), token.clone())),
            _ => None,
        });
        AgentFileWriter {
            unknown_fields,
            tokens: tokens.collect(),
        }
    }

    /// The name and content of Consul's file for a service or check. Every release finds a file under the MD5 of its
    /// ID, and newer ones rename it.
    pub fn write(&self, record: &StoredRecord) -> Option<(String, Value)> {
        let (id, token, fields) = match record {
            StoredRecord::Service { spec, .. } if is_proxy(spec) => return None,
            StoredRecord::Service { spec, token } => {
                // Consul would refuse to start.
                let mut accepted = spec.clone();
                drop_rejected_meta(&mut accepted);
                (&spec.id, token, json!({"Service": service_json(&accepted)}))
            }
            StoredRecord::Check { definition, .. } => {
                let inherited = self
                    .tokens
                    .get(&definition.service_id)
                    .filter(|_| definition.token.is_empty());
                (
                    &definition.id,
                    inherited.unwrap_or(&definition.token),
                    self.check_fields(definition),
                )
            }
            StoredRecord::State(_) | StoredRecord::Life(_) | StoredRecord::TagCheck { .. } => {
                return None;
            }
        };

        let name = format!("{:032x}", u128::from_be_bytes(Md5::digest(id).into()));
        Some((
            name,
            merged(fields, json!({"Token": token, "Source": "remote"})),
        ))
    }

    fn check_fields(&self, definition: &CheckDefinition) -> Value {
        let mut check = json!({
            "CheckID": definition.id, "Name": definition.name, "Notes": definition.notes, "ServiceID": definition.service_id,
            "Status": "critical",
        });
        if definition.probe == Probe::Maintenance {
            check["Type"] = "maintenance".into();
            return json!({"Check": check, "ChkType": null});
        }

        let probe = probe_fields(&definition.probe, definition.interval)
            .map(|(kind, fields)| (kind, compact(fields)));
        let is_known = |fields: &Value| {
            self.unknown_fields
                .iter()
                .all(|field| fields.get(field).is_none())
        };
        let Some((kind, probe)) = probe.filter(|(_, fields)| is_known(fields)) else {
            // Without the check, its service would pass.
            check["Notes"] =
                "Consul may be unable to run this check, so it stays critical: register it again"
                    .into();
            return json!({"Check": check, "ChkType": {"TTL": nanos(Duration::from_secs(1))}});
        };

        let thresholds = definition.thresholds;
        let before_warning = thresholds
            .failures_before_warning
            .filter(|_| !self.unknown_fields.contains("FailuresBeforeWarning"));
        let common = json!({
            "Timeout": definition.timeout.map(nanos), "DeregisterCriticalServiceAfter": definition.deregister_after.map(nanos),
            "SuccessBeforePassing": thresholds.success_before_passing, "FailuresBeforeCritical": thresholds.failures_before_critical,
            "FailuresBeforeWarning": before_warning, "OutputMaxSize": definition.output_limit,
        });

        check["Type"] = kind.into();
        json!({"Check": check, "ChkType": merged(probe, compact(common))})
    }
}

/// Consul's type of a check, and its fields.
fn probe_fields(probe: &Probe, interval: Duration) -> Option<(&'static str, Value)> {
    let with_tls = |fields, tls: Option<&TlsProbe>| {
        let tls = tls.map(|it| json!({"TLSServerName": it.server_name, "TLSSkipVerify": it.trust != CertificateTrust::Verified}));
        merged(fields, tls.unwrap_or_default())
    };

    let (kind, fields) = match probe {
        Probe::Ttl { ttl } => return Some(("ttl", json!({"TTL": nanos(*ttl)}))),
        Probe::Alias { node, service } => {
            return Some(("alias", json!({"AliasNode": node, "AliasService": service})));
        }
        Probe::Script { args } => ("script", json!({"ScriptArgs": args})),
        Probe::Docker {
            container,
            shell,
            args,
        } => (
            "docker",
            json!({"DockerContainerID": container, "Shell": shell, "ScriptArgs": args}),
        ),
        Probe::Http(http) if http.expect.is_none() => {
            let fields = json!({
                "HTTP": http.url, "Method": http.method, "Header": (!http.headers.is_empty()).then_some(&http.headers),
                "Body": http.body, "DisableRedirects": http.redirects == Redirects::Refuse,
            });
            ("http", with_tls(fields, Some(&http.tls)))
        }
        Probe::Tcp { addr, tls } => (
            "tcp",
            with_tls(
                json!({"TCP": addr, "TCPUseTLS": tls.is_some()}),
                tls.as_ref(),
            ),
        ),
        Probe::Udp { addr } => ("udp", json!({"UDP": addr})),
        Probe::Grpc { target, tls } => (
            "grpc",
            with_tls(
                json!({"GRPC": target, "GRPCUseTLS": tls.is_some()}),
                tls.as_ref(),
            ),
        ),
        Probe::H2Ping {
            addr,
            tls: Some(tls),
        } => (
            "h2ping",
            with_tls(json!({"H2PING": addr, "H2PingUseTLS": true}), Some(tls)),
        ),
        Probe::H2Ping { tls: None, .. }
        | Probe::Http(_)
        | Probe::Native(_)
        | Probe::Tree(_)
        | Probe::Maintenance => return None,
    };
    Some((kind, merged(fields, json!({"Interval": nanos(interval)}))))
}
