//! Parks blocking queries and idle connections without their buffers.
//!
//! hyper keeps two 8 KiB buffers and its own state while a request is open, which for a blocking query is minutes. So a
//! request that has to wait is parked: its hyper connection is dropped, and only the socket, any pipelined bytes and
//! the pending response remain. When the response is ready, a new hyper connection reads a stand-in request head and
//! sends it.
//!
//! The life of `GET /v1/kv/x?index=7`:
//!
//! | step | hyper | here |
//! |---|---|---|
//! | the head arrives | reads it, calls the service | `answer` puts the future into the connection's slot |
//! | no response yet, nothing to send | is dropped with its buffers | `drive` takes the future out; the socket stays |
//! | `x` changes | | the future completes, and its response goes into the slot |
//! | the client gets it | a new connection reads the saved head | the service finds the response in the slot |
//!
//! Three cases need care. A request with a body cannot be replayed, so it is never parked. A connection that is still
//! sending would lose bytes, so it is not dropped. Pipelined requests that hyper has already read are put back into the
//! stream.
//!
//! A server with many connections also parks them between requests, and any server does so after a large body, which
//! has grown hyper's read buffer. That is safe because a response leaves its connection open only if the request's body
//! was read to its end: a new connection would take the rest of it for a request.

use super::answer::AnswerBody;
use super::reply::{self, HttpReply};
use super::stream::{InputEnd, WatchedStream};
use crate::support::connections::{ConnectionActivity, ConnectionPhase, ConnectionSignal};
use bytes::Bytes;
use hyper::body::{Body, Incoming};
use hyper::header::CONNECTION;
use hyper::{Method, Request, Version};
use muster_model::Instant;
use muster_runtime::Runtime;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Connections that are opened while this many exist are parked between requests. The others keep their buffers, which
/// saves them two allocations a request.
pub(super) const MAX_BUFFERED_IDLE: usize = 256;

/// hyper's read buffer begins with this size, and a larger body grows it.
const INITIAL_BUFFER: u64 = 8 << 10;

/// After a body a connection is parked only this much later, so that a busy writer keeps its buffer.
const WRITER_PAUSE: Duration = Duration::from_millis(20);

/// A client that has closed its sending side looks like one that has gone. And a blocking query whose result is on its
/// way from a server looks like one that waits. So an EOF ends a query only once that is this old.
const HALF_CLOSE_GRACE: Duration = Duration::from_secs(1);

type PendingAnswer<'a> = Pin<Box<dyn Future<Output = HttpReply> + Send + 'a>>;

/// Holds a connection's blocking request, shared by hyper's service and the connection's task. A connection answers one
/// request at a time, so one slot is enough.
pub(super) struct ParkingSlot<'a>(Mutex<SlotState<'a>>);

enum SlotState<'a> {
    Nothing,
    /// A request that is still waiting.
    Waiting(ParkedRequest<'a>),
    /// The response of a parked request. The next request to arrive is its replayed head.
    Answered(HttpReply),
    /// hyper has the whole response to its last request. Once that is sent, the connection can be parked, but not
    /// before this time.
    Finished(Option<Instant>),
    /// The last response closes the connection, while its client may still be sending.
    Closing,
}

/// What decides whether a connection is parked between requests.
pub(super) struct IdleRule {
    is_crowded: bool,
    /// Whether hyper's present connection has read a large body.
    has_grown_buffer: AtomicBool,
}

/// When a connection is parked after a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IdleParking {
    Never,
    AtOnce,
    AfterPause,
}

impl IdleRule {
    /// For a new connection of hyper's. `is_crowded` refers to [`MAX_BUFFERED_IDLE`].
    pub(super) fn new(is_crowded: bool) -> IdleRule {
        IdleRule {
            is_crowded,
            has_grown_buffer: AtomicBool::new(false),
        }
    }

    /// Decides for the next request. `body_bytes` is `None` for a chunked body.
    pub(super) fn after_request(&self, body_bytes: Option<u64>) -> IdleParking {
        if body_bytes.is_none_or(|bytes| bytes > INITIAL_BUFFER) {
            self.has_grown_buffer.store(true, Ordering::Relaxed);
        }

        if self.has_grown_buffer.load(Ordering::Relaxed) {
            return IdleParking::AfterPause;
        }
        match (self.is_crowded, body_bytes) {
            (false, _) => IdleParking::Never,
            (true, Some(0)) => IdleParking::AtOnce,
            (true, _) => IdleParking::AfterPause,
        }
    }
}

