//! K3: stale reads never go backwards on one server process. A client agent changes servers, so its results may.

use muster_checker::{Action, Headers, History, Mode, Nanos, Operation, Outcome};
use muster_model::Index;
use sim_record::judgements::judged;
use sim_record::observation::Boot;
use sim_record::{Record, Violation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

struct StaleRead<'a> {
    operation: &'a Operation,
    at: Nanos,
    headers: Headers,
}

pub(super) fn violations(history: &History, record: &Record) -> Vec<Violation> {
    let mut reads: Vec<StaleRead<'_>> = history.operations.iter().filter_map(stale_read).collect();
    reads.sort_by_key(|read| read.at);

    let servers: BTreeSet<String> = record.servers().iter().map(ToString::to_string).collect();
    reads.retain(|read| servers.contains(&*read.operation.asked));
    judged("K3-stale-order", reads.len());
    backwards(&reads, &record.boots)
}

fn stale_read(operation: &Operation) -> Option<StaleRead<'_>> {
    match (&operation.action, &operation.outcome) {
        (Action::Get { mode: Mode::Stale }, Outcome::Read { at, headers, .. }) => Some(StaleRead {
            operation,
            at: *at,
            headers: *headers,
        }),
        _ => None,
    }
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
