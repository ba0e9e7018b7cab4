//! Connections that are parked between requests.

use super::wire::{
    Client, Served, at_standstill, live, pass, serve, serve_on_virtual_time, settings,
};
use crate::http::HttpSettings;
use crate::http::parking::MAX_BUFFERED_IDLE;
use crate::support::connections::ConnectionPhase::ParkedIdle;
use std::time::Duration;

const READ: &str = "GET /v1/kv/a?raw HTTP/1.1\r\nHost: l\r\n\r\n";

/// Runs `test` with a connection that is parked whenever it is idle.
fn crowded(test: impl AsyncFnOnce(&Served, Client)) {
    let settings = HttpSettings {
        live: live(|it| it.max_connections_per_client = usize::MAX),
        ..settings()
    };

    serve(settings, async |served| {
        let mut crowd = Vec::new();
        for _ in 0..MAX_BUFFERED_IDLE {
            let mut client = served.connect().await;
            client.ask("PUT", "/v1/kv/a", b"1").await;
            client.ask("GET", "/v1/kv/a", b"").await;
            crowd.push(client);
        }

        let mut client = served.connect().await;
        client.ask("GET", "/v1/kv/a", b"").await;
        served.until_in(ParkedIdle, 1).await;
        test(&served, client).await;
    });
}

#[test]
fn every_kind_of_request_wakes_it() {
    crowded(async |served, mut client| {
        let long = format!("X-Long: {}\r\n", "x".repeat(20_000));
        let reply = client.ask_with("GET", "/v1/kv/a?raw", &long, b"").await;
        assert_eq!(reply.text(), "1");
        served.until_in(ParkedIdle, 1).await;

        let value = "v".repeat(400_000);
        client.ask("PUT", "/v1/kv/a", value.as_bytes()).await;
        let reply = client.ask("GET", "/v1/kv/a?raw", b"").await;
        assert_eq!(reply.text(), value);
        served.until_in(ParkedIdle, 1).await;

        let index = reply.index();
        let blocking = format!("GET /v1/kv/a?raw&index={index} HTTP/1.1\r\nHost: l\r\n\r\n");
        client.send(blocking.as_bytes()).await;
        served.until_parked(1).await;
        served.put("/v1/kv/a", b"2").await;
        assert_eq!(client.reply("GET").await.text(), "2");
        served.until_in(ParkedIdle, 1).await;
    });
}

#[test]
fn a_pipelined_request_survives_wherever_it_is_split() {
    crowded(async |_, mut client| {
        for split in 0..=READ.len() {
            let (early, late) = READ.split_at(split);

            client.send(format!("{READ}{early}").as_bytes()).await;
            assert_eq!(client.reply("GET").await.text(), "1");

            client.send(late.as_bytes()).await;
            assert_eq!(client.reply("GET").await.text(), "1", "split at {split}");
        }
    });
}

#[test]
fn an_unread_body_is_never_taken_for_a_request() {
    crowded(async |served, mut client| {
        let body = "DELETE /v1/kv/a HTTP/1.1\r\nHost: l\r\n\r\n";
        let head = format!(
            "PUT /v1/nothing HTTP/1.1\r\nHost: l\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );

        client.send(head.as_bytes()).await;
        let reply = client.reply("PUT").await;
        assert_eq!(
            (reply.status, reply.header("Connection")),
            (404, Some("close"))
        );

        client.send(format!("{body}{READ}").as_bytes()).await;
        assert!(client.is_closed().await);
        assert_eq!(served.get("/v1/kv/a?raw").await.text(), "1");
    });
}

#[test]
fn it_is_parked_after_a_body_whether_its_endpoint_reads_that_or_not() {
    crowded(async |served, mut client| {
        for target in ["/v1/kv/a", "/v1/nothing"] {
            client.ask("PUT", target, b"2").await;
            served.until_in(ParkedIdle, 1).await;

            assert_eq!(client.ask("GET", "/v1/kv/a?raw", b"").await.text(), "2");
        }
    });
}

#[test]
fn a_writer_of_large_values_is_parked_without_a_crowd_but_only_when_it_pauses() {
    serve_on_virtual_time(settings(), async |served| {
        let parked = || served.http.shared.connections.count_in(ParkedIdle);
        let mut client = at_standstill(served.connect()).await;

        for _ in 0..5 {
            let reply = at_standstill(client.ask("PUT", "/v1/kv/a", &[b'v'; 400_000])).await;
            assert_eq!(reply.text(), "true");

            pass(Duration::from_millis(10)).await;
            assert_eq!(parked(), 0);
        }

        pass(Duration::from_millis(20)).await;
        assert_eq!(parked(), 1);
        let reply = at_standstill(client.ask("GET", "/v1/kv/a?raw", b"")).await;
        assert_eq!(reply.body.len(), 400_000);
    });
}

#[test]
fn a_stream_is_not_parked() {
    crowded(async |served, mut client| {
        client
            .send(b"GET /v1/agent/monitor HTTP/1.1\r\nHost: l\r\n\r\n")
            .await;
        assert_eq!(client.reply("HEAD").await.status, 200);

        served.http.drain(Duration::from_secs(60)).await;
        assert_eq!(client.chunk().await, None, "the last chunk is sent");
    });
}

#[test]
fn it_closes_on_request() {
    crowded(async |_, mut client| {
        let close = "Connection: close\r\n";
        let reply = client.ask_with("GET", "/v1/kv/a?raw", close, b"").await;

        assert_eq!(reply.text(), "1");
        assert!(client.is_closed().await);
    });
}

#[test]
fn it_closes_when_the_client_does() {
    crowded(async |served, mut client| {
        client.end().await;

        assert!(client.is_closed().await);
        served.until_in(ParkedIdle, 0).await;
    });
}

#[test]
fn a_graceful_shutdown_does_not_wait_for_it() {
    crowded(async |served, mut client| {
        served.http.drain(Duration::from_hours(1)).await;

        assert!(client.is_closed().await);
    });
}
