//! A client's byte stream, with activity tracking.

use super::parse_error;
use crate::support::connection_charge::NoConnectionMemory;
use crate::support::connections::{AdmittedConnection, ConnectionPhase, WriteProgress};
use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use muster_api::request_target::TargetEscaper;
use muster_route::connection_memory::HttpStage;
use muster_runtime::{Runtime, TcpStream, timeout};
use muster_tls::{MaybeTls, PeekedStream};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The read size on a parked connection.
const GLANCE: usize = 256;

/// hyper doubles its buffer whenever a read fills it. Reads of this size keep it small, until more has been charged.
const SMALL_READ: usize = (16 << 10) - 1;

/// A lingering connection is closed when its client has sent nothing for this long.
const LINGER_PAUSE: Duration = Duration::from_secs(2);
const MAX_LINGER: Duration = Duration::from_secs(30);
const LINGER_READ: usize = 16 << 10;

/// A longer write must wait for a turn.
const SHORT_WRITE: usize = 128 << 10;
const TURN_BYTES: usize = 256 << 10;

pub(super) enum ClientStream<R: Runtime> {
    /// Plaintext on the HTTP port, TLS on the HTTPS port.
    Tcp(MaybeTls<PeekedStream<R::TcpStream>>),
    Unix(R::UnixStream),
}

/// Delegates a call to the inner stream.
macro_rules! either {
    ($this:expr, $stream:ident => $call:expr) => {
        match $this {
            ClientStream::Tcp($stream) => $call,
            ClientStream::Unix($stream) => $call,
        }
    };
}

impl<R: Runtime> AsyncRead for ClientStream<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_read(cx, buf))
    }
}

impl<R: Runtime> AsyncWrite for ClientStream<R> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        either!(self, stream => stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_shutdown(cx))
    }
}

/// A stream that reports its traffic to its [`AdmittedConnection`], and can put back bytes that were read ahead.
///
/// Large responses are written in turns, a few connections at a time. Otherwise 200 watchers with 10 MB each would all
/// be copying at once, and a small request would queue behind them.
///
/// It also adapts hyper to what Go's server does. Request targets are escaped, parse errors get a body, and a client's
/// EOF is hidden until its response is sent. hyper's own `half_close` would never end an abandoned stream.
pub(super) struct WatchedStream<'a, R: Runtime> {
    stream: ClientStream<R>,
    connection: &'a AdmittedConnection,
    ahead: Bytes,
    turns: Arc<Semaphore>,
    turn: WriteTurn,
    /// Whether the socket is reset when it is closed, also by the kernel after a crash.
    resets_on_close: bool,
    escaper: TargetEscaper,
    /// Whether the client has closed its sending side after a complete request.
    is_half_closed: bool,
    /// Whether hyper waits for a read at which that was hidden.
    has_hidden_eof: bool,
    /// What is yet to be sent in place of hyper's response to a parse error.
    substitute: Bytes,
    /// What has arrived of the present request's head.
    head_bytes: usize,
}

/// How a client's input has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InputEnd {
    /// In order. The client may still read.
    Closed,
    Broken,
}

/// Whether hyper's connection has ended because there was no room for a request's head.
pub(super) fn is_out_of_memory(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|it| it.downcast_ref::<io::Error>());
    let inner = cause.and_then(io::Error::get_ref);
    inner.is_some_and(|it| it.is::<NoConnectionMemory>())
}

enum WriteTurn {
    None,
    Awaited(BoxFuture<'static, Option<OwnedSemaphorePermit>>),
    Held(Option<OwnedSemaphorePermit>),
}

impl<'a, R: Runtime> WatchedStream<'a, R> {
    pub(super) fn new(
        stream: ClientStream<R>,
        connection: &'a AdmittedConnection,
        turns: Arc<Semaphore>,
    ) -> WatchedStream<'a, R> {
        WatchedStream {
            stream,
            connection,
            ahead: Bytes::new(),
            turns,
            turn: WriteTurn::None,
            resets_on_close: false,
            escaper: TargetEscaper::default(),
            is_half_closed: false,
            has_hidden_eof: false,
            substitute: Bytes::new(),
            head_bytes: 0,
        }
    }

