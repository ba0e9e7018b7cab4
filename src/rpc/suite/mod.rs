//! The contract of RPC as tests for any runtime. Each *law* is a function that panics if it is broken.
//!
//! A law takes a host address to listen on, and waits only for events that must happen.

mod calls;
mod faults;
mod hostile;
mod progress;

pub use calls::{
    a_reply_beyond_the_limit_is_refused_in_its_stead, a_wait_does_not_hold_back_other_calls,
    handlers_in_flight_are_bounded, many_calls_share_one_connection,
    refusals_reach_the_caller_as_text, what_cannot_be_queued_was_not_sent,
    work_nobody_waits_for_is_dropped,
};
pub use faults::{
    a_busy_peer_is_not_a_silent_one, a_dead_peer_leaves_the_outcome_unknown,
    a_dropped_pool_ends_its_connections, a_hello_that_does_not_come_is_not_waited_for,
    a_refused_dial_was_not_sent, a_restarted_peer_is_reached_again, a_silent_peer_is_dropped,
    calls_given_up_do_not_hide_silence,
};
pub use hostile::{
    a_connection_that_says_nothing_is_closed, a_giant_frame_closes_its_connection,
    a_request_id_in_use_closes_its_connection, another_datacenter_is_refused,
    connections_of_an_address_are_bounded, expired_work_is_dropped_without_being_told,
    garbage_closes_its_connection_and_no_other,
};
pub use progress::ordered_calls_are_not_overtaken;
pub use progress::{
    a_living_peer_gets_overtime, a_request_on_its_way_is_answered_with_signs_of_life,
    a_server_tells_when_it_is_cut_off, a_short_silence_fails_only_calls_that_can_go_elsewhere,
    a_small_call_passes_large_ones, a_stopping_server_gives_up_a_slow_reply,
    a_stopping_server_tells_which_calls_it_began,
};

use super::checksum::checked_hello;
use super::frame::{Frame, FrameKind};
use super::wire::FrameStream;
use super::{
    CallError, Caller, Counters, Handler, Hello, Method, PeerRole, RpcLimits, RpcPool,
    ServerStatus, serve,
};
use bytes::Bytes;
use muster_model::{Datacenter, NodeName};
use muster_runtime::{Runtime, TcpListener, sleep, timeout, watch};
use muster_tls::MaybeTls;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// Far longer than anything here takes, even on a busy host.
const LONG: Duration = Duration::from_secs(9);

/// Every law, one after the other.
pub async fn every_law<R: Runtime>(host: IpAddr) {
    many_calls_share_one_connection::<R>(host).await;
    refusals_reach_the_caller_as_text::<R>(host).await;
    a_reply_beyond_the_limit_is_refused_in_its_stead::<R>(host).await;
    handlers_in_flight_are_bounded::<R>(host).await;
    a_wait_does_not_hold_back_other_calls::<R>(host).await;
    what_cannot_be_queued_was_not_sent::<R>(host).await;
    work_nobody_waits_for_is_dropped::<R>(host).await;
    a_refused_dial_was_not_sent::<R>(host).await;
    a_dead_peer_leaves_the_outcome_unknown::<R>(host).await;
    a_silent_peer_is_dropped::<R>(host).await;
    calls_given_up_do_not_hide_silence::<R>(host).await;
    a_busy_peer_is_not_a_silent_one::<R>(host).await;
    a_hello_that_does_not_come_is_not_waited_for::<R>(host).await;
    a_restarted_peer_is_reached_again::<R>(host).await;
    a_dropped_pool_ends_its_connections::<R>(host).await;
    another_datacenter_is_refused::<R>(host).await;
    garbage_closes_its_connection_and_no_other::<R>(host).await;
    a_giant_frame_closes_its_connection::<R>(host).await;
    a_request_id_in_use_closes_its_connection::<R>(host).await;
    a_connection_that_says_nothing_is_closed::<R>(host).await;
    connections_of_an_address_are_bounded::<R>(host).await;
    expired_work_is_dropped_without_being_told::<R>(host).await;
    a_small_call_passes_large_ones::<R>(host).await;
    ordered_calls_are_not_overtaken::<R>(host).await;
    a_request_on_its_way_is_answered_with_signs_of_life::<R>(host).await;
    a_living_peer_gets_overtime::<R>(host).await;
    a_short_silence_fails_only_calls_that_can_go_elsewhere::<R>(host).await;
    a_server_tells_when_it_is_cut_off::<R>(host).await;
    a_stopping_server_tells_which_calls_it_began::<R>(host).await;
    a_stopping_server_gives_up_a_slow_reply::<R>(host).await;
}

/// Replies with the body.
const ECHO: Method = Method(1);
/// Refuses with the body as text.
const REFUSE: Method = Method(2);
/// Replies when the gate opens.
const GATED: Method = Method(3);
/// Replies with as many zeros as the body has bytes, times 1024.
const SWELL: Method = Method(4);
/// Replies with the number of calls that have begun before it, and the size of its body.
const TURN: Method = Method(5);

/// A handler whose every step a test can observe.
#[derive(Clone, Default)]
struct Watched(Arc<Seen>);

struct Seen {
    counts: Mutex<Counts>,
    changed: Notify,
    status: watch::Sender<ServerStatus>,
}

impl Default for Seen {
    fn default() -> Seen {
        Seen {
            counts: Mutex::default(),
            changed: Notify::new(),
            status: watch::channel(ServerStatus::Serving).0,
        }
    }
}

