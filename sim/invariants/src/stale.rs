//! K3: a stale read returns a state that existed, and never goes backwards on one server process. While time limits
//! apply it is no older than its `X-Consul-Lastcontact` says.
//!
//! During faults the header can mislead, because the leader's message may have waited in a frozen server's socket. A
//! client agent changes servers, so its results may go backwards.

use super::{Availability, Reference};
use muster_checker::{Action, Found, Headers, History, Mode, Nanos, Operation, Outcome};
use muster_model::Index;
use sim_record::judgements::{judged, judges};
use sim_record::observation::Boot;
use sim_record::{HostId, PlanSyntax, Record, Violation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Allowance for replication, applying and the response, on top of the age in the header.
const SLACK: Nanos = 500_000_000;

struct StaleRead<'a> {
    operation: &'a Operation,
    at: Nanos,
    found: Option<&'a Found>,
    headers: Headers,
}

pub(super) fn violations(
    history: &History,
    record: &Record,
    reference: &Reference,
    availability: &Availability,
) -> Vec<Violation> {
    let mut reads: Vec<StaleRead<'_>> = history.operations.iter().filter_map(stale_read).collect();
    reads.sort_by_key(|read| read.at);
    let mut found = Vec::new();
    for read in &reads {
        found.extend(unreal(read, reference));

        let time = read.operation.invoked..read.at;
        let is_prompt = HostId::from_words(&read.operation.asked)
            .is_ok_and(|agent| super::has_time_limits(record, availability, agent, &time));
        if judges("K3-stale-honesty", is_prompt) {
            found.extend(staler_than_reported(read, reference));
        }
    }
    let servers: BTreeSet<String> = record.servers().iter().map(ToString::to_string).collect();
    reads.retain(|read| servers.contains(&*read.operation.asked));
    judged("K3-stale-order", reads.len());
    found.extend(backwards(&reads, &record.boots));
    found
}

fn stale_read(operation: &Operation) -> Option<StaleRead<'_>> {
    match (&operation.action, &operation.outcome) {
        (Action::Get { mode: Mode::Stale }, Outcome::Read { at, found, headers }) => {
            Some(StaleRead {
                operation,
                at: *at,
                found: found.as_ref(),
                headers: *headers,
            })
        }
        _ => None,
    }
}

fn unreal(read: &StaleRead<'_>, reference: &Reference) -> Option<Violation> {
    let was = reference.at(&read.operation.key, read.headers.index);
    (was.as_ref() != read.found).then(|| {
        let message = format!(
            "a stale read of {} at {} shows {:?} under X-Consul-Index {}, where it was {was:?}",
            read.operation.key, read.operation.asked, read.found, read.headers.index
        );
        Violation {
            id: "K3-stale-honesty",
            message,
            at: read.at,
        }
    })
}

/// The result must include every change committed before the last contact that the header reports.
fn staler_than_reported(read: &StaleRead<'_>, reference: &Reference) -> Option<Violation> {
    let age = read
        .headers
        .last_contact_ms?
        .saturating_mul(1_000_000)
        .saturating_add(SLACK);
    // The age refers to some moment during the request. Its start is the conservative choice.
    let reported = read.operation.invoked.checked_sub(age)?;
    let missed = reference.changed_after(&read.operation.key, read.headers.index)?;
    (reference.first_applied(missed)? < reported).then(|| {
        let message = format!(
            "a stale read of {} at {} says that it is {} ms old, but misses index {missed}",
            read.operation.key,
            read.operation.asked,
            read.headers.last_contact_ms.unwrap_or_default()
        );
        Violation {
            id: "K3-stale-honesty",
            message,
            at: read.at,
        }
    })
}

/// Agent, key and number of the agent's process.
type ReadStream<'a> = (&'a Arc<str>, &'a Arc<str>, usize);

fn backwards(reads: &[StaleRead<'_>], boots: &[Boot]) -> Vec<Violation> {
    // The responses so far. Only those before a request constrain it.
    let mut answered: BTreeMap<ReadStream<'_>, Vec<(Nanos, Index)>> = BTreeMap::new();
    let mut found = Vec::new();
    for read in reads {
        let process = |at: Nanos| {
            boots
                .iter()
                .filter(|b| b.agent.to_string() == *read.operation.asked && b.at <= at)
                .count()
        };
        let (before, after) = (process(read.operation.invoked), process(read.at));
        if before != after {
            continue;
        }
        let earlier = answered
            .entry((&read.operation.asked, &read.operation.key, after))
            .or_default();
        let floor = earlier
            .iter()
            .filter(|(at, _)| *at < read.operation.invoked)
            .map(|(_, index)| *index)
            .max()
            .unwrap_or(0);
        if read.headers.index < floor {
            let message = format!(
                "a stale read of {} at {} went back from index {floor} to {}",
                read.operation.key, read.operation.asked, read.headers.index
            );
            found.push(Violation {
                id: "K3-stale-order",
                message,
                at: read.at,
            });
        }
        earlier.push((read.at, read.headers.index));
    }
    found
}
