//! The queue between callers and a connection's task: unsent calls, and calls that await a reply.

use super::frame::{Frame, FrameKind, millis};
use super::{CallError, CallTimeout, Cause, Method, RpcLimits};
use bytes::Bytes;
use muster_model::Instant;
use muster_model::memory::{MemoryCharge, MemoryOwner};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};
use tokio::sync::oneshot;

/// With this many calls in flight, the task yields before writing, so that other ready callers share one write. Below
/// that, a call is not delayed.
const GATHER_FROM: usize = 4;

/// Ordered calls are sent without flow control while at most this many of their bytes await a reply: 65 ms at 1 Mbit/s.
const MAX_UNPACED_BYTES: usize = 8 << 10;

/// A larger call is queued only while the share of all queues has room for it. Renewals and heartbeats are smaller.
const MAX_SMALL_BYTES: usize = 32 << 10;

/// Whether a call may overtake the large ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallOrder {
    Any,
    /// It may not. Many such calls can fill a link like one large body, so they get the same flow control.
    Sequential,
}

/// How a frame goes on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameLane {
    /// At once, unless it is large.
    BySize,
    /// The same, but never before a large frame.
    InOrder,
    /// Like a large frame.
    Paced,
}

/// The calls of one connection.
pub(super) struct Queue(Mutex<PendingCalls>);

struct PendingCalls {
    last_id: u64,
    /// Every call without a reply.
    waiting: BTreeMap<u64, Waiter>,
    /// The unsent ones, oldest first. Cancelled calls are not removed from here.
    unsent: VecDeque<Unsent>,
    /// For their bodies.
    charge: MemoryCharge,
    /// Calls cancelled after sending, for which the peer gets a cancel frame.
    given_up: Vec<u64>,
    task: Option<Waker>,
    gathering: bool,
    ended: Option<Cause>,
    peer: PeerCondition,
}

/// What the connection's task knows of the peer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PeerCondition {
    /// The hello is complete.
    pub(super) is_connected: bool,
    /// It owes a reply, and has been silent for [`RpcLimits::unresponsive`].
    pub(super) is_unresponsive: bool,
    /// It has reported that it has no leader.
    pub(super) is_cut_off: bool,
    /// A large frame is in transit, in either direction.
    pub(super) is_transferring: bool,
    /// When it last acknowledged a chunk.
    pub(super) chunk_acknowledged: Option<Instant>,
}

struct Waiter {
    reply: oneshot::Sender<Result<Bytes, CallError>>,
    sent: bool,
    timeout: CallTimeout,
    /// The size of its body, if it is [sequential](CallOrder::Sequential).
    ordered_bytes: Option<usize>,
}

struct Unsent {
    id: u64,
    method: Method,
    body: Bytes,
    until: Instant,
}

/// The result of [`Queue::take`].
pub(super) enum TakenCall {
    /// Frames were passed to the stream.
    Frames {
        /// How many were requests.
        requests: usize,
    },
    /// Nothing waits to be sent.
    Nothing,
    /// The connection must close.
    End(Cause),
}

impl Queue {
    /// An empty queue, whose unsent calls count in `charge`.
    pub(super) fn new(charge: MemoryCharge) -> Queue {
        Queue(Mutex::new(PendingCalls {
            last_id: 0,
            waiting: BTreeMap::new(),
            unsent: VecDeque::new(),
            charge,
            given_up: Vec::new(),
            task: None,
            gathering: false,
            ended: None,
            peer: PeerCondition::default(),
        }))
    }

