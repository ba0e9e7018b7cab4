//! Makes every change of voters go through joint consensus.
//!
//! openraft would add or remove a single voter in one entry. Servers of all releases use two, so that one argument for
//! safety covers a mixed cluster: neighbouring configurations have a voter set in common.

use super::types::{Membership, Server};
use muster_model::NodeId;
use openraft::ChangeMembers;
use openraft::errors::MembershipError;
use openraft::membership::RaftMembershipEdit;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;

/// The next entry towards a change of membership.
#[derive(Debug)]
pub struct JointChange(ChangeMembers<NodeId, Server>);

impl JointChange {
    /// Leaves a joint configuration for its newest voter set.
    pub(super) fn finish() -> JointChange {
        JointChange(ChangeMembers::AddVoterIds(BTreeSet::new()))
    }
}

impl From<ChangeMembers<NodeId, Server>> for JointChange {
    fn from(change: ChangeMembers<NodeId, Server>) -> JointChange {
        JointChange(change)
    }
}

impl fmt::Display for JointChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl RaftMembershipEdit<Membership> for JointChange {
    type Error = Infallible;

    fn apply(
        self,
        current: &Membership,
        retain: bool,
    ) -> Result<Membership, MembershipError<NodeId, Infallible>> {
        let target = self.0.apply(current, retain)?;

        let current_sets = current.get_joint_config();
        let (Some(old), [new]) = (current_sets.last(), &target.get_joint_config()[..]) else {
            return Ok(target);
        };
        if current_sets.contains(new) {
            return Ok(target);
        }

        let old_voters = current.nodes().filter(|(id, _)| old.contains(id));
        let mut servers = BTreeMap::new();
        for (id, server) in old_voters.chain(target.nodes()) {
            servers.insert(*id, server.clone());
        }

        Ok(Membership::new(vec![old.clone(), new.clone()], servers)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: &[u64]) -> BTreeSet<NodeId> {
        numbers.iter().copied().map(NodeId::from).collect()
    }

    fn membership(sets: &[&[u64]], servers: &[u64]) -> Membership {
        Membership::new_with_defaults(sets.iter().map(|set| ids(set)).collect(), ids(servers))
    }

    #[test]
    fn one_voter_leaves_in_two_entries() {
        let all = [1, 2, 3];

        for (retain, left) in [(true, &all[..]), (false, &[1, 2])] {
            let removal = JointChange(ChangeMembers::RemoveVoters(ids(&[3])));
            let joint = removal.apply(&membership(&[&all], &all), retain).unwrap();
            assert_eq!(joint, membership(&[&all, &[1, 2]], &all));

            let finished = JointChange::finish().apply(&joint, retain).unwrap();
            assert_eq!(finished, membership(&[&[1, 2]], left));
        }
    }

    /// More than two sets are the mark of a recovery.
    #[test]
    fn a_change_of_an_unfinished_one_has_two_voter_sets() {
        let all = [1, 2, 3];
        let unfinished = membership(&[&[1], &[1, 2]], &all);

        let promotion = JointChange(ChangeMembers::AddVoterIds(ids(&[3])));
        let joint = promotion.apply(&unfinished, true).unwrap();
        assert_eq!(joint, membership(&[&[1, 2], &all], &all));
    }
}
