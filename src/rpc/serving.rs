//! Serves one accepted connection. A single task reads requests, drives their handlers and writes the replies.

use super::backpressure::ReplyGate;
use super::counters::{Counters, count};
use super::error::long_reply;
use super::frame::{Frame, FrameKind};
use super::guard::{ClusterGuard, PeerCredentials};
use super::serve::AgentFrames;
use super::tls_record::PartialRecord;
use super::{Method, RpcLimits, ServerStatus};
use bytes::Bytes;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_model::Instant;
use muster_model::memory::{MemoryCharge, MemoryOwner};
use muster_model::simulation::{if_planted, is_at_bound};
use muster_runtime::{Executor, Runtime, TaskPlacement, TcpStream, timeout, watch};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Backpressure: with more bytes of replies queued, handlers [pause](super::backpressure) and nothing is read.
const REPLIES: usize = 1 << 20;

/// Replies built before they are written and the task yields. One change may wake 100,000 handlers, and neither the
/// client nor this server's heartbeats can wait for all of them.
const MAX_REPLIES_IN_A_ROW: usize = 128;

/// The bytes of a blocking query that are exempt from [`RpcLimits::in_flight_bytes`], because their number has its own
/// limit.
const FREE_WAIT_BYTES: usize = 1 << 10;

/// The keepalive interval. A client's timeouts may be shorter than this server's.
const MAX_SIGN_INTERVAL: Duration = Duration::from_millis(333);

/// The same while only blocking queries wait, as on the connection of every idle client agent. The client's timeouts,
/// and so its failover times, are the same: a keepalive may be half a second late.
const MAX_IDLE_SIGN_INTERVAL: Duration = Duration::from_millis(500);
/// Those keepalives are due at multiples of this, so that one wake-up of a thread serves many connections.
const IDLE_SIGN_TICK_NANOS: u64 = 20_000_000;

/// How long a TLS record may stay incomplete. The largest takes a second at the minimum rate.
///
/// TLS cannot check a record's length until that many bytes have arrived. If the length is corrupt, the requests
/// behind it are swallowed, while our keepalives tell the client to go on waiting.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// The memory of a request in flight, besides its handler's future and its body.
const REQUEST_BYTES: usize = 256;
/// The charge changes in these steps, so that most requests leave the ledger alone.
const CHARGE_STEP: usize = 4 << 10;

/// A request's ID and result.
type ServedOutcome = (u64, Result<Bytes, String>);

/// A connection after its hello. `B` starts the handler of a request.
pub(super) struct Serving<'a, R: Runtime, B, F> {
    wire: AgentFrames<R::TcpStream>,
    begin: B,
    /// That of the first request.
    first_method: Option<Method>,
    limits: &'a RpcLimits,
    counters: &'a Counters,
    guard: &'a ClusterGuard,
    peer: SocketAddr,
    /// The last ones that the peer has sent.
    credentials: Option<PeerCredentials>,
    running: FuturesUnordered<Abortable<F>>,
    gate: Arc<ReplyGate>,
    in_flight: BTreeMap<u64, RequestInProgress>,
    /// The number of blocking queries in flight, and the bytes of all bodies.
    waits: usize,
    bytes: usize,
    /// For its buffers and handlers.
    charge: MemoryCharge,
    /// A cancel arrived, so a keepalive is due even if nothing is in flight.
    owes_sign: bool,
    /// The last frame sent, the last frame received, and the last scan for expired requests.
    spoke: Instant,
    heard: Instant,
    swept: Instant,
    partial_record: PartialRecord,
    /// Since when the stream has accepted none of the queued bytes.
    blocked: Option<Instant>,
    clock: Pin<Box<R::Sleep>>,
    armed: Instant,
}

struct RequestInProgress {
    until: Instant,
    bytes: usize,
    weight: RequestWeight,
    abort: AbortHandle,
}

/// How a request counts towards the limits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestWeight {
    /// It completes soon, so it may delay reading further requests.
    Short,
    /// A blocking query, which must not.
    Wait,
}

/// Why [`Serving::poll`] is ready.
enum ServingEvent {
    /// The connection belongs on another executor. No handler has been polled.
    Misplaced(Executor),
    /// It has ended, for this reason.
    Ended(String),
}

