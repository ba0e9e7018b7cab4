//! What a server does for the others while it leads.
//!
//! [`LeaderDuties`] are the tasks; [`LeaderState`] is what they keep in memory for the requests that this server
//! answers as the leader.

mod duties;
mod expiry;
mod formats;
mod term;

pub(crate) use term::{LeaderTerm, LeaderTerms};

use crate::agent::cluster::coordinates::GatheredCoordinates;
use crate::agent::cluster::requests::HeldForLocks;
use crate::agent::gossip::GossipPool;
use crate::config::Config;
use crate::model::NodeId;
use crate::raft::{Raft, SharedMeter};
use crate::runtime::Runtime;
use duties::AutopilotMonitor;
use expiry::TermTimers;
use std::sync::{Arc, Mutex};

/// What a server has in memory because it leads. The next leader begins with none of it.
#[derive(Debug, Default)]
pub(crate) struct LeaderState {
    autopilot: Mutex<AutopilotMonitor>,
    /// What ends by itself; `None` while another server leads, or this one has not proven yet that it does.
    timers: Mutex<Option<TermTimers>>,
    /// Requests for locks that wait for the end of a lock-delay.
    pub held_for_locks: HeldForLocks,
    /// Coordinates that agents sent, until they are written down.
    pub coordinates: GatheredCoordinates,
    meters: LeaderMeters,
}

/// How long a leader's duties take. Unlike the rest, these go on counting from term to term.
#[derive(Debug, Default)]
struct LeaderMeters {
    barrier: SharedMeter,
    reconcile: SharedMeter,
    reconcile_members: SharedMeter,
    last_contact: SharedMeter,
}

/// The duties of a leader. Each of its tasks runs for as long as this server does, and rests while another leads.
pub(crate) struct LeaderDuties<R: Runtime> {
    pub config: Arc<Config>,
    pub node_id: NodeId,
    pub raft: Raft<R>,
    /// Whose members the catalog follows.
    pub lan: GossipPool<R>,
    pub state: Arc<LeaderState>,
}