    fn calls(&self) -> MutexGuard<'_, PendingCalls> {
        // Destructors come here. A second panic in one would abort the process, and hide the first.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a call. `Ok(None)` means that this connection has closed.
    pub(super) fn begin(
        self: &Arc<Queue>,
        limits: &RpcLimits,
        method: Method,
        body: Bytes,
        order: CallOrder,
        (timeout, until): (CallTimeout, Instant),
    ) -> Result<Option<Call>, CallError> {
        let (reply, answer) = oneshot::channel();
        let mut calls = self.calls();
        if calls.ended.is_some() {
            return Ok(None);
        }
        if calls.peer.is_unresponsive && !matches!(timeout, CallTimeout::Fixed(_)) {
            return Err(CallError::NotSent(Cause::Silent));
        }
        if !calls.has_room(body.len(), limits) || calls.waiting.len() >= limits.calls {
            return Err(CallError::NotSent(Cause::QueueFull));
        }
        calls.last_id += 1;
        let id = calls.last_id;
        calls.waiting.insert(
            id,
            Waiter {
                reply,
                sent: false,
                timeout,
                ordered_bytes: (order == CallOrder::Sequential).then_some(body.len()),
            },
        );
        let unsent_bytes = calls.charge.bytes() + body.len();
        calls.charge.resize(unsent_bytes);
        calls.unsent.push_back(Unsent {
            id,
            method,
            body,
            until,
        });
        let task = calls.task.take();
        drop(calls);
        task.inspect(Waker::wake_by_ref);
        Ok(Some(Call {
            queue: self.clone(),
            id,
            answer,
            over: false,
        }))
    }

    /// Passes frames to `send`, which returns whether it has space for more.
    pub(super) fn take(
        &self,
        cx: &mut Context<'_>,
        now: Instant,
        mut send: impl FnMut(&Frame, FrameLane) -> bool,
    ) -> TakenCall {
        let mut calls = self.calls();
        if let Some(cause) = &calls.ended {
            return TakenCall::End(cause.clone());
        }
        if !calls
            .task
            .as_ref()
            .is_some_and(|task| task.will_wake(cx.waker()))
        {
            calls.task = Some(cx.waker().clone());
        }
        if calls.waits_to_gather() {
            cx.waker().wake_by_ref();
            return TakenCall::Nothing;
        }
        let mut requests = 0;
        let cancelled = std::mem::take(&mut calls.given_up);
        let mut room = true;
        for &id in &cancelled {
            let cancel = Frame::plain(FrameKind::Cancel, id, Bytes::new());
            room = send(&cancel, FrameLane::BySize);
        }
        while room
            && let Some(Unsent {
                id,
                method,
                body,
                until,
            }) = calls.unsent.pop_front()
        {
            let unsent_bytes = calls.charge.bytes() - body.len();
            calls.charge.resize(unsent_bytes);
            let Some(lane) = calls.mark_sent(id) else {
                continue;
            };

            let request = Frame {
                kind: FrameKind::Request,
                method,
                id,
                patience: millis(until.since(now)),
                body,
            };
            requests += 1;
            room = send(&request, lane);
        }
        if requests + cancelled.len() == 0 {
            TakenCall::Nothing
        } else {
            TakenCall::Frames { requests }
        }
    }

    /// Delivers a reply to its caller. The reply to a cancelled call is dropped.
    pub(super) fn answer(&self, id: u64, reply: Result<Bytes, CallError>) {
        let waiter = self.calls().waiting.remove(&id);
        if let Some(waiter) = waiter {
            let _ = waiter.reply.send(reply);
        }
    }

    /// The peer's condition. It is reset once the connection has closed.
    pub(super) fn peer(&self) -> PeerCondition {
        let calls = self.calls();
        if calls.ended.is_none() {
            calls.peer
        } else {
            PeerCondition::default()
        }
    }

    /// Updates the peer's condition. Returns whether any call awaits a reply.
    pub(super) fn note(&self, change: impl FnOnce(&mut PeerCondition)) -> bool {
        let mut calls = self.calls();
        change(&mut calls.peer);
        !calls.waiting.is_empty()
    }

    /// Whether an unsent call would keep waiting on a silent peer.
    pub(super) fn has_unsent_patient_call(&self) -> bool {
        let calls = self.calls();
        calls
            .unsent
            .iter()
            .filter_map(|call| calls.waiting.get(&call.id))
            .any(|waiter| matches!(waiter.timeout, CallTimeout::WhileAlive(_)))
    }

