//! The requests to the agent, each with its timeout, and their responses.

use super::objects::nullable;
use super::options::SyncOptions;
use super::rows::{ListedRow, READINESS, ReadinessCheck};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_client::message::{HttpRequest, HttpResponse};
use muster_client::target::path;
use muster_model::duration;
use muster_model::simulation::{if_planted, is_planted};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Above an agent's own deadline for a request.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A graceful shutdown waits no longer. The session then expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_WAIT: Duration = Duration::from_secs(10);

/// The operations with which each write begins.
pub(super) const FENCE_OPS: usize = 2;

pub(super) type CatalogCall = (HttpRequest, Duration);

fn call(method: &'static str, target: String, body: String, timeout: Duration) -> CatalogCall {
    let request = HttpRequest {
        method,
        target,
        headers: Vec::new(),
        body: body.into_bytes(),
    };
    (request, timeout)
}

fn txn(ops: &[Value]) -> CatalogCall {
    let target = "/v1/txn?consistent".to_owned();
    call("PUT", target, json!(ops).to_string(), CALL_TIMEOUT)
}

pub(super) fn read_node(options: &SyncOptions) -> CatalogCall {
    txn(&[json!({"Node": {"Verb": "get", "Node": {"Node": options.node.as_str()}}})])
}

/// It takes effect only if the node still has the `ModifyIndex` in `node`. The lock is deleted with it, so that a
/// former owner's writes are fenced from the moment of a takeover.
pub(super) fn write_node(options: &SyncOptions, node: &Value) -> CatalogCall {
    txn(&[
        json!({"Node": {"Verb": "cas", "Node": node}}),
        json!({"KV": {"Verb": "delete", "Key": options.lock_key()}}),
    ])
}

/// The session is on the synced node, so that it depends on no agent. Writes are fenced, so it needs no lock-delay.
pub(super) fn create_session(options: &SyncOptions) -> CatalogCall {
    let session = json!({
        "Name": format!("kubernetes sync {}", options.replica), "Node": options.node.as_str(), "NodeChecks": [],
        "TTL": duration::format(options.session_ttl), "LockDelay": "0s",
    });
    let target = "/v1/session/create".to_owned();
    call("PUT", target, session.to_string(), CALL_TIMEOUT)
}

pub(super) fn renew_session(options: &SyncOptions, session: &str) -> CatalogCall {
    let target = format!("/v1/session/renew/{}", path(session));
    call("PUT", target, String::new(), options.session_ttl / 2)
}

pub(super) fn destroy_session(session: &str) -> CatalogCall {
    let target = format!("/v1/session/destroy/{}", path(session));
    call("PUT", target, String::new(), RELEASE_TIMEOUT)
}

/// `sequence` makes the value a new one, so that the key's index changes even if the session holds it already.
fn lock_op(options: &SyncOptions, session: &str, sequence: u64) -> Value {
    let value = json!({"Replica": options.replica, "Sequence": sequence}).to_string();
    json!({"KV": {"Verb": "lock", "Key": options.lock_key(), "Session": session, "Value": STANDARD.encode(value)}})
}

fn fence_op(options: &SyncOptions, index: u64) -> Value {
    let verb = if is_planted("unfenced-sync") {
        "get-or-empty"
    } else {
        "check-index"
    };
    json!({"KV": {"Verb": verb, "Key": options.lock_key(), "Index": index}})
}

pub(super) fn lock(options: &SyncOptions, session: &str, sequence: u64) -> CatalogCall {
    txn(&[lock_op(options, session, sequence)])
}

/// It fails unless the lock's key still has this index.
pub(super) fn verify_lock(options: &SyncOptions, index: u64) -> CatalogCall {
    txn(&[fence_op(options, index)])
}

pub(super) fn await_lock(options: &SyncOptions, index: u64) -> CatalogCall {
    let (key, wait) = (path(&options.lock_key()), duration::format(LOCK_WAIT));
    let target = format!("/v1/kv/{key}?index={index}&wait={wait}");
    call("GET", target, String::new(), 2 * LOCK_WAIT)
}

/// `?consistent` overrules an agent's `discovery_max_stale`.
pub(super) fn read_services(options: &SyncOptions, timeout: Duration) -> CatalogCall {
    let node = path(options.node.as_str());
    let target = format!("/v1/catalog/node-services/{node}?consistent");
    call("GET", target, String::new(), timeout)
}

pub(super) fn read_checks(options: &SyncOptions, timeout: Duration) -> CatalogCall {
    let target = format!("/v1/health/node/{}?consistent", path(options.node.as_str()));
    call("GET", target, String::new(), timeout)
}

