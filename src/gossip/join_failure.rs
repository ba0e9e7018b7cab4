//! The kinds of failed joins, and the refusals that carry one between agents.

use super::frame::SyncFrame;
use super::member::{IdentityConflict, JoinRefusal, Versions};

/// Why a join has failed. Of several failures, the one that comes first here says the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JoinFailureKind {
    /// The pool has its maximum of members.
    PoolFull,
    /// The peer belongs to another datacenter.
    OtherDatacenter,
    /// Another member has this agent's name.
    NameTaken,
    /// The agent that was joined has this one's name.
    SameName,
    /// Another member has this agent's node ID.
    NodeIdTaken,
    /// The peer belongs to another cluster.
    OtherCluster,
    /// The agents there have not formed their cluster yet.
    NoClusterYet,
    /// An address is outside the allowed networks.
    AddressNotAllowed,
    /// The releases of two agents do not share a cluster.
    OtherVersions,
    /// The two agents share no gossip key.
    OtherKey,
    /// The pool encrypts, and this agent has no key.
    NoKey,
    /// Nothing listens at the address.
    ConnectionRefused,
    /// No address was found for a host name or a query.
    NoAddress,
    /// What answers does not speak gossip.
    NoGossipPort,
    /// The peer has closed the connection.
    ConnectionClosed,
    /// Any other cause.
    Other,
}

/// The kinds that a refusal can have, with their codes on the wire.
const WIRE_KINDS: [(JoinFailureKind, u8); 9] = [
    (JoinFailureKind::PoolFull, 1),
    (JoinFailureKind::OtherDatacenter, 2),
    (JoinFailureKind::NameTaken, 3),
    (JoinFailureKind::SameName, 4),
    (JoinFailureKind::NodeIdTaken, 5),
    (JoinFailureKind::OtherCluster, 6),
    (JoinFailureKind::AddressNotAllowed, 7),
    (JoinFailureKind::OtherVersions, 8),
    (JoinFailureKind::OtherKey, 9),
];

/// How a peer says that it could not decrypt our opening.
const UNDECRYPTED: [&str; 2] = ["decrypt", "encryption is not configured"];

/// Why one side of a stream refuses the other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SyncRefusal {
    pub(crate) kind: JoinFailureKind,
    /// For the operator. Nothing is decided by it.
    pub(crate) reason: String,
}

impl SyncRefusal {
    pub(crate) fn new(kind: JoinFailureKind, reason: impl Into<String>) -> SyncRefusal {
        let reason = reason.into();
        SyncRefusal { kind, reason }
    }

    /// Decodes [`SyncFrame::Rejected`]. A code of a later release is [`JoinFailureKind::Other`].
    pub(crate) fn of_code(code: u8, reason: String) -> SyncRefusal {
        let known = WIRE_KINDS.into_iter().find(|(_, it)| *it == code);
        let kind = known.map_or(JoinFailureKind::Other, |(kind, ..)| kind);
        SyncRefusal { kind, reason }
    }

    /// Decodes [`SyncFrame::Refused`], which is from a peer that has not read our version.
    pub(crate) fn of_text(reason: String) -> SyncRefusal {
        let kind = if UNDECRYPTED.iter().any(|phrase| reason.contains(phrase)) {
            JoinFailureKind::OtherKey
        } else {
            JoinFailureKind::Other
        };
        SyncRefusal { kind, reason }
    }

    /// The newest frame that a peer can decode which reads gossip version `version`.
    pub(crate) fn frame(&self, version: u8) -> SyncFrame {
        let reason = self.reason.clone();

        if version >= Versions::REFUSAL_KINDS {
            let known = WIRE_KINDS.into_iter().find(|(it, ..)| *it == self.kind);
            let code = known.map_or(0, |(_, code)| code);
            SyncFrame::Rejected { code, reason }
        } else {
            SyncFrame::Refused { reason }
        }
    }
}

impl From<&JoinRefusal> for SyncRefusal {
    fn from(refusal: &JoinRefusal) -> SyncRefusal {
        let kind = match refusal {
            JoinRefusal::Full { .. } => JoinFailureKind::PoolFull,
            JoinRefusal::Datacenter { .. } => JoinFailureKind::OtherDatacenter,
            JoinRefusal::Versions { .. } | JoinRefusal::Release(_) => {
                JoinFailureKind::OtherVersions
            }
            JoinRefusal::NotAllowed { .. } => JoinFailureKind::AddressNotAllowed,
            JoinRefusal::Conflict(conflict) => match conflict {
                IdentityConflict::Name { .. } | IdentityConflict::Cloned { .. } => {
                    JoinFailureKind::NameTaken
                }
                IdentityConflict::Id { .. } => JoinFailureKind::NodeIdTaken,
                IdentityConflict::Cluster { .. } => JoinFailureKind::OtherCluster,
                IdentityConflict::Datacenter { .. } => JoinFailureKind::Other,
            },
            JoinRefusal::NoServer { .. }
            | JoinRefusal::LanPort { .. }
            | JoinRefusal::WanPort { .. }
            | JoinRefusal::Address { .. }
            | JoinRefusal::NameHash { .. } => JoinFailureKind::Other,
        };
        SyncRefusal::new(kind, refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::{JoinFailureKind as Kind, SyncRefusal, WIRE_KINDS};
    use crate::frame::SyncFrame;
    use crate::member::Versions;

    fn received(frame: SyncFrame) -> SyncRefusal {
        match frame {
            SyncFrame::Rejected { code, reason } => SyncRefusal::of_code(code, reason),
            SyncFrame::Refused { reason } => SyncRefusal::of_text(reason),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_kind_arrives_whatever_the_text_says() {
        let kinds = WIRE_KINDS.map(|(kind, ..)| kind);

        for kind in kinds.into_iter().chain([Kind::Other]) {
            let refusal = SyncRefusal::new(kind, "Member 'decrypt' part of wrong datacenter");
            assert_eq!(received(refusal.frame(Versions::OURS.max)), refusal);
        }
        assert_eq!(
            SyncRefusal::of_code(200, "is taken".into()).kind,
            Kind::Other
        );
    }

    #[test]
    fn an_agent_that_reads_no_kinds_gets_the_text() {
        let refusal = SyncRefusal::new(Kind::OtherVersions, "upgrade it");
        let reason = refusal.reason.clone();
        assert_eq!(refusal.frame(5), SyncFrame::Refused { reason });
    }
}
