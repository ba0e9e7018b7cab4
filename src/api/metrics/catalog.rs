//! Every metric that an agent can report, with its help text. It generates `docs/reference/metrics.md`.

use super::Names;
use MetricKind::{Counter, Gauge, Summary};
use std::fmt::Write;

/// The Prometheus type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    /// A current value.
    Gauge,
    /// A total since startup.
    Counter,
    /// Durations in milliseconds.
    Summary,
}

impl MetricKind {
    /// The name used in `# TYPE` lines.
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
    (
        "acl.blocked.check.registration",
        Counter,
        "",
        "Registrations of this agent's checks that ACLs denied.",
    ),
    (
        "acl.blocked.node.registration",
        Counter,
        "",
        "Registrations of this agent's node that ACLs denied.",
    ),
    (
        "acl.blocked.service.registration",
        Counter,
        "",
        "Registrations of this agent's services that ACLs denied.",
    ),
    (
        "acl.token.cache_hit",
        Counter,
        "",
        "Token lookups served from a client agent's cache.",
    ),
    (
        "acl.token.cache_miss",
        Counter,
        "",
        "Token lookups that a client agent sent to a server.",
    ),
    (
        "agent.check.status",
        Gauge,
        "check service service_id",
        "Status of a local check: 0 passing, 1 warning, 2 critical.",
    ),
    (
        "agent.checks",
        Gauge,
        "",
        "Checks registered on this agent.",
    ),
    (
        "agent.checks.running",
        Gauge,
        "",
        "Checks currently running.",
    ),
    (
        "agent.checks.waiting",
        Gauge,
        "",
        "Checks that are due and waiting for a free slot.",
    ),
    (
        "agent.log.dropped",
        Counter,
        "output",
        "Lines that stderr, the log file, syslog or the audit log lacks, because it was stuck or failed.",
    ),
    (
        "agent.reloads",
        Counter,
        "",
        "Successful configuration reloads.",
    ),
    (
        "agent.reloads.failed",
        Counter,
        "",
        "Failed configuration reloads.",
    ),
    (
        "agent.request_panics",
        Counter,
        "",
        "HTTP, DNS and RPC requests that failed because of a panic. Each is a bug.",
    ),
    (
        "agent.services",
        Gauge,
        "",
        "Services registered on this agent.",
    ),
    (
        "agent.sync.failed",
        Counter,
        "",
        "Failed anti-entropy syncs with the catalog.",
    ),
    (
        "agent.sync.full",
        Counter,
        "",
        "Full anti-entropy syncs with the catalog.",
    ),
    (
        "agent.sync.refused",
        Gauge,
        "",
        "Registrations that the servers rejected.",
    ),
    (
        "agent.sync.waiting",
        Gauge,
        "",
        "Local changes not yet synced to the catalog.",
    ),
    (
        "agent.sync.writes",
        Counter,
        "",
        "Anti-entropy writes to the catalog.",
    ),
    (
        "agent.tls.cert.expiry",
        Gauge,
        "",
        "Seconds until this agent's certificate expires.",
    ),
    (
        "agent.tls.cert.file_expiry",
        Gauge,
        "",
        "Seconds until this agent's certificate expires, if it is from a file.",
    ),
    (
        "agent.tls.cert.invalid",
        Gauge,
        "",
        "Certificate files in use that are expired or not yet valid.",
    ),
    (
        "agent.tls.cert.renewal_overdue",
        Gauge,
        "",
        "1 while this agent fails to renew its certificate from the built-in CA.",
    ),
    (
        "api.http",
        Summary,
        "method path",
        "HTTP request latency, including the wait of blocking queries.",
    ),
    (
        "autopilot.failure_tolerance",
        Gauge,
        "",
        "Voters that can fail without losing quorum. On the leader only.",
    ),
    (
        "autopilot.healthy",
        Gauge,
        "",
        "1 if all servers are healthy. On the leader only.",
    ),
    (
        "backup.age",
        Gauge,
        "",
        "With backup.dir: the age of this server's newest recovery point in seconds. Without one, the time since 1970.",
    ),
    (
        "backup.damaged",
        Gauge,
        "",
        "Backup files that this server has found damaged.",
    ),
    (
        "backup.failures",
        Counter,
        "task",
        "Rounds in which a log file or a snapshot file could not be written, or a file not be shipped.",
    ),
    (
        "backup.gaps",
        Gauge,
        "",
        "Gaps in this server's backup files.",
    ),
    (
        "backup.oldest",
        Gauge,
        "",
        "The time of this server's oldest recovery point, in Unix seconds. 0 without one.",
    ),
    (
        "backup.shortened",
        Gauge,
        "",
        "1 while backup.retain_bytes makes the backup shorter than backup.retain.",
    ),
    (
        "backup.unshipped",
        Gauge,
        "",
        "Backup files that backup.ship_command has not shipped yet.",
    ),
    (
        "cache.bypass",
        Counter,
        "",
        "Reads with ?cached that are not cacheable.",
    ),
    (
        "cache.confirmed",
        Counter,
        "",
        "Reads for which a server confirmed this client agent's view instead of sending the rows.",
    ),
    (
        "cache.entries_count",
        Gauge,
        "",
        "Entries in this client agent's cache.",
    ),
    (
        "cache.fetch_error",
        Counter,
        "",
        "Reads with ?cached that failed.",
    ),
    (
        "cache.fetch_success",
        Counter,
        "",
        "Reads with ?cached that missed the cache and were fetched.",
    ),
    (
        "cache.hit",
        Counter,
        "",
        "Reads with ?cached that were served from the cache.",
    ),
    (
        "catalog.deregister",
        Summary,
        "",
        "Time the leader took to commit a catalog deregistration.",
    ),
    (
        "catalog.register",
        Summary,
        "",
        "Time the leader took to commit a catalog registration.",
    ),
    (
        "catalog.service.not-found",
        Counter,
        "service",
        "Catalog queries to this agent that found no instance.",
    ),
    (
        "catalog.service.query",
        Counter,
        "service",
        "Catalog queries to this agent for a service.",
    ),
    (
        "catalog.service.query-tag",
        Counter,
        "service",
        "Catalog queries to this agent that filtered by tag.",
    ),
    (
        "client.api.catalog_datacenters",
        Counter,
        "node",
        "Requests to /v1/catalog/datacenters.",
    ),
    (
        "client.api.catalog_deregister",
        Counter,
        "node",
        "Requests to /v1/catalog/deregister.",
    ),
    (
        "client.api.catalog_node_service_list",
        Counter,
        "node",
        "Requests to /v1/catalog/node-services/.",
    ),
    (
        "client.api.catalog_node_services",
        Counter,
        "node",
        "Requests to /v1/catalog/node/.",
    ),
    (
        "client.api.catalog_nodes",
        Counter,
        "node",
        "Requests to /v1/catalog/nodes.",
    ),
    (
        "client.api.catalog_register",
        Counter,
        "node",
        "Requests to /v1/catalog/register.",
    ),
    (
        "client.api.catalog_service_nodes",
        Counter,
        "node",
        "Requests to /v1/catalog/service/.",
    ),
    (
        "client.api.catalog_services",
        Counter,
        "node",
        "Requests to /v1/catalog/services.",
    ),
    (
        "client.rpc",
        Counter,
        "",
        "RPCs that this agent sent to a server of its datacenter.",
    ),
    (
        "client.rpc.exceeded",
        Counter,
        "",
        "RPCs that a client agent rejected because of limits.rpc_rate.",
    ),
    (
        "client.rpc.failed",
        Counter,
        "",
        "RPCs to a server that could not be sent or got no response.",
    ),
    (
        "dns.connection_cut",
        Counter,
        "",
        "DNS connections closed because of an invalid length or a slow client.",
    ),
    (
        "dns.connection_refused",
        Counter,
        "",
        "DNS connections rejected by the connection limit.",
    ),
    (
        "dns.domain_query",
        Counter,
        "",
        "DNS queries answered for the agent's domain.",
    ),
    (
        "dns.overloaded",
        Counter,
        "",
        "DNS queries dropped because too many were pending.",
    ),
    (
        "dns.partial_answers",
        Counter,
        "",
        "DNS responses that left out instances for lack of room, such as SRV records.",
    ),
    (
        "dns.ptr_query",
        Counter,
        "",
        "Reverse DNS queries answered.",
    ),
    (
        "dns.rate_limited",
        Counter,
        "",
        "DNS responses dropped by the rate limit.",
    ),
    (
        "dns.rate_slipped",
        Counter,
        "",
        "DNS responses truncated by the rate limit.",
    ),
    (
        "dns.recursor_failed",
        Counter,
        "",
        "DNS queries that no recursor answered.",
    ),
    (
        "dns.recursor_mismatch",
        Counter,
        "",
        "Recursor responses that did not match the query.",
    ),
    (
        "dns.recursor_query",
        Counter,
        "",
        "DNS queries forwarded to recursors.",
    ),
    ("dns.refused", Counter, "reason", "DNS messages rejected."),
    (
        "dns.sampled_answers",
        Counter,
        "",
        "DNS responses that had room for only some of the addresses.",
    ),
    (
        "dns.send_failed",
        Counter,
        "",
        "DNS responses that could not be sent.",
    ),
    (
        "dns.server_failure",
        Counter,
        "",
        "DNS queries answered with SERVFAIL.",
    ),
    (
        "dns.stale_queries",
        Counter,
        "",
        "DNS responses that were more than 5 s stale.",
    ),
    (
        "federation.reachable",
        Gauge,
        "datacenter",
        "1 if this server reaches the other datacenter.",
    ),
    (
        "health.service.not-found",
        Counter,
        "service",
        "Health queries to this agent that found no instance.",
    ),
    (
        "health.service.query",
        Counter,
        "service",
        "Health queries to this agent for a service.",
    ),
    (
        "health.service.query-tag",
        Counter,
        "service",
        "Health queries to this agent that filtered by tag.",
    ),
    (
        "http.blocking_queries",
        Gauge,
        "",
        "Blocking queries open on this agent's HTTP API, including forwarded ones.",
    ),
    ("http.connections", Gauge, "", "Open HTTP connections."),
    (
        "integrity.incidents",
        Counter,
        "kind",
        "Detections and repairs of damaged data, foreign clusters and clones.",
    ),
    (
        "integrity.unresolved",
        Gauge,
        "",
        "Kinds of integrity incidents that still last on this agent.",
    ),
    (
        "kvs.apply",
        Summary,
        "",
        "Time the leader took to commit a KV write.",
    ),
    (
        "leader.barrier",
        Summary,
        "",
        "Time a new leader took to apply the entries of earlier terms.",
    ),
    (
        "leader.reapTombstones",
        Summary,
        "",
        "Time the leader took to commit the reaping of tombstones.",
    ),
    (
        "leader.reconcile",
        Summary,
        "",
        "Time the leader took to reconcile all members with the catalog.",
    ),
    (
        "leader.reconcileMember",
        Summary,
        "",
        "Time the leader took to write membership changes to the catalog.",
    ),
    (
        "limits.max",
        Gauge,
        "limit",
        "The value of a limit on members, subscriptions or connections.",
    ),
    (
        "limits.refused",
        Counter,
        "limit",
        "Members, subscriptions or connections that were refused at a limit.",
    ),
    (
        "limits.used",
        Gauge,
        "limit",
        "How much of a limit is in use.",
    ),
    (
        "memberlist.health.score",
        Gauge,
        "",
        "Lifeguard local health score; 0 is healthy.",
    ),
    (
        "memberlist.msg.dead",
        Counter,
        "",
        "Members that this agent declared failed.",
    ),
    (
        "memberlist.msg.suspect",
        Counter,
        "",
        "Suspicions of members, raised by any agent.",
    ),
    (
        "memberlist.queue.broadcasts",
        Gauge,
        "",
        "Membership broadcasts queued for gossip.",
    ),
    (
        "memberlist.tcp.sent",
        Counter,
        "",
        "Bytes of LAN gossip sent over TCP.",
    ),
    (
        "memberlist.udp.received",
        Counter,
        "",
        "Bytes of LAN gossip received over UDP.",
    ),
    (
        "memberlist.udp.sent",
        Counter,
        "",
        "Bytes of LAN gossip sent over UDP.",
    ),
    (
        "members.clients",
        Gauge,
        "datacenter",
        "Client agents that are alive. On servers only.",
    ),
    (
        "members.servers",
        Gauge,
        "datacenter",
        "Servers that are alive. On servers only.",
    ),
    (
        "memory.capacity_bytes",
        Gauge,
        "owner",
        "The memory that an owner may use now: its share, and what it can borrow.",
    ),
    (
        "memory.connections_closed",
        Counter,
        "",
        "Idle connections that were closed for their memory.",
    ),
    (
        "memory.limit_bytes",
        Gauge,
        "",
        "The memory limit from which the shares derive.",
    ),
    (
        "memory.refused",
        Counter,
        "owner",
        "What an owner has refused for lack of memory.",
    ),
    (
        "memory.used_bytes",
        Gauge,
        "owner",
        "The memory that is charged to an owner.",
    ),
    (
        "prepared-query.apply",
        Summary,
        "",
        "Time the leader took to commit a change of a prepared query.",
    ),
    (
        "prepared-query.execute",
        Summary,
        "",
        "Time to execute a prepared query received over HTTP.",
    ),
    (
        "proxy.bytes_received",
        Counter,
        "listen service",
        "Bytes from instances to the clients of a proxy.",
    ),
    (
        "proxy.bytes_sent",
        Counter,
        "listen service",
        "Bytes from the clients of a proxy to instances.",
    ),
    (
        "proxy.connections",
        Counter,
        "listen service",
        "Connections through a proxy.",
    ),
    (
        "proxy.failures",
        Counter,
        "listen service",
        "Upstream attempts of a proxy that failed before the first byte.",
    ),
    (
        "proxy.instances",
        Gauge,
        "listen service",
        "Upstream instances of a proxy that are not critical.",
    ),
    (
        "proxy.open",
        Gauge,
        "listen service",
        "Open connections through a proxy.",
    ),
    (
        "proxy.refused",
        Counter,
        "listen service",
        "Connections that a proxy rejected.",
    ),
    (
        "raft.applied_index",
        Gauge,
        "",
        "Index of the last entry that this server applied.",
    ),
    (
        "raft.apply",
        Counter,
        "",
        "Commands that this server proposed as the leader.",
    ),
    (
        "raft.commitTime",
        Summary,
        "",
        "Time from the proposal of a command until the leader has applied it.",
    ),
    (
        "raft.commit_index",
        Gauge,
        "",
        "Highest index that this server knows to be committed.",
    ),
    (
        "raft.fsm.apply",
        Summary,
        "",
        "Time to apply a batch of committed entries.",
    ),
    (
        "raft.last_index",
        Gauge,
        "",
        "Index of the last entry in this server's log.",
    ),
    (
        "raft.leader.lastContact",
        Summary,
        "",
        "Time since each follower last responded, sampled by the leader.",
    ),
    ("raft.peers", Gauge, "", "Voters in the Raft configuration."),
    (
        "raft.replication.lag",
        Gauge,
        "peer",
        "Log entries by which a follower trails the leader. On the leader only.",
    ),
    (
        "raft.snapshot.persist",
        Summary,
        "",
        "Time to write a snapshot.",
    ),
    (
        "raft.state.candidate",
        Counter,
        "",
        "Leader elections that this server started.",
    ),
    (
        "raft.state.leader",
        Counter,
        "",
        "Leader elections that this server won.",
    ),
    ("raft.term", Gauge, "", "Current Raft term."),
    (
        "raft.wal.sync",
        Summary,
        "",
        "Time to write and fsync a batch of log entries.",
    ),
    (
        "rpc.accept_conn",
        Counter,
        "",
        "RPC connections that this server accepted.",
    ),
    (
        "rpc.client.abandoned",
        Counter,
        "",
        "RPCs that this agent abandoned before the response arrived.",
    ),
    (
        "rpc.consistentRead",
        Summary,
        "",
        "Time the leader took to confirm its leadership for a ?consistent read.",
    ),
    (
        "rpc.cross-dc",
        Counter,
        "",
        "RPCs that this agent sent to another datacenter.",
    ),
    (
        "rpc.follower_reads",
        Counter,
        "",
        "Default and consistent reads that this server served as a follower, without forwarding.",
    ),
    (
        "rpc.queries_blocking",
        Gauge,
        "",
        "Blocking queries waiting on this server.",
    ),
    (
        "rpc.query",
        Counter,
        "",
        "Read queries that this server received, blocking or not.",
    ),
    (
        "rpc.rate_limit.exceeded",
        Counter,
        "limit_type mode",
        "Reads and writes above limits.request_limits at this server. In the mode enforcing they were rejected.",
    ),
    (
        "rpc.request",
        Counter,
        "",
        "RPCs that this server received, excluding Raft's.",
    ),
    (
        "rpc.request_error",
        Counter,
        "",
        "RPCs received that were malformed or not permitted for their sender.",
    ),
    (
        "rpc.responses.cut_off",
        Counter,
        "",
        "Large responses that were cut off, because their reader stalled or they pinned too much.",
    ),
    (
        "rpc.responses.pending_bytes",
        Gauge,
        "",
        "The memory of the large responses that this agent is still sending, over HTTP or RPC.",
    ),
    (
        "rpc.server.malformed",
        Counter,
        "",
        "Malformed RPC frames received.",
    ),
    (
        "rpc.server.refused",
        Counter,
        "",
        "RPC connections that failed before their first request.",
    ),
    (
        "rpc.writes_shed",
        Counter,
        "",
        "Writes that this agent rejected because too many were waiting.",
    ),
    (
        "runtime.alloc_bytes",
        Gauge,
        "",
        "Resident memory of the process.",
    ),
    (
        "runtime.cpu_seconds",
        Counter,
        "",
        "CPU time of the process.",
    ),
    ("runtime.num_threads", Gauge, "", "Threads of the process."),
    (
        "runtime.sys_bytes",
        Gauge,
        "",
        "Virtual memory size of the process.",
    ),
    (
        "serf.events",
        Counter,
        "",
        "User events that this agent received or fired.",
    ),
    (
        "serf.events.early",
        Counter,
        "",
        "User events delivered out of order, before a predecessor.",
    ),
    (
        "serf.events.sought",
        Counter,
        "",
        "State exchanges started to fetch a missing user event.",
    ),
    (
        "serf.events.unheard",
        Counter,
        "",
        "User events and queries dropped because the agent's queue was full.",
    ),
    (
        "serf.lan.dropped",
        Counter,
        "",
        "Gossip packets dropped because the agent was overloaded.",
    ),
    (
        "serf.lan.evicted",
        Counter,
        "",
        "Departed members that were forgotten early, to make room for live ones.",
    ),
    (
        "serf.lan.malformed",
        Counter,
        "",
        "Malformed gossip packets received.",
    ),
    (
        "serf.lan.members",
        Gauge,
        "",
        "Known members of the LAN pool, in any status.",
    ),
    (
        "serf.lan.probes",
        Counter,
        "",
        "Failure detection probes that this agent started.",
    ),
    (
        "serf.lan.probes_failed",
        Counter,
        "",
        "Probes that ended in a suspicion.",
    ),
    (
        "serf.lan.refused",
        Counter,
        "",
        "Gossip messages about members that were rejected as invalid.",
    ),
    (
        "serf.lan.streams_overrun",
        Counter,
        "",
        "Gossip streams closed because the peer did not read.",
    ),
    ("serf.member.failed", Counter, "", "Members that failed."),
    (
        "serf.member.flap",
        Counter,
        "",
        "Members that rejoined within a minute of failing.",
    ),
    (
        "serf.member.join",
        Counter,
        "",
        "Members that joined or rejoined.",
    ),
    (
        "serf.member.left",
        Counter,
        "",
        "Members that left gracefully.",
    ),
    (
        "serf.member.update",
        Counter,
        "",
        "Members whose tags or address changed.",
    ),
    (
        "serf.queries",
        Counter,
        "",
        "Gossip queries that this agent received or sent.",
    ),
    (
        "serf.queries.words_lost",
        Counter,
        "",
        "Responses to this agent's gossip queries dropped because a queue was full.",
    ),
    (
        "serf.queue.Event",
        Gauge,
        "",
        "User events and queries queued for gossip.",
    ),
    (
        "serf.queue.Event.dropped",
        Counter,
        "",
        "User events and queries dropped from a full broadcast queue.",
    ),
    (
        "server.isLeader",
        Gauge,
        "",
        "1 on the leader, 0 on other servers.",
    ),
    (
        "session.apply",
        Summary,
        "",
        "Time the leader took to commit the creation or destruction of a session.",
    ),
    (
        "session.renew",
        Summary,
        "",
        "Time to serve a session renewal received by this agent.",
    ),
    (
        "session_ttl.active",
        Gauge,
        "datacenter",
        "Sessions with a TTL.",
    ),
    (
        "session_ttl.invalidate",
        Summary,
        "",
        "Time the leader took to commit the invalidation of expired sessions.",
    ),
    (
        "state.bytes",
        Gauge,
        "",
        "On the leader: the estimated memory that the replicated state takes.",
    ),
    (
        "state.kv_entries",
        Gauge,
        "datacenter",
        "Keys in the KV store.",
    ),
    (
        "state.max_bytes",
        Gauge,
        "",
        "On the leader: the state's memory budget, or 0 without one.",
    ),
    (
        "state.near_limit",
        Gauge,
        "",
        "On the leader: 1 while the state takes 70 % of its budget or more.",
    ),
    ("state.nodes", Gauge, "datacenter", "Nodes in the catalog."),
    (
        "state.service_instances",
        Gauge,
        "datacenter",
        "Service instances in the catalog.",
    ),
    (
        "state.services",
        Gauge,
        "datacenter",
        "Distinct service names in the catalog.",
    ),
    (
        "state.sessions",
        Gauge,
        "datacenter",
        "Sessions in the state store.",
    ),
    (
        "txn.apply",
        Summary,
        "",
        "Time the leader took to commit a transaction.",
    ),
    (
        "txn.read",
        Summary,
        "",
        "Time to serve a read-only transaction received by this agent.",
    ),
    (
        "version",
        Gauge,
        "version pre_release muster",
        "Always 1. The labels carry the Consul API version and the Muster release.",
    ),
    (
        "views.subscriptions",
        Gauge,
        "",
        "Client agents that this server streams changes to.",
    ),
    (
        "work.bytes_encoded",
        Counter,
        "",
        "Bytes of JSON encoded for list responses.",
    ),
    (
        "work.rows_visited",
        Counter,
        "",
        "Objects scanned for list queries and subscriptions.",
    ),
];

pub(super) fn help_of(name: &str) -> Option<&'static str> {
    METRICS
        .binary_search_by_key(&name, |(name, ..)| *name)
        .ok()
        .map(|at| METRICS[at].3)
}

/// The Prometheus names of all metrics, with the default prefix.
pub fn metric_names() -> impl Iterator<Item = (String, MetricKind)> {
    METRICS.iter().map(|(name, kind, ..)| {
        (
            Names {
                prefix: "consul",
                hostname: None,
            }
            .of_prometheus(name),
            *kind,
        )
    })
}

/// All metrics as a table in Markdown.
pub fn metric_reference() -> String {
    let mut table = "| metric | kind | labels | description |\n|---|---|---|---|\n".to_owned();
    for (name, kind, labels, help) in METRICS {
        let labels: Vec<String> = labels
            .split_whitespace()
            .map(|label| format!("`{label}`"))
            .collect();
        _ = writeln!(
            table,
            "| `{name}` | {} | {} | {help} |",
            kind.as_str(),
            labels.join(", ")
        );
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
        assert_eq!(
            metric_names()
                .map(|(name, _)| name)
                .collect::<BTreeSet<_>>()
                .len(),
            METRICS.len()
        );
    }
}
