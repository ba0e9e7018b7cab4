//! What a page can ask for, and the answers so far.

use super::{Diversion, Shown, links};
use muster_acl::Rights;
use muster_api::ApiError;
use muster_api::params::Params;
use muster_config::{Config, UiSettings};
use muster_model::{Secret, Timestamp};
use muster_query::browse::{Browse, BrowseSubject, BrowsedPage};
use muster_query::{Query, Rows, SharedRows};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// What the web UI needs of an agent's configuration.
#[derive(Debug, Clone)]
pub struct UiSite {
    /// `ui_config`.
    pub settings: UiSettings,
    pub(crate) node: String,
    /// This agent's datacenter.
    pub datacenter: String,
    pub(crate) dns: Option<SocketAddr>,
    pub(crate) domain: String,
    pub(crate) only_passing: bool,
    pub(crate) allow_unprintable: bool,
    /// How long the leader may take to respond before pages show an outage.
    pub leader_timeout: Duration,
}

impl UiSite {
    /// `None` if the web UI is off.
    pub fn of(config: &Config) -> Option<UiSite> {
        let reachable = |at: &SocketAddr| {
            if at.ip().is_unspecified() {
                (config.advertise_addr, at.port()).into()
            } else {
                *at
            }
        };
        Some(UiSite {
            settings: config.http.ui.clone()?,
            node: config.node_name.to_string(),
            datacenter: config.datacenter.to_string(),
            dns: config.listen.dns.first().map(reachable),
            domain: config.dns.domain.clone(),
            only_passing: config.dns.only_passing,
            allow_unprintable: config.http.allow_unprintable,
            leader_timeout: config.raft.max_round_trip() * 2,
        })
    }
}

/// A browser's request for a page.
#[derive(Clone, Default)]
pub struct UiRequest {
    /// The path below `content_path` and the query, still escaped.
    pub target: String,
    /// The body of a POST.
    pub form: Option<String>,
    /// The scheme and host, as the browser knows them.
    pub origin: String,
    /// Whether ACLs are enabled.
    pub has_acls: bool,
    /// Whether the browser has a live login.
    pub is_logged_in: bool,
    /// Why its cookie is no longer a login, if it has one.
    pub lapse: Option<LoginLapse>,
}

/// Why a browser with a login's cookie is not logged in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginLapse {
    /// It has expired, or was revoked.
    Ended,
    /// This agent does not know it, and no leader can tell.
    Unverified,
}

/// A value that a page asks for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UiNeed {
    /// The datacenter to ask.
    pub dc: String,
    /// Where the value comes from.
    pub source: UiSource,
    /// The same source is fetched again for each number.
    pub round: u64,
}

/// Where the agent gets a value for a page.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum UiSource {
    /// Whether a leader responds.
    Leader,
    /// The permissions of this token, or else of the visitor.
    Rights(Option<Secret>),
    /// Muster's version on each member, by name.
    Releases,
    /// A read of the replicated state.
    Query(Query),
    /// A request to the HTTP API.
    Api(UiCall),
    /// Writes that may be repeated, made for as long as there is time. The result has the number `Done`, and the first
    /// `Error`.
    Writes(Vec<UiCall>),
}

/// A request to the HTTP API, with the visitor's token and address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UiCall {
    /// The HTTP method.
    pub method: &'static str,
    /// Not escaped.
    pub path: Vec<u8>,
    /// The query string, escaped.
    pub query: String,
    /// The request's body.
    pub body: Vec<u8>,
    /// How often a live page repeats it; `None` if it is a blocking query.
    pub poll: Option<Duration>,
}

/// A time without a leader, which pages show as a banner.
#[derive(Debug, Clone, PartialEq)]
pub struct LeaderOutage {
    /// When it began.
    pub since: Timestamp,
    /// Whether some server still answers stale reads.
    pub has_server: bool,
}

/// The value of a [`UiSource`].
pub enum UiValue {
    /// The outage, if no leader responds.
    Leader(Option<LeaderOutage>),
    /// The permissions of a token.
    Rights(Rights),
    /// The result of a query.
    Rows(SharedRows),
    /// The body of an API response.
    Json(Value),
    /// Why there is no value.
    Failed(ApiError),
    /// What this agent last read, and when, in place of a read that failed.
    Remembered(Timestamp, Arc<UiValue>),
}

/// The values that have been fetched for one page.
pub type UiValues = BTreeMap<UiNeed, Arc<UiValue>>;

impl UiCall {
    /// `path` is below `/v1/`.
    pub(super) fn new(method: &'static str, path: impl AsRef<[u8]>) -> UiCall {
        UiCall {
            method,
            path: [b"/v1/", path.as_ref()].concat(),
            query: String::new(),
            body: Vec::new(),
            poll: None,
        }
    }

    pub(super) fn polled(path: &str, millis: u64) -> UiCall {
        UiCall {
            poll: Some(Duration::from_millis(millis)),
            ..UiCall::new("GET", path)
        }
    }

