//! Raft's timing constants and openraft's configuration.

use muster_config::RaftTuning;
use muster_model::simulation::{bound, if_planted};
use std::time::Duration;

/// Entries per append. `wire` limits its bytes.
const APPEND_ENTRIES: u64 = 512;
/// The queue length of openraft's core task. Senders wait when it is full.
const CHANNEL: u64 = 8192;

/// The minimum time for which a follower of any release, with any settings, refuses to vote after hearing from its
/// leader. This *promise* is part of the protocol between servers.
const MIN_PROMISE: Duration = Duration::from_millis(400);

pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(6);
/// Includes the voter's `fsync`.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a read waits for a quorum: up to two round trips, plus queueing on a narrow link.
pub(super) const PROOF_TIMEOUT: Duration = Duration::from_secs(4);

/// This server's promise to its leader.
pub(super) fn lease(tuning: &RaftTuning) -> Duration {
    tuning.election_timeout().1
}

/// The promise of every follower, less a margin for 5 % clock drift.
pub(super) const READ_LEASE: Duration =
    Duration::from_millis(MIN_PROMISE.as_millis() as u64 * 9 / 10);

/// The leader's lease for default reads. This server's own setting says nothing about its followers' promises.
pub(super) fn read_lease(tuning: &RaftTuning) -> Duration {
    if_planted!("own-lease" => return lease(tuning) * 9 / 10);
    READ_LEASE
}

/// How long default reads reuse a leadership proof: 10 ms. It is subtracted from [`read_lease`].
pub(super) fn proof_reuse() -> Duration {
    MIN_PROMISE / bound("reused-proof", 40, 2)
}

/// openraft's configuration. Its timers only act as RPC timeouts; `election` and `heartbeats` drive elections and
/// heartbeats.
pub(super) fn openraft_config() -> Result<openraft::Config, openraft::ConfigError> {
    let millis = |d: Duration| d.as_millis() as u64;
    let config = openraft::Config {
        cluster_name: "muster".to_owned(),
        heartbeat_interval: millis(HEARTBEAT_TIMEOUT),
        election_timeout_min: millis(VOTE_TIMEOUT),
        election_timeout_max: millis(VOTE_TIMEOUT * 2),
        enable_tick: false,
        enable_elect: false,
        // `compaction` decides on snapshots and purging, by bytes too. openraft's own policy would override that.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: APPEND_ENTRIES,
        api_channel_size: Some(CHANNEL),
        notification_channel_size: Some(CHANNEL),
        backoff: Some("50ms 100ms 200ms ...500ms".to_owned()),
        // A restarted leader would campaign at once, without a pre-vote and although `integrity` may bar it.
        enable_leader_restore: Some(false),
        // A follower that has lost entries gets them again. `integrity` keeps it out of elections meanwhile.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    };
    config.validate()
}
