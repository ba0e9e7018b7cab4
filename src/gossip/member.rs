//! Pool members, as exposed to the rest of the agent.

use super::releases::UnsupportedMember;
use muster_model::{Datacenter, NodeId, NodeName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum total size of a member's tag keys and values. With its name they must fit in one datagram.
pub const MAX_TAG_BYTES: usize = 640;

/// Key/value pairs of a member (`role`, `dc`, `id`, `port`, ...), gossiped with it. At most [`MAX_TAG_BYTES`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    try_from = "BTreeMap<String, String>",
    into = "BTreeMap<String, String>"
)]
pub struct Tags(BTreeMap<String, String>);

/// The tags exceed [`MAX_TAG_BYTES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("tags take {bytes} bytes, keys and values together; the limit is {MAX_TAG_BYTES}")]
pub struct TagsError {
    /// Bytes of keys and values.
    pub bytes: usize,
}

impl Tags {
    /// Validates the total size of `pairs`.
    pub fn parse(pairs: BTreeMap<String, String>) -> Result<Tags, TagsError> {
        let bytes = pairs
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        if bytes > MAX_TAG_BYTES {
            Err(TagsError { bytes })
        } else {
            Ok(Tags(pairs))
        }
    }

    /// The value of a tag, if set.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// All pairs, by key.
    pub fn as_map(&self) -> &BTreeMap<String, String> {
        &self.0
    }
}

impl TryFrom<BTreeMap<String, String>> for Tags {
    type Error = TagsError;
    fn try_from(pairs: BTreeMap<String, String>) -> Result<Tags, TagsError> {
        Tags::parse(pairs)
    }
}

impl From<Tags> for BTreeMap<String, String> {
    fn from(tags: Tags) -> BTreeMap<String, String> {
        tags.0
    }
}

/// The range of gossip protocol versions that a member supports. Two members are compatible if their ranges overlap.
///
/// Any agent drops a packet that it cannot decode, including the probe in it. So everything is encoded in version
/// `min`. A release that adds a message raises only `max`, and sends that message, marked with its version, once every
/// member's `max` allows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// Oldest supported version.
    pub min: u8,
    /// Newest supported version.
    pub max: u8,
}

impl Versions {
    /// The versions of this release. Versions 1 and 2 were never released.
    pub const OURS: Versions = Versions { min: 3, max: 6 };
    /// The first version that reads datagrams with a checksum. It changes only the envelope: the content stays at 3.
    pub const CHECKSUMS: u8 = 4;

    /// The first version that reads labels: the sender's cluster and a checksum, on datagrams and frames.
    pub(crate) const LABELS: u8 = 5;

    /// The first version that reads the kind of a refusal.
    pub(crate) const REFUSAL_KINDS: u8 = 6;

    /// Whether the member's release reads labels.
    pub fn reads_labels(self) -> bool {
        self.max >= Versions::LABELS
    }

    /// The newest version that both sides support, if any.
    pub fn newest_shared(self, other: Versions) -> Option<u8> {
        let version = self.max.min(other.max);
        (version >= self.min && version >= other.min).then_some(version)
    }
}

/// A member's self-description. Only the member may change it, with a higher incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Unique in the pool.
    pub name: NodeName,
    /// Gossip address, for UDP and TCP.
    pub addr: SocketAddr,
    /// See [`Tags`].
    pub tags: Tags,
    /// See [`Versions`].
    pub versions: Versions,
}

impl Profile {
    /// The node's id, from tag `id`.
    pub fn id(&self) -> Option<NodeId> {
        NodeId::parse(self.tags.get("id")?).ok()
    }

    /// The member's datacenter, from tag `dc`.
    pub fn datacenter(&self) -> Option<Datacenter> {
        Datacenter::parse(self.tags.get("dc")?).ok()
    }

    /// Whether both have the same address. Two live processes cannot share one, so the later has replaced the earlier.
    pub fn same_place(&self, other: &Profile) -> bool {
        self.name == other.name && self.addr == other.addr
    }
}

