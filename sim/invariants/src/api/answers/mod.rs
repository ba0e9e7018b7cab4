//! The model's response to every read of the replicated state, for a state and a token's permissions.

mod acl;
mod catalog;
mod kv;
mod queries;

pub(super) use catalog::ModelInstance;
pub(super) use kv::txn_results;
pub(super) use queries::{rendered, selected};

use super::pattern::ModelResponse;
use super::{ApiCall, ModelHistory};
use crate::state_model::{Permissions, RowVersion, StateModel};
use muster_model::{LockToken, SessionId};
use muster_state::sessions::Behavior;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// One read in one state.
#[derive(Clone, Copy)]
pub(super) struct ModelRead<'a> {
    pub call: &'a ApiCall,
    pub model: &'a StateModel,
    pub may: &'a Permissions,
    /// For reads of the past.
    pub history: &'a ModelHistory,
}

/// The response to `call`. Without permissions the token is unknown. `None` if the model does not know the request.
pub(super) fn answer(
    call: &ApiCall,
    model: &StateModel,
    may: Option<&Permissions>,
    history: &ModelHistory,
) -> Option<ModelResponse> {
    let everything = Permissions::default();
    let known = ModelRead {
        call,
        model,
        may: may.unwrap_or(&everything),
        history,
    }
    .answer()?;
    Some(if may.is_some() {
        known
    } else {
        ModelResponse::status(403)
    })
}

impl ModelRead<'_> {
    fn answer(self) -> Option<ModelResponse> {
        Some(match self.call.url.segments()[..] {
            ["kv", ..] => self.kv(),
            ["txn"] => self.txn()?,
            ["lock", "verify"] => {
                let token = LockToken::parse(self.call.url.param("token")?).ok()?;
                ModelResponse::status(if self.model.tokens().contains(&token) {
                    200
                } else {
                    409
                })
            }
            ["session", "list"] => self.sessions(|_, _| true),
            ["session", "info", wanted] => self.sessions(|id, _| id.to_string() == wanted),
            ["session", "node", wanted] => {
                self.sessions(|_, node| node.eq_ignore_ascii_case(wanted))
            }
            ["operator", "autopilot", "configuration"] => self.autopilot(),
            ["operator", "usage"] => self.usage(),
            ["acl", ..] => self.acl()?,
            ["query", ..] => self.queries()?,
            _ => self.catalog()?,
        })
    }

    fn sessions(self, is_wanted: impl Fn(&SessionId, &str) -> bool) -> ModelResponse {
        let mut rows = Vec::new();
        for (id, session) in &self.model.sessions {
            let (spec, node) = (&session.spec, session.spec.node.as_str());
            if is_wanted(id, node) && self.may.reads("session", node) {
                let service_checks: Vec<Value> = spec
                    .service_checks
                    .iter()
                    .map(|check| json!({"ID": check.id}))
                    .collect();
                let row = json!({
                    "ID": id.to_string(), "Name": spec.name, "Node": node, "LockDelay": spec.lock_delay.as_nanos() as u64,
                    "Behavior": if spec.behavior == Behavior::Delete { "delete" } else { "release" },
                    "TTL": spec.ttl.as_ref().map(|ttl| &ttl.text), "NodeChecks": spec.node_checks, "ServiceChecks": service_checks,
                });
                rows.push(with_version(row, session.version));
            }
        }
        ModelResponse::ok(rows)
    }

    fn usage(self) -> ModelResponse {
        let nodes = &self.model.catalog.nodes;
        let names: Vec<String> = nodes
            .values()
            .flat_map(|node| node.services.values())
            .map(|spec| spec.name.to_lowercase())
            .collect();
        let counts = json!({"Nodes": nodes.len(), "ServiceInstances": names.len(), "Services": BTreeSet::from_iter(&names).len()});
        match self.may.reads("operator", "") {
            true => ModelResponse::ok(
                json!({"Usage": {self.call.url.param("dc").unwrap_or("dc1"): counts}}),
            ),
            false => ModelResponse::status(403),
        }
    }

    fn autopilot(self) -> ModelResponse {
        match &self.model.autopilot {
            _ if !self.may.reads("operator", "") => ModelResponse::status(403),
            Some(row) => ModelResponse::ok(with_version(
                json!({"MaxTrailingLogs": row.spec.max_trailing_logs}),
                row.version,
            )),
            None => ModelResponse::status(500),
        }
    }
}

fn with_version(mut row: Value, version: RowVersion) -> Value {
    (row["CreateIndex"], row["ModifyIndex"]) = (version.created.into(), version.modified.into());
    row
}
