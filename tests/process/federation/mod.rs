//! Several datacenters of real processes.

mod acls;
mod joining;
mod requests;

use super::cluster::alive;
use super::{Agent, LONG, Site, eventually, text};
use serde_json::Value;

/// The only server of a datacenter, once it is the leader.
fn server(site: &Site, host: u8, datacenter: &str, flags: &[&str]) -> Agent {
    led(site
        .agent(
            host,
            &[
                &["-server", "-bootstrap-expect=1", "-datacenter", datacenter],
                flags,
            ]
            .concat(),
        )
        .started())
}

fn led(agent: Agent) -> Agent {
    eventually(
        "it has a leader",
        LONG,
        || agent.leader().is_some(),
        || agent.said(),
    );
    agent
}

fn ask(agent: &Agent, method: &str, path: &str, body: &Value) -> (u16, String) {
    let body = (!body.is_null()).then(|| body.to_string());
    agent
        .call(method, path, body.as_deref(), LONG)
        .map(|answer| (answer.status, text(&answer.body)))
        .unwrap_or_default()
}

#[track_caller]
fn done(agent: &Agent, method: &str, path: &str, body: Value) -> Value {
    let (status, body) = ask(agent, method, path, &body);
    assert_eq!(status, 200, "{method} {path}: {body}{}", agent.said());
    serde_json::from_str(&body).unwrap_or_default()
}

#[track_caller]
fn read(agent: &Agent, path: &str) -> Value {
    done(agent, "GET", path, Value::Null)
}

fn until_answer_has(agent: &Agent, path: &str, wanted: &str) {
    let answer = || ask(agent, "GET", path, &Value::Null).1;
    eventually(
        &format!("{path} says {wanted}"),
        LONG,
        || answer().contains(wanted),
        || answer() + &agent.said(),
    );
}

/// A command's whole output.
fn printed(agent: &Agent, words: &str, arguments: &[&str]) -> String {
    let output = agent.command(&words.split(' ').collect::<Vec<_>>(), arguments);
    text(&output.stdout) + &text(&output.stderr)
}

#[track_caller]
fn has(found: &str, wanted: &str) {
    assert!(found.contains(wanted), "{wanted:?} is not in {found:?}");
}

fn join(one: &Agent, other: &Agent) {
    has(
        &printed(one, "join", &["-wan", &other.address]),
        "Successfully joined",
    );
}

fn until_pool_has(agent: &Agent, servers: usize) {
    eventually(
        "the WAN pool is complete",
        LONG,
        || {
            agent
                .json("/v1/agent/members?wan=1")
                .is_some_and(|all| alive(&all) == servers)
        },
        || agent.said(),
    );
}
