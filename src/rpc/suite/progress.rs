//! Peers that are slow, leaderless or shutting down.

use super::{
    ECHO, Frame, FrameKind, FrameStream, GATED, LONG, SWELL, Server, TURN, hello, met, pool, soon,
    spawn_call,
};
use crate::checksum::{checked_hello, checksums};
use crate::{CallError, CallTimeout, Cause, RpcLimits, ServerStatus};
use bytes::Bytes;
use muster_runtime::{Runtime, TcpListener, sleep};
use muster_tls::MaybeTls;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// Large bodies arrive whole in both directions, and a small call that is made later does not wait for them.
pub async fn a_small_call_passes_large_ones<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits::default());
    let large: Bytes = (0..4_000_000_u32).map(|n| (n % 251) as u8).collect();
    let mut echo = std::pin::pin!(pool.call(server.addr, ECHO, large.clone(), LONG));
    tokio::select! {
        biased;
        _ = &mut echo => panic!("the large call was answered first"),
        small = pool.call(server.addr, ECHO, Bytes::from_static(b"small"), LONG) => assert_eq!(small, Ok(Bytes::from_static(b"small"))),
    }
    assert!(echo.await == Ok(large));
    assert_eq!(
        pool.call(server.addr, SWELL, vec![0; 5_000].into(), LONG)
            .await
            .map(|body| body.len()),
        Ok(5_000 << 10)
    );
}

/// Ordered calls of any size are started in order, and arrive whole.
pub async fn ordered_calls_are_not_overtaken<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits::default());

    let sizes = [100, 1_000_000, 2, 5_000, 5_000, 40_000, 100];
    let calls = sizes.map(|size| {
        let body = Bytes::from(vec![7; size]);
        pool.call_in_order(server.addr, TURN, body, LONG)
    });
    let replies = futures_util::future::join_all(calls).await;

    for (turn, (reply, size)) in replies.into_iter().zip(sizes).enumerate() {
        assert_eq!(reply, Ok(format!("{turn}: {size}").into()));
    }
}

/// A server sends keepalives while a request is still arriving.
pub async fn a_request_on_its_way_is_answered_with_signs_of_life<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(
        host,
        RpcLimits {
            silence: Duration::from_millis(60),
            ..RpcLimits::default()
        },
    )
    .await;
    let mut stream = R::tcp_connect(server.addr).await.expect("it listens");
    let greeting = checked_hello(hello("dc1", "raw").encode());
    let request = Frame {
        kind: FrameKind::Request,
        method: ECHO,
        id: 1,
        patience: 9_000,
        body: vec![0; 100].into(),
    };
    let sums = checksums(&request.header(), &request.body);
    stream
        .write_all(
            &[
                &greeting.header()[..],
                &greeting.body,
                &sums,
                &request.header(),
            ]
            .concat(),
        )
        .await
        .expect("the server reads");

    let mut wire = FrameStream::new(MaybeTls::Plain(stream), 1 << 10);
    wire.receive().await.expect("a hello comes");
    wire.end_handshake(R::now);
    for kind in [FrameKind::Alive, FrameKind::Alive] {
        assert_eq!(
            soon::<R, _>("a frame", wire.receive())
                .await
                .expect("the connection is well")
                .kind,
            kind
        );
    }
}

/// While a peer sends keepalives, a call waits beyond its timeout, unless that is fixed.
pub async fn a_living_peer_gets_overtime<R: Runtime>(host: IpAddr) {
    let limits = RpcLimits {
        silence: Duration::from_secs(3),
        unresponsive: Duration::from_millis(30),
        ..RpcLimits::default()
    };
    let server = Server::<R>::start(host, limits).await;
    let (pool, brief) = (pool::<R>(RpcLimits::default()), Duration::from_millis(20));
    pool.call(server.addr, ECHO, Bytes::new(), LONG)
        .await
        .expect("it answers");
    let fixed_then_open = async {
        assert_eq!(
            pool.call(server.addr, GATED, Bytes::new(), brief * 10)
                .await,
            Err(CallError::Unknown(Cause::Patience))
        );
        server.handler.open_gate();
    };
    let patient = pool.call_with(
        server.addr,
        GATED,
        Bytes::new(),
        CallTimeout::WhileAlive(brief),
    );
    assert_eq!(
        soon::<R, _>("a reply", async {
            tokio::join!(biased; patient, fixed_then_open).0
        })
        .await,
        Ok(Bytes::new())
    );
}

