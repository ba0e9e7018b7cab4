//! The core tier: only Raft, with its log, snapshots, repairs and RPCs, under dense faults.
//!
//! Without HTTP, gossip and TLS a run is cheap, so it can afford an election or damage every few seconds. It also has
//! plans that no cluster survives: `peers.json` on any servers, and disks that go back in time together. Raft's own
//! invariants then start again in each epoch, and H1 to H5 judge the run as a whole.

mod duties;
mod ending;
mod ledger;
mod liveness;
mod observer;
mod plan;
mod reads;
mod server;

pub use plan::PROFILE;

use crate::harness::{Cluster, Findings};
use server::CoreServer;
use sim_invariants::{Availability, steady_leader};
use sim_plan::Plan;
use sim_record::Fault;
use sim_world as world;
use std::sync::Arc;

/// Runs a plan.
pub async fn core(plan: Arc<Plan>) -> Findings {
    let cluster = Cluster::<CoreServer>::start(&plan);

    tokio::select! {
        biased;
        () = cluster.inject_faults(&plan) => {}
        () = reads::watch_leases(&cluster) => {}
        () = liveness::watch_elections(&cluster) => {}
        () = liveness::watch_needless_files(&cluster) => {}
    }
    ending::settle(&cluster, &plan).await;

    // After these the operator restarts servers, which no fault records.
    let needs_operator = |it: &Fault| {
        it.leaves_damage() || matches!(it, Fault::PeersFile(..) | Fault::ForceRevert(_))
    };
    let mut violations = Vec::new();
    if !plan.has_fault(needs_operator) {
        let record = world::with(|w| w.take_record());
        violations.extend(steady_leader::violation(
            &record,
            &Availability::of(&record),
        ));
    }

    Findings {
        violations,
        counts: ledger::with(|ledger| ledger.counts()),
    }
}
