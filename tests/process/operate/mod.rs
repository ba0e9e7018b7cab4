//! Operator workflows: the documented steps for installing, recovering and upgrading, and the command line.

mod bad_input;
mod commands;
mod machines;
mod pages;
mod recovery;
mod tutorial;
mod upgrade;

use crate::process::{Agent, LONG, Site, eventually};
use std::path::Path;
use std::process::{Command, Stdio};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// A file of the repository.
fn source(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path))
        .unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// A shell command that finds `program` as `muster`, runs in `dir` and uses the agent at `address`.
fn shell(line: &str, program: &Path, dir: &Path, address: &str) -> Command {
    let path = format!(
        "{}:{}",
        program.with_file_name("").display(),
        std::env::var("PATH").expect("a PATH")
    );
    let mut shell = Command::new("sh");
    shell
        .args(["-ec", line])
        .current_dir(dir)
        .stdin(Stdio::null());
    shell
        .env_clear()
        .env("PATH", path)
        .env("HOME", dir)
        .env("CONSUL_HTTP_ADDR", address);
    shell
}

/// The only server of a cluster, once it is in its catalog.
fn lone_server(site: &Site, flags: &[&str]) -> Agent {
    let server = site
        .agent(1, &[&["-server", "-bootstrap-expect=1"], flags].concat())
        .started();
    let is_listed = || {
        server
            .json("/v1/catalog/nodes?token=root")
            .is_some_and(|nodes| nodes[0]["Node"] == "n1")
    };
    eventually("it is in the catalog", LONG, is_listed, || server.said());
    server
}
