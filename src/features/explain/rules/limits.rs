//! The limits on members, subscriptions, connections and request rates, and the findings about them.

use super::words::listed;
use super::{AgentEvidence, Inquiry};
use muster_api::explain::Severity;
use serde::{Deserialize, Serialize};

/// From this share of a limit on, `doctor` warns.
const NEAR_PERCENT: u64 = 80;

/// Something of which an agent accepts only so many.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FleetLimit {
    /// Live members of the gossip pool.
    Members,
    /// Subscriptions of client agents.
    Subscriptions,
    /// Open files for connections.
    OpenFiles,
    /// RPC connections from one address.
    RpcPerAddress,
    /// HTTP connections.
    Http,
    /// HTTP connections from one address.
    HttpPerAddress,
    /// DNS connections over TCP.
    DnsTcp,
    /// Gossip connections over TCP.
    GossipTcp,
    /// RPCs a second.
    RpcRate,
    /// Reads a second.
    ReadRate,
    /// Writes a second.
    WriteRate,
    /// MiB of memory for connections.
    ConnectionMemory,
    /// MiB of memory for views.
    ViewMemory,
    /// One that a later release has added.
    #[serde(other)]
    Other,
}

impl FleetLimit {
    /// Its name in metrics and logs, what it counts, and the remedy.
    pub const fn texts(self) -> (&'static str, &'static str, &'static str) {
        match self {
            FleetLimit::Members => (
                "members",
                "live members of the gossip pool",
                "Move agents to another datacenter.",
            ),
            FleetLimit::Subscriptions => (
                "subscriptions",
                "subscriptions of client agents",
                "Move agents to another datacenter, or add servers.",
            ),
            FleetLimit::OpenFiles => (
                "open-files",
                "open files for connections",
                "Raise LimitNOFILE or ulimit -n, and restart the agent. A server needs one for each agent.",
            ),
            FleetLimit::RpcPerAddress => (
                "rpc-per-address",
                "RPC connections from one address",
                "If many agents share an address, raise limits.rpc_max_conns_per_client.",
            ),
            FleetLimit::Http => (
                "http",
                "HTTP connections",
                "Spread the clients over more agents.",
            ),
            FleetLimit::HttpPerAddress => (
                "http-per-address",
                "HTTP connections from one address",
                "Make that client reuse its connections, or raise limits.http_max_conns_per_client.",
            ),
            FleetLimit::DnsTcp => (
                "dns-tcp",
                "DNS connections over TCP",
                "Make the resolvers reuse their connections, or spread them over more agents.",
            ),
            FleetLimit::GossipTcp => (
                "gossip-tcp",
                "gossip connections",
                "Refused agents retry. List more addresses in retry_join, or start fewer agents at once.",
            ),
            FleetLimit::RpcRate => (
                "rpc-rate",
                "RPCs a second",
                "Find the client in the audit or debug log, or raise limits.rpc_rate.",
            ),
            FleetLimit::ReadRate => (
                "read-rate",
                "reads a second",
                "Find the client in the audit or debug log, or raise limits.request_limits.read_rate.",
            ),
            FleetLimit::WriteRate => (
                "write-rate",
                "writes a second",
                "Find the client in the audit or debug log, or raise limits.request_limits.write_rate.",
            ),
            FleetLimit::ConnectionMemory => (
                "connection-memory",
                "MiB of memory for connections and waiting queries",
                "Raise the agent's memory limit and restart it, or spread the clients over more agents.",
            ),
            FleetLimit::ViewMemory => (
                "view-memory",
                "MiB of memory for views",
                "Raise the agent's memory limit and restart it, or use fewer distinct filters and tokens.",
            ),
            FleetLimit::Other => (
                "other",
                "something that a newer release counts",
                "Read its log.",
            ),
        }
    }
}

/// How much of a limit an agent uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitUse {
    /// What is limited.
    pub limit: FleetLimit,
    /// The most that the agent accepts.
    pub max: u64,
    /// `None` for a rate, for memory, and for a limit that applies to each address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<u64>,
    /// Since the agent's start in its metrics. In its vitals, only those of the last minutes.
    pub refused: u64,
}

impl LimitUse {
    /// Whether the limit has refused anything, or is nearly reached.
    pub fn is_alarming(&self) -> bool {
        let is_near = |used: u64| used * 100 >= self.max * NEAR_PERCENT;
        self.refused > 0 || self.used.is_some_and(is_near)
    }
}

impl Inquiry {
    /// One finding for each limit, because all agents of a pool reach some at the same time.
    pub(super) fn judge_limits(&mut self, agents: &[AgentEvidence]) {
        let mut uses = Vec::new();
        for agent in agents {
            uses.extend(agent.vitals.limits.iter().map(|it| (it, &agent.node)));
        }
        uses.sort_by_key(|(it, _)| (it.limit, it.refused == 0));

        for group in uses.chunk_by(|(one, _), (other, _)| {
            (one.limit, one.refused == 0) == (other.limit, other.refused == 0)
        }) {
            let (first, _) = group[0];
            let (_, counts, advice) = first.limit.texts();
            let nodes = listed(group.iter().map(|(_, node)| node));

            let (code, summary) = if first.refused > 0 {
                let refused: u64 = group.iter().map(|(it, _)| it.refused).sum();
                let summary = format!(
                    "The limit of {} {counts} is reached on {nodes}: {refused} were refused in the last minutes.",
                    first.max
                );
                ("limit-reached", summary)
            } else {
                let summary = format!(
                    "The limit of {} {counts} is near on {nodes}: {} are needed.",
                    first.max,
                    first.used.unwrap_or_default()
                );
                ("limit-near", summary)
            };
            self.add(Severity::Warning, code, summary).advise(advice);
        }
    }
}
