//! C5: a TTL check turns critical one TTL after its last update, on the agent's clock: never earlier, and at most one
//! iteration of the agent's driver later.

use super::observed::{
    CatalogObservations, CheckTransition, Heartbeat, InstanceOp, InstanceRequest,
};
use super::truth::{GroundTruth, at_least, at_most};
use crate::availability::{Availability, since};
use muster_checker::Nanos;
use muster_model::CheckStatus;
use muster_state::CatalogCommand;
use muster_state::checks::CheckSpec;
use sim_plan::catalog::Probe;
use sim_record::judgements::judges;
use sim_record::{HostId, Impairment, Outcome, Violation};
use std::ops::Range;
use std::time::Duration;

/// One iteration of the driver, plus the sampling interval of 20 ms.
const TURN: Nanos = 30_000_000;

/// An agent notices a pause by a timer that is this late.
const NOTICED_PAUSE: Nanos = 1_000_000_000;
/// What a TTL that has expired during a pause gets afterwards.
const GRACE: Nanos = 1_000_000_000;
/// A status that is this old is no longer on its way to the catalog.
const SYNCED_WITHIN: Nanos = 3_000_000_000;

const ID: &str = "C5-ttl-on-time";

pub(super) fn violations(
    seen: &CatalogObservations,
    availability: &Availability,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for truth in GroundTruth::all(seen) {
        let Probe::Ttl(ttl) = truth.instance.probe else {
            continue;
        };
        let check = format!("service:{}", truth.instance.id);
        let of_check = |inside: &&CheckTransition| {
            inside.agent == truth.instance.agent && *inside.check == *check
        };
        let inside: Vec<&CheckTransition> = seen.inside.iter().filter(of_check).collect();
        for (n, pair) in inside.windows(2).enumerate() {
            let resumed = n == 0 || inside[n - 1].process != pair[0].process;
            found.extend(early(&truth, ttl, (pair[0], resumed), pair[1]));
        }
        let pauses = availability.times_of(|what| what == Impairment::Paused(truth.instance.agent));
        for pause in pauses {
            found.extend(blamed_for_pause(seen, &truth, ttl, &inside, pause));
        }

        let beats: Vec<&Heartbeat> = truth.heartbeats().collect();
        for (n, beat) in beats.iter().enumerate() {
            let next = beats.get(n + 1).map_or(seen.end, |next| next.invoked);
            found.extend(late(seen, availability, &truth, ttl, &inside, beat, next));
        }
    }
    found
}

/// Detects an expiry despite an update within the TTL. If a new process `resumed` the check, the update preceded the
/// restart.
fn early(
    truth: &GroundTruth<'_>,
    ttl: Duration,
    (before, resumed): (&CheckTransition, bool),
    after: &CheckTransition,
) -> Option<Violation> {
    let same_process = before.process == after.process;
    if !same_process
        || before.status != Some(CheckStatus::Passing)
        || after.status != Some(CheckStatus::Critical)
    {
        return None;
    }
    let mut failed = truth
        .heartbeats()
        .filter(|beat| beat.status == CheckStatus::Critical && beat.outcome != Outcome::Failed);
    if failed.any(|beat| beat.invoked <= after.at && beat.over + TURN >= after.at) {
        return None;
    }
    // Between two samples it may have been deregistered and registered again, which starts it as critical.
    let is_reset = |order: &InstanceRequest| {
        order.action == InstanceOp::Deregister && order.invoked <= after.at
    };
    if truth
        .orders()
        .any(|order| is_reset(order) && order.done.is_none_or(|done| done >= before.at))
    {
        return None;
    }
    let received = truth.heartbeats().filter(|beat| {
        beat.outcome == Outcome::Ok(())
            && beat.over <= after.at
            && beat.invoked >= before.at.min(after.at)
    });
    let last = received
        .map(|beat| beat.invoked)
        .chain((!resumed).then_some(before.at))
        .max()?;
    (after.at < last + at_least(ttl.as_nanos() as Nanos)).then(|| {
        let message = format!(
            "the TTL of {} on {} expired {} ms after a heartbeat, not {} ms",
            truth.instance.id,
            truth.instance.agent,
            (after.at - last) / 1_000_000,
            ttl.as_millis()
        );
        Violation {
            id: ID,
            message,
            at: after.at,
        }
    })
}

