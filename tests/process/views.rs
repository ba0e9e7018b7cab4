//! Reads from a client agent's cached views, while servers fail and return.

use super::cluster::Cluster;
use super::{Agent, LONG, SOON, eventually, text};
use crate::http::{Answer, Request, call};
use serde_json::{Value, json};
use std::thread;
use std::time::Duration;

/// Retries until it succeeds: a write that is in flight when its server dies has an unknown outcome.
fn register(agent: &Agent, body: Value) {
    let put = || {
        agent.call(
            "PUT",
            "/v1/catalog/register",
            Some(&body.to_string()),
            Duration::from_secs(12),
        )
    };
    eventually(
        "the registration is taken",
        LONG,
        || put().is_ok_and(|answer| answer.status == 200),
        || agent.said(),
    );
}

fn instance(node: u8, status: &str) -> Value {
    json!({
        "Node": format!("x{node}"), "Address": format!("10.1.1.{node}"),
        "Service": {"Service": "web", "Port": 80},
        "Check": {"CheckID": "c", "Name": "c", "Status": status, "ServiceID": "web"}
    })
}

fn read(agent: &Agent, path: &str, control: &str) -> Answer {
    let headers = vec![("Cache-Control".to_owned(), control.to_owned())];
    call(
        &agent.http,
        &Request {
            headers,
            ..Request::get(path, Duration::from_secs(60))
        },
    )
    .expect("an answer")
}

fn cached(agent: &Agent) -> Answer {
    read(agent, "/v1/health/service/web?cached", "")
}

fn rows(answer: &Answer) -> usize {
    let body: Value = serde_json::from_slice(&answer.body).expect("JSON");
    body.as_array().expect("a list").len()
}

fn age(answer: &Answer) -> u64 {
    answer
        .header("Age")
        .expect("an age")
        .parse()
        .expect("seconds")
}

fn index(answer: &Answer) -> u64 {
    answer
        .header("X-Consul-Index")
        .expect("an index")
        .parse()
        .expect("a number")
}

#[test]
fn a_copy_tells_no_lower_index_than_the_servers_did_in_its_place() {
    let cluster = Cluster::formed("views-index");
    let absent = |more: &str| {
        read(
            &cluster.client,
            &format!("/v1/health/service/absent?cached{more}"),
            "",
        )
    };
    eventually(
        "there is a copy",
        LONG,
        || absent("").header("X-Cache") == Some("HIT"),
        || cluster.said(),
    );
    let before = index(&absent(""));
    // This raises the index of a missing service, without changing its cache entry.
    register(&cluster.client, instance(1, "passing"));
    let fetched = absent("&stale&max_stale=1ns");
    assert!(
        fetched.header("X-Cache") == Some("MISS") && index(&fetched) > before,
        "{} after {before}",
        index(&fetched)
    );
    for more in [
        String::new(),
        format!("&tag=blue&index={}&wait=10ms", index(&fetched)),
    ] {
        let held = absent(&more);
        assert_eq!(held.header("X-Cache"), Some("HIT"));
        assert!(
            index(&held) >= index(&fetched),
            "{more}: {} after {}",
            index(&held),
            index(&fetched)
        );
    }
}

#[test]
#[ignore = "long tier"]
fn a_clients_view_is_fetched_once_follows_every_change_and_wakes_who_waits_for_it() {
    let cluster = Cluster::formed("views");
    let client = &cluster.client;
    register(client, instance(1, "passing"));
    let first = cached(client);
    assert_eq!(
        (first.header("X-Cache"), first.header("Age"), rows(&first)),
        (Some("MISS"), None, 1),
        "the agent sees its own write"
    );
    let again = cached(client);
    assert_eq!(
        (again.header("X-Cache"), age(&again), rows(&again)),
        (Some("HIT"), 0, 1)
    );
    assert_eq!(again.header("X-Consul-Query-Backend"), Some("streaming"));
    register(&cluster.other, instance(2, "passing"));
    let took = eventually(
        "the view has the second",
        SOON,
        || rows(&cached(client)) == 2,
        || cluster.said(),
    );
    println!("a change through another agent was seen after {took:?}");
    let before = cached(client);
    let waits: Vec<_> = ["?cached&passing", "?stale", "?cached&tag=none"]
        .iter()
        .map(|choice| {
            let (http, index) = (client.http.clone(), index(&before));
            let path = format!("/v1/health/service/web{choice}&index={index}&wait=8s");
            thread::spawn(move || {
                call(&http, &Request::get(&path, Duration::from_secs(60))).expect("an answer")
            })
        })
        .collect();
    client.await_gauge("http.blocking_queries", 3);
    register(&cluster.other, instance(1, "critical"));
    let [passing, stale, none] = waits
        .into_iter()
        .map(|wait| wait.join().expect("a reader"))
        .collect::<Vec<_>>()
        .try_into()
        .expect("three");
    assert!(
        passing.took < SOON && index(&passing) > index(&before),
        "{:?}",
        passing.took
    );
    assert_eq!(
        (passing.header("X-Cache"), rows(&passing)),
        (Some("HIT"), 1)
    );
    assert!(stale.took < SOON && rows(&stale) == 2 && stale.header("X-Cache").is_none());
    assert!(
        none.took >= Duration::from_secs(8) && rows(&none) == 0,
        "what it leaves out does not end a wait: {:?}",
        none.took
    );
}

