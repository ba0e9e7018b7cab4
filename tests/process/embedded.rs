//! A server inside the test's own process, whose hooks and threads the test controls.

use super::{Agent, Site};
use muster_agent::support::certificates::read_certificates;
use muster_agent::support::hooks::{AgentHooks, ResourceUsage};
use muster_agent::support::log_stream::LogStream;
use muster_assembly::start;
use muster_config::{Config, Host, Sources, load};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use serde_json::Value;
use std::sync::{Arc, Barrier};

/// The settings of the server `n1`.
pub(super) fn config(site: &Site, more: &str) -> Config {
    let settings = format!(
        "node_name = \"n1\" server = true bind_addr = {0:?} client_addr = {0:?} data_dir = {1:?} {more}",
        site.address(1),
        site.folder.join("n1")
    );
    let sources = Sources {
        fragments: vec![settings],
        ..Sources::default()
    };
    load(&sources, &Host::default()).expect("a configuration")
}

pub(super) fn hooks() -> AgentHooks {
    AgentHooks {
        on_fatal: Arc::new(|why| panic!("{why}")),
        host: Arc::new(|| panic!("a bug in a request")),
        process: ResourceUsage::default,
        reread: Arc::new(|| Err("no reloads".to_owned())),
        certificates: Arc::new(read_certificates),
        notify: Arc::new(|_| ()),
        docker: None,
        shell: "/bin/sh".to_owned(),
        log: LogStream::new(),
        observer: None,
    }
}

/// Occupies every thread that serves requests, until it is dropped.
struct BusyThreads(Arc<Barrier>);

impl BusyThreads {
    fn all() -> BusyThreads {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let gate = Arc::new(Barrier::new(workers + 1));
        for _ in 0..workers {
            let gate = gate.clone();
            drop(Tokio::spawn(async move { [gate.wait(), gate.wait()] }));
        }

        gate.wait();
        BusyThreads(gate)
    }
}

impl Drop for BusyThreads {
    fn drop(&mut self) {
        self.0.wait();
    }
}

fn stat(agent: &Agent, part: &str, name: &str) -> Value {
    let stats = agent.json("/v1/agent/self").unwrap_or_default();
    stats["Stats"][part][name].clone()
}

#[test]
fn raft_and_gossip_go_on_while_every_thread_for_requests_is_busy() {
    let site = Site::new("busy-threads");
    let join = format!("-retry-join={}", site.address(1));
    let mut other = site.agent(2, &["-server", "-bootstrap-expect=2", &join]);

    Tokio::block_on(async {
        let started = start::<Tokio>(config(&site, "bootstrap_expect = 2"), hooks());
        let _embedded = started.await.expect("it starts");
        other.start();
        other.until("the two have a leader", || other.put("a", "1"));

        // No write commits without the busy server. The other has lost its connections, and all that it knew of it.
        other.kill();
        let _busy = BusyThreads::all();
        other.start();

        let has_leader = || other.leader().is_some_and(|it| !it.is_empty());
        other.until("they have elected a leader", has_leader);
        other.until("it has applied the leader's first entry", || {
            let applied = stat(&other, "raft", "applied_index");
            stat(&other, "raft", "last_log_term") == stat(&other, "raft", "term")
                && applied == stat(&other, "raft", "last_log_index")
                && applied.is_string()
        });

        let members = other.json("/v1/agent/members").unwrap();
        assert_eq!(super::cluster::alive(&members), 2, "{members}");
    });
}
