//! Q1: a response is the model's, for a state and for permissions that its consistency mode allows.
//! Q2: it is also the model's at the index that it names.
//! Q3: the index of a query never goes back.

use super::answers::answer;
use super::pattern::ModelResponse;
use super::{ApiCall, ApiResponse, ApiRun, DNS, PRIMARY, Url, failover, names};
use sim_record::judgements::{judged, judges};
use sim_record::{HostId, Violation};
use std::collections::BTreeMap;

pub(super) const BY_THE_MODEL: &str = "Q1-answer-by-the-model";
const AT_ITS_INDEX: &str = "Q2-answer-at-its-index";
const NEVER_BACK: &str = "Q3-index-never-back";

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    run.calls
        .iter()
        .filter_map(|call| violation(run, call))
        .collect()
}

fn violation(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    if call.method == DNS {
        return names::violation(run, call);
    }
    if call.url.path.ends_with("/execute") {
        return judge(run, call, failover::responses(run, call));
    }
    if call.method != "GET" && call.url.path != "txn" {
        return None;
    }

    let history = run.datacenters.get(call.datacenter())?;
    let permissions = run.permissions_of(call);
    let responses_in = |model| {
        let all = permissions.iter();
        all.filter_map(move |may| answer(call, model, may.as_ref(), history))
    };

    let states = run.states(call, call.datacenter());
    let allowed = states.flat_map(|moment| responses_in(&moment.model));
    if let Some(wrong) = judge(run, call, allowed) {
        return Some(wrong);
    }

    let response = call.response.as_deref().filter(|it| has_index(call, it))?;
    let newest = history.during(call.time.clone()).last()?;
    if response.index > newest.index.max(1) {
        return Some(call.violates(AT_ITS_INDEX, "no server has reached this index"));
    }

    let mut expected = responses_in(&history.at(response.index).model).peekable();
    let first = expected.peek()?.clone();

    judged(AT_ITS_INDEX, 1);
    if expected.any(|it| it.matches(response)) {
        return None;
    }
    let why = format!("at the index of the response the model has {first}");
    Some(call.violates(AT_ITS_INDEX, &why))
}

/// Requires one of the `expected` responses, or an excuse.
pub(super) fn judge(
    run: &ApiRun,
    call: &ApiCall,
    expected: impl Iterator<Item = ModelResponse>,
) -> Option<Violation> {
    let mut expected = expected.peekable();
    let newest = expected.peek()?.clone();

    let is_wrong = match call.response.as_deref() {
        // An agent applies its own check results while it cannot write them to the catalog.
        Some(response) if response.has_own_checks => judges(BY_THE_MODEL, run.is_synced(call)),
        Some(response) if response.status < 500 => {
            judged(BY_THE_MODEL, 1);
            !expected.any(|it| it.matches(response))
        }
        _ => judges(BY_THE_MODEL, run.must_succeed(call)),
    };
    is_wrong.then(|| call.violates(BY_THE_MODEL, &format!("the model has {newest}")))
}

/// Whether the response's index dates its rows. Rendering a prepared query gives the constant index 1.
fn has_index(call: &ApiCall, response: &ApiResponse) -> bool {
    let is_rendered = call.url.path.ends_with("/explain") || call.url.path.ends_with("/execute");
    matches!(response.status, 200 | 404)
        && response.index > 0
        && !response.has_own_checks
        && !is_rendered
        && !call.url.has("at")
}

/// Linearizable reads share one order. Cache hits have one for each process of an agent.
pub(super) fn regressions(run: &ApiRun) -> Vec<Violation> {
    type Reader<'a> = (Url, &'a str, Option<u64>, Option<(HostId, u64)>);
    let mut earlier: BTreeMap<Reader<'_>, Vec<(u64, u64)>> = BTreeMap::new();
    let mut found = Vec::new();
    for call in run.calls.iter().filter(|call| call.method == "GET") {
        let Some(response) = call
            .response
            .as_deref()
            .filter(|response| has_index(call, response))
        else {
            continue;
        };
        if !call.is_linearizable() && !response.is_cache_hit {
            continue;
        }
        let mut url = call.url.clone();
        url.params
            .retain(|(name, _)| !["index", "wait", "consistent", "dc"].contains(&&**name));
        // A new token with the secret of a deleted one is another reader.
        let mut tokens = run.datacenters[PRIMARY]
            .during(run.lagging(call, call.datacenter()))
            .iter()
            .map(|moment| {
                call.secret()
                    .and_then(|secret| moment.model.acl.token_of(secret))
                    .map(|(_, token)| token.version.created)
            });
        let Some(token) = tokens
            .next()
            .filter(|first| tokens.all(|token| token == *first))
        else {
            continue;
        };
        let cache = response.is_cache_hit.then_some((call.agent, call.process));
        let seen = earlier
            .entry((url, call.datacenter(), token, cache))
            .or_default();
        let highest = seen
            .iter()
            .filter(|(at, _)| *at < call.time.start)
            .map(|(_, index)| *index)
            .max();

        judged(NEVER_BACK, usize::from(highest.is_some()));
        if let Some(highest) = highest.filter(|highest| *highest > response.index) {
            found.push(call.violates(
                NEVER_BACK,
                &format!("the same query had index {highest} before"),
            ));
        }
        seen.push((call.time.end, response.index));
    }
    found
}
