//! The leader's duties.
//!
//! [`LeaderDuties`] are the tasks. [`LeaderState`] is their in-memory state, which requests to the leader also use.

pub mod duties;
mod expiry;
mod formats;
mod liveness;
mod term;

pub(crate) use term::LeaderTerm;
pub use term::LeaderTerms;

use crate::cluster::coordinates::GatheredCoordinates;
use crate::cluster::requests::HeldForLocks;
use crate::gossip::GossipPool;
use duties::AutopilotMonitor;
use expiry::TermTimers;
use muster_config::Config;
use muster_leader::liveness::HeardNodes;
use muster_model::NodeId;
use muster_raft::{Raft, SharedMeter};
use muster_rpc::RpcPool;
use muster_runtime::Runtime;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};

/// A leader's in-memory state. The next leader starts without it.
#[derive(Debug, Default)]
pub struct LeaderState {
    autopilot: Mutex<AutopilotMonitor>,
    /// `None` until this server is the leader and has committed an entry in its term.
    timers: Mutex<Option<TermTimers>>,
    /// Lock requests that wait for a lock-delay to end.
    pub held_for_locks: HeldForLocks,
    /// Coordinate updates that are not committed yet.
    pub coordinates: GatheredCoordinates,
    /// The heartbeats that the leader's loop has not taken yet.
    heard: Mutex<HeardNodes>,
    /// Whether this agent's host has lost the advertised address.
    pub is_address_lost: AtomicBool,
    meters: LeaderMeters,
    /// Every server keeps it current, so that it is known at the start of a term.
    finalize_delay_left: Mutex<Option<std::time::Duration>>,
    /// Whether this server has ever seen one of an older release, which may have been removed since.
    pub has_met_older_release: AtomicBool,
}

impl LeaderState {
    /// Locks the heartbeats that the leader's loop has not taken yet.
    pub fn heard(&self) -> MutexGuard<'_, HeardNodes> {
        self.heard.lock().expect("no panic while held")
    }
}

/// Timings of the leader's duties. Unlike the rest, they are kept across terms.
#[derive(Debug, Default)]
struct LeaderMeters {
    barrier: SharedMeter,
    reconcile: SharedMeter,
    reconcile_members: SharedMeter,
    last_contact: SharedMeter,
}

/// The leader's tasks. Each runs as long as the server does, and idles while another server is the leader.
pub struct LeaderDuties<R: Runtime> {
    /// This server's configuration.
    pub config: Arc<Config>,
    /// This server's ID.
    pub node_id: NodeId,
    /// This server's Raft node.
    pub raft: Raft<R>,
    /// The pool whose members are reconciled with the catalog.
    pub lan: GossipPool<R>,
    /// The connections to other servers.
    pub rpc_pool: RpcPool<R>,
    /// The in-memory state that the duties share with the request path.
    pub state: Arc<LeaderState>,
}
