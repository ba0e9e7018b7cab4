//! A recorded request with its response.

use super::headers::{CONSISTENCY, OUTCOME};
use muster_checker::Nanos;
use muster_model::Index;
use serde_json::Value;
use sim_record::{HostId, Violation};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The method of a DNS query. Its path is the name, and its status the response code.
pub const DNS: &str = "DNS";

/// The secret of a request without a token.
pub const ANONYMOUS: &str = "anonymous";

/// A violation shows this much of a body.
const MAX_SHOWN: usize = 700;

/// A path with its parameters, which need no escaping.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// The path without `/v1/`.
    pub path: String,
    /// The parameters in order. A flag has an empty value.
    pub params: Vec<(String, String)>,
}

impl Url {
    /// Splits `/v1/PATH?PARAMS`.
    pub fn parse(text: &str) -> Url {
        let (path, params) = text.split_once('?').unwrap_or((text, ""));
        let pair = |param: &str| {
            param
                .split_once('=')
                .map_or((param.into(), String::new()), |(name, value)| {
                    (name.into(), value.into())
                })
        };
        Url {
            path: path.trim_start_matches("/v1/").to_owned(),
            params: params.split_terminator('&').map(pair).collect(),
        }
    }

    /// The value of a parameter.
    pub fn param(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Whether the parameter is there, and is not set to `false`.
    pub fn has(&self, name: &str) -> bool {
        self.param(name).is_some_and(|value| value != "false")
    }

    pub(super) fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.params
            .iter()
            .filter(move |(known, _)| known == name)
            .map(|(_, value)| &**value)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.param(name)?.parse().ok()
    }

    pub(super) fn segments(&self) -> Vec<&str> {
        self.path.split('/').collect()
    }
}

/// A complete response.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ApiResponse {
    /// The HTTP status.
    pub status: u16,
    /// `X-Consul-Index`; 0 if it is missing.
    pub index: Index,
    /// The body. One that is not JSON is a string.
    pub body: Value,
    /// `X-Consul-Lastcontact` plus `Age`: how stale the agent says that the rows are.
    pub staleness: Option<Nanos>,
    /// `X-Cache: HIT`.
    pub is_cache_hit: bool,
    /// `X-Muster-Own-Checks`: the agent has applied its own check results to the rows.
    pub has_own_checks: bool,
    /// `Retry-After`: the request was rejected, and had no effect.
    pub is_rejected: bool,
    /// Those of [`CLAIMING_HEADERS`](super::CLAIMING_HEADERS) that it has.
    pub claims: BTreeMap<&'static str, String>,
}

impl ApiResponse {
    pub(super) fn claim(&self, header: &str) -> Option<&str> {
        self.claims.get(header).map(String::as_str)
    }

    /// Whether it says that its request has had no effect, and never will.
    pub(super) fn denies_effect(&self) -> bool {
        self.is_rejected || matches!(self.claim(OUTCOME), Some("no-effect" | "rejected"))
    }
}

/// A request that may have reached its agent.
#[derive(Debug, Clone, PartialEq)]
pub struct ApiCall {
    /// The agent that received it.
    pub agent: HostId,
    /// That agent's datacenter.
    pub local_datacenter: &'static str,
    /// The agent's process number when the request was sent.
    pub process: u64,
    /// An HTTP method, or [`DNS`].
    pub method: String,
    /// The path and parameters.
    pub url: Url,
    /// The request's body.
    pub body: String,
    /// From sending the request to its response or timeout.
    pub time: Range<Nanos>,
    /// `None` if none arrived.
    pub response: Option<Arc<ApiResponse>>,
    /// For a blocking query: the response whose index it passed.
    pub known: Option<Arc<ApiResponse>>,
    /// Whether it was sent over a connection that a fault may have broken while it was idle.
    pub is_on_old_connection: bool,
    /// Whether every server's log had an unused segment, when it was sent and when it was refused for lack of space.
    pub had_spare_segments: bool,
}

/// A time in which a subscriber waited for the next event of a stream.
#[derive(Debug, Clone, PartialEq)]
pub struct StreamWait {
    /// The blocking query that would have waited for the same change. It has no response.
    pub call: ApiCall,
    /// When the stream began.
    pub opened: Nanos,
}

impl ApiCall {
    /// The datacenter that it is about.
    pub fn datacenter(&self) -> &str {
        let of_name = self
            .url
            .path
            .split('.')
            .find(|label| self.method == DNS && label.starts_with("dc"));
        of_name
            .or(self.url.param("dc"))
            .unwrap_or(self.local_datacenter)
    }

    /// Its ACL token; `None` for the management token.
    pub(super) fn secret(&self) -> Option<&str> {
        match self.url.param("token")? {
            _ if self.url.path == "lock/verify" => None,
            "" => Some(ANONYMOUS),
            secret => Some(secret),
        }
    }

    /// Whether the request asks for that, or its response claims it.
    pub(super) fn is_linearizable(&self) -> bool {
        let claim = self.response.as_ref().and_then(|it| it.claim(CONSISTENCY));
        self.asks_for_linearizability() || matches!(claim, Some("leader" | "consistent"))
    }

    /// Whether it may take effect after its end, for all that its client was told.
    pub(super) fn has_unknown_outcome(&self) -> bool {
        let response = self.response.as_deref();
        response.is_none_or(|it| it.status >= 500 && !it.denies_effect())
    }

    pub(super) fn asks_for_linearizability(&self) -> bool {
        self.method != DNS
            && !self.url.path.starts_with("agent/")
            && !["stale", "max_stale", "cached", "stream"]
                .iter()
                .any(|mode| self.url.has(mode))
    }

    /// Whether its response is an error with these words.
    pub(super) fn says(&self, words: &str) -> bool {
        let text = self.response.as_ref().and_then(|it| it.body.as_str());
        text.is_some_and(|it| it.contains(words))
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    pub(crate) fn status(&self) -> Option<u16> {
        self.response.as_ref().map(|response| response.status)
    }

    /// A violation by this call: the request, its response, and `why` that is wrong.
    pub(crate) fn violates(&self, id: &'static str, why: &str) -> Violation {
        let params: Vec<String> = self
            .url
            .params
            .iter()
            .map(|(name, value)| format!("{name}={value}").trim_end_matches('=').into())
            .collect();
        let request = format!(
            "{} {}?{} {}",
            self.method,
            self.url.path,
            params.join("&"),
            shown(&self.body)
        );
        let response = |it: &Arc<ApiResponse>| {
            format!(
                "{} at index {} {}",
                it.status,
                it.index,
                shown(&it.body.to_string())
            )
        };
        let (response, took) = (
            self.response.as_ref().map_or("nothing".into(), response),
            (self.time.end - self.time.start) / 1_000_000,
        );
        let ApiCall {
            method,
            url: Url { path, .. },
            agent,
            ..
        } = self;
        let message = format!(
            "{method} {path} at {agent}: {why}\n    request: {request}\n    response after {took} ms: {response}"
        );
        Violation {
            id,
            message,
            at: self.time.end,
        }
    }
}

/// The start of a long text.
pub(super) fn shown(text: &str) -> String {
    text.char_indices().nth(MAX_SHOWN).map_or_else(
        || text.to_owned(),
        |(end, _)| format!("{}...", &text[..end]),
    )
}