    pub(super) fn into_client(self) -> ClientStream<R> {
        self.stream
    }

    fn set_reset_on_close(&mut self, resets: bool) {
        let had = std::mem::replace(&mut self.resets_on_close, resets);
        match &self.stream {
            ClientStream::Tcp(stream) if resets && !had => stream.socket().reset_on_close(),
            ClientStream::Tcp(stream) if had && !resets => stream.socket().close_in_order(),
            ClientStream::Tcp(_) | ClientStream::Unix(_) => {}
        }
    }

    /// A turn lasts for one write attempt, so a client that does not read cannot hold one.
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<Option<OwnedSemaphorePermit>> {
        let mut awaited = match std::mem::replace(&mut self.turn, WriteTurn::None) {
            WriteTurn::Held(turn) => return Poll::Ready(turn),
            WriteTurn::Awaited(awaited) => awaited,
            WriteTurn::None => {
                let turns = self.turns.clone();
                Box::pin(async move { turns.acquire_owned().await.ok() })
            }
        };
        self.turn = match awaited.as_mut().poll(cx) {
            Poll::Pending => WriteTurn::Awaited(awaited),
            Poll::Ready(turn) => {
                // Yield to all other ready tasks.
                cx.waker().wake_by_ref();
                WriteTurn::Held(turn)
            }
        };
        Poll::Pending
    }

    /// Makes `bytes` the next ones read. They are copied, so that they do not pin their buffer.
    pub(super) fn put_back(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.ahead = [bytes, &self.ahead].concat().into();
        }
    }

    /// Completes when the client's input ends. After a client has pipelined data nothing more is read, so that it
    /// cannot fill our memory, and its disconnect is noticed later. hyper behaves the same during a request.
    pub(super) async fn input_end(&mut self) -> InputEnd {
        poll_fn(|cx| match ready!(self.poll_input(cx)) {
            true => Poll::Pending,
            false if self.is_half_closed => {
                self.connection.mark_abandoned();
                Poll::Ready(InputEnd::Closed)
            }
            false => Poll::Ready(InputEnd::Broken),
        })
        .await
    }

    /// Waits for input without consuming it. Returns false if the client disconnects first.
    pub(super) async fn has_input(&mut self) -> bool {
        poll_fn(|cx| self.poll_input(cx)).await
    }

    /// Discards the rest of a request after its response. A close with unread input would reset the connection, and a
    /// client that is still sending would see that instead of the response.
    pub(super) async fn linger(&mut self) {
        let mut space = vec![0; LINGER_READ];
        let discarding = async {
            while let Ok(Ok(1..)) =
                timeout::<R, _>(LINGER_PAUSE, self.stream.read(&mut space)).await
            {}
        };
        let _still_sending = timeout::<R, _>(MAX_LINGER, discarding).await;
    }

    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if !self.ahead.is_empty() {
            return Poll::Ready(true);
        }
        let mut space = [0; GLANCE];
        let mut buf = ReadBuf::new(&mut space);
        let read = ready!(self.poll_socket(cx, &mut buf));
        if read.is_err() || buf.filled().is_empty() {
            return Poll::Ready(false);
        }
        self.put_back(buf.filled());
        Poll::Ready(true)
    }

    /// Reads from the socket, and escapes request targets.
    fn poll_socket(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.is_half_closed {
            return Poll::Ready(Ok(()));
        }

        let before = buf.filled().len();
        let polled = if buf.remaining() <= SMALL_READ || self.connection.activity.has_large_buffer()
        {
            Pin::new(&mut self.stream).poll_read(cx, buf)
        } else {
            Pin::new(&mut (&mut self.stream).take(SMALL_READ as u64)).poll_read(cx, buf)
        };
        match ready!(polled) {
            // TLS without `close_notify`. No request is cut short by it.
            Err(error)
                if error.kind() == io::ErrorKind::UnexpectedEof
                    && self.escaper.is_at_boundary() => {}
            read => read?,
        }

        let input = &buf.filled()[before..];
        if input.is_empty() {
            self.is_half_closed = buf.remaining() > 0 && self.escaper.is_at_boundary();
            return Poll::Ready(Ok(()));
        }

        self.note_input(input.len()).map_err(io::Error::other)?;
        if let Some(escaped) = self.escaper.escape(input) {
            buf.set_filled(before);
            self.ahead = escaped.into();
            self.read_ahead(buf);
        }
        Poll::Ready(Ok(()))
    }

    /// Records that a request is arriving, and charges a long head as it grows.
    fn note_input(&mut self, count: usize) -> Result<(), NoConnectionMemory> {
        let activity = &self.connection.activity;
        let phase = activity.phase();
        if phase == ConnectionPhase::Idle {
            activity.enter(ConnectionPhase::Arriving, R::now());
        }
        if phase != ConnectionPhase::Arriving {
            self.head_bytes = 0;
        }

        // The last read may have brought the body, so only the earlier ones are known to be of the head.
        let head_bytes = self.head_bytes;
        self.head_bytes += count;
        if head_bytes > SMALL_READ {
            activity.fit_http(HttpStage::Buffered { head_bytes })?;
        }
        Ok(())
    }

    fn read_ahead(&mut self, buf: &mut ReadBuf<'_>) {
        let count = self.ahead.len().min(buf.remaining());
        buf.put_slice(&self.ahead[..count]);
        self.ahead.advance(count);
    }

    /// Whether hyper must not see the EOF yet, at which it would drop the request and its response.
    fn hides_eof(&self) -> bool {
        self.is_half_closed
            && (self.connection.activity.owes_response() || self.connection.activity.is_sending())
    }

    fn poll_substitute(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.substitute.is_empty() {
            let count = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.substitute))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.substitute.advance(count);
        }
        Poll::Ready(Ok(()))
    }

    /// Records progress: a connection that is receiving its response is not idle.
    fn sent(&self, count: usize) {
        if count > 0 && self.connection.activity.phase() == ConnectionPhase::Idle {
            self.connection
                .activity
                .enter(ConnectionPhase::Idle, R::now());
        }
    }
}