/// A member's status. The numbers are Consul's (`Status` in `/v1/agent/members`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum MemberStatus {
    /// Unknown.
    None = 0,
    /// Alive, possibly suspected.
    Alive = 1,
    /// Announced its intent to leave.
    Leaving = 2,
    /// Left gracefully, or by force-leave.
    Left = 3,
    /// Declared dead by the failure detector.
    Failed = 4,
}

impl MemberStatus {
    /// Consul's number.
    pub const fn code(self) -> u8 {
        self as u8
    }
}

/// Consul's name for the status, as `members` prints it.
impl fmt::Display for MemberStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MemberStatus::None => "none",
            MemberStatus::Alive => "alive",
            MemberStatus::Leaving => "leaving",
            MemberStatus::Left => "left",
            MemberStatus::Failed => "failed",
        })
    }
}

/// Whether a member is under suspicion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    /// Not suspected, or already dead.
    Trusted,
    /// Failed a probe, and may still refute.
    Suspected,
}

/// One member as this agent knows it. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Name, address, tags and versions.
    pub profile: Arc<Profile>,
    /// Status in the pool.
    pub status: MemberStatus,
    /// Whether it is suspected.
    pub doubt: Doubt,
    /// SWIM incarnation number. Only the member itself raises it.
    pub incarnation: u64,
}

impl Member {
    /// The member's name.
    pub fn name(&self) -> &NodeName {
        &self.profile.name
    }

    /// The member's gossip address.
    pub fn addr(&self) -> SocketAddr {
        self.profile.addr
    }

    /// The member's tags.
    pub fn tags(&self) -> &Tags {
        &self.profile.tags
    }

    /// The value of a tag, if set.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.profile.tags.get(key)
    }
}

/// Something changed in the pool, as seen by this agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEvent {
    /// The kind of change.
    pub kind: EventKind,
    /// The member after the change.
    pub member: Member,
    /// The accusers of a failed member, or the node that forced a leave. Empty if the member reported the change
    /// itself.
    pub by: Vec<NodeName>,
}

/// Kinds of membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventKind {
    /// Alive after being unknown, failed or left.
    Joined,
    /// Changed its tags or address, or revoked a leave.
    Updated,
    /// Announced its intent to leave.
    Leaving,
    /// Left gracefully.
    Left,
    /// Declared dead.
    Failed,
    /// Removed from the table, on expiry or by pruning.
    Reaped,
}

/// Two processes claim one identity. The existing member stays and the newcomer is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityConflict {
    /// One name, two processes.
    #[error(
        "node name {name} is taken: {holder} holds it and {claimant} claims it, and gets it once {holder} is known to be dead; \
         if both are to live, give one of them another name"
    )]
    Name {
        /// The contested name.
        name: NodeName,
        /// The address known first.
        holder: SocketAddr,
        /// The rejected address.
        claimant: SocketAddr,
    },
    /// Two clusters have one datacenter name.
    #[error(
        "Member '{claimant}' and member '{holder}' belong to two clusters with the same datacenter name: give one another name, or remove \
         the servers of the old one with `muster force-leave -wan -prune`"
    )]
    Datacenter {
        /// The newcomer.
        claimant: NodeName,
        /// A member of the cluster that was there first.
        holder: NodeName,
    },
    /// One node id, two names.
    #[error(
        "Member '{claimant}' has conflicting node ID '{id}' with member '{holder}': after a rename, wait until the old \
         name has failed. If both run, one is a copy: give it a new data_dir"
    )]
    Id {
        /// The contested ID.
        id: NodeId,
        /// The name known first.
        holder: NodeName,
        /// The rejected name.
        claimant: NodeName,
    },
    /// An agent of another cluster with the same datacenter name.
    #[error(
        "{peer} belongs to cluster {theirs:016x} and '{name}' to cluster {ours:016x}, and clusters do not merge: correct the join \
         address, or `muster force-leave` the failed member that had it. To change its cluster, run `muster join` on a client \
         agent, or start a server with an empty data_dir"
    )]
    Cluster {
        /// The other agent's name or address.
        peer: String,
        /// Its cluster's ID.
        theirs: u64,
        /// The agent that rejects it.
        name: NodeName,
        /// That agent's cluster's ID.
        ours: u64,
    },
    /// Two processes run on copies of one data directory.
    #[error(
        "node name {name} is taken: the node still answers at {holder}, so its clone at {claimant} is kept out; stop the clone, \
         or give it an empty data_dir and a name of its own"
    )]
    Cloned {
        /// The name of both.
        name: NodeName,
        /// The original's address.
        holder: SocketAddr,
        /// The clone's address.
        claimant: SocketAddr,
    },
}

