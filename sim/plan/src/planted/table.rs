//! The planted faults. Search `src/` for a name to see where it acts; those of disks, clocks and clients act in `sim/`.

use super::{Planted, planted};
use crate::Feature::{HiddenPauses, ReadLease};
use crate::fault_kind::FaultKind::{
    Clock, Clog, Comeback, Delay, DiskErrors, DiskFull, Freeze, InterruptedChange, LostFollowers,
    Partition, PowerLoss, ProcessCrash, Protocol, Rename, Reset, Stop, Transfer,
};
use crate::{FaultKind, Logs, ScenarioOverrides};

/// Each with its name, its scenario, the invariants that must detect it, and the seed limit.
pub const ALL: &[Planted] = &[
    planted("unproven-reads", "chaos", &["K2-real-time-order", "K1-linearizable"], 100)
        .about("default reads skip the leadership check, so a deposed leader serves stale reads"),
    planted("unrevoked-proof", "chaos", &["K2-real-time-order", "K1-linearizable"], 0)
        .under(ReadLease)
        .only(&[Transfer])
        .about("a leader that transferred leadership or voted for another keeps serving default reads on its old lease"),
    planted("unfenced-sole-voter", "sole-voter", &["K2-real-time-order"], 20)
        .under(ReadLease)
        .about("a restarted server skips its vote delay if it is alone in a configuration that is not committed"),
    planted("early-follower-read", "chaos", &["K2-real-time-order", "K1-linearizable"], 100)
        .with_features()
        .about("a follower answers before it has applied the read index"),
    planted("unconfirmed-view", "everything", &["Q1-answer-by-the-model"], 100)
        .about("a client agent answers from its view without waiting for the update that the server has announced"),
    planted("view-shared-by-all-tokens", "everything", &["Q1-answer-by-the-model"], 100)
        .about("tokens share a view although they may read different services or keys"),
    planted("shared-read-index", "chaos", &["K2-real-time-order", "K1-linearizable", "K8-fresh-proof"], 100)
        .with_features()
        .about("a follower uses a read index for reads that arrived after it was requested"),
    planted("leader-behind-follower", "core", &["K2-real-time-order"], 200)
        .with_features()
        .about("a leader answers without an entry that a follower has already applied and shown"),
    planted("leased-proof", "chaos", &["K8-fresh-proof"], 50)
        .about("a consistent read relies on the lease, instead of a round trip of its own"),
    planted("lying-fsync", "chaos", &["R6-durable-quorum"], 30)
        .about("`fsync` returns without persisting, so a power loss erases a server's state and identity"),
    planted(
        "leader-restore",
        "chaos",
        &["R3-log-matching", "R9-acknowledged-is-committed", "R5-state-machine-safety", "K2-real-time-order", "K1-linearizable"],
        300,
    )
    .only(&[PowerLoss])
    .about("a restarted leader that lost its log's tail continues in its old term and overwrites committed indexes"),
    planted("no-vote-fence", "core", &["K2-real-time-order"], 200)
        .under(ReadLease)
        .only(&[LostFollowers])
        .with_features()
        .about("a restarted server votes at once, while a partitioned leader still serves reads on the lease that it granted"),
    planted("own-lease", "core", &["K2-real-time-order"], 400)
        .under(ReadLease)
        .only(&[Partition, Transfer])
        .with_features()
        .about("a leader derives its lease from its own raft_multiplier instead of what its followers granted"),
    planted("monotonic-lease", "chaos-suspend", &["K2-real-time-order", "K1-linearizable", "Q1-answer-by-the-model"], 100)
        .under(ReadLease)
        .with_features()
        .about("leases use a clock that stops during suspend, so a resumed leader serves stale reads"),
    planted("hasty-deaths", "chaos", &["Q10-members-in-catalog"], 100)
        .only(&[Comeback])
        .about("a new leader trusts its own gossip view at once, so one that was partitioned marks every node as failed"),
    planted("lying-agents", "catalog", &["C1-critical-leaves", "C3-catalog-is-union", "C4-registration-kept"], 60)
        .only(&[PowerLoss])
        .about("`fsync` on client agents returns without persisting, so a power loss erases their registrations and identity"),
    planted("unproven-feeds", "changes", &["S1-archive-is-its-index", "K1-linearizable", "K6-one-state", "W3-read-anew"], 60)
        .by_switch("unproven-reads")
        .about("default reads skip the leadership check, so a deposed leader serves stale rereads and snapshots"),
    planted("half-made-change", "turnover", &["J4-everyone-comes-back"], 50)
        .only(&[InterruptedChange])
        .about("joint consensus is never left after its leader dies, so the old voters count forever"),
    planted("votes-of-the-replaced", "second-death", &["R13-one-may-die"], 20)
        .about("a failed server keeps its vote for a minute although it has been replaced"),
    planted("no-deaths", "everything", &["Q10-members-in-catalog"], 60)
        .about("the leader never marks a member as failed, so a dead host keeps its sessions and locks"),
    planted("stalled-leader-stays", "locks", &["R19-quorum-makes-progress"], 0)
        .about("a leader whose disk holds up every commit does not transfer leadership"),
    planted("lasting-dns-outage", "everything", &["Q1-answer-by-the-model"], 0)
        .about("after one timeout, a client agent serves a cached DNS answer although its servers are back"),
    planted("unapplied-is-current", "everything", &["Q1-answer-by-the-model"], 0)
        .about("a restarted server serves stale reads as current before it has applied the entries that it has received"),
    planted("content-in-minority", "networks", &["N1-available"], 0)
        .about("a follower whose leader has lost its quorum keeps its client agents until that leader steps down"),
    planted("back-from-detour", "catalog", &["C7-index-rises"], 0)
        .about("a server answers a blocking query from its own older state after another server has answered for it"),
    planted("undrained-transfer", "networks", &["N1-available"], 0)
        .about("a leader that shuts down transfers leadership while a large entry is in transit, and that write fails"),
    planted("unhedged-enrollment", "everything", &["Q1-answer-by-the-model"], 0)
        .about("an agent with an expired certificate waits for a server that lost power during its renewal"),
    planted("single-first-raise", "chaos", &["E3-new-cluster-is-current"], 200)
        .about("the first leader does not retry raising the format level before it registers the servers"),
    planted("early-founders", "founding", &["J1-one-cluster"], 20)
        .about("bootstrap does not wait for the expected servers, so both sides of a partition form a cluster"),
    planted("filter-before-hiding", "tokens", &["T6-hidden-rows-change-nothing"], 10)
        .about("a filter runs before ACLs hide rows, so service names leak the contents of hidden instances"),
    planted("unconfirmed-tokens", "tokens", &["T2-revoked-tokens-end"], 30)
        .about("a server resolves tokens from its own state however stale, so a partitioned one accepts revoked tokens"),
    planted("own-acl-file-only", "tokens", &["T9-cluster-owns-acl-mode", "T3-closed-stays-closed"], 5)
        .about("an agent ignores the cluster's ACL mode, so one without an `acl` block allows everything"),
    planted("missing-key-loosens", "tokens", &["T9-cluster-owns-acl-mode"], 5)
        .about("a server's missing key counts as a vote to loosen the cluster's ACL mode"),
    planted("acl-mode-forgotten", "tokens", &["T9-cluster-owns-acl-mode"], 5)
        .about("an agent does not store the cluster's ACL mode, so it is open after a restart without servers"),
    planted("free-names", "replaced", &["J3-living-keep-their-names"], 20)
        .about("a failed member's name is free at once, so another node can take it during a partition"),
    planted("entries-only", "full-disk", &["F1-writes-come-back"], 10)
        .about("snapshots are triggered by entry count alone, so a few hundred large values fill a small disk for good"),
    planted("any-length", "cut-log", &["F2-cut-log-is-refused"], 10)
        .about("log segments may have any length, so truncation passes for a torn write"),
    planted("replaced-log", "replaced-log", &["F3-starts-again"], 200)
        .about("entries that a power loss restores below a newer snapshot count as corruption, so the server never starts again"),
    planted("wall-clock-lease", "chaos", &["K2-real-time-order"], 500)
        .under(ReadLease)
        .only(&[Clock, Protocol])
        .about("leases use the wall clock, so a backward step extends a deposed leader's lease"),
    planted("lease-from-later-append", "core", &["K2-real-time-order"], 200)
        .under(ReadLease)
        .only(&[LostFollowers])
        .with_features()
        .about("the reply to an append renews the lease from the send time of the newest one in flight"),
    planted("counted-after-gap", "chaos", &["R6-durable-quorum", "R9-acknowledged-is-committed", "R18-no-false-alarm"], 100)
        .about("an append that has overtaken its predecessor counts as acknowledged, although the follower has rejected it"),
    planted("unsynced-vote", "chaos", &["F6-vote-is-durable"], 20).about("a vote is granted before it is synced"),
    planted("vote-in-two-writes", "chaos", &["F6-vote-is-durable"], 20).about("the term is written first and the candidate afterwards"),
    planted("snapshot-without-lock-delays", "locks", &["R11-snapshot-is-the-log"], 50)
        .with_overrides(ScenarioOverrides { logs: Logs::Short, ..ScenarioOverrides::only(&[ProcessCrash]) })
        .about("snapshots leave lock-delays out"),
    planted("unordered-apply", "changes", &["R5-state-machine-safety"], 20)
        .about("servers apply a deletion of many keys in different orders, as a hash map would have it"),
    planted("early-acknowledgement", "chaos", &["R9-acknowledged-is-committed", "K2-real-time-order"], 20)
        .about("a write is acknowledged before a quorum has it"),
    planted("ignored-sync-error", "chaos", &["F7-failed-sync-stops"], 20)
        .only(&[DiskErrors])
        .about("a failed `fsync` of the log counts as a success"),
    planted("trusted-page-cache", "chaos", &["R6-durable-quorum"], 100)
        .only(&[DiskErrors])
        .about("startup treats records as durable that a failed `fsync` left in the page cache"),
    planted("damage-as-tail", "core", &["R8-monotonic", "R18-no-false-alarm", "H1-acknowledged-is-kept"], 20)
        .only(&[FaultKind::Rot, PowerLoss])
        .about("a bad checksum in the middle of the log is treated as a torn tail"),
    planted("unsynced-rename", "chaos", &["R12-liveness", "R9-acknowledged-is-committed", "R8-monotonic"], 50)
        .only(&[PowerLoss])
        .about("the directory is not synced after a new log segment is renamed"),
    planted("no-lock-delay", "locks", &["Q7-state-by-the-model"], 20).about("a lock is granted during its lock-delay"),
    planted("forgotten-lock-delay", "locks", &["Q11-timers"], 100)
        .only(&[ProcessCrash, Transfer])
        .about("a new leader ends the lock-delays that it finds"),
    planted("unarmed-ttls", "locks", &["Q11-timers"], 20).about("a new leader starts no timers for the sessions that it finds"),
    planted("early-ttl", "locks", &["Q11-timers"], 20).about("a session expires after nine tenths of its lifetime"),
    planted("expiry-gives-up", "locks", &["Q11-timers"], 100)
        .with_overrides(ScenarioOverrides { servers: Some(1), ..ScenarioOverrides::only(&[DiskFull]) })
        .about("the leader stops expiring a session after six failed attempts"),
    planted("lock-outlives-session", "locks", &["L12-holder-exists"], 20).about("a session ends, and its keys stay locked"),
    planted("lost-wake-up", "catalog", &["Q4-wakes-on-change"], 100)
        .about("a blocking query does not recheck between its read and its wait"),
    planted("index-newer-than-body", "chaos", &["Q2-answer-at-its-index", "Q1-answer-by-the-model"], 20)
        .about("a woken blocking query returns the old rows with the new index"),
    planted("silent-restore", "changes", &["B8-restore-wakes"], 50).only(&[Clock]).about("a restore wakes no blocking query"),
    planted("ignored-second-death", "rumors", &["G6-no-resurrection"], 10)
        .about("a dead message about a member that is already dead is ignored, even at a higher incarnation"),
    planted("untold-return", "rumors", &["G7-membership-converges"], 300).about("the return of a dead member is not gossiped"),
    planted("no-local-health", "rumors", &["G2-slow-member-doubts-itself"], 10)
        .about("a slow member does not extend its timeouts (Lifeguard's local health is off)"),
    planted("missed-return", "rumors", &["G4-living-stay-alive"], 10)
        .about("a suspicion of a dead member raises the incarnation of its death"),
    planted("trusted-suspect", "rumors", &["G4-living-stay-alive"], 10)
        .about("a member is declared dead on the report of one that is itself suspected"),
    planted("forgotten-event-clock", "events", &["G11-events-once"], 10).about("a restarted agent does not restore its Lamport clock"),
    planted("deregister-by-id", "catalog", &["C8-own-rows"], 20).about("an instance is deregistered by its ID alone, on every node"),
    planted("rename-keeps-row", "turnover", &["C10-one-name"], 20).only(&[Rename]).about("a node that is renamed keeps its old row"),
    planted("unbounded-stale-dns", "catalog", &["D3-max-stale"], 100)
        .only(&[Partition, Protocol])
        .about("DNS ignores max_stale"),
    planted("repeated-writes", "chaos", &["K6-at-most-once"], 100).only(&[Reset, Clog]).about("a write whose response was lost is retried"),
    planted("spinning-hold", "chaos", &["M1-no-panic"], 10).about("a request that waits for a leader retries without a delay"),
    planted("endless-admission", "chaos", &["N4-deadline"], 100)
        .with_features()
        .about("a write waits for its turn without a deadline, also at a leader that has lost its quorum"),
    planted("unordered-agent-writes", "catalog", &["C2-living-stays", "C1-critical-leaves", "C11-no-ghost"], 0)
        .only(&[Clog, Freeze])
        .about("a write that its agent abandoned is applied after a newer one"),
    planted("taken-name", "replaced", &["J3-living-keep-their-names"], 100)
        .about("an agent that gossip rejected takes a member's name in the catalog"),
    planted("unsynced-keyring", "new-keys", &["E1-runbook-finishes", "G7-membership-converges"], 100)
        .about("the keyring's directory is not synced"),
    planted("early-bridge-removal", "migrate", &["V1-instances-stay"], 20)
        .about("a moving host's services are kept only until its old agent is gone"),
    planted("switch-without-fence", "migrate", &["V4-fence-loses-nothing", "K1-linearizable"], 20)
        .about("the old cluster accepts writes after its snapshot"),
    planted("undrained-fence", "migrate", &["V4-fence-loses-nothing", "K1-linearizable"], 20)
        .about("the snapshot does not wait for writes that were authorized before the write block"),
    planted("visible-fence", "migrate", &["V6-acls-are-original"], 20)
        .about("reads of ACLs show the write block, so a client can write it back for good"),
    planted("takeover-asks-given-servers", "migrate", &["V7-takeover-needs-evidence"], 20)
        .about("a takeover probes only the addresses that the migration was started with"),
    planted("forwarding-during-switch", "migrate", &["K1-linearizable", "K2-real-time-order", "K4-cas-honesty"], 200)
        .about("writes are forwarded while the snapshot is staged"),
    planted("backup-without-agent-tokens", "first-year", &["F15-backup-recovers"], 100)
        .about("a backup's log omits the tokens of enrolled nodes with the CA's secrets"),
    planted("backup-at-last-change", "migrations", &["F15-backup-recovers"], 0)
        .about("a follower's backup counts as up to date while it lacks commands that change no data"),
    planted("reusable-join-token", "secure", &["I2-single-use", "I8-identities-by-the-model"], 20)
        .with_features()
        .about("a join token is not marked as used"),
    planted("unsaved-enrollment", "secure", &["I2-single-use"], 100)
        .with_features()
        .about("the first server records the use of a join token only in memory"),
    planted("secrets-for-the-revoked", "first-year", &["I7-revoked-learns-nothing"], 20)
        .about("a server issues a certificate to the key of a revoked node"),
    planted("irreplaceable-agent-token", "first-year", &["I6-returns-unaided"], 20)
        .about("a renewal resends an agent token that was deleted"),
    planted("server-keeps-gossip-key", "first-year", &["I6-returns-unaided"], 20)
        .about("a server that has missed a rotation does not take over the new gossip key"),
    planted("rotation-readmits", "first-year", &["I8-identities-by-the-model"], 50)
        .about("the end of a CA rotation forgets which names are revoked"),
    planted("archived-agent-tokens", "changes", &["I9-agent-tokens-follow"], 0)
        .about("a restore brings back the agent tokens of the snapshot file, and drops newer ones"),
    planted("finalize-without-the-failed", "rolling-upgrade", &["E4-finalize-waits"], 0)
        .about("a failed server of the previous release does not hold up finalizing"),
    planted("container-without-check", "containers", &["D1-what-runs"], 300)
        .about("a container's service that reappears without its check is not repaired"),
    planted("unnoticed-port", "containers", &["D1-what-runs"], 100)
        .about("the registrar does not compare a container's ports with the engine's list"),
    planted("no-fast-failure", "federation", &["X6-quick-answers"], 48)
        .about("every request retries a datacenter whose servers have all failed"),
    planted("no-second-server", "federation", &["X6-quick-answers"], 48)
        .about("a remote read waits for a frozen server instead of hedging to a second one"),
    planted("no-pings", "federation", &["X6-quick-answers"], 48).about("failed servers of another datacenter are not pinged"),
    planted("repeated-remote-writes", "federation", &["X2-remote-answers"], 48)
        .about("a remote write is retried on the next server when its response is lost"),
    planted("own-answer-for-another", "federation", &["X2-remote-answers"], 48)
        .about("a read for an unreachable datacenter is served from the local one"),
    planted("failover-ignores-checks", "federation", &["X3-failover-passes"], 48).about("failover ignores health checks"),
    planted("unreplicated-deletes", "federation", &["X4-acls-are-copies"], 48).about("the primary does not replicate ACL deletions"),
    planted("global-write-in-secondary", "federation", &["X4-acls-are-copies"], 48)
        .about("a secondary creates policies and global tokens locally"),
    planted("local-token-in-primary", "federation", &["X1-local-promises"], 48)
        .about("a secondary forwards writes of local tokens to the primary"),
    planted("forgotten-datacenter", "federation", &["X5-wan-converges"], 48).about("servers that gossip has reaped are never redialled"),
    planted("proxy-keeps-its-list", "proxy", &["P1-healthy-instances"], 48).about("a proxy ignores changes of its instances"),
    planted("patient-follower", "changes", &["W4-arrival"], 200).only(&[PowerLoss]).about("a follower of changes has no idle timeout"),
    planted("slow-alias-retry", "agents", &["C14-agents-by-the-model"], 0)
        .about("after an outage, an alias check waits up to two minutes before it queries its target again"),
    planted("recounted-stall", "turnover", &["R12-liveness"], 0)
        .about("gossip counts a freeze once per queued datagram, and delays a leave by the sum"),
    planted("stranded-client", "turnover", &["J4-everyone-comes-back"], 0)
        .about("a client agent whose servers have all left does not repeat retry_join"),
    planted("unsynced-snapshot-name", "chaos", &["R8-monotonic"], 0)
        .about("startup relies on a snapshot whose directory entry was never synced, and a power loss removes it"),
    planted("unchecked-gossip", "chaos", &["G9-never-in-clear"], 0)
        .about("plaintext gossip has no checksum, so a flipped bit changes a member's address"),
    planted("unsought-members", "federation", &["X1-local-promises"], 0)
        .about("servers that return at new addresses redial known client agents only at random"),
    planted("forgotten-server-answer", "catalog", &["C7-index-rises"], 0)
        .about("a client agent forgets a response that bypassed its cache, and later returns a lower index"),
    planted("any-cluster", "integrity", &["J6-clusters-stay-apart"], 10)
        .only(&[FaultKind::SecondCluster])
        .about("gossip ignores the cluster's ID, so two pools with one datacenter name merge"),
    planted("unasked-original", "integrity", &["J7-clone-takes-nothing"], 10)
        .only(&[FaultKind::Clone])
        .about("a node ID at a new address takes over, although the node still answers at its old one"),
    planted("unchecked-frames", "integrity", &["R18-no-false-alarm", "R3-log-matching", "K1-linearizable", "M1-no-panic"], 10)
        .only(&[FaultKind::StreamCorruption])
        .about("the checksum of an RPC frame's body is not verified"),
    planted("forgotten-loss", "core", &["R4-leader-completeness", "R7-commit-stays", "H1-acknowledged-is-kept", "M1-no-panic"], 0)
        .about("a server votes although its leader has told it that it lost acknowledged entries"),
    planted("unasked-recovery", "core", &["H2-quorum-outranks-file"], 100)
        .about("a server applies `peers.json` without asking whether its cluster has a leader"),
    planted("one-history", "core", &["H3-histories-stay-apart"], 100)
        .about("recoveries are told apart only by their epochs, so an abandoned one takes over the running cluster"),
    planted("one-agent-history", "replacements", &["K1-linearizable", "K2-real-time-order", "R9-acknowledged-is-committed"], 20)
        .only(&[FaultKind::AbandonedRecovery])
        .about("client agents send requests to every server of their pool, also to that of an abandoned recovery"),
    planted("ignored-address", "lost-by-gossip", &["U1-blocked-gossip"], 6)
        .about("an agent that has lost its advertised address goes on sending heartbeats"),
    planted("leader-without-gossip", "lost-by-gossip", &["U1-blocked-gossip"], 6)
        .about("a leader whose gossip port is blocked keeps leading, and delists no dead node"),
    planted("absolute-bar", "core", &["H4-majority-elects"], 200)
        .about("a server that has lost entries votes for nobody, not even for a server that has them"),
    planted("unkept-files", "core", &["H1-acknowledged-is-kept"], 100)
        .about("a server deletes its log and its snapshots when a recovery replaces them"),
    planted("unnoticed-log-failure", "core", &["H5-deadlock-has-way-out"], 0)
        .about("a server runs on after its log has failed in maintenance, so it never gets a recovery's snapshot"),
    planted("hasty-ttl", "catalog", &["C5-ttl-on-time"], 200)
        .with_features()
        .about("a TTL that ran out while its agent was frozen turns critical at once, although a heartbeat is due"),
    planted("pre-vote-beside-leader", "core", &["R14-leader-stays"], 400)
        .with_features()
        .about("a follower grants pre-votes while it hears its leader, so one cut link deposes that"),
    planted("heartbeat-as-contact", "chaos", &["Q1-answer-by-the-model"], 200)
        .with_features()
        .about("heartbeats count as contact while entries are missing, so a lagging follower reports a fresh state"),
    planted("uncounted-later-term", "core", &["H4-majority-elects", "H5-deadlock-has-way-out"], 400)
        .with_features()
        .about("a pre-vote that is refused only for a later term does not count, so the best log never campaigns"),
    planted("removed-too-soon", "core", &["R12-liveness", "H4-majority-elects", "H5-deadlock-has-way-out"], 600)
        .with_features()
        .about("a server whose own removal is uncommitted does not campaign, although only it can win"),
    planted("valid-until-reaped", "tokens", &["T5-expired-tokens-go"], 10)
        .with_features()
        .about("a token that has expired works until the leader deletes it"),
    planted("unlisted-calls", "chaos", &["K6-at-most-once", "Q5-write-by-the-log"], 300)
        .only(&[Stop, Delay])
        .with_features()
        .about("a graceful shutdown does not list the RPCs that it has started, so a write is sent again"),
    planted("counted-cancelled-frame", "chaos", &["M1-no-panic"], 300)
        .with_features()
        .about("a cancelled frame stays counted in its connection's backlog, which in the end carries nothing"),
    planted("repeated-forward", "operator", &["K6-at-most-once", "K1-linearizable"], 100)
        .with_features()
        .about("a write that was forwarded to Consul is sent again when its response is lost"),
    planted("no-scrub", "integrity", &["F12-damage-is-repaired"], 20)
        .only(&[FaultKind::Rot])
        .about("a running server never reads its files, so rot stays until it restarts"),
    planted("ignored-divergence", "integrity", &["F12-damage-is-repaired"], 10)
        .only(&[FaultKind::Divergence])
        .about("a server keeps a state that differs from the majority's"),
    planted("timeout-as-not-sent", "chaos", &["Q14-outcome-is-true", "K6-at-most-once"], 100)
        .only(&[FaultKind::SlowDisk])
        .with_features()
        .about("a write whose commit has timed out is reported as one without effect"),
    planted("hedged-operation", "everything", &["Q14-outcome-is-true"], 200)
        .with_features()
        .about("an operator's request to another datacenter is hedged like a read, and runs twice"),
    planted("plain-deletes-only", "everything", &["F17-deletes-go-on"], 200)
        .only(&[DiskFull])
        .with_features()
        .about("a full disk refuses a delete that is fenced, or in a transaction"),
    planted("dropped-backup-log", "chaos", &["F15-backup-recovers"], 100)
        .only(&[DiskFull])
        .with_features()
        .about("a log file of the backup that cannot be written is dropped"),
    planted("sync-without-rewrite", "chaos", &["R6-durable-quorum"], 50)
        .only(&[DiskFull])
        .with_features()
        .about("a sync that has failed for lack of space is repeated without the writes that it has dropped"),
    planted("free-transactions", "everything", &["Q13-state-within-budget"], 100)
        .with_features()
        .about("transactions do not count towards the state's budget"),
    planted("failures-as-successes", "catalog", &["C12-thresholds"], 20)
        .with_features()
        .about("failures count towards success_before_passing"),
    planted("claimed-repair", "integrity", &["F16-claims-are-true"], 200)
        .with_features()
        .about("the scrub reports a damaged snapshot as repaired, and writes none"),
    planted("stale-lock-holder", "everything", &["Q1-answer-by-the-model"], 40)
        .with_features()
        .about("a query that follows a lock is read stale, and names a former holder"),
    planted("free-lock-hides-nobody", "everything", &["Q1-answer-by-the-model"], 20)
        .with_features()
        .about("a query that follows a lock returns all instances while nobody holds it"),
    planted("warning-grants-tag", "agents", &["C14-agents-by-the-model"], 20)
        .about("a check grants its tag while it only warns"),
    planted("unstored-edit", "agents", &["C14-agents-by-the-model"], 20)
        .about("an edit of a service is acknowledged, and not written to the disk"),
    planted("zone-never-spills", "agents", &["C14-agents-by-the-model"], 20)
        .about("a zone with too few healthy instances keeps all of its callers"),
    planted("removal-before-lists", "kubernetes", &["Y4-mapped-rows-stay", "Y3-rows-by-the-objects"], 10)
        .about("the Kubernetes sync removes instances before it has listed the objects"),
    planted("first-page-as-list", "kubernetes", &["Y3-rows-by-the-objects", "Y4-mapped-rows-stay"], 10)
        .about("the Kubernetes sync takes the first page of a list for all of it"),
    planted("ignored-expiry", "kubernetes", &["Y3-rows-by-the-objects"], 20)
        .about("the Kubernetes sync goes on watching from a version that has expired"),
    planted("unfenced-sync", "kubernetes", &["Y3-rows-by-the-objects", "Y4-mapped-rows-stay"], 10)
        .about("a replica of the Kubernetes sync writes after it has lost the lock"),
    planted("inline-views", "crowds", &["U9-short-polls"], 20)
        .with_features()
        .about("a server evaluates long views on the task that serves their agent's connection"),
    planted("uncharged-working-memory", "crowds", &["M1-no-panic"], 20)
        .with_features()
        .about("the ledger does not count what a server keeps to update a list"),
    planted("switch-always-on", "everything", &["Q5-write-by-the-log"], 20)
        .about("a switch that is set to false is on"),
    planted("slot-without-lock-delay", "hand-over", &["L14-slot-after-lock-delay"], 10)
        .about("a semaphore's waiter takes the slot of a lost holder at once"),
    planted("restore-repeats-tokens", "everything", &["Q7-state-by-the-model"], 60)
        .about("a restore continues at the snapshot file's index, and a new cluster keeps its fencing tokens"),
    planted("lease-by-default", "chaos-suspend", &["K2-real-time-order", "K1-linearizable", "Q1-answer-by-the-model"], 100)
        .with_features()
        .under(HiddenPauses)
        .about("default reads rely on the lease, so a leader whose clocks have not noticed a pause serves stale reads"),
    planted("hopeless-hand-over", "stalled-storage", &["U8-stalled-storage"], 8)
        .about("a leader whose disk hangs hands over although too few others can store a vote"),
    planted("unheard-founder", "rebuilt-founder", &["R22-one-founding"], 4)
        .about("a server with `bootstrap_expect = 1` forms a cluster although its join addresses have not answered"),
    planted("unmarked-end", "rotten-end", &["R9-acknowledged-is-committed"], 10)
        .about("damage to the last batch of a log passes for a torn write"),
    planted("doubt-as-torn", "rotten-end", &["R9-acknowledged-is-committed"], 10)
        .about("a damaged last record whose durable mark is lost is cut off without asking the other voters"),
    planted("late-failure", "return-in-stall", &["U11-health-by-evidence"], 6)
        .about("the leader proposes a node's failure into a stalled log, where it commits after the node has returned"),
    planted("pause-as-silence", "paused-leader", &["U11-health-by-evidence"], 12)
        .about("the leader counts its own pause as time without a node's heartbeats"),
    planted("dead-in-an-outage", "death-in-outage", &["U11-health-by-evidence"], 6)
        .about("without a leader, agents serve the instances of nodes that gossip has declared dead"),
    planted("restore-revives-nodes", "changes", &["Q7-state-by-the-model"], 100)
        .about("a restore makes a node healthy that has died or left since the backup"),
    planted("status-of-two-owners", "agents", &["C14-agents-by-the-model", "M1-no-panic"], 6)
        .about("a check that is registered again starts from a status that a queued result has changed since"),
    planted("stale-after-detour", "first-year", &["K3-stale-order"], 0)
        .about("a restarted server answers stale reads from its own state before that has reached what it has relayed"),
    planted("unstored-success", "everything", &["Q15-headers-are-true"], 200)
        .only(&[DiskErrors])
        .about("a maintenance or a deregistration that could not be stored gets 200"),
];

/// Faults that older plan files may plant, but that violate no invariant.
pub const HARMLESS: &[Planted] = &[
    // It costs at most 250 ms of the 3 s that the invariant allows.
    planted("late-failure-news", "federation", &["X6-quick-answers"], 0).about(
        "an RPC to another datacenter learns of its server's failure only once it counts as slow",
    ),
    // openraft accepts the change.
    planted("removed-leader-changes", "turnover", &["M1-no-panic"], 0)
        .about("a leader that has removed itself keeps changing the membership"),
];

/// Faults that only changed a log level. Their names are accepted with a notice, and plant nothing.
pub const RETIRED: [&str; 5] = [
    "abandoned-look-is-error",
    "stop-is-error",
    "torn-state-is-error",
    "unwritten-claim-is-error",
    "unwritten-state-is-error",
];
