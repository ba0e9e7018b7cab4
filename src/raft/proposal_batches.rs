//! Hands proposals to openraft in batches.
//!
//! Each proposal would wake openraft's core task, which then runs before the tasks that hold the next ones. So the log
//! would get one entry at a time, at a system call each. While many writes are in flight, proposals go through a task
//! that lets those others run first. That needs no timer and does not wait for the disk.

use super::handle::OpenRaft;
use super::setup::PROPOSALS;
use super::types::Types;
use muster_model::simulation::is_at_bound;
use muster_runtime::{Executor, Runtime, yield_now};
use muster_state::Stamped;
use openraft::alias::WriteResponderOf;
use openraft::errors::Fatal;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::mpsc;

/// With fewer proposals in flight, each goes to openraft at once.
const BATCH_FROM: usize = 4;

type QueuedProposal<R> = (Stamped, Option<WriteResponderOf<Types<R>>>);

/// The way from proposers to openraft. It keeps their order.
pub(super) struct ProposalBatcher<R: Runtime> {
    core: OpenRaft<R>,
    queue: mpsc::Sender<QueuedProposal<R>>,
    /// The queued proposals that openraft does not have yet.
    queued: Arc<AtomicUsize>,
}

impl<R: Runtime> ProposalBatcher<R> {
    /// Starts the task, which ends when this is dropped.
    pub(super) fn start(core: OpenRaft<R>) -> ProposalBatcher<R> {
        let (queue, proposals) = mpsc::channel(PROPOSALS);
        let queued = Arc::<AtomicUsize>::default();

        // It runs among the proposers, because a yield gives way only to the tasks of its own executor.
        let submitting = submit_batches::<R>(core.clone(), proposals, queued.clone());
        drop(R::spawn_on(Executor::Main, submitting));

        ProposalBatcher {
            core,
            queue,
            queued,
        }
    }

    /// Submits one of `in_flight` proposals. If openraft stops before it has that, the responder is dropped.
    pub(super) async fn submit(
        &self,
        command: Stamped,
        responder: WriteResponderOf<Types<R>>,
        in_flight: usize,
    ) -> Result<(), Fatal<Types<R>>> {
        let is_busy = is_at_bound("proposal-batch", in_flight, BATCH_FROM, 1);
        if !is_busy && self.queued.load(Ordering::Acquire) == 0 {
            // Boxed, or every write of a batch would copy room for it.
            return Box::pin(self.core.client_write_ff(command, Some(responder))).await;
        }

        // There is always room, because each responder holds one of the permits for proposals.
        self.queued.fetch_add(1, Ordering::AcqRel);
        let queued = self.queue.try_send((command, Some(responder)));
        queued.map_err(|_| Fatal::Stopped)
    }
}

async fn submit_batches<R: Runtime>(
    core: OpenRaft<R>,
    mut proposals: mpsc::Receiver<QueuedProposal<R>>,
    queued: Arc<AtomicUsize>,
) {
    while let Some(first) = proposals.recv().await {
        yield_now().await;

        let others = std::iter::from_fn(|| proposals.try_recv().ok());
        let batch: Vec<QueuedProposal<R>> = std::iter::once(first).chain(others).collect();
        let count = batch.len();

        let _stopped = core.write_many(batch).await;
        queued.fetch_sub(count, Ordering::AcqRel);
    }
}