/// Detects a check that turns critical right after its agent was paused, before any heartbeat could arrive. That lasts
/// only until the next heartbeat, so it shows in the log and seldom in a sample.
fn blamed_for_pause(
    seen: &CatalogObservations,
    truth: &GroundTruth<'_>,
    ttl: Duration,
    inside: &[&CheckTransition],
    pause: &Range<Nanos>,
) -> Option<Violation> {
    let ttl = ttl.as_nanos() as Nanos;
    if pause.end - pause.start < at_most(ttl + NOTICED_PAUSE) {
        return None;
    }
    let after = pause.end..pause.end.checked_add(ttl / 4)?;
    let around = pause.start.saturating_sub(SYNCED_WITHIN)..after.end;

    let last = inside.iter().rfind(|it| it.at <= after.end)?;
    let before = inside.iter().rfind(|it| it.at <= pause.start)?;
    let was_passing = before.status == Some(CheckStatus::Passing) && before.at < around.start;
    let had_heartbeat = truth.heartbeats().any(|beat| {
        beat.outcome == Outcome::Ok(())
            && (beat.invoked..beat.invoked + ttl / 2).contains(&pause.start)
    });
    let was_ordered = truth
        .orders()
        .any(|it| it.invoked <= around.end && it.done.is_none_or(|done| done >= around.start));
    let is_same_process = last.process == before.process;
    if !judges(
        ID,
        was_passing && had_heartbeat && is_same_process && !was_ordered,
    ) {
        return None;
    }

    let turns_critical = |command: &CatalogCommand| match command {
        CatalogCommand::Register { node, checks, .. } => {
            let is_it =
                |it: &CheckSpec| *it.id == *before.check && it.status == CheckStatus::Critical;
            node.name.as_str() == before.agent.to_string() && checks.iter().any(is_it)
        }
        _ => false,
    };
    let is_earlier = |index| {
        seen.applied
            .iter()
            .any(|it| it.index == index && it.at < after.start)
    };
    let mut entries = seen.applied.iter().filter(|it| after.contains(&it.at));
    let entry = entries
        .find(|it| it.command.as_ref().is_some_and(&turns_critical) && !is_earlier(it.index))?;

    // The grace is for heartbeats that are on their way. Without one, the check must expire at its end.
    let was_sent = |beat: &Heartbeat| (pause.start..entry.at).contains(&beat.invoked);
    if entry.at >= pause.end + at_least(GRACE) && !truth.heartbeats().any(was_sent) {
        return None;
    }

    Some(Violation {
        id: ID,
        message: format!(
            "the TTL of {} expired as soon as {} ran again",
            truth.instance.id, before.agent
        ),
        at: entry.at,
    })
}

/// Detects a check that has not expired one TTL plus one iteration after its last update.
fn late(
    seen: &CatalogObservations,
    availability: &Availability,
    truth: &GroundTruth<'_>,
    ttl: Duration,
    inside: &[&CheckTransition],
    beat: &Heartbeat,
    next: Nanos,
) -> Option<Violation> {
    let due = beat.over + at_most(ttl.as_nanos() as Nanos) + TURN;
    if beat.outcome != Outcome::Ok(())
        || beat.status == CheckStatus::Critical
        || next <= due
        || due > seen.end
    {
        return None;
    }
    let is_excused = is_disturbed(availability, truth.instance.agent, &(beat.invoked..due));
    if !judges(ID, !is_excused) {
        return None;
    }

    let ordered = truth
        .orders()
        .any(|order| order.invoked <= due && order.done.is_none_or(|done| done >= beat.invoked));
    let then = inside.iter().rev().find(|inside| inside.at <= due)?;
    (!ordered && matches!(then.status, Some(CheckStatus::Passing | CheckStatus::Warning))).then(|| {
        let message = format!(
            "the TTL of {} on {} has not expired {} ms after the last heartbeat, although it is {} ms",
            truth.instance.id,
            truth.instance.agent,
            (due - beat.over) / 1_000_000,
            ttl.as_millis()
        );
        Violation { id: ID, message, at: due }
    })
}

/// Whether the agent was dead, frozen, short of CPU or unable to write.
pub(super) fn is_disturbed(
    availability: &Availability,
    agent: HostId,
    time: &Range<Nanos>,
) -> bool {
    use Impairment::{Degraded, Down, Paused};

    availability.had(&since(TURN, time), |what| {
        [Down(agent), Paused(agent), Degraded(agent)].contains(&what)
    })
}
