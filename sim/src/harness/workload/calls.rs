//! The history of a run: every request that a client of its plan has sent to the HTTP API, with the response.
//!
//! [`Connection`](super::Connection) records them, so no workload can leave one out. The laws of
//! [`sim_invariants::api`] check them.

use super::{NoReply, Reply};
use crate::harness::fault::damage::has_unused_segment;
use crate::harness::real_agent::OWN_TOKEN;
use crate::harness::run::current_plan;
use hyper::Method;
use sim_invariants::api::{ApiCall, ApiResponse, CLAIMING_HEADERS, StreamWait, Url, datacenter_of};
use sim_record::{Fault, HostId};
use sim_world::{self as world, now};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// They do not change which rows a query selects.
const MODE_PARAMS: [&str; 5] = ["index", "wait", "stale", "max_stale", "consistent"];

thread_local! {
    /// `None` in a scenario with a script.
    static HISTORY: RefCell<Option<CallHistory>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct CallHistory {
    /// In order of their ends.
    calls: Vec<ApiCall>,
    stream_waits: Vec<StreamWait>,
    /// The writes that are not among `calls`. `None` for one that was never sent.
    other_writes: Vec<Option<ApiCall>>,
    /// Each client's last result of each query.
    results: BTreeMap<(u32, Url), Arc<ApiResponse>>,
}

/// Starts to record this thread's run.
pub(crate) fn start() {
    HISTORY.set(Some(CallHistory::default()));
}

/// Ends the recording. Returns the clients' calls, their waits for streams, and all other writes.
pub(crate) fn take() -> (Vec<ApiCall>, Vec<StreamWait>, Vec<ApiCall>) {
    let history = HISTORY.take().unwrap_or_default();
    let other_writes = history.other_writes.into_iter().flatten().collect();
    (history.calls, history.stream_waits, other_writes)
}

/// Records a write that is not among the calls, and returns its number. Its outcome stays unknown if it is cancelled.
pub(super) fn begin_other_write(agent: HostId, method: &Method, path: &str) -> Option<usize> {
    if method == Method::GET || !path.starts_with("/v1/") || HISTORY.with_borrow(Option::is_none) {
        return None;
    }

    let call = begin(agent, method.as_str(), path);
    HISTORY.with_borrow_mut(|history| {
        let all = &mut history.as_mut()?.other_writes;
        all.push(Some(call));
        Some(all.len() - 1)
    })
}

pub(super) fn end_other_write(number: usize, outcome: &Result<Reply, NoReply>) {
    let (end, response) = (now(), outcome.as_ref().ok().map(response_of));

    with_history(|history| {
        let call = history.other_writes[number].take();
        let sent = call.filter(|_| !matches!(outcome, Err(NoReply::NotSent)));
        history.other_writes[number] = sent.map(|call| ApiCall {
            time: call.time.start..end,
            response: response.map(Arc::new),
            ..call
        });
    });
}

/// Whether every server whose disk is full could log a delete, and none has lately had other trouble with space.
fn have_spare_segments() -> bool {
    /// A server that has met such an error takes a while to trust its disk again.
    const LATELY: u64 = 20_000_000_000;

    let since = now().saturating_sub(LATELY);
    world::with(|w| {
        let mut recent = w
            .injected
            .iter()
            .filter(|it| it.to.is_none_or(|to| to >= since));
        recent.all(|it| match it.fault {
            Fault::SpaceErrors(..) | Fault::NoDescriptors(_) => false,
            Fault::FillDisk(..) if current_plan().all_servers().contains(&it.hosts[0]) => {
                has_unused_segment(w, it.hosts[0])
            }
            _ => true,
        })
    })
}

/// Whether a request for `path` belongs in the history. A snapshot's effect shows in the log.
pub(super) fn is_recorded(path: &str) -> bool {
    let is_api = path.starts_with("/v1/") && !path.starts_with("/v1/snapshot");
    is_api && HISTORY.with_borrow(Option::is_some)
}

/// A call that begins now. It names the consistency mode that the configuration gives it.
pub(crate) fn begin(agent: HostId, method: &str, path: &str) -> ApiCall {
    let mut url = Url::parse(path);
    let is_discovery = ["catalog/", "health/", "internal/ui/"]
        .iter()
        .any(|it| url.path.starts_with(it));
    if method == "GET"
        && is_discovery
        && !url.has("consistent")
        && current_plan().settings.contains_key("discovery_max_stale")
    {
        url.params.push(("max_stale".to_owned(), String::new()));
    }

    if let Ok(token) = OWN_TOKEN.try_with(String::clone) {
        url.params.push(("token".to_owned(), token));
    }

    let may_delete = method == "DELETE" || url.path == "txn";
    ApiCall {
        agent,
        local_datacenter: datacenter_of(agent),
        process: world::with(|w| w.host(agent).process),
        method: method.to_owned(),
        url,
        body: String::new(),
        time: now()..now(),
        response: None,
        known: None,
        is_on_old_connection: false,
        had_spare_segments: may_delete && have_spare_segments(),
    }
}

/// Records a call that ends now.
pub(crate) fn end(call: ApiCall, response: Option<Arc<ApiResponse>>) {
    let ended = ApiCall {
        time: call.time.start..now(),
        response,
        ..call
    };
    with_history(|history| history.calls.push(ended));
}

/// Records that a subscriber has waited until now for the next bytes of a stream, which it `opened` at that time.
pub(crate) fn end_stream_wait(mut call: ApiCall, opened: u64) {
    call.time.end = now();
    with_history(|history| history.stream_waits.push(StreamWait { call, opened }));
}

/// Like [`end`], for an HTTP request. A blocking query is linked to the response whose index it has passed.
pub(super) fn end_request(client: u32, mut call: ApiCall, reply: Option<&Reply>) {
    let response = reply.map(|reply| Arc::new(response_of(reply)));
    if call.had_spare_segments && reply.is_some_and(|it| it.status >= 500) {
        call.had_spare_segments = have_spare_segments();
    }

    if call.method == "GET" {
        let mut query = call.url.clone();
        query
            .params
            .retain(|(name, _)| !MODE_PARAMS.contains(&&**name));
        let query = (client, query);

        with_history(|history| {
            let passed = call.url.param("index").and_then(|it| it.parse().ok());
            let last = history.results.get(&query);
            call.known = last.filter(|it| Some(it.index) == passed).cloned();

            let result = response
                .as_ref()
                .filter(|it| matches!(it.status, 200 | 404));
            history.results.extend(result.map(|it| (query, it.clone())));
        });
    }
    end(call, response);
}

fn with_history(change: impl FnOnce(&mut CallHistory)) {
    HISTORY.with_borrow_mut(|history| history.as_mut().map(change));
}

pub(crate) fn response_of(reply: &Reply) -> ApiResponse {
    let header = |name: &str| {
        let value = reply.headers.get(name);
        value.and_then(|it| it.to_str().ok()).unwrap_or_default()
    };
    let number = |name: &str| header(name).parse::<u64>().ok();

    let age_millis = number("age").unwrap_or(0) * 1_000;
    let staleness = number("x-consul-lastcontact").map(|millis| millis.saturating_add(age_millis));
    let claim = |name| {
        let value = reply.headers.contains_key(name).then(|| header(name))?;
        Some((name, value.to_owned()))
    };
    let text = |_| String::from_utf8_lossy(&reply.body).into();

    ApiResponse {
        status: reply.status,
        index: number("x-consul-index").unwrap_or(0),
        body: serde_json::from_slice(&reply.body).unwrap_or_else(text),
        staleness: staleness.map(|millis| millis.saturating_mul(1_000_000)),
        is_cache_hit: header("x-cache") == "HIT",
        has_own_checks: header("x-muster-own-checks") == "true",
        is_rejected: matches!(reply.status, 429 | 503) && !header("retry-after").is_empty(),
        claims: CLAIMING_HEADERS.into_iter().filter_map(claim).collect(),
    }
}
