//! Layer 4: the replicated log and its state machine, built on openraft.
//!
//! This crate may use layer 0, `muster-state`, `muster-watch`, `muster-runtime` and `muster-rpc`. It knows nothing of
//! gossip, HTTP or the agent.

mod active_format;
mod async_runtime;
mod backup_feed;
mod catch_up;
mod compaction;
mod config;
mod contacts;
mod election;
mod entry_checksum;
mod errors;
mod feed;
mod freshness;
mod handle;
mod heartbeats;
mod integrity;
mod joint_change;
mod leader_restore;
mod leadership;
mod linearizable;
mod log_disk;
mod members;
mod meters;
pub mod method;
mod network;
mod observe;
pub mod peers_file;
mod proposal_batches;
mod propose;
mod raft_requests;
mod read;
mod read_index;
mod readiness;
mod recent_proof;
mod replaced_files;
mod replica;
mod round_pacer;
pub mod salvage;
mod setup;
mod snapshot;
mod state_machine;
mod stats;
#[cfg(test)]
mod tests;
mod transfer;
mod types;
mod upkeep;
mod view;
pub mod wal;
mod wire;

pub use active_format::ActiveFormat;
pub use async_runtime::{RaftInstant, RaftRuntime, RaftWatch, Timeout};
pub use backup_feed::{BackupFeed, BackupProof, BackupTime, LogStretch};
pub use election::MAX_LOG_DRAIN;
pub use errors::{
    BootstrapError, ChangeError, LeaderHint, OpenError, ProposeError, ReadError, Retry,
    TransferError,
};
pub use feed::{TopicFeed, TouchedNumbers};
pub use handle::{Consistency, Raft};
pub use integrity::{LogRebuild, RebuildError, Safeguards};
pub use leadership::{Leadership, RaftRole};
pub use log_disk::{DiskSpace, LogDisk};
pub use meters::SharedMeter;
pub use network::{AddressBook, PeerCalls, PeerError, RpcPeers};
pub use observe::{AppliedEntry, Observer};
pub use readiness::NotReady;
pub use round_pacer::RoundPacer;
pub use setup::{LogSetup, OnFatal, PROPOSALS, WAITERS};
pub use snapshot::SnapshotFile;
pub use state_machine::StateMachine;
pub use stats::{Configuration, ConfiguredServer, PeerProgress, RaftStats};
pub use types::{
    LogEntry, LogId, Membership, Payload, ProposalResponder, Server, SnapshotMeta,
    StoredMembership, Types, Vote,
};
pub use view::{TooManyWaiters, View};
