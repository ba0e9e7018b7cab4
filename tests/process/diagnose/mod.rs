//! `explain`, `doctor`, `top` and `bench`. Every fault is made with real processes.

mod bench;
mod healthy;
mod hosts;
mod memory;
mod permissions;
mod probes;
mod servers;
mod services;
mod terminal;

use super::{Agent, LONG, Site, eventually};
use serde_json::{Value, json};
use std::cell::RefCell;
use test_support::skip::skip;

fn lone(site: &Site, flags: &[&str]) -> Agent {
    let server = site
        .agent(1, &[&["-server", "-bootstrap-expect=1"], flags].concat())
        .started();
    server.says("explain service consul", &["1 is served"]);
    server
}

/// `doctor` reports a disk with less than 10 % free, so a test that counts its findings needs more.
fn has_free_disk() -> bool {
    let disk = rustix::fs::statvfs(env!("CARGO_TARGET_TMPDIR")).expect("the directory exists");
    let has_enough = disk.f_bavail * 100 / disk.f_blocks > 10;
    if !has_enough {
        skip("the disk of the target directory is nearly full");
    }
    has_enough
}

/// Waits until `printed` has all `parts` in this order, and returns it.
fn shows(parts: &[&str], printed: impl Fn() -> String) -> String {
    let last = RefCell::new(String::new());
    let holds = || {
        last.replace(printed());
        parts
            .iter()
            .try_fold(last.borrow().as_str(), |rest, part| {
                Some(rest.split_once(part)?.1)
            })
            .is_some()
    };
    eventually(&format!("{parts:?}"), LONG, holds, || {
        format!("\n{}", last.borrow())
    });
    last.take()
}

impl Agent {
    pub(super) fn says(&self, line: &str, parts: &[&str]) -> String {
        self.says_to("", line, parts)
    }

    /// The output is followed by `exit CODE`.
    pub(super) fn says_to(&self, token: &str, line: &str, parts: &[&str]) -> String {
        shows(parts, || {
            let (code, printed) = self.run(token, line, &[]);
            format!("{printed}exit {code}")
        })
    }

    /// Registers the instance `NAME-SUFFIX` with the tag `blue`. The gossip port stands in for the program's.
    fn runs(&self, id: &str, check: &Value) {
        let port = &self.must("", "GET /v1/agent/self", &Value::Null)["Member"]["Port"];
        let service = json!({"ID": id, "Name": id.split('-').next(), "Port": port, "Tags": ["blue"], "Check": check});
        self.must("", "PUT /v1/agent/service/register", &service);
    }

    fn healthy_check(&self) -> Value {
        json!({"HTTP": format!("http://{}/v1/agent/version", self.http), "Interval": "1s", "Timeout": "30s"})
    }
}
