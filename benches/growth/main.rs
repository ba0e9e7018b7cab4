//! How memory and the cost of a change grow with a cluster, and what a large request costs a bystander.
//!
//! `cargo bench --bench growth` prints the manual's tables; with `-- values` that of large states, and
//! with `-- churn` it watches an agent's memory for an hour. `tests/growth.rs` compares their counts.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

mod agent;
mod bystander;
mod dimensions;
mod values;

use agent::{Agent, Usage};
use bystander::Disturbance;
use dimensions::{DIMENSIONS, Growth};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

fn main() {
    if std::env::args().any(|word| word == "churn") {
        return churn();
    }
    if std::env::args().any(|word| word == "values") {
        return values::print_table();
    }

    println!(
        "| grows | 1x | bytes per unit at 1x / 10x / 100x | µs per change | rows visited | bytes encoded | entries |"
    );
    println!("|---|---|---|---|---|---|---|");
    for dimension in DIMENSIONS {
        let found = dimension.measure([1, 10, 100].map(|factor| dimension.base * factor), 30, 20);
        let columns: [fn(&Growth) -> f64; 5] = [
            |it| it.memory,
            |it| it.change.micros,
            |it| it.change.rows,
            |it| it.change.bytes,
            |it| it.change.entries,
        ];
        let cells = columns.map(|of| {
            found
                .each_ref()
                .map(|growth| format!("{:.0}", of(growth)))
                .join(" / ")
        });
        println!(
            "| {} | {} | {} |",
            dimension.name,
            dimension.base,
            cells.join(" | ")
        );
    }
    println!(
        "\n| concurrent request | that client's maximum latency | CPU time | one answer | rows visited | bytes encoded |"
    );
    println!("|---|---|---|---|---|---|");
    show(
        "deletes 100,000 keys",
        bystander::delete_prefix(100_000, Duration::from_secs(3)),
    );
    show(
        "deletes 1,000,000 keys",
        bystander::delete_prefix(1_000_000, Duration::from_secs(10)),
    );
    show(
        "the same by 100 prefixes in a transaction",
        bystander::delete_in_transaction(),
    );
    let (health, catalog) = ("/v1/health/service/web", "/v1/catalog/service/web");
    for (instances, watchers) in [(100, 200), (1_000, 200), (1_000, 2_000), (10_000, 200)] {
        show(
            &format!("changes 1 of {instances} instances, {watchers} watchers"),
            bystander::change_watched(instances, watchers, health, false),
        );
    }
    show(
        "the same, at a client agent",
        bystander::change_watched(10_000, 200, health, true),
    );
    show(
        "the same, passed on to the server",
        bystander::change_watched(10_000, 200, catalog, true),
    );
    show(
        "asks a template for a name of 60 kB",
        bystander::ask_template("^g(.*)$", 60_000),
    );
    show(
        "asks a slow template for a name of 1 kB",
        bystander::ask_template("(.{1,253})$", 1_000),
    );
    show(
        "filters 20 checks by a slow regular expression",
        bystander::ask_slow_filter(20, "/v1/health/checks/web?filter="),
    );
    show(
        "the same among the agent's own",
        bystander::ask_slow_filter(20, "/v1/agent/checks?filter="),
    );
}

fn show(
    what: &str,
    Disturbance {
        longest_wait,
        cost:
            Usage {
                micros,
                rows,
                bytes,
                ..
            },
        answer,
    }: Disturbance,
) {
    println!(
        "| {what} | {} ms | {:.0} ms | {answer} B | {rows} | {bytes} |",
        longest_wait.as_millis(),
        micros / 1e3
    );
}

/// Creates and deletes keys, tokens, sessions, nodes and services with fresh names, ten rounds per second.
fn churn() {
    let acl =
        r#"-hcl=acl { enabled = true, tokens { initial_management = "root", default = "root" } }"#;
    let agent = Agent::start(&["-server", "-bootstrap", acl]);
    let start = Instant::now();
    let mut writer = agent.connect();

    for round in 0..=36_000_u32 {
        let identity = json!({"ServiceIdentities": [{"ServiceName": format!("s{round}")}]});
        let token = writer.put(("/v1/acl/token".to_owned(), identity));
        let token: Value = serde_json::from_slice(&token.body).expect("JSON");
        let [secret, accessor] =
            ["SecretID", "AccessorID"].map(|it| token[it].as_str().expect("an ID"));
        writer.get(&format!("/v1/kv/bystander?token={secret}"));
        writer
            .call("DELETE", &format!("/v1/acl/token/{accessor}"), "")
            .ok();

        for verb in ["set", "delete"] {
            let op = |n| json!({"KV": {"Verb": verb, "Key": format!("job/{round}/{n}"), "Value": "eHh4".repeat(33)}});
            writer.put(("/v1/txn".to_owned(), (0..30).map(op).collect()));
        }
        let session: Value = serde_json::from_slice(
            &writer
                .put(("/v1/session/create".to_owned(), json!({})))
                .body,
        )
        .expect("JSON");
        writer
            .call(
                "PUT",
                &format!(
                    "/v1/session/destroy/{}",
                    session["ID"].as_str().expect("an ID")
                ),
                "",
            )
            .ok();
        writer.put(dimensions::instance(
            &format!("s{round}"),
            round as usize * 20,
            1,
        ));
        writer.put((
            "/v1/agent/service/register".to_owned(),
            json!({"Name": format!("s{round}"), "Check": {"TTL": "1h"}}),
        ));
        writer.get(&format!("/v1/health/service/s{round}?cached"));
        writer
            .call("PUT", &format!("/v1/agent/service/deregister/s{round}"), "")
            .ok();
        writer.put((
            "/v1/catalog/deregister".to_owned(),
            json!({"Node": format!("n{round}")}),
        ));
        if round % 3_000 == 0 {
            println!(
                "minute {}: {:.1} MB",
                start.elapsed().as_secs() / 60,
                agent.memory() / 1e6
            );
        }
        std::thread::sleep((Duration::from_millis(100) * round).saturating_sub(start.elapsed()));
    }
}
