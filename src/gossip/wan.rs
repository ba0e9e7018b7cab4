//! Who belongs in the WAN pool: servers, by their WAN port, and of one cluster for each datacenter.

use super::frame::LastingCondition;
use super::member::JoinRefusal;
use super::{Gossip, Profile};
use crate::model::NodeName;

/// The tag in which a member of the WAN pool names its cluster. It has none until that cluster has had a leader.
pub const CLUSTER_TAG: &str = "dc_id";

impl Profile {
    /// Whether this is a server's profile in the WAN pool, and not in its LAN pool.
    fn is_of_wan(&self) -> bool {
        let has_port = self.tags.get("wan_join_port").and_then(|port| port.parse().ok()) == Some(self.addr.port());
        has_port && self.name.as_str().rsplit_once('.').map(|(_, datacenter)| datacenter) == self.tags.get("dc")
    }
}

impl Gossip {
    pub(super) fn vet_pool(&self, profile: &Profile) -> Result<(), JoinRefusal> {
        let (name, own) = (|| profile.name.clone(), &self.table.own().profile);
        match (self.setup.datacenter.is_some(), profile.tags.get("role")) {
            (true, _) if !profile.is_of_wan() => Ok(()),
            (true, _) => Err(match own.tags.get("wan_join_port") {
                Some(port) => JoinRefusal::LanPort { name: own.name.clone(), wan_port: port.to_owned() },
                None => JoinRefusal::NoServer { name: own.name.clone() },
            }),
            (false, Some("node")) => Err(JoinRefusal::NoServer { name: name() }),
            (false, Some(_)) if own.is_of_wan() && !profile.is_of_wan() => Err(JoinRefusal::WanPort { name: name() }),
            (false, _) => self.rival_of(profile).map_or(Ok(()), |holder| Err(JoinRefusal::OtherCluster { name: name(), holder })),
        }
    }

    /// A member of another cluster that has the name of `profile`'s datacenter. A failed one counts: it may only be cut
    /// off. A cluster that was built anew gets in by taking over the name of one of the old servers.
    fn rival_of(&self, profile: &Profile) -> Option<NodeName> {
        let cluster = profile.tags.get(CLUSTER_TAG)?;
        let staying = self.table.iter().filter(|slot| slot.mark() != LastingCondition::Left).map(|slot| &slot.profile);
        let mut rival = None;
        for other in staying.filter(|other| other.tags.get("dc") == profile.tags.get("dc")) {
            match other.tags.get(CLUSTER_TAG) {
                Some(theirs) if theirs == cluster || other.name == profile.name => return None,
                Some(_) => rival = Some(other.name.clone()),
                None => {}
            }
        }
        rival
    }
}
