//! A request without progress is answered in time, and one with progress is not cut short.

use super::local::CallDelays;
use super::wire::{
    Client, Reply, Served, at_standstill, every_request, live, pass, serve_on_virtual_time,
    settings,
};
use crate::http::HttpSettings;
use crate::support::connections::ConnectionPhase::Answering;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time of `docs/concepts/guarantees.md` for a server.
const GUARANTEED: Duration = Duration::from_secs(17);
const HOLD: Duration = Duration::from_secs(7);
const HUNG: Duration = Duration::from_hours(1);

fn with_places(count: usize) -> HttpSettings {
    HttpSettings {
        live: live(|it| it.max_connections_per_client = count),
        ..settings()
    }
}

/// Sends `body` as the start of one with `length` bytes. Returns when the server has taken the request up.
async fn begin(served: &Served, method: &str, target: &str, length: usize, body: &str) -> Client {
    let answering = || served.http.shared.connections.count_in(Answering);
    let request =
        format!("{method} {target} HTTP/1.1\r\nHost: l\r\nContent-Length: {length}\r\n\r\n{body}");

    at_standstill(async {
        let before = answering();
        let mut client = served.connect().await;
        client.send(request.as_bytes()).await;

        while answering() <= before && !client.has_input() {
            tokio::task::yield_now().await;
        }
        client
    })
    .await
}

/// Begins every request with a body of `length` bytes, of which two arrive. Returns the responses within the guaranteed
/// time, by method and target, and fails if one is missing.
async fn responses_in_time(served: &Served, length: usize) -> BTreeMap<String, Reply> {
    let mut clients = Vec::new();
    for (method, target) in every_request() {
        let client = begin(served, method, &target, length, "{}").await;
        clients.push((method, target, client));
    }

    pass(GUARANTEED).await;

    let mut responses = BTreeMap::new();
    for (method, target, mut client) in clients {
        let reply = at_standstill(client.reply(method)).await;
        responses.insert(format!("{method} {target}"), reply);
    }
    responses
}

#[test]
fn every_route_answers_in_time_while_the_agent_hangs() {
    for rights in [Duration::ZERO, HUNG] {
        serve_on_virtual_time(with_places(usize::MAX), async |served| {
            served.backend.slow_down(CallDelays {
                rights,
                supervised: HOLD,
                others: HUNG,
            });
            let responses = responses_in_time(&served, 2).await;

            for write in ["PUT /v1/agent/reload", "PUT /v1/snapshot"] {
                let reply = &responses[write];
                assert_eq!(reply.status, 500, "{write}");
                assert_eq!(reply.header("X-Muster-Outcome"), Some("unknown"));
                assert!(reply.text().contains("it may still take effect"));
                assert_eq!(reply.header("Connection"), None);
            }
            let read = &responses["GET /v1/agent/self"];
            assert_eq!(read.header("X-Muster-Outcome"), Some("no-effect"));
        });
    }
}

#[test]
fn every_route_answers_in_time_if_its_body_stalls() {
    serve_on_virtual_time(with_places(usize::MAX), async |served| {
        let responses = responses_in_time(&served, 3).await;

        for (request, reply) in &responses {
            assert_eq!(reply.header("Connection"), Some("close"), "{request}");
        }
        for write in ["PUT /v1/kv/x", "PUT /v1/snapshot"] {
            let reply = &responses[write];
            assert_eq!(reply.status, 408, "{write}");
            assert_eq!(reply.header("X-Muster-Outcome"), Some("no-effect"));
        }
    });
}

#[test]
fn a_request_has_nearly_all_of_its_time_wherever_it_falls_between_two_sweeps() {
    serve_on_virtual_time(settings(), async |served| {
        served.backend.slow_down(CallDelays {
            others: HUNG,
            ..CallDelays::default()
        });

        // Each round begins two seconds later within the sweeps' interval.
        for _ in 0..5 {
            let mut client = begin(&served, "PUT", "/v1/agent/reload", 0, "").await;
            pass(Duration::from_secs(15)).await;
            assert_eq!(served.http.shared.connections.count_in(Answering), 1);

            pass(Duration::from_secs(2)).await;
            assert_eq!(at_standstill(client.reply("PUT")).await.status, 500);
        }
    });
}

#[test]
fn a_body_may_take_any_time_while_it_moves() {
    serve_on_virtual_time(settings(), async |served| {
        let mut client = begin(&served, "PUT", "/v1/kv/a", 10, "").await;

        for _ in 0..10 {
            pass(Duration::from_secs(6)).await;
            at_standstill(client.send(b"x")).await;
        }
        assert_eq!(at_standstill(client.reply("PUT")).await.text(), "true");
    });
}

#[test]
fn a_wait_whose_progress_only_the_backend_sees_is_not_cut_short() {
    let session = "/v1/session/renew/00000000-0000-0000-0000-000000000001";
    let requests = [
        ("PUT", "/v1/kv/a", "1", 200),
        ("GET", "/v1/catalog/nodes", "", 200),
        ("PUT", session, "", 404),
        ("PUT", "/v1/agent/service/register", r#"{"Name":"a"}"#, 200),
        ("GET", "/v1/snapshot", "", 200),
        ("PUT", "/v1/event/query/a", "", 200),
        ("GET", "/v1/operator/keyring", "", 200),
    ];

    serve_on_virtual_time(settings(), async |served| {
        served.backend.slow_down(CallDelays {
            supervised: GUARANTEED * 4,
            ..CallDelays::default()
        });

        for (method, target, body, status) in requests {
            let mut client = begin(&served, method, target, body.len(), body).await;
            pass(GUARANTEED * 5).await;

            let reply = at_standstill(client.reply(method)).await;
            assert_eq!(reply.status, status, "{target}: {}", reply.text());
        }
    });
}

#[test]
fn a_blocking_query_has_no_deadline() {
    serve_on_virtual_time(settings(), async |served| {
        at_standstill(served.put("/v1/kv/a", b"1")).await;
        let mut clients = Vec::new();
        // One with a body is not parked.
        for (count, body) in [(1, "Content-Length: 2\r\n\r\n{}"), (2, "\r\n")] {
            let request = format!("GET /v1/kv/a?raw&index=10 HTTP/1.1\r\nHost: l\r\n{body}");
            let mut client = at_standstill(served.connect()).await;
            at_standstill(client.send(request.as_bytes())).await;
            at_standstill(served.backend.until_waiting(count)).await;
            clients.push(client);
        }

        pass(GUARANTEED * 4).await;

        at_standstill(served.put("/v1/kv/a", b"2")).await;
        for mut client in clients {
            assert_eq!(at_standstill(client.reply("GET")).await.text(), "2");
        }
    });
}

#[test]
fn abandoned_requests_give_way_and_a_patient_one_does_not() {
    serve_on_virtual_time(with_places(2), async |served| {
        served.backend.slow_down(CallDelays {
            others: HUNG,
            ..CallDelays::default()
        });
        let mut patient = begin(&served, "PUT", "/v1/agent/reload", 0, "").await;
        let mut abandoned = begin(&served, "PUT", "/v1/agent/reload", 2, "{}").await;

        at_standstill(async {
            let deregister = || served.put("/v1/agent/service/deregister/a", b"");
            assert_eq!(deregister().await.status, 429);

            // The server notices the close a moment later.
            abandoned.end().await;
            while deregister().await.status != 200 {}
            assert!(abandoned.is_closed().await);
        })
        .await;

        pass(GUARANTEED).await;
        assert_eq!(at_standstill(patient.reply("PUT")).await.status, 500);
    });
}
