//! Builds transactions and parses their responses.

use super::connection::{Connection, NoReply, Reply};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use muster_checker::Found;
use muster_model::Index;
use serde_json::{Value, json};
use sim_record::Outcome;
use std::time::Duration;

/// The keys that a transaction read, with `None` for an absent one. `Ok(None)` is a rollback because a condition
/// failed. The error describes a malformed response.
pub type TxnResponse = Result<Outcome<Option<Vec<(String, Option<Found>)>>>, String>;

fn kv(verb: &str, key: &str) -> Value {
    json!({"KV": {"Verb": verb, "Key": key}})
}

/// Writes a key.
pub fn set(key: &str, value: &str) -> Value {
    json!({"KV": {"Verb": "set", "Key": key, "Value": STANDARD.encode(value)}})
}

/// Writes a key if it was last changed at `index`; 0: if it is not there.
pub fn cas(key: &str, value: &str, index: Index) -> Value {
    json!({"KV": {"Verb": "cas", "Key": key, "Value": STANDARD.encode(value), "Index": index}})
}

/// Deletes a key.
pub fn delete(key: &str) -> Value {
    kv("delete", key)
}

/// Deletes a key if it was last changed at `index`.
pub fn delete_cas(key: &str, index: Index) -> Value {
    json!({"KV": {"Verb": "delete-cas", "Key": key, "Index": index}})
}

/// Reads a key, which may be absent.
pub fn show(key: &str) -> Value {
    kv("get-or-empty", key)
}

/// Reads all keys with a prefix.
pub fn show_tree(prefix: &str) -> Value {
    kv("get-tree", prefix)
}

/// Requires that a key's `ModifyIndex` is `index`; 0: that it is absent.
pub fn check(key: &str, index: Index) -> Value {
    match index {
        0 => kv("check-not-exists", key),
        index => json!({"KV": {"Verb": "check-index", "Key": key, "Index": index}}),
    }
}

/// Sends a transaction and parses the response.
pub async fn ask(
    connection: &mut Connection,
    operations: Vec<Value>,
    timeout: Duration,
) -> TxnResponse {
    let body = Value::Array(operations).to_string();
    match connection
        .ask(Method::PUT, "/v1/txn", body.into(), timeout)
        .await
    {
        Ok(reply) => read(&reply),
        Err(NoReply::NotSent) => Ok(Outcome::Failed),
        Err(NoReply::Unknown) => Ok(Outcome::Unknown),
    }
}

fn read(reply: &Reply) -> TxnResponse {
    let garbled = || {
        Err(format!(
            "a transaction was answered {} {}",
            reply.status,
            reply.body.escape_ascii()
        ))
    };
    match reply.status {
        200 => {}
        409 => return Ok(Outcome::Ok(None)),
        500 if reply.denies_effect() => return Ok(Outcome::Failed),
        500 => return Ok(Outcome::Unknown),
        _ => return garbled(),
    }
    let parsed: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let rows = parsed["Results"].as_array().map(|rows| {
        rows.iter()
            .map(|row| shown(&row["KV"]))
            .collect::<Option<Vec<_>>>()
    });
    match rows {
        Some(Some(rows)) => Ok(Outcome::Ok(Some(rows))),
        Some(None) => garbled(),
        // A transaction without reads has no results.
        None if parsed["Results"].is_null() && parsed["Errors"].is_null() => {
            Ok(Outcome::Ok(Some(Vec::new())))
        }
        None => garbled(),
    }
}

fn shown(row: &Value) -> Option<(String, Option<Found>)> {
    let key = row["Key"].as_str()?.to_owned();
    let (modify, create): (Index, Index) =
        (row["ModifyIndex"].as_u64()?, row["CreateIndex"].as_u64()?);
    if modify == 0 {
        return Some((key, None));
    }
    let value = match &row["Value"] {
        Value::String(text) => String::from_utf8(STANDARD.decode(text).ok()?).ok()?,
        _ => String::new(),
    };
    Some((
        key,
        Some(Found {
            value: value.into(),
            modify,
            create,
        }),
    ))
}
