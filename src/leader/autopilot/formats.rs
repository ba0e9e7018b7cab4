//! Format levels: the active level rises once all servers support a newer one, and servers below it are not added.

use super::cluster_snapshot::{ClusterSnapshot, ObservedServer, PooledServer};
use muster_gossip::MemberStatus;
use muster_model::simulation::announced_format;
use muster_model::simulation::if_planted;
use muster_model::{FormatLevel, NodeId};

impl ObservedServer {
    /// The newest format level that the server supports. A failed server is assumed to return unchanged; one unknown to
    /// gossip counts as supporting nothing newer.
    fn format(&self) -> FormatLevel {
        if_planted!("finalize-without-the-failed" => if !self.is_alive() { return announced_format() });

        self.pooled
            .as_ref()
            .map_or(FormatLevel::FIRST, |pooled| pooled.format)
    }

    /// Whether the server supports `level`.
    pub(super) fn reads(&self, level: FormatLevel) -> bool {
        self.format() >= level
    }
}

impl ClusterSnapshot {
    /// The newest format level supported by all servers in the Raft configuration or in the pool, since those may be
    /// added at any time. A server that left and is not in the configuration does not count: it must rejoin first.
    pub fn read_by_all(&self) -> FormatLevel {
        let left = |server: &ObservedServer| {
            server
                .pooled
                .as_ref()
                .is_some_and(|pooled| pooled.status == MemberStatus::Left)
        };
        let counting = self
            .servers
            .values()
            .filter(|server| server.raft_member.is_some() || !left(server));
        counting
            .map(ObservedServer::format)
            .min()
            .unwrap_or(FormatLevel::FIRST)
    }

    /// Whether all servers in the Raft configuration are alive.
    pub fn are_all_alive(&self) -> bool {
        let mut configured = self
            .servers
            .values()
            .filter(|server| server.raft_member.is_some());
        configured.all(ObservedServer::is_alive)
    }

    /// The live servers that do not support the active level.
    pub fn outdated(&self) -> impl Iterator<Item = (NodeId, &PooledServer)> {
        let alive = self
            .servers
            .iter()
            .filter(|(_, server)| server.is_alive() && !server.reads(self.format));
        alive.filter_map(|(id, server)| Some((*id, server.pooled.as_ref()?)))
    }
}
