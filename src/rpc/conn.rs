//! The client's task for one connection: dial, handshake, then send requests and receive replies until it ends.

use super::checksum::{checked_hello, verify_hello};
use super::counters::{Counters, count};
use super::frame::{Frame, FrameKind};
use super::guard::{ClusterGuard, ClusterMark};
use super::hello::{self, Hello};
use super::queue::{Queue, TakenCall};
use super::round_trips::RoundTrips;
use super::serve::AgentFrames;
use super::tls_record::PartialRecord;
use super::wire::FrameStream;
use super::{CallError, Cause, PeerRole, RpcLimits};
use bytes::Bytes;
use muster_model::Instant;
use muster_model::simulation::is_at_bound;
use muster_runtime::{Runtime, os_text, timeout, watch};
use muster_tls::{AgentTls, PeekedStream, handshake_text, is_of_tls};
use std::collections::BTreeSet;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// How much longer than a client agent a server goes without a probe. Its leader's heartbeats show that the link works,
/// but they arrive on another connection. This one is half-open if the peer's host has rebooted since its last use.
const SERVER_PROBE_FACTOR: u32 = 5;
/// The limit on buffered outgoing bytes. Further requests stay in the queue, where they can still be cancelled.
const AHEAD: usize = 256 << 10;

/// State shared by all connections of a pool.
pub(super) struct PoolSide {
    pub(super) hello: Hello,
    pub(super) guard: Arc<ClusterGuard>,
    pub(super) limits: RpcLimits,
    pub(super) tls: Arc<AgentTls>,
    pub(super) source: super::SourceAddress,
    pub(super) counters: Counters,
    pub(super) round_trips: Mutex<RoundTrips>,
    /// Signals that a peer has reported its status.
    pub(super) statuses: watch::Sender<()>,
}

impl PoolSide {
    pub(super) fn round_trips(&self) -> MutexGuard<'_, RoundTrips> {
        self.round_trips.lock().expect("no panic while held")
    }
}

/// The round trip that a frame of `kind` ends. A status report answers no call, so it measures none.
fn round_trip(pinged: Option<Instant>, kind: Option<FrameKind>, now: Instant) -> Option<Duration> {
    let sent = pinged.filter(|_| kind != Some(FrameKind::CutOff))?;
    Some(now.since(sent))
}

pub(super) async fn run<R: Runtime>(queue: Arc<Queue>, side: Arc<PoolSide>, peer: SocketAddr) {
    let mut departures = side.guard.watch_departures();
    let opened = match timeout::<R, _>(side.limits.dial, open::<R>(&side, peer)).await {
        Ok(opened) => opened,
        Err(_) => Err(Cause::DialTimeout),
    };
    match opened {
        Ok(wire) => {
            count(&side.counters.connected);
            queue.note(|peer| peer.is_connected = true);
            let revoked = side.tls.revoked(wire.stream().issued_peer());
            let mut carrier = ConnectionDriver::<R, _>::new(&queue, &side, peer, wire);
            let cause = tokio::select! {
                biased;
                why = revoked => Cause::Tls(why),
                _ = departures.changed() => Cause::Closed,
                cause = std::future::poll_fn(|cx| carrier.poll(cx)) => cause,
            };
            let unfinished: BTreeSet<u64> = carrier.wire.large_out().unfinished().collect();
            queue.keep_sent(|id| !unfinished.contains(&id));
            if queue.end(&cause) > 0 {
                count(&side.counters.lost);
            }
        }
        Err(cause) => {
            count(&side.counters.refused);
            queue.end(&cause);
        }
    }
}

