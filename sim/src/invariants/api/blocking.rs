//! Q4: a blocking query returns promptly when its result changes.

use super::answers::answer;
use super::history::Moment;
use super::{ApiCall, ApiRun, MILLISECOND, SECOND, datacenter_of};
use crate::checker::Nanos;
use crate::record::Violation;
use std::ops::Range;

/// A commit, and a few round trips to the client.
const PROMPT: Nanos = 250 * MILLISECOND;

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    // Without a response, the agent may have lost power, which its client never learns.
    let waited = run.calls.iter().filter(|call| {
        call.known.is_some() && (call.response.is_some() || run.is_calm_during(call))
    });
    // The model takes this denial from the response, and so cannot date it.
    let waited = waited.filter(|call| {
        !(call.url.path.starts_with("coordinate/node/") && call.status() == Some(403))
    });
    let check = |call: &ApiCall| {
        // A missed change shows until the query returns, or until a fault wakes it by accident.
        let ends = run
            .faults
            .iter()
            .map(|fault| fault.from.saturating_sub(1))
            .filter(|at| *at < call.time.end)
            .chain([call.time.end]);
        ends.filter(|end| *end > call.time.start + PROMPT)
            .find_map(|end| missed(run, call, end - PROMPT..end))
    };
    waited
        .filter_map(|call| check(call).or_else(|| missed_at_server(run, call)))
        .collect()
}

fn missed(run: &ApiRun, call: &ApiCall, time: Range<Nanos>) -> Option<Violation> {
    let history = run
        .datacenters
        .get(call.datacenter())
        .filter(|_| run.is_calm(call.agent, call.datacenter(), time.clone()))?;
    differs_throughout(run, call, history.during(time.clone()), time)
}

/// A server answers a stale query from its own state. So that must wake the query even right after a fault.
fn missed_at_server(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    let is_clear = |from: Nanos, to: Nanos| {
        !run.faults
            .iter()
            .any(|fault| fault.disturbs(from, to) && fault.concerns(call.agent))
    };
    let time = call
        .time
        .end
        .checked_sub(SECOND)
        .filter(|start| *start > call.time.start)?..call.time.end;
    let is_local = call.url.has("stale")
        && call.secret().is_none()
        && call.datacenter() == datacenter_of(call.agent);
    // TCP's backoff may delay what was sent during a fault for as long as the fault lasted.
    let has_arrived = is_clear(
        call.time.start.saturating_sub(SECOND),
        call.time.start + PROMPT,
    );
    let history = run
        .datacenters
        .get(call.datacenter())
        .filter(|_| is_local && has_arrived && is_clear(time.start, time.end))?;
    let last_fault = run
        .faults
        .iter()
        .filter(|fault| fault.concerns(call.agent))
        .filter_map(|fault| fault.to)
        .filter(|to| *to < time.end)
        .max();
    let healed = last_fault.unwrap_or(0).max(call.time.start);
    let was_current = differs_throughout(
        run,
        call,
        history.at_server(call.agent, healed..healed)?,
        time.clone(),
    )
    .is_none();
    differs_throughout(
        run,
        call,
        history.at_server(call.agent, time.clone())?,
        time,
    )
    .filter(|_| was_current && call.status() != Some(500))
}

/// A violation if the result differs from the client's in all `states`, during which the query was waiting.
fn differs_throughout(
    run: &ApiRun,
    call: &ApiCall,
    states: &[Moment],
    time: Range<Nanos>,
) -> Option<Violation> {
    let known = call
        .known
        .as_deref()
        .filter(|known| !known.has_own_checks)?;
    let (history, millis) = (
        run.datacenters.get(call.datacenter())?,
        (time.end - time.start) / MILLISECOND,
    );
    let (permissions, mut last) = (
        run.permissions_of(&ApiCall {
            time,
            ..call.clone()
        }),
        None,
    );
    // A lagging server has not reached what the client knows.
    states
        .first()
        .filter(|oldest| oldest.index >= known.index)?;
    for (moment, may) in states
        .iter()
        .flat_map(|moment| permissions.iter().map(move |may| (moment, may)))
    {
        last = Some(
            answer(call, &moment.model, may.as_ref(), history)
                .filter(|expected| !expected.matches(known))?,
        );
    }
    Some(call.violates(
        "Q4-wakes-on-change",
        &format!(
            "the query still waited {millis} ms after its result had changed to {}",
            last?
        ),
    ))
}
