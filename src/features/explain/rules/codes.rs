//! The codes of all findings but incidents, and their tables in `docs/reference/findings.md`.

use muster_model::IncidentKind;

pub(super) struct FindingCode {
    pub(super) code: &'static str,
    /// Its severity in `doctor`, for the tables that show one.
    severity: &'static str,
    about: &'static str,
}

const fn detail(code: &'static str, about: &'static str) -> FindingCode {
    FindingCode {
        code,
        severity: "",
        about,
    }
}

const fn warning(code: &'static str, about: &'static str) -> FindingCode {
    FindingCode {
        severity: "warning",
        ..detail(code, about)
    }
}

const fn critical(code: &'static str, about: &'static str) -> FindingCode {
    FindingCode {
        severity: "critical",
        ..detail(code, about)
    }
}

const fn either(code: &'static str, about: &'static str) -> FindingCode {
    FindingCode {
        severity: "warning or critical",
        ..detail(code, about)
    }
}

/// The findings that users feel now, the worst first. This order ranks the findings of a diagnosis.
pub(super) const OUTAGES: &[FindingCode] = &[
    critical("no-servers", "no server is known, or none responds"),
    critical(
        "not-bootstrapped",
        "there is no leader, because the servers have not formed a cluster",
    ),
    critical(
        "no-quorum",
        "there is no leader, because too few voters are up",
    ),
    critical(
        "election",
        "there is no leader, and an election is in progress",
    ),
    critical(
        "writes-stalled",
        "there is a leader, but no quorum that can store a write",
    ),
    critical(
        "split-cluster",
        "the servers have formed two clusters, or this agent's `retry_join` leads to another",
    ),
    warning("service-down", "no instance of a service is served"),
    warning(
        "dns-failing",
        "a real query to an agent's DNS port fails over UDP",
    ),
    warning(
        "datacenter-unreachable",
        "a server cannot send requests to another datacenter",
    ),
    warning(
        "rpc-unreachable",
        "a client agent reaches no server's RPC port",
    ),
    warning(
        "large-packets-dropped",
        "small RPCs reach a server, and a large one does not",
    ),
    warning(
        "limit-reached",
        "a [limit](limits.md#connections-and-members) has caused refusals",
    ),
    warning(
        "recursors-failing",
        "a real query for a name outside the domain fails",
    ),
    warning(
        "dns-tcp-failing",
        "a real query to an agent's DNS port fails over TCP",
    ),
    warning(
        "crash-loop",
        "an agent has repeatedly ended without a graceful shutdown",
    ),
    warning("leader-flapping", "elections repeat"),
    warning("node-flapping", "one node fails repeatedly"),
    warning("node-dead", "a node has failed"),
];

