//! The RPC laws on real loopback sockets, and cases that only those have.

use super::frame::{Frame, FrameKind};
use super::wire::FrameStream;
use super::{
    CallError, CallTimeout, Caller, Cause, Counters, Handler, Hello, Method, PeerRole, RpcLimits,
    RpcPool, serve, suite,
};
use bytes::Bytes;
use futures_util::FutureExt;
use muster_config::{TlsFiles, TlsSettings};
use muster_model::{Datacenter, NodeName};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Executor, Runtime, TcpListener, own_wakes_let_others_run};
use muster_tls::{AgentTls, MaybeTls, ReadFiles, TlsSetup};
use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

macro_rules! laws {
    ($($law:ident)*) => { $(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $law() {
            suite::$law::<Tokio>(HOST).await;
        }
    )* };
}

laws! {
    many_calls_share_one_connection
    refusals_reach_the_caller_as_text
    a_reply_beyond_the_limit_is_refused_in_its_stead
    handlers_in_flight_are_bounded
    a_wait_does_not_hold_back_other_calls
    what_cannot_be_queued_was_not_sent
    work_nobody_waits_for_is_dropped
    a_refused_dial_was_not_sent
    a_dead_peer_leaves_the_outcome_unknown
    a_silent_peer_is_dropped
    calls_given_up_do_not_hide_silence
    a_busy_peer_is_not_a_silent_one
    a_hello_that_does_not_come_is_not_waited_for
    a_restarted_peer_is_reached_again
    a_dropped_pool_ends_its_connections
    another_datacenter_is_refused
    garbage_closes_its_connection_and_no_other
    a_giant_frame_closes_its_connection
    a_request_id_in_use_closes_its_connection
    a_connection_that_says_nothing_is_closed
    connections_of_an_address_are_bounded
    expired_work_is_dropped_without_being_told
    a_request_on_its_way_is_answered_with_signs_of_life
    a_living_peer_gets_overtime
    a_short_silence_fails_only_calls_that_can_go_elsewhere
    a_server_tells_when_it_is_cut_off
    a_stopping_server_tells_which_calls_it_began
    a_stopping_server_gives_up_a_slow_reply
}

#[tokio::test]
async fn a_write_is_not_sent_to_a_server_that_reports_being_cut_off_and_receives_nothing() {
    let listener = Tokio::tcp_listen(SocketAddr::new(HOST, 0)).await.unwrap();
    let addr = TcpListener::local_addr(&listener).unwrap();
    let hello_as = |role| Hello {
        role,
        datacenter: Datacenter::parse("dc1").unwrap(),
        node: NodeName::parse("a").unwrap(),
    };

    let pool = RpcPool::<Tokio>::new(
        hello_as(PeerRole::Client),
        RpcLimits::default(),
        Arc::default(),
    );
    let mut statuses = pool.watch_statuses();
    pool.connect(addr);

    let (stream, _) = TcpListener::accept(&listener).await.unwrap();
    let mut wire = greeted(stream).await;
    while !pool.is_connected(addr) {
        tokio::task::yield_now().await;
    }
    wire.send(&Frame::plain(FrameKind::CutOff, 0, Bytes::new()))
        .await
        .unwrap();
    statuses.changed().await.unwrap();

    let limit = CallTimeout::WhileAlive(Duration::from_secs(9));
    let outcome = pool.call_with(addr, Method(1), Bytes::new(), limit).await;
    assert_eq!(outcome, Err(CallError::NotSent(Cause::Silent)));
}

#[tokio::test]
async fn a_server_sends_no_write_on_an_idle_connection_that_its_peer_has_forgotten() {
    let listener = Tokio::tcp_listen(SocketAddr::new(HOST, 0)).await.unwrap();
    let addr = TcpListener::local_addr(&listener).unwrap();
    let unprobed = Duration::from_millis(10);
    let limits = RpcLimits {
        unprobed,
        ..RpcLimits::default()
    };
    let pool = RpcPool::<Tokio>::new(hello(), limits, Arc::default());
    pool.connect(addr);

    let (stream, _) = TcpListener::accept(&listener).await.unwrap();
    let mut wire = greeted(stream).await;
    while !pool.is_connected(addr) {
        tokio::task::yield_now().await;
    }
    muster_runtime::sleep::<Tokio>(unprobed * 6).await;

    // Like a host after a power loss, the peer ends the connection only when something arrives on it.
    let peer = async move {
        let _ = wire.receive().await;
        drop(wire);
    };
    let limit = CallTimeout::WhileAlive(Duration::from_secs(9));
    let write = pool.call_with(addr, Method(1), Bytes::new(), limit);
    let (outcome, ()) = tokio::join!(biased; write, peer);
    assert!(matches!(outcome, Err(CallError::NotSent(_))), "{outcome:?}");
}

