//! Threats to a cluster's integrity that an agent has detected or repaired.

use serde::{Deserialize, Serialize};

macro_rules! incident_kinds {
    ($($name:ident $code:literal: $summary:literal, $advice:expr;)*) => {
        /// What an agent has detected or repaired.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum IncidentKind {
            $(#[doc = $summary] $name,)*
        }

        impl IncidentKind {
            /// Every kind.
            pub const ALL: &[IncidentKind] = &[$(IncidentKind::$name,)*];

            /// Its name in logs, in metrics and in the findings of `doctor`.
            pub const fn code(self) -> &'static str {
                match self {
                    $(IncidentKind::$name => $code,)*
                }
            }

            /// What happened, as a phrase that follows the agent's name.
            pub const fn summary(self) -> &'static str {
                match self {
                    $(IncidentKind::$name => $summary,)*
                }
            }

            /// What the operator should do.
            pub const fn advice(self) -> &'static str {
                match self {
                    $(IncidentKind::$name => $advice,)*
                }
            }
        }
    };
}

const CHECK_DISK: &str = "Check this host's disk, and run 'muster operator raft verify'.";
const CHECK_MEMORY: &str = "Check this host's memory. After the repair, raft/evidence in its data_dir shows the difference.";

incident_kinds! {
    ForeignCluster "foreign-cluster":
        "refused an agent of another cluster",
        "If the two should be one cluster, run 'muster explain leader' on that agent. Otherwise correct its join addresses, and give each cluster its own gossip key.";
    DatacenterRefused "datacenter-refused":
        "refused a server whose datacenter name belongs to another cluster in the WAN pool",
        "If that datacenter was rebuilt, remove its old servers with 'muster force-leave -wan -prune'. Otherwise rename one of the two.";
    ClusterChanged "cluster-changed":
        "moved to another cluster",
        "If the servers were not rebuilt on purpose, correct this agent's retry_join.";
    MissedRecovery "missed-recovery":
        "kept a server that missed a recovery from leading",
        "Start the recovered servers. If they are gone for good, recover with peers.json again.";
    BootstrapSkipped "bootstrap-skipped":
        "joined an existing cluster although it has -bootstrap",
        "Remove bootstrap, or set bootstrap_expect to the number of servers.";
    CloneRefused "clone-refused":
        "refused a clone of a live node",
        "Stop the clone, and give it its own node name and a new data_dir.";
    GossipBlocked "gossip-blocked":
        "keeps nodes whose RPCs arrive although their gossip does not",
        "Open the gossip port (8301 by default) for TCP and UDP between all agents, and check that they share a gossip key.";
    CorruptFrame "corrupt-frame":
        "rejected an RPC frame or a gossip message with a wrong checksum",
        "Check the network cards and switches between the two agents.";
    CorruptEntry "corrupt-entry":
        "rejected a log entry that differs from what was proposed",
        "Check the memory of this host and of the leader.";
    LogReverted "log-reverted":
        "lost log entries that it had acknowledged",
        "It can campaign once it is caught up. Find out whether its disk was restored from a copy, or ignores fsync.";
    LogContradicted "log-contradicted":
        "holds committed writes that the leader lacks, and has stopped replicating",
        "Stop it, and save those writes with 'muster operator raft salvage'. Then start it with a new data_dir, and keep the old one. If the others have no quorum without it, recover all with raft/peers.json: that drops those writes from the cluster, and keeps a copy.";
    LogDamaged "log-damaged":
        "found damage in its write-ahead log",
        CHECK_DISK;
    LogRepaired "log-repaired":
        "repaired its write-ahead log",
        CHECK_DISK;
    SnapshotDamaged "snapshot-damaged":
        "found a damaged snapshot",
        CHECK_DISK;
    SnapshotRepaired "snapshot-repaired":
        "replaced a damaged snapshot",
        CHECK_DISK;
    StateMismatch "state-mismatch":
        "found that the servers' states differ, and does not repair that",
        "Run 'muster operator raft verify', and see docs/operate/recovery.md.";
    StateDiverged "state-diverged":
        "found that its state differs from the majority's",
        CHECK_MEMORY;
    StateRepaired "state-repaired":
        "replaced its state by that of another server",
        CHECK_MEMORY;
    RecoveryRefused "recovery-refused":
        "did not apply raft/peers.json, because its cluster has a leader",
        "No recovery is needed. To remove a server, use 'muster operator raft remove-peer'.";
    RecoveryIncomplete "recovery-incomplete":
        "found that only some servers have applied a raft/peers.json",
        "If the others have a quorum, start those that applied it with a new data_dir. Otherwise restart every voter that it lists with the same file.";
    RivalHistory "rival-history":
        "stays apart from a server that was recovered independently",
        "Choose the side to keep. Stop the other's servers, save their writes with 'muster operator raft salvage', and start them with a new data_dir.";
    ElectionBlocked "election-blocked":
        "has no leader, and votes only for a server that has the entries that it lost",
        "If a server is down or cut off, bring it back. Otherwise recover all servers with raft/peers.json: that loses the acknowledged writes that none of them has.";
    DataReplaced "data-replaced":
        "keeps the files that a recovery has replaced",
        "They may hold acknowledged writes. Save those with 'muster operator raft salvage -data-dir=DIRECTORY', then delete the directory.";
    ReplacementBlocked "replacement-blocked":
        "waits for disk space, to take the recovered state without deleting its own",
        "Free space on its disk. Or stop it, save its writes with 'muster operator raft salvage', and start it with a new data_dir.";
    AddressLost "address-lost":
        "is hidden, because its host no longer has its advertised address",
        "Give the host that address back, or restart the agent so that it advertises the new one.";
}

/// The incidents of one kind since an agent started. It travels as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentReport {
    /// See [`IncidentKind::code`]. A later release may know more kinds.
    pub code: String,
    /// How many there were.
    pub count: u64,
    /// Seconds since the last one.
    pub age: u64,
    /// Whether the last one still lasts.
    pub is_open: bool,
    /// The particulars of the last one.
    pub detail: String,
}
