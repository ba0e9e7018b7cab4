//! Feeds the ledger and Raft's invariants with what a server of the core tier does.

use super::ledger;
use crate::harness::fault::forced::node_id;
use muster_model::{IncidentKind, Index, Key, NodeId};
use muster_raft::peers_file::epoch_of;
use muster_raft::{AppliedEntry, Observer, Raft};
use muster_runtime::watch;
use muster_state::{Stamped, State};
use sim_invariants::ServerObserver;
use sim_record::HostId;
use sim_world as world;
use sim_world::runtime::Sim;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The observer of one process.
pub(super) struct CoreObserver {
    host: HostId,
    /// When this process started.
    started: u64,
    audited: ServerObserver,
    /// The last state of this process.
    state: Mutex<State>,
    /// The terms of the entries that it has applied.
    terms: watch::Sender<BTreeSet<u64>>,
}

impl CoreObserver {
    pub(super) fn new(host: HostId) -> CoreObserver {
        let records = world::with(|w| w.seen.clone());
        CoreObserver {
            host,
            started: world::now(),
            audited: ServerObserver::take(host, &records).of_server(node_id(host)),
            state: Mutex::default(),
            terms: watch::channel(BTreeSet::new()).0,
        }
    }

    fn replace_state(&self, state: &State) -> State {
        ledger::with(|ledger| ledger.note_marks(self.host, state));
        std::mem::replace(
            &mut self.state.lock().expect("no panic while held"),
            state.clone(),
        )
    }

    /// Runs until Raft stops.
    pub(super) async fn follow(self: Arc<Self>, raft: Raft<Sim>) {
        let sampling = self.audited.clone().follow(raft.clone());
        tokio::select! {
            biased;
            () = sampling => {}
            () = self.note_histories(&raft) => {}
        }
    }

    /// Notes the history of each term that this process leads, or of which it applies an entry.
    async fn note_histories(&self, raft: &Raft<Sim>) {
        let mut leadership = raft.watch_leadership();
        let mut applied = self.terms.subscribe();
        let mut noted = BTreeSet::new();

        loop {
            let now = *leadership.borrow_and_update();
            let mut terms = applied.borrow_and_update().clone();
            terms.extend(now.is_us().then_some(now.term));

            for term in &terms - &noted {
                let history = raft.history().at(epoch_of(term));
                let note = (self.started, self.host, term, history);
                world::with(|w| w.raft_audit.histories.push(note));
                noted.insert(term);
            }

            tokio::select! {
                biased;
                _ = applied.changed() => {}
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }
}

impl Observer for CoreObserver {
    fn applied(&self, entry: AppliedEntry<'_>) {
        self.audited.applied(entry);
        self.replace_state(entry.state);
        self.terms.send_if_modified(|all| all.insert(entry.term));
    }

    fn alter(&self, index: Index, command: &Stamped, state: &mut State) {
        self.audited.alter(index, command, state);
    }

    fn configured(&self, index: Index, voters: &[BTreeSet<NodeId>]) {
        self.audited.configured(index, voters);
    }

    fn installed(&self, term: u64, index: Index, state: &State) {
        self.audited.installed(term, index, state);

        let before = ledger::keys_of(&self.replace_state(state));
        let lost: Vec<Key> = before
            .difference(&ledger::keys_of(state))
            .cloned()
            .collect();
        ledger::with(|ledger| ledger.overwritten.extend(lost));
    }

    fn snapshotting(&self, index: Index, configuration: Index) {
        self.audited.snapshotting(index, configuration);
    }

    fn incident(&self, kind: IncidentKind) {
        // Some recur with every RPC. What an earlier process has reported is no repetition.
        let since = world::now().saturating_sub(Duration::from_secs(1).as_nanos() as u64);
        let is_same = |host, reported| (host, reported) == (self.host, kind);
        if ledger::with(|ledger| ledger.has_reported(since.max(self.started), is_same)) {
            return;
        }

        ledger::with(|ledger| ledger.note_incident(self.host, kind));
        self.audited.incident(kind);
    }

    fn voted(&self, term: u64, candidate: NodeId) {
        self.audited.voted(term, candidate);
    }
}