pub(super) struct ParkedRequest<'a> {
    head: Bytes,
    answer: PendingAnswer<'a>,
}

/// Why driving a connection stopped.
pub(super) enum Driven<'a> {
    Ended(hyper::Result<()>),
    /// Its request is blocking and all earlier responses were sent, so it can be parked.
    Waits(ParkedRequest<'a>),
    /// It is between two requests, so it can be parked.
    Idle,
}

/// Whether a request may block and can be parked. One with a body cannot.
pub(super) fn may_wait(request: &Request<Incoming>) -> bool {
    request.body().is_end_stream() && is_blocking(request)
}

/// Whether a request has the parameters of a blocking query.
pub(super) fn is_blocking(request: &Request<Incoming>) -> bool {
    let blocks = |pair: &str| matches!(pair.split_once('='), Some(("index" | "hash", value)) if !matches!(value, "" | "0"));
    let mut pairs = request.uri().query().unwrap_or_default().split('&');
    request.method() == Method::GET && pairs.any(blocks)
}

/// A stand-in head that makes hyper frame the response like the original. For a GET without a body, only the HTTP
/// version and keep-alive matter.
pub(super) fn stand_in(request: &Request<Incoming>) -> Bytes {
    let version: &[u8] = if request.version() == Version::HTTP_10 {
        b"HTTP/1.0"
    } else {
        b"HTTP/1.1"
    };
    let mut head = [b"GET / ", version, b"\r\n"].concat();
    for value in request.headers().get_all(CONNECTION) {
        head.extend_from_slice(&[b"Connection: ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend_from_slice(b"\r\n");
    head.into()
}

impl<'a> ParkingSlot<'a> {
    pub(super) fn new() -> ParkingSlot<'a> {
        ParkingSlot(Mutex::new(SlotState::Nothing))
    }

    fn held(&self) -> MutexGuard<'_, SlotState<'a>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the response of a parked request for the service.
    pub(super) fn bring(&self, reply: HttpReply) {
        *self.held() = SlotState::Answered(reply);
    }

    /// Notes what becomes of the connection after `reply`.
    pub(super) fn finish<R: Runtime>(
        &self,
        reply: &HttpReply,
        had_body: bool,
        parking: IdleParking,
    ) {
        if had_body && reply::closes_connection(reply) {
            *self.held() = SlotState::Closing;
            return;
        }
        if !matches!(reply.body(), AnswerBody::Whole(_)) {
            return;
        }

        let not_before = match parking {
            IdleParking::Never => return,
            IdleParking::AtOnce => None,
            IdleParking::AfterPause => Some(R::now() + WRITER_PAUSE),
        };
        *self.held() = SlotState::Finished(not_before);
    }

    /// Whether the last request's body may still be arriving.
    pub(super) fn is_closing(&self) -> bool {
        matches!(*self.held(), SlotState::Closing)
    }

    /// Empties the slot for a new request, and returns the stored response.
    pub(super) fn brought(&self) -> Option<HttpReply> {
        let mut held = self.held();
        match std::mem::replace(&mut *held, SlotState::Nothing) {
            SlotState::Answered(reply) => Some(reply),
            // Left over from a request that hyper abandoned. Otherwise no new request could precede its response.
            SlotState::Waiting(_) => None,
            SlotState::Finished(_) | SlotState::Closing | SlotState::Nothing => None,
        }
    }

    /// Awaits `answer` in the slot, from where it can be parked. `head` is its stand-in.
    pub(super) async fn answer(
        &self,
        head: Bytes,
        answer: impl Future<Output = HttpReply> + Send + 'a,
    ) -> HttpReply {
        *self.held() = SlotState::Waiting(ParkedRequest {
            head,
            answer: Box::pin(answer),
        });
        poll_fn(|cx| self.poll_answer(cx)).await
    }

    fn poll_answer(&self, cx: &mut Context<'_>) -> Poll<HttpReply> {
        let mut held = self.held();
        // The service of a dropped connection is never polled.
        let SlotState::Waiting(waiting) = &mut *held else {
            return Poll::Pending;
        };
        let reply = ready!(waiting.answer.as_mut().poll(cx));
        *held = SlotState::Nothing;
        Poll::Ready(reply)
    }

    /// Drives `connection` until it ends or can be parked.
    pub(super) async fn drive<R: Runtime, C>(
        &self,
        connection: &mut C,
        activity: &ConnectionActivity,
    ) -> Driven<'a>
    where
        C: Future<Output = hyper::Result<()>> + Unpin,
    {
        let mut timer = None;

        poll_fn(|cx| match Pin::new(&mut *connection).poll(cx) {
            Poll::Ready(ended) => Poll::Ready(Driven::Ended(ended)),
            // hyper must first finish sending an earlier response.
            Poll::Pending if activity.is_sending() => Poll::Pending,
            Poll::Pending => {
                ready!(self.poll_pause::<R>(cx, &mut timer));
                self.take_parkable().map_or(Poll::Pending, Poll::Ready)
            }
        })
        .await
    }

    /// Waits out the pause of a finished connection. A busy writer shares one `timer` among the requests of a pause.
    fn poll_pause<R: Runtime>(
        &self,
        cx: &mut Context<'_>,
        timer: &mut Option<Pin<Box<R::Sleep>>>,
    ) -> Poll<()> {
        let SlotState::Finished(Some(end)) = *self.held() else {
            return Poll::Ready(());
        };

        while R::now() < end {
            let sleep = timer.get_or_insert_with(|| Box::pin(R::sleep_until(end)));
            ready!(sleep.as_mut().poll(cx));
            *timer = None;
        }
        Poll::Ready(())
    }

    fn take_parkable(&self) -> Option<Driven<'a>> {
        let mut held = self.held();
        match std::mem::replace(&mut *held, SlotState::Nothing) {
            SlotState::Waiting(waiting) => Some(Driven::Waits(waiting)),
            SlotState::Finished(_) => Some(Driven::Idle),
            other @ (SlotState::Answered(_) | SlotState::Closing | SlotState::Nothing) => {
                // A stored response is for the service, which hyper has not called yet.
                *held = other;
                None
            }
        }
    }
}

impl ParkedRequest<'_> {
    /// Awaits the response of a parked request, and puts its head back into `stream`. `None` if the client disconnected
    /// or the connection is to be closed.
    pub(super) async fn answer<R: Runtime>(
        mut self,
        stream: &mut WatchedStream<'_, R>,
        activity: &ConnectionActivity,
    ) -> Option<HttpReply> {
        activity.enter(ConnectionPhase::Parked, R::now());
        activity.charge_parked(true);
        let grace_end = R::now() + HALF_CLOSE_GRACE;
        let abandoned = async {
            if stream.input_end().await == InputEnd::Closed {
                Box::pin(R::sleep_until(grace_end)).await;
            }
        };

        // A disconnect comes first, because nobody would read the response.
        let reply = tokio::select! {
            biased;
            () = abandoned => None,
            reply = &mut self.answer => Some(reply),
            () = activity.ordered(ConnectionSignal::Cut) => None,
        }?;
        activity.charge_resumed();
        stream.put_back(&self.head);
        Some(reply)
    }
}

