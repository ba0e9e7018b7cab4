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
    /// The two agents share no protocol version.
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

/// The kinds that a refusal can have: the code on the wire, and the phrase in the text of a peer that sends no code.
const WIRE_KINDS: [(JoinFailureKind, u8, &str); 10] = [
    (JoinFailureKind::PoolFull, 1, "members, its limit"),
    (JoinFailureKind::OtherDatacenter, 2, "wrong datacenter"),
    (JoinFailureKind::NameTaken, 3, "is taken"),
    (JoinFailureKind::SameName, 4, "is this agent's own"),
    (JoinFailureKind::NodeIdTaken, 5, "conflicting node ID"),
    (JoinFailureKind::OtherCluster, 6, "clusters do not merge"),
    (
        JoinFailureKind::AddressNotAllowed,
        7,
        "outside serf_lan_allowed",
    ),
    (JoinFailureKind::OtherVersions, 8, "speaks gossip versions"),
    (JoinFailureKind::OtherKey, 9, "decrypt"),
    (JoinFailureKind::OtherKey, 9, "encryption is not configured"),
];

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
        let known = WIRE_KINDS.into_iter().find(|(_, it, _)| *it == code);
        let kind = known.map_or(JoinFailureKind::Other, |(kind, ..)| kind);
        SyncRefusal { kind, reason }
    }

    /// Decodes [`SyncFrame::Refused`], which is from release 0.4.0 or earlier, or from a peer that could not read our
    /// version.
    pub(crate) fn of_text(reason: String) -> SyncRefusal {
        let known = WIRE_KINDS
            .into_iter()
            .find(|(.., phrase)| reason.contains(phrase));
        let kind = known.map_or(JoinFailureKind::Other, |(kind, ..)| kind);
        SyncRefusal { kind, reason }
    }

    /// The newest frame that a peer can decode which reads gossip version `version`.
    pub(crate) fn frame(&self, version: u8) -> SyncFrame {
        let reason = self.reason.clone();

        if version >= Versions::REFUSAL_KINDS {
            let known = WIRE_KINDS.into_iter().find(|(it, ..)| *it == self.kind);
            let code = known.map_or(0, |(_, code, _)| code);
            SyncFrame::Rejected { code, reason }
        } else if version >= Versions::LABELS && self.kind == JoinFailureKind::NameTaken {
            SyncFrame::NameTaken { reason }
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
            JoinRefusal::Versions { .. } => JoinFailureKind::OtherVersions,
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
    use crate::member::{IdentityConflict, JoinRefusal, Versions};
    use muster_model::NodeName;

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
    fn an_older_peer_gets_a_frame_that_it_knows() {
        let taken = SyncRefusal::new(Kind::NameTaken, "no");
        let full = SyncRefusal::new(Kind::PoolFull, "no");

        assert!(matches!(taken.frame(5), SyncFrame::NameTaken { .. }));
        assert!(matches!(taken.frame(4), SyncFrame::Refused { .. }));
        assert!(matches!(full.frame(5), SyncFrame::Refused { .. }));
    }

    #[test]
    fn the_texts_that_older_peers_exchange_keep_their_kinds() {
        let name = || NodeName::parse("a").unwrap();
        let addr = ([10, 0, 0, 1], 8301).into();
        let taken = IdentityConflict::Name {
            name: name(),
            holder: addr,
            claimant: addr,
        };

        for (refusal, kind) in [
            (JoinRefusal::Full { name: name() }, Kind::PoolFull),
            (
                JoinRefusal::Datacenter {
                    name: name(),
                    datacenter: "dc2".to_owned(),
                },
                Kind::OtherDatacenter,
            ),
            (
                JoinRefusal::NotAllowed { name: name(), addr },
                Kind::AddressNotAllowed,
            ),
            (
                JoinRefusal::Versions {
                    name: name(),
                    min: 8,
                    max: 9,
                },
                Kind::OtherVersions,
            ),
            (JoinRefusal::Conflict(taken), Kind::NameTaken),
            (JoinRefusal::NameHash { name: name() }, Kind::Other),
        ] {
            let sent = SyncRefusal::from(&refusal);
            assert_eq!(sent.kind, kind, "{refusal}");
            assert_eq!(received(sent.frame(4)), sent);
        }
    }
}
