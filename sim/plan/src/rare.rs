//! Rare code paths of the product, and the buggify points that force them, like FoundationDB's BUGGIFY.

use sim_record::Prng;
use std::ops::Range;

/// Buggify points, most of which lower a limit: the name, and the path that it makes likely.
pub const BUGGIFY_POINTS: &[(&str, &str)] = &[
    (
        "acl-deletions",
        "a primary forgets deleted ACL rows, so that a secondary needs a full copy",
    ),
    ("append-bytes", "a follower gets the log in several appends"),
    (
        "apply-batch",
        "committed entries are applied in several batches",
    ),
    (
        "backup-feed",
        "a continuous backup falls behind, and starts again after a gap",
    ),
    ("call-buffer", "RPCs wait for buffer space"),
    (
        "catalog-writes",
        "anti-entropy waits for a write before it sends the next",
    ),
    (
        "change-history",
        "the change history evicts its oldest entry",
    ),
    ("expiry-batch", "an entry of expiries is full"),
    ("frame-window", "an RPC frame is sent in chunks"),
    (
        "large-delete",
        "a prefix is deleted as a whole, and its rows are cleared later",
    ),
    ("late-append", "a follower handles an append late"),
    ("late-apply", "committed entries are applied late"),
    (
        "late-confirmation",
        "a view's confirmation reaches its readers late",
    ),
    ("late-sync", "the log is synced late"),
    (
        "late-watch",
        "a blocking query is delayed between its read and its wait",
    ),
    (
        "lingering-commit",
        "the commit index is sent with the next entries",
    ),
    (
        "log-cache",
        "entries leave the log's cache, and have to be read from the disk",
    ),
    ("log-segment", "the log rolls over to a new segment"),
    (
        "long-answer",
        "a response is encoded outside its connection's task",
    ),
    (
        "paged-list",
        "a list is sent in pages, over HTTP and between agents",
    ),
    (
        "pending-upgrade",
        "the cluster starts at format level 4, and waits 12 s for the next",
    ),
    (
        "pipelined-append",
        "an append is sent while earlier entries are in flight",
    ),
    ("proposal-batch", "proposals are gathered into one batch"),
    (
        "rejected-raise",
        "a new leader's first attempt to raise the format level fails",
    ),
    ("reply-buffer", "RPC replies wait for buffer space"),
    ("restore-piece", "an archive is restored in several entries"),
    (
        "reused-proof",
        "a default read reuses an earlier leadership check",
    ),
    (
        "shared-answer",
        "a list is encoded once for all callers, and offered to other agents",
    ),
    (
        "small-ledger",
        "an agent's memory is short, so it drops results and refuses views",
    ),
    ("snapshot-part", "a snapshot is sent in several parts"),
    (
        "snapshot-section",
        "a table takes several sections of a snapshot",
    ),
    (
        "stream-batch",
        "a follower of changes gets them in several batches",
    ),
    ("tombstone-bytes", "tombstones are reaped early for space"),
    ("unsettled-leader", "a leader rejects a write once"),
    (
        "view-batch",
        "a subscription's changes take several responses",
    ),
    (
        "view-count",
        "a client agent's cache is full, and evicts a view",
    ),
    ("view-names", "a subscription's request is full"),
    (
        "write-drain",
        "a graceful shutdown closes its connections with writes in flight",
    ),
];