#[test]
#[ignore = "long tier"]
fn a_view_moves_to_another_server_and_without_any_answers_with_its_age() {
    let mut cluster = Cluster::formed("orphan");
    register(&cluster.client, instance(1, "passing"));
    assert_eq!(rows(&cached(&cluster.client)), 1);
    let mut last = 0;
    for (server, instances) in [(0, 2), (1, 3), (2, 4)] {
        cluster.servers[server].kill();
        register(&cluster.other, instance(instances, "passing"));
        let mut follows = || {
            let answer = cached(&cluster.client);
            assert_eq!(
                answer.header("X-Cache"),
                Some("HIT"),
                "it never has to be fetched again"
            );
            assert!(index(&answer) >= last, "the index went back");
            last = index(&answer);
            rows(&answer) == usize::from(instances)
        };
        let took = eventually(
            "the view follows at other servers",
            LONG,
            &mut follows,
            || cluster.said(),
        );
        println!("with server {server} gone the view had the next change after {took:?}");
        cluster.servers[server].start();
        cluster.leader();
    }
    cluster.servers.iter_mut().for_each(Agent::kill);
    eventually(
        "nobody vouches for it",
        LONG,
        || age(&cached(&cluster.client)) >= 2,
        || cluster.said(),
    );
    assert_eq!(rows(&cached(&cluster.client)), 4);
    assert_eq!(
        rows(&read(
            &cluster.client,
            "/v1/health/service/web?cached&passing",
            "max-age=1, stale-if-error=3600"
        )),
        4
    );
    let refused = read(
        &cluster.client,
        "/v1/health/service/web?cached",
        "max-age=1, stale-if-error=1",
    );
    assert_eq!(refused.status, 500, "it is older than the client takes");
    a_client_without_servers_does_not_wait(&cluster.client);
    cluster.servers.iter_mut().for_each(Agent::start);
    eventually(
        "servers vouch for it again",
        LONG,
        || age(&cached(&cluster.client)) == 0,
        || cluster.said(),
    );
    register(&cluster.other, instance(5, "passing"));
    eventually(
        "the view follows again",
        LONG,
        || rows(&cached(&cluster.client)) == 5,
        || cluster.said(),
    );
}

/// With all servers known to be dead, requests that need one fail at once, and reads that accept any age get the cached
/// view.
fn a_client_without_servers_does_not_wait(client: &Agent) {
    let is_refusal = |answer: &Answer| {
        (answer.status, text(&answer.body)) == (500, "No known Consul servers".to_owned())
    };
    // The shortest wait that must not happen is the 1 s for a view to be filled. A wait makes every attempt slow and a
    // busy host only some, so one quick attempt shows that there is none.
    let is_quick = |answer: &Answer| answer.took < Duration::from_secs(1);
    let knows = || {
        Some(read(client, "/v1/kv/a", ""))
            .is_some_and(|answer| is_refusal(&answer) && is_quick(&answer))
    };
    eventually("gossip knows that all are dead", LONG, knows, || {
        client.said()
    });
    let at_once = |method: &str, path: &str, is_right: &dyn Fn(&Answer) -> bool| {
        let attempt = || {
            let answer = client
                .call(method, path, (method == "PUT").then_some("1"), LONG)
                .expect("an answer");
            assert!(
                is_right(&answer) && answer.took < SOON,
                "{method} {path}: {answer:?}"
            );
            is_quick(&answer)
        };
        eventually(
            &format!("{method} {path} is answered at once"),
            LONG,
            attempt,
            || client.said(),
        );
    };
    for path in [
        "/v1/health/service/web",
        "/v1/health/service/other?stale",
        "/v1/health/service/web?stale&max_stale=1ms",
        "/v1/kv/a?stale",
    ] {
        at_once("GET", path, &is_refusal);
    }
    at_once("PUT", "/v1/kv/a", &|put| put.status == 500);
    at_once("GET", "/v1/health/service/web?stale", &|stale| {
        let contact: u64 = stale
            .header("X-Consul-LastContact")
            .expect("its age")
            .parse()
            .expect("milliseconds");
        let is_whole = (
            stale.status,
            rows(stale),
            stale.header("X-Consul-KnownLeader"),
        ) == (200, 4, Some("false"));
        is_whole && contact >= 2_000 && stale.header("X-Cache").is_none()
    });
}
