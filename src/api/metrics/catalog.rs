//! Every metric that an agent can have, with its help text. `docs/metrics.md` is made from this table.

use super::Names;
use MetricKind::{Counter, Gauge, Summary};
use std::fmt::Write;

/// What Prometheus is told a metric is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    /// How much there is now.
    Gauge,
    /// How much there was since the start.
    Counter,
    /// Durations in milliseconds.
    Summary,
}

impl MetricKind {
    /// Prometheus' word for it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Gauge => "gauge",
            Counter => "counter",
            Summary => "summary",
        }
    }
}

/// Name, kind, labels and help text, sorted by name.
const METRICS: &[(&str, MetricKind, &str, &str)] = &[
    ("acl.blocked.check.registration", Counter, "", "Registrations of this agent's checks that ACLs denied."),
    ("acl.blocked.node.registration", Counter, "", "Registrations of this agent's node that ACLs denied."),
    ("acl.blocked.service.registration", Counter, "", "Registrations of this agent's services that ACLs denied."),
    ("acl.token.cache_hit", Counter, "", "Tokens whose rights a client agent had at hand."),
    ("acl.token.cache_miss", Counter, "", "Tokens that a client agent had to ask a server about."),
    ("agent.check.status", Gauge, "check service service_id", "A check of this agent: 0 passing, 1 warning, 2 critical."),
    ("agent.checks", Gauge, "", "Checks registered on this agent."),
    ("agent.checks.running", Gauge, "", "Checks that run now."),
    ("agent.checks.waiting", Gauge, "", "Checks that are due and wait for room."),
    ("agent.reloads", Counter, "", "Readings of the configuration that were taken over."),
    ("agent.reloads.failed", Counter, "", "Readings of the configuration that were refused."),
    ("agent.services", Gauge, "", "Services registered on this agent."),
    ("agent.sync.failed", Counter, "", "Failed attempts to bring the catalog up to date."),
    ("agent.sync.full", Counter, "", "Comparisons of all registrations with the catalog."),
    ("agent.sync.refused", Gauge, "", "Registrations that the servers refused."),
    ("agent.sync.waiting", Gauge, "", "Changes of registrations that are not in the catalog yet."),
    ("agent.sync.writes", Counter, "", "Writes of registrations to the catalog."),
    ("agent.tls.cert.expiry", Gauge, "", "Seconds until this agent's certificate expires."),
    ("agent.tls.cert.invalid", Gauge, "", "Files of certificates in use that have expired or are not yet valid."),
    ("api.http", Summary, "method path", "Time to answer an HTTP request, the wait of a blocking query included."),
    ("autopilot.failure_tolerance", Gauge, "", "Voters that may fail before writes stop. On the leader only."),
    ("autopilot.healthy", Gauge, "", "1 if all servers are healthy. On the leader only."),
    ("cache.bypass", Counter, "", "Reads with ?cached that the agent keeps no copy for."),
    ("cache.entries_count", Gauge, "", "Answers of which this client agent keeps a copy."),
    ("cache.fetch_error", Counter, "", "Reads with ?cached that failed."),
    ("cache.fetch_success", Counter, "", "Reads with ?cached that had to be fetched first."),
    ("cache.hit", Counter, "", "Reads with ?cached that the agent's copy answered."),
    ("catalog.deregister", Summary, "", "Time the leader took to commit a removal from the catalog."),
    ("catalog.register", Summary, "", "Time the leader took to commit a registration in the catalog."),
    ("catalog.service.not-found", Counter, "service", "Catalog queries asked here that found no instance."),
    ("catalog.service.query", Counter, "service", "Catalog queries for a service that were asked here."),
    ("catalog.service.query-tag", Counter, "service", "Catalog queries asked here that named a tag."),
    ("client.api.catalog_datacenters", Counter, "node", "Requests of /v1/catalog/datacenters."),
    ("client.api.catalog_deregister", Counter, "node", "Requests of /v1/catalog/deregister."),
    ("client.api.catalog_node_service_list", Counter, "node", "Requests of /v1/catalog/node-services/."),
    ("client.api.catalog_node_services", Counter, "node", "Requests of /v1/catalog/node/."),
    ("client.api.catalog_nodes", Counter, "node", "Requests of /v1/catalog/nodes."),
    ("client.api.catalog_register", Counter, "node", "Requests of /v1/catalog/register."),
    ("client.api.catalog_service_nodes", Counter, "node", "Requests of /v1/catalog/service/."),
    ("client.api.catalog_services", Counter, "node", "Requests of /v1/catalog/services."),
    ("client.rpc", Counter, "", "Requests that this agent sent to a server of its datacenter."),
    ("client.rpc.exceeded", Counter, "", "Requests that a client agent refused because of limits.rpc_rate."),
    ("client.rpc.failed", Counter, "", "Requests to a server that were not sent or got no answer."),
    ("dns.connection_cut", Counter, "", "DNS connections given up for a false length or a slow client."),
    ("dns.connection_refused", Counter, "", "DNS connections refused because there were too many."),
    ("dns.domain_query", Counter, "", "DNS questions about the domain that were answered."),
    ("dns.overloaded", Counter, "", "DNS questions dropped because too many were waiting."),
    ("dns.ptr_query", Counter, "", "Reverse look-ups that were answered."),
    ("dns.rate_limited", Counter, "", "DNS answers held back by the rate limit."),
    ("dns.rate_slipped", Counter, "", "DNS answers truncated by the rate limit."),
    ("dns.recursor_failed", Counter, "", "DNS questions that no recursor answered."),
    ("dns.recursor_mismatch", Counter, "", "Replies of recursors that did not fit the question."),
    ("dns.recursor_query", Counter, "", "DNS questions passed on to recursors."),
    ("dns.refused", Counter, "reason", "DNS messages that were refused."),
    ("dns.send_failed", Counter, "", "DNS answers that could not be sent."),
    ("dns.server_failure", Counter, "", "DNS questions answered with SERVFAIL."),
    ("dns.stale_queries", Counter, "", "DNS answers that were more than 5 s old."),
    ("federation.reachable", Gauge, "datacenter", "1 if this server reaches the other datacenter."),
    ("health.service.not-found", Counter, "service", "Health queries asked here that found no instance."),
    ("health.service.query", Counter, "service", "Health queries for a service that were asked here."),
    ("health.service.query-tag", Counter, "service", "Health queries asked here that named a tag."),
    ("http.blocking_queries", Gauge, "", "Blocking queries that HTTP clients have open at this agent, wherever they wait."),
    ("http.connections", Gauge, "", "Open HTTP connections."),
    ("kvs.apply", Summary, "", "Time the leader took to commit a change of keys."),
    ("leader.barrier", Summary, "", "Time a new leader took to apply what earlier leaders committed."),
    ("leader.reapTombstones", Summary, "", "Time the leader took to commit the clearing of tombstones."),
    ("leader.reconcile", Summary, "", "Time the leader took to compare all members with the catalog."),
    ("leader.reconcileMember", Summary, "", "Time the leader took to write news of members to the catalog."),
    ("memberlist.health.score", Gauge, "", "How much this agent doubts its own timing; 0 is healthy."),
    ("memberlist.msg.dead", Counter, "", "Members that this agent declared failed."),
    ("memberlist.msg.suspect", Counter, "", "Suspicions of members, whoever raised them."),
    ("memberlist.queue.broadcasts", Gauge, "", "News of members that waits to be gossiped."),
    ("memberlist.tcp.sent", Counter, "", "Bytes of LAN gossip sent over TCP."),
    ("memberlist.udp.received", Counter, "", "Bytes of LAN gossip received over UDP."),
    ("memberlist.udp.sent", Counter, "", "Bytes of LAN gossip sent over UDP."),
    ("members.clients", Gauge, "datacenter", "Client agents that are alive. On servers only."),
    ("members.servers", Gauge, "datacenter", "Servers that are alive. On servers only."),
    ("prepared-query.apply", Summary, "", "Time the leader took to commit a change of a prepared query."),
    ("prepared-query.execute", Summary, "", "Time to carry out a prepared query that was asked here over HTTP."),
    ("proxy.bytes_received", Counter, "listen service", "Bytes from instances to the clients of a proxy."),
    ("proxy.bytes_sent", Counter, "listen service", "Bytes from the clients of a proxy to instances."),
    ("proxy.connections", Counter, "listen service", "Connections through a proxy."),
    ("proxy.failures", Counter, "listen service", "Attempts of a proxy that failed before the first byte."),
    ("proxy.instances", Gauge, "listen service", "Instances of a proxy that are not critical."),
    ("proxy.open", Gauge, "listen service", "Open connections through a proxy."),
    ("proxy.refused", Counter, "listen service", "Connections that a proxy turned away."),
    ("raft.applied_index", Gauge, "", "The last entry that this server applied."),
    ("raft.apply", Counter, "", "Commands that this server proposed as the leader."),
    ("raft.commitTime", Summary, "", "Time from the proposal of a command until the leader has applied it."),
    ("raft.commit_index", Gauge, "", "The last entry that this server knows to be committed."),
    ("raft.fsm.apply", Summary, "", "Time to apply a batch of committed entries."),
    ("raft.last_index", Gauge, "", "The last entry of this server's log."),
    ("raft.leader.lastContact", Summary, "", "Age of the followers' last answers whenever the leader looks at them."),
    ("raft.peers", Gauge, "", "Servers with a vote."),
    ("raft.replication.lag", Gauge, "peer", "Entries that a server is behind. On the leader only."),
    ("raft.snapshot.persist", Summary, "", "Time to write a snapshot."),
    ("raft.state.candidate", Counter, "", "Elections that this server began."),
    ("raft.state.leader", Counter, "", "Elections that this server won."),
    ("raft.term", Gauge, "", "The newest term; it grows with every election."),
    ("raft.wal.sync", Summary, "", "Time to make a batch of log entries durable on this server's disk."),
    ("rpc.accept_conn", Counter, "", "Connections of other agents that this server accepted."),
    ("rpc.client.abandoned", Counter, "", "Calls that this agent gave up before their reply."),
    ("rpc.consistentRead", Summary, "", "Time the leader took to prove itself for a ?consistent read."),
    ("rpc.cross-dc", Counter, "", "Requests that this agent sent towards another datacenter."),
    ("rpc.queries_blocking", Gauge, "", "Blocking queries that wait at this server."),
    ("rpc.query", Counter, "", "Reads that this server answered or began to wait for."),
    ("rpc.request", Counter, "", "Requests of other agents to this server, without Raft's own."),
    ("rpc.request_error", Counter, "", "Requests of other agents that could not be read or were not theirs to make."),
    ("rpc.server.malformed", Counter, "", "Frames of other agents that made no sense."),
    ("rpc.server.refused", Counter, "", "Connections of other agents that failed before their first request."),
    ("runtime.alloc_bytes", Gauge, "", "Resident memory of the process."),
    ("runtime.cpu_seconds", Counter, "", "Processor time of the process."),
    ("runtime.num_threads", Gauge, "", "Threads of the process."),
    ("runtime.sys_bytes", Gauge, "", "Address space of the process."),
    ("serf.events", Counter, "", "User events that this agent heard or fired."),
    ("serf.events.early", Counter, "", "User events delivered before one that they come after."),
    ("serf.events.sought", Counter, "", "Exchanges begun to get a missing user event."),
    ("serf.events.unheard", Counter, "", "User events and questions that the agent had no room for."),
    ("serf.lan.dropped", Counter, "", "Gossip packets dropped for lack of time."),
    ("serf.lan.malformed", Counter, "", "Gossip packets that could not be read."),
    ("serf.lan.members", Gauge, "", "Members that gossip knows, whatever their status."),
    ("serf.lan.probes", Counter, "", "Probes of members that this agent began."),
    ("serf.lan.probes_failed", Counter, "", "Probes that ended in a suspicion."),
    ("serf.lan.refused", Counter, "", "Claims in gossip that broke a rule."),
    ("serf.lan.streams_overrun", Counter, "", "Gossip streams given up because the peer did not read."),
    ("serf.member.failed", Counter, "", "Members that failed."),
    ("serf.member.flap", Counter, "", "Members that came back within a minute of failing."),
    ("serf.member.join", Counter, "", "Members that joined or came back."),
    ("serf.member.left", Counter, "", "Members that left in order."),
    ("serf.member.update", Counter, "", "Members whose tags or address changed."),
    ("serf.queries", Counter, "", "Questions to every agent that this agent heard or asked."),
    ("serf.queries.words_lost", Counter, "", "Replies to this agent's questions that it had no room for."),
    ("serf.queue.Event", Gauge, "", "User events and questions that wait to be gossiped."),
    ("serf.queue.Event.dropped", Counter, "", "User events and questions dropped from a full queue."),
    ("server.isLeader", Gauge, "", "1 on the leader, 0 on other servers."),
    ("session.apply", Summary, "", "Time the leader took to commit the creation or end of a session."),
    ("session.renew", Summary, "", "Time to renew a session that was asked here."),
    ("session_ttl.active", Gauge, "datacenter", "Sessions with a TTL."),
    ("session_ttl.invalidate", Summary, "", "Time the leader took to commit the end of sessions whose TTL ran out."),
    ("state.kv_entries", Gauge, "datacenter", "Keys."),
    ("state.nodes", Gauge, "datacenter", "Nodes in the catalog."),
    ("state.service_instances", Gauge, "datacenter", "Instances of services in the catalog."),
    ("state.services", Gauge, "datacenter", "Names of services in the catalog."),
    ("state.sessions", Gauge, "datacenter", "Sessions."),
    ("txn.apply", Summary, "", "Time the leader took to commit a transaction."),
    ("txn.read", Summary, "", "Time to answer a transaction of reads that was asked here."),
    ("version", Gauge, "version pre_release muster", "Always 1. The labels have the versions of Consul's API and of Muster."),
    ("views.subscriptions", Gauge, "", "Client agents whose copies this server keeps current."),
    ("work.bytes_encoded", Counter, "", "Bytes of JSON written for lists."),
    ("work.rows_visited", Counter, "", "Rows gone through for lists and subscriptions."),
];

