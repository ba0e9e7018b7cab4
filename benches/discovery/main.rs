//! Service discovery as applications use it, beside Consul: `cargo bench --bench discovery -- [PART...]`.
//!
//! `CONSUL_BIN` names the peer, which may be another Muster. The default is `consul` on the path. It needs `ss`.
//!
//! | part | what it measures |
//! |---|---|
//! | `workload` | the same mix of reads, watches, DNS, heartbeats and a rolling deploy on both products |
//! | `scaling` | how Muster's costs depend on the size of a list, on its kind, and on the number of tokens |
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

#[path = "../growth/agent.rs"]
#[expect(dead_code, reason = "shared with the growth tables")]
mod agent;
mod catalog;
mod scaling;
mod workload;

use agent::{Agent, Connection};
use std::path::PathBuf;

const PARTS: [&str; 2] = ["workload", "scaling"];

fn main() {
    // cargo adds the flag.
    let chosen = Vec::from_iter(std::env::args().skip(1).filter(|it| it != "--bench"));
    if let Some(unknown) = chosen.iter().find(|it| !PARTS.contains(&it.as_str())) {
        panic!("{unknown:?} must be one of {PARTS:?}");
    }
    let is_chosen = |part: &str| chosen.is_empty() || chosen.iter().any(|it| it == part);

    agent::raise_open_files();
    if is_chosen("workload") {
        let peer = std::env::var_os("CONSUL_BIN").map_or(PathBuf::from("consul"), PathBuf::from);
        workload::compare(&agent::own_binary(), &peer);
    }
    if is_chosen("scaling") {
        scaling::measure();
    }
}

/// A connection like those of Go's client, which asks for gzip.
fn connect(agent: &Agent) -> Connection {
    agent.connect().with_header("Accept-Encoding", "gzip")
}

fn percentile(figures: &mut [f64], percent: usize) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() * percent / 100]
}
