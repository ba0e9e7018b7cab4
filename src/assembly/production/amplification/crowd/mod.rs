//! Looks for memory that outlives a request without a charge in the ledger.
//!
//! Each HTTP route, DNS and each RPC gets a *crowd*: hundreds of variants by filter, token, name and connection. Each
//! is sent twice, and stays as a blocking query while the state is written. Every agent has a [process](agent) of its
//! own, whose live heap must follow the [rules](rules) while the crowd is there, and after it has left. At the end the
//! crowds that have made views come together, fill the ledgers, and lose the server that has their subscription.

mod agent;
mod cluster;
mod dns;
mod http;
mod routes;
mod rpcs;
mod rules;
mod state;

use agent::AgentOrder;
use cluster::{CrowdedCluster, MemoryReports};
use muster_agent::http::route_permissions;
use muster_model::memory::MemoryOwner;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use routes::RouteCrowd;
use rules::MemoryRule;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The size of a crowd. Half of it goes to the client agent, and half to a server.
const VARIANTS: usize = 200;
/// How many of them wait for a response at a time.
const CONCURRENCY: usize = 16;
const OPEN_FILES: u64 = 8_192;

#[test]
#[ignore = "long tier"]
fn no_crowd_takes_memory_without_a_charge_or_for_ever() {
    let findings = examine(10, None, state::MIN_ROWS, async |test| {
        test.try_dns().await;
        let first_base = test.reports();

        let mut with_views = Vec::new();
        for (method, path, _) in route_permissions() {
            if test.try_route(method, path).await {
                with_views.push(path);
            }
        }
        for kind in rpcs::kinds() {
            test.try_rpc(kind).await;
        }
        test.try_together(&with_views).await;

        let rule = MemoryRule::AtFirstBase;
        test.cluster.expect("all crowds", rule, &first_base).await;
    });
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

#[test]
#[ignore = "long tier"]
fn a_crowd_finds_working_memory_without_a_charge() {
    let findings = examine(
        20,
        Some("uncharged-working-memory"),
        3 * state::MIN_ROWS,
        async |test| {
            test.try_route("GET", "/v1/catalog/services").await;
        },
    );

    let is_found = findings.iter().any(|it| it.contains("are not charged"));
    assert!(is_found, "{findings:?}");
}

/// Returns the findings of `crowds`, in a cluster with the `planted` fault and so many `rows` in each table.
fn examine(
    first_host: u8,
    planted: Option<&str>,
    rows: usize,
    crowds: impl AsyncFnOnce(&mut CrowdTest),
) -> Vec<String> {
    agent::serve_if_agent();
    raise_open_files();

    Tokio::block_on(async {
        let cluster = CrowdedCluster::start(first_host, planted).await;
        state::fill(&cluster, rows).await;

        let mut test = CrowdTest { cluster, writes: 0 };
        crowds(&mut test).await;
        std::mem::take(&mut test.cluster.findings)
    })
}

/// The agents inherit the limit.
fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|soft| soft < OPEN_FILES) {
        let current = Some(OPEN_FILES);
        setrlimit(Resource::Nofile, Rlimit { current, ..limit }).expect("crowds need many sockets");
    }
}

struct CrowdTest {
    cluster: CrowdedCluster,
    writes: usize,
}

impl CrowdTest {
    fn reports(&mut self) -> MemoryReports {
        self.cluster.order_all(&AgentOrder::Report)
    }

    async fn write(&mut self) {
        self.writes += 1;
        state::write(&self.cluster, self.writes).await;
    }

    /// Returns whether the client agent has made views for the route.
    async fn try_route(&mut self, method: &str, path: &str) -> bool {
        let what = format!("{method} {path}");
        let base = self.reports();

        let mut crowd = RouteCrowd::new(method, path, self.cluster.targets(8500)).await;
        crowd.arrive().await;
        self.cluster.expect(&what, MemoryRule::Charged, &base).await;

        let is_watched = crowd.is_watched();
        if is_watched {
            self.write().await;
            crowd.follow_write().await;
            self.cluster.expect(&what, MemoryRule::Charged, &base).await;
        }

        self.cluster.findings.extend(crowd.leave());
        let rule = MemoryRule::ChargedWithoutConnections;
        self.cluster.expect(&what, rule, &base).await;

        let views = |reports: &MemoryReports| reports["client"].used(MemoryOwner::Views);
        let has_views = views(&self.reports()) > views(&base);
        if is_watched || has_views {
            self.cluster.expect(&what, MemoryRule::AtBase, &base).await;
        }
        has_views && method == "GET"
    }

    async fn try_dns(&mut self) {
        let base = self.reports();

        let connections = dns::arrive(self.cluster.targets(8600)).await;
        self.cluster.expect("DNS", MemoryRule::Charged, &base).await;
        self.write().await;
        self.cluster.expect("DNS", MemoryRule::Charged, &base).await;

        let errors = connections.into_iter().filter_map(Result::err);
        self.cluster
            .findings
            .extend(errors.map(|error| format!("DNS: {error}")));
        let rule = MemoryRule::ChargedWithoutConnections;
        self.cluster.expect("DNS", rule, &base).await;

        let rule = MemoryRule::AtBaseButForOutages;
        self.cluster.expect("DNS", rule, &base).await;
    }

    async fn try_rpc(&mut self, kind: String) {
        let what = format!("RPC {kind}");
        let base = self.reports();

        let [_, server] = self.cluster.targets(8300);
        let report = self
            .cluster
            .order_client(&AgentOrder::SendRpcs(kind, server));
        self.cluster.findings.extend(report.unanswered);
        self.cluster.expect(&what, MemoryRule::Charged, &base).await;

        self.write().await;
        self.cluster.expect(&what, MemoryRule::Charged, &base).await;
        self.cluster.expect(&what, MemoryRule::AtBase, &base).await;
    }

    async fn try_together(&mut self, paths: &[&str]) {
        let base = self.reports();
        self.cluster.target_another_server().await;

        // Views of DNS come first. A full agent may close its connections, so their fate is no finding.
        let dns = dns::arrive(self.cluster.targets(8600)).await;
        let mut crowds = Vec::new();
        for path in paths {
            crowds.push(RouteCrowd::new("GET", path, self.cluster.targets(8500)).await);
        }
        for crowd in &mut crowds {
            crowd.arrive().await;
        }
        self.cluster
            .expect("together", MemoryRule::Charged, &base)
            .await;

        let refusals = self.reports()["client"].refusals - base["client"].refusals;
        assert!(refusals > 0, "the crowds of {paths:?} fill the ledger");

        self.cluster.move_subscription().await;
        self.write().await;
        for crowd in &mut crowds {
            crowd.follow_write().await;
        }
        self.cluster
            .expect("moved", MemoryRule::Charged, &base)
            .await;

        drop(dns);
        self.cluster
            .findings
            .extend(crowds.into_iter().flat_map(RouteCrowd::leave));
    }
}
