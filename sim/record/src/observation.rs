//! Observations of a run by clients and by the servers' observers. Times are virtual nanoseconds.

use crate::{HostId, ImpairedSpan, InjectedFault, Runbook};
use muster_checker::Nanos;
use muster_model::{Index, NodeId, Timestamp};
use muster_state::timers::Timer;
use muster_state::{CatalogCommand, Command, Reply, State};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// All observations of a run, each list in order of time.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// Every state that a server had, with the time and the log index, if the scenario asks for them.
    pub states: Option<Vec<(HostId, u64, Index, State)>>,
    /// Elections of leaders.
    pub roles: Vec<RoleChange>,
    /// Votes that were granted.
    pub votes: Vec<Granted>,
    /// Entries applied, by every server.
    pub applied: Vec<Applied>,
    /// Snapshots installed instead of entries.
    pub installed: Vec<Installed>,
    /// The states of those snapshots, each with its time, server and index.
    pub loaded: Vec<(Nanos, HostId, Index, State)>,
    /// The ACL rows after each entry that may have changed them.
    pub acls: BTreeMap<Index, Vec<String>>,
    /// The sets of voters that entries name, by index.
    pub voters: BTreeMap<Index, Vec<BTreeSet<NodeId>>>,
    /// Changes of the voters by the index of their joint configuration, committed or not.
    pub voter_changes: BTreeMap<Index, VoterChange>,
    /// The servers that are configured never to vote.
    pub read_replicas: BTreeSet<HostId>,
    /// Log records that became durable.
    pub disks: Vec<DiskEvent>,
    /// Disks that were replaced by empty ones.
    pub wipes: Vec<(Nanos, HostId)>,
    /// The node ID of each server, by host and disk number.
    pub identities: BTreeMap<(HostId, u32), NodeId>,
    /// When each server first ran this release, as opposed to the previous one.
    pub upgraded: BTreeMap<NodeId, Nanos>,
    /// All faults of the run; `None` if a script injected them.
    pub injected: Option<Vec<InjectedFault>>,
    /// What did not work during those faults.
    pub impairments: Vec<ImpairedSpan>,
    /// The renewals that have reached a leader, and when.
    pub renewals: Vec<(Nanos, Timer)>,
    /// The writes through quorums that were healed alone.
    pub quorum_trials: Vec<QuorumTrial>,
    /// The requests of clients that outwait the deadline.
    pub timed_requests: Vec<TimedRequest>,
    /// The agents and time spans of blocking queries on a key that is never written.
    pub waits: Vec<(HostId, Range<Nanos>)>,
    /// Progress of servers' logs.
    pub gauges: Vec<Gauge>,
    /// Process starts.
    pub boots: Vec<Boot>,
    /// Responses that do not have Consul's shape.
    pub malformed: Vec<Malformed>,
    /// The nodes that the operator has asked to deregister, and when.
    pub operator_removals: Vec<(Nanos, String)>,
    /// When an operator was following a runbook. That can outlast its fault, and resume after the last one.
    pub operator_work: Vec<(Runbook, Range<Nanos>)>,
    /// When a host's agent was set to start under another name.
    pub names: Vec<(Nanos, HostId, String)>,
    /// When an agent fell back to a slower path, by its coverage point.
    pub fallbacks: Vec<(Nanos, HostId, &'static str)>,
    /// The recovery phase; `None` if the run ended before it.
    pub recovery: Option<Recovery>,
}

impl Record {
    /// When time limits start to apply: [`SETTLING`] after the last fault has ended and there is a leader. `Nanos::MAX`
    /// if that never happened.
    pub fn settled_from(&self) -> Nanos {
        let one_leader =
            |recovery: &Recovery| Some(recovery.from.max(recovery.one_leader?) + SETTLING);
        self.recovery
            .as_ref()
            .and_then(one_leader)
            .unwrap_or(Nanos::MAX)
    }

