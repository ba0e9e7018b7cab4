//! Operating an agent: reloads, logs, metrics, profiles and the reference docs.

mod auto_reload;
mod constants;
mod documents;
mod logs;
mod metrics;
mod profiles;
mod reloads;
mod remote_exec;
mod request_limits;
mod stuck_logs;
mod unix_sockets;

use super::{Agent, LONG, Site, eventually, text};
use crate::http::Answer;
use serde_json::Value;
use std::fs;

/// The agent `n<host>`, not started yet, whose configuration [`configure`] writes.
fn configured(site: &Site, host: u8, hcl: &str) -> Agent {
    configure(site, host, hcl);
    site.agent(
        host,
        &[&format!(
            "-config-file={}",
            site.folder.join(format!("n{host}.hcl")).display()
        )],
    )
}

fn configure(site: &Site, host: u8, hcl: &str) {
    fs::write(site.folder.join(format!("n{host}.hcl")), hcl).expect("written");
}

const ALONE: &str = "server = true bootstrap_expect = 1";

/// A single server `n1` that accepts writes.
fn serving(site: &Site, hcl: &str) -> Agent {
    let agent = configured(site, 1, &format!("{ALONE} {hcl}")).started();
    agent.wait_until("it takes writes", || agent.put("started", "yes"));
    agent
}

impl Agent {
    fn wait_until(&self, what: &str, holds: impl FnMut() -> bool) {
        eventually(what, LONG, holds, || self.said());
    }

    fn answer_to(&self, method: &str, path: &str, body: &str) -> Answer {
        let answer = self.call(
            method,
            path,
            Some(body).filter(|body| !body.is_empty()),
            LONG,
        );
        answer.unwrap_or_else(|error| panic!("{method} {path}: {error}{}", self.said()))
    }

    /// Reloads the server of [`serving`] with another configuration. Returns the output of `muster reload`.
    fn reload_with(&self, site: &Site, hcl: &str) -> String {
        configure(site, 1, &format!("{ALONE} {hcl}"));
        let output = self.command(&["reload"], &[]);
        text(&output.stdout) + &text(&output.stderr)
    }

    fn scrape(&self) -> String {
        text(
            &self
                .answer_to("GET", "/v1/agent/metrics?format=prometheus", "")
                .body,
        )
    }
}

const PROMETHEUS: &str = r#"telemetry { prometheus_retention_time = "1m" }"#;

/// The value of `series` in a scrape.
fn value_of(scraped: &str, series: &str) -> Option<f64> {
    scraped
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

fn document(name: &str) -> Value {
    let path = format!("{}/docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
    serde_json::from_str(&fs::read_to_string(&path).expect("the document"))
        .unwrap_or_else(|error| panic!("{path}: {error}"))
}
