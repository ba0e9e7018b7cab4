//! What an HTTP exchange means: its outcome, and what it does to keys.

use super::tap::{HttpExchange, Undelivered};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// The parameters and the verbs of a transaction that tie a write to a lock.
const FENCING_PARAMETERS: [&str; 3] = ["fence", "acquire", "release"];
const FENCING_VERBS: [&str; 3] = ["check-session", "lock", "unlock"];
/// The verbs that tie it only to what its client has read.
const COMPARING_VERBS: [&str; 4] = ["check-index", "check-not-exists", "cas", "delete-cas"];
/// The parameters of a read that do not change what it is about.
const MANNER_PARAMETERS: [&str; 8] = [
    "index",
    "wait",
    "stale",
    "consistent",
    "cached",
    "token",
    "pretty",
    "hash",
];
/// So much of a text decides its shape.
const MAX_SHAPE_CHARS: usize = 200;

/// What must be true for a write to be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteGuard {
    Nothing,
    /// A key has an index.
    Index,
    /// A session holds a lock.
    Lock,
}

impl WriteGuard {
    fn of(is_fenced: bool, compares: bool) -> WriteGuard {
        match (is_fenced, compares) {
            (true, _) => WriteGuard::Lock,
            (false, true) => WriteGuard::Index,
            (false, false) => WriteGuard::Nothing,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KvEffect {
    Write,
    Delete,
    DeleteTree,
    Acquire,
    Release,
}

/// A change of one key that a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KvOperation {
    pub key: String,
    pub effect: KvEffect,
    pub guard: WriteGuard,
    /// The session that acquires or releases.
    pub session: Option<String>,
    /// As much of the new value as was kept.
    pub value: Vec<u8>,
}

impl HttpExchange {
    /// Whether its client was told that it took effect.
    pub fn is_done(&self) -> bool {
        self.status == Some(200) && self.response.trim_ascii() != b"false"
    }

    /// Whether it certainly took effect.
    pub fn is_applied(&self) -> bool {
        self.is_done() || self.is_lost()
    }

    /// Whether it took effect, and its client got no response.
    pub fn is_lost(&self) -> bool {
        self.undelivered == Some(Undelivered::Lost)
    }

    /// Whether it asks for a change. A transaction may only read.
    pub fn is_write(&self) -> bool {
        match self.method.as_str() {
            "GET" | "HEAD" => false,
            _ => self.route() != "txn" || !self.kv_operations().is_empty(),
        }
    }

    /// The index beyond which a blocking query waits.
    pub fn awaited_index(&self) -> Option<u64> {
        let index = self.parameter("index")?.parse().ok()?;
        (self.method == "GET" && index > 0).then_some(index)
    }

    pub fn is_blocking(&self) -> bool {
        self.awaited_index().is_some()
    }

    /// Whether a read has told its client the state. A key that does not exist is one.
    pub fn has_result(&self) -> bool {
        matches!(self.status, Some(200 | 404)) && self.undelivered.is_none()
    }

    /// What a read is about, such as `GET /v1/health/service/web?passing`.
    pub fn result_name(&self) -> String {
        self.line_without(&MANNER_PARAMETERS)
    }

    /// What requests from one place in a program have in common.
    pub fn kind(&self) -> String {
        let names = self.parameters().filter_map(|pair| pair.split('=').next());
        let names = Vec::from_iter(names).join("&");
        format!("{} {}?{names}", self.method, shape_of(&self.route()))
    }

    /// Whether it reads `key`, by its name or in a tree.
    pub fn reads_key(&self, key: &str) -> bool {
        let route = self.route();
        let Some(name) = route.strip_prefix("kv/").filter(|_| self.method == "GET") else {
            return false;
        };
        name == key || self.is_of_tree() && key.starts_with(name)
    }

    pub fn is_of_tree(&self) -> bool {
        self.parameter("recurse")
            .or(self.parameter("keys"))
            .is_some()
    }

    /// Whether it got a server error, or no response.
    pub fn met_outage(&self) -> bool {
        self.status.is_none_or(|status| status >= 500)
    }

    /// Whether its target, or its transaction, names this session.
    pub fn mentions(&self, session: &str) -> bool {
        self.target.contains(session)
            || self.target.starts_with("/v1/txn") && self.has_in_body(session)
    }

    pub fn has_in_body(&self, text: &str) -> bool {
        let mut windows = self.request.windows(text.len().max(1));
        windows.any(|it| it == text.as_bytes())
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
            "DELETE" if has("recurse") => KvEffect::DeleteTree,
            "DELETE" => KvEffect::Delete,
            _ => return Vec::new(),
        };
        let guard = WriteGuard::of(FENCING_PARAMETERS.into_iter().any(has), has("cas"));

        let session = self.parameter("acquire").or(self.parameter("release"));
        vec![KvOperation {
            key: key.to_owned(),
            effect,
            guard,
            session: session.map(str::to_owned),
            value: self.request.clone(),
        }]
    }
}

impl KvOperation {
    pub fn deletes(&self, key: &str) -> bool {
        match self.effect {
            KvEffect::Delete => key == self.key,
            KvEffect::DeleteTree => key.starts_with(&self.key),
            KvEffect::Write | KvEffect::Acquire | KvEffect::Release => false,
        }
    }
}

/// A text with `#` in place of its numbers and IDs.
pub(super) fn shape_of(text: &str) -> String {
    let is_id = |word: &str| {
        word.contains(|c: char| c.is_ascii_digit())
            || word.len() >= 4 && word.chars().all(|c| c.is_ascii_hexdigit())
    };
    let text = String::from_iter(text.chars().take(MAX_SHAPE_CHARS));
    let mut shape = String::new();

    for part in text.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let word = part.trim_end_matches(|c: char| !c.is_alphanumeric());
        shape += if is_id(word) { "#" } else { word };
        shape += &part[word.len()..];
    }
    shape
}

/// A field of a JSON object. As in the API, the case of its name does not matter.
pub(super) fn field_of<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    let found = fields.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

fn operations_of_transaction(body: &Value) -> Vec<KvOperation> {
    let all = body.as_array().into_iter().flatten();
    let all = all.map(|operation| field_of(operation, "KV"));

    let verbs = Vec::from_iter(all.clone().filter_map(|kv| field_of(kv, "Verb").as_str()));
    let has_any = |among: &[&str]| verbs.iter().any(|verb| among.contains(verb));
    let guard = WriteGuard::of(has_any(&FENCING_VERBS), has_any(&COMPARING_VERBS));

    let operation = |kv: &Value| {
        let text = |name| field_of(kv, name).as_str();
        let effect = match text("Verb")? {
            "set" | "cas" => KvEffect::Write,
            "delete" | "delete-cas" => KvEffect::Delete,
            "delete-tree" => KvEffect::DeleteTree,
            "lock" => KvEffect::Acquire,
            "unlock" => KvEffect::Release,
            _ => return None,
        };

        let value = text("Value").and_then(|value| STANDARD.decode(value).ok());
        Some(KvOperation {
            key: text("Key")?.to_owned(),
            effect,
            guard,
            session: text("Session").map(str::to_owned),
            value: value.unwrap_or_default(),
        })
    };
    all.filter_map(operation).collect()
}
