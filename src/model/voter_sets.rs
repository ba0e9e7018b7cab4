//! Raft voter sets and quorums.

use super::NodeId;
use std::collections::BTreeSet;

/// Whether a server's vote counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suffrage {
    /// Its vote counts.
    Voter,
    /// It replicates without voting: not yet stable, or a read replica.
    NonVoter,
}

/// The voters of a Raft configuration.
///
/// There is one set of them, except while voters are being changed: then elections and commits need a majority of both
/// the old and the new set (joint consensus; Ongaro's dissertation, section 4.3). In `{1, 2, 3} {1, 2}` servers 1 and 3
/// are two of three and still no quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoterSets(Vec<BTreeSet<NodeId>>);

impl VoterSets {
    /// The sets, oldest first.
    pub fn new(sets: Vec<BTreeSet<NodeId>>) -> VoterSets {
        VoterSets(sets)
    }

    /// A single set: no membership change is in progress.
    pub fn uniform(set: BTreeSet<NodeId>) -> VoterSets {
        VoterSets(vec![set])
    }

    /// Whether this is a joint configuration.
    pub fn is_joint(&self) -> bool {
        self.0.len() > 1
    }

    /// The sets, oldest first.
    pub fn sets(&self) -> &[BTreeSet<NodeId>] {
        &self.0
    }

    /// Everyone who votes in any of the sets.
    pub fn everyone(&self) -> BTreeSet<NodeId> {
        self.0.iter().flatten().copied().collect()
    }

    /// The set that remains once the membership change completes.
    pub fn newest(&self) -> BTreeSet<NodeId> {
        self.0.last().cloned().unwrap_or_default()
    }

    /// Whether the servers for which `counts` holds form a quorum: a majority of every set.
    pub fn has_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.spare(counts).is_some()
    }

    /// The failure tolerance: how many of the servers for which `counts` holds can fail without losing quorum. `None`
    /// if they are not a quorum.
    pub fn spare(&self, counts: impl Fn(NodeId) -> bool) -> Option<usize> {
        let spares = self.0.iter().map(|set| {
            set.iter()
                .filter(|id| counts(**id))
                .count()
                .checked_sub(majority(set.len()))
        });
        // `None` is less than any number.
        spares.min().flatten()
    }
}

/// The quorum size for this many voters.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::{NodeId, VoterSets};

    fn sets(sets: &[&[u64]]) -> VoterSets {
        VoterSets::new(
            sets.iter()
                .map(|set| set.iter().copied().map(NodeId::from).collect())
                .collect(),
        )
    }

    fn spare(voters: &VoterSets, living: &[u64]) -> Option<usize> {
        voters.spare(|id| living.iter().any(|n| NodeId::from(*n) == id))
    }

    #[test]
    fn one_set_bears_the_loss_of_a_minority() {
        let voters = sets(&[&[1, 2, 3, 4, 5]]);
        assert_eq!(
            [&[1, 2, 3, 4, 5][..], &[1, 2, 3, 4], &[1, 2, 3], &[1, 2]]
                .map(|living| spare(&voters, living)),
            [Some(2), Some(1), Some(0), None]
        );
        assert!(!voters.is_joint());
    }

    #[test]
    fn of_two_sets_the_weaker_decides() {
        let voters = sets(&[&[1, 2, 3], &[1, 2]]);
        assert_eq!(
            spare(&voters, &[1, 2, 3]),
            Some(0),
            "all three live, and the death of 1 or 2 stops everything"
        );
        assert_eq!(
            (spare(&voters, &[1, 2]), spare(&voters, &[1, 3])),
            (Some(0), None)
        );
        assert!(voters.is_joint() && voters.has_majority(|id| id != NodeId::from(3)));
        assert_eq!((voters.everyone().len(), voters.newest().len()), (3, 2));
    }

    #[test]
    fn who_has_no_voters_has_no_majority() {
        assert!(!VoterSets::default().has_majority(|_| true));
        assert!(!sets(&[&[]]).has_majority(|_| true));
    }
}
