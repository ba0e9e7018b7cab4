//! Who carries a request out.

use super::Router;
use crate::agent::wire::{Refusal, Relay};
use crate::model::NodeId;
use crate::raft::{LeaderHint, Raft};
use crate::runtime::Runtime;
use std::net::SocketAddr;
use std::time::Duration;

/// Where a request goes next.
pub(crate) enum RouteTarget<'a, R: Runtime> {
    /// This server carries it out.
    Here(&'a Raft<R>),
    /// Another server carries it out.
    There {
        /// Its RPC.
        addr: SocketAddr,
        /// How it is told to take it.
        relay: Relay,
    },
    /// Nobody known leads; that passes.
    Nobody,
}

impl<R: Runtime> Router<R> {
    /// Who carries out what only the leader can. `relay` is how the request came here, `None` if from a client of this
    /// agent.
    pub(crate) fn route_to_leader(&self, relay: Option<Relay>) -> Result<RouteTarget<'_, R>, Refusal> {
        let Some(raft) = self.raft() else { return self.route_to_any() };
        let leadership = raft.leadership();
        if leadership.is_us() {
            return Ok(RouteTarget::Here(raft));
        }
        // What is sent to a leader that has fallen silent would have an unknown outcome.
        match (relay, self.known_leader(raft)) {
            (Some(Relay::Server), _) => Err(Refusal::NotLeader(leadership.leader)),
            (_, Some(leader)) => {
                let addr = self.address_of(leader.id).unwrap_or(leader.addr);
                Ok(RouteTarget::There { addr, relay: Relay::Server })
            }
            _ => Ok(self.detours.via().map_or(RouteTarget::Nobody, |addr| RouteTarget::There { addr, relay: Relay::Client })),
        }
    }

    /// Who carries out what any server can: this one, or for a client agent the one it keeps to. None but the dead is
    /// refused at once, as with Consul: to wait for them would only hold up what a client does instead.
    pub(crate) fn route_to_any(&self) -> Result<RouteTarget<'_, R>, Refusal> {
        match self.raft() {
            Some(raft) => Ok(RouteTarget::Here(raft)),
            None => {
                let server = self.directory().to_ask().ok_or(Refusal::NoServers)?;
                Ok(RouteTarget::There { addr: server.addr, relay: Relay::Client })
            }
        }
    }

    /// The leader, if this server has heard of it lately. Without a majority nobody is elected, so the last leader is
    /// never replaced, and one that was cut off goes on believing that it leads: who has been silent for so long is
    /// known no more.
    pub(crate) fn known_leader(&self, raft: &Raft<R>) -> Option<LeaderHint> {
        raft.leadership().leader.filter(|_| self.is_recent(raft.leader_silence()))
    }

    /// Whether this server knows a leader and keeps up with it, so that its state counts as current.
    pub(crate) fn keeps_up(&self, raft: &Raft<R>) -> bool {
        raft.leadership().leader.is_some() && self.is_recent(raft.last_contact())
    }

    fn is_recent(&self, age: Option<Duration>) -> bool {
        age.is_some_and(|age| age <= self.config().raft.election_timeout().1 * 2)
    }

    /// Where gossip says that server is now; a server may come back with another address than the configuration has.
    fn address_of(&self, id: NodeId) -> Option<SocketAddr> {
        self.directory().find(id).map(|server| server.addr)
    }

    /// A call to `addr` did not come through: client agents turn to another server.
    pub(crate) fn distrust(&self, addr: SocketAddr) {
        self.directory().distrust(addr);
        self.detours.search_due.notify_one();
    }

    /// Leaves `addr`, which answers, only for a server that is connected. The others are dialed meanwhile: a request
    /// that waited for the dials of unreachable servers would be out of time when an election is over.
    pub(super) fn turn_to_connected(&self, addr: SocketAddr) {
        let was_in_use = self.raft().is_none() && self.directory().to_ask().is_some_and(|server| server.addr == addr);
        self.distrust(addr);
        for _ in self.directory().all().iter().filter(|_| was_in_use) {
            let Some(next) = self.directory().to_ask().filter(|next| !self.rpc_pool.is_connected(next.addr)) else { break };
            self.rpc_pool.connect(next.addr);
            self.directory().distrust(next.addr);
        }
    }
}
