//! The planted faults. Search `src/` for a name to see where it acts; those of disks, clocks and clients act in `sim/`.

use super::{Planted, planted};
use crate::plan::fault_kind::FaultKind::{
    Clock, Clog, DiskErrors, DiskFull, Freeze, PowerLoss, ProcessCrash, Protocol, Rename, Reset, Transfer,
};
use crate::plan::overrides::{Logs, ScenarioOverrides};

/// All of them: name, scenario, the invariants that must notice, and within how many seeds.
pub const ALL: &[Planted] = &[
    planted("unproven-reads", "chaos", &["K2-real-time-order", "K1-linearizable"], 100)
        .about("default reads are answered without proof of leadership, so a deposed leader answers from what it has"),
    planted("unrevoked-proof", "chaos", &["K2-real-time-order", "K1-linearizable"], 0).only(&[Transfer])
        .about("a leader that has handed over or voted for another goes on answering default reads by its last proof"),
    planted("lying-fsync", "chaos", &["R6-durable-quorum"], 30)
        .about("disks answer a sync before anything is on the platter, so a power loss takes all a server was, its identity included"),
    planted("leader-restore", "chaos", &["R3-log-matching", "R9-acknowledged-is-committed", "R5-state-machine-safety", "K2-real-time-order", "K1-linearizable"], 300).only(&[PowerLoss])
        .about("a restarted leader that lost the end of its log goes on in its old term and writes other entries at committed indexes"),
    planted("no-vote-fence", "promise", &["K2-real-time-order", "K1-linearizable"], 20)
        .about("a restarted server votes at once although it promised a leader not to: that leader, cut off, answers from its lease"),
    planted("own-lease", "mixed-timers", &["K2-real-time-order", "K1-linearizable"], 60)
        .about("a leader takes its lease from its own raft_multiplier, and not from what its followers promised"),
    planted("monotonic-lease", "suspended", &["K2-real-time-order", "K1-linearizable"], 20)
        .about("leases are measured on a clock that stands still while the machine is suspended: a leader that wakes answers from before"),
    planted("hasty-deaths", "comeback", &["C2-living-stays"], 20)
        .about("a leader believes every death its pool knows of at once: one that was cut off itself hides the whole datacenter"),
    planted("lying-agents", "catalog", &["C1-critical-leaves", "C3-catalog-is-union", "C4-registration-kept"], 60).only(&[PowerLoss])
        .about("disks of client agents answer a sync before anything is on the platter, so a power loss takes what was registered, and who they are"),
    planted("unproven-feeds", "changes", &["S1-archive-is-its-index", "K1-linearizable", "K6-one-state", "W3-read-anew"], 60).by_switch("unproven-reads")
        .about("default reads are answered without proof of leadership: who reads anew or fetches an archive at a deposed leader gets an old state"),
    planted("half-made-change", "half-made-change", &["R13-one-may-die"], 20)
        .about("a change of voters whose leader died is never finished: the old voters count for ever beside the new ones"),
    planted("votes-of-the-replaced", "second-death", &["R13-one-may-die"], 20)
        .about("a failed server keeps its vote for a minute although another has come in its place"),
    planted("no-deaths", "dead-holder", &["L8-dead-node-lets-go"], 10)
        .about("a leader never believes that a member died: whatever stands on the health of a dead machine stays, its locks too"),
    planted("early-founders", "founding", &["J1-one-cluster"], 20)
        .about("a server that expects others does not wait for them: two parts of a pool that has not found together yet form a cluster each"),
    planted("filter-before-hiding", "tokens", &["T6-hidden-rows-change-nothing"], 10)
        .about("a filter runs on all rows, and hidden ones are taken out of its result: names of services tell what hidden instances hold"),
    planted("unconfirmed-tokens", "tokens", &["T2-revoked-tokens-end"], 30)
        .about("a server honours tokens by its own state, however old: one that is cut off goes on honouring those that were revoked"),
    planted("free-names", "replaced", &["J3-living-keep-their-names"], 20)
        .about("the name of a failed member is free at once: one that was only cut off comes back and finds another node in its place"),
    planted("entries-only", "full-disk", &["F1-writes-come-back"], 10)
        .about("a snapshot is due by the number of entries alone, so that a few hundred large values fill a small disk for good"),
    planted("any-length", "cut-log", &["F2-cut-log-is-refused"], 10)
        .about("segments of the log may have any length, so that one that was cut short passes for a torn one"),
    planted("replaced-log", "replaced-log", &["F3-starts-again"], 40)
        .about("entries that a power loss brought back under a newer snapshot are taken for damage, and the server never starts again"),
    planted("wall-clock-lease", "chaos", &["K2-real-time-order"], 500).only(&[Clock, Protocol])
        .about("leases are measured on the wall clock, so that a step back keeps a deposed leader's lease good"),
    planted("unsynced-vote", "chaos", &["F6-vote-is-durable"], 20)
        .about("a vote is granted before it is synced"),
    planted("vote-in-two-writes", "chaos", &["F6-vote-is-durable"], 20)
        .about("the term is written first and the candidate afterwards"),
    planted("snapshot-without-lock-delays", "locks", &["R11-snapshot-is-the-log"], 50).with_overrides(ScenarioOverrides { logs: Logs::Short, ..ScenarioOverrides::only(&[ProcessCrash]) })
        .about("snapshots leave lock-delays out"),
    planted("unordered-apply", "changes", &["R5-state-machine-safety"], 20)
        .about("servers apply a deletion of many keys in different orders, as a hash map would have it"),
    planted("early-acknowledgement", "chaos", &["R9-acknowledged-is-committed", "K2-real-time-order"], 20)
        .about("a write is acknowledged before a majority has it"),
    planted("ignored-sync-error", "chaos", &["F7-failed-sync-stops"], 20).only(&[DiskErrors])
        .about("a sync of the log that fails counts as done"),
    planted("trusted-page-cache", "chaos", &["R6-durable-quorum"], 100).only(&[DiskErrors])
        .about("a start takes records for durable that a failed sync has left in the page cache"),
    planted("damage-as-tail", "rotten-log", &["F9-damage-is-refused"], 10)
        .about("a bad checksum in the middle of the log is taken for its torn end"),
    planted("unsynced-rename", "chaos", &["R12-liveness", "R9-acknowledged-is-committed", "R8-monotonic"], 50).only(&[PowerLoss])
        .about("the folder is not synced after a new segment of the log got its name"),
    planted("no-lock-delay", "locks", &["L11-lock-delay"], 20)
        .about("a lock is given during its lock-delay"),
    planted("forgotten-lock-delay", "locks", &["L11-lock-delay"], 100).only(&[ProcessCrash, Transfer])
        .about("a new leader ends the lock-delays that it finds"),
    planted("unarmed-ttls", "locks", &["L4-not-late"], 20)
        .about("a new leader starts no timers for the sessions that it finds"),
    planted("early-ttl", "locks", &["L4-never-early"], 20)
        .about("a session expires after nine tenths of its time"),
    planted("expiry-gives-up", "locks", &["L4-not-late"], 100).with_overrides(ScenarioOverrides { servers: Some(1), ..ScenarioOverrides::only(&[DiskFull]) })
        .about("a leader gives up on ending a session after six refusals"),
    planted("lock-outlives-session", "locks", &["L12-holder-exists"], 20)
        .about("a session ends, and its keys stay locked"),
    planted("lost-wake-up", "catalog", &["C6-no-lost-wake-up"], 100)
        .about("a blocking query does not look again between its read and its wait"),
    planted("index-newer-than-body", "chaos", &["B4-one-snapshot"], 20)
        .about("a blocking query that is woken answers with the old rows under the new index"),
    planted("silent-restore", "changes", &["B8-restore-wakes"], 50).only(&[Clock])
        .about("a restore wakes no blocking query"),
    planted("ignored-second-death", "rumors", &["G6-no-resurrection"], 10)
        .about("the death of a member that counts as dead already is ignored, even at a higher incarnation"),
    planted("untold-return", "rumors", &["G7-membership-converges"], 300)
        .about("nobody gossips that a member which counted as dead is back"),
    planted("no-local-health", "rumors", &["G2-slow-member-doubts-itself"], 10)
        .about("a member that is slow itself has no more patience with the others"),
    planted("missed-return", "rumors", &["G4-living-stay-alive"], 10)
        .about("a suspicion of a member that counts as dead raises the incarnation of its death"),
    planted("trusted-suspect", "rumors", &["G4-living-stay-alive"], 10)
        .about("a member is declared dead on the word of one that is suspected itself"),
    planted("forgotten-event-clock", "events", &["G11-events-once"], 10)
        .about("a restarted agent does not read its logical clock back"),
    planted("deregister-by-id", "catalog", &["C8-own-rows"], 20)
        .about("an instance is deregistered by its ID alone, on every node"),
    planted("rename-keeps-row", "turnover", &["C10-one-name"], 20).only(&[Rename])
        .about("a node that is renamed keeps its old row"),
    planted("unbounded-stale-dns", "stale-dns", &["D3-max-stale"], 10)
        .about("DNS answers from a server's state however old it is"),
    planted("repeated-writes", "chaos", &["K6-at-most-once"], 100).only(&[Reset, Clog])
        .about("a write whose answer was lost is sent again"),
    planted("spinning-hold", "chaos", &["M1-no-panic"], 10)
        .about("a request that waits for a leader tries again without a pause"),
    planted("unordered-agent-writes", "catalog", &["C2-living-stays", "C1-critical-leaves", "C11-no-ghost"], 0).only(&[Clog, Freeze])
        .about("a write that its agent has given up is applied behind a newer one"),
    planted("taken-name", "replaced", &["J3-living-keep-their-names"], 100)
        .about("an agent that the pool has refused takes a member's name in the catalog"),
    planted("unsynced-keyring", "new-keys", &["G8-new-keys-part-nobody"], 100)
        .about("the folder of the keyring is not synced"),
    planted("container-without-check", "containers", &["D1-what-runs"], 300)
        .about("a container's service that is back without its check is left so"),
    planted("unnoticed-port", "containers", &["D1-what-runs"], 100)
        .about("the registrar does not compare a container's ports with the engine's list"),
    planted("torn-state-is-error", "catalog", &["M2-no-errors"], 50).only(&[PowerLoss])
        .about("a check's state that a power loss tore is logged as an error"),
    planted("unwritten-state-is-error", "catalog", &["M2-no-errors"], 300).only(&[DiskFull])
        .about("a check's state that a full disk refuses is logged as an error"),
    planted("no-fast-failure", "federation", &["X6-quick-answers"], 48)
        .about("each request tries a datacenter again whose servers have all failed"),
    planted("no-second-server", "federation", &["X6-quick-answers"], 48)
        .about("a read in another datacenter waits for a frozen server instead of asking a second one"),
    planted("no-pings", "federation", &["X6-quick-answers"], 48)
        .about("failed servers of another datacenter are not pinged"),
    planted("repeated-remote-writes", "federation", &["X2-remote-answers"], 48)
        .about("a write for another datacenter is sent to the next server when its answer is lost"),
    planted("own-answer-for-another", "federation", &["X2-remote-answers"], 48)
        .about("a read for a datacenter that is away is answered from the own one"),
    planted("failover-ignores-checks", "federation", &["X3-failover-passes"], 48)
        .about("failover asks for instances whatever their check says"),
    planted("unreplicated-deletes", "federation", &["X4-acls-are-copies"], 48)
        .about("the primary does not tell what was deleted"),
    planted("global-write-in-secondary", "federation", &["X4-acls-are-copies"], 48)
        .about("a secondary makes policies and global tokens itself"),
    planted("local-token-in-primary", "federation", &["X1-local-promises"], 48)
        .about("a secondary sends local tokens to the primary, too"),
    planted("forgotten-datacenter", "federation", &["X5-wan-converges"], 48)
        .about("servers that gossip has forgotten are not searched for"),
    planted("proxy-keeps-its-list", "proxy", &["P1-healthy-instances"], 48)
        .about("a proxy does not take up changes of the instances"),
    planted("patient-follower", "changes", &["W4-arrival"], 200).only(&[PowerLoss])
        .about("a follower of changes does not mind that its stream has fallen silent"),
    planted("removed-leader-changes", "turnover", &["M1-no-panic"], 0).about("a leader that has removed itself goes on to change the servers"),
    planted("recounted-stall", "turnover", &["R12-liveness"], 0).about("gossip counts a freeze again for each datagram that waited, and puts off a leave by as much"),

    planted("stop-is-error", "chaos", &["M2-no-errors"], 0).about("a server that is stopped right after its start logs an error"),
    planted("stranded-client", "turnover", &["J4-everyone-comes-back"], 0).about("a client agent whose servers have all left does not try retry_join again"),
    planted("unsynced-snapshot-name", "chaos", &["R8-monotonic"], 0).about("a start relies on a snapshot whose name a killed process had not synced, and a power loss takes it away"),
    planted("unchecked-gossip", "chaos", &["G9-never-in-clear"], 0).about("gossip in clear has no checksum, so that a flipped bit gives a member another address"),
    planted("unsought-members", "federation", &["X1-local-promises"], 0).about("servers that come back at new addresses leave it to chance when they dial the client agents that they remember"),
    planted("unwritten-claim-is-error", "chaos", &["M2-no-errors"], 0).about("a full disk is logged as an error while the first cluster is formed"),
    planted("forgotten-server-answer", "catalog", &["C7-index-rises"], 0).about("a client agent forgets what the servers answered in place of its copy, which then tells a lower index"),
    planted("abandoned-look-is-error", "catalog", &["M2-no-errors"], 0).about("an error is logged when the sender of a bootstrap request has given up"),
];

/// Faults that can be planted, as older plan files do, and break no promise: this one costs at most 250 ms of the 3 s
/// that `X6-quick-answers` allows.
pub const HARMLESS: &[Planted] = &[planted("late-failure-news", "federation", &["X6-quick-answers"], 0)
    .about("a call to another datacenter hears that its server has failed only once it counts as slow")];
