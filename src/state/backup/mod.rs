//! The files of a continuous backup, and point-in-time recovery from them.
//!
//! A server writes three kinds of immutable files into one flat directory:
//!
//! | file | contents |
//! |---|---|
//! | `CHAIN-INDEX-TIME.snap` | an ordinary archive of the state at that index |
//! | `CHAIN-INDEX-TIME.ctx` | what an archive leaves out and a replay needs, such as the format level |
//! | `CHAIN-AFTER-THROUGH-TIME.log` | the commands between two indexes. No later one was committed before `TIME` |
//!
//! `CHAIN` is the cluster ID, the epoch and the server. Within one cluster and epoch an index names the same state on
//! every server, so one server's files can fill the gap of another.
//!
//! The log's order is the only order. `TIME` is the leader's, and a log repeats it in its last record. A log without
//! that record is of 0.4.0, or was written under a leader of 0.4.0, and has its own server's time.

mod chain;
mod names;
mod recover;
mod replay;
mod retention;
mod segment;
#[cfg(test)]
mod tests;
mod time_search;
mod verify;

pub use chain::{RecoveryWindow, recovery_windows};
pub use names::BackupFile;
pub(crate) use names::BackupFileKind;
pub use names::ChainName;
pub use recover::{RecoveredState, RecoveryFailure, RecoveryTarget, recover};
pub use replay::BackupStep;
pub use retention::{BackupExpiry, BackupRetention, RetainedFile, expired_files, proven_time};
pub use segment::{
    append_leader_time, append_step, encode_context, encode_segment, verify_segment,
};
pub(crate) use time_search::MAX_DISORDER;
pub use time_search::TimeCandidate;
pub use verify::{BackupHole, BackupVerdict, verify};