impl<'a, R, B, F> Serving<'a, R, B, F>
where
    R: Runtime,
    B: Fn(u64, Method, Bytes) -> F,
    F: Future<Output = ServedOutcome>,
{
    pub(super) fn new(
        wire: AgentFrames<R::TcpStream>,
        begin: B,
        limits: &'a RpcLimits,
        counters: &'a Counters,
        guard: &'a ClusterGuard,
        peer: SocketAddr,
    ) -> Self {
        let now = R::now();
        let armed = now + limits.idle * 2;
        Serving {
            partial_record: PartialRecord::none(wire.stream().ciphertext_bytes()),
            wire,
            begin,
            first_method: None,
            limits,
            counters,
            guard,
            peer,
            credentials: None,
            running: FuturesUnordered::new(),
            gate: Arc::default(),
            in_flight: BTreeMap::new(),
            waits: 0,
            bytes: 0,
            charge: R::ledger().charge(MemoryOwner::Connections, 0),
            owes_sign: false,
            spoke: now,
            heard: now,
            swept: now,
            blocked: None,
            clock: Box::pin(R::sleep_until(armed)),
            armed,
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Serves requests and reports each change of `status`. Returns the reason why the connection ended.
    pub(super) async fn run(
        &mut self,
        mut status: watch::Receiver<ServerStatus>,
        placement: &TaskPlacement,
        executor_of: &(dyn Fn(Method) -> Executor + Sync),
    ) -> String {
        let mut reported = ServerStatus::Serving;
        loop {
            let here = placement.executor();
            self.charge_on(here);
            let destination = |method| Some(executor_of(method)).filter(|it| *it != here);

            tokio::select! {
                biased;
                Ok(new) = status.wait_for(|status| *status != reported) => reported = new,
                event = poll_fn(|cx| self.poll(cx, &destination)) => match event {
                    ServingEvent::Ended(why) => return why,
                    ServingEvent::Misplaced(executor) => {
                        self.move_to(executor, placement).await;
                        continue;
                    }
                },
            }
            let kind = match reported {
                ServerStatus::Serving => FrameKind::Serving,
                ServerStatus::CutOff => FrameKind::CutOff,
                ServerStatus::Closing => {
                    return self
                        .go_away()
                        .await
                        .map_or_else(|e| e.to_string(), |()| "graceful shutdown".to_owned());
                }
            };
            self.push(&Frame::plain(kind, 0, Bytes::new()));
        }
    }

    /// Raft's entries must not displace clients, so its connections count as its own memory.
    fn charge_on(&mut self, executor: Executor) {
        let owner = match executor {
            Executor::Control => MemoryOwner::Raft,
            Executor::Main => MemoryOwner::Connections,
        };
        if owner != self.charge.owner() {
            self.charge = self.charge.ledger().charge(owner, self.charge.bytes());
        }
    }

    fn update_charge(&mut self) {
        let handlers = self.in_flight.len() * (size_of::<F>() + REQUEST_BYTES);
        let bytes = self.wire.buffer_bytes() + handlers + self.bytes;
        self.charge.resize(bytes.next_multiple_of(CHARGE_STEP));
    }

    async fn move_to(&mut self, executor: Executor, placement: &TaskPlacement) {
        placement.move_to(executor).await;
        self.wire.stream_mut().socket_mut().adopt();
        self.arm(self.armed);
    }

    /// Sends the finished replies, then lists the other calls that were started. The caller sets the timeout.
    async fn go_away(&mut self) -> io::Result<()> {
        self.running.clear();

        // Without the list, a write that was never started has an unknown outcome. So it must not wait behind a large
        // reply that outlasts the shutdown.
        if self.has_large_replies() {
            let grace = self.limits.silence / 2;
            let sending = poll_fn(|cx| self.poll_large_replies(cx));
            timeout::<R, _>(grace, sending).await.unwrap_or(Ok(()))?;
        }
        let unfinished: Vec<u64> = self.wire.large_out().unfinished().collect();
        for &id in &unfinished {
            self.wire.withdraw(id);
        }

        self.wire.flush().await?;

        let started = self.in_flight.keys().chain(&unfinished);
        let mut list: Bytes = started.flat_map(|id| id.to_le_bytes()).collect();
        if_planted!("unlisted-calls" => list.clear());
        self.wire
            .send(&Frame::plain(FrameKind::GoAway, 0, list))
            .await?;

        self.wire.shutdown().await;
        self.wire.linger().await;
        Ok(())
    }

    fn has_large_replies(&self) -> bool {
        self.wire.large_out().unfinished().next().is_some()
    }

    /// Sends the large replies as fast as the peer acknowledges them, and discards its requests.
    fn poll_large_replies(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.wire.set_reading(true);
        loop {
            while self.wire.next().map_err(io::Error::other)?.is_some() {}

            ready!(self.wire.poll_write(cx))?;
            if !self.has_large_replies() {
                return Poll::Ready(Ok(()));
            }
            ready!(self.wire.poll_read(cx))?;
        }
    }

    /// `destination` names the executor for a first request, if that is not the current one.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        destination: &dyn Fn(Method) -> Option<Executor>,
    ) -> Poll<ServingEvent> {
        loop {
            let heard = match self.read(cx) {
                Ok(heard) => heard,
                Err(why) => return Poll::Ready(ServingEvent::Ended(why)),
            };
            if let Some(executor) = self.first_method.and_then(destination) {
                return Poll::Ready(ServingEvent::Misplaced(executor));
            }

            let full = !self.has_room();
            let has_more = self.drive_handlers(cx);
            let stuck = self.is_stuck();
            self.sign();
            if let Err(why) = self.write(cx) {
                return Poll::Ready(ServingEvent::Ended(why));
            }
            self.update_charge();
            if has_more {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if heard || (stuck && !self.is_stuck()) || (full && self.has_room()) {
                continue;
            }
            match self.poll_clock(cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(why)) => return Poll::Ready(ServingEvent::Ended(why)),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Polls the woken handlers and queues their replies. Returns whether more may be ready.
    fn drive_handlers(&mut self, cx: &mut Context<'_>) -> bool {
        for _ in 0..MAX_REPLIES_IN_A_ROW {
            let is_stuck = self.is_stuck();
            let polled = self
                .gate
                .scope(is_stuck, || self.running.poll_next_unpin(cx));

            match polled {
                Poll::Ready(Some(Ok((id, outcome)))) => self.reply(id, outcome),
                // An aborted handler was accounted for when it was cancelled.
                Poll::Ready(Some(Err(_))) => {}
                Poll::Ready(None) | Poll::Pending => {
                    if is_stuck || !self.gate.resume_one() {
                        return false;
                    }
                }
            }
        }
        true
    }

    /// Whether the peer reads too slowly for more replies to be built.
    fn is_stuck(&self) -> bool {
        is_at_bound("reply-buffer", self.wire.unwritten(), REPLIES, 64) || self.wire.is_backlogged()
    }

    fn reply(&mut self, id: u64, outcome: Result<Bytes, String>) {
        if self.forget(id).is_none() {
            return;
        }
        let frame = match outcome {
            Ok(body) if body.len() > self.limits.reply => {
                let text = long_reply(body.len(), self.limits.reply);
                Frame::plain(FrameKind::Refusal, id, text.into())
            }
            Ok(body) => Frame::plain(FrameKind::Reply, id, body),
            Err(mut text) => {
                text.truncate(text.floor_char_boundary(self.limits.frame));
                Frame::plain(FrameKind::Refusal, id, text.into())
            }
        };
        self.push(&frame);
    }

    fn push(&mut self, frame: &Frame) {
        self.spoke = R::now();
        self.owes_sign = false;
        self.wire.push(frame);
    }

    /// Answers a cancel with a keepalive, unless another frame is about to be sent.
    fn sign(&mut self) {
        if self.owes_sign {
            self.push(&Frame::plain(FrameKind::Alive, 0, Bytes::new()));
        }
    }

    fn write(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        self.wire.set_reading(self.has_room());
        let before = self.wire.unwritten();
        let done = self.wire.poll_write(cx);
        self.blocked = match self.wire.unwritten() {
            0 => None,
            left => self
                .blocked
                .filter(|_| left == before)
                .or_else(|| Some(R::now())),
        };
        match done {
            Poll::Ready(Err(e)) => Err(e.to_string()),
            Poll::Ready(Ok(())) | Poll::Pending => Ok(()),
        }
    }

    /// Starts the requests already read, then reads once more if there is capacity. Returns whether it read anything.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, String> {
        self.begin_requests()?;
        if !self.has_room() {
            return Ok(false);
        }

        let polled = self.wire.poll_read(cx);
        let received = self.wire.stream().ciphertext_bytes();
        match polled {
            Poll::Ready(Ok(())) => {
                self.heard = R::now();
                self.partial_record = PartialRecord::none(received);
                self.begin_requests()?;
                Ok(true)
            }
            Poll::Ready(Err(e)) => Err(e.to_string()),
            Poll::Pending => {
                self.partial_record.note_pending(received, R::now);
                Ok(false)
            }
        }
    }

    /// The limit is soft by one body: a single request of any legal size is always accepted.
    fn has_room(&self) -> bool {
        self.in_flight.len() - self.waits < self.limits.in_flight
            && self.bytes < self.limits.in_flight_bytes
            && !self.is_stuck()
    }

    fn begin_requests(&mut self) -> Result<(), String> {
        while self.has_room() {
            match self.wire.next() {
                Ok(Some(frame)) => self.receive_frame(frame)?,
                Ok(None) => return self.wire.check_rate(self.heard),
                Err(e) => {
                    self.guard.note_frame_error(self.peer, e);
                    return Err(self.malformed(e.to_string()));
                }
            }
        }
        Ok(())
    }

    fn receive_frame(&mut self, frame: Frame) -> Result<(), String> {
        match frame.kind {
            FrameKind::Request => self.receive_request(frame),
            FrameKind::Credentials => {
                let credentials = PeerCredentials::decode(&frame.body)
                    .map_err(|e| self.malformed(e.to_string()))?;
                self.credentials = Some(credentials);
                Ok(())
            }
            FrameKind::Cancel => {
                self.owes_sign = true;
                self.wire.withdraw(frame.id);
                if self.forget(frame.id).is_some() {
                    count(&self.counters.abandoned);
                }
                Ok(())
            }
            other => {
                Err(self.malformed(format!("a peer that asks sent a frame of kind {other:?}")))
            }
        }
    }

    fn receive_request(&mut self, frame: Frame) -> Result<(), String> {
        let Frame {
            id,
            method,
            patience: timeout,
            body,
            ..
        } = frame;
        if self.in_flight.contains_key(&id) {
            return Err(self.malformed(format!("request id {id} is in use")));
        }
        count(&self.counters.requests);
        self.first_method.get_or_insert(method);
        if let Some(caller) = &self.credentials
            && let Err(refusal) = self.guard.check_incoming(caller)
        {
            self.push(&Frame::plain(
                FrameKind::Rejected,
                id,
                refusal.to_string().into(),
            ));
            return Ok(());
        }

        let timeout = Duration::from_millis(timeout.into());
        let weight = if timeout > self.limits.long_wait {
            RequestWeight::Wait
        } else {
            RequestWeight::Short
        };
        if weight == RequestWeight::Wait && self.waits >= self.limits.waiting {
            self.push(&Frame::plain(FrameKind::Busy, id, Bytes::new()));
            return Ok(());
        }
        let (abort, registration) = AbortHandle::new_pair();
        let bytes = if weight == RequestWeight::Wait {
            body.len().saturating_sub(FREE_WAIT_BYTES)
        } else {
            body.len()
        };
        self.waits += usize::from(weight == RequestWeight::Wait);
        self.bytes += bytes;
        self.in_flight.insert(
            id,
            RequestInProgress {
                until: self.heard + timeout + self.limits.overtime,
                bytes,
                weight,
                abort,
            },
        );
        self.running
            .push(Abortable::new((self.begin)(id, method, body), registration));
        Ok(())
    }

    /// Releases a request's share of the limits, and aborts it if it still runs.
    fn forget(&mut self, id: u64) -> Option<()> {
        let request = self.in_flight.remove(&id)?;
        self.waits -= usize::from(request.weight == RequestWeight::Wait);
        self.bytes -= request.bytes;
        request.abort.abort();
        Some(())
    }

    fn malformed(&self, why: String) -> String {
        count(&self.counters.malformed);
        why
    }

    /// Sleeps until the next timer and handles it. An error is the reason to close. The timer is reset only when it
    /// fires, not on every request.
    fn poll_clock(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), String>> {
        loop {
            let due = self.due();
            if self.armed > due {
                self.arm(due);
            }
            if self.clock.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            let now = R::now();
            if now < due {
                self.arm(due);
                continue;
            }
            return Poll::Ready(self.fall_due(now));
        }
    }

    fn fall_due(&mut self, now: Instant) -> Result<(), String> {
        let unacknowledged = self
            .wire
            .large_out()
            .waits_since()
            .filter(|_| self.has_room());
        if self.blocked.is_some()
            || unacknowledged.is_some_and(|since| now.since(since) >= self.limits.stalled)
        {
            return Err("the peer reads nothing".to_owned());
        }
        if !self.is_at_work() {
            return Err("idle".to_owned());
        }
        if self.has_room() {
            self.wire.check_rate(now)?;

            let is_overdue = |since| now.since(since) >= RECORD_TIMEOUT;
            if self.partial_record.since().is_some_and(is_overdue) {
                return Err(format!(
                    "a TLS record is incomplete after {RECORD_TIMEOUT:?}"
                ));
            }
        }
        self.drop_expired(now);
        self.push(&Frame::plain(FrameKind::Alive, 0, Bytes::new()));
        Ok(())
    }

    /// Whether the client is waiting for this side. A request that is still arriving counts.
    fn is_at_work(&self) -> bool {
        !self.in_flight.is_empty() || self.is_receiving() || self.has_large_replies()
    }

    fn is_receiving(&self) -> bool {
        self.wire.is_receiving() || self.partial_record.since().is_some()
    }

    fn due(&self) -> Instant {
        match self.blocked {
            Some(since) => since + self.limits.stalled,
            None if self.is_at_work() => self.next_sign(),
            None => self.heard.max(self.spoke) + self.limits.idle * 2,
        }
    }

    fn next_sign(&self) -> Instant {
        let timeout = self.limits.unresponsive.min(self.limits.silence);

        // The first frame after a request is the client's measure of the round trip.
        let is_idle =
            self.waits == self.in_flight.len() && self.heard < self.spoke && !self.is_receiving();
        if is_idle {
            idle_keepalive_due(self.spoke, timeout)
        } else {
            keepalive_due(self.spoke, timeout)
        }
    }

    /// Aborts the requests whose timeouts have expired. It scans all of them, so it runs less often than keepalives.
    fn drop_expired(&mut self, now: Instant) {
        if now.since(self.swept) < self.limits.silence {
            return;
        }
        self.swept = now;
        let expired: Vec<u64> = self
            .in_flight
            .iter()
            .filter(|(_, request)| request.until <= now)
            .map(|(&id, _)| id)
            .collect();
        for id in expired {
            count(&self.counters.abandoned);
            self.forget(id);
        }
    }

    fn arm(&mut self, at: Instant) {
        self.clock.set(R::sleep_until(at));
        self.armed = at;
    }
}

/// When a keepalive follows the frame sent at `spoke`, for a peer that waits `timeout`.
fn keepalive_due(spoke: Instant, timeout: Duration) -> Instant {
    spoke + MAX_SIGN_INTERVAL.min(timeout / 3)
}

/// The same while only blocking queries wait.
fn idle_keepalive_due(spoke: Instant, timeout: Duration) -> Instant {
    let latest = (spoke + MAX_IDLE_SIGN_INTERVAL.min(timeout / 2)).as_nanos();
    let on_tick = Instant::from_nanos(latest - latest % IDLE_SIGN_TICK_NANOS);
    on_tick.max(keepalive_due(spoke, timeout))
}

#[cfg(test)]
mod tests {
    use super::idle_keepalive_due;
    use muster_model::Instant;
    use std::collections::BTreeSet;
    use std::time::Duration;

    fn a_second_of_frames() -> impl Iterator<Item = Instant> {
        (0..1_000).map(|millis| Instant::ZERO + Duration::from_millis(millis))
    }

    #[test]
    fn an_idle_keepalive_leaves_half_of_any_timeout_for_its_delivery() {
        for timeout in [3, 30, 300, 1_000, 9_000].map(Duration::from_millis) {
            for spoke in a_second_of_frames() {
                let interval = idle_keepalive_due(spoke, timeout).since(spoke);
                assert!(
                    !interval.is_zero() && interval <= timeout / 2,
                    "{interval:?} of {timeout:?}"
                );
            }
        }
    }

    #[test]
    fn idle_connections_get_two_keepalives_a_second_and_share_their_timers() {
        let mut timers = BTreeSet::new();
        for spoke in a_second_of_frames() {
            let due = idle_keepalive_due(spoke, Duration::from_secs(1));
            assert!(due.since(spoke) > Duration::from_millis(480));
            timers.insert(due);
        }

        assert_eq!(timers.len(), 50);
    }
}