    /// The hosts that were seen applying entries.
    pub fn servers(&self) -> BTreeSet<HostId> {
        self.applied.iter().map(|entry| entry.server).collect()
    }
}

/// Allowance after the faults for late retransmissions and for followers to catch up.
pub const SETTLING: Nanos = 2_000_000_000;

/// A server was seen leading a term for the first time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleChange {
    /// When the role changed.
    pub at: Nanos,
    /// The server whose role changed.
    pub server: HostId,
    /// The term that it leads.
    pub term: u64,
    /// The term and index of its last log entry at that time, possibly already from its own term.
    pub last: (u64, Index),
}

/// A leader began to change the voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterChange {
    /// When the change was first seen.
    pub at: Nanos,
    /// The old voters.
    pub before: BTreeSet<NodeId>,
    /// The new voters.
    pub after: BTreeSet<NodeId>,
}

/// A vote was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Granted {
    /// When the response was sent.
    pub at: Nanos,
    /// The server that voted.
    pub voter: HostId,
    /// How often the voter's disk had been wiped: a wiped disk is another voter.
    pub disk: u32,
    /// The term of the election.
    pub term: u64,
    /// The server that it voted for.
    pub candidate: NodeId,
}

/// An entry was applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// When the entry was applied.
    pub at: Nanos,
    /// The server that applied it.
    pub server: HostId,
    /// The server's process number.
    pub process: u64,
    /// The entry's index.
    pub index: Index,
    /// The entry's term.
    pub term: u64,
    /// Digest of the command, stamp included.
    pub command: u128,
    /// Digest of the resulting state; `None` if not sampled.
    pub state: Option<u128>,
    /// The resulting state; `None` if not sampled.
    pub after: Option<State>,
    /// The state's archive digest, if the scenario checks archives.
    pub tables: Option<Tables>,
    /// The whole command, if it was one that changes something.
    pub whole: Option<Arc<Command>>,
    /// The leader's wall-clock time in the command.
    pub stamp: Timestamp,
    /// The state machine's reply.
    pub reply: Reply,
}

/// A summary of a state as an archive would hold it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tables {
    /// The index of the last change.
    pub last_change: Index,
    /// Digest of the serialized state.
    pub digest: u128,
}

impl Applied {
    /// Whether the entry raises the format level.
    pub fn raises_format(&self) -> bool {
        matches!(self.whole.as_deref(), Some(Command::RaiseFormat(_)))
    }

    /// The catalog command, if the entry holds one that was not rejected.
    pub fn catalog(&self) -> Option<&CatalogCommand> {
        if matches!(
            self.reply,
            Reply::Refused(_) | Reply::Denied(_) | Reply::Superseded { .. }
        ) {
            return None;
        }
        match self.whole.as_deref()? {
            Command::Catalog(catalog)
            | Command::Ordered {
                command: catalog, ..
            } => Some(catalog),
            Command::Nothing | Command::Kv(_) | Command::Autopilot { .. } | Command::Locate(_) => {
                None
            }
            Command::Session(_) | Command::Expire(_) | Command::Txn(_) | Command::Fenced { .. } => {
                None
            }
            Command::Restore(_)
            | Command::Query(_)
            | Command::Identity(_)
            | Command::Migration(_)
            | Command::WebLogin(_)
            | Command::RaiseFormat(_)
            | Command::NameCluster(_)
            | Command::Journal(_)
            | Command::Acl(_)
            | Command::Sequence { .. } => None,
        }
    }
}

/// A server installed a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Installed {
    /// When the snapshot was installed.
    pub at: Nanos,
    /// The server that installed it.
    pub server: HostId,
    /// The server's process number.
    pub process: u64,
    /// The index of the snapshot's last entry.
    pub index: Index,
    /// That entry's term.
    pub term: u64,
    /// Digest of the state; `None` if a fault has altered it.
    pub state: Option<u128>,
}

