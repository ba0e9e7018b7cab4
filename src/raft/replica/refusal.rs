//! Why a replica takes no part in an RPC. Unlike a reply, an error shows the caller no term.

use crate::integrity::LogPoint;
use muster_model::RaftHistory;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReplicaRefusal {
    #[error("this server has committed {0}, which the leader lacks: run 'muster doctor'")]
    Contradicted(LogPoint),
    #[error("this server has lost acknowledged entries, and votes only for a log that has them")]
    Barred,
    #[error("this server has lost acknowledged entries, and cannot lead")]
    CannotLead,
    #[error("this server has applied raft/peers.json, and waits for the other voters in it")]
    Pending,
    #[error("the candidate has applied a raft/peers.json that this server has not")]
    NotApplied,
    /// [`epochs_in`] reads this text.
    #[error(
        "the cluster was recovered with peers.json without a server whose log is of epoch {epoch} and not {newest}: it \
         cannot lead until the new leader has replaced its data"
    )]
    Superseded { epoch: u64, newest: u64 },
    #[error("the caller's history is that of {theirs}, and this server's that of {ours}")]
    OtherHistory {
        theirs: RaftHistory,
        ours: RaftHistory,
    },
    #[error("this server has a working leader, and the caller claims the same term")]
    RepeatedTerm,
    #[error("this server still has the voters of a raft/peers.json that it has given up")]
    StaleVoters,
}

/// The caller's epoch and the one that has superseded it, if `refusal` says so.
pub(crate) fn epochs_in(refusal: &str) -> Option<(u64, u64)> {
    let (_, rest) = refusal.split_once("whose log is of epoch ")?;
    let (epoch, rest) = rest.split_once(" and not ")?;
    let (newest, _) = rest.split_once(':')?;
    epoch.parse().ok().zip(newest.parse().ok())
}