#[derive(Default, Clone, Copy)]
struct Counts {
    running: usize,
    most_running: usize,
    begun: usize,
    open: bool,
}

impl Watched {
    fn change(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.0.counts.lock().expect("no panic while held"));
        self.0.changed.notify_waiters();
    }

    fn counts(&self) -> Counts {
        *self.0.counts.lock().expect("no panic while held")
    }

    fn open_gate(&self) {
        self.change(|c| c.open = true);
    }

    /// Waits until `condition` holds of what was seen.
    async fn until(&self, condition: impl Fn(Counts) -> bool) {
        loop {
            let mut changed = std::pin::pin!(self.0.changed.notified());
            changed.as_mut().enable();
            if condition(self.counts()) {
                return;
            }
            changed.await;
        }
    }
}

struct Running(Watched);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.change(|c| c.running -= 1);
    }
}

impl Handler for Watched {
    async fn handle(&self, _: Caller, method: Method, body: Bytes) -> Result<Bytes, String> {
        self.change(|c| {
            c.begun += 1;
            c.running += 1;
            c.most_running = c.most_running.max(c.running);
        });
        let _running = Running(self.clone());
        match method {
            ECHO => Ok(body),
            GATED => {
                self.until(|c| c.open).await;
                Ok(body)
            }
            SWELL => Ok(vec![0; body.len() << 10].into()),
            TURN => Ok(format!("{}: {}", self.counts().begun - 1, body.len()).into()),
            REFUSE => Err(String::from_utf8_lossy(&body).into_owned()),
            Method(unknown) => Err(format!("no method {unknown}")),
        }
    }

    fn status(&self) -> watch::Receiver<ServerStatus> {
        self.0.status.subscribe()
    }
}

struct Server<R: Runtime> {
    addr: SocketAddr,
    handler: Watched,
    counters: Arc<Counters>,
    task: R::JoinHandle<()>,
}

impl<R: Runtime> Server<R> {
    async fn start(host: IpAddr, limits: RpcLimits) -> Server<R> {
        Server::start_at(SocketAddr::new(host, 0), limits).await
    }

    async fn start_at(addr: SocketAddr, limits: RpcLimits) -> Server<R> {
        let listener = R::tcp_listen(addr).await.expect("the host is ours");
        let addr = listener.local_addr().expect("it listens");
        let (handler, counters) = (Watched::default(), Arc::new(Counters::default()));
        let task = R::spawn(serve::<R, _>(
            listener,
            hello("dc1", "server"),
            handler.clone(),
            (limits, Arc::default()),
            counters.clone(),
        ));
        Server {
            addr,
            handler,
            counters,
            task,
        }
    }

    /// Stops the server as a crash would, and waits until it has.
    async fn stop(&mut self) {
        R::abort(&self.task);
        let _ = (&mut self.task).await;
    }
}

fn hello(datacenter: &str, node: &str) -> Hello {
    let (datacenter, node) = (Datacenter::parse(datacenter), NodeName::parse(node));
    Hello {
        role: PeerRole::Server,
        datacenter: datacenter.expect("a valid name"),
        node: node.expect("a valid name"),
    }
}

fn pool<R: Runtime>(limits: RpcLimits) -> RpcPool<R> {
    RpcPool::new(hello("dc1", "caller"), limits, Arc::default())
}

/// Starts a call in its own task.
fn spawn_call<R: Runtime>(
    pool: &RpcPool<R>,
    to: SocketAddr,
    method: Method,
    body: &'static [u8],
    time_limit: Duration,
) -> R::JoinHandle<Result<Bytes, CallError>> {
    let pool = pool.clone();
    R::spawn(async move {
        pool.call(to, method, Bytes::from_static(body), time_limit)
            .await
    })
}

/// A raw connection that has completed the hello.
async fn met<R: Runtime>(to: SocketAddr) -> FrameStream<MaybeTls<R::TcpStream>> {
    let stream = R::tcp_connect(to).await.expect("it listens");
    greeted::<R, _>(MaybeTls::Plain(stream), &hello("dc1", "raw")).await
}

/// Exchanges hellos on either end of a raw connection.
pub(super) async fn greeted<R: Runtime, S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin>(
    stream: MaybeTls<S>,
    own: &Hello,
) -> FrameStream<MaybeTls<S>> {
    let mut wire = FrameStream::new(stream, 8 << 20);
    wire.send(&checked_hello(own.encode()))
        .await
        .expect("the peer is there");

    let first = wire.receive().await.expect("a hello comes");
    assert_eq!(first.kind, FrameKind::Hello);
    wire.end_handshake(R::now);
    wire
}

/// Reads and discards until EOF.
async fn read_to_end<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin>(
    mut wire: FrameStream<S>,
) {
    while wire.receive().await.is_ok() {}
}

/// Waits until a counter is nonzero. Another task may increment it after the peer has seen the event.
async fn counted<R: Runtime>(counter: impl Fn() -> u64) -> u64 {
    let rises = async {
        while counter() == 0 {
            sleep::<R>(Duration::from_millis(1)).await;
        }
    };
    soon::<R, _>("a count", rises).await;
    counter()
}

/// Awaits `future`, and panics after [`LONG`].
async fn soon<R: Runtime, T>(what: &str, future: impl Future<Output = T>) -> T {
    match timeout::<R, _>(LONG, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what} did not happen"),
    }
}
