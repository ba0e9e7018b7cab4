//! Makes writes wait for their [admission](muster_logic::admission).
//!
//! Every agent on a write's way does so, not only the leader. Otherwise a flood would fill the connection to the next
//! hop, which carries other clients' writes too.

use crate::wire::Refusal;
use muster_logic::admission::{
    MAX_QUEUED_BYTES, MAX_QUEUED_WRITES, QueuePlace, WriteClass, WriteLane, WriteSource,
};
use muster_model::Instant;
use muster_raft::PROPOSALS;
use muster_runtime::Runtime;
use muster_state::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;

const _: () = {
    let [health, control, small, large] = WriteClass::ALL;
    let admitted = health.max_in_flight()
        + control.max_in_flight()
        + small.max_in_flight()
        + large.max_in_flight();
    assert!(
        admitted + 128 <= PROPOSALS,
        "clients leave room for the leader's own proposals"
    );
};

type QueuedWriter = oneshot::Sender<WritePermit>;

/// An agent's lanes, by [`WriteClass`].
pub(super) struct WriteQueue([Arc<SharedLane>; 4]);

struct SharedLane {
    lane: Mutex<WriteLane<QueuedWriter>>,
    now: fn() -> Instant,
}

/// A write's room in its lane's window, until it is dropped.
pub(super) struct WritePermit {
    /// `None` once the room is given back.
    shared: Option<Arc<SharedLane>>,
    bytes: u64,
    is_committed: AtomicBool,
}

/// Withdraws a write whose caller gives up.
struct QueuedCaller<'a>(&'a SharedLane, QueuePlace);

impl WriteQueue {
    pub(super) fn new<R: Runtime>() -> WriteQueue {
        WriteQueue(WriteClass::ALL.map(|class| {
            Arc::new(SharedLane {
                lane: Mutex::new(WriteLane::new(class)),
                now: R::now,
            })
        }))
    }

    /// Waits until `command` may go on. It fails if the queue is full, and `source` has more than its share of it.
    pub(super) async fn admit(
        &self,
        source: WriteSource,
        command: &Command,
    ) -> Result<WritePermit, Refusal> {
        let (class, bytes) = WriteClass::of(command);
        let shared = &self.0[class as usize];

        let (place, admitted) = {
            let mut lane = shared.lane();
            if lane.try_admit((shared.now)(), bytes) {
                return Ok(WritePermit::new(shared, bytes));
            }
            let (waiter, admitted) = oneshot::channel();
            (lane.enqueue(source, bytes, waiter), admitted)
        };
        let _queued = QueuedCaller(shared, place);

        // A small write may have become the first, and fit where the former first does not.
        shared.admit_queued();
        admitted.await.map_err(|_| {
            Refusal::Overloaded(format!(
                "too many writes: {MAX_QUEUED_WRITES} or {} MiB are waiting at one agent; retry later, with fewer at a time",
                MAX_QUEUED_BYTES >> 20
            ))
        })
    }
}

impl SharedLane {
    fn lane(&self) -> MutexGuard<'_, WriteLane<QueuedWriter>> {
        self.lane.lock().expect("no panic while held")
    }

    fn admit_queued(self: &Arc<Self>) {
        let now = (self.now)();
        let mut lane = self.lane();

        while let Some((waiter, bytes)) = lane.admit_next(now) {
            // Dropping the permit of a caller that is gone would lock the lane again.
            if let Err(mut unused) = waiter.send(WritePermit::new(self, bytes)) {
                unused.shared = None;
                lane.release(now, bytes, false);
            }
        }
    }
}

impl WritePermit {
    fn new(shared: &Arc<SharedLane>, bytes: u64) -> WritePermit {
        WritePermit {
            shared: Some(shared.clone()),
            bytes,
            is_committed: AtomicBool::new(false),
        }
    }

    pub(super) fn note_commit(&self) {
        self.is_committed.store(true, Ordering::Relaxed);
    }
}

impl Drop for WritePermit {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.take() {
            let is_committed = *self.is_committed.get_mut();
            shared
                .lane()
                .release((shared.now)(), self.bytes, is_committed);
            shared.admit_queued();
        }
    }
}

impl Drop for QueuedCaller<'_> {
    fn drop(&mut self) {
        let waiter = self.0.lane().withdraw(self.1);
        drop(waiter);
    }
}
