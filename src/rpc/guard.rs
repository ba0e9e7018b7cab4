//! Rejects the calls of another cluster, of servers that a recovery has left behind, and of clones.
//!
//! A caller sends its credentials before its first request and whenever they change, and the server checks every
//! request against them. An older release and a server of another datacenter send none, and pass. This guards against
//! accidents; against attackers there is TLS.

use super::Method;
use super::frame::{Frame, FrameError, FrameKind};
use arc_swap::ArcSwap;
use muster_model::{IncidentKind, NodeId, NodeName, codec};
use muster_runtime::{Incidents, watch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

const CREDENTIALS_VERSION: u8 = 1;

const RAFT_METHODS: Range<Method> = Method(1)..Method(100);
/// Those of them by which a server campaigns or leads.
const LEADER_METHODS: Range<Method> = Method(1)..Method(6);

/// The cluster that an agent belongs to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct ClusterMark {
    /// `None` until it is known. A server knows it once it is committed.
    pub id: Option<u64>,
    /// The number of recoveries by `peers.json` that a server's log has been through.
    pub epoch: u64,
}

/// The node that an agent claims to be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct NodeClaim {
    pub id: NodeId,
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
        "the cluster was recovered with peers.json without server '{server}', whose log is of epoch {epoch} and not {newest}: it \
         cannot lead until the new leader has replaced its data"
    )]
    Epoch {
        server: NodeName,
        epoch: u64,
        newest: u64,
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
#[doc(hidden)]
pub struct ClusterGuard {
    /// `None` sends no credentials and checks none.
    node: Option<NodeClaim>,
    cluster: ArcSwap<ClusterMark>,
    /// The highest epoch that this cluster is known to have reached.
    newest_epoch: AtomicU64,
    /// See [`ClusterGuard::admit_survivors`].
    survivors: OnceLock<(u64, BTreeSet<NodeId>)>,
    /// Signals that this agent has left its cluster.
    departures: watch::Sender<()>,
    rival_of: RivalLookup,
    incidents: Incidents,
}

impl ClusterGuard {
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
            newest_epoch: AtomicU64::new(0),
            survivors: OnceLock::new(),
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

    pub fn incidents(&self) -> &Incidents {
        &self.incidents
    }

    pub fn cluster(&self) -> ClusterMark {
        **self.cluster.load()
    }

    /// Sets this agent's cluster. Its connections to a previous one are closed.
    pub fn set_cluster(&self, cluster: ClusterMark) {
        let before = self.cluster.swap(Arc::new(cluster));
        if before.id.is_some() && before.id != cluster.id {
            self.newest_epoch.store(0, Ordering::Relaxed);
            self.departures.send(());
        }
        self.witness(cluster);
    }

    /// Notes the epoch of `other`, if it is of this cluster.
    pub fn witness(&self, other: ClusterMark) {
        if other.epoch > 0 && other.id.is_some() && other.id == self.cluster().id {
            self.newest_epoch.fetch_max(other.epoch, Ordering::Relaxed);
        }
    }

    /// The highest epoch that this cluster is known to have reached.
    pub fn newest_epoch(&self) -> u64 {
        self.newest_epoch.load(Ordering::Relaxed)
    }

    /// Exempts the voters of a recovery from the fence of its `epoch`. Each names that epoch only once it has learned
    /// of the first election, and the first to learn must not reject the others.
    pub fn admit_survivors(&self, epoch: u64, voters: BTreeSet<NodeId>) {
        let is_first = self.survivors.set((epoch, voters)).is_ok();
        assert!(is_first, "a server recovers only when it starts");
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

    /// Keeps a server that missed a recovery from campaigning or leading, even among others that missed it.
    pub(super) fn check_outgoing(&self, method: Method) -> Result<(), GuardRefusal> {
        match &self.node {
            Some(node) => self.check_epoch(method, node, self.cluster()),
            None => Ok(()),
        }
    }

    pub(super) fn check_incoming(
        &self,
        method: Method,
        caller: &PeerCredentials,
    ) -> Result<(), GuardRefusal> {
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

        self.witness(caller.cluster);
        self.check_epoch(method, &caller.node, caller.cluster)
    }

    fn check_epoch(
        &self,
        method: Method,
        sender: &NodeClaim,
        cluster: ClusterMark,
    ) -> Result<(), GuardRefusal> {
        let newest = self.newest_epoch();
        if cluster.epoch >= newest || cluster.id.is_none() || !RAFT_METHODS.contains(&method) {
            return Ok(());
        }
        if let Some((epoch, voters)) = self.survivors.get()
            && *epoch >= newest
            && voters.contains(&sender.id)
        {
            return Ok(());
        }

        let refusal = GuardRefusal::Epoch {
            server: sender.name.clone(),
            epoch: cluster.epoch,
            newest,
        };

        // A new server compares its first snapshot with its peers a moment before it notices that snapshot's epoch.
        if !LEADER_METHODS.contains(&method) {
            return Err(refusal);
        }
        Err(self.reported(IncidentKind::MissedRecovery, refusal))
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

    const VOTE: Method = Method(2);
    const WRITE: Method = Method(100);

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
    fn no_method_passes_between_clusters_and_an_agent_without_one_passes() {
        for method in (1..=110).map(Method) {
            let refusal = guard(Some(7), 0).check_incoming(method, &peer(2, Some(8), 0));
            assert!(matches!(
                refusal,
                Err(GuardRefusal::Cluster {
                    theirs: 8,
                    ours: 7,
                    ..
                })
            ));

            for (ours, theirs) in [(Some(7), Some(7)), (Some(7), None), (None, Some(8))] {
                assert_eq!(
                    guard(ours, 0).check_incoming(method, &peer(2, theirs, 0)),
                    Ok(())
                );
            }
        }
    }

    #[test]
    fn only_an_attempt_to_lead_is_reported_as_a_missed_recovery() {
        let behind = guard(Some(7), 0);
        behind.witness(peer(2, Some(7), 1).cluster);

        assert!(behind.check_outgoing(LEADER_METHODS.end).is_err());
        assert_eq!(behind.incidents().reports(), []);

        assert!(behind.check_outgoing(VOTE).is_err());
        assert_eq!(behind.incidents().reports()[0].code, "missed-recovery");
    }

    #[test]
    fn a_server_that_missed_a_recovery_only_follows_the_survivors_until_it_has_their_log() {
        let lost = guard(Some(7), 0);
        lost.witness(peer(9, Some(8), 5).cluster);
        assert_eq!(
            lost.check_outgoing(VOTE),
            Ok(()),
            "the epoch of another cluster"
        );

        assert_eq!(lost.check_incoming(VOTE, &peer(2, Some(7), 1)), Ok(()));
        assert!(lost.check_outgoing(VOTE).is_err());
        assert!(lost.check_incoming(VOTE, &peer(3, Some(7), 0)).is_err());
        assert_eq!(lost.check_outgoing(WRITE), Ok(()));

        lost.set_cluster(peer(1, Some(7), 1).cluster);
        assert_eq!(lost.check_outgoing(VOTE), Ok(()));
    }

    #[test]
    fn an_epoch_fences_all_but_the_survivors_that_started_it() {
        let survivor = guard(Some(7), 0);
        survivor.admit_survivors(1, [1, 2].map(NodeId::from_u128).into());

        survivor.witness(peer(2, Some(7), 1).cluster);
        assert_eq!(survivor.check_outgoing(VOTE), Ok(()));
        assert_eq!(survivor.check_incoming(VOTE, &peer(2, Some(7), 0)), Ok(()));
        assert!(survivor.check_incoming(VOTE, &peer(3, Some(7), 0)).is_err());

        survivor.witness(peer(3, Some(7), 2).cluster);
        assert!(survivor.check_outgoing(VOTE).is_err());
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        codec::samples::every_value_comes_back::<PeerCredentials>("rpc credentials");
    }
}
