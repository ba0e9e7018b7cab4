//! Reads of keys, now and in the past, and transactions.

use super::{ModelRead, ModelResponse, with_version};
use crate::api::authorization::allows_txn_read;
use crate::api::commands::txn_ops;
use crate::state_model::{ModelRow, Permissions, Row, StateModel};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_model::Key;
use muster_state::{TxnOp, TxnRead};
use serde_json::{Value, json};

impl ModelRead<'_> {
    pub(super) fn kv(self) -> ModelResponse {
        let url = &self.call.url;
        let (name, is_list) = (
            url.path.trim_start_matches("kv/"),
            url.has("recurse") || url.has("keys"),
        );
        if !is_list && !self.may.reads("key", name) {
            return ModelResponse::status(403);
        }
        if url.has("history") {
            return self.changes_of(name);
        }
        // How long a server retains the past is checked by W1 to W6.
        if let Some(status @ (400 | 410)) = self.call.status().filter(|_| url.has("at")) {
            return ModelResponse::status(status);
        }
        let model = url
            .number("at")
            .map_or(self.model, |index| &self.history.at(index).model);
        let rows = model
            .below(name)
            .filter(|(key, _)| (is_list || text(key) == name) && self.may.reads("key", &text(key)));
        let mut rows: Vec<Value> = match url.has("keys") {
            true => rows
                .map(|(key, _)| cut(text(key), name.len(), url.param("separator")).into())
                .collect(),
            false => rows.map(|(key, row)| entry(key, row)).collect(),
        };
        rows.dedup();
        let may_be_empty = url.has("keys") && name.is_empty();
        if rows.is_empty() && !may_be_empty {
            ModelResponse::status(404)
        } else {
            ModelResponse::ok(rows).ordered()
        }
    }

    /// The changes of a key within the window that the response names.
    fn changes_of(self, name: &str) -> ModelResponse {
        let named = |field: &str| {
            self.call
                .response
                .as_ref()
                .and_then(|response| response.body[field].as_u64())
                .unwrap_or(0)
        };
        let (key, window) = (Key::from(name), named("Oldest") + 1..=named("Newest"));
        let steps = self
            .history
            .steps()
            .filter(|(_, after)| window.contains(&after.index));
        let changed = steps.filter(|(_, after)| after.model.touched().contains(&key));
        let change = |model: &StateModel, index| json!({"Index": index, "Entry": model.row(&key).map(|row| entry(&key, row))});
        ModelResponse::ok(
            json!({"Changes": changed.map(|(_, after)| change(&after.model, after.index)).collect::<Vec<_>>()}),
        )
    }

    /// A transaction without writes.
    pub(super) fn txn(self) -> Option<ModelResponse> {
        let mut rows = Vec::new();
        for op in txn_ops(&self.call.json())? {
            let TxnOp::Read(read) = op else { return None };
            if matches!(&read, TxnRead::Get { key } if !self.may.reads("key", &text(key))) {
                continue;
            }
            rows.push(
                self.model
                    .read_in_txn(&read)
                    .filter(|_| allows_txn_read(self.may, &read)),
            );
        }
        let rows: Option<Vec<_>> = rows.into_iter().collect();
        Some(txn_results(
            rows.map(|rows| rows.concat()).as_deref(),
            self.may,
        ))
    }
}

/// The response to a transaction that has returned `rows`, or has failed.
pub(in crate::api) fn txn_results(rows: Option<&[ModelRow]>, may: &Permissions) -> ModelResponse {
    let Some(rows) = rows else {
        return ModelResponse::status(409);
    };
    let result = |row: &ModelRow| match row {
        ModelRow::Entry(key, row) => may
            .reads("key", &text(key))
            .then(|| json!({"KV": entry(key, row)})),
        ModelRow::Node(node, version) => {
            Some(json!({"Node": with_version(json!({"Node": node}), *version)}))
        }
        ModelRow::Service(_, id, version) => {
            Some(json!({"Service": with_version(json!({"ID": id}), *version)}))
        }
        ModelRow::Check(node, id, version) => {
            Some(json!({"Check": with_version(json!({"Node": node, "CheckID": id}), *version)}))
        }
    };
    ModelResponse::ok(json!({"Results": rows.iter().filter_map(result).collect::<Vec<_>>()}))
        .ordered()
}

fn entry(key: &Key, row: &Row) -> Value {
    json!({
        "Key": text(key), "Value": STANDARD.encode(&row.value), "Flags": row.flags, "LockIndex": row.locks,
        "Session": row.holder.map(|session| session.to_string()), "CreateIndex": row.created, "ModifyIndex": row.modified,
    })
}

/// Cuts a key after the first separator behind the prefix.
fn cut(mut key: String, prefix: usize, separator: Option<&str>) -> String {
    if let Some(end) = separator
        .and_then(|separator| Some(prefix + key[prefix..].find(separator)? + separator.len()))
    {
        key.truncate(end);
    }
    key
}

fn text(key: &Key) -> String {
    String::from_utf8_lossy(key).into_owned()
}
