//! A waiter acquires a lock with its first request after waking, and never before the lock-delay expires.

use super::{Agent, LONG, Site, eventually, text};
use std::thread;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(20);

fn server(site: &Site) -> Agent {
    let agent = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    let known = || {
        agent
            .json("/v1/health/node/n1")
            .is_some_and(|checks| checks.as_array().is_some_and(|all| !all.is_empty()))
    };
    eventually("its node is known", LONG, known, || agent.said());
    agent
}

fn put(agent: &Agent, path: &str, body: &str) -> String {
    let answer = agent
        .call("PUT", path, Some(body), TIMEOUT)
        .expect("an answer");
    text(&answer.body).trim().to_owned()
}

fn session(agent: &Agent, lock_delay: &str) -> String {
    let made = put(
        agent,
        "/v1/session/create",
        &format!(r#"{{"LockDelay":"{lock_delay}"}}"#),
    );
    let made: serde_json::Value = serde_json::from_str(&made).expect("a session");
    made["ID"].as_str().expect("its id").to_owned()
}

/// Tries to acquire the lock, directly or in a transaction.
fn take(agent: &Agent, key: &str, session: &str, in_transaction: bool) -> bool {
    if in_transaction {
        let lock = format!(
            r#"[{{"KV":{{"Verb":"lock","Key":"{key}","Value":"eA==","Session":"{session}"}}}}]"#
        );
        return put(agent, "/v1/txn", &lock).contains(r#""Errors":null"#);
    }
    put(agent, &format!("/v1/kv/{key}?acquire={session}"), "x") == "true"
}

#[test]
fn one_of_those_who_are_woken_gets_the_lock_at_once() {
    let site = Site::new("first-try");
    let agent = server(&site);
    for round in 0..10 {
        let key = format!("lock{round}");
        let holder = session(&agent, "1ms");
        assert!(take(&agent, &key, &holder, false));
        let held = agent.json(&format!("/v1/kv/{key}")).expect("the key")[0]["ModifyIndex"]
            .as_u64()
            .expect("a number");
        let wait = |in_transaction: bool| {
            let mine = session(&agent, "1ms");
            let woken = agent
                .call(
                    "GET",
                    &format!("/v1/kv/{key}?index={held}&wait=15s"),
                    None,
                    TIMEOUT,
                )
                .expect("an answer");
            assert!(
                !text(&woken.body).contains(&holder),
                "woken by the end of the holder's session"
            );
            take(&agent, &key, &mine, in_transaction)
        };
        let idle = agent
            .gauge("rpc.queries_blocking")
            .expect("a server has this gauge");
        let got = thread::scope(|scope| {
            let waiting = [
                scope.spawn(|| wait(round % 2 == 0)),
                scope.spawn(|| wait(round % 2 == 0)),
            ];
            agent.await_gauge("rpc.queries_blocking", idle + 2);
            put(&agent, &format!("/v1/session/destroy/{holder}"), "");
            waiting.map(|waiting| waiting.join().expect("it was answered"))
        });
        assert_eq!(
            got.iter().filter(|got| **got).count(),
            1,
            "round {round}{}",
            agent.said()
        );
    }
}

#[test]
#[ignore = "long tier"]
fn a_lock_delay_is_kept_to_its_end_and_who_comes_early_is_refused_at_once() {
    let site = Site::new("lock-delay");
    let agent = server(&site);
    let (holder, next) = (session(&agent, "10s"), session(&agent, "0s"));
    assert!(take(&agent, "lock", &holder, false));
    let began = Instant::now();
    put(&agent, &format!("/v1/session/destroy/{holder}"), "");
    assert!(!take(&agent, "lock", &next, false) && !take(&agent, "lock", &next, true));
    assert!(
        began.elapsed() < Duration::from_millis(9_900),
        "refused without waiting for the end"
    );
    eventually(
        "the lock is free",
        LONG,
        || take(&agent, "lock", &next, false),
        || agent.said(),
    );
    assert!(
        began.elapsed() >= Duration::from_secs(10),
        "given after {:?}",
        began.elapsed()
    );
}
