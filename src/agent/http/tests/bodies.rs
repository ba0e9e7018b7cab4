//! A body that no endpoint reads never breaks the next request.

use super::wire::{at_standstill, every_request, pass, serve_on_virtual_time, settings};
use crate::http::body::{DISCARD_TIMEOUT, MAX_DISCARD};
use crate::support::connections::ConnectionPhase::Answering;

/// A header, and the body `{}` in its framing.
const FRAMINGS: [(&str, &str); 2] = [
    ("Content-Length: 2", "{}"),
    ("Transfer-Encoding: chunked", "2\r\n{}\r\n0\r\n\r\n"),
];

fn head(method: &str, target: &str, headers: &str) -> Vec<u8> {
    format!("{method} {target} HTTP/1.1\r\nHost: l\r\n{headers}\r\n\r\n").into_bytes()
}

#[test]
fn every_route_keeps_its_connection_after_a_late_body() {
    let mut requests = every_request();
    // It counts as a blocking query, and does not wait.
    requests.push(("GET", "/v1/agent/self?index=1".to_owned()));

    serve_on_virtual_time(settings(), |served| {
        at_standstill(async move {
            for (method, target) in requests {
                for (header, body) in FRAMINGS {
                    println!("{method} {target} with {header}");

                    let mut client = served.connect().await;
                    client.send(&head(method, &target, header)).await;
                    served.until_in(Answering, 1).await;
                    client.send(body.as_bytes()).await;

                    let reply = client.reply(method).await;
                    assert_eq!(reply.header("Connection"), None, "{method} {target}");

                    // Its response has no end.
                    if target != "/v1/agent/monitor" {
                        let next = client.ask("GET", "/v1/status/leader", b"").await;
                        assert_eq!(next.status, 200, "{method} {target}");
                    }
                    drop(client);
                    served.until_in(Answering, 0).await;
                }
            }
        })
    });
}

#[test]
fn a_body_that_does_not_come_delays_the_response_briefly_and_closes_the_connection() {
    serve_on_virtual_time(settings(), async |served| {
        let mut client = at_standstill(async {
            let mut client = served.connect().await;
            client
                .send(&head("PUT", "/v1/agent/check/pass/c", "Content-Length: 2"))
                .await;
            served.until_in(Answering, 1).await;
            client
        })
        .await;

        pass(DISCARD_TIMEOUT * 2).await;
        let reply = at_standstill(client.reply("PUT")).await;
        assert_eq!(
            (reply.status, reply.header("Connection")),
            (200, Some("close"))
        );
        assert!(at_standstill(client.is_closed()).await);
    });
}

#[test]
fn a_withheld_body_is_not_asked_for() {
    serve_on_virtual_time(settings(), |served| {
        at_standstill(async move {
            let mut client = served.connect().await;
            let headers = "Content-Length: 2\r\nExpect: 100-continue";
            client.send(&head("PUT", "/v1/nothing", headers)).await;

            let reply = client.reply("PUT").await;
            assert_eq!(
                (reply.status, reply.header("Connection")),
                (404, Some("close"))
            );
        })
    });
}

#[test]
fn a_client_that_sends_a_huge_body_before_it_reads_gets_its_refusal() {
    let body = vec![b'x'; 8 * MAX_DISCARD as usize];

    serve_on_virtual_time(settings(), |served| {
        at_standstill(async move {
            let reply = served.put("/v1/kv/a", &body).await;

            assert_eq!(
                (reply.status, reply.header("Connection")),
                (413, Some("close"))
            );
        })
    });
}
