//! The leader's view of the servers: gossip membership and Raft state, joined by node ID.

use muster_gossip::{Member, MemberStatus};
use muster_join::server_tags::ServerTags;
use muster_model::{Datacenter, FormatLevel, Index, NodeId, NodeName, Suffrage, VoterSets};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// A server in the gossip pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PooledServer {
    /// The server's node ID.
    pub id: NodeId,
    /// The server's node name.
    pub name: NodeName,
    /// The RPC address.
    pub addr: SocketAddr,
    /// Gossip status.
    pub status: MemberStatus,
    /// The advertised version.
    pub version: String,
    /// Whether it should become a voter once stable. A read replica never does.
    pub desired: Suffrage,
    /// The newest format level that it supports.
    pub format: FormatLevel,
}

impl PooledServer {
    /// Parses a member's tags. `None` if it is not a server of `datacenter` or the tags are invalid.
    pub fn of(member: &Member, datacenter: &Datacenter) -> Option<PooledServer> {
        let ServerTags {
            port,
            read_replica,
            format,
            expect: _,
        } = ServerTags::of(member, datacenter)?;
        Some(PooledServer {
            id: member.profile.id()?,
            name: member.name().clone(),
            addr: SocketAddr::new(member.addr().ip(), port),
            status: member.status,
            version: member
                .tag("build")
                .unwrap_or("")
                .split(':')
                .next()
                .unwrap_or("")
                .to_owned(),
            desired: if read_replica {
                Suffrage::NonVoter
            } else {
                Suffrage::Voter
            },
            format,
        })
    }
}

/// A server in Raft's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftMember {
    /// The server's node ID.
    pub id: NodeId,
    /// The name in the configuration.
    pub name: NodeName,
    /// The address in the configuration.
    pub addr: SocketAddr,
    /// Voter or non-voter.
    pub suffrage: Suffrage,
    /// Time since it last responded to the leader; `None` if it never has. Zero for the leader.
    pub contact: Option<Duration>,
    /// Its match index, if known.
    pub matched: Option<Index>,
}

/// A server known from gossip, from Raft, or both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedServer {
    /// Its gossip membership, if any.
    pub pooled: Option<PooledServer>,
    /// Its Raft membership, if any.
    pub raft_member: Option<RaftMember>,
}

impl ObservedServer {
    /// Whether it is alive in gossip.
    pub fn is_alive(&self) -> bool {
        self.pooled
            .as_ref()
            .is_some_and(|pooled| pooled.status == MemberStatus::Alive)
    }

    /// Whether it is a voter.
    pub fn votes(&self) -> bool {
        self.raft_member
            .as_ref()
            .is_some_and(|raft_member| raft_member.suffrage == Suffrage::Voter)
    }

    /// Time since it last responded to the leader.
    pub fn contact(&self) -> Option<Duration> {
        self.raft_member.as_ref()?.contact
    }
}

/// The leader's view of the cluster at one instant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSnapshot {
    /// The leader's own ID.
    pub ours: NodeId,
    /// The leader's last log index.
    pub last_index: Index,
    /// That entry's term.
    pub last_term: u64,
    /// The active format level. Servers that do not support it are not added.
    pub format: FormatLevel,
    /// The voter sets that must each reach a quorum.
    pub voter_sets: VoterSets,
    /// The servers by id.
    pub servers: BTreeMap<NodeId, ObservedServer>,
}

impl ClusterSnapshot {
    /// Joins gossip and Raft state. If two members share an ID, which gossip prevents, the last wins.
    pub fn join(
        ours: NodeId,
        (last_index, last_term): (Index, u64),
        pooled: Vec<PooledServer>,
        raft_members: Vec<RaftMember>,
        voter_sets: VoterSets,
    ) -> ClusterSnapshot {
        let mut servers: BTreeMap<NodeId, ObservedServer> = BTreeMap::new();
        for raft_member in raft_members {
            servers.insert(
                raft_member.id,
                ObservedServer {
                    pooled: None,
                    raft_member: Some(raft_member),
                },
            );
        }
        for member in pooled {
            let server = servers.entry(member.id).or_insert(ObservedServer {
                pooled: None,
                raft_member: None,
            });
            server.pooled = Some(member);
        }
        ClusterSnapshot {
            ours,
            last_index,
            last_term,
            format: FormatLevel::FIRST,
            voter_sets,
            servers,
        }
    }

    /// The servers that are voters.
    pub fn voters(&self) -> impl Iterator<Item = (NodeId, &ObservedServer)> {
        self.servers
            .iter()
            .filter(|(_, server)| server.votes())
            .map(|(id, server)| (*id, server))
    }
}
