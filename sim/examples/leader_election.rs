//! A leader election that is wrong without fencing tokens, and right with them.
//! `docs/test/simulation-library.md` shows it.
//!
//! `cargo run -p sim --example leader_election` prints the report of the wrong one.

use sim::{FaultKind, Simulation, Value, http, json, time};
use std::{collections::BTreeSet, time::Duration};

/// Tries to become the leader, and then numbers invoices until a request fails.
async fn lead(fenced: bool) -> sim::Result {
    let session: Value = http::put("/v1/session/create")
        .json(&json!({"TTL": "1s", "LockDelay": "0s"}))
        .await?
        .json()?;
    let id = session["ID"].as_str().ok_or("no session")?;
    let lock = http::put(format!("/v1/kv/leader?acquire={id}")).await?;
    let token = lock
        .header("X-Muster-Lock-Token")
        .ok_or("another worker leads")?;
    let fence = if fenced {
        format!("?fence={token}")
    } else {
        String::new()
    };
    loop {
        http::put(format!("/v1/session/renew/{id}"))
            .await?
            .error_for_status()?;
        let last = http::get("/v1/kv/invoice?raw").await?;
        let number = if last.status() == 404 {
            1
        } else {
            last.json::<u64>()? + 1
        };
        time::sleep(Duration::from_millis(500)).await; // Writes the invoice.
        http::put(format!("/v1/kv/invoice{fence}"))
            .json(&number)
            .await?
            .error_for_status()?;
        assert!(
            sim::state(|issued: &mut BTreeSet<u64>| issued.insert(number)),
            "invoice {number} is issued twice"
        );
    }
}

fn election(fenced: bool) -> Simulation {
    let worker = move || async move {
        while let Err(error) = lead(fenced).await {
            sim::log(error);
            time::sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    };
    let simulation = Simulation::new()
        .servers(1)
        .hosts("worker", 2, worker)
        .faults([FaultKind::Freeze]);
    simulation
        .duration(Duration::from_secs(10))
        .recovery(Duration::ZERO)
        .seeds(0..4)
}

#[test]
#[ignore = "long tier"]
fn only_a_fenced_leader_issues_each_invoice_once() {
    election(true).run();
    assert!(
        election(false)
            .seeds(0..50)
            .try_run()
            .unwrap_err()
            .message
            .contains("is issued twice")
    );
}

fn main() {
    if let Err(failed) = election(false).seeds(0..50).try_run() {
        println!("{failed}");
    }
}

#[test]
fn the_manual_shows_this_test() {
    let shown = include_str!("../../docs/test/simulation-library.md")
        .split("```")
        .find_map(|block| block.strip_prefix("rust\n"))
        .unwrap();
    let source = include_str!("leader_election.rs").replace("#[ignore = \"long tier\"]\n", "");
    assert_eq!(
        shown,
        &source[source.find("use sim").unwrap()..source.find("\nfn main").unwrap()]
    );
    assert!(shown.lines().count() < 75);
}