/// The other problems that `doctor` reports.
const RISKS: &[FindingCode] = &[
    critical(
        "election-deadlock",
        "no election can succeed. It names the cause, a way out, and what that loses",
    ),
    either(
        "no-tolerance",
        "there are fewer than 3 voters. Critical with 3 or more, if one more failure loses the quorum",
    ),
    warning("server-unreachable", "a server does not answer"),
    warning("server-leaderless", "a server knows no leader"),
    warning(
        "server-too-old",
        "a server is not added, because its release cannot read the cluster's format",
    ),
    warning(
        "server-replaced",
        "a server is back with a new ID, and Raft still lists the old one",
    ),
    warning("server-lagging", "a server is behind the leader"),
    warning(
        "link-down",
        "a server is reachable from some agents, but not from another",
    ),
    warning("slow-link", "a round trip between servers is slow"),
    warning(
        "lossy-link",
        "a TCP connection to a member times out, and another does not",
    ),
    warning(
        "gossip-udp-blocked",
        "a live member does not answer a gossip query, but its gossip address accepts TCP",
    ),
    warning(
        "agent-unreachable",
        "a live member answers neither a gossip query nor TCP",
    ),
    warning(
        "gossip-undecrypted",
        "an agent repeatedly receives gossip that it cannot decrypt",
    ),
    warning(
        "wan-join-failing",
        "`retry_join_wan` reaches no other datacenter",
    ),
    warning(
        "acl-replication-failing",
        "the last replication of ACLs has failed",
    ),
    warning("slow-disk", "a server's `fsync` is slow"),
    warning(
        "no-space",
        "a server has no space left for its log. If it leads, the code is `writes-stalled`",
    ),
    either("disk-full", "a disk has little space left"),
    warning(
        "disk-unwritable",
        "an agent cannot create a file in `data_dir`",
    ),
    warning(
        "disk-hung",
        "an agent's test of its `data_dir` does not return",
    ),
    warning(
        "self-test-timeout",
        "an agent's test of itself has not finished",
    ),
    either(
        "state-budget",
        "the state nears its [memory budget](../operate/production.md#memory)",
    ),
    warning(
        "limit-near",
        "most of a [limit](limits.md#connections-and-members) is used",
    ),
    warning("reload-failed", "an agent's last reload has failed"),
    warning(
        "audit-dropping",
        "an agent's [audit log](../secure/audit.md) has dropped lines",
    ),
    warning(
        "backup-failing",
        "a server cannot write its [backup](../operate/backup.md#continuous-backup)",
    ),
    warning("backup-unshipped", "a server cannot ship its backup"),
    warning("backup-late", "a server's backup is behind"),
    warning("backup-gap", "a server's backup has a recent gap"),
    warning(
        "backup-damaged",
        "a server has found a [damaged file](../operate/backup.md#verify) in its backup",
    ),
    warning(
        "backup-shortened",
        "`backup.retain_bytes` has shortened the backup's window",
    ),
    critical(
        "backup-dir-url",
        "`backup.dir` is a URL, so there is no backup",
    ),
    either(
        "certificate-expiry",
        "a certificate or CA expires soon; one of the built-in CA only if its renewal is overdue",
    ),
    warning(
        "root-exposed",
        "a revoked server has the [CA's](../secure/secure-cluster.md) key",
    ),
    warning("absent-server", "a server is gone, but not revoked"),
    warning("rotation-pending", "a rotation of the CA waits for members"),
    warning("clock-skew", "an agent's clock differs from the others"),
    warning("mixed-releases", "agents differ in their release"),
    warning(
        "unsupported-release",
        "an agent or another datacenter is older than the previous release",
    ),
    warning(
        "mixed-timers",
        "agents differ in `raft_multiplier` or the timers of `gossip_lan`",
    ),
    warning("mixed-acls", "agents differ in their ACL policy"),
    warning(
        "open-api",
        "the HTTP API listens beyond loopback without ACLs",
    ),
    warning(
        "plaintext-http",
        "the HTTP API listens beyond loopback without TLS",
    ),
    warning("open-rpc", "RPC listens beyond loopback without mTLS"),
    warning(
        "open-gossip",
        "gossip listens beyond loopback without a key",
    ),
    critical("open-scripts", "an open API can run programs"),
    warning("agent-token", "an agent's own token is unknown or expired"),
    warning("dns-token", "an agent's DNS token is unknown or expired"),
    warning("sync-denied", "ACLs deny an agent's write to the catalog"),
    warning(
        "sync-rejected",
        "the servers reject an agent's write to the catalog",
    ),
    warning(
        "sync-failing",
        "an agent's write to the catalog fails for another reason",
    ),
    warning(
        "not-at-agent",
        "the catalog has an instance that its agent lacks",
    ),
    warning(
        "only-at-agent",
        "an agent has an instance that the catalog lacks",
    ),
    warning(
        "differs-from-agent",
        "the catalog and the agent differ in an instance's address, port, tags or a critical check",
    ),
    warning(
        "node-not-joined",
        "the catalog has a live node that gossip does not know, or has removed one since a recent restore",
    ),
    warning(
        "duplicate-instance",
        "one address and port is registered more than once",
    ),
    warning(
        "instance-churning",
        "an instance was another in each of several reads",
    ),
    warning(
        "sync-down",
        "no [Kubernetes sync](../operate/kubernetes.md) keeps a node's instances up to date. It needs `key:read` on the sync's lock",
    ),
    warning("no-check", "an instance has no check"),
];