/// Parks an idle connection until a request begins or the server closes it. Returns false if the client disconnects.
pub(super) async fn park_idle<R: Runtime>(
    stream: &mut WatchedStream<'_, R>,
    activity: &ConnectionActivity,
) -> bool {
    activity.enter(ConnectionPhase::ParkedIdle, R::now());
    activity.charge_parked(false);
    let is_open = tokio::select! {
        biased;
        is_open = stream.has_input() => is_open,
        // hyper closes it, with TLS's alert.
        () = activity.ordered(ConnectionSignal::Finish) => true,
    };

    activity.enter(ConnectionPhase::Arriving, R::now());
    is_open
}

#[cfg(test)]
mod tests {
    use super::{Driven, IdleParking, IdleRule, ParkedRequest, ParkingSlot};
    use crate::http::stream::WatchedStream;
    use crate::http::{plaintext, reply};
    use crate::support::connections::{
        Admission, ConnectionActivity, ConnectionLimits, ConnectionPhase, ConnectionSignal,
        Connections, WriteProgress,
    };
    use bytes::Bytes;
    use hyper::StatusCode;
    use muster_model::Instant;
    use muster_runtime::tokio::Tokio;
    use muster_runtime::{Runtime, TcpListener};
    use std::future::{Future, pending};
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    #[test]
    fn a_crowd_is_parked_and_its_writers_only_after_a_pause() {
        let rule = IdleRule::new(true);

        assert_eq!(rule.after_request(Some(10)), IdleParking::AfterPause);
        assert_eq!(rule.after_request(Some(0)), IdleParking::AtOnce);
    }

