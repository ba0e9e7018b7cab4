//! Admission to the WAN pool: only servers, on their WAN port, and only one cluster per datacenter name.

use super::frame::LastingCondition;
use super::member::{IdentityConflict, JoinRefusal};
use super::sync::StreamPurpose;
use super::{Gossip, Profile};
use muster_config::Network;
use muster_model::NodeName;
use std::collections::BTreeMap;

/// The tag in which a server names its cluster, in both pools. It has none until that cluster has had a leader.
pub const CLUSTER_TAG: &str = "dc_id";

/// The most addresses that wait for their datacenter's name.
const MAX_AWAITING: usize = 64;

/// The cluster of each server, by its name in the WAN pool.
pub type ClustersByServer = BTreeMap<NodeName, String>;

/// The datacenter part of a WAN member name.
fn datacenter_in(name: &NodeName) -> Option<&str> {
    name.as_str()
        .rsplit_once('.')
        .map(|(_, datacenter)| datacenter)
}

impl Profile {
    /// Whether this is a server's profile in the WAN pool, and not in its LAN pool.
    pub fn is_of_wan(&self) -> bool {
        let has_port = self
            .tags
            .get("wan_join_port")
            .and_then(|port| port.parse().ok())
            == Some(self.addr.port());
        has_port && datacenter_in(&self.name) == self.tags.get("dc")
    }
}

impl Gossip {
    pub(super) fn vet_pool(&self, profile: &Profile) -> Result<(), JoinRefusal> {
        let (name, own) = (|| profile.name.clone(), &self.table.own().profile);
        if !Network::any_allows(&self.setup.tuning.allowed_cidrs, profile.addr.ip()) {
            return Err(JoinRefusal::NotAllowed {
                name: name(),
                addr: profile.addr,
            });
        }
        match (self.setup.datacenter.is_some(), profile.tags.get("role")) {
            (true, _) if !profile.is_of_wan() => Ok(()),
            (true, _) => Err(match own.tags.get("wan_join_port") {
                Some(port) => JoinRefusal::LanPort {
                    name: own.name.clone(),
                    wan_port: port.to_owned(),
                },
                None => JoinRefusal::NoServer {
                    name: own.name.clone(),
                },
            }),
            (false, Some("node")) => Err(JoinRefusal::NoServer { name: name() }),
            (false, Some(_)) if own.is_of_wan() && !profile.is_of_wan() => {
                Err(JoinRefusal::WanPort { name: name() })
            }
            (false, _) => self.rival_of(profile).map_or(Ok(()), |holder| {
                Err(IdentityConflict::Datacenter {
                    claimant: name(),
                    holder,
                }
                .into())
            }),
        }
    }

    /// Notes where a rebuilt datacenter may be: at the address of a rejected server, or of a pruned one.
    pub(super) fn await_datacenter_name(&mut self, profile: &Profile) {
        if self.awaiting_names.len() == MAX_AWAITING {
            self.awaiting_names.pop_first();
        }
        self.awaiting_names
            .insert(profile.addr, profile.name.clone());
    }

    /// Dials the addresses whose datacenter name has become free. Their own next attempt may be far off.
    pub(super) fn set_known_clusters(&mut self, clusters: ClustersByServer) {
        self.known_clusters = clusters;

        for (addr, name) in std::mem::take(&mut self.awaiting_names) {
            let mut holders = self.known_clusters.keys();
            let is_own = datacenter_in(&name) == datacenter_in(&self.setup.name);
            if holders.any(|holder| datacenter_in(holder) == datacenter_in(&name)) {
                self.awaiting_names.insert(addr, name);
            } else if !is_own && self.departure.takes_part() {
                self.dial(addr, StreamPurpose::Rejoin);
            }
        }
    }

    /// A member of another cluster with the same datacenter name as `profile`. Failed and remembered members count,
    /// since they may only be partitioned. An equal node name proves nothing: many clusters have a `server-1`.
    fn rival_of(&self, profile: &Profile) -> Option<NodeName> {
        let cluster = profile.tags.get(CLUSTER_TAG)?;
        let staying = self
            .table
            .iter()
            .filter(|slot| slot.mark() != LastingCondition::Left)
            .map(|slot| &slot.profile);
        let listed = staying.filter_map(|other| Some((&other.name, other.tags.get(CLUSTER_TAG)?)));
        let known = listed.chain(
            self.known_clusters
                .iter()
                .map(|(name, cluster)| (name, cluster.as_str())),
        );
        let mut rival = None;
        for (name, theirs) in
            known.filter(|(name, _)| datacenter_in(name) == datacenter_in(&profile.name))
        {
            if theirs == cluster {
                return None;
            }
            rival = Some(name);
        }
        rival.cloned()
    }
}