/// Why a member is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefusal {
    /// A client agent contacted the WAN pool.
    #[error("Member '{name}' is not a server: a client agent cannot be in the WAN pool")]
    NoServer {
        /// The client agent.
        name: NodeName,
    },
    /// A member of the WAN pool contacted a server's LAN port.
    #[error("this is the LAN port of server '{name}': its WAN port is {wan_port}")]
    LanPort {
        /// The server that was contacted.
        name: NodeName,
        /// Its `ports.serf_wan`.
        wan_port: String,
    },
    /// A member of a LAN pool contacted a WAN port.
    #[error(
        "Member '{name}' called a WAN port to join its LAN pool: use the LAN port, or join with -wan"
    )]
    WanPort {
        /// The caller.
        name: NodeName,
    },
    /// The member belongs to another datacenter.
    #[error("Member '{name}' part of wrong datacenter '{datacenter}'")]
    Datacenter {
        /// The rejected member.
        name: NodeName,
        /// The datacenter that it advertises.
        datacenter: String,
    },
    /// No protocol version in common.
    #[error("Member '{name}' speaks gossip versions {min} to {max}, this agent {} to {}", Versions::OURS.min, Versions::OURS.max)]
    Versions {
        /// The rejected member.
        name: NodeName,
        /// Its oldest supported version.
        min: u8,
        /// Its newest supported version.
        max: u8,
    },
    /// Its release does not share a cluster with this one.
    #[error(transparent)]
    Release(#[from] UnsupportedMember),
    /// The advertised address is unusable.
    #[error("Member '{name}' gives {addr} as its address, where nobody can be reached")]
    Address {
        /// The rejected member.
        name: NodeName,
        /// Its advertised address.
        addr: SocketAddr,
    },
    /// The address is outside the allowed networks.
    #[error(
        "Member '{name}' at {addr} is outside serf_lan_allowed_cidrs, or serf_wan_allowed_cidrs in the WAN pool"
    )]
    NotAllowed {
        /// The rejected member.
        name: NodeName,
        /// Its advertised address.
        addr: SocketAddr,
    },
    /// See [`IdentityConflict`].
    #[error(transparent)]
    Conflict(#[from] IdentityConflict),
    /// The table has no departed member that could make room.
    #[error(
        "Member '{name}' is refused: the pool has {} members, its limit; start another datacenter",
        super::MAX_MEMBERS
    )]
    Full {
        /// The refused node.
        name: NodeName,
    },
    /// Syncs could not tell it from another member.
    #[error(
        "Member '{name}' is refused: its name has the same 64-bit hash as another member's; rename it"
    )]
    NameHash {
        /// The refused node.
        name: NodeName,
    },
}

#[cfg(test)]
mod tests {
    use super::{MemberStatus, Versions};

    #[test]
    fn versions_meet_at_the_newest_both_speak() {
        let old = Versions { min: 1, max: 2 };
        assert_eq!(old.newest_shared(Versions { min: 2, max: 5 }), Some(2));
        assert_eq!(Versions { min: 3, max: 5 }.newest_shared(old), None);
        assert_eq!(old.newest_shared(Versions { min: 3, max: 5 }), None);
    }

    #[test]
    fn statuses_have_consuls_numbers() {
        let all = [
            MemberStatus::None,
            MemberStatus::Alive,
            MemberStatus::Leaving,
            MemberStatus::Left,
            MemberStatus::Failed,
        ];
        assert_eq!(all.map(MemberStatus::code), [0, 1, 2, 3, 4]);
    }
}
