//! What must hold between an agent's live heap and its ledger.

use super::agent::{MEMORY_LIMIT, MemoryReport};
use muster_model::memory::MemoryOwner::{self, *};

/// What one crowd may add without a charge: tables of a fixed size, and the buffers of threads.
const SLACK: usize = 256 << 10;
/// The same for all crowds together.
const TOTAL_SLACK: usize = 1 << 20;

/// A crowd's tokens stay known, and its writes stay in the state and the log.
const LASTING: [MemoryOwner; 5] = [State, History, Policies, Raft, Gossip];
/// They keep what they were granted while others grow, so only their sum has a bound.
const KEEPERS: [MemoryOwner; 3] = [Connections, Outages, Views];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemoryRule {
    /// The ledger is within its capacities, and has charged all that the heap has grown by.
    Charged,
    /// The same once the connections are closed, whose charges are generous and could hide something else.
    ChargedWithoutConnections,
    /// The crowd has left nothing.
    AtBase,
    /// It has left only answers for an outage, which never expire.
    AtBaseButForOutages,
    /// All crowds together have left nothing.
    AtFirstBase,
}

impl MemoryRule {
    /// Says what is wrong with an agent that has gone from `base` to `now`.
    pub(super) fn breach(self, base: &MemoryReport, now: &MemoryReport) -> Option<String> {
        let (slack, may_grow): (_, fn(MemoryOwner) -> bool) = match self {
            MemoryRule::Charged => (SLACK, |_| true),
            MemoryRule::ChargedWithoutConnections => (SLACK, |it| it != Connections),
            MemoryRule::AtBase => (SLACK, |it| LASTING.contains(&it)),
            MemoryRule::AtBaseButForOutages => (SLACK, |it| LASTING.contains(&it) || it == Outages),
            MemoryRule::AtFirstBase => (TOTAL_SLACK, |it| LASTING.contains(&it)),
        };
        let growth = |owner| now.used(owner).saturating_sub(base.used(owner));
        let owners = MemoryOwner::ALL.into_iter();
        let charged: usize = owners.clone().filter(|it| may_grow(*it)).map(growth).sum();
        let left: usize = owners.clone().filter(|it| !may_grow(*it)).map(growth).sum();
        let grown = now.heap.saturating_sub(base.heap);

        let problem = if now.peak_heap > MEMORY_LIMIT {
            format!("a peak of {} KiB", now.peak_heap >> 10)
        } else if !is_within_capacities(now) {
            "the ledger exceeds its capacities".to_owned()
        } else if left > slack {
            format!("{} KiB are still charged", left >> 10)
        } else if grown > charged + slack {
            format!("{} KiB are not charged", (grown - charged) >> 10)
        } else {
            return None;
        };

        let grown_owners = owners.filter(|it| growth(*it) > 0);
        let growths = Vec::from_iter(grown_owners.map(|it| (it.name(), growth(it) >> 10)));
        Some(format!(
            "{problem}; the heap has grown by {} KiB, and the ledger by {growths:?}",
            grown >> 10
        ))
    }
}

fn is_within_capacities(report: &MemoryReport) -> bool {
    let share = |owner: MemoryOwner| owner.share_of(Some(MEMORY_LIMIT as u64));
    let borrowed = KEEPERS.map(|it| report.used(it).saturating_sub(share(it)));
    let lent = [State, History, Policies].map(|it| share(it).saturating_sub(report.used(it)));

    let mut others = MemoryOwner::ALL
        .into_iter()
        .filter(|it| !KEEPERS.contains(it));
    others.all(|it| report.used(it) <= report.capacity(it))
        && borrowed.iter().sum::<usize>() <= lent.iter().sum()
}