/// Each write requires the index that the last one has given the lock's key, and gives it a new one. So it fails after
/// the lock is lost, after a restore of an older snapshot, and if it is overtaken by this holder's own retry.
pub(super) fn write(
    options: &SyncOptions,
    (session, sequence): (&str, u64),
    index: u64,
    ops: &[String],
) -> CatalogCall {
    let mut fence: [Value; FENCE_OPS] = [
        fence_op(options, index),
        lock_op(options, session, sequence),
    ];
    if_planted!("unfenced-sync" => fence[1] = fence[0].clone());

    let body = format!("[{},{},{}]", fence[0], fence[1], ops.join(","));
    call("PUT", "/v1/txn".to_owned(), body, CALL_TIMEOUT)
}

/// The lock's key.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct LockEntry {
    pub create_index: u64,
    pub lock_index: u64,
    pub modify_index: u64,
    pub session: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct FailedOp {
    pub op_index: usize,
    pub what: String,
}

impl FailedOp {
    pub(super) fn is_denied(&self) -> bool {
        self.what.starts_with("Permission denied")
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TxnResultRow {
    #[serde(rename = "KV")]
    entry: Option<LockEntry>,
    node: Option<Value>,
    service: Option<WrittenInstance>,
}

#[derive(Debug, Deserialize)]
struct WrittenInstance {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "ModifyIndex")]
    modify_index: u64,
}

/// A transaction has results or errors.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TxnOutcome {
    #[serde(deserialize_with = "nullable")]
    results: Vec<TxnResultRow>,
    #[serde(deserialize_with = "nullable")]
    pub errors: Vec<FailedOp>,
}

impl TxnOutcome {
    pub(super) fn of(response: &HttpResponse) -> Result<TxnOutcome, String> {
        decode(response, &[200, 409])
    }

    /// Why it was rolled back, if it was.
    pub(super) fn failure(&self) -> Option<&str> {
        self.errors.first().map(|error| error.what.as_str())
    }

    /// The lock's key after the transaction.
    pub(super) fn entry(&self) -> Option<&LockEntry> {
        self.results.iter().rev().find_map(|row| row.entry.as_ref())
    }

    /// The result of [`read_node`]. A node that is hidden must not pass for a missing one.
    pub(super) fn node(&self) -> Result<Option<&Value>, String> {
        let node = self.results.first().and_then(|row| row.node.as_ref());

        match self.failure() {
            None if node.is_some() => Ok(node),
            None => Err("the token lacks node:read on the node".to_owned()),
            Some(failure) if failure.ends_with("doesn't exist") => Ok(None),
            Some(failure) => Err(failure.to_owned()),
        }
    }

    pub(super) fn index_of(&self, id: &str) -> Option<u64> {
        let mut services = self.results.iter().filter_map(|row| row.service.as_ref());
        services.find(|it| it.id == id).map(|it| it.modify_index)
    }
}

/// The node with its instances.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NodeListing {
    pub node: Option<Value>,
    #[serde(deserialize_with = "nullable")]
    pub services: Vec<ListedRow>,
}

/// Joins the node's instances with the response to [`read_checks`].
pub(super) fn with_checks(
    rows: Vec<ListedRow>,
    response: &HttpResponse,
) -> Result<BTreeMap<Arc<str>, ListedRow>, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct SentCheckRow {
        #[serde(rename = "CheckID")]
        id: String,
        #[serde(rename = "ServiceID")]
        instance: String,
        r#type: String,
        status: String,
    }

    let mut catalog = BTreeMap::new();
    catalog.extend(rows.into_iter().map(|row| (row.id.clone(), row)));

    let checks: Vec<SentCheckRow> = decode(response, &[200])?;
    for check in checks.into_iter().filter(|it| it.r#type == READINESS) {
        if let Some(row) = catalog.get_mut(check.instance.as_str()) {
            row.checks.reserve_exact(1);
            row.checks.push(ReadinessCheck {
                id: check.id,
                is_ready: check.status != "critical",
            });
        }
    }
    Ok(catalog)
}

/// The body of a response that has one of these statuses.
pub(super) fn decode<T: serde::de::DeserializeOwned>(
    response: &HttpResponse,
    statuses: &[u16],
) -> Result<T, String> {
    if !statuses.contains(&response.status) {
        return Err(muster_client::message::unexpected(response));
    }
    muster_client::message::decoded(&response.body)
}
