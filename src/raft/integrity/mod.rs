//! Defences for the case that a disk, a machine or an operator breaks Raft's assumptions.
//!
//! | fault | found by | remedy |
//! |---|---|---|
//! | a follower lost acknowledged entries | its leader (`reversion`) | it is barred until it has them again |
//! | the leader lacks committed entries | a server that has them (`screen`) | that server stops replicating |
//! | a recovery replaces a log | its server (`screen`) | `replacement` keeps the files |
//! | a state differs | `comparison` | `succession`, `state_repair` |
//! | a file of a running server rots | `scrub`, or a read | `scrub` |
//! | the files do not open | startup | `rebuild` |
//!
//! What a server may do after each is decided in [`crate::replica`].

mod comparison;
mod driver;
mod evidence;
mod messages;
mod outline;
mod peers;
mod rebuild;
mod rebuild_plan;
mod replacement;
mod reversion;
mod screen;
mod scrub;
mod serve;
mod state_repair;
mod succession;

pub(super) use driver::ReplicaDriver;
pub(super) use outline::{LogOutline, LogPoint};
pub(super) use peers::PeerClient;
pub(crate) use rebuild::UNKNOWN_CANDIDATE;
pub use rebuild::{LogRebuild, RebuildError};

use super::handle::{Raft, RaftInner};
use super::leadership::RaftRole;
use super::observe::Observer;
use super::peers_file::LeaderProbe;
use super::replaced_files::ReplacedLog;
use super::setup::OnFatal;
use super::wal::WalHandle;
use futures_util::FutureExt;
use muster_model::{Index, Instant, NodeId};
use muster_runtime::progress::ProgressMark;
use muster_runtime::{Incidents, Runtime};
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// What the defences need besides a [`LogSetup`](super::LogSetup).
pub struct Safeguards<R: Runtime> {
    /// Is told of Raft's steps. Only the simulator has one.
    pub observer: Option<Arc<dyn Observer>>,
    /// Where damage is reported.
    pub incidents: Incidents,
    /// Without it the log is not scrubbed, and a state that differs is not repaired.
    pub wal: Option<WalHandle<R>>,
    /// With `backup.dir`.
    pub backup: Option<Arc<super::BackupFeed>>,
    /// Without it `peers.json` is applied without asking the other servers.
    pub leader_probe: Option<LeaderProbe>,
}

/// The defences' state, shared by the Raft handle, the network and the state machine.
pub(super) struct Integrity<R: Runtime> {
    pub(super) incidents: Incidents,
    pub(super) wal: Option<WalHandle<R>>,
    peers: PeerClient,
    disk: R::Disk,
    notes: Mutex<IntegrityNotes>,
    replica: Arc<ReplicaDriver<R>>,
    /// The manifest of the files that recoveries have replaced.
    replaced: tokio::sync::Mutex<Vec<ReplacedLog>>,
    /// Held while snapshots are written or the log is purged.
    pub(super) files: tokio::sync::Mutex<()>,
    /// Held during a comparison of all states.
    comparing: tokio::sync::Mutex<()>,
    /// Held during a scrub and its repairs.
    damage: tokio::sync::Mutex<scrub::FileDamage>,
    /// When a scrub last read something.
    scrub_progress: Arc<ProgressMark>,
    divergence_found: Notify,
    pub(super) scrub_due: Notify,
}

#[derive(Default)]
struct IntegrityNotes {
    /// The state at the last checkpoint entry, until it is hashed.
    checkpoint: Option<(Index, Instant, State)>,
    last_hash: Option<comparison::KeptHash>,
    /// Whether the leader has been asked to compare the state since it was last replaced.
    is_announced: bool,
    repair: state_repair::RepairProgress,
    /// On the leader: a server has asked for a comparison.
    is_comparison_wanted: bool,
    /// On the leader: how often each follower was found to have lost entries, and up to which.
    reverted: BTreeMap<NodeId, (u64, LogPoint)>,
    /// On the leader: the servers that were quarantined at the last comparison, or have reported it since.
    quarantined: BTreeSet<NodeId>,
}

impl<R: Runtime> Integrity<R> {
    pub(super) fn new(
        safeguards: Safeguards<R>,
        peers: PeerClient,
        disk: R::Disk,
        replica: Arc<ReplicaDriver<R>>,
        replaced: Vec<ReplacedLog>,
    ) -> Integrity<R> {
        Integrity {
            incidents: safeguards.incidents,
            wal: safeguards.wal,
            peers,
            disk,
            notes: Mutex::default(),
            replica,
            replaced: replaced.into(),
            files: Default::default(),
            comparing: Default::default(),
            damage: Default::default(),
            scrub_progress: Arc::default(),
            divergence_found: Notify::new(),
            scrub_due: Notify::new(),
        }
    }

    /// Whether this server must not answer from its state, nor pass it on.
    pub(super) fn is_quarantined(&self) -> bool {
        self.replica.is_quarantined()
    }

    /// Whether this server has a correct state, and every entry that it has acknowledged.
    pub(super) fn is_intact(&self) -> bool {
        let log = self.replica.step(|replica| replica.log_state());
        log == crate::replica::LogStanding::Complete && !self.is_quarantined()
    }

    /// On the leader: whether a follower that holds the log up to `matched` is unfit to lead.
    pub(super) fn is_impaired(&self, follower: NodeId, matched: Option<LogPoint>) -> bool {
        let notes = self.notes();
        let lost = notes.reverted.get(&follower).map(|(_, last)| *last);
        matched < lost || notes.quarantined.contains(&follower)
    }

    fn notes(&self) -> MutexGuard<'_, IntegrityNotes> {
        self.notes.lock().expect("no panic while held")
    }
}

/// Runs the defences' background work until Raft stops.
pub(super) fn start<R: Runtime>(inner: &Arc<RaftInner<R>>, on_fatal: OnFatal) {
    let mut leadership = inner.leadership.clone();
    let states = comparison::watch_states(Arc::downgrade(inner)).boxed();
    let transfers = succession::transfer_while_diverged(Arc::downgrade(inner)).boxed();
    let files = scrub::scrub_periodically(Arc::downgrade(inner)).boxed();
    let entries = scrub::fetch_unreadable_entries(Arc::downgrade(inner), on_fatal).boxed();

    drop(R::spawn(async move {
        tokio::select! {
            biased;
            _ = leadership.wait_for(|now| now.role == RaftRole::Stopped) => {}
            _ = futures_util::future::join4(states, transfers, files, entries) => {}
        }
    }));
}

impl<R: Runtime> Raft<R> {
    /// Whether this server's state is known to be wrong. Nothing may then be answered from its views.
    pub fn is_quarantined(&self) -> bool {
        self.0.integrity.is_quarantined()
    }
}
