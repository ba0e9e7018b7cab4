//! Decides whether a leader's followers are unable to connect to it.
//!
//! Behind a one-way firewall a leader keeps its quorum by the connections that it has, but gets no forwarded write. Its
//! followers report that they are cut off, and refuse to vote for another server while its heartbeats arrive.

use muster_model::{NodeId, VoterSets};
use std::collections::BTreeMap;

/// What a leader knows of another voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FollowerStatus {
    Serving,
    /// It reports being cut off, although it has all committed entries.
    CutOff,
    /// It reports being cut off, which its log may explain.
    Lagging,
    /// It is quarantined or has lost entries. It would report being cut off from any leader, and is no successor.
    Impaired,
    Silent,
}

/// The evidence that a leader cannot be dialed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Undialable {
    /// The followers that report it can elect a successor.
    ByQuorum,
    /// All followers that answer report it. A successor also needs the votes of silent ones, which may be down.
    ByAllThatAnswer,
}

impl Undialable {
    pub(super) fn from_reports(
        voters: &VoterSets,
        followers: &BTreeMap<NodeId, FollowerStatus>,
    ) -> Option<Undialable> {
        use FollowerStatus::{CutOff, Impaired, Lagging, Serving, Silent};

        let is_any = |status| followers.values().any(|it| *it == status);
        let are_quorum = |statuses: &[FollowerStatus]| {
            voters.has_majority(|id| followers.get(&id).is_some_and(|it| statuses.contains(it)))
        };

        let has_successor = is_any(CutOff) && are_quorum(&[CutOff, Lagging, Impaired]);
        if has_successor || are_quorum(&[CutOff, Lagging]) {
            return Some(Undialable::ByQuorum);
        }

        // One serving follower is a detour for the others.
        let is_unanimous = is_any(CutOff) && !is_any(Serving);
        (is_unanimous && are_quorum(&[CutOff, Silent])).then_some(Undialable::ByAllThatAnswer)
    }
}

#[cfg(test)]
mod tests {
    use super::FollowerStatus::{CutOff, Impaired, Lagging, Serving, Silent};
    use super::{FollowerStatus, NodeId, Undialable, VoterSets};
    use std::collections::BTreeMap;

    fn verdict(statuses: &[FollowerStatus]) -> Option<Undialable> {
        let ids = (2..).map(NodeId::from);
        let followers: BTreeMap<_, _> = ids.zip(statuses.iter().copied()).collect();
        let voters = followers.keys().copied().chain([NodeId::from(1)]);

        Undialable::from_reports(&VoterSets::uniform(voters.collect()), &followers)
    }

    #[test]
    fn a_quorum_of_reports_is_enough() {
        let expected = Some(Undialable::ByQuorum);
        assert_eq!(verdict(&[CutOff, Lagging]), expected);
        assert_eq!(verdict(&[CutOff, Impaired]), expected);
        assert_eq!(verdict(&[CutOff, CutOff, CutOff, Serving]), expected);
    }

    #[test]
    fn fewer_reports_count_if_the_other_followers_are_silent() {
        let expected = Some(Undialable::ByAllThatAnswer);
        assert_eq!(verdict(&[CutOff, Silent]), expected);
        assert_eq!(verdict(&[CutOff, CutOff, Silent, Silent]), expected);
    }

    #[test]
    fn a_leader_stays_where_a_transfer_would_not_help() {
        assert_eq!(verdict(&[CutOff, Serving, Silent, Silent]), None);
        assert_eq!(verdict(&[Lagging, Silent]), None);
        assert_eq!(verdict(&[Impaired, Impaired]), None);
        assert_eq!(verdict(&[Impaired, Lagging]), None);
        assert_eq!(verdict(&[Silent, Silent]), None);
        assert_eq!(verdict(&[CutOff]), None, "it would have to dial for a vote");
    }
}