    /// Adds a parameter to the query string.
    pub fn with(mut self, name: &str, value: &str) -> UiCall {
        self.query += &format!("&{name}={}", links::escaped(value.as_bytes()));
        self
    }

    pub(super) fn sending(self, body: &Value) -> UiCall {
        UiCall {
            body: body.to_string().into(),
            ..self
        }
    }
}

impl UiSource {
    /// Whether fetching the value changes something.
    pub fn is_write(&self) -> bool {
        match self {
            UiSource::Api(call) => call.method != "GET",
            UiSource::Writes(_) => true,
            _ => false,
        }
    }

    /// The paths at which the API serves the same rows. If one is blocked, so is this source.
    pub fn api_paths(&self) -> Vec<Vec<u8>> {
        let paths = |routes: &[&str], name: &[u8]| {
            routes
                .iter()
                .map(|route| [b"/v1/", route.as_bytes(), name].concat())
                .collect()
        };
        match self {
            UiSource::Api(call) => vec![call.path.clone()],
            UiSource::Writes(calls) => calls.iter().map(|call| call.path.clone()).collect(),
            UiSource::Query(Query::KvChanges { prefix, .. } | Query::KvKeys { prefix, .. }) => {
                paths(&["kv/"], prefix)
            }
            UiSource::Query(Query::Coordinates { .. }) => paths(&["coordinate/nodes"], b""),
            UiSource::Releases => paths(&["agent/members"], b""),
            UiSource::Query(Query::KvGet { key } | Query::KvHistory { key }) => {
                paths(&["kv/"], key)
            }
            UiSource::Query(Query::Browse(browse)) => {
                match (&browse.subject, browse.subject.key_prefix()) {
                    (BrowseSubject::Locks(_), _) => paths(&["kv/", "session/info/"], b""),
                    (_, Some(prefix)) => paths(&["kv/"], &prefix),
                    (BrowseSubject::Services | BrowseSubject::ServiceLike(_), _) => {
                        paths(&["catalog/services", "health/state/any"], b"")
                    }
                    (BrowseSubject::InstancesOf(service), _) => {
                        paths(&["health/service/"], service.as_bytes())
                    }
                    (BrowseSubject::InstancesOn(node) | BrowseSubject::Checks(node, _), _) => {
                        paths(&["catalog/node/", "health/node/"], node.as_bytes())
                    }
                    _ => paths(&["catalog/nodes", "health/state/any"], b""),
                }
            }
            UiSource::Leader | UiSource::Rights(_) | UiSource::Query(_) => Vec::new(),
        }
    }
}

impl UiValue {
    /// Interprets a response of the API.
    pub fn of_response(status: u16, kind: Option<muster_model::ErrorKind>, body: &[u8]) -> UiValue {
        let json: Value = serde_json::from_slice(body).unwrap_or_default();
        match json["Errors"][0]["What"].as_str() {
            Some(what) => UiValue::Failed(ApiError::new(status, what.to_owned())),
            // Autopilot reports an unhealthy cluster with a 429.
            None if status == 200 || status == 429 && json.is_object() => UiValue::Json(json),
            None if status == 429 && body.ends_with(b"limits.rpc_rate") => {
                UiValue::Failed(ApiError::new(503, "The agent has exceeded limits.rpc_rate"))
            }
            None => UiValue::Failed(ApiError {
                status,
                text: String::from_utf8_lossy(body).into_owned().into(),
                kind,
            }),
        }
    }

    /// Whether a page looks the same with either.
    pub fn is_like(&self, other: &UiValue) -> bool {
        match (self, other) {
            (UiValue::Leader(one), UiValue::Leader(other)) => one == other,
            (UiValue::Rights(one), UiValue::Rights(other)) => one.grant() == other.grant(),
            (UiValue::Rows(one), UiValue::Rows(other)) => one == other,
            (UiValue::Json(one), UiValue::Json(other)) => one == other,
            (UiValue::Failed(one), UiValue::Failed(other)) => one == other,
            (UiValue::Remembered(one, _), UiValue::Remembered(other, _)) => one == other,
            _ => false,
        }
    }
}

/// One attempt to render a page.
pub(super) struct Visit<'a> {
    pub site: &'a UiSite,
    pub request: &'a UiRequest,
    /// The path below `content_path`, still escaped.
    pub path: &'a str,
    /// Its decoded segments.
    pub parts: Vec<Vec<u8>>,
    pub dc: String,
    pub params: Params<'a>,
    pub form: Option<Params<'a>>,
    values: &'a UiValues,
    needs: RefCell<BTreeMap<UiNeed, bool>>,
}

pub(super) fn unexpected<T>() -> Shown<T> {
    Err(Diversion::Failed(ApiError::internal(
        "The server sent a response of another kind",
    )))
}

