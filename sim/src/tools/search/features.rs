//! What a run has shown of the product's behaviour, as short texts.

use crate::harness::Report;
use crate::world::Topic;
use std::collections::BTreeSet;

/// The features of a run:
/// - each coverage point that it reached, with the order of magnitude of the count;
/// - each event of the cluster, such as an election or a repair, with the fault that began or ended last;
/// - each point at which a trap struck, with its strike.
pub(super) fn of(report: &Report) -> BTreeSet<String> {
    let reached = report.footprint.reached.iter();
    let mut features: BTreeSet<String> = reached
        .map(|(point, count)| format!("{point} x10^{}", count.max(&1).ilog10()))
        .collect();

    let mut last_fault = String::new();
    for entry in &report.footprint.journal {
        let event = without_numbers(&entry.text);
        let follows_trap = last_fault.starts_with("reaches");

        if entry.topic == Topic::Cluster || entry.topic == Topic::Fault && follows_trap {
            features.insert(format!("{last_fault} > {event}"));
        }
        if entry.topic == Topic::Fault {
            last_fault = event;
        }
    }
    features
}

/// The first words of a journal line that name no host, time or index.
fn without_numbers(text: &str) -> String {
    let words = text
        .split_whitespace()
        .filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    words.take(3).collect::<Vec<_>>().join(" ")
}
