//! Linearizable views: chooses a read's proof, and waits for its read index.

use super::config;
use super::errors::ReadError;
use super::handle::{Consistency, Raft};
use super::read::ReadProof;
use super::read_index;
use super::view::View;
use futures_util::FutureExt;
use muster_model::simulation::{if_planted, reached};
use muster_model::{FormatLevel, Index};
use muster_runtime::{Elapsed, Runtime};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl<R: Runtime> Raft<R> {
    /// On the leader: a view with every write that was acknowledged, or applied by any server, before this call.
    ///
    /// Reads share a leadership proof if it starts after they arrived.
    pub async fn read_view(&self, consistency: Consistency) -> Result<Arc<View>, ReadError> {
        if_planted!("unproven-reads" => return Ok(self.view()));
        if self.0.closing.load(Ordering::Acquire) {
            return Err(ReadError::Stopped("it was shut down".to_owned()));
        }
        if self.is_quarantined() {
            return Err(ReadError::Unsettled);
        }

        // Rounds are boxed, because a blocking query would keep the room for them while it waits.
        let index = if self.relies_on_lease(consistency) {
            self.prove_by_lease().await?
        } else if let Some(index) = self.prove_at_once(consistency) {
            index
        } else {
            Box::pin(self.prove_by_round(consistency)).await?
        };
        self.view_at(index).await
    }

    /// [`read_view`](Raft::read_view) with a [`commit_timeout`](Raft::commit_timeout).
    pub async fn read_view_within(
        &self,
        time: Duration,
        consistency: Consistency,
    ) -> Result<Result<Arc<View>, ReadError>, Elapsed> {
        self.within(time, pin!(self.read_view(consistency))).await
    }

    /// The term that this server believes to lead, and the view that a read would get if it does. That is enough to
    /// admit a write that is proposed in the same term, because its commit is the proof.
    pub async fn unproven_view(&self, time: Duration) -> Option<(u64, Arc<View>)> {
        let term = self
            .0
            .prover
            .led_term()
            .filter(|_| !self.is_quarantined())?;
        let view = self.within(time, pin!(self.view_at(term.index))).await;
        Some((term.number, view.ok()?.ok()?))
    }

    /// Whether a read of this consistency may skip the round trip to a quorum.
    pub fn relies_on_lease(&self, consistency: Consistency) -> bool {
        if_planted!("lease-by-default" => return consistency == Consistency::Default);

        // A leader that has slept would take its lease for valid, unless its clock ran on.
        consistency == Consistency::Default
            && self.0.tuning.has_read_lease
            && R::boot_time_counts_sleep()
    }

    /// On a follower: what to ask of the leader, for reads that have arrived before this call.
    pub fn consistency_for_leader(&self, consistency: Consistency) -> Consistency {
        let term = self.leadership().term;
        let is_read = self.0.published.format() >= FormatLevel::CONFIRMING_FOLLOWERS;

        if self.relies_on_lease(consistency) {
            Consistency::Default
        } else if is_read && !self.0.prover.has_left(term) {
            let follower = self.0.id;
            Consistency::ConfirmedBy { follower, term }
        } else {
            Consistency::Consistent
        }
    }

    /// A future that is ready at once needs no timer.
    async fn within<F: Future>(
        &self,
        time: Duration,
        mut future: Pin<&mut F>,
    ) -> Result<F::Output, Elapsed> {
        match future.as_mut().now_or_never() {
            Some(output) => Ok(output),
            None => Box::pin(self.commit_timeout(time, future)).await,
        }
    }

    /// A view with the entry at `index`, and with every entry that a follower may have shown.
    async fn view_at(&self, index: Index) -> Result<Arc<View>, ReadError> {
        let index = index.max(self.0.recent_proof.announced());
        let view = self.view();
        if view.log >= index {
            return Ok(view);
        }

        Box::pin(self.applied(index)).await?;
        Ok(self.view())
    }

    /// The read index, if this server is a quorum by itself or with the follower that asks.
    fn prove_at_once(&self, consistency: Consistency) -> Option<Index> {
        let follower = match consistency {
            Consistency::ConfirmedBy { follower, term } => Some((follower, term)),
            Consistency::Default | Consistency::Consistent => None,
        };
        let index = self.0.prover.without_round(follower)?;
        reached("confirming-follower", follower.is_some());

        if consistency == Consistency::Consistent {
            self.0.meters.consistent_reads.since::<R>(R::now());
        }
        Some(index)
    }

    async fn prove_by_round(&self, consistency: Consistency) -> ReadProof {
        let began = R::now();
        let round = || self.0.prover.clone().by_round().boxed();
        let index = self.0.quorum_rounds.join::<R>(round).await?;

        if consistency == Consistency::Consistent {
            self.0.meters.consistent_reads.since::<R>(began);
        }
        Ok(index)
    }

    /// It costs one message to openraft, whose result is reused briefly.
    async fn prove_by_lease(&self) -> ReadProof {
        let recent = self.0.recent_proof.at(R::boot_time());
        reached("reused-proof", recent.is_some());
        if let Some(index) = recent {
            return Ok(index);
        }

        let rounds = &self.0.lease_rounds;
        Box::pin(rounds.join::<R>(|| self.ask_for_lease().boxed())).await
    }

    fn ask_for_lease(&self) -> impl Future<Output = ReadProof> + use<R> {
        let core = self.0.core.clone();
        let recent = self.0.recent_proof.clone();
        let reuse = config::proof_reuse();
        let age = config::read_lease(&self.0.tuning) - reuse;

        async move {
            let (ticket, began) = (recent.ticket(), R::boot_time());
            let index = read_index::by_lease::<R>(&core, age).await?;
            recent.keep(ticket, index, began + reuse);
            Ok(index)
        }
    }
}
