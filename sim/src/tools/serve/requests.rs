//! What an HTTP exchange means: its outcome, and what it does to keys.

use super::tap::HttpExchange;
use serde_json::Value;

/// The parameters and the verbs of a transaction that make a write conditional.
const FENCING_PARAMETERS: [&str; 4] = ["fence", "cas", "acquire", "release"];
const FENCING_VERBS: [&str; 7] = [
    "check-session",
    "check-index",
    "check-not-exists",
    "cas",
    "delete-cas",
    "lock",
    "unlock",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KvEffect {
    Write,
    Delete,
    Acquire,
    Release,
}

/// A change of one key that a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KvOperation {
    pub key: String,
    pub effect: KvEffect,
    /// Whether the request has any condition.
    pub is_fenced: bool,
}

impl HttpExchange {
    /// Whether it certainly took effect.
    pub fn is_done(&self) -> bool {
        self.status == Some(200) && self.response.trim_ascii() != b"false"
    }

    /// Whether it got a server error, or no response.
    pub fn met_outage(&self) -> bool {
        self.status.is_none_or(|status| status >= 500)
    }

    /// Whether its target, or its transaction, names this session.
    pub fn mentions(&self, session: &str) -> bool {
        let is_in_body = || {
            self.request
                .windows(session.len())
                .any(|it| it == session.as_bytes())
        };
        self.target.contains(session) || self.target.starts_with("/v1/txn") && is_in_body()
    }

    /// A copy that is small enough to keep.
    pub fn as_evidence(&self) -> HttpExchange {
        let is_false = self.response.trim_ascii() == b"false";
        HttpExchange {
            method: self.method.clone(),
            target: self.target.clone(),
            request: Vec::new(),
            response: if is_false {
                b"false".to_vec()
            } else {
                Vec::new()
            },
            ..*self
        }
    }

    /// The request's body. Null if it is not JSON, or was too long to keep.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.request).unwrap_or_default()
    }

    pub fn kv_operations(&self) -> Vec<KvOperation> {
        let route = self.route();
        if route == "txn" {
            return operations_of_transaction(&self.json());
        }
        let Some(key) = route.strip_prefix("kv/") else {
            return Vec::new();
        };

        let has = |name: &str| self.parameter(name).is_some();
        let effect = match self.method.as_str() {
            "PUT" if has("acquire") => KvEffect::Acquire,
            "PUT" if has("release") => KvEffect::Release,
            "PUT" => KvEffect::Write,
            "DELETE" => KvEffect::Delete,
            _ => return Vec::new(),
        };
        vec![KvOperation {
            key: key.to_owned(),
            effect,
            is_fenced: FENCING_PARAMETERS.into_iter().any(has),
        }]
    }
}

/// A field of a JSON object. As in the API, the case of its name does not matter.
pub(super) fn field_of<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    let found = fields.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

fn operations_of_transaction(body: &Value) -> Vec<KvOperation> {
    let verbs = body
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|operation| {
            let kv = field_of(operation, "KV");
            field_of(kv, "Verb")
                .as_str()
                .zip(field_of(kv, "Key").as_str())
        });
    let is_fenced = verbs.clone().any(|(verb, _)| FENCING_VERBS.contains(&verb));

    let operation = |(verb, key): (&str, &str)| {
        let effect = match verb {
            "set" | "cas" => KvEffect::Write,
            "delete" | "delete-cas" | "delete-tree" => KvEffect::Delete,
            "lock" => KvEffect::Acquire,
            "unlock" => KvEffect::Release,
            _ => return None,
        };
        Some(KvOperation {
            key: key.to_owned(),
            effect,
            is_fenced,
        })
    };
    verbs.filter_map(operation).collect()
}