    /// Fails the calls that can be retried elsewhere.
    pub(super) fn give_up_on_peer(&self) {
        let mut calls = self.calls();
        calls.peer.is_unresponsive = true;
        let ended: Vec<_> = calls
            .waiting
            .extract_if(.., |_, waiter| waiter.can_go_elsewhere())
            .collect();
        calls.given_up.extend(
            ended
                .iter()
                .filter(|(_, waiter)| waiter.sent)
                .map(|(id, _)| *id),
        );
        drop(calls);
        ended
            .into_iter()
            .for_each(|(_, waiter)| waiter.fail(&Cause::Silent));
    }

    /// Fails the calls if the peer is still being dialed. The dial continues.
    pub(super) fn fail_unless_connected(&self, cause: &Cause) {
        let mut calls = self.calls();
        let waiting = if calls.peer.is_connected {
            BTreeMap::new()
        } else {
            std::mem::take(&mut calls.waiting)
        };
        drop(calls);
        waiting.into_values().for_each(|waiter| waiter.fail(cause));
    }

    /// Marks as unsent the calls that the peer cannot have started. The connection must close afterwards.
    pub(super) fn keep_sent(&self, may_be_begun: impl Fn(u64) -> bool) {
        self.calls()
            .waiting
            .iter_mut()
            .for_each(|(id, waiter)| waiter.sent &= may_be_begun(*id));
    }

    pub(super) fn has_ended(&self) -> bool {
        self.calls().ended.is_some()
    }

    /// Closes the connection if no call is in flight.
    pub(super) fn end_if_unused(&self, cause: Cause) -> bool {
        let mut calls = self.calls();
        if calls.waiting.is_empty() && calls.ended.is_none() {
            calls.ended = Some(cause);
        }
        calls.ended.is_some()
    }

    /// Closes the connection: all calls fail with the first cause, and the task stops. Returns how many were in flight.
    pub(super) fn end(&self, cause: &Cause) -> usize {
        let mut calls = self.calls();
        calls.ended.get_or_insert_with(|| cause.clone());
        calls.unsent.clear();
        calls.charge.resize(0);
        let waiting = std::mem::take(&mut calls.waiting);
        let task = calls.task.take();
        drop(calls);
        task.inspect(Waker::wake_by_ref);
        let lost = waiting.len();
        waiting.into_values().for_each(|waiter| waiter.fail(cause));
        lost
    }

    /// Cancels call `id`. Returns whether it was sent, or `None` if it has completed.
    fn give_up(&self, id: u64) -> Option<bool> {
        let mut calls = self.calls();
        let waiter = calls.waiting.remove(&id)?;
        if waiter.sent && calls.ended.is_none() {
            calls.given_up.push(id);
            let task = calls.task.take();
            drop(calls);
            task.inspect(Waker::wake_by_ref);
        }
        Some(waiter.sent)
    }
}

impl Waiter {
    fn can_go_elsewhere(&self) -> bool {
        match self.timeout {
            CallTimeout::Fixed(_) => false,
            CallTimeout::WhileAlive(_) => !self.sent,
            CallTimeout::WhileResponsive(_) => true,
        }
    }

    fn fail(self, cause: &Cause) {
        let error = if self.sent {
            CallError::Unknown(cause.clone())
        } else {
            CallError::NotSent(cause.clone())
        };
        let _ = self.reply.send(Err(error));
    }
}

impl PendingCalls {
    /// One call of any size always fits, and Raft's are never refused for memory.
    fn has_room(&self, bytes: usize, limits: &RpcLimits) -> bool {
        let is_bulk = bytes > MAX_SMALL_BYTES && self.charge.owner() == MemoryOwner::Queues;
        let exceeds_share = is_bulk && bytes > self.charge.ledger().room(MemoryOwner::Queues);
        let exceeds_limit = self.charge.bytes() + bytes > limits.queue_bytes;
        self.unsent.is_empty() || !(exceeds_share || exceeds_limit)
    }

