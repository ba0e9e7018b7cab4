//! Rejects the calls of another cluster, and of clones.
//!
//! A caller sends its credentials before its first request and whenever they change, and the server checks every
//! request against them. A server of another datacenter sends none, and passes. This guards against
//! accidents; against attackers there is TLS.

use super::frame::{Frame, FrameError, FrameKind};
use arc_swap::ArcSwap;
use muster_model::{IncidentKind, NodeId, NodeName, codec};
use muster_runtime::{Incidents, watch};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

const CREDENTIALS_VERSION: u8 = 1;

/// The cluster that an agent belongs to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMark {
    /// `None` until it is known. A server knows it once it is committed.
    pub id: Option<u64>,
    /// The number of recoveries by `peers.json` that a server's log has been through.
    pub epoch: u64,
}

/// The node that an agent claims to be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeClaim {
    /// The node's ID.
    pub id: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// Its address in the LAN pool.
    pub addr: SocketAddr,
}

/// The body of [`FrameKind::Credentials`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PeerCredentials {
    pub cluster: ClusterMark,
    node: NodeClaim,
}

impl PeerCredentials {
    pub(super) fn decode(body: &[u8]) -> Result<PeerCredentials, codec::CodecError> {
        codec::decode("rpc credentials", CREDENTIALS_VERSION, body)
    }
}

/// Why a call is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum GuardRefusal {
    #[error(
        "'{caller}' belongs to cluster {theirs:016x} and '{server}' to cluster {ours:016x}, and no request passes between \
         clusters. To change its cluster, run `muster join` on a client agent, or start a server with an empty data_dir"
    )]
    Cluster {
        caller: NodeName,
        theirs: u64,
        server: NodeName,
        ours: u64,
    },
    #[error(
        "node '{name}' calls from {claimant}, but is alive at {holder}: if it has moved, this ends within seconds; if it is a \
         clone, give it an empty data_dir and a name of its own"
    )]
    Cloned {
        name: NodeName,
        holder: SocketAddr,
        claimant: SocketAddr,
    },
}

/// Finds another address at which the claimed node is alive.
type RivalLookup = Box<dyn Fn(&NodeClaim) -> Option<SocketAddr> + Send + Sync>;

/// An agent's credentials and its checks of others, shared by its pools and its listener.
pub struct ClusterGuard {
    /// `None` sends no credentials and checks none.
    node: Option<NodeClaim>,
    cluster: ArcSwap<ClusterMark>,
    /// Signals that this agent has left its cluster.
    departures: watch::Sender<()>,
    rival_of: RivalLookup,
    incidents: Incidents,
}

impl ClusterGuard {
    /// The guard of the agent that is `node`.
    pub fn new(node: NodeClaim, rival_of: RivalLookup, incidents: Incidents) -> ClusterGuard {
        ClusterGuard {
            node: Some(node),
            rival_of,
            ..ClusterGuard::anonymous(incidents)
        }
    }

    /// A guard that only reports damaged frames.
    pub(super) fn anonymous(incidents: Incidents) -> ClusterGuard {
        ClusterGuard {
            node: None,
            cluster: ArcSwap::default(),
            departures: watch::channel(()).0,
            rival_of: Box::new(|_| None),
            incidents,
        }
    }

    /// A guard for calls that name this agent's present cluster, but do not claim to come from its node.
    pub fn without_node_id(&self) -> ClusterGuard {
        let node = self.node.clone().map(|node| NodeClaim {
            id: NodeId::default(),
            ..node
        });
        ClusterGuard {
            node,
            cluster: ArcSwap::from_pointee(self.cluster()),
            ..ClusterGuard::anonymous(self.incidents.clone())
        }
    }

    /// Where refused peers are reported.
    pub fn incidents(&self) -> &Incidents {
        &self.incidents
    }

    /// The cluster to which this agent belongs now.
    pub fn cluster(&self) -> ClusterMark {
        **self.cluster.load()
    }

    /// Sets this agent's cluster. Its connections to a previous one are closed.
    pub fn set_cluster(&self, cluster: ClusterMark) {
        let before = self.cluster.swap(Arc::new(cluster));
        if before.id.is_some() && before.id != cluster.id {
            self.departures.send(());
        }
    }

    pub(super) fn watch_departures(&self) -> watch::Receiver<()> {
        self.departures.subscribe()
    }

    /// The frame that names this agent as a member of `cluster`.
    pub(super) fn credentials(&self, cluster: ClusterMark) -> Option<Frame> {
        let credentials = PeerCredentials {
            cluster,
            node: self.node.clone()?,
        };
        let body = codec::encode(CREDENTIALS_VERSION, &credentials);
        Some(Frame::plain(FrameKind::Credentials, 0, body.into()))
    }

    pub(super) fn check_incoming(&self, caller: &PeerCredentials) -> Result<(), GuardRefusal> {
        let Some(node) = &self.node else {
            return Ok(());
        };

        if let (Some(ours), Some(theirs)) = (self.cluster().id, caller.cluster.id)
            && ours != theirs
        {
            return Err(self.reported(
                IncidentKind::ForeignCluster,
                GuardRefusal::Cluster {
                    caller: caller.node.name.clone(),
                    theirs,
                    server: node.name.clone(),
                    ours,
                },
            ));
        }

        // Gossip reports a clone, once it has found that the node has not just moved.
        if let Some(holder) = (self.rival_of)(&caller.node) {
            return Err(GuardRefusal::Cloned {
                name: caller.node.name.clone(),
                holder,
                claimant: caller.node.addr,
            });
        }

        Ok(())
    }

    fn reported(&self, kind: IncidentKind, refusal: GuardRefusal) -> GuardRefusal {
        self.incidents.record(kind, &refusal);
        refusal
    }

    /// Reports `error` if it is damage in transit.
    pub(super) fn note_frame_error(&self, peer: SocketAddr, error: FrameError) {
        if error == FrameError::Checksum {
            let detail = format!(
                "an RPC frame from {} has a wrong checksum, and its connection was closed",
                peer.ip()
            );
            self.incidents.record(IncidentKind::CorruptFrame, detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(host: u8, id: Option<u64>, epoch: u64) -> PeerCredentials {
        let node = NodeClaim {
            id: NodeId::from_u128(host.into()),
            name: NodeName::parse(&format!("s{host}")).unwrap(),
            addr: ([10, 0, 0, host], 8301).into(),
        };
        PeerCredentials {
            cluster: ClusterMark { id, epoch },
            node,
        }
    }

    fn guard(id: Option<u64>, epoch: u64) -> ClusterGuard {
        let own = peer(1, id, epoch);
        let guard = ClusterGuard::new(
            own.node,
            Box::new(|_| None),
            Incidents::new::<muster_runtime::tokio::Tokio>(),
        );
        guard.set_cluster(own.cluster);
        guard
    }

    #[test]
    fn no_call_passes_between_clusters_and_an_agent_without_one_passes() {
        let refusal = guard(Some(7), 0).check_incoming(&peer(2, Some(8), 0));
        assert!(matches!(
            refusal,
            Err(GuardRefusal::Cluster {
                theirs: 8,
                ours: 7,
                ..
            })
        ));

        for (ours, theirs) in [(Some(7), Some(7)), (Some(7), None), (None, Some(8))] {
            assert_eq!(guard(ours, 0).check_incoming(&peer(2, theirs, 0)), Ok(()));
        }
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        codec::samples::every_value_comes_back::<PeerCredentials>("rpc credentials");
    }
}
