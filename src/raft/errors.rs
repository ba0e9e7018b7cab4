//! Errors of proposals, reads and membership changes, classified by whether the caller may retry.

use muster_model::{FormatLevel, Index, NodeId};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The leader, as far as a follower knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHint {
    /// The leader's node ID.
    pub id: NodeId,
    /// The leader's RPC address.
    pub addr: SocketAddr,
}

/// Whether and where to retry. `rpc_hold_timeout` limits the retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// No effect: retry at this leader.
    At(LeaderHint),
    /// No effect, and the cause is transient: retry after a backoff.
    Soon,
    /// Do not retry.
    Never,
}

/// Why a proposal failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This server is not the leader. Not proposed.
    #[error("this server does not lead the cluster")]
    NotLeader {
        /// The leader, if known.
        leader: Option<LeaderHint>,
    },
    /// This leader has no quorum, or is transferring leadership. Not proposed.
    #[error("this leader does not hear a quorum of its servers, or is handing over")]
    Unsettled,
    /// The disk is full. Not proposed.
    #[error(
        "no space left on the disk that holds the log: free some; reads go on, writes resume by themselves"
    )]
    NoSpace,
    /// Too many proposals are in flight. Not proposed.
    #[error("{limit} proposals are under way, the most this server takes")]
    Busy {
        /// The limit on proposals in flight.
        limit: usize,
    },
    /// Not every server can read this command yet. Not proposed.
    #[error(
        "this takes format level {needed}, and level {in_force} is in force: upgrade every server, failed ones too, \
         and then run 'muster operator upgrade finalize'"
    )]
    TooNew {
        /// The level the command needs.
        needed: FormatLevel,
        /// The level that every server reads.
        in_force: FormatLevel,
    },
    /// Not every server can receive an entry of this size. Not proposed.
    #[error(
        "the write takes {bytes} bytes in the log, and the servers replicate at most {max_bytes}: split it{}",
        if *awaits_upgrade { ", or upgrade every server and run 'muster operator upgrade finalize'" } else { "" }
    )]
    TooLarge {
        /// The size of the command.
        bytes: u64,
        /// The limit in force.
        max_bytes: u64,
        /// Whether a finalized upgrade raises that limit.
        awaits_upgrade: bool,
    },
    /// This leader's disk has not stored its earlier entries. Not proposed.
    #[error(
        "the leader's disk does not keep up with its log, or hangs: retry later, and run 'muster doctor'"
    )]
    DiskStalled,
    /// Leadership was lost. The command may or may not take effect.
    #[error("leadership was lost before the outcome was known")]
    Unknown,
    /// Raft has stopped, for this reason. The command may or may not take effect.
    #[error("the log of this server has stopped: {0}")]
    Stopped(String),
}

impl ProposeError {
    /// Whether and where the caller may retry.
    pub fn retry(&self) -> Retry {
        match self {
            ProposeError::NotLeader { leader } => Retry::by_hint(*leader),
            ProposeError::Unsettled => Retry::Soon,
            ProposeError::NoSpace
            | ProposeError::Busy { .. }
            | ProposeError::TooNew { .. }
            | ProposeError::TooLarge { .. }
            | ProposeError::DiskStalled
            | ProposeError::Unknown
            | ProposeError::Stopped(_) => Retry::Never,
        }
    }
}

/// Why a linearizable read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This server is not the leader.
    #[error("this server does not lead the cluster")]
    NotLeader {
        /// The leader, if known.
        leader: Option<LeaderHint>,
    },
    /// This leader cannot confirm its leadership: it has no quorum, or is transferring it.
    #[error("this leader does not hear a quorum of its servers, or is handing over")]
    Unsettled,
    /// Raft has stopped, for this reason.
    #[error("the log of this server has stopped: {0}")]
    Stopped(String),
}

impl ReadError {
    /// Whether and where the caller may retry.
    pub fn retry(&self) -> Retry {
        match self {
            ReadError::NotLeader { leader } => Retry::by_hint(*leader),
            ReadError::Unsettled => Retry::Soon,
            ReadError::Stopped(_) => Retry::Never,
        }
    }
}

impl Retry {
    fn by_hint(leader: Option<LeaderHint>) -> Retry {
        leader.map_or(Retry::Soon, Retry::At)
    }
}

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This server is not the leader. Not proposed.
    #[error("this server does not lead the cluster")]
    NotLeader {
        /// The leader, if known.
        leader: Option<LeaderHint>,
    },
    /// This leader has no quorum, or is transferring leadership. Not proposed.
    #[error("this leader does not hear a quorum of its servers, or is handing over")]
    Unsettled,
    /// Another change is in progress. Not proposed.
    #[error("the configuration of index {index} is not committed yet")]
    InProgress {
        /// The log index of that change.
        index: Index,
    },
    /// No server in the configuration has this ID.
    #[error("server {id} is not in the configuration")]
    NoSuchServer {
        /// The ID that was not found.
        id: NodeId,
    },
    /// The change is invalid for this cluster, for this reason.
    #[error("the configuration cannot change like this: {0}")]
    Refused(String),
    /// Leadership was lost. The change may or may not take effect.
    #[error("leadership was lost before the outcome was known")]
    Unknown,
    /// Raft has stopped, for this reason.
    #[error("the log of this server has stopped: {0}")]
    Stopped(String),
}

/// Why a leadership transfer failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This server is not the leader.
    #[error("this server does not lead the cluster")]
    NotLeader {
        /// The leader, if known.
        leader: Option<LeaderHint>,
    },
    /// There is no other voter, or the target is not a voter.
    #[error("there is no voter to hand leadership to")]
    NoCandidate,
    /// The target did not take over in time. This server has stepped down, so the voters hold an election.
    #[error("{target} did not take over in time")]
    TimedOut {
        /// The intended successor.
        target: NodeId,
    },
    /// Raft has stopped, for this reason.
    #[error("the log of this server has stopped: {0}")]
    Stopped(String),
}

/// Why bootstrapping failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// This server has voted or holds entries, so it already belongs to a cluster.
    #[error("this server belongs to a cluster already")]
    AlreadyMember,
    /// The initial servers do not include this one.
    #[error("server {id} is not among those to form the cluster")]
    NotIncluded {
        /// This server's ID.
        id: NodeId,
    },
    /// Raft has stopped, for this reason.
    #[error("the log of this server has stopped: {0}")]
    Stopped(String),
}

/// Why Raft could not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// There is a gap between the newest valid snapshot and the start of the log.
    #[error(
        "{dir}: the log begins after index {purged}, but the newest snapshot that can be read ends at {snapshot} ({broken}). \
         Keep this data directory: 'muster operator raft salvage' saves what it still holds. See docs/operate/recovery.md"
    )]
    SnapshotMissing {
        /// The snapshot directory.
        dir: String,
        /// The last entry purged from the log.
        purged: Index,
        /// The last entry of the newest readable snapshot; 0 if there is none.
        snapshot: Index,
        /// What is wrong with the other snapshots.
        broken: String,
    },
    /// An I/O error.
    #[error("{what}: {source}")]
    Disk {
        /// The operation that failed.
        what: String,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// `peers.json` is invalid, for this reason.
    #[error(
        "data_dir: raft/peers.json: {0}. Nothing was changed: correct or remove the file, and start again"
    )]
    PeersFile(String),
    /// openraft rejected the stored state or its configuration.
    #[error("{0}")]
    Refused(String),
}