/// A short silence fails the calls that can be retried elsewhere, and refuses new ones. The others get their replies.
pub async fn a_short_silence_fails_only_calls_that_can_go_elsewhere<R: Runtime>(host: IpAddr) {
    let listener = R::tcp_listen(SocketAddr::new(host, 0))
        .await
        .expect("the host is ours");
    let addr = listener.local_addr().expect("it listens");
    let pool = pool::<R>(RpcLimits {
        unresponsive: Duration::from_millis(50),
        silence: LONG,
        ..RpcLimits::default()
    });
    let call =
        |limit: fn(Duration) -> CallTimeout| pool.call_with(addr, ECHO, Bytes::new(), limit(LONG));
    let peer = async {
        let (stream, _) = listener.accept().await.expect("somebody connects");
        let mut wire = super::greeted::<R, _>(MaybeTls::Plain(stream), &hello("dc1", "slow")).await;
        while wire.receive().await.expect("the caller is there").kind != FrameKind::Cancel {}
        assert!(pool.is_unresponsive(addr));
        assert_eq!(
            call(CallTimeout::WhileAlive).await,
            Err(CallError::NotSent(Cause::Silent))
        );
        wire.send(&Frame::plain(
            FrameKind::Reply,
            1,
            Bytes::from_static(b"late"),
        ))
        .await
        .expect("the caller is there");
        wire
    };
    let all = async {
        tokio::join!(biased; call(CallTimeout::WhileAlive), call(CallTimeout::WhileResponsive), peer)
    };
    let (write, read, _wire) = soon::<R, _>("both ends", all).await;
    assert_eq!(
        (write, read),
        (
            Ok(Bytes::from_static(b"late")),
            Err(CallError::Unknown(Cause::Silent))
        )
    );
    assert!(!pool.is_unresponsive(addr));
}

/// Clients learn when a server loses and regains its leader.
pub async fn a_server_tells_when_it_is_cut_off<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits::default());
    let mut statuses = pool.watch_statuses();
    pool.call(server.addr, ECHO, Bytes::new(), LONG)
        .await
        .expect("it answers");
    for status in [ServerStatus::CutOff, ServerStatus::Serving] {
        server.handler.0.status.send(status);
        soon::<R, _>("the news", statuses.changed())
            .await
            .expect("the pool lives");
        assert_eq!(pool.is_cut_off(server.addr), status == ServerStatus::CutOff);
    }
}

/// At a graceful shutdown only the calls that had started have an unknown outcome.
pub async fn a_stopping_server_tells_which_calls_it_began<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(
        host,
        RpcLimits {
            in_flight: 1,
            ..RpcLimits::default()
        },
    )
    .await;
    let pool = pool::<R>(RpcLimits::default());
    let begun = spawn_call(&pool, server.addr, GATED, b"", LONG);
    soon::<R, _>("the call begun", server.handler.until(|c| c.running == 1)).await;
    let unread = spawn_call(&pool, server.addr, ECHO, b"", LONG);
    let sent = async {
        while pool.tally().requests < 2 {
            sleep::<R>(Duration::from_millis(1)).await;
        }
    };
    soon::<R, _>("the second call sent", sent).await;
    let _never_closes = met::<R>(server.addr).await;
    server.handler.0.status.send(ServerStatus::Closing);
    assert_eq!(
        soon::<R, _>("an answer", begun)
            .await
            .expect("it did not panic"),
        Err(CallError::Unknown(Cause::Closed))
    );
    assert_eq!(
        soon::<R, _>("an answer", unread)
            .await
            .expect("it did not panic"),
        Err(CallError::NotSent(Cause::Closed))
    );
    soon::<R, _>("the server's end", server.task)
        .await
        .expect("it did not panic");
}

/// At a graceful shutdown a large reply is finished if its client keeps up. Otherwise its call is listed as started.
pub async fn a_stopping_server_gives_up_a_slow_reply<R: Runtime>(host: IpAddr) {
    for keeps_up in [true, false] {
        let limits = RpcLimits {
            silence: Duration::from_secs(6),
            ..RpcLimits::default()
        };
        let server = Server::<R>::start(host, limits).await;
        let mut wire = met::<R>(server.addr).await;

        let request = Frame {
            kind: FrameKind::Request,
            method: SWELL,
            id: 7,
            patience: 9_000,
            body: vec![0; 100].into(),
        };
        wire.send(&request).await.expect("the server reads");
        let handled = server.handler.until(|c| c.begun == 1 && c.running == 0);
        soon::<R, _>("the reply built", handled).await;
        server.handler.0.status.send(ServerStatus::Closing);

        let mut has_reply = false;
        let started = loop {
            match wire.next().expect("the frames are well-formed") {
                Some(frame) if frame.kind == FrameKind::GoAway => break frame.body,
                Some(frame) => has_reply |= frame.kind == FrameKind::Reply,
                None => {
                    if keeps_up {
                        wire.flush()
                            .await
                            .expect("the server reads acknowledgements");
                    }
                    let read = soon::<R, _>("more bytes", poll_fn(|cx| wire.poll_read(cx)));
                    read.await.expect("the list comes before the end");
                }
            }
        };

        assert_eq!(has_reply, keeps_up);
        assert_eq!(started[..] == request.id.to_le_bytes(), !keeps_up);
    }
}
