//! When a leader may trust its own gossip view that a member has failed.
//!
//! A partitioned server declares all other members dead. After the partition it may be elected before gossip corrects
//! that, and would then mark every instance in the datacenter critical. So failures count only once its view has
//! included a quorum of voters for a while.

use muster_gossip::{Member, MemberStatus};
use muster_model::{Instant, NodeId, VoterSets};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a pool of up to `SETTLING_UP_TO` members must be connected under this leader before unconfirmed failures
/// are trusted. A push/pull follows a change within a third of the sync interval (10 s), and members wrongly declared
/// dead then refute.
pub const SETTLING: Duration = Duration::from_secs(15);

/// Syncs of larger pools are rarer, by the logarithm of their size.
const SETTLING_UP_TO: usize = 32;

/// How long the pool must be connected before a failure that another member confirms is trusted. Earlier suspicions
/// have ended by then.
pub const WITNESSED: Duration = Duration::from_secs(2);

/// Whether the leader waits before it trusts a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeathDoubt {
    /// Correct behaviour: it waits.
    Kept,
    /// A planted fault: every failure is trusted immediately.
    Dropped,
    /// A planted fault: no failure is ever trusted.
    Endless,
}

/// How long a pool of so many members takes to settle.
pub(super) fn settling(members: usize) -> Duration {
    let doublings = members
        .div_ceil(SETTLING_UP_TO)
        .max(1)
        .next_power_of_two()
        .ilog2();
    SETTLING * (doublings + 1)
}

/// Whether this server's gossip view can be trusted about missing members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolView {
    /// A quorum of voters is alive in it.
    Connected,
    /// This server may be partitioned, so absence proves nothing.
    CutOff,
}

impl PoolView {
    /// `Connected` if a quorum of voters, counting this server, is alive in `members`.
    pub fn of_pool(members: &[Member], voters: &VoterSets) -> PoolView {
        let alive = members
            .iter()
            .filter(|member| member.status == MemberStatus::Alive);
        let seen: BTreeSet<NodeId> = alive.filter_map(|member| member.profile.id()).collect();
        if voters.has_majority(|id| seen.contains(&id)) {
            PoolView::Connected
        } else {
            PoolView::CutOff
        }
    }
}

/// Since when the pool has been continuously connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MajoritySince {
    /// Not connected now.
    None,
    /// A quorum of voters has been alive since then.
    Since(Instant),
}

impl MajoritySince {
    /// The state after observing `pool_view`.
    pub(super) fn look(self, now: Instant, pool_view: PoolView) -> MajoritySince {
        match (pool_view, self) {
            (PoolView::CutOff, MajoritySince::None | MajoritySince::Since(_)) => {
                MajoritySince::None
            }
            (PoolView::Connected, MajoritySince::None) => MajoritySince::Since(now),
            (PoolView::Connected, MajoritySince::Since(_)) => self,
        }
    }

    /// The state after evidence that the view was wrong until `now`.
    pub(super) fn restarted(self, now: Instant) -> MajoritySince {
        match self {
            MajoritySince::None => self,
            MajoritySince::Since(_) => MajoritySince::Since(now),
        }
    }

    /// When the pool will have been connected for `long`, barring changes.
    pub(super) fn lasts(self, long: Duration) -> Option<Instant> {
        match self {
            MajoritySince::None => None,
            MajoritySince::Since(since) => Some(since + long),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{SETTLING, settling};

    #[test]
    fn a_large_pool_takes_longer_to_settle() {
        let factors = [0, 1, 32, 33, 64, 65, 1_000]
            .map(|members| settling(members).as_secs() / SETTLING.as_secs());
        assert_eq!(factors, [1, 1, 1, 2, 2, 3, 6]);
    }
}
