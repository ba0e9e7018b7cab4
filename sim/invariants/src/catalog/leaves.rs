//! C1: a critical instance leaves every healthy view within a time limit: interval + timeout + 1 s (TTL + 1 s; 1 s
//! after a request), as long as its agent and a quorum of the servers are healthy. See
//! [`Probe::verdict_within`](sim_plan::catalog::Probe::verdict_within) for the derivation.

use super::history::History;
use super::observed::{CatalogObservations, ObservedRead};
use super::truth::{GroundTruth, UnhealthySpan};
use crate::Availability;
use sim_plan::catalog::{InstanceFilter, Subject};
use sim_record::Violation;
use sim_record::judgements::judges;

const ID: &str = "C1-critical-leaves";

pub(super) fn violations(
    seen: &CatalogObservations,
    history: &History,
    availability: &Availability,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for truth in GroundTruth::all(seen) {
        // A span that ends before its deadline promises nothing.
        let spans = truth.unhealthy_spans().into_iter();
        for bad in spans.filter(|bad| bad.seen_by < bad.to) {
            let held = availability.is_prompt(truth.instance.agent, &(bad.from..bad.seen_by));
            if judges(ID, held) {
                found.extend(on_servers(seen, history, availability, &truth, &bad));
                found.extend(in_answers(seen, availability, &truth, &bad));
            }
        }
    }
    found
}

/// Every healthy server has applied the change by the deadline.
fn on_servers(
    seen: &CatalogObservations,
    history: &History,
    availability: &Availability,
    truth: &GroundTruth<'_>,
    bad: &UnhealthySpan,
) -> Vec<Violation> {
    let node = truth.instance.agent.to_string();
    let well = seen
        .servers
        .iter()
        .filter(|server| availability.is_prompt(**server, &(bad.from..bad.seen_by)));
    let shows = well.filter(|server| {
        history
            .at(history.reached(**server, bad.seen_by))
            .passes(&node, &truth.instance.id)
            == Some(true)
    });
    shows
        .map(|server| violation(truth, bad, &format!("server {server}"), bad.seen_by))
        .collect()
}

/// No read that starts after the deadline returns the instance.
fn in_answers(
    seen: &CatalogObservations,
    availability: &Availability,
    truth: &GroundTruth<'_>,
    bad: &UnhealthySpan,
) -> Vec<Violation> {
    let (node, id) = (truth.instance.agent.to_string(), &truth.instance.id);
    let line = format!("{node}/{id}");
    let asks = |observed_read: &&ObservedRead| match &observed_read.subject {
        Subject::Health {
            service,
            which: InstanceFilter::Passing,
        } => *service == truth.instance.service,
        Subject::Health { .. } | Subject::Instances { .. } | Subject::Services | Subject::Nodes => {
            false
        }
    };
    let within = |observed_read: &&ObservedRead| {
        observed_read.invoked >= bad.seen_by && observed_read.returned <= bad.to
    };
    let well = |observed_read: &&ObservedRead| {
        availability.is_prompt(observed_read.asked, &(bad.from..observed_read.returned))
    };
    let shows = |observed_read: &&ObservedRead| observed_read.lines.contains(&line);
    let reads = seen
        .reads
        .iter()
        .filter(asks)
        .filter(within)
        .filter(shows)
        .filter(well);
    reads
        .map(|observed_read| {
            violation(
                truth,
                bad,
                &format!(
                    "{}, asked by {}",
                    observed_read.asked, observed_read.watcher
                ),
                observed_read.returned,
            )
        })
        .collect()
}

fn violation(truth: &GroundTruth<'_>, bad: &UnhealthySpan, shown: &str, at: u64) -> Violation {
    let ms = |nanos: u64| nanos / 1_000_000;
    let message = format!(
        "{} of {} is still shown as passing by {shown} {} ms after {} ({} ms allowed)",
        truth.instance.id,
        truth.instance.agent,
        ms(at - bad.from),
        bad.why,
        ms(bad.seen_by - bad.from)
    );
    Violation {
        id: ID,
        message,
        at,
    }
}
