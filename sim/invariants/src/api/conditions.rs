//! Counts how often each kind of request has met each condition of the world.
//!
//! That a feature and a request are both drawn does not show that they ever meet. The gate has a floor for each pair.

use super::{ApiCall, ApiRun, DNS, MILLISECOND, PRIMARY, quota};
use muster_checker::Nanos;
use muster_model::FormatLevel;
use sim_record::Fault;
use sim_record::impairment::overlap;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

const CONDITIONS: [&str; 5] = [
    "full-state",
    "full-disk",
    "rate-limited",
    "upgrading",
    "just-changed",
];

const KINDS: [&str; 12] = [
    "put", "delete", "txn", "session", "catalog", "local", "query", "acl", "read", "blocking",
    "cached", "dns",
];

/// A refusal or a change shows its condition for this long.
const LASTS: Nanos = 250 * MILLISECOND;

/// The name of each pair's count, such as `full-state/txn`, by condition and then by kind.
pub fn pairs() -> &'static [String] {
    static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
        let of = |condition| KINDS.map(|kind| format!("{condition}/{kind}"));
        CONDITIONS.iter().flat_map(of).collect()
    });
    &NAMES
}

/// How often each of [`pairs`] has occurred.
pub fn count_pairs(run: &ApiRun) -> BTreeMap<&'static str, u64> {
    let after = |shows: fn(&ApiCall) -> bool| {
        let calls = run.calls.iter().filter(|call| shows(call));
        Vec::from_iter(calls.map(|call| call.time.end..call.time.end + LASTS))
    };
    let times = [
        after(quota::is_refused),
        full_disks(run),
        after(|call| call.response.as_ref().is_some_and(|it| it.is_rejected)),
        Vec::from_iter(upgrade(run)),
        after(|call| is_change_of_cached_rows(call) && call.status() == Some(200)),
    ];

    let mut counts = BTreeMap::new();
    for call in &run.calls {
        let Some(kind) = KINDS.iter().position(|it| Some(*it) == kind_of(call)) else {
            continue;
        };

        let sent = call.time.start..call.time.start;
        for (condition, times) in times.iter().enumerate() {
            if times.iter().any(|time| overlap(time, &sent)) {
                let name = pairs()[condition * KINDS.len() + kind].as_str();
                *counts.entry(name).or_default() += 1;
            }
        }
    }
    counts
}

fn is_change_of_cached_rows(call: &ApiCall) -> bool {
    matches!(kind_of(call), Some("acl" | "catalog" | "query"))
}

fn full_disks(run: &ApiRun) -> Vec<Range<Nanos>> {
    let faults = run.faults.iter().filter(|it| {
        matches!(it.fault, Fault::FillDisk(..) | Fault::SpaceErrors(..))
            && run.availability.is_server(it.hosts[0])
    });
    faults.map(|it| it.from..it.to.unwrap_or(run.end)).collect()
}

/// The time in which the cluster has served at an older format level.
fn upgrade(run: &ApiRun) -> Option<Range<Nanos>> {
    let moments = &run.datacenters[PRIMARY].moments;
    let is_older = |level| FormatLevel::FIRST < level && level < FormatLevel::NEWEST;

    let first = moments.iter().find(|it| is_older(it.model.format()))?;
    let last = moments.iter().rfind(|it| is_older(it.model.format()))?;
    Some(first.at..last.at)
}

fn kind_of(call: &ApiCall) -> Option<&'static str> {
    let (subject, _) = call
        .url
        .path
        .split_once('/')
        .unwrap_or((&call.url.path, ""));

    Some(match (&*call.method, subject) {
        (DNS, _) => "dns",
        ("GET", _) if call.url.has("cached") => "cached",
        ("GET", _) if call.url.has("index") => "blocking",
        ("GET", _) => "read",
        ("DELETE", "kv") => "delete",
        (_, "kv") => "put",
        (_, "agent") => "local",
        _ => return KINDS.into_iter().find(|kind| *kind == subject),
    })
}
