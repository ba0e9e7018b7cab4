//! Q4: a blocking query returns promptly when its result changes, and a stream sends the change.

use super::answers::answer;
use super::history::Moment;
use super::{ApiCall, ApiRun, MILLISECOND, SECOND, StreamWait};
use muster_checker::Nanos;
use sim_record::impairment::overlap;
use sim_record::judgements::judges;
use sim_record::{Impairment, Violation};
use std::ops::Range;

const ID: &str = "Q4-wakes-on-change";

/// A commit, and a few round trips to the client.
const PROMPT: Nanos = 250 * MILLISECOND;
/// On long links: to the follower, to the client agent, and a read index, each perhaps after TCP's slow start.
const ROUND_TRIPS: Nanos = 5;
/// A missed change shows until the query returns, or until a fault wakes it by accident. So its wait is sampled.
const SAMPLE_INTERVAL: usize = 2 * SECOND as usize;

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let is_checked = |call: &&ApiCall| {
        // Without a response, the agent may have lost power, which its client never learns.
        let has_waited = call.response.is_some() || run.must_succeed(call);
        // The model takes this denial from the response, and so cannot date it.
        let is_undated =
            call.url.path.starts_with("coordinate/node/") && call.status() == Some(403);

        call.url.has("index") && has_waited && !is_undated
    };

    // A subscriber sends nothing, and so does not notice that its connection is dead.
    let is_connected = |StreamWait { call, opened }: &&StreamWait| {
        let time = *opened..call.time.end;
        !run.availability.had(&time, |what| what.affects(call.agent))
    };

    let queries = run.calls.iter().filter(is_checked);
    let streams = run.stream_waits.iter().filter(is_connected);
    queries
        .filter_map(|call| missed(run, call).or_else(|| missed_at_server(run, call)))
        .chain(streams.filter_map(|wait| missed(run, &wait.call)))
        .collect()
}

/// The query waited, although its result had changed and time limits applied.
fn missed(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    let history = run.datacenters.get(call.datacenter())?;
    let prompt = PROMPT + ROUND_TRIPS * run.round_trip;
    let ends = (call.time.start + prompt..=call.time.end).rev();

    ends.step_by(SAMPLE_INTERVAL).find_map(|end| {
        let time = end - prompt..end;
        let is_timed = run.is_timed_during(call, call.datacenter(), &time);
        if !judges(ID, is_timed && !may_be_in_transit(run, call, &time)) {
            return None;
        }

        differs_throughout(run, call, history.during(time.clone()), time)
    })
}

/// A server answers a stale query from its own state. So a change must wake it even without a quorum.
fn missed_at_server(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    let is_local = call.url.has("stale")
        && call.secret().is_none()
        && call.datacenter() == call.local_datacenter;
    let last_second = call.time.end.checked_sub(SECOND)?..call.time.end;
    if !is_local || last_second.start <= call.time.start || call.status() == Some(500) {
        return None;
    }

    let affects_it = |what: Impairment| what.affects(call.agent);
    let world = &run.availability;
    if world.had(&last_second, affects_it) || may_be_in_transit(run, call, &last_second) {
        return None;
    }

    // A change from before it was healed may be waiting in a socket.
    let ends = world.times_of(affects_it).map(|time| time.end);
    let healed = ends
        .filter(|end| *end < call.time.end)
        .fold(call.time.start, Nanos::max);

    let history = run.datacenters.get(call.datacenter())?;
    let differs_during = |time: Range<Nanos>| {
        let states = history.at_server(call.agent, time)?;
        differs_throughout(run, call, states, last_second.clone())
    };

    history.at_server(call.agent, healed..healed)?;
    match differs_during(healed..healed) {
        Some(_) => None,
        None => differs_during(last_second.clone()),
    }
}

/// Whether the request or its response may be waiting for a retransmission at `time`. TCP's backoff delays what was
/// sent during an outage by up to the length of that outage.
fn may_be_in_transit(run: &ApiRun, call: &ApiCall, time: &Range<Nanos>) -> bool {
    // A host without power does not refuse a connection, so its next process gets the retransmitted SYN.
    let loses_segments = |what| match what {
        Impairment::Unreachable(host) | Impairment::PoweredOff(host) => host == call.agent,
        _ => what == Impairment::Lossy,
    };

    run.availability.times_of(loses_segments).any(|outage| {
        let backoff = (outage.end - outage.start).saturating_add(SECOND);
        overlap(outage, &(call.time.start..time.end))
            && time.start < outage.end.saturating_add(backoff)
    })
}

/// A violation if the result differs from the client's in all `states`, during which the query was waiting.
fn differs_throughout(
    run: &ApiRun,
    call: &ApiCall,
    states: &[Moment],
    time: Range<Nanos>,
) -> Option<Violation> {
    let index = call.url.number("index")?;
    let known = call.known.as_deref();

    // A lagging server has not reached what the client knows.
    if states.first()?.index < index || known.is_some_and(|it| it.has_own_checks) {
        return None;
    }

    let history = run.datacenters.get(call.datacenter())?;
    let millis = (time.end - time.start) / MILLISECOND;
    let mut permissions = run.permissions_of(&ApiCall {
        time,
        ..call.clone()
    });
    permissions.extend(run.permissions_without_local_token(call));

    let mut last = None;
    for moment in states {
        for may in &permissions {
            let expected = answer(call, &moment.model, may.as_ref(), history)?;
            let is_known = match known {
                Some(known) => expected.matches(known),
                None => answer(call, &history.at(index).model, may.as_ref(), history)? == expected,
            };
            if is_known {
                return None;
            }
            last = Some(expected);
        }
    }

    let why = format!(
        "the query still waited {millis} ms after its result had changed to {}",
        last?
    );
    Some(call.violates(ID, &why))
}
