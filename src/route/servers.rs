//! Which server executes a request, given what an agent knows of them.

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Who forwarded a request, which limits further forwarding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relay {
    /// A client agent. Any server accepts it, and forwards it to the leader if needed.
    Client,
    /// A server that believes this one is the leader. It is served here or refused.
    Server,
}

/// The next server on a request's way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hop {
    /// The server's RPC address.
    pub addr: SocketAddr,
    /// Whether that server may forward the request again.
    pub relay: Relay,
}

/// What an agent knows of the way to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WayToLeader {
    /// This agent is a client agent.
    ClientAgent {
        /// The server in use. `None` if gossip knows no live one.
        server: Option<SocketAddr>,
    },
    /// This server is the leader.
    Leader,
    /// This server is not the leader.
    Follower {
        /// The leader, if this server has heard from it recently.
        leader: Option<SocketAddr>,
        /// A server that has a leader. It is set only while the leader is unknown, or its connection unusable.
        detour: Option<SocketAddr>,
    },
}

/// Who can execute the next attempt at a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// Only the leader.
    Leader(WayToLeader),
    /// Any server of this datacenter.
    AnyServer {
        /// Whether this agent is one. It is tried first.
        is_server: bool,
        /// The other live servers, in the order of preference.
        others: Vec<SocketAddr>,
    },
    /// This agent, from its own state.
    ThisAgent,
    /// A server that has a leader, because this one has none.
    Detour(SocketAddr),
    /// Only this server, which holds the rest of a list or a snapshot.
    Holder(SocketAddr),
    /// A server of another datacenter, to which this server has its own connections.
    OtherDatacenter,
    /// No server, until this one has heard from a leader.
    Nobody,
}

impl WayToLeader {
    /// The next hop towards the leader. `None` on the leader, and if no way is known.
    pub fn hop_to_leader(self) -> Option<Hop> {
        match self {
            WayToLeader::Leader => None,
            WayToLeader::ClientAgent { server } => server.map(Hop::forwarding),
            WayToLeader::Follower { leader, detour } => {
                let direct = leader.map(|addr| Hop {
                    addr,
                    relay: Relay::Server,
                });
                detour.map(Hop::forwarding).or(direct)
            }
        }
    }

    /// A follower's knowledge. A write to an unresponsive leader would have an unknown outcome, so it takes the
    /// `detour` unless the connection to the leader `is_usable`.
    pub fn of_follower(
        leader: Option<SocketAddr>,
        detour: Option<SocketAddr>,
        is_usable: impl FnOnce(SocketAddr) -> bool,
    ) -> WayToLeader {
        let detour = detour.filter(|_| !leader.is_some_and(is_usable));
        WayToLeader::Follower { leader, detour }
    }
}

impl Hop {
    /// The hop to a server that may forward the request again.
    pub(crate) fn forwarding(addr: SocketAddr) -> Hop {
        Hop {
            addr,
            relay: Relay::Client,
        }
    }
}
