//! openraft's settings.

use crate::config::RaftTuning;
use crate::model::simulation::{bound, is_planted};
use std::time::Duration;

/// Entries of one append. Its bytes are bounded apart (`wire`).
const APPEND_ENTRIES: u64 = 512;
/// Messages waiting for openraft's one task. Whoever sends the next waits.
const CHANNEL: u64 = 8192;

/// The leader's lease: for so long after a follower heard from it, that follower votes for nobody else.
pub(super) fn lease(tuning: &RaftTuning) -> Duration {
    tuning.election_timeout().1
}

/// How old a quorum's word may be for a default read: the lease with a margin for clocks whose rates differ by 5 %.
pub(super) fn read_lease(tuning: &RaftTuning) -> Duration {
    lease(tuning) * 9 / 10
}

/// How long default reads reuse a proof: 10 ms at the usual timing. It is taken out of [`read_lease`].
pub(super) fn proof_reuse(tuning: &RaftTuning) -> Duration {
    lease(tuning) / bound("reused-proof", 40, 2)
}

/// openraft's settings for `tuning`.
pub(super) fn openraft_config(tuning: &RaftTuning) -> Result<openraft::Config, openraft::ConfigError> {
    let millis = |d: Duration| d.as_millis() as u64;
    let (least, longest) = tuning.election_timeout();
    let config = openraft::Config {
        cluster_name: "muster".to_owned(),
        heartbeat_interval: millis(tuning.heartbeat()),
        election_timeout_min: millis(least),
        election_timeout_max: millis(longest),
        // When a snapshot is made, and what of the log stays behind it, is decided in `compaction`: by bytes, too.
        // openraft would take back what was given up there.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: APPEND_ENTRIES,
        api_channel_size: Some(CHANNEL),
        notification_channel_size: Some(CHANNEL),
        backoff: "50ms 100ms 200ms ...500ms".to_owned(),
        enable_pre_vote: Some(true),
        // A restarted leader may have lost the end of its log, and must not write other entries there in the same term.
        enable_leader_restore: Some(is_planted("leader-restore")),
        // Until the fence is lifted.
        enable_elect: is_planted("no-vote-fence"),
        ..openraft::Config::default()
    };
    config.validate()
}