/// Connects, with TLS if it is configured, and exchanges hellos.
async fn open<R: Runtime>(
    side: &PoolSide,
    peer: SocketAddr,
) -> Result<AgentFrames<R::TcpStream>, Cause> {
    let began = R::now();
    let stream = side
        .source
        .connect::<R>(peer)
        .await
        .map_err(|e| Cause::Dial(e.to_string()))?;
    side.round_trips()
        .note(peer, R::now(), R::now().since(began));
    let stream = side
        .tls
        .call(
            PeekedStream::new(stream),
            peer.ip(),
            side.hello.datacenter.as_str(),
        )
        .await
        .map_err(Cause::Tls)?;
    let mut wire = FrameStream::new(stream, hello::MAX_HELLO_BYTES);
    // A server that rejects our certificate says so only after the handshake.
    let lost = |e: std::io::Error| match is_of_tls(&e) {
        true => Cause::Tls(handshake_text(&e)),
        false => Cause::Dial(e.to_string()),
    };
    wire.send(&checked_hello(side.hello.encode()))
        .await
        .map_err(lost)?;
    let greeted = R::now();
    let answer = wire.receive().await.map_err(lost)?;
    // A dial may have waited for a partition to end, and this exchange has not.
    side.round_trips()
        .note(peer, R::now(), R::now().since(greeted));
    wire.set_reply_limit(side.limits.reply);
    match answer.kind {
        FrameKind::Hello => {
            verify_hello(&answer).map_err(|error| {
                side.guard.note_frame_error(peer, error);
                Cause::Dial(error.to_string())
            })?;
            wire.end_handshake(R::now);
            side.hello
                .meet(&answer.body)
                .map(|_| wire)
                .map_err(Cause::Hello)
        }
        FrameKind::Refusal => Err(Cause::Hello(text(&answer.body))),
        other => Err(Cause::Dial(format!(
            "the peer began with a frame of kind {other:?}"
        ))),
    }
}

fn text(body: &[u8]) -> String {
    String::from_utf8_lossy(body).into_owned()
}

struct ConnectionDriver<'a, R: Runtime, S> {
    queue: &'a Queue,
    side: &'a PoolSide,
    peer: SocketAddr,
    wire: AgentFrames<S>,
    partial_record: PartialRecord,
    /// Since when the peer has owed us a frame. Cancelling a call does not reset it, because the peer answers a cancel
    /// too.
    owed_since: Option<Instant>,
    /// Whether this silence has already failed the calls that need a responsive peer.
    has_given_up: bool,
    /// Whether calls are held back until the peer responds.
    is_probing: bool,
    /// The peer's last frame reported that it is cut off, perhaps because it receives nothing at all.
    may_be_deaf: bool,
    /// The cluster in the credentials that were sent last.
    announced: Option<ClusterMark>,
    heard: Instant,
    /// When a call was sent on an idle connection. The peer answers at once, if only with a keepalive.
    pinged: Option<Instant>,
    /// The last time anything was sent or received.
    used: Instant,
    clock: Pin<Box<R::Sleep>>,
    armed: Instant,
}

impl<'a, R: Runtime, S: AsyncRead + AsyncWrite + Unpin> ConnectionDriver<'a, R, S> {
    fn new(queue: &'a Queue, side: &'a PoolSide, peer: SocketAddr, wire: AgentFrames<S>) -> Self {
        let (used, armed) = (R::now(), R::now() + side.limits.silence);
        let clock = Box::pin(R::sleep_until(armed));
        ConnectionDriver {
            queue,
            side,
            peer,
            partial_record: PartialRecord::none(wire.stream().ciphertext_bytes()),
            wire,
            owed_since: None,
            has_given_up: false,
            is_probing: false,
            may_be_deaf: false,
            announced: None,
            heard: used,
            pinged: None,
            used,
            clock,
            armed,
        }
    }

