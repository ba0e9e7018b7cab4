//! RPCs to peers that crash, hang or restart.

use super::{ECHO, GATED, LONG, Server, counted, hello, pool, soon, spawn_call};
use crate::{CallError, Cause, RpcLimits};
use bytes::Bytes;
use muster_runtime::{Runtime, TcpListener, sleep};
use muster_tls::MaybeTls;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A call to an address without a listener fails as not sent.
pub async fn a_refused_dial_was_not_sent<R: Runtime>(host: IpAddr) {
    let nobody = SocketAddr::new(host, 1);
    let reply = soon::<R, _>(
        "an answer",
        pool::<R>(RpcLimits::default()).call(nobody, ECHO, Bytes::new(), LONG),
    )
    .await;
    assert!(
        matches!(reply, Err(CallError::NotSent(Cause::Dial(_)))),
        "{reply:?}"
    );
}

/// If a peer dies while it handles a call, the outcome is unknown.
pub async fn a_dead_peer_leaves_the_outcome_unknown<R: Runtime>(host: IpAddr) {
    let mut server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits::default());
    let call = spawn_call(&pool, server.addr, GATED, b"", LONG);
    soon::<R, _>("the call begun", server.handler.until(|c| c.running == 1)).await;
    server.stop().await;
    let reply = soon::<R, _>("an answer", call)
        .await
        .expect("it did not panic");
    assert!(
        matches!(
            reply,
            Err(CallError::Unknown(Cause::Lost(_) | Cause::Silent))
        ),
        "{reply:?}"
    );
    assert_eq!(counted::<R>(|| pool.tally().lost).await, 1);
}

/// Accepts one connection, sends its hello, and then nothing.
async fn mute<R: Runtime>(listener: R::TcpListener) {
    let (stream, _) = listener.accept().await.expect("somebody connects");
    let wire = super::greeted::<R, _>(MaybeTls::Plain(stream), &hello("dc1", "mute")).await;
    super::read_to_end(wire).await;
}

async fn start_mute<R: Runtime>(host: IpAddr) -> (SocketAddr, R::JoinHandle<()>) {
    let listener = R::tcp_listen(SocketAddr::new(host, 0))
        .await
        .expect("the host is ours");
    let addr = listener.local_addr().expect("it listens");
    (addr, R::spawn(mute::<R>(listener)))
}

/// A silent peer that owes a reply is dropped long before the call's timeout.
pub async fn a_silent_peer_is_dropped<R: Runtime>(host: IpAddr) {
    let (addr, ended) = start_mute::<R>(host).await;
    let pool = pool::<R>(RpcLimits {
        silence: Duration::from_millis(100),
        ..RpcLimits::default()
    });
    let reply = soon::<R, _>("an answer", pool.call(addr, ECHO, Bytes::new(), LONG * 9)).await;
    assert_eq!(reply, Err(CallError::Unknown(Cause::Silent)));
    soon::<R, _>("the connection's end", ended)
        .await
        .expect("it did not panic");
}

/// A series of calls with short timeouts does not keep a dead connection alive.
pub async fn calls_given_up_do_not_hide_silence<R: Runtime>(host: IpAddr) {
    let (addr, ended) = start_mute::<R>(host).await;
    let pool = pool::<R>(RpcLimits {
        silence: Duration::from_millis(200),
        ..RpcLimits::default()
    });
    let impatient = async {
        loop {
            let reply = pool
                .call(addr, ECHO, Bytes::new(), Duration::from_millis(20))
                .await;
            assert!(
                matches!(reply, Err(CallError::NotSent(_) | CallError::Unknown(_))),
                "{reply:?}"
            );
        }
    };
    tokio::select! {
        biased;
        end = soon::<R, _>("the connection's end", ended) => end.expect("it did not panic"),
        () = impatient => {}
    }
}

/// A peer that is slow to answer sends keepalives.
pub async fn a_busy_peer_is_not_a_silent_one<R: Runtime>(host: IpAddr) {
    let limits = RpcLimits {
        silence: Duration::from_millis(300),
        ..RpcLimits::default()
    };
    let server = Server::<R>::start(host, limits.clone()).await;
    let pool = pool::<R>(limits);
    let call = spawn_call(&pool, server.addr, GATED, b"late", LONG);
    soon::<R, _>("the call begun", server.handler.until(|c| c.running == 1)).await;
    // This test is about elapsed time, so it must sleep.
    sleep::<R>(Duration::from_millis(900)).await;
    server.handler.open_gate();
    assert_eq!(
        soon::<R, _>("a reply", call)
            .await
            .expect("it did not panic"),
        Ok(Bytes::from_static(b"late"))
    );
    assert_eq!(pool.tally().connected, 1);
}

/// With a listener that accepts but never answers, the call or dial timeout fails the call as not sent.
pub async fn a_hello_that_does_not_come_is_not_waited_for<R: Runtime>(host: IpAddr) {
    let listener = R::tcp_listen(SocketAddr::new(host, 0))
        .await
        .expect("the host is ours");
    let addr = listener.local_addr().expect("it listens");
    let pool = pool::<R>(RpcLimits {
        dial: Duration::from_millis(100),
        ..RpcLimits::default()
    });
    let impatient = pool.call(addr, ECHO, Bytes::new(), Duration::from_millis(10));
    assert_eq!(
        soon::<R, _>("an answer", impatient).await,
        Err(CallError::NotSent(Cause::Patience))
    );
    let patient = pool.call(addr, ECHO, Bytes::new(), LONG * 9);
    assert_eq!(
        soon::<R, _>("an answer", patient).await,
        Err(CallError::NotSent(Cause::DialTimeout))
    );
    assert_eq!(counted::<R>(|| pool.tally().refused).await, 1);
}

/// After a peer restarts, the next call reconnects.
pub async fn a_restarted_peer_is_reached_again<R: Runtime>(host: IpAddr) {
    let mut server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits::default());
    assert!(
        pool.call(server.addr, ECHO, Bytes::new(), LONG)
            .await
            .is_ok()
    );
    server.stop().await;
    let again = Server::<R>::start_at(server.addr, RpcLimits::default()).await;
    // One call may still hit the old connection.
    let replies = async {
        while let Err(error) = pool.call(again.addr, ECHO, Bytes::new(), LONG).await {
            assert!(
                matches!(error, CallError::Unknown(_) | CallError::NotSent(_)),
                "{error:?}"
            );
        }
    };
    soon::<R, _>("a reply", replies).await;
    assert_eq!(again.counters.tally().connected, 1);
}

/// Dropping the last clone of a pool closes its connections and aborts their handlers.
pub async fn a_dropped_pool_ends_its_connections<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits::default());
    let call = spawn_call(&pool, server.addr, GATED, b"", LONG * 9);
    soon::<R, _>("the call begun", server.handler.until(|c| c.running == 1)).await;
    drop(pool);
    R::abort(&call);
    soon::<R, _>(
        "the handler's end",
        server.handler.until(|c| c.running == 0),
    )
    .await;
}
