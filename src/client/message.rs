//! Requests and responses, and the error messages about them.

use muster_model::ErrorKind;
use serde::de::DeserializeOwned;
use std::io;

/// A buffered HTTP request to an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpRequest {
    /// `GET`, `PUT`, ...
    pub method: &'static str,
    /// Path and query, percent-encoded.
    pub target: String,
    /// Header names and values.
    pub headers: Vec<(&'static str, String)>,
    /// The whole body.
    pub body: Vec<u8>,
}

/// A buffered HTTP response from an agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// `X-Consul-Index`, for the next blocking query.
    pub index: Option<u64>,
    /// The fencing token of the lock that was just taken.
    pub lock_token: Option<String>,
    /// `X-Muster-Error`, which Consul does not send.
    pub error_name: Option<String>,
    /// Whether ACLs have hidden some of the results.
    pub is_filtered: bool,
    /// The whole body.
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Why the request failed. The message counts only if the agent names no kind.
    pub fn error_kind(&self) -> Option<ErrorKind> {
        match &self.error_name {
            Some(name) => ErrorKind::of_name(name),
            None if self.status >= 500 => {
                ErrorKind::of_consul_text(&String::from_utf8_lossy(&self.body))
            }
            None => None,
        }
    }
}

/// The error message for an unreachable agent, with a hint.
pub fn unanswered(agent: &dyn std::fmt::Display, error: &io::Error) -> String {
    let agent = agent.to_string();
    let advice = match (error.kind(), agent.starts_with("unix://")) {
        (io::ErrorKind::ConnectionRefused, _) | (io::ErrorKind::NotFound, true) => {
            "Is the agent running? If it serves HTTP elsewhere, give -http-addr or CONSUL_HTTP_ADDR"
        }
        (io::ErrorKind::TimedOut, false) => {
            "Is the agent's host up, and no firewall in between? -http-addr or CONSUL_HTTP_ADDR names another"
        }
        (io::ErrorKind::PermissionDenied, true) => {
            "This user must be allowed to write to the socket: see the agent's unix_sockets"
        }
        (io::ErrorKind::PermissionDenied, false) => {
            "If the agent requires a client certificate, pass one with -client-cert and -client-key"
        }
        (
            io::ErrorKind::ConnectionReset
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::UnexpectedEof,
            _,
        ) => {
            "The connection was closed. An agent does that at its limits of connections and open files, and says so in its \
             log. If that is no HTTP port, check -http-addr or CONSUL_HTTP_ADDR"
        }
        _ => "Check -http-addr or CONSUL_HTTP_ADDR",
    };
    format!("no answer from {agent}: {error}. {advice}")
}

/// The error message for an unexpected response.
pub fn unexpected(response: &HttpResponse) -> String {
    let body = String::from_utf8_lossy(&response.body);
    let why = match (response.status, body.trim_end()) {
        (429, "") => {
            "the agent's rate limit exceeded: try again later, or raise its limits.rpc_rate"
        }
        (_, text) => text,
    };
    format!("Unexpected response code: {} ({why})", response.status)
}

/// Reads a JSON answer.
pub fn decoded<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|e| {
        format!("the answer is not what an agent sends: {e}. Check -http-addr or CONSUL_HTTP_ADDR")
    })
}
