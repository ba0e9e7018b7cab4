//! RPCs between healthy peers.

use super::{ECHO, GATED, LONG, REFUSE, SWELL, Server, pool, soon, spawn_call};
use crate::{CallError, Cause, RpcLimits};
use bytes::Bytes;
use futures_util::future::join_all;
use muster_runtime::Runtime;
use std::net::IpAddr;

/// Concurrent callers share one dial and one connection, and each gets its own reply.
pub async fn many_calls_share_one_connection<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits::default());
    let calls = (0..300usize).map(|i| {
        let body = Bytes::from(vec![i as u8; i * 100]);
        let pool = pool.clone();
        async move {
            assert_eq!(
                pool.call(server.addr, ECHO, body.clone(), LONG).await,
                Ok(body)
            )
        }
    });
    soon::<R, _>("300 replies", join_all(calls)).await;
    assert_eq!(server.counters.tally().connected, 1);
    assert_eq!(server.counters.tally().requests, 300);
    assert_eq!(pool.tally().connected, 1);
}

/// A handler's error is distinct from every connection failure.
pub async fn refusals_reach_the_caller_as_text<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(host, RpcLimits::default()).await;
    let reply = pool::<R>(RpcLimits::default())
        .call(server.addr, REFUSE, Bytes::from_static(b"not now"), LONG)
        .await;
    assert_eq!(reply, Err(CallError::Refused("not now".to_owned())));
}

/// Requests and replies each have a size limit, tested on both sides of it.
pub async fn a_reply_beyond_the_limit_is_refused_in_its_stead<R: Runtime>(host: IpAddr) {
    let limits = RpcLimits {
        frame: 2048,
        reply: 4096,
        ..RpcLimits::default()
    };
    let server = Server::<R>::start(host, limits.clone()).await;
    let pool = pool::<R>(limits);
    let call = |method, length| pool.call(server.addr, method, Bytes::from(vec![7; length]), LONG);
    assert_eq!(call(ECHO, 2048).await, Ok(Bytes::from(vec![7; 2048])));
    assert_eq!(
        call(ECHO, 2049).await,
        Err(CallError::NotSent(Cause::TooLong {
            length: 2049,
            limit: 2048
        }))
    );
    assert_eq!(
        call(SWELL, 5).await,
        Err(CallError::Refused(
            "the reply of 5120 bytes is longer than 4096".to_owned()
        ))
    );
    assert_eq!(call(SWELL, 4).await, Ok(Bytes::from(vec![0; 4096])));
}

/// A server handles a limited number of requests per connection. The rest stay unread until there is capacity.
pub async fn handlers_in_flight_are_bounded<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(
        host,
        RpcLimits {
            in_flight: 3,
            ..RpcLimits::default()
        },
    )
    .await;
    let pool = pool::<R>(RpcLimits::default());
    let calls: Vec<_> = (0..20)
        .map(|_| spawn_call(&pool, server.addr, GATED, b"x", LONG))
        .collect();
    soon::<R, _>("three begun", server.handler.until(|c| c.running == 3)).await;
    // A cancel cannot be read either, so nothing below has overtaken it.
    server.handler.open_gate();
    for call in calls {
        assert_eq!(
            soon::<R, _>("a reply", call)
                .await
                .expect("it did not panic"),
            Ok(Bytes::from_static(b"x"))
        );
    }
    assert_eq!(server.handler.counts().most_running, 3);
    assert_eq!(server.handler.counts().begun, 20);
}

/// Blocking queries have their own limit. They do not stop other requests from being read, and one too many is
/// rejected.
pub async fn a_wait_does_not_hold_back_other_calls<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(
        host,
        RpcLimits {
            in_flight: 1,
            waiting: 2,
            ..RpcLimits::default()
        },
    )
    .await;
    let pool = pool::<R>(RpcLimits::default());
    let minutes = LONG * 60;
    let waits = [(); 2].map(|()| spawn_call(&pool, server.addr, GATED, b"w", minutes));
    soon::<R, _>("two waits", server.handler.until(|c| c.running == 2)).await;
    assert_eq!(
        pool.call(server.addr, GATED, Bytes::new(), minutes).await,
        Err(CallError::NotSent(Cause::Busy))
    );
    assert_eq!(
        pool.call(server.addr, ECHO, Bytes::from_static(b"e"), LONG)
            .await,
        Ok(Bytes::from_static(b"e"))
    );
    server.handler.open_gate();
    for wait in waits {
        assert_eq!(
            soon::<R, _>("a reply", wait)
                .await
                .expect("it did not panic"),
            Ok(Bytes::from_static(b"w"))
        );
    }
}

/// At the limit on calls in flight, the next fails at once as not sent.
pub async fn what_cannot_be_queued_was_not_sent<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits {
        calls: 1,
        ..RpcLimits::default()
    });
    let held = spawn_call(&pool, server.addr, GATED, b"1", LONG);
    soon::<R, _>("the first begun", server.handler.until(|c| c.running == 1)).await;
    assert_eq!(
        pool.call(server.addr, ECHO, Bytes::new(), LONG).await,
        Err(CallError::NotSent(Cause::QueueFull))
    );
    server.handler.open_gate();
    assert!(
        soon::<R, _>("a reply", held)
            .await
            .expect("it did not panic")
            .is_ok()
    );
    assert!(
        pool.call(server.addr, ECHO, Bytes::new(), LONG)
            .await
            .is_ok()
    );
}

/// Dropping a call's future aborts its handler, and the connection stays open.
pub async fn work_nobody_waits_for_is_dropped<R: Runtime>(host: IpAddr) {
    let server = Server::<R>::start(host, RpcLimits::default()).await;
    let pool = pool::<R>(RpcLimits::default());
    {
        let mut call = std::pin::pin!(pool.call(server.addr, GATED, Bytes::new(), LONG));
        let mut begun = std::pin::pin!(soon::<R, _>(
            "the call begun",
            server.handler.until(|c| c.running == 1)
        ));
        tokio::select! {
            biased;
            () = &mut begun => {}
            reply = &mut call => panic!("the gate is shut: {reply:?}"),
        }
    }
    soon::<R, _>(
        "the handler's end",
        server.handler.until(|c| c.running == 0),
    )
    .await;
    assert!(
        pool.call(server.addr, ECHO, Bytes::new(), LONG)
            .await
            .is_ok()
    );
    assert_eq!(server.counters.tally().abandoned, 1);
    assert_eq!(server.counters.tally().connected, 1);
}