const NOTES: &[FindingCode] = &[
    detail("backup-age", "the age of the last good backup"),
    detail("no-backup", "there is no backup"),
    detail(
        "recent-start",
        "in `explain node`: the agent has just started",
    ),
    detail(
        "unread-files",
        "a configuration directory has files that are not read",
    ),
    detail("restart-pending", "a reloaded change needs a restart"),
    detail(
        "upgrade-pending",
        "an upgrade is not [finalized](../operate/upgrading.md#finalize)",
    ),
    detail("restored", "a snapshot was restored recently"),
    detail(
        "service-degraded",
        "some instances of a service are not served",
    ),
    detail(
        "sync-pending",
        "an agent has not yet written a change to the catalog",
    ),
    detail(
        "limited-token",
        "the token of the request hides evidence, or cannot take the lock",
    ),
    detail("weak-check", "an instance has only a TTL or a port check"),
    detail(
        "port-closed",
        "an instance refuses a connection. It is a warning if an HTTP, TCP or gRPC check passes",
    ),
    detail(
        "port-unreachable",
        "the connection to an instance times out, as behind a firewall",
    ),
    detail(
        "port-open",
        "an instance accepts connections, while its check fails at another address",
    ),
    detail(
        "untested-address",
        "an instance was not probed: its address is no member's, and no check's output names it",
    ),
    detail(
        "external-check",
        "no agent runs this check of an external node. It is critical if it hides the instance",
    ),
    detail(
        "log-warnings",
        "an agent has recently logged errors or repeated warnings. It needs `agent:read`",
    ),
    detail("no-self-tests", "there are too many agents for self-tests"),
];

/// What `explain` says about one service, name, node or lock.
const OF_EXPLAIN: &[FindingCode] = &[
    detail(
        "not-registered",
        "the catalog has no instance of the service",
    ),
    detail(
        "instance-removed",
        "an instance of the service was removed recently",
    ),
    detail("check-failing", "a check is critical"),
    detail("check-warning", "a check warns"),
    detail("check-pending", "a check has no result yet"),
    detail("check-flapping", "a check changes its status repeatedly"),
    detail("ttl-expired", "a TTL check has missed its heartbeat"),
    detail(
        "node-maintenance",
        "the node's maintenance mode hides the instance",
    ),
    detail("service-maintenance", "the instance is in maintenance mode"),
    detail("no-such-tag", "no instance has the tag"),
    detail("other-tags", "some instances lack the tag"),
    detail(
        "tag-granted",
        "the instance has a tag because its tag check passes",
    ),
    detail(
        "tag-withheld",
        "the instance lacks a tag because its tag check does not pass",
    ),
    detail(
        "lock-holder",
        "a prepared query returns the instance because its node holds the lock",
    ),
    detail(
        "not-holder",
        "a prepared query leaves instances out because their nodes do not hold the lock",
    ),
    detail(
        "no-holder",
        "the lock that a prepared query follows has no holder",
    ),
    detail(
        "holder-not-served",
        "the holder's node has no healthy instance that the prepared query selects",
    ),
    detail(
        "preferred",
        "DNS leaves out the instances outside this agent's zone or host",
    ),
    detail(
        "zone-spillover",
        "DNS returns all instances although it prefers a zone",
    ),
    detail(
        "bad-address",
        "the instance's address is neither an IP address nor a host name",
    ),
    detail(
        "loopback-address",
        "the address is loopback, so other hosts cannot use it",
    ),
    detail(
        "dns-omits",
        "an SRV answer has no room for all instances in a small datagram",
    ),
    detail("no-port", "no port is registered"),
    detail(
        "default-id",
        "an instance without an ID of its own has changed since it was first registered",
    ),
    detail(
        "dotted-name",
        "DNS takes a part of the service's name for a tag",
    ),
    detail("resolves", "the DNS name gets an answer"),
    detail("recursed", "the DNS name goes to the recursors"),
    detail("dns-disabled", "the agent has no DNS port"),
    detail("outside-domain", "the DNS name has another domain"),
    detail("bad-name", "the DNS name has a wrong form"),
    detail(
        "unknown-datacenter",
        "the DNS name has an unknown datacenter",
    ),
    detail(
        "too-stale",
        "there is no leader, and `dns_config` forbids a stale answer",
    ),
    detail(
        "failover",
        "a prepared query resolves to instances in another datacenter",
    ),
    detail("bad-query", "a prepared query fails"),
    detail("no-match", "a prepared query finds no instance"),
    detail("dns-no-address", "DNS cannot express the addresses"),
    detail(
        "dns-alias",
        "there are no recursors to resolve an instance's host name",
    ),
    detail("not-in-catalog", "a live member is not in the catalog"),
    detail("node-left", "the node has left"),
    detail("lock-held", "a session holds the lock"),
    detail("lock-delay", "the lock-delay is running"),
    detail("lock-lost", "a session ended while it held the lock"),
    detail(
        "endless-session",
        "the holder's session has neither a TTL nor a check",
    ),
    detail("no-journal", "the timeline needs a finalized upgrade"),
    detail("journal-full", "the timeline has dropped older events"),
    detail("no-evidence", "no server has answered"),
];

