//! Chooses the server that executes a request.

use super::Router;
use crate::wire::{Refusal, Relay};
use muster_model::NodeId;
use muster_raft::{LeaderHint, Raft};
use muster_runtime::Runtime;
use std::net::SocketAddr;
use std::time::Duration;

/// A request's next hop.
pub(crate) enum RouteTarget<'a, R: Runtime> {
    /// This server.
    Here(&'a Raft<R>),
    /// Another server.
    There {
        /// The server's RPC address.
        addr: SocketAddr,
        /// Whether that server may forward it again.
        relay: Relay,
    },
    /// No leader is known at the moment.
    Nobody,
}

/// Where a follower sends a request for the leader. A write to an unresponsive leader would have an unknown outcome, so
/// it takes the detour `via` unless the connection to the leader is usable.
fn next_hop(
    leader: Option<SocketAddr>,
    via: Option<SocketAddr>,
    is_usable: impl Fn(SocketAddr) -> bool,
) -> Option<(SocketAddr, Relay)> {
    match (leader, via) {
        (Some(leader), None) => Some((leader, Relay::Server)),
        (Some(leader), Some(_)) if is_usable(leader) => Some((leader, Relay::Server)),
        (_, Some(via)) => Some((via, Relay::Client)),
        (None, None) => None,
    }
}

impl<R: Runtime> Router<R> {
    /// The route for a request that only the leader can execute. `relay` is `None` for this agent's own clients.
    pub(crate) fn route_to_leader(
        &self,
        relay: Option<Relay>,
    ) -> Result<RouteTarget<'_, R>, Refusal> {
        let Some(raft) = self.raft() else {
            return self.route_to_any();
        };
        let leadership = raft.leadership();
        if leadership.is_us() {
            return Ok(RouteTarget::Here(raft));
        }
        if relay == Some(Relay::Server) {
            return Err(Refusal::NotLeader(leadership.leader));
        }

        let leader = self.known_leader(raft);
        let leader = leader.map(|it| self.address_of(it.id).unwrap_or(it.addr));

        let is_usable = |addr| self.rpc_pool.is_connected(addr) && !self.rpc_pool.is_cut_off(addr);
        Ok(match next_hop(leader, self.detours.via(), is_usable) {
            Some((addr, relay)) => RouteTarget::There { addr, relay },
            None => RouteTarget::Nobody,
        })
    }

    /// The route for a request that any server can execute: this one, or a client agent's current server. If all
    /// servers are dead it fails at once, as in Consul, so that the client can fall back.
    pub(crate) fn route_to_any(&self) -> Result<RouteTarget<'_, R>, Refusal> {
        match self.raft() {
            Some(raft) => Ok(RouteTarget::Here(raft)),
            None => {
                let server = self.directory().to_ask().ok_or(Refusal::NoServers)?;
                Ok(RouteTarget::There {
                    addr: server.addr,
                    relay: Relay::Client,
                })
            }
        }
    }

    /// The leader, if this server has heard from it recently. Without a quorum no new leader is elected, and a
    /// partitioned one still believes that it leads, so a silent leader counts as unknown.
    pub(crate) fn known_leader(&self, raft: &Raft<R>) -> Option<LeaderHint> {
        raft.leadership()
            .leader
            .filter(|_| self.is_recent(raft.leader_silence()))
    }

    /// Whether this server has a leader and is caught up, so that its state counts as current.
    pub(crate) fn keeps_up(&self, raft: &Raft<R>) -> bool {
        raft.leadership().leader.is_some() && self.is_recent(raft.last_contact())
    }

    fn is_recent(&self, age: Option<Duration>) -> bool {
        age.is_some_and(|age| age <= self.config().raft.election_timeout().1 * 2)
    }

    /// The server's address according to gossip. It may have restarted with another address than the Raft configuration
    /// has.
    pub(super) fn address_of(&self, id: NodeId) -> Option<SocketAddr> {
        self.directory().find(id).map(|server| server.addr)
    }

    /// After a failed RPC to `addr`, makes a client agent switch to another server.
    pub(crate) fn distrust(&self, addr: SocketAddr) {
        self.directory().distrust(addr);
        self.detours.search_due.notify_one();
    }

    /// Switches away from `addr`, which responds, only to a server that is already connected. The others are dialed in
    /// the background: a request that waited for unreachable servers would time out before an election ends.
    pub(super) fn turn_to_connected(&self, addr: SocketAddr) {
        let was_in_use = self.raft().is_none()
            && self
                .directory()
                .to_ask()
                .is_some_and(|server| server.addr == addr);
        self.distrust(addr);
        for _ in self.directory().all().iter().filter(|_| was_in_use) {
            let Some(next) = self
                .directory()
                .to_ask()
                .filter(|next| !self.rpc_pool.is_connected(next.addr))
            else {
                break;
            };
            self.rpc_pool.connect(next.addr);
            self.directory().distrust(next.addr);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Relay, SocketAddr, next_hop};

    #[test]
    fn a_detour_is_taken_only_while_the_leader_is_unknown_or_unusable() {
        let leader = SocketAddr::from(([10, 0, 0, 1], 8300));
        let via = SocketAddr::from(([10, 0, 0, 2], 8300));
        let direct = Some((leader, Relay::Server));
        let detour = Some((via, Relay::Client));

        assert_eq!(next_hop(Some(leader), Some(via), |it| it == leader), direct);
        assert_eq!(next_hop(Some(leader), Some(via), |it| it == via), detour);
        assert_eq!(next_hop(None, Some(via), |_| true), detour);

        assert_eq!(next_hop(Some(leader), None, |_| false), direct);
        assert_eq!(next_hop(None, None, |_| true), None);
    }
}
