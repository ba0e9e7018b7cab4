//! Persistent record of the WAN servers that have not left. Gossip reaps a failed member after 72 hours, but a link may
//! be down for longer.

use muster_gossip::{CLUSTER_TAG, ClustersByServer, Member, MemberStatus};
use muster_join::server_tags::ServerTags;
use muster_model::{Datacenter, FormatLevel, NodeId, NodeName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The tag of servers that replicate their ACLs from another datacenter.
pub const SECONDARY_TAG: &str = "dc_secondary";
/// Beyond this, the server that has been missing longest is forgotten.
const MAX_SERVERS: usize = 1_024;

/// A member of the WAN pool, as an RPC target.
#[derive(Debug, Clone, PartialEq)]
pub struct WanServer {
    /// Its node ID.
    pub id: NodeId,
    /// The datacenter in the server's WAN tags.
    pub datacenter: Datacenter,
    /// Its RPC address.
    pub addr: SocketAddr,
    /// Its cluster ID, once it has one.
    pub cluster: Option<String>,
    /// Whether it is alive in gossip.
    pub is_alive: bool,
    /// Whether it replicates its ACLs from another datacenter.
    pub is_secondary: bool,
    /// The newest format level that it supports.
    pub format: FormatLevel,
    /// Round-trip time estimated from network coordinates.
    pub distance: Option<Duration>,
}

impl WanServer {
    /// `None` for one that has left.
    pub fn of(member: &Member, distance: Option<Duration>) -> Option<WanServer> {
        let datacenter = member
            .profile
            .datacenter()
            .filter(|_| member.status != MemberStatus::Left)?;
        let tags = ServerTags::of(member, &datacenter)?;
        Some(WanServer {
            id: member.profile.id()?,
            addr: SocketAddr::new(member.addr().ip(), tags.port),
            cluster: member.tag(CLUSTER_TAG).map(str::to_owned),
            is_alive: member.status == MemberStatus::Alive,
            is_secondary: member.tag(SECONDARY_TAG).is_some(),
            format: tags.format,
            datacenter,
            distance,
        })
    }
}

/// What a server persists about the WAN pool, as JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct KnownServers {
    /// By node ID.
    servers: BTreeMap<String, RememberedServer>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct RememberedServer {
    name: NodeName,
    datacenter: Datacenter,
    cluster: Option<String>,
    gossip: SocketAddr,
    missing_since: Option<Timestamp>,
}

impl KnownServers {
    /// Merges the current WAN members. Servers of the datacenter `own` are skipped: the LAN pool finds them.
    pub fn learn(&mut self, now: Timestamp, members: &[Member], own: &Datacenter) {
        self.servers
            .values_mut()
            .for_each(|server| _ = server.missing_since.get_or_insert(now));
        members
            .iter()
            .filter(|member| member.status == MemberStatus::Left)
            .for_each(|member| _ = self.forget(member.name().as_str()));
        let mut servers: Vec<_> = members
            .iter()
            .filter_map(|member| Some((member, WanServer::of(member, None)?)))
            .collect();
        // A server with a cluster ID takes precedence over those without.
        servers.sort_by_key(|(_, server)| server.cluster.is_none());
        for (member, server) in servers
            .into_iter()
            .filter(|(_, server)| server.datacenter != *own)
        {
            let (id, name) = (server.id.to_string(), member.name().clone());
            // After a restart a server advertises its cluster only once it has applied its log.
            let cluster = server
                .cluster
                .or_else(|| self.servers.get(&id)?.cluster.clone());
            let mut holders = self
                .servers
                .values()
                .filter(|old| old.datacenter == server.datacenter && old.cluster.is_some())
                .peekable();
            if holders.peek().is_none()
                || cluster.is_some() && holders.any(|old| old.cluster == cluster)
            {
                let missing_since = (!server.is_alive).then(|| {
                    self.named(&name)
                        .and_then(|old| old.missing_since)
                        .unwrap_or(now)
                });
                self.forget(name.as_str());
                self.servers.insert(
                    id,
                    RememberedServer {
                        name,
                        datacenter: server.datacenter,
                        cluster,
                        gossip: member.addr(),
                        missing_since,
                    },
                );
            } else {
                self.servers.remove(&id);
            }
        }
        while self.servers.len() > MAX_SERVERS {
            let oldest = self
                .servers
                .iter()
                .min_by_key(|(_, server)| server.missing_since.unwrap_or(now))
                .map(|(id, _)| id.clone());
            self.servers.remove(&oldest.unwrap_or_default());
        }
    }

    fn named(&self, name: &NodeName) -> Option<&RememberedServer> {
        self.servers.values().find(|server| server.name == *name)
    }

    /// Whether this server belongs to the cluster that owns its datacenter's name. No other is sent RPCs.
    pub fn has(&self, server: &WanServer) -> bool {
        self.servers.contains_key(&server.id.to_string())
    }

    /// The cluster ID of each server that has advertised one.
    pub fn clusters(&self) -> ClustersByServer {
        self.servers
            .values()
            .filter_map(|server| Some((server.name.clone(), server.cluster.clone()?)))
            .collect()
    }

    /// The WAN names of the servers of `datacenter`.
    pub fn names_in(&self, datacenter: &Datacenter) -> Vec<NodeName> {
        let servers = self.servers.values();
        let of_datacenter = servers.filter(|server| server.datacenter == *datacenter);
        of_datacenter.map(|server| server.name.clone()).collect()
    }

    /// Removes a server. Returns whether it was known.
    pub fn forget(&mut self, name: &str) -> bool {
        let before = self.servers.len();
        self.servers
            .retain(|_, server| server.name.as_str() != name);
        self.servers.len() < before
    }

    /// The last gossip addresses of the servers that are not alive in the pool.
    pub fn missing(&self) -> Vec<SocketAddr> {
        self.servers
            .values()
            .filter(|server| server.missing_since.is_some())
            .map(|server| server.gossip)
            .collect()
    }

    /// The known datacenters, each with the time since which all its servers have been missing, if so.
    pub fn datacenters(&self) -> BTreeMap<Datacenter, Option<Timestamp>> {
        let mut found = BTreeMap::new();
        for server in self.servers.values() {
            let since = found
                .entry(server.datacenter.clone())
                .or_insert(server.missing_since);
            *since = since
                .zip(server.missing_since)
                .map(|(one, other)| one.max(other));
        }
        found
    }
}
