//! C5: a TTL check has the status of its last heartbeat until its TTL is over, and is critical from then on.

use super::{ApiCall, ApiRun, MILLISECOND};
use crate::catalog::truth::{at_least, at_most};
use muster_checker::Nanos;
use sim_record::judgements::judges;
use sim_record::{Fault, Impairment, Violation};
use std::time::Duration;

/// The ID of the check whose TTL is short enough to expire.
pub const BEAT: &str = "beat";
/// Its TTL.
pub const BEAT_TTL: Duration = Duration::from_secs(2);

const ID: &str = "C5-ttl-on-time";
const LATE: Nanos = 100 * MILLISECOND;

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let path = format!("agent/check/update/{BEAT}");
    let beats: Vec<&ApiCall> = run
        .calls
        .iter()
        .filter(|call| call.url.path == path)
        .collect();
    let reads = run
        .calls
        .iter()
        .filter(|call| call.url.path == "agent/checks" && call.secret().is_none());
    reads
        .filter_map(|read| violation(run, &beats, read).or_else(|| revived(run, &beats, read)))
        .collect()
}

/// An agent that was down for much longer than the TTL does not restore the last status.
fn revived(run: &ApiRun, beats: &[&ApiCall], read: &ApiCall) -> Option<Violation> {
    let downtimes = run
        .availability
        .times_of(|what| what == Impairment::Down(read.agent));
    let long = downtimes
        .filter(|time| time.end - time.start > 3 * BEAT_TTL.as_nanos() as Nanos)
        .map(|time| time.end);
    let back = long.filter(|back| *back < read.time.start).max()?;
    let has_beaten = beats.iter().any(|beat| {
        beat.agent == read.agent && beat.time.end > back && beat.time.start < read.time.end
    });
    let has_wrong_clock = run
        .faults
        .iter()
        .any(|it| matches!(it.fault, Fault::WallStep(..) | Fault::WallRate(..)));
    let status = read.response.as_ref()?.body[BEAT].get("Status")?;
    (!has_beaten && !has_wrong_clock && status != "critical")
        .then(|| read.violates(ID, &format!("{BEAT} is {status} after a long downtime")))
}

fn violation(run: &ApiRun, beats: &[&ApiCall], read: &ApiCall) -> Option<Violation> {
    let mut earlier = beats
        .iter()
        .filter(|beat| beat.agent == read.agent && beat.time.start < read.time.end);
    // A heartbeat without a response may arrive at any time.
    let last = earlier
        .clone()
        .next_back()
        .filter(|last| last.status() == Some(200) && earlier.all(|beat| beat.response.is_some()))?;

    // The timer is the agent's own, so no link and no other host matters.
    let stalls_it = |what| matches!(what, Impairment::Down(host) | Impairment::Paused(host) | Impairment::Degraded(host) if host == read.agent);
    let between = last.time.start..read.time.end;
    if last.time.end > read.time.start || !judges(ID, !run.availability.had(&between, stalls_it)) {
        return None;
    }

    let (status, ttl) = (
        read.response.as_ref()?.body[BEAT].get("Status")?,
        BEAT_TTL.as_nanos() as Nanos,
    );
    let (may_run, may_be_over) = (
        read.time.start < last.time.end + at_most(ttl) + LATE,
        read.time.end > last.time.start + at_least(ttl),
    );
    let is_right =
        may_run && *status == last.json()["Status"] || may_be_over && status == "critical";
    let why = format!(
        "{BEAT} is {status}, {} ms after the heartbeat {}",
        (read.time.end - last.time.end) / MILLISECOND,
        last.body
    );
    (!is_right).then(|| read.violates(ID, &why))
}