impl<'a> Visit<'a> {
    pub fn new(site: &'a UiSite, request: &'a UiRequest, values: &'a UiValues) -> Visit<'a> {
        let (path, query) = request
            .target
            .split_once('?')
            .unwrap_or((&request.target, ""));
        let parts = links::segments(path);
        let named = parts
            .first()
            .and_then(|name| muster_model::Datacenter::parse(str::from_utf8(name).ok()?).ok());
        let dc = named.map_or_else(|| site.datacenter.clone(), |name| name.to_string());
        let form = request.form.as_deref().map(Params::parse);
        Visit {
            site,
            request,
            path,
            parts,
            dc,
            params: Params::parse(query),
            form,
            values,
            needs: RefCell::default(),
        }
    }

    pub fn into_needs(self) -> BTreeMap<UiNeed, bool> {
        self.needs.into_inner()
    }

    pub fn is_local(&self) -> bool {
        self.dc == self.site.datacenter
    }

    /// A parameter of the URL, or the empty string.
    pub fn param(&self, name: &str) -> &str {
        self.params.value(name).unwrap_or_default()
    }

    /// A field of the posted form; `None` if none was posted.
    pub fn posted(&self, name: &str) -> Option<&str> {
        self.form
            .as_ref()
            .map(|form| form.value(name).unwrap_or_default())
    }

    /// The same with all its values, such as those of checkboxes, separated by commas.
    pub fn posted_list(&self, name: &str) -> Option<String> {
        let values = self.form.as_ref()?.all(name);
        Some(Vec::from_iter(values.filter(|value| !value.is_empty())).join(", "))
    }

    pub fn ask(&self, source: UiSource, round: u64, is_required: bool) -> Shown<&'a UiValue> {
        let need = UiNeed {
            dc: self.dc.clone(),
            source,
            round,
        };
        let value = self.values.get(&need);
        *self.needs.borrow_mut().entry(need).or_default() |= is_required;
        match &**value.ok_or(Diversion::Pending)? {
            UiValue::Failed(error) => Err(Diversion::Failed(error.clone())),
            UiValue::Remembered(_, value) => Ok(value),
            value => Ok(value),
        }
    }

    /// When the oldest value was read, if the page shows any from the agent's memory.
    pub fn remembered_at(&self) -> Option<Timestamp> {
        let at = |value: &Arc<UiValue>| {
            if let UiValue::Remembered(at, _) = **value {
                Some(at)
            } else {
                None
            }
        };
        self.needs
            .borrow()
            .keys()
            .filter_map(|need| at(self.values.get(need)?))
            .min()
    }

    pub fn outage(&self) -> Option<&'a LeaderOutage> {
        if let Ok(UiValue::Leader(outage)) = self.ask(UiSource::Leader, 0, true) {
            outage.as_ref()
        } else {
            None
        }
    }

    /// Whether the values so far may be out of date.
    pub fn is_stale(&self) -> bool {
        self.outage().is_some() || self.remembered_at().is_some()
    }

    /// For hints only: the servers and the API enforce permissions.
    pub fn rights(&self) -> Option<&'a Rights> {
        if let Ok(UiValue::Rights(rights)) = self.ask(UiSource::Rights(None), 0, true) {
            Some(rights)
        } else {
            None
        }
    }

    /// Changes with the token and with its policies.
    pub fn rights_version(&self) -> Option<u64> {
        self.rights()?
            .grant()
            .map(|grant| grant.accessor.as_u128() as u64 ^ grant.changed)
    }

    pub fn rows(&self, query: Query, round: u64) -> Shown<&'a Rows> {
        if let UiValue::Rows(rows) = self.ask(UiSource::Query(query), round, true)? {
            Ok(rows)
        } else {
            unexpected()
        }
    }

    pub fn browse(&self, browse: Browse) -> Shown<&'a BrowsedPage> {
        if let Rows::Page(page) = self.rows(Query::Browse(Box::new(browse)), 0)? {
            Ok(page)
        } else {
            unexpected()
        }
    }

    pub fn api(&self, call: UiCall) -> Shown<&'a Value> {
        self.json(UiSource::Api(call), 0, true)
    }

    pub fn json(&self, source: UiSource, round: u64, is_required: bool) -> Shown<&'a Value> {
        if let UiValue::Json(json) = self.ask(source, round, is_required)? {
            Ok(json)
        } else {
            unexpected()
        }
    }

    /// A value that the page does not wait for; null while it is missing.
    pub fn extra(&self, source: UiSource) -> &'a Value {
        self.json(source, 0, false).unwrap_or(&Value::Null)
    }

    /// Makes a write, if a form was posted.
    pub fn write(&self, call: UiCall) -> Shown<Option<Result<&'a Value, ApiError>>> {
        self.form
            .as_ref()
            .map(|_| settled(self.api(call)))
            .transpose()
    }
}

/// Waits for a value, and leaves its failure to the caller.
pub(super) fn settled<T>(value: Shown<T>) -> Shown<Result<T, ApiError>> {
    match value {
        Err(Diversion::Failed(error)) => Ok(Err(error)),
        other => other.map(Ok),
    }
}

/// A JSON string, or the empty one.
pub(super) fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A JSON array, or the empty one.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
