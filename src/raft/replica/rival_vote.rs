//! What a server does when the leader of its term is not the server that it has voted for.

use super::LogPosition;
use crate::integrity::LogPoint;

/// The decision about a call of that leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RivalVote {
    /// The server has only voted for a loser.
    Admit,
    /// The term has had two leaders, and this entry is of the other one.
    Contradict(LogPoint),
    /// The other leader still works.
    Refuse,
    /// The other leader is gone and has left no entry here, so an election settles it.
    EndTerm,
}

impl RivalVote {
    /// `has_followed` says that the server's candidate has led the term too, and `has_rival_leader` that it still does.
    pub(crate) fn decide(
        own: LogPosition,
        has_followed: bool,
        has_rival_leader: bool,
    ) -> RivalVote {
        match own.last {
            Some(last) if last.term == own.term => RivalVote::Contradict(last),
            _ if !has_followed => RivalVote::Admit,
            _ if has_rival_leader => RivalVote::Refuse,
            _ => RivalVote::EndTerm,
        }
    }
}
