//! Learns which lines of output are a leader's work, and finds a former leader that goes on printing them.

use super::locks::LockStanding;
use super::requests::shape_of;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::BTreeMap;

/// The most shapes of lines that are tracked.
const MAX_TRACKED: usize = 1_024;
/// A line that leaders have printed so often, and followers never, is their work.
const MIN_PRINTS: usize = 3;
/// A former leader may finish its round. It leads on if it prints a leader's line for this long.
const MAX_OVERRUN: Nanos = 2_000_000_000;

/// Who has printed the lines of one shape.
#[derive(Default)]
struct LinePrints {
    by_leaders: usize,
    is_of_followers: bool,
    /// When a leader last did.
    last: Nanos,
    /// By former leader: when it first did beyond its lease.
    overruns: BTreeMap<HostId, Nanos>,
}

impl LinePrints {
    fn is_work(&self) -> bool {
        self.by_leaders >= MIN_PRINTS && !self.is_of_followers
    }
}

/// By shape.
#[derive(Default)]
pub(super) struct WorkLines(BTreeMap<String, LinePrints>);

impl WorkLines {
    /// Whether the line shows that a former leader works beside its successor.
    pub fn read(&mut self, now: Nanos, agent: HostId, line: &str, standing: &LockStanding) -> bool {
        let shape = shape_of(line);
        if self.0.len() == MAX_TRACKED && !self.0.contains_key(&shape) {
            return false;
        }
        let prints = self.0.entry(shape).or_default();

        match *standing {
            LockStanding::Leader => {
                prints.by_leaders += 1;
                prints.last = now;
            }
            LockStanding::Follower => prints.is_of_followers = true,
            LockStanding::Deposed { lease_end, .. } if now > lease_end => {
                let first = prints.overruns.entry(agent).or_insert(now);
                if *first <= lease_end {
                    *first = now;
                }
                return now - *first > MAX_OVERRUN && prints.last >= *first && prints.is_work();
            }
            LockStanding::Deposed { .. } | LockStanding::Alone => {}
        }
        false
    }

    pub fn is_work(&self, line: &str) -> bool {
        self.0.get(&shape_of(line)).is_some_and(LinePrints::is_work)
    }

    /// Whether a leader's work shows in the output.
    pub fn has_work(&self) -> bool {
        self.0.values().any(LinePrints::is_work)
    }

    /// Whether leaders have printed any line that followers have not.
    pub fn tells_leaders_apart(&self) -> bool {
        self.0
            .values()
            .any(|it| it.by_leaders > 0 && !it.is_of_followers)
    }
}