/// On one thread, because a caller that the kernel has preempted would find both replies ready.
#[tokio::test]
async fn a_small_call_passes_large_ones() {
    suite::a_small_call_passes_large_ones::<Tokio>(HOST).await;
}

#[tokio::test]
async fn ordered_calls_are_not_overtaken() {
    suite::ordered_calls_are_not_overtaken::<Tokio>(HOST).await;
}

fn hello() -> Hello {
    Hello {
        role: PeerRole::Server,
        datacenter: Datacenter::parse("dc1").unwrap(),
        node: NodeName::parse("n1").unwrap(),
    }
}

async fn greeted(stream: tokio::net::TcpStream) -> FrameStream<MaybeTls<tokio::net::TcpStream>> {
    suite::greeted::<Tokio, _>(MaybeTls::Plain(stream), &hello()).await
}

/// Replies with 256 KiB and counts how many it made.
#[derive(Clone, Default)]
struct Generous(Arc<AtomicUsize>);

impl Handler for Generous {
    async fn handle(&self, _: Caller, _: Method, _: Bytes) -> Result<Bytes, String> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(vec![0; 256 << 10].into())
    }
}

#[tokio::test]
async fn a_peer_that_reads_nothing_costs_a_bounded_amount_of_replies_and_then_its_connection() {
    let listener = Tokio::tcp_listen(SocketAddr::new(HOST, 0)).await.unwrap();
    let addr = TcpListener::local_addr(&listener).unwrap();
    let handler = Generous::default();
    let limits = RpcLimits {
        stalled: Duration::from_millis(200),
        ..RpcLimits::default()
    };
    let _server = Tokio::spawn(serve::<Tokio, _>(
        listener,
        hello(),
        handler.clone(),
        (limits, Arc::default()),
        Arc::default(),
    ));
    let mut wire = greeted(Tokio::tcp_connect(addr).await.unwrap()).await;
    for id in 1..=1000 {
        wire.push(&Frame {
            kind: FrameKind::Request,
            method: Method(1),
            id,
            patience: 9000,
            body: Bytes::new(),
        });
    }
    let pushed = std::future::poll_fn(|cx| wire.poll_write(cx)).await;
    assert!(pushed.is_ok());
    // The server closes after `stalled` without a read. Only then does a write fail.
    let refused = async {
        while wire
            .send(&Frame::plain(FrameKind::Cancel, 1, Bytes::new()))
            .await
            .is_ok()
        {}
    };
    muster_runtime::timeout::<Tokio, _>(Duration::from_secs(9), refused)
        .await
        .expect("the server closes");
    let made = handler.0.load(Ordering::Relaxed);
    assert!((4..200).contains(&made), "{made} of 1000 replies were made");
}

/// Takes turns at one permit, and then replies with 256 KiB.
#[derive(Clone)]
struct TakingTurns {
    permit: Arc<tokio::sync::Semaphore>,
    waiting: muster_runtime::watch::Sender<usize>,
}

impl Handler for TakingTurns {
    async fn handle(&self, _: Caller, _: Method, _: Bytes) -> Result<Bytes, String> {
        self.waiting.send_if_modified(|waiting| {
            *waiting += 1;
            true
        });
        drop(self.permit.acquire().await);

        super::room_for_reply().await;
        Ok(vec![0; 256 << 10].into())
    }
}

