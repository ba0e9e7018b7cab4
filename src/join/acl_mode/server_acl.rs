//! What a server's gossip tags say about ACLs.

use super::AclEpochs;
use crate::server_tags::ServerTags;
use muster_config::{AclSettings, AclStance, AclSwitch};
use muster_gossip::{Member, MemberStatus};
use muster_model::{Datacenter, FormatLevel, NodeId};

/// The tag with an [`AclAnnouncement`]: a letter for each stance, then the epochs, as in `sl-:1.2.0`.
pub const ACL_MODE_TAG: &str = "acl_mode";
/// The tag of a server that denies by default, whether by its own file or by the cluster's mode.
pub const ACL_POLICY_TAG: &str = "acl_policy";

const LETTERS: [(AclStance, char); 3] = [
    (AclStance::Strict, 's'),
    (AclStance::Loose, 'l'),
    (AclStance::Missing, '-'),
];

/// A server's own settings, and the epochs that it knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AclAnnouncement {
    pub(super) stances: [AclStance; 3],
    pub(super) epochs: Option<AclEpochs>,
}

impl AclAnnouncement {
    /// The announcement of a server whose configuration has `own`.
    pub fn new(own: &AclSettings, epochs: Option<AclEpochs>) -> AclAnnouncement {
        AclAnnouncement {
            stances: AclSwitch::ALL.map(|switch| own.stance(switch)),
            epochs,
        }
    }

    /// The value of [`ACL_MODE_TAG`]. `None` if there is nothing to say.
    pub fn tag(&self) -> Option<String> {
        let letter = |stance| LETTERS.iter().find(|it| it.0 == stance).map(|it| it.1);
        let letters = String::from_iter(self.stances.into_iter().filter_map(letter));

        match self.epochs {
            Some([enabled, deny, key_list]) => {
                Some(format!("{letters}:{enabled}.{deny}.{key_list}"))
            }
            None => Some(letters).filter(|_| *self != AclAnnouncement::default()),
        }
    }

    pub(super) fn parse(tag: &str) -> Option<AclAnnouncement> {
        let (letters, numbers) = tag.split_once(':').unwrap_or((tag, ""));
        let stance = |letter| LETTERS.iter().find(|it| it.1 == letter).map(|it| it.0);
        let stances: Vec<AclStance> = letters.chars().map(stance).collect::<Option<_>>()?;
        let epochs: Option<Vec<u32>> = numbers.split('.').map(|it| it.parse().ok()).collect();

        Some(AclAnnouncement {
            stances: stances.try_into().ok()?,
            epochs: epochs.and_then(|epochs| epochs.try_into().ok()),
        })
    }

    /// The previous release gossips only what it enforces, which then counts as stated.
    fn of_older(member: &Member) -> AclAnnouncement {
        let stance = |tag, strict| {
            if member.tag(tag) == Some(strict) {
                AclStance::Strict
            } else {
                AclStance::Loose
            }
        };
        let (enabled, deny) = (stance("acls", "1"), stance(ACL_POLICY_TAG, "deny"));

        AclAnnouncement {
            stances: [enabled, deny, AclStance::Loose],
            epochs: None,
        }
    }
}

/// A server that has not left, as far as the ACL mode is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerAcl {
    /// Its node ID.
    pub id: NodeId,
    /// What it says.
    pub announcement: AclAnnouncement,
    pub(super) is_alive: bool,
    pub(super) is_read_replica: bool,
    /// Whether it runs the previous release.
    pub(super) is_older: bool,
}

impl ServerAcl {
    /// `None` unless `member` is a server of `datacenter` that has not left, and holds no log of another cluster.
    pub fn of(member: &Member, datacenter: &Datacenter, cluster: Option<u64>) -> Option<ServerAcl> {
        let tags = ServerTags::of(member, datacenter)?;
        let clusters = member.profile.cluster().zip(cluster);
        if member.status == MemberStatus::Left || clusters.is_some_and(|(its, ours)| its != ours) {
            return None;
        }

        let announced = member.tag(ACL_MODE_TAG).and_then(AclAnnouncement::parse);
        let is_older = announced.is_none() && tags.format < FormatLevel::ACL_MODE;
        let implied = is_older.then(|| AclAnnouncement::of_older(member));

        Some(ServerAcl {
            id: member.profile.id()?,
            announcement: announced.or(implied).unwrap_or_default(),
            is_alive: member.status == MemberStatus::Alive,
            is_read_replica: tags.read_replica,
            is_older,
        })
    }

    /// `None` if its release does not tell.
    pub(super) fn stance(&self, switch: AclSwitch) -> Option<AclStance> {
        let [enabled, ..] = self.announcement.stances;
        let is_untold =
            self.is_older && switch == AclSwitch::KeyList && enabled == AclStance::Strict;
        Some(self.announcement.stances[switch as usize]).filter(|_| !is_untold)
    }

    pub(super) fn mentions_acls(&self) -> bool {
        let stances = self.announcement.stances;
        stances.contains(&AclStance::Strict)
            || !self.is_older && stances.contains(&AclStance::Loose)
    }
}
