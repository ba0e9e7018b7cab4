//! Default and consistent reads at followers.

use super::{Agent, CLOSED, LONG, ROOT, Site, metric, server, text};
use crate::http::{self, Request, header};
use rustix::process::Signal;
use serde_json::Value;
use std::thread;

/// A default-deny leader, and two followers of which the second has stricter settings of its own.
fn three(site: &Site) -> [Agent; 3] {
    // A loaded host must not bring about an election.
    let slow = r#"-hcl=performance { raft_multiplier = 10 } telemetry { prometheus_retention_time = "1m" }"#;
    let join = format!("-retry-join={}", site.address(1));
    let leader = server(site, &[slow]);
    let [follower, stricter] = [
        site.agent(2, &["-server", &join, slow, CLOSED]),
        site.agent(
            3,
            &[
                "-server",
                &join,
                slow,
                "-hcl=acl { enable_key_list_policy = true }",
            ],
        ),
    ]
    .map(Agent::started);
    let voters = || {
        leader
            .must(ROOT, "GET /v1/operator/raft/configuration", &Value::Null)
            .to_string()
            .matches(r#""Voter":true"#)
            .count()
    };
    leader.until("three servers vote", || voters() == 3);
    leader.must(ROOT, "PUT /v1/kv/k", &0.into());
    follower.until("it answers by itself", || {
        answers_itself(&follower, "GET /v1/kv/k")
    });
    [leader, follower, stricter]
}

fn answers_itself(server: &Agent, line: &str) -> bool {
    let before = metric(server, "rpc_follower_reads");
    (0..10).for_each(|_| drop(server.must(ROOT, line, &Value::Null)));
    metric(server, "rpc_follower_reads") >= before + 10
}

#[test]
fn a_follower_answers_with_the_last_write_and_the_leaders_permissions() {
    let site = Site::new("follower-reads");
    let [leader, follower, stricter] = three(&site);
    for (value, (mode, word)) in (1..=20).zip(
        [("", "leader"), ("&consistent", "consistent")]
            .into_iter()
            .cycle(),
    ) {
        let (token, line) = (
            leader.token(r#"key "k" { policy = "read" }"#),
            format!("GET /v1/kv/k?raw{mode}"),
        );
        leader.must(ROOT, "PUT /v1/kv/k", &value.into());
        let answer = follower.ask(&token.secret, &line, "");
        assert_eq!(text(&answer.body), value.to_string());
        let headers = [
            "X-Consul-Lastcontact",
            "X-Consul-Knownleader",
            "X-Muster-Consistency",
        ]
        .map(|name| header(&answer.headers, name));
        assert_eq!(headers.map(Option::unwrap), ["0", "true", word]);
        leader.must(
            ROOT,
            &format!("DELETE /v1/acl/token/{}", token.accessor),
            &Value::Null,
        );
        assert_eq!(
            [&follower, &stricter].map(|server| server.ask(&token.secret, &line, "").status),
            [403; 2]
        );
    }
    follower.until("consistent reads are its own too", || {
        answers_itself(&follower, "GET /v1/kv/k?consistent")
    });
    assert!(
        !answers_itself(&stricter, "GET /v1/kv/k")
            && !answers_itself(&follower, "GET /v1/kv/k?history")
    );

    let archive = leader.ask(ROOT, "GET /v1/snapshot", "").body;
    leader.must(ROOT, "PUT /v1/kv/k", &21.into());
    let restore = Request {
        method: "PUT".to_owned(),
        body: Some(archive),
        ..Request::get(&format!("/v1/snapshot?token={ROOT}"), LONG)
    };
    assert_eq!(http::call(&leader.http, &restore).unwrap().status, 200);
    assert_eq!(follower.must(ROOT, "GET /v1/kv/k?raw", &Value::Null), 20);
}

#[test]
#[ignore = "long tier"]
fn a_blocking_query_waits_at_a_follower_as_long_as_that_has_a_leader() {
    let site = Site::new("follower-waits");
    let [leader, follower, stricter] = three(&site);

    let blocked_queries = |server: &Agent| metric(server, "rpc_queries_blocking");
    let try_to_wait_through = |event: &dyn Fn()| {
        let entries = leader.must(ROOT, "GET /v1/kv/k", &Value::Null);
        let line = format!("GET /v1/kv/k?raw&index={}", entries[0]["ModifyIndex"]);
        follower.until("it has caught up", || {
            answers_itself(&follower, "GET /v1/kv/k")
        });

        let idle_at_follower = blocked_queries(&follower);
        let idle_at_leader = blocked_queries(&leader);
        let waits_at_follower = || blocked_queries(&follower) > idle_at_follower;

        thread::scope(|scope| {
            let query = scope.spawn(|| follower.ask(ROOT, &line, ""));
            follower.until("the query waits", || {
                waits_at_follower() || blocked_queries(&leader) > idle_at_leader
            });

            // A follower that is slow to catch up forwards the query. End it, and try again.
            if !waits_at_follower() {
                let fresh = Value::from(entries[0]["ModifyIndex"].to_string());
                leader.must(ROOT, "PUT /v1/kv/k", &fresh);
                return None;
            }

            event();
            Some(text(&query.join().unwrap().body))
        })
    };
    let wait_through = |event: &dyn Fn()| {
        (0..20)
            .find_map(|_| try_to_wait_through(event))
            .expect("the follower keeps one of 20 queries")
    };

    assert_eq!(
        wait_through(&|| drop(leader.must(ROOT, "PUT /v1/kv/k", &1.into()))),
        "1"
    );
    let alone = wait_through(&|| {
        [&leader, &stricter]
            .into_iter()
            .for_each(|server| server.signal(Signal::STOP))
    });
    assert!(alone.contains("No cluster leader"), "{alone}");
}
