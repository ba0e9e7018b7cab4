//! The kinds of failed joins. Local errors carry their kind. The protocol has only text for a refusal, so the phrases
//! below are part of the wire format, and are read nowhere else.

/// Why a join has failed. Of several failures, the one that comes first here says the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub enum JoinFailureKind {
    PoolFull,
    OtherDatacenter,
    NameTaken,
    /// The agent that was joined has this one's name.
    SameName,
    NodeIdTaken,
    OtherCluster,
    /// The agents there have not formed their cluster yet.
    NoClusterYet,
    AddressNotAllowed,
    OtherVersions,
    OtherKey,
    /// The pool encrypts, and this agent has no key.
    NoKey,
    ConnectionRefused,
    /// No address was found for a host name or a query.
    NoAddress,
    /// What answers does not speak gossip.
    NoGossipPort,
    ConnectionClosed,
    Other,
}

const PHRASES: [(&str, JoinFailureKind); 10] = [
    ("members, its limit", JoinFailureKind::PoolFull),
    ("wrong datacenter", JoinFailureKind::OtherDatacenter),
    ("is taken", JoinFailureKind::NameTaken),
    ("is this agent's own", JoinFailureKind::SameName),
    ("conflicting node ID", JoinFailureKind::NodeIdTaken),
    ("clusters do not merge", JoinFailureKind::OtherCluster),
    (
        "is outside serf_lan_allowed_cidrs",
        JoinFailureKind::AddressNotAllowed,
    ),
    ("speaks gossip versions", JoinFailureKind::OtherVersions),
    ("decrypt", JoinFailureKind::OtherKey),
    ("encryption is not configured", JoinFailureKind::OtherKey),
];

impl JoinFailureKind {
    /// The kind of a refusal, as it travels between agents.
    pub(crate) fn of_refusal(reason: &str) -> JoinFailureKind {
        let known = PHRASES
            .into_iter()
            .find(|(phrase, _)| reason.contains(phrase));
        known.map_or(JoinFailureKind::Other, |(_, kind)| kind)
    }
}

#[cfg(test)]
mod tests {
    use super::JoinFailureKind as Kind;
    use crate::member::{IdentityConflict, JoinRefusal};
    use muster_model::NodeName;

    #[test]
    fn the_refusals_of_this_release_have_their_kinds() {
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
            assert_eq!(Kind::of_refusal(&refusal.to_string()), kind, "{refusal}");
        }
    }
}
