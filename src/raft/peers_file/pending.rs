//! Keeps a recovery that has no leader yet apart from the servers that have not applied its file. Sans-IO.
//!
//! ```text
//!             applies the file              gets the first entry of a leader
//! vote: e    ------------------> vote: e+1 ----------------------------------> vote: e+1
//! log:  e                        log:  e                                       log:  e+1
//!                                (pending)
//! ```
//!
//! A pending server's term and log outrank those of a quorum that may still be running. So it shows them to no server
//! of the old epoch, and only pending servers elect it.

use super::epoch_of;
use muster_model::NodeId;
use std::collections::BTreeSet;

/// The epochs of a server's vote and of its last entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EpochPosition {
    vote: u64,
    log: u64,
}

impl EpochPosition {
    pub(super) fn of_terms(vote: u64, log: u64) -> EpochPosition {
        EpochPosition {
            vote: epoch_of(vote),
            log: epoch_of(log),
        }
    }

    fn is_between_epochs(self) -> bool {
        self.vote > self.log
    }

    /// Whether this candidate may count a pre-vote of `voter`. One of release 0.4.0 grants it without the file.
    pub(crate) fn may_count(self, voter: EpochPosition) -> bool {
        !self.is_between_epochs() || voter.is_between_epochs()
    }
}

/// A recovery by several voters that this server has applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedRecovery {
    /// The epoch that its first leader starts.
    pub epoch: u64,
    /// The listed voters.
    pub voters: BTreeSet<NodeId>,
}

impl AppliedRecovery {
    /// Whether this server may name the epoch to others, which fences them. `newest` is the highest one that it has
    /// heard of. Once another server names the epoch, silence protects nobody, and would only get this one rejected.
    pub fn may_fence(&self, knows_leader: bool, newest: u64) -> bool {
        knows_leader || newest >= self.epoch
    }
}

/// Why a server takes no part in an RPC. Unlike a reply, an error shows the caller no term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum RecoveryRefusal {
    #[error("this server has applied raft/peers.json, and waits for the other voters in it")]
    Pending,
    #[error("the candidate has applied a raft/peers.json that this server has not")]
    NotApplied,
}

/// A server's part in a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecoveryPhase {
    /// It waits for the first leader of this epoch.
    Pending(u64),
    /// It has applied no file since its log reached this epoch.
    Settled(u64),
}

impl RecoveryPhase {
    pub(super) fn new(recovery: Option<&AppliedRecovery>, last_log_term: u64) -> RecoveryPhase {
        let log = epoch_of(last_log_term);
        match recovery {
            Some(recovery) if log < recovery.epoch => {
                assert!(recovery.voters.len() > 1, "a sole voter waits for nobody");
                RecoveryPhase::Pending(recovery.epoch)
            }
            Some(_) | None => RecoveryPhase::Settled(log),
        }
    }

    pub(super) fn check_leader(self, term: u64) -> Result<(), RecoveryRefusal> {
        match self {
            RecoveryPhase::Pending(epoch) if epoch_of(term) < epoch => {
                Err(RecoveryRefusal::Pending)
            }
            RecoveryPhase::Pending(_) | RecoveryPhase::Settled(_) => Ok(()),
        }
    }

    pub(super) fn check_candidate(self, candidate: EpochPosition) -> Result<(), RecoveryRefusal> {
        match self {
            RecoveryPhase::Pending(epoch) if candidate.vote < epoch => {
                Err(RecoveryRefusal::Pending)
            }
            RecoveryPhase::Settled(epoch)
                if candidate.is_between_epochs() && candidate.vote > epoch =>
            {
                Err(RecoveryRefusal::NotApplied)
            }
            RecoveryPhase::Pending(_) | RecoveryPhase::Settled(_) => Ok(()),
        }
    }

    /// A damaged server would take a pending server's log and term for the newest of its own cluster.
    pub(super) fn check_repair(self) -> Result<(), RecoveryRefusal> {
        match self {
            RecoveryPhase::Pending(_) => Err(RecoveryRefusal::Pending),
            RecoveryPhase::Settled(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::TERMS_PER_EPOCH;
    use super::RecoveryPhase::{Pending, Settled};
    use super::*;

    const UNAWARE: EpochPosition = EpochPosition { vote: 0, log: 0 };
    const APPLIED: EpochPosition = EpochPosition { vote: 1, log: 0 };
    const ELECTED: EpochPosition = EpochPosition { vote: 1, log: 1 };
    const APPLIED_AGAIN: EpochPosition = EpochPosition { vote: 2, log: 1 };

    fn recovery() -> AppliedRecovery {
        AppliedRecovery {
            epoch: 1,
            voters: [1, 2].map(NodeId::from).into(),
        }
    }

    #[test]
    fn a_recovery_without_a_leader_is_never_the_first_to_name_its_epoch() {
        assert!(!recovery().may_fence(false, 0));
        assert!(recovery().may_fence(true, 0));
        assert!(recovery().may_fence(false, 1));
    }

    #[test]
    fn a_recovery_is_pending_until_the_first_entry_of_its_epoch() {
        let phase = |term| RecoveryPhase::new(Some(&recovery()), term);

        assert_eq!(phase(1_005), Pending(1));
        assert_eq!(phase(TERMS_PER_EPOCH + 1_006), Settled(1));
        assert_eq!(RecoveryPhase::new(None, 1_005), Settled(0));
    }

    #[test]
    fn a_pending_server_shows_nothing_to_the_old_epoch() {
        assert!(Pending(1).check_leader(5).is_err());
        assert!(Pending(1).check_candidate(UNAWARE).is_err());
        assert!(Pending(1).check_repair().is_err());
    }

    #[test]
    fn only_servers_that_applied_a_file_elect_its_first_leader() {
        assert!(Settled(0).check_candidate(APPLIED).is_err());
        assert!(Settled(1).check_candidate(APPLIED_AGAIN).is_err());
        assert!(!APPLIED.may_count(UNAWARE));

        for candidate in [APPLIED, ELECTED, APPLIED_AGAIN] {
            assert_eq!(Pending(1).check_candidate(candidate), Ok(()));
            assert!(candidate.may_count(APPLIED));
        }
    }

    #[test]
    fn every_server_yields_to_a_recovery_that_has_had_a_leader() {
        for phase in [Settled(0), Pending(1), Settled(1)] {
            assert_eq!(phase.check_leader(TERMS_PER_EPOCH), Ok(()));
            assert_eq!(phase.check_candidate(ELECTED), Ok(()));
        }
        assert!(ELECTED.may_count(UNAWARE));
    }
}
