//! How far a leader may believe its own pool when it says that somebody is gone.
//!
//! A server that was cut off has found everybody else dead. When it comes back it may be elected before the pool has
//! told it otherwise, and would hide every instance of the datacenter for an outage of its own. So bad news counts only
//! once the pool can be believed and has been for a while.

use crate::gossip::{Member, MemberStatus};
use crate::model::{Instant, NodeId, VoterSets};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a pool of up to `SETTLING_UP_TO` members must have been whole under this leader before it is believed on
/// its own. Tables are compared up to a third of the interval between syncs after a change, 10 s; whoever was wrongly
/// buried then hears of it and denies it.
pub const SETTLING: Duration = Duration::from_secs(15);

/// Syncs of larger pools are rarer, by the logarithm of their size.
const SETTLING_UP_TO: usize = 32;

/// How long the pool must have been whole before a death is believed that somebody else vouches for: suspicions from
/// before are over by then.
pub const WITNESSED: Duration = Duration::from_secs(2);

/// Whether this server is careful with deaths it knows of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeathDoubt {
    /// As it must be.
    Kept,
    /// A planted fault: every death is believed at once.
    Dropped,
    /// A planted fault: no death is ever believed.
    Endless,
}

/// How long a pool of so many members takes to settle.
pub(super) fn settling(members: usize) -> Duration {
    let doublings = members.div_ceil(SETTLING_UP_TO).max(1).next_power_of_two().ilog2();
    SETTLING * (doublings + 1)
}

/// How far this server's own pool can be believed about who is missing from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolView {
    /// A majority of the voters is alive in it.
    Connected,
    /// It may be us who are cut off: absence proves nothing.
    CutOff,
}

impl PoolView {
    /// The pool is believed if it knows a majority of the voters, this server among them, alive.
    pub fn of_pool(members: &[Member], voters: &VoterSets) -> PoolView {
        let alive = members.iter().filter(|member| member.status == MemberStatus::Alive);
        let seen: BTreeSet<NodeId> = alive.filter_map(|member| member.profile.id()).collect();
        if voters.has_majority(|id| seen.contains(&id)) { PoolView::Connected } else { PoolView::CutOff }
    }
}

/// Since when the pool has been believed without a break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MajoritySince {
    /// The pool is not believed now.
    None,
    /// A majority of the servers has been in view since then.
    Since(Instant),
}

impl MajoritySince {
    /// What a look at the pool makes of it.
    pub(super) fn look(self, now: Instant, pool_view: PoolView) -> MajoritySince {
        match (pool_view, self) {
            (PoolView::CutOff, MajoritySince::None | MajoritySince::Since(_)) => MajoritySince::None,
            (PoolView::Connected, MajoritySince::None) => MajoritySince::Since(now),
            (PoolView::Connected, MajoritySince::Since(_)) => self,
        }
    }

    /// When it will have lasted for `long`, if nothing happens.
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
        let factors = [0, 1, 32, 33, 64, 65, 1_000].map(|members| settling(members).as_secs() / SETTLING.as_secs());
        assert_eq!(factors, [1, 1, 1, 2, 2, 3, 6]);
    }
}
