//! Requests to Consul's HTTP API, and its responses.

use bytes::Bytes;
use muster_acl::Denial;
use muster_model::{ErrorKind, Index};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::Value;
use std::fmt::{self, Display};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.');
const MAX_ERROR_BYTES: usize = 1_024;

/// Escapes a user's text for a path or query.
pub fn escaped(text: impl AsRef<[u8]>) -> String {
    percent_encode(text.as_ref(), ESCAPED).to_string()
}

/// A position in Consul's log. It says nothing about this cluster's, which is usually far shorter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
pub struct ConsulIndex(u64);

impl ConsulIndex {
    /// The index of a forwarded blocking query, which its client got from an earlier one.
    pub fn of_client(index: Index) -> Option<ConsulIndex> {
        (index > 0).then_some(ConsulIndex(index))
    }

    /// What a client is told. An answer with it must be marked as Consul's.
    pub fn for_client(self) -> Index {
        self.0
    }

    /// Reads `X-Consul-Index`; `None` if it is no unsigned integer.
    pub fn parse(header: &str) -> Option<ConsulIndex> {
        header.parse().ok().map(ConsulIndex)
    }
}

impl Display for ConsulIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A request to Consul's HTTP API.
#[derive(Clone)]
pub struct ConsulRequest {
    /// The HTTP method.
    pub method: &'static str,
    /// The path and query after `/v1/`.
    pub target: String,
    /// Empty if the request has none.
    pub body: Bytes,
}

impl ConsulRequest {
    /// A request without a body.
    pub fn new(method: &'static str, target: impl Into<String>) -> ConsulRequest {
        ConsulRequest {
            method,
            target: target.into(),
            body: Bytes::new(),
        }
    }

    /// A linearizable read.
    pub fn read(target: impl Into<String>) -> ConsulRequest {
        ConsulRequest::new("GET", target).with("consistent", "")
    }

    /// A `PUT` with a JSON body.
    pub fn put(target: impl Into<String>, body: &Value) -> ConsulRequest {
        ConsulRequest {
            body: body.to_string().into(),
            ..ConsulRequest::new("PUT", target)
        }
    }

    /// Adds a parameter, whose value must need no escaping.
    pub fn with(self, name: &str, value: impl Display) -> ConsulRequest {
        ConsulRequest {
            target: format!(
                "{}{}{name}={value}",
                self.target,
                if self.target.contains('?') { '&' } else { '?' }
            ),
            ..self
        }
    }
}

/// A response from Consul's HTTP API.
#[derive(Clone, Default)]
pub struct ConsulResponse {
    /// The HTTP status code.
    pub status: u16,
    /// `X-Consul-Index`.
    pub index: Option<ConsulIndex>,
    /// `X-Consul-Results-Filtered-By-ACLs`, which older releases never send.
    pub is_filtered: bool,
    /// `X-Consul-Default-Acl-Policy`, likewise.
    pub default_policy: Option<String>,
    /// The whole body.
    pub body: Bytes,
}

impl ConsulResponse {
    /// The body of a success. A transaction that was rolled back counts as one.
    pub fn json(&self) -> Result<Value, String> {
        match self.status {
            200 if self.body.is_empty() => Ok(Value::Null),
            200 | 409 => serde_json::from_slice(&self.body)
                .map_err(|error| format!("Consul's response is not JSON: {error}")),
            _ => Err(self.error()),
        }
    }

    /// The error in the words that clients match on.
    pub fn error(&self) -> String {
        match self.denial() {
            Some(denial) => denial.to_string(),
            None => format!("Consul responded with {}: {}", self.status, self.message()),
        }
    }

    /// The denial that the response reports. Consul tells its kinds apart only by their messages.
    pub fn denial(&self) -> Option<Denial> {
        let message = self.message();
        if matches!(self.status, 403 | 404) && message.contains("ACL not found") {
            return Some(Denial::NotFound);
        }
        if self.status != 403 {
            return None;
        }

        let reason = match message.strip_prefix("Permission denied") {
            Some("") => "refused by Consul",
            rest => rest.unwrap_or(&message).trim_start_matches(": "),
        };
        Some(Denial::Forbidden(reason.to_owned()))
    }

    /// Whether one of Consul's limits on connections or rates was reached. The request then had no effect.
    pub fn is_rate_limited(&self) -> bool {
        self.status == 429 || self.status >= 500 && self.message().contains("rate limit exceeded")
    }

    /// Whether the token lacks a permission, also for an operation of a transaction.
    pub fn is_forbidden(&self) -> bool {
        let words = b"Permission denied";
        matches!(self.denial(), Some(Denial::Forbidden(_)))
            || self.status == 409 && self.body.windows(words.len()).any(|it| it == words)
    }

    /// Whether the response reports that the request's session does not exist.
    pub fn lacks_session(&self) -> bool {
        ErrorKind::of_consul_text(&self.message()) == Some(ErrorKind::SessionNotFound)
    }

    fn message(&self) -> String {
        let text = String::from_utf8_lossy(&self.body[..self.body.len().min(MAX_ERROR_BYTES)]);
        text.trim()
            .trim_start_matches("rpc error making call: ")
            .to_owned()
    }
}