pub(super) fn is_listed(code: &str) -> bool {
    let mut all = [OUTAGES, RISKS, NOTES, OF_EXPLAIN].into_iter().flatten();
    all.any(|it| it.code == code)
}

/// Markdown tables of the outages, the risks, the notes, the codes of `explain`, and the incidents.
pub fn code_reference() -> [String; 5] {
    let problems = |codes: &[FindingCode]| {
        let rows = codes
            .iter()
            .map(|it| format!("| `{}` | {} | {} |\n", it.code, it.severity, it.about));
        table("| code | severity | meaning |\n|---|---|---|\n", rows)
    };
    let details = |codes: &[FindingCode]| {
        let rows = codes
            .iter()
            .map(|it| format!("| `{}` | {} |\n", it.code, it.about));
        table("| code | meaning |\n|---|---|\n", rows)
    };
    let incidents = IncidentKind::ALL
        .iter()
        .map(|it| format!("| `{}` | {} | {} |\n", it.code(), it.summary(), remedy(*it)));

    [
        problems(OUTAGES),
        problems(RISKS),
        details(NOTES),
        details(OF_EXPLAIN),
        table(
            "| code | the agent | what to do |\n|---|---|---|\n",
            incidents,
        ),
    ]
}

fn table(head: &str, rows: impl Iterator<Item = String>) -> String {
    head.to_owned() + &rows.collect::<String>()
}

/// [`IncidentKind::advice`] in a few words, with a link to the procedure.
const fn remedy(kind: IncidentKind) -> &'static str {
    match kind {
        IncidentKind::CorruptFrame => "check the network between the two agents",
        IncidentKind::CorruptEntry => "check the memory of the server and its leader",
        IncidentKind::LogReverted => {
            "[wait until it has caught up](../operate/recovery.md#a-log-that-went-back)"
        }
        IncidentKind::ElectionBlocked => {
            "[bring back the server that has them, or recover](../operate/recovery.md#a-log-that-went-back)"
        }
        IncidentKind::LogContradicted => {
            "[save them, and replace the server](../operate/recovery.md#writes-that-the-leader-lacks)"
        }
        IncidentKind::LogDamaged
        | IncidentKind::SnapshotDamaged
        | IncidentKind::LogRepaired
        | IncidentKind::SnapshotRepaired => {
            "[check the disk](../internals/integrity.md#damaged-files)"
        }
        IncidentKind::StateDiverged | IncidentKind::StateRepaired => {
            "[check its memory](../internals/integrity.md#state-hashes), and keep `raft/evidence`"
        }
        IncidentKind::StateMismatch => {
            "[decide which is right](../operate/recovery.md#states-differ)"
        }
        IncidentKind::GossipBlocked => {
            "[open the gossip port](failures.md#blocked-gossip), and compare the gossip keys"
        }
        IncidentKind::DatacenterRefused => {
            "[remove the old servers](../operate/federation.md#remove-a-datacenter)"
        }
        IncidentKind::RecoveryRefused | IncidentKind::RecoveryIncomplete => {
            "see [If the majority is not lost](../operate/recovery.md#if-the-majority-is-not-lost)"
        }
        IncidentKind::RivalHistory => {
            "[keep one side, and salvage the other](../operate/recovery.md#independent-recoveries)"
        }
        IncidentKind::DataReplaced => {
            "[salvage and delete them](../operate/recovery.md#what-a-recovery-replaces)"
        }
        IncidentKind::ReplacementBlocked => "free space on its disk",
        IncidentKind::AddressLost => "give the address back, or restart the agent",
        IncidentKind::ForeignCluster
        | IncidentKind::ClusterChanged
        | IncidentKind::BootstrapSkipped
        | IncidentKind::CloneRefused
        | IncidentKind::MissedRecovery => {
            "see [Clusters stay apart](../operate/servers.md#clusters-stay-apart)"
        }
    }
}
