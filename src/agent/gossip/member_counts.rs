//! Counts member events, for metrics.

use muster_api::metrics::Metric;
use muster_gossip::EventKind;
use muster_model::{Instant, NodeName};
use std::collections::BTreeMap;
use std::time::Duration;

/// A member that recovers this soon after failing counts as a flap.
const FLAP: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct MemberCounts {
    events: BTreeMap<EventKind, u64>,
    flaps: u64,
    /// When each currently failed member failed. Its next event, at the latest its reaping, removes the entry.
    failed: BTreeMap<NodeName, Instant>,
}

impl MemberCounts {
    pub fn count(&mut self, kind: EventKind, member: &NodeName, now: Instant) {
        *self.events.entry(kind).or_default() += 1;
        let failed = if kind == EventKind::Failed {
            self.failed.insert(member.clone(), now)
        } else {
            self.failed.remove(member)
        };
        self.flaps +=
            u64::from(kind == EventKind::Joined && failed.is_some_and(|at| now.since(at) < FLAP));
    }

    pub fn metrics(&self) -> [Metric; 5] {
        let of = |name, kind| Metric::total(name, self.events.get(&kind).copied().unwrap_or(0));
        [
            of("serf.member.join", EventKind::Joined),
            of("serf.member.update", EventKind::Updated),
            of("serf.member.left", EventKind::Left),
            of("serf.member.failed", EventKind::Failed),
            Metric::total("serf.member.flap", self.flaps),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::{FLAP, MemberCounts};
    use muster_gossip::EventKind::{Failed, Joined, Reaped};
    use muster_model::{Instant, NodeName};

    #[test]
    fn only_a_member_that_is_back_soon_has_flapped() {
        let (mut counts, name) = (MemberCounts::default(), NodeName::parse("n1").unwrap());
        for (kind, minutes) in [
            (Joined, 0),
            (Failed, 1),
            (Joined, 1),
            (Failed, 2),
            (Joined, 3),
            (Failed, 4),
            (Reaped, 4),
        ] {
            counts.count(kind, &name, Instant::ZERO + FLAP * minutes);
        }
        assert_eq!(
            (counts.events[&Joined], counts.flaps, counts.failed.len()),
            (3, 1, 0)
        );
    }
}
