//! Q15: what the headers of a response claim is true. Q1, Q2 and Q14 check its index, its age and its outcome.

use super::{ApiCall, ApiResponse, ApiRun};
use muster_model::LockToken;
use sim_record::judgements::judged;
use sim_record::{Impairment, Violation};

const ID: &str = "Q15-headers-are-true";

pub(super) const OUTCOME: &str = "x-muster-outcome";
pub(super) const CONSISTENCY: &str = "x-muster-consistency";
const EFFECTIVE_CONSISTENCY: &str = "x-consul-effective-consistency";
const ERROR: &str = "x-muster-error";
const FILTERED: &str = "x-consul-results-filtered-by-acls";
const KNOWN_LEADER: &str = "x-consul-knownleader";
const LOCK_TOKEN: &str = "x-muster-lock-token";
const WARNING: &str = "x-muster-warning";

/// The headers that an [`ApiResponse`] keeps as text.
pub const CLAIMING_HEADERS: [&str; 8] = [
    OUTCOME,
    CONSISTENCY,
    EFFECTIVE_CONSISTENCY,
    ERROR,
    FILTERED,
    KNOWN_LEADER,
    LOCK_TOKEN,
    WARNING,
];

/// A law about one header, and what its violation says.
type HeaderLaw = (fn(&ApiRun, &ApiCall, &ApiResponse) -> bool, &'static str);

const LAWS: [HeaderLaw; 6] = [
    (
        error_fits,
        "its status or its outcome is not that of its error",
    ),
    (
        consistency_fits,
        "it names a weaker consistency mode than the request",
    ),
    (
        knows_leader,
        "it knows no leader, although it has a path to one",
    ),
    (
        may_be_filtered,
        "it is filtered, although its token may read everything",
    ),
    (names_held_lock, "its fencing token is that of no lock"),
    (
        may_be_unstored,
        "it is not stored, although the agent's disk works",
    ),
];

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let violation = |call: &ApiCall| {
        let response = call
            .response
            .as_deref()
            .filter(|it| !it.claims.is_empty())?;
        judged(ID, 1);

        let (_, why) = LAWS.iter().find(|(holds, _)| !holds(run, call, response))?;
        Some(call.violates(ID, &format!("{why}: {:?}", response.claims)))
    };
    run.calls.iter().filter_map(violation).collect()
}

/// As in `docs/reference/http-api.md`.
fn error_fits(_: &ApiRun, _: &ApiCall, response: &ApiResponse) -> bool {
    let (outcome, status) = (response.claim(OUTCOME), response.status);
    let (expected, has_its_status) = match response.claim(ERROR) {
        None => (None, true),
        Some("other") => (None, status >= 400),
        Some("unavailable") => (Some("no-effect"), status >= 500),
        Some("overloaded") => (Some("no-effect"), status == 503 && response.is_rejected),
        Some("rate-limited") => (Some("no-effect"), response.is_rejected),
        Some("unknown-outcome" | "unknown-remote-outcome" | "members-unreached") => {
            (Some("unknown"), status >= 500)
        }
        Some("too-large") => (Some("rejected"), status == 413),
        Some(_) => (Some("rejected"), status >= 400),
    };
    outcome == expected && has_its_status
}

fn consistency_fits(_: &ApiRun, call: &ApiCall, response: &ApiResponse) -> bool {
    let Some(mode) = response.claim(CONSISTENCY) else {
        return true;
    };

    let is_strong_enough = match mode {
        "consistent" => true,
        "leader" => !call.url.has("consistent"),
        _ => !call.asks_for_linearizability(),
    };
    let effective = if mode == "cached" { "stale" } else { mode };
    is_strong_enough && response.claim(EFFECTIVE_CONSISTENCY) == Some(effective)
}

fn knows_leader(run: &ApiRun, call: &ApiCall, response: &ApiResponse) -> bool {
    response.claim(KNOWN_LEADER) != Some("false") || !run.is_timed(call)
}

fn may_be_filtered(run: &ApiRun, call: &ApiCall, response: &ApiResponse) -> bool {
    // A prepared query may have a token of its own.
    let may_be_limited = call.secret().is_some() || call.url.path.starts_with("query/");
    response.claim(FILTERED) != Some("true") || run.secret_of(call).is_some() && may_be_limited
}

fn names_held_lock(run: &ApiRun, call: &ApiCall, response: &ApiResponse) -> bool {
    let Some(text) = response.claim(LOCK_TOKEN) else {
        return true;
    };

    let mut states = run.states(call, call.datacenter());
    LockToken::parse(text).is_ok_and(|token| states.any(|it| it.model.tokens().contains(&token)))
}

fn may_be_unstored(run: &ApiRun, call: &ApiCall, response: &ApiResponse) -> bool {
    let holds_up_disk = |what| {
        [
            Impairment::Degraded(call.agent),
            Impairment::Paused(call.agent),
        ]
        .contains(&what)
    };
    let is_status = matches!(
        call.url.segments()[..],
        ["agent", "check", "pass" | "warn" | "fail" | "update", ..]
    );
    response.claim(WARNING).is_none()
        || is_status && run.availability.had(&call.time, holds_up_disk)
}