pub(super) fn help_of(name: &str) -> Option<&'static str> {
    METRICS.binary_search_by_key(&name, |(name, ..)| *name).ok().map(|at| METRICS[at].3)
}

/// The names of all metrics as Prometheus has them under the usual prefix.
pub fn metric_names() -> impl Iterator<Item = (String, MetricKind)> {
    METRICS.iter().map(|(name, kind, ..)| (Names { prefix: "consul", hostname: None }.of_prometheus(name), *kind))
}

/// All metrics as a table in Markdown.
pub fn metric_reference() -> String {
    let mut table = "| metric | kind | labels | what it tells |\n|---|---|---|---|\n".to_owned();
    for (name, kind, labels, help) in METRICS {
        let labels: Vec<String> = labels.split_whitespace().map(|label| format!("`{label}`")).collect();
        _ = writeln!(table, "| `{name}` | {} | {} | {help} |", kind.as_str(), labels.join(", "));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::{METRICS, metric_names};
    use std::collections::BTreeSet;

    #[test]
    fn the_table_is_sorted_and_no_two_names_are_one_for_prometheus() {
        assert!(METRICS.is_sorted_by(|one, other| one.0 < other.0));
        assert_eq!(metric_names().map(|(name, _)| name).collect::<BTreeSet<_>>().len(), METRICS.len());
    }
}