/// Rare paths without a buggify point of their own, reached through faults or other points. Most are branches of
/// recovery, or short windows.
pub const PLACES: &[(&str, &str)] = &[
    (
        "abandoned-server",
        "an agent moves a request away from a server that has no leader",
    ),
    (
        "adopted-ca",
        "a server with a bootstrap secret takes over another's CA",
    ),
    (
        "awaited-view-update",
        "a confirmed read waits for an update of its view",
    ),
    (
        "before-proposal",
        "a leader has authorized a write, and has not proposed it",
    ),
    (
        "before-reply",
        "a write is committed, and an agent on its way has not replied",
    ),
    (
        "before-vote-reply",
        "a vote is durable, and has not been sent",
    ),
    (
        "confirmed-read",
        "a client agent answers from a view that its server has confirmed",
    ),
    (
        "deferred-view",
        "a server evaluates a view on a side thread, while it sends the agent's other views",
    ),
    (
        "exposed-root",
        "a leader replaces a root whose key a revoked server has",
    ),
    ("finalized-upgrade", "a leader finalizes an upgrade"),
    (
        "follower-read",
        "a follower answers a linearizable read from its own state",
    ),
    (
        "inherited-change",
        "a leader finishes a change of the voters that another began",
    ),
    (
        "install-without-space",
        "a step of a snapshot's install finds the disk full",
    ),
    (
        "joint-configuration",
        "a server applies the first half of a change of the voters",
    ),
    (
        "lagging-follower-read",
        "a follower does not reach a read index in time, and forwards the read",
    ),
    (
        "log-truncated",
        "a follower drops entries that its leader does not have",
    ),
    (
        "membership-change",
        "a leader begins to change Raft's configuration",
    ),
    ("mid-frame", "a part of a large RPC frame is sent"),
    (
        "missed-gossip-key",
        "an agent replaces its gossip keys by those of a server",
    ),
    (
        "hedged-proof",
        "a leader asks further voters to confirm a read, because the nearest are slow",
    ),
    (
        "confirming-follower",
        "a follower's request for a read index stands for its confirmation",
    ),
    (
        "overlapping-proofs",
        "a round of linearizable reads begins before the last has ended",
    ),
    (
        "overtaking-append",
        "an append reaches a follower's log before its predecessor",
    ),
    (
        "planned-segment",
        "the log rolls over before the file of its next segment exists",
    ),
    (
        "replaced-agent-token",
        "a renewal replaces an agent token that is deleted or exposed",
    ),
    (
        "resumed-replication",
        "replication to a follower works again after it failed for seconds",
    ),
    ("retried-write", "a write that had no effect is tried again"),
    (
        "shared-confirmation",
        "concurrent reads at a client agent share a confirmation",
    ),
    (
        "shared-view",
        "two views of a client agent share their rows",
    ),
    (
        "snapshot-begun",
        "a server has created the file of a snapshot",
    ),
    (
        "snapshot-installed",
        "a follower installs its leader's snapshot",
    ),
    (
        "snapshot-received",
        "a follower has its leader's snapshot, and has not installed it",
    ),
    ("superseded-write", "a late write of an agent is rejected"),
    ("torn-log-end", "startup finds a torn log tail"),
    (
        "unfinished-snapshot",
        "startup removes a snapshot that was being written",
    ),
    (
        "updated-answer",
        "a list is built from an earlier one and the changes since",
    ),
    (
        "withdrawn-frame",
        "a chunked RPC frame is cancelled before it is sent",
    ),
    (
        "write-awaits-format",
        "a leader holds a write back until it has raised the format level",
    ),
];

/// Points of deleted code, which saved plans may name. They have no effect.
pub(crate) const RETIRED: [&str; 2] = ["converted-rows", "older-peer"];

/// The points at which generated traps wait. A plan may name any other.
pub(crate) const WINDOWS: &[&str] = &[
    "before-proposal",
    "before-reply",
    "before-vote-reply",
    "finalized-upgrade",
    "joint-configuration",
    "log-segment",
    "log-truncated",
    "membership-change",
    "mid-frame",
    "restore-piece",
    "snapshot-begun",
    "snapshot-part",
    "snapshot-received",
];

/// The runs that must together reach every path in `cargo sim -- rare`, which stops as soon as they have.
pub const RUNS: (&[&str], Range<u64>) = (
    &[
        "catalog",
        "changes",
        "locks",
        "chaos",
        "everything",
        "turnover",
        "first-year",
    ],
    0..290,
);

/// With this point a follower may apply an entry before its leader. K6 dates an entry by the first server that
/// applies it, so only `everything`, whose laws go by the leader, and `core` enable it.
pub const LATE_APPLY: &str = "late-apply";

/// These cost round trips or fail a write, which the time limits of scripts and of long links do not allow for.
const OF_LAN_PLANS: [&str; 2] = ["frame-window", "write-drain"];

/// The buggify points of a seed: each is enabled in one run of four.
pub fn generate(seed: u64) -> Vec<&'static str> {
    let names = BUGGIFY_POINTS.iter().map(|(name, _)| *name);
    names
        .filter(|name| **name != *LATE_APPLY && !OF_LAN_PLANS.contains(name))
        .filter(|name| Prng::new(seed, name, 0).chance(250_000))
        .collect()
}

/// The further points of a generated plan without long links. Fewer runs have them, so each is in half.
pub(crate) fn generate_for_lan(seed: u64) -> impl Iterator<Item = &'static str> {
    let names = OF_LAN_PLANS.into_iter();
    names.filter(move |name| Prng::new(seed, name, 0).chance(500_000))
}

/// The buggify point called `name`.
pub fn find(name: &str) -> Result<&'static str, String> {
    let names: Vec<&str> = BUGGIFY_POINTS.iter().map(|(name, _)| *name).collect();
    names
        .iter()
        .copied()
        .find(|known| *known == name)
        .ok_or_else(|| format!("{name:?} must be a rare turn: {}", names.join(", ")))
}

/// Checks that a trap can wait at `name`.
pub(crate) fn check_point(name: &str) -> Result<(), String> {
    let all = PLACES.iter().chain(BUGGIFY_POINTS);
    let names: Vec<&str> = all.map(|(name, _)| *name).collect();

    if names.contains(&name) || RETIRED.contains(&name) {
        Ok(())
    } else {
        Err(format!("{name:?} must be a point: {}", names.join(", ")))
    }
}
