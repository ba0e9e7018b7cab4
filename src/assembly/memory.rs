//! Charges the memory that is too costly to count as it changes, and reports the ledger.

use super::handle::Agent;
use muster_api::metrics::Metric;
use muster_model::memory::MemoryOwner;
use muster_raft::Raft;
use muster_runtime::{Runtime, sleep};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// Measurements of the state take at most one part in so many of a core.
const MEASURING_SHARE: u32 = 100;
/// A member with its tags, in gossip's table and in the published list.
const MEMBER_BYTES: usize = 1 << 10;

impl<R: Runtime> Agent<R> {
    /// Runs until the agent stops.
    pub(super) async fn keep_sampled_charges(&self) {
        tokio::join!(biased; self.keep_small_charges(), self.keep_state_charge());
    }

    /// Gossip and the log's writer never ask for room, so they need not know the ledger.
    async fn keep_small_charges(&self) {
        let mut gossip = R::ledger().charge(MemoryOwner::Gossip, 0);
        let mut unsynced = R::ledger().charge(MemoryOwner::Raft, 0);

        loop {
            let pools = [self.lan()].into_iter().chain(self.wan());
            let members: usize = pools.map(|pool| pool.members().len()).sum();
            gossip.resize(members * MEMBER_BYTES);
            unsynced.resize(self.raft().map_or(0, Raft::unsynced_bytes) as usize);

            sleep::<R>(INTERVAL).await;
        }
    }

    async fn keep_state_charge(&self) {
        let Some(raft) = self.raft() else { return };
        let mut charge = R::ledger().charge(MemoryOwner::State, 0);
        let mut measured = None;

        loop {
            let began = R::now();
            let index = raft.view().log;
            if measured != Some(index)
                && let Some(bytes) = state_bytes(raft).await
            {
                charge.resize(bytes as usize);
                measured = Some(index);
            }

            sleep::<R>(INTERVAL.max(R::now().since(began) * MEASURING_SHARE)).await;
        }
    }

    pub(super) fn memory_metrics(&self) -> Vec<Metric> {
        let ledger = R::ledger();
        let mut metrics = vec![
            Metric::gauge("memory.limit_bytes", ledger.limit() as f64),
            Metric::total("memory.connections_closed", self.0.connection_room.closed()),
        ];

        for owner in MemoryOwner::ALL {
            let of_owner = [
                Metric::gauge("memory.used_bytes", ledger.used(owner) as f64),
                Metric::gauge("memory.capacity_bytes", ledger.capacity(owner) as f64),
                Metric::total("memory.refused", ledger.refusals(owner)),
            ];
            metrics.extend(of_owner.map(|it| it.labelled("owner", owner.name())));
        }
        metrics
    }
}

/// Visits every row, off the threads that serve requests.
async fn state_bytes<R: Runtime>(raft: &Raft<R>) -> Option<u64> {
    let view = raft.view();
    let tables = R::spawn_blocking(move || view.state.footprint())
        .await
        .ok()?;
    Some(tables.iter().map(|table| table.bytes).sum())
}