    /// Returns how call `id` is sent, or `None` if it has been cancelled.
    fn mark_sent(&mut self, id: u64) -> Option<FrameLane> {
        let waiter = self.waiting.get_mut(&id)?;
        waiter.sent = true;
        let Some(bytes) = waiter.ordered_bytes else {
            return Some(FrameLane::BySize);
        };

        let earlier = self.waiting.range(..id);
        let ahead: usize = earlier.filter_map(|(_, it)| it.ordered_bytes).sum();
        if ahead > 0 && ahead + bytes > MAX_UNPACED_BYTES {
            return Some(FrameLane::Paced);
        }
        Some(FrameLane::InOrder)
    }

    /// True every other time, while many calls are in flight and one is unsent.
    fn waits_to_gather(&mut self) -> bool {
        self.gathering =
            !self.gathering && !self.unsent.is_empty() && self.waiting.len() >= GATHER_FROM;
        self.gathering
    }
}

/// A call in flight. Dropping it cancels the call: an unsent one is discarded, and for a sent one the peer is told.
pub(super) struct Call {
    queue: Arc<Queue>,
    id: u64,
    answer: oneshot::Receiver<Result<Bytes, CallError>>,
    over: bool,
}

impl Call {
    /// Waits for the reply.
    pub(super) async fn reply(&mut self) -> Result<Bytes, CallError> {
        let reply = (&mut self.answer).await;
        self.over = true;
        reply.unwrap_or(Err(CallError::Unknown(Cause::Closed)))
    }

    pub(super) fn peer(&self) -> PeerCondition {
        self.queue.peer()
    }

    /// Fails the call with a timeout.
    pub(super) fn expire(mut self) -> CallError {
        self.over = true;
        match self.queue.give_up(self.id) {
            Some(false) => CallError::NotSent(Cause::Patience),
            Some(true) | None => CallError::Unknown(Cause::Patience),
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.over {
            self.queue.give_up(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FrameLane::{BySize, InOrder, Paced};
    use super::{Arc, CallOrder, CallTimeout, Context, Instant, Method, Queue, RpcLimits, Waker};
    use muster_model::memory::{MemoryLedger, MemoryOwner};
    use std::time::Duration;

    #[test]
    fn ordered_calls_get_flow_control_while_many_of_their_bytes_await_a_reply() {
        let queue = Arc::new(Queue::new(
            MemoryLedger::default().charge(MemoryOwner::Raft, 0),
        ));
        let mut calls = Vec::new();
        let mut send = |order, bytes| {
            let timeout = (CallTimeout::Fixed(Duration::ZERO), Instant::ZERO);
            let body = vec![0; bytes].into();
            calls.push(queue.begin(&RpcLimits::default(), Method(1), body, order, timeout));

            // The queue may first wait for further calls.
            let mut lane = None;
            while lane.is_none() {
                let mut context = Context::from_waker(Waker::noop());
                queue.take(&mut context, Instant::ZERO, |_, taken| {
                    lane = Some(taken);
                    true
                });
            }
            lane.unwrap()
        };

        assert_eq!(send(CallOrder::Sequential, 5_000), InOrder);
        assert_eq!(send(CallOrder::Any, 5_000), BySize);
        assert_eq!(send(CallOrder::Sequential, 3_000), InOrder);
        assert_eq!(send(CallOrder::Sequential, 300), Paced);

        queue.answer(1, Ok(Default::default()));
        assert_eq!(send(CallOrder::Sequential, 300), InOrder);
    }

    #[test]
    fn only_large_calls_that_are_not_rafts_are_refused_for_memory() {
        let ledger = MemoryLedger::new(Some(64 << 20));
        let queued = |owner| {
            let queue = Arc::new(Queue::new(ledger.charge(owner, 0)));
            [5 << 20, 1 << 20, 100].map(|bytes| {
                let timeout = (CallTimeout::Fixed(Duration::ZERO), Instant::ZERO);
                let body = vec![0; bytes].into();
                queue
                    .begin(
                        &RpcLimits::default(),
                        Method(1),
                        body,
                        CallOrder::Any,
                        timeout,
                    )
                    .is_ok()
            })
        };

        assert_eq!(queued(MemoryOwner::Queues), [true, false, true]);
        assert_eq!(queued(MemoryOwner::Raft), [true; 3]);
    }
}