    #[test]
    fn a_grown_buffer_is_dropped_without_a_crowd_whatever_request_follows() {
        for large in [Some(400_000), None] {
            let rule = IdleRule::new(false);
            assert_eq!(rule.after_request(Some(10)), IdleParking::Never);

            assert_eq!(rule.after_request(large), IdleParking::AfterPause);
            assert_eq!(rule.after_request(Some(0)), IdleParking::AfterPause);
        }
    }

    #[test]
    fn a_connection_that_has_something_to_send_is_not_taken_apart_before_it_was_sent() {
        let (place, activity) = (ParkingSlot::new(), ConnectionActivity::new(Instant::ZERO));
        let mut cx = Context::from_waker(Waker::noop());
        let service = async {
            place.answer(Bytes::new(), pending()).await;
            Ok(())
        };
        let mut connection = pin!(service);
        activity.sends(WriteProgress::Begun);
        {
            let mut driven = pin!(place.drive::<Tokio, _>(&mut connection, &activity));
            assert!(driven.as_mut().poll(&mut cx).is_pending());
            activity.sends(WriteProgress::Done);
            assert!(matches!(
                driven.as_mut().poll(&mut cx),
                Poll::Ready(Driven::Waits(_))
            ));
        }
        let mut driven = pin!(place.drive::<Tokio, _>(&mut connection, &activity));
        assert!(
            driven.as_mut().poll(&mut cx).is_pending(),
            "it was taken once"
        );
    }

    #[test]
    fn an_answer_that_is_there_at_once_takes_nothing_apart() {
        let (place, activity) = (ParkingSlot::new(), ConnectionActivity::new(Instant::ZERO));
        let mut cx = Context::from_waker(Waker::noop());
        let service = async {
            let reply = place
                .answer(Bytes::new(), async { reply::empty(StatusCode::OK) })
                .await;
            assert_eq!(reply.status(), StatusCode::OK);
            pending().await
        };
        let mut connection = pin!(service);
        let mut driven = pin!(place.drive::<Tokio, _>(&mut connection, &activity));
        assert!(driven.as_mut().poll(&mut cx).is_pending());
        assert!(place.brought().is_none());
    }

    #[test]
    fn a_parked_connection_is_cut_though_its_answer_does_not_come() {
        Tokio::block_on(async {
            let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
            let listener = Tokio::tcp_listen(SocketAddr::new(here, 0)).await.unwrap();
            let _client = Tokio::tcp_connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            let (stream, _) = TcpListener::accept(&listener).await.unwrap();
            let connections = Connections::new(
                ConnectionLimits {
                    connections: 1,
                    per_client: 1,
                    idle: Duration::from_secs(120),
                    arrival: Duration::from_secs(10),
                },
                crate::support::connection_room::ConnectionRoom::new::<Tokio>(),
            );
            let Admission::Admitted(admitted) = connections.admit(here, Tokio::now()) else {
                panic!("there is room")
            };
            let mut stream = WatchedStream::<Tokio>::new(
                plaintext::<Tokio>(stream),
                &admitted,
                tokio::sync::Semaphore::new(1).into(),
            );
            let waiting = ParkedRequest {
                head: Bytes::new(),
                answer: Box::pin(pending()),
            };
            let mut answer = pin!(waiting.answer(&mut stream, &admitted.activity));
            connections.order_all(ConnectionSignal::Finish);
            let polled =
                std::future::poll_fn(|cx| Poll::Ready(answer.as_mut().poll(cx).is_pending())).await;
            assert!(polled && admitted.activity.phase() == ConnectionPhase::Parked);
            connections.order_all(ConnectionSignal::Cut);
            assert!(answer.await.is_none());
        });
    }
}
