//! Real sockets for simulated tasks, and the pacing of simulated time.
//!
//! Everything runs on the simulation's thread. Left alone, madsim would jump to the next event. The pacer instead
//! blocks in `epoll` until real time has reached that event, or a socket is ready.

use mio::event::Source;
use mio::net::TcpStream;
use mio::{Events, Interest, Token};
use muster_checker::Nanos;
use rustix::time::{ClockId, clock_gettime};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The longest wait for a socket, and the longest stretch of simulated time between two looks at the sockets.
const MAX_STEP: Nanos = 20_000_000;
/// The simulated time that woken tasks get before the thread blocks again.
const SETTLING: Duration = Duration::from_micros(50);
const MAX_EVENTS: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readiness {
    Readable,
    Writable,
}

struct Reactor {
    poll: mio::Poll,
    events: Events,
    waiting: BTreeMap<(Token, Readiness), Waker>,
    registered: usize,
}

thread_local! {
    static REACTOR: RefCell<Option<Reactor>> = const { RefCell::new(None) };
}

/// Creates this thread's reactor.
pub(super) fn begin() -> io::Result<()> {
    REACTOR.set(Some(Reactor {
        poll: mio::Poll::new()?,
        events: Events::with_capacity(MAX_EVENTS),
        waiting: BTreeMap::new(),
        registered: 0,
    }));
    Ok(())
}

/// Drops the reactor while the world exists, because its wakers may own tasks.
pub(super) fn end() {
    drop(REACTOR.take());
}

/// `f` must return the wakers that it removes: dropping one may drop a task, whose sockets call this again.
fn with_reactor<T>(f: impl FnOnce(&mut Reactor) -> T) -> Option<T> {
    let call = |reactor: &RefCell<Option<Reactor>>| reactor.borrow_mut().as_mut().map(f);
    REACTOR.try_with(call).ok().flatten()
}

/// Reads a clock of the real host. madsim replaces the C library's clocks, and `rustix` does not use those.
pub(super) fn real_time(clock: ClockId) -> Nanos {
    let time = clock_gettime(clock);
    time.tv_sec as Nanos * 1_000_000_000 + time.tv_nsec as Nanos
}

/// Keeps simulated time at the pace of real time, forever. `lag` is raised to how late events happen.
///
/// Time counts from this call, not from the first poll: programs may be told of the cluster in between.
pub(super) fn keep_pace(lag: &Cell<Duration>) -> impl Future<Output = io::Error> {
    pace_from(now(), real_time(ClockId::Monotonic), lag)
}

async fn pace_from(simulated_start: Nanos, real_start: Nanos, lag: &Cell<Duration>) -> io::Error {
    let real_now = || simulated_start + (real_time(ClockId::Monotonic) - real_start);

    loop {
        let latest = now() + MAX_STEP;
        let due = world::with(|w| w.next_event()).map_or(latest, |at| at.min(latest));
        let ready = match wait_for_sockets(Duration::from_nanos(due.saturating_sub(real_now()))) {
            Ok(ready) => ready,
            Err(error) => return error,
        };

        let real = real_now();
        lag.set(
            lag.get()
                .max(Duration::from_nanos(real.saturating_sub(due))),
        );
        KernelWait::after(Duration::from_nanos(real.min(latest).saturating_sub(now()))).await;

        ready.into_iter().for_each(Waker::wake);
        KernelWait::after(SETTLING).await;
    }
}

/// Blocks the thread, and returns the tasks whose sockets are ready.
fn wait_for_sockets(timeout: Duration) -> io::Result<Vec<Waker>> {
    let wait = |reactor: &mut Reactor| {
        match reactor.poll.poll(&mut reactor.events, Some(timeout)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(Vec::new()),
            result => result?,
        }

        let mut ready = Vec::new();
        for event in &reactor.events {
            if event.is_readable() || event.is_read_closed() || event.is_error() {
                ready.extend(
                    reactor
                        .waiting
                        .remove(&(event.token(), Readiness::Readable)),
                );
            }
            if event.is_writable() || event.is_write_closed() || event.is_error() {
                ready.extend(
                    reactor
                        .waiting
                        .remove(&(event.token(), Readiness::Writable)),
                );
            }
        }
        Ok(ready)
    };
    with_reactor(wait).expect("the reactor has begun")
}

/// A non-blocking socket of the real host. One task at a time may wait for each [`Readiness`].
#[derive(Debug)]
pub(super) struct RealSocket<S> {
    pub socket: S,
    token: Token,
}

impl<S: Source> RealSocket<S> {
    pub fn new(mut socket: S) -> io::Result<RealSocket<S>> {
        let register = |reactor: &mut Reactor| {
            reactor.registered += 1;
            let token = Token(reactor.registered);
            let interest = Interest::READABLE | Interest::WRITABLE;
            reactor
                .poll
                .registry()
                .register(&mut socket, token, interest)
                .map(|()| token)
        };

        let token = with_reactor(register).ok_or(io::ErrorKind::NotConnected)??;
        Ok(RealSocket { socket, token })
    }

    /// Repeats `operation` whenever the socket is ready, until it no longer would block.
    pub async fn when<T>(
        &self,
        readiness: Readiness,
        mut operation: impl FnMut(&S) -> io::Result<T>,
    ) -> io::Result<T> {
        poll_fn(|cx| self.attempt(cx, readiness, &mut operation)).await
    }

    fn attempt<T>(
        &self,
        cx: &Context<'_>,
        readiness: Readiness,
        operation: impl FnOnce(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        match operation(&self.socket) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let key = (self.token, readiness);
                drop(with_reactor(|reactor| {
                    reactor.waiting.insert(key, cx.waker().clone())
                }));
                Poll::Pending
            }
            result => Poll::Ready(result),
        }
    }
}

impl<S> Drop for RealSocket<S> {
    fn drop(&mut self) {
        let keys = [Readiness::Readable, Readiness::Writable].map(|it| (self.token, it));
        drop(with_reactor(|reactor| {
            keys.map(|key| reactor.waiting.remove(&key))
        }));
    }
}

impl RealSocket<TcpStream> {
    pub async fn connect(addr: SocketAddr) -> io::Result<RealSocket<TcpStream>> {
        let stream = RealSocket::new(TcpStream::connect(addr)?)?;

        let is_connected = |socket: &TcpStream| match (socket.take_error()?, socket.peer_addr()) {
            (Some(error), _) => Err(error),
            (None, Err(error)) if error.kind() == io::ErrorKind::NotConnected => {
                Err(io::ErrorKind::WouldBlock.into())
            }
            (None, peer) => peer.map(drop),
        };
        stream.when(Readiness::Writable, is_connected).await?;
        Ok(stream)
    }
}

impl AsyncRead for RealSocket<TcpStream> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.attempt(cx, Readiness::Readable, |mut socket| {
            socket.read(buf.initialize_unfilled())
        });
        read.map_ok(|length| buf.advance(length))
    }
}

impl AsyncWrite for RealSocket<TcpStream> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.attempt(cx, Readiness::Writable, |mut socket| socket.write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.shutdown(Shutdown::Write))
    }
}
