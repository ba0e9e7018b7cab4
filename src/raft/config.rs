//! openraft's settings.

use crate::config::RaftTuning;
use crate::model::simulation::{bound, if_planted};
use std::time::Duration;

/// Entries of one append. Its bytes are bounded apart (`wire`).
const APPEND_ENTRIES: u64 = 512;
/// Messages waiting for openraft's one task. Whoever sends the next waits.
const CHANNEL: u64 = 8192;

/// The least that a follower of any release promises, whatever its settings: for so long after it heard from its
/// leader, it votes for nobody else. This is part of the protocol between servers.
const MIN_PROMISE: Duration = Duration::from_millis(400);

/// How long the reply to a heartbeat is waited for.
pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the reply to a request for a vote is waited for. It includes the voter's `fsync`.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a read waits for a quorum's word: up to two round trips, with the queues of a narrow link.
pub(super) const PROOF_TIMEOUT: Duration = Duration::from_secs(4);

/// What this server promises its leader. A leader of release 0.2.0 takes it for as long as its own setting makes it.
pub(super) fn lease(tuning: &RaftTuning) -> Duration {
    tuning.election_timeout().1
}

/// How old a quorum's word may be for a default read: what every follower has promised, with a margin for clocks whose
/// rates differ by 5 %. This server's own setting says nothing about theirs.
pub(super) fn read_lease(tuning: &RaftTuning) -> Duration {
    if_planted!("own-lease" => return lease(tuning) * 9 / 10);
    MIN_PROMISE * 9 / 10
}

/// How long default reads reuse a proof: 10 ms. It is taken out of [`read_lease`].
pub(super) fn proof_reuse() -> Duration {
    MIN_PROMISE / bound("reused-proof", 40, 2)
}

/// openraft's settings. Its timers start nothing: `election` and `heartbeats` do. They only bound how long it waits.
pub(super) fn openraft_config() -> Result<openraft::Config, openraft::ConfigError> {
    let millis = |d: Duration| d.as_millis() as u64;
    let mut config = openraft::Config {
        cluster_name: "muster".to_owned(),
        heartbeat_interval: millis(HEARTBEAT_TIMEOUT),
        election_timeout_min: millis(VOTE_TIMEOUT),
        election_timeout_max: millis(VOTE_TIMEOUT * 2),
        enable_tick: false,
        enable_elect: false,
        // When a snapshot is made, and what of the log stays behind it, is decided in `compaction`: by bytes, too.
        // openraft would take back what was given up there.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: APPEND_ENTRIES,
        api_channel_size: Some(CHANNEL),
        notification_channel_size: Some(CHANNEL),
        backoff: "50ms 100ms 200ms ...500ms".to_owned(),
        // A restarted leader may have lost the end of its log, and must not write other entries there in the same term.
        enable_leader_restore: Some(false),
        ..openraft::Config::default()
    };
    if_planted!("leader-restore" => config.enable_leader_restore = Some(true));
    config.validate()
}
