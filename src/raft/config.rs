//! openraft's settings.

use crate::config::RaftTuning;
use std::time::Duration;

/// Safety measures that the simulator turns off to see its checker notice. All on outside of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Controls {
    /// Whether a restarted server keeps out of elections for as long as it may have promised a leader to.
    pub vote_fence: SafetyMeasure,
    /// Whether a restarted leader has to be elected again. Without it one that lost the end of its log goes on in its
    /// old term.
    pub election_after_restart: SafetyMeasure,
    /// Whether a default read asks for proof of leadership. Without it a deposed leader answers from what it has.
    pub read_proof: SafetyMeasure,
    /// Whether a leader waits until its pool has settled before it believes a death. Without it a server that was cut
    /// off and is then elected hides everybody it had found dead. Not Raft's own: the leader's duties ask for it.
    pub death_doubt: SafetyMeasure,
    /// Whether a leader sees that a change of voters is half made, and finishes it. Without it the old voters count for
    /// ever beside the new ones, and the death of a single server may stop every write.
    pub half_made_changes: SafetyMeasure,
    /// Whether a failed server loses its vote when its replacement gets one. Without it a second death within its grace
    /// stops every write.
    pub replaced_votes: SafetyMeasure,
    /// Whether a leader has the health of dead members' nodes turn critical at all. Without it a machine that died
    /// keeps its locks for ever. Not Raft's own either.
    pub node_deaths: SafetyMeasure,
    /// Whether the first cluster waits for as many servers as were expected. Without it two halves of a pool that has
    /// not found together yet form one each.
    pub expected_number: SafetyMeasure,
    /// Whether a name that another node claims is only free when its holder is known to be dead, or has been failed for
    /// long. Without it a member that was cut off for seconds finds its name taken.
    pub name_doubt: SafetyMeasure,
    /// Whether a snapshot is due by the bytes of the log, too. Without it a log of few large entries fills its disk for
    /// good.
    pub log_bytes: SafetyMeasure,
    /// Whether segments of the log must be as long as they were made. Without it a log that was cut short passes for a
    /// torn one.
    pub log_length: SafetyMeasure,
    /// Whether a log that contradicts the newest snapshot is dropped. Without it a power loss can leave a server that
    /// does not start again.
    pub log_replaced: SafetyMeasure,
    /// Whether promises are measured on a clock that goes on while the machine is suspended. Without it a leader that
    /// wakes answers from before. It is the simulated [`Runtime::boot_time`](crate::runtime::Runtime::boot_time) that
    /// asks for this.
    pub boot_clock: SafetyMeasure,
    /// Whether a server has the leader confirm its state before it honours a token. Without it one that is cut off
    /// honours revoked tokens, whatever its down policy says.
    pub token_confirmation: SafetyMeasure,
}

/// Whether a safety measure is in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SafetyMeasure {
    /// As it must be.
    On,
    /// Switched off on purpose, to see whether the simulator notices.
    Off,
}

impl Controls {
    /// Everything in force.
    pub const SAFE: Controls = Controls {
        vote_fence: SafetyMeasure::On,
        election_after_restart: SafetyMeasure::On,
        read_proof: SafetyMeasure::On,
        death_doubt: SafetyMeasure::On,
        half_made_changes: SafetyMeasure::On,
        replaced_votes: SafetyMeasure::On,
        node_deaths: SafetyMeasure::On,
        expected_number: SafetyMeasure::On,
        name_doubt: SafetyMeasure::On,
        log_bytes: SafetyMeasure::On,
        log_length: SafetyMeasure::On,
        log_replaced: SafetyMeasure::On,
        boot_clock: SafetyMeasure::On,
        token_confirmation: SafetyMeasure::On,
    };
}

impl Default for Controls {
    fn default() -> Controls {
        Controls::SAFE
    }
}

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

/// openraft's settings for `tuning`.
pub(super) fn openraft_config(tuning: &RaftTuning, controls: &Controls) -> Result<openraft::Config, openraft::ConfigError> {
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
        enable_leader_restore: Some(controls.election_after_restart == SafetyMeasure::Off),
        // Until the fence is lifted.
        enable_elect: controls.vote_fence == SafetyMeasure::Off,
        ..openraft::Config::default()
    };
    config.validate()
}