#[tokio::test]
async fn the_handlers_of_a_peer_that_reads_nothing_keep_no_permit_from_others() {
    const REQUESTS: usize = 500;

    let listener = Tokio::tcp_listen(SocketAddr::new(HOST, 0)).await.unwrap();
    let addr = TcpListener::local_addr(&listener).unwrap();
    let permit = Arc::new(tokio::sync::Semaphore::new(0));
    let (waiting, mut counted) = muster_runtime::watch::channel(0);
    let handler = TakingTurns {
        permit: permit.clone(),
        waiting,
    };
    let _server = Tokio::spawn(serve::<Tokio, _>(
        listener,
        hello(),
        handler,
        (RpcLimits::default(), Arc::default()),
        Arc::default(),
    ));

    let mut slow = greeted(Tokio::tcp_connect(addr).await.unwrap()).await;
    for id in 1..=REQUESTS as u64 {
        slow.push(&Frame {
            kind: FrameKind::Request,
            method: Method(1),
            id,
            patience: 9000,
            body: Bytes::new(),
        });
    }
    slow.flush().await.unwrap();
    counted.wait_for(|count| *count == REQUESTS).await.unwrap();

    // The semaphore is fair, so this call is served only after all of the slow peer's have had their turn.
    permit.add_permits(1);
    let pool = RpcPool::<Tokio>::new(hello(), RpcLimits::default(), Arc::default());
    let reply = pool.call(addr, Method(1), Bytes::new(), Duration::from_secs(9));
    assert_eq!(reply.await.unwrap().len(), 256 << 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_outcome_of_a_peer_that_dies_under_load_is_told() {
    let (pool, counters) = (
        RpcPool::<Tokio>::new(hello(), RpcLimits::default(), Arc::default()),
        Arc::new(Counters::default()),
    );
    for _ in 0..5 {
        let listener = Tokio::tcp_listen(SocketAddr::new(HOST, 0)).await.unwrap();
        let addr = TcpListener::local_addr(&listener).unwrap();
        let handler = Generous::default();
        let server = Tokio::spawn(serve::<Tokio, _>(
            listener,
            hello(),
            handler.clone(),
            (RpcLimits::default(), Arc::default()),
            counters.clone(),
        ));
        let calls: Vec<_> = (0..200)
            .map(|_| {
                let pool = pool.clone();
                Tokio::spawn(async move {
                    pool.call(addr, Method(1), Bytes::new(), Duration::from_secs(9))
                        .await
                })
            })
            .collect();
        while handler.0.load(Ordering::Relaxed) < 20 {
            tokio::task::yield_now().await;
        }
        server.abort();
        let mut replies = 0;
        for call in calls {
            match call.await.unwrap() {
                Ok(body) => replies += usize::from(body.len() == 256 << 10),
                Err(CallError::NotSent(_) | CallError::Unknown(_)) => {}
                Err(CallError::Refused(text)) => panic!("nobody refused: {text}"),
            }
        }
        let made = handler.0.load(Ordering::Relaxed);
        assert!(replies <= made, "{replies} replies of {made} made");
    }
}

/// Replies whether other tasks ran while it woke itself.
#[derive(Clone)]
struct SelfWaking;

impl Handler for SelfWaking {
    async fn handle(&self, _: Caller, _: Method, _: Bytes) -> Result<Bytes, String> {
        Ok(own_wakes_let_others_run().await.to_string().into())
    }
}

#[tokio::test]
async fn a_handler_that_wakes_itself_keeps_its_thread() {
    let listener = Tokio::tcp_listen(SocketAddr::new(HOST, 0)).await.unwrap();
    let addr = TcpListener::local_addr(&listener).unwrap();
    let _server = Tokio::spawn(serve::<Tokio, _>(
        listener,
        hello(),
        SelfWaking,
        (RpcLimits::default(), Arc::default()),
        Arc::default(),
    ));
    let pool = RpcPool::<Tokio>::new(hello(), RpcLimits::default(), Arc::default());
    assert_eq!(
        pool.call(addr, Method(1), Bytes::new(), Duration::from_secs(9))
            .await
            .unwrap(),
        "false"
    );
}

/// Never replies, like a blocking query.
#[derive(Clone)]
struct Waiting;

impl Handler for Waiting {
    async fn handle(&self, _: Caller, _: Method, _: Bytes) -> Result<Bytes, String> {
        std::future::pending().await
    }
}

fn tls_of_a_server() -> Arc<AgentTls> {
    let agents = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/tls/agents");
    let rpc = TlsFiles {
        ca_file: Some(agents.join("authority.pem")),
        identity: Some((agents.join("server.pem"), agents.join("server.pem"))),
        ..TlsFiles::default()
    };
    let settings = TlsSettings {
        rpc,
        verify_outgoing: true,
        ..TlsSettings::default()
    };

    let read = |path: &Path| Ok(vec![(path.to_owned(), std::fs::read(path)?)]);
    let setup = TlsSetup::load::<Tokio>(&settings, false, &read as &ReadFiles).unwrap();
    Arc::new(AgentTls::new(setup))
}

type TlsFrames = FrameStream<MaybeTls<tokio::net::TcpStream>>;

/// A server that never replies, and a connection to it after the hellos.
async fn idle_tls_connection() -> (impl Sized, TlsFrames) {
    let listener = Tokio::tcp_listen(SocketAddr::new(HOST, 0)).await.unwrap();
    let addr = TcpListener::local_addr(&listener).unwrap();
    let tls = tls_of_a_server();
    let server = Tokio::spawn(serve::<Tokio, _>(
        listener,
        hello(),
        Waiting,
        (RpcLimits::default(), tls.clone()),
        Arc::default(),
    ));

    let socket = tokio::net::TcpStream::connect(addr).await.unwrap();
    let stream = tls.call(socket, HOST, "dc1").await.unwrap();
    (server, suite::greeted::<Tokio, _>(stream, &hello()).await)
}

/// Sends the first bytes of 8 KiB of application data.
fn send_partial_record(wire: &TlsFrames) {
    let MaybeTls::Tls(stream) = wire.stream() else {
        panic!("the connection has no TLS");
    };
    let record = [0x17, 0x03, 0x03, 0x20, 0x02, 0xaa, 0xbb];
    assert_eq!(stream.get_ref().0.try_write(&record).unwrap(), record.len());
}

#[tokio::test]
async fn a_partial_tls_record_on_an_idle_connection_gets_a_keepalive() {
    let (_server, mut wire) = idle_tls_connection().await;
    send_partial_record(&wire);

    let next = muster_runtime::timeout::<Tokio, _>(Duration::from_secs(60), wire.receive()).await;
    assert_eq!(next.expect("a frame").unwrap().kind, FrameKind::Alive);
}

#[tokio::test]
async fn a_tls_record_that_stays_incomplete_ends_the_keepalives_and_the_connection() {
    let (_server, mut wire) = idle_tls_connection().await;
    let request = Frame {
        method: Method(1),
        patience: 600_000,
        ..Frame::plain(FrameKind::Request, 1, Bytes::new())
    };
    wire.send(&request).await.unwrap();
    while wire.receive().await.unwrap().kind != FrameKind::Alive {}

    send_partial_record(&wire);

    let closed = async { while wire.receive().await.is_ok() {} };
    muster_runtime::timeout::<Tokio, _>(Duration::from_secs(60), closed)
        .await
        .expect("the server closes");
}

/// Work for the caller's own executor runs on the caller's thread.
fn is_on_control() -> bool {
    thread_local!(static IS_CALLER: Cell<bool> = const { Cell::new(false) });

    IS_CALLER.set(true);
    let ran_here = Tokio::run_on(Executor::Control, async { IS_CALLER.get() }).now_or_never();
    IS_CALLER.set(false);
    ran_here == Some(true)
}

/// Replies whether it runs on the control executor. Method 1 belongs there.
#[derive(Clone)]
struct ExecutorProbe {
    knows_server: bool,
}

impl Handler for ExecutorProbe {
    async fn handle(&self, _: Caller, _: Method, _: Bytes) -> Result<Bytes, String> {
        Ok(is_on_control().to_string().into())
    }

    fn executor_of(&self, method: Method) -> Executor {
        match method {
            Method(1) => Executor::Control,
            _ => Executor::Main,
        }
    }

    fn has_server_at(&self, _: IpAddr) -> bool {
        self.knows_server
    }
}

#[test]
fn only_a_server_gets_its_connection_served_on_the_control_executor() {
    let cases = [
        (PeerRole::Server, Method(1), true),
        (PeerRole::Server, Method(100), false),
        (PeerRole::Client, Method(1), false),
    ];

    Tokio::block_on(async {
        for knows_server in [true, false] {
            let listener = Tokio::tcp_listen(SocketAddr::new(HOST, 0)).await.unwrap();
            let addr = TcpListener::local_addr(&listener).unwrap();
            let settings = (RpcLimits::default(), Arc::default());
            let handler = ExecutorProbe { knows_server };
            let serving = serve::<Tokio, _>(listener, hello(), handler, settings, Arc::default());
            drop(Tokio::spawn_on(Executor::Control, serving));

            for (role, method, expected) in cases {
                let caller = Hello { role, ..hello() };
                let pool = RpcPool::<Tokio>::new(caller, RpcLimits::default(), Arc::default());
                for _ in 0..2 {
                    let reply = pool.call(addr, method, Bytes::new(), Duration::from_secs(9));
                    assert_eq!(
                        reply.await.unwrap(),
                        expected.to_string(),
                        "{role:?} {method:?}"
                    );
                }
            }
        }
    });
}