impl<R: Runtime> AsyncRead for WatchedStream<'_, R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.ahead.is_empty() {
            self.read_ahead(buf);
            return Poll::Ready(Ok(()));
        }

        ready!(self.poll_socket(cx, buf))?;
        self.has_hidden_eof = self.hides_eof();
        if !self.has_hidden_eof {
            return Poll::Ready(Ok(()));
        }

        // A client that has gone resets the connection when its response arrives.
        if !self.connection.activity.is_sending() {
            self.connection.mark_abandoned();
        }
        // `poll_flush` wakes the task once the response is sent.
        Poll::Pending
    }
}

impl<R: Runtime> AsyncWrite for WatchedStream<'_, R> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // The rest of a value could look like anything, so only the start of a response counts.
        let is_start = !self.connection.activity.is_sending();
        self.connection.activity.sends(WriteProgress::Begun);
        if is_start
            && let [written] = bufs
            && let Some(substitute) = parse_error::explained(written)
        {
            self.substitute = substitute;
            return Poll::Ready(Ok(written.len()));
        }

        if self.connection.activity.has_open_ended_body() {
            self.set_reset_on_close(true);
        }

        let count = match bufs.iter().position(|buf| buf.len() > SHORT_WRITE) {
            None => ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, bufs))?,
            Some(long) => {
                let _turn = ready!(self.poll_turn(cx));
                let part = io::IoSlice::new(&bufs[long][..bufs[long].len().min(TURN_BYTES)]);
                ready!(
                    Pin::new(&mut self.stream)
                        .poll_write_vectored(cx, &[&bufs[..long], &[part]].concat())
                )?
            }
        };
        self.sent(count);
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_substitute(cx))?;
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.connection.activity.sends(WriteProgress::Done);

        if self.has_hidden_eof && !self.hides_eof() {
            self.has_hidden_eof = false;
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS sends an alert, and the connection must not be parked while that waits.
        self.connection.activity.sends(WriteProgress::Begun);
        if self.connection.activity.has_open_ended_body() {
            self.set_reset_on_close(true);
            return Poll::Ready(Ok(()));
        }

        self.set_reset_on_close(false);
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
