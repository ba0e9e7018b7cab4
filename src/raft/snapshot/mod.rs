//! Raft snapshots: files with the state as of one entry, so that the log before it can be purged.

mod file;
mod incoming;
mod store;

pub(super) use file::{length_of, parse};
pub(super) use incoming::{IncomingSnapshot, PartOutcome, SnapshotOffer, final_name};
pub use store::SnapshotFile;
pub(super) use store::{DIRECTORY, SnapshotRecovery, SnapshotStore, name_at};