    /// Ready with the reason to end the connection.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Cause> {
        loop {
            if let Poll::Ready(Err(e)) = self.wire.poll_write(cx) {
                return Poll::Ready(
                    self.last_words(cx)
                        .unwrap_or_else(|| Cause::Lost(os_text(&e))),
                );
            }
            match self.take_calls(cx) {
                Ok(true) => continue,
                Ok(false) => {}
                Err(cause) => return Poll::Ready(cause),
            }
            // Read before checking for silence, because this process may have stalled.
            match self.wire.poll_read(cx) {
                Poll::Ready(Ok(())) => {
                    if let Err(cause) = self.hear() {
                        return Poll::Ready(cause);
                    }
                }
                Poll::Ready(Err(e)) => return Poll::Ready(Cause::Lost(os_text(&e))),
                Poll::Pending => {
                    self.note_partial_record();
                    return self.poll_clock(cx);
                }
            }
        }
    }

    /// Only the start of a record ends a silence. If its length is corrupt, it swallows all later frames.
    fn note_partial_record(&mut self) {
        let received = self.wire.stream().ciphertext_bytes();
        let has_begun = self.partial_record.note_pending(received, R::now);
        if has_begun && self.owed_since.is_some() {
            self.owed_since = self.partial_record.since();
        }
    }

    /// Reads what a peer sent before it closed: replies, and which calls it never started.
    fn last_words(&mut self, cx: &mut Context<'_>) -> Option<Cause> {
        while let Poll::Ready(Ok(())) = self.wire.poll_read(cx) {
            if let Err(cause) = self.hear() {
                return Some(cause);
            }
        }
        None
    }

    /// Whether a write must wait for a probe.
    fn may_be_dead(&self, now: Instant) -> bool {
        let (silence, unprobed) = (now.since(self.heard), self.side.limits.unprobed);
        if self.side.hello.role == PeerRole::Client {
            self.may_be_deaf || silence > unprobed
        } else {
            silence > unprobed.saturating_mul(SERVER_PROBE_FACTOR)
        }
    }

    /// Moves queued calls to the stream while it has space. Returns whether there were any.
    fn take_calls(&mut self, cx: &mut Context<'_>) -> Result<bool, Cause> {
        let is_full = |wire: &AgentFrames<S>| {
            is_at_bound("call-buffer", wire.unwritten(), AHEAD, 64) || wire.is_backlogged()
        };
        let now = R::now();
        if is_full(&self.wire) || self.is_probing {
            return Ok(false);
        }
        if self.may_be_dead(now) && self.queue.has_unsent_patient_call() {
            // A ping: every release answers a cancel with a keepalive, and no call has ID 0.
            self.wire
                .push(&Frame::plain(FrameKind::Cancel, 0, Bytes::new()));
            self.is_probing = true;
            self.owed_since.get_or_insert(now);
            return Ok(true);
        }
        let wire = &mut self.wire;
        let taken = self.queue.take(cx, now, |frame, lane| {
            let cluster = self.side.guard.cluster();
            if self.announced.replace(cluster) != Some(cluster)
                && let Some(credentials) = self.side.guard.credentials(cluster)
            {
                wire.push(&credentials);
            }
            if frame.kind == FrameKind::Cancel {
                wire.withdraw(frame.id);
            }
            wire.push_in(lane, frame);
            !is_full(wire)
        });
        match taken {
            TakenCall::Frames { requests } => {
                self.side
                    .counters
                    .requests
                    .fetch_add(requests as u64, std::sync::atomic::Ordering::Relaxed);
                if self.owed_since.is_none()
                    && now.since(self.used) >= self.side.limits.unresponsive / 3
                {
                    self.pinged = Some(now);
                }
                self.used = now;
                self.owed_since.get_or_insert(now);
                Ok(true)
            }
            TakenCall::Nothing => Ok(false),
            TakenCall::End(cause) => Err(cause),
        }
    }

    /// Dispatches the replies among the bytes read.
    fn hear(&mut self) -> Result<(), Cause> {
        self.used = R::now();
        (self.heard, self.is_probing) = (self.used, false);
        self.partial_record = PartialRecord::none(self.wire.stream().ciphertext_bytes());
        if self.has_given_up {
            // Before the replies, whose callers may call again at once.
            self.queue.note(|peer| peer.is_unresponsive = false);
        }
        loop {
            let next = self.wire.next();

            let kind = next
                .as_ref()
                .ok()
                .and_then(|frame| Some(frame.as_ref()?.kind));
            if let Some(took) = round_trip(self.pinged.take(), kind, self.used) {
                self.side.round_trips().note(self.peer, self.used, took);
            }

            match next {
                Ok(Some(frame)) => self.receive_frame(frame)?,
                Ok(None) => break,
                Err(e) => {
                    self.side.guard.note_frame_error(self.peer, e);
                    return Err(self.malformed(e.to_string()));
                }
            }
        }
        let is_transferring =
            self.wire.is_receiving() || self.wire.large_out().waits_since().is_some();
        let is_owed = self.queue.note(|peer| {
            peer.is_transferring = is_transferring;
            peer.chunk_acknowledged = self.wire.large_out().last_acknowledged();
        });
        (self.owed_since, self.has_given_up) = (is_owed.then_some(self.used), false);
        self.wire.check_rate(self.used).map_err(Cause::Lost)
    }

    fn receive_frame(&mut self, frame: Frame) -> Result<(), Cause> {
        self.may_be_deaf = frame.kind == FrameKind::CutOff;

        match frame.kind {
            FrameKind::Reply => self.queue.answer(frame.id, Ok(frame.body)),
            FrameKind::Refusal => self
                .queue
                .answer(frame.id, Err(CallError::Refused(text(&frame.body)))),
            FrameKind::Busy => self
                .queue
                .answer(frame.id, Err(CallError::NotSent(Cause::Busy))),
            FrameKind::Rejected => self.queue.answer(
                frame.id,
                Err(CallError::NotSent(Cause::Hello(text(&frame.body)))),
            ),
            // Release 0.6.0 sends its credentials to a server that has missed a recovery.
            FrameKind::Credentials | FrameKind::Alive => {}
            FrameKind::CutOff | FrameKind::Serving => {
                self.queue
                    .note(|peer| peer.is_cut_off = frame.kind == FrameKind::CutOff);
                self.side.statuses.send(());
            }
            FrameKind::GoAway => {
                let begun: BTreeSet<u64> = frame
                    .body
                    .as_chunks()
                    .0
                    .iter()
                    .map(|id| u64::from_le_bytes(*id))
                    .collect();
                self.queue.keep_sent(|id| begun.contains(&id));
                return Err(Cause::Closed);
            }
            FrameKind::Hello
            | FrameKind::Request
            | FrameKind::Cancel
            | FrameKind::Part
            | FrameKind::PartRead => {
                return Err(self.malformed(format!(
                    "a peer that answers sent a frame of kind {:?}",
                    frame.kind
                )));
            }
        }
        Ok(())
    }

    fn malformed(&self, why: String) -> Cause {
        count(&self.side.counters.malformed);
        Cause::Lost(why)
    }

    /// Sleeps until the nearest timeout. The timer is reset only when it fires, not on every call.
    fn poll_clock(&mut self, cx: &mut Context<'_>) -> Poll<Cause> {
        let limits = &self.side.limits;
        loop {
            // Restarting a large transfer elsewhere would cost more than waiting.
            let is_patient = self.has_given_up
                || self.wire.is_receiving()
                || limits.silence <= limits.unresponsive;
            let allowed = if is_patient {
                limits.silence
            } else {
                limits.unresponsive
            };
            let end = self
                .owed_since
                .map_or(self.used + limits.idle, |since| since + allowed);
            if self.armed > end {
                self.arm(end);
            }
            if self.clock.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if R::now() < end {
                self.arm(end);
            } else if self.owed_since.is_some() && !is_patient {
                self.has_given_up = true;
                self.queue.give_up_on_peer();
                // The cancels must be sent.
                cx.waker().wake_by_ref();
            } else if self.owed_since.is_some() {
                return Poll::Ready(Cause::Silent);
            } else if self.queue.end_if_unused(Cause::Closed) {
                return Poll::Ready(Cause::Closed);
            } else {
                self.used = R::now();
            }
        }
    }

    fn arm(&mut self, at: Instant) {
        self.clock.set(R::sleep_until(at));
        self.armed = at;
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, FrameKind, Instant, round_trip};

    #[test]
    fn only_the_answer_to_a_ping_measures_a_round_trip() {
        let took = Duration::from_millis(300);
        let measured = |pinged, kind| round_trip(pinged, Some(kind), Instant::ZERO + took);

        assert_eq!(measured(Some(Instant::ZERO), FrameKind::Alive), Some(took));
        assert_eq!(measured(Some(Instant::ZERO), FrameKind::CutOff), None);
        assert_eq!(measured(None, FrameKind::Alive), None);
    }
}
