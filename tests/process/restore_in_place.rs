//! A restore under running agents and lock holders.

use super::{Agent, LONG, Site, eventually, text};
use serde_json::{Value, json};

fn session(agent: &Agent) -> String {
    let body = json!({"NodeChecks": [], "LockDelay": "60s"}).to_string();
    let created = agent.ask("", "PUT /v1/session/create", &body);
    let session: Value = serde_json::from_slice(&created.body).expect("a session");
    session["ID"].as_str().expect("an ID").to_owned()
}

/// The fencing token, if the lock was free.
fn acquire(agent: &Agent, key: &str, session: &str) -> Option<String> {
    let answer = agent.ask("", &format!("PUT /v1/kv/{key}?acquire={session}"), "");
    assert_eq!(answer.status, 200, "{}", text(&answer.body));
    answer.header("X-Muster-Lock-Token").map(str::to_owned)
}

#[test]
fn a_restore_revives_neither_tokens_nor_retired_instances() {
    let site = Site::new("restore-in-place");
    let server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    let join = format!("-retry-join={}", server.address);
    let client = site.agent(2, &[&join]).started();
    eventually(
        "it takes writes",
        LONG,
        || client.put("a", "1"),
        || client.said(),
    );

    let deploy = |port: u16| {
        let service = json!({"Name": "web", "Port": port}).to_string();
        for agent in [&server, &client] {
            agent.change("/v1/agent/service/register", &service);
        }
    };
    // `LONG` is shorter than the interval of periodic syncs.
    let await_port = |port: u16| {
        let is_served = || {
            let rows = server.json("/v1/catalog/service/web").unwrap_or_default();
            rows[0]["ServicePort"] == port && rows[1]["ServicePort"] == port
        };
        eventually("both instances are current", LONG, is_served, || {
            client.said()
        });
    };
    let snapshot = |verb: &str| {
        let file = site.folder.join("backup.snap").display().to_string();
        let output = client.command(&["snapshot", verb], &[&file]);
        assert!(output.status.success(), "{}", text(&output.stderr));
    };

    deploy(81);
    await_port(81);
    let first = session(&client);
    let kept = acquire(&client, "kept", &first).expect("it is free");
    let lost = acquire(&client, "job", &first).expect("it is free");
    snapshot("save");

    deploy(82);
    await_port(82);
    client.change(&format!("/v1/kv/job?release={first}"), "");
    let later = acquire(&client, "job", &session(&client)).expect("it is free");

    // The sync that follows the agents' start may repair the first restore, but not the second.
    for _ in 0..2 {
        snapshot("restore");

        let statuses = [&kept, &lost, &later].map(|token| {
            let write = format!("PUT /v1/kv/result?fence={token}");
            client.ask("", &write, "late").status
        });
        assert_eq!(statuses, [200, 409, 409]);
        assert_eq!(acquire(&client, "job", &first), None, "a lock-delay runs");

        await_port(82);
    }
}

#[test]
fn a_new_cluster_refuses_an_archived_token_until_its_holder_acquires_again() {
    let site = Site::new("restore-elsewhere");
    let await_writes = |agent: &Agent| {
        let takes_writes = || agent.put("a", "1");
        eventually("it takes writes", LONG, takes_writes, || agent.said());
    };
    let snapshot = |agent: &Agent, verb: &str| {
        let file = site.folder.join("backup.snap").display().to_string();
        let output = agent.command(&["snapshot", verb], &[&file]);
        assert!(output.status.success(), "{}", text(&output.stderr));
    };

    let former = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    await_writes(&former);
    let holder = session(&former);
    let archived = acquire(&former, "job", &holder).expect("it is free");
    snapshot(&former, "save");

    let server = site.agent(2, &["-server", "-bootstrap-expect=1"]).started();
    let join = format!("-retry-join={}", server.address);
    let client = site.agent(3, &[&join]).started();
    await_writes(&client);
    snapshot(&client, "restore");
    assert_eq!(client.json("/v1/kv/job"), former.json("/v1/kv/job"));

    let statuses = |token: &str| {
        ["GET /v1/lock/verify?token", "PUT /v1/kv/result?fence"]
            .map(|line| client.ask("", &format!("{line}={token}"), "").status)
    };
    assert_eq!(statuses(&archived), [409, 409]);

    let renewed = acquire(&client, "job", &holder).expect("it still holds the lock");
    assert_eq!(statuses(&renewed), [200, 200]);
    assert_eq!(statuses(&archived), [409, 409]);
}
