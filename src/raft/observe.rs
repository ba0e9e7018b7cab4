//! A hook through which the simulator's invariants observe a server's log. Production has no observer.

use crate::Raft;
use muster_model::{Index, NodeId};
use muster_runtime::Runtime;
use muster_state::timers::Timer;
use muster_state::{Reply, Stamped, State};
use std::collections::BTreeSet;

/// An entry that was applied.
#[derive(Debug, Clone, Copy)]
pub struct AppliedEntry<'a> {
    /// The term it was proposed in.
    pub term: u64,
    /// Its log index.
    pub index: Index,
    /// `None` for a leader's no-op entry or a membership change.
    pub command: Option<&'a Stamped>,
    /// The state machine's reply.
    pub reply: &'a Reply,
    /// The state after it.
    pub state: &'a State,
}

/// Receives a server's Raft events synchronously, and so must not block.
pub trait Observer: Send + Sync {
    /// An entry was applied.
    fn applied(&self, entry: AppliedEntry<'_>);

    /// Lets the simulator corrupt the state that the command at `index` has just produced, as faulty memory would.
    fn alter(&self, _index: Index, _command: &Stamped, _state: &mut State) {}

    /// The entry at `index` sets these voters. Called before [`applied`](Observer::applied).
    fn configured(&self, index: Index, voters: &[BTreeSet<NodeId>]);

    /// A snapshot replaced all entries up to `index`.
    fn installed(&self, term: u64, index: Index, state: &State);

    /// A snapshot of `index` is taken or installed, and the state machine has the voters of entry `configuration`.
    fn snapshotting(&self, _index: Index, _configuration: Index) {}

    /// The agent has recorded an incident.
    fn incident(&self, _kind: muster_model::IncidentKind) {}

    /// A renewal of `timer` has reached this server as the leader.
    fn renewed(&self, _timer: &Timer) {}

    /// This server is about to grant its vote to `candidate` in `term`.
    fn voted(&self, term: u64, candidate: NodeId);
}

impl<R: Runtime> Raft<R> {
    /// Tells the observer of a renewal, which leaves no trace in the log.
    pub fn observe_renewal(&self, timer: &Timer) {
        if let Some(observer) = &self.0.observer {
            observer.renewed(timer);
        }
    }
}