/// A sample of a server's Raft progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gauge {
    /// When the sample was taken.
    pub at: Nanos,
    /// The server that was measured.
    pub server: HostId,
    /// The server's process number.
    pub process: u64,
    /// Current term; it outlives the process.
    pub term: u64,
    /// Last index of its newest snapshot.
    pub snapshot: Index,
    /// Last index applied.
    pub applied: Index,
    /// Last index known to be committed.
    pub committed: Index,
}

/// A process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Boot {
    /// When the agent started.
    pub at: Nanos,
    /// The agent that started.
    pub agent: HostId,
}

/// A response that does not have Consul's shape.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed {
    /// When the response arrived.
    pub at: Nanos,
    /// The agent, and what is wrong with the response.
    pub message: String,
}

/// Observations of the recovery phase.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovery {
    /// When the last fault ended.
    pub from: Nanos,
    /// Ten times the longest election timeout of the configuration.
    pub election_bound: Nanos,
    /// When all servers were in one term with exactly one leader.
    pub one_leader: Option<Nanos>,
    /// When all servers had the same applied index and state digest.
    pub equal_states: Option<Nanos>,
    /// Trial writes and reads made at the end.
    pub trials: Vec<LivenessProbe>,
    /// Agents whose process ran at the end.
    pub running: BTreeSet<HostId>,
    /// Each running agent's view of everyone at the end.
    pub views: BTreeMap<HostId, BTreeMap<HostId, Liveness>>,
}

/// A request that probes liveness after the faults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LivenessProbe {
    /// The request in a few words.
    pub what: String,
    /// When it was first sent.
    pub invoked: Nanos,
    /// When it succeeded.
    pub succeeded: Option<Nanos>,
}

/// A write through each server of a quorum, while the faults of the other servers lasted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumTrial {
    /// The servers that were healed.
    pub quorum: Vec<HostId>,
    /// From the first attempt to the deadline.
    pub time: Range<Nanos>,
    /// Those through which no write succeeded.
    pub unserved: Vec<HostId>,
}

/// A request whose client has waited until it ended, or its deadline had passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimedRequest {
    /// The agent that was asked.
    pub agent: HostId,
    /// Its method and path.
    pub what: String,
    /// From connecting to the response, or to giving up.
    pub time: Range<Nanos>,
    /// When it had to end.
    pub deadline: Nanos,
    /// Whether the link between this client and the agent was down meanwhile.
    pub was_cut_off: bool,
}

/// A member's status in an agent's gossip view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Liveness {
    /// Alive or suspected.
    Alive,
    /// Declared dead.
    Failed,
    /// Left gracefully.
    Left,
}

/// A shared handle to the record of a run.
#[derive(Debug, Clone, Default)]
pub struct Records(Arc<Mutex<Record>>);

impl Records {
    /// Takes everything recorded so far.
    pub fn take(&self) -> Record {
        std::mem::take(&mut self.lock())
    }

    /// Changes the record.
    pub fn with<T>(&self, f: impl FnOnce(&mut Record) -> T) -> T {
        f(&mut self.lock())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Record> {
        self.0.lock().expect("no panic while held")
    }
}

/// A log record became durable, or a sync failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskEvent {
    /// When the sync ended.
    pub at: Nanos,
    /// The disk's host.
    pub server: HostId,
    /// How often that disk had been replaced.
    pub disk: u32,
    /// The process that asked for the sync.
    pub process: u64,
    /// The inode of the segment.
    pub file: u64,
    /// The record, or the failure.
    pub what: OnDisk,
}

/// The effect of an `fsync` of the log, or of a fault that undoes one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OnDisk {
    /// The record with this sequence holds the entry of this index and term.
    Entry(u64, Index, u64),
    /// The record with this sequence drops the entries from this index on.
    Truncate(u64, Index),
    /// A vote in this term, for this candidate.
    Vote(u64, NodeId),
    /// The sync failed.
    FailedSync,
    /// A fault took durable records from the end of the log.
    Reverted,
    /// A fault damaged a snapshot.
    DamagedSnapshot,
}
