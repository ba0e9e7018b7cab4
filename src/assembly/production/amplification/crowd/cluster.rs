//! Three servers and a client agent, with the findings about their memory.

use super::super::{ROOT, loopback};
use super::agent::{AgentOrder, AgentProcess, MemoryReport};
use super::http::{CrowdRequest, KeptConnection};
use super::rules::MemoryRule;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// How long an agent may take to finish its work. Views outlive it, so what they hide is still there.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(15);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// By the agent's name.
pub(super) type MemoryReports = BTreeMap<String, MemoryReport>;

pub(super) struct CrowdedCluster {
    /// The client agent, and then the servers.
    agents: Vec<AgentProcess>,
    data: PathBuf,
    pub(super) findings: Vec<String>,
}

impl CrowdedCluster {
    /// Its addresses begin at `first_host`, which keeps the tests of one process apart.
    pub(super) async fn start(first_host: u8, planted: Option<&str>) -> CrowdedCluster {
        let name = format!("muster-crowd-{}-{first_host}", std::process::id());
        let data = std::env::temp_dir().join(name);
        let common = format!(
            r#"retry_join = ["{}"] retry_interval = "1s" limits {{ http_max_conns_per_client = 10000 }}"#,
            loopback(first_host + 1)
        );

        let agents = (first_host..)
            .zip(["client", "s1", "s2", "s3"])
            .map(|(host, name)| {
                let role = match name {
                    "client" => "server = false",
                    _ => "server = true bootstrap_expect = 3",
                };
                AgentProcess::spawn(name, host, &format!("{common} {role}"), planted, &data)
            });
        let mut cluster = CrowdedCluster {
            agents: agents.collect(),
            data,
            findings: Vec::new(),
        };

        // An agent reports once it listens.
        cluster.order_all(&AgentOrder::Report);
        cluster.must("PUT /v1/kv/ready", &Value::Null).await;
        cluster
    }

    /// The client agent and a server, which get the crowds.
    pub(super) fn targets(&self, port: u16) -> [SocketAddr; 2] {
        [0, 1].map(|at| self.agents[at].addr(port))
    }

    /// Repeats a request with the management token until it succeeds.
    pub(super) async fn must(&self, line: &str, body: &Value) {
        self.must_at(&self.agents[0], line, body).await;
    }

    /// The same at a server without a crowd, which has room for it.
    pub(super) async fn must_beside_crowds(&self, line: &str, body: &Value) {
        self.must_at(&self.agents[2], line, body).await;
    }

    async fn must_at(&self, agent: &AgentProcess, line: &str, body: &Value) {
        let request = CrowdRequest {
            line: line.to_owned(),
            token: ROOT.to_owned(),
            body: body.to_string(),
            ..CrowdRequest::default()
        };
        let mut connection = KeptConnection::to(agent.addr(8500));
        let began = Tokio::now();

        loop {
            let response = connection.exchange(&request).await;
            if response.as_ref().is_ok_and(|it| it.status == 200) {
                return;
            }
            assert!(
                Tokio::now().since(began) < ELECTION_TIMEOUT,
                "{line}: {response:?}"
            );
            sleep::<Tokio>(10 * POLL_INTERVAL).await;
        }
    }

    pub(super) fn order_client(&mut self, order: &AgentOrder) -> MemoryReport {
        self.agents[0].order(order)
    }

    pub(super) fn order_all(&mut self, order: &AgentOrder) -> MemoryReports {
        let agents = self.agents.iter_mut();
        agents
            .map(|it| (it.name.clone(), it.order(order)))
            .collect()
    }

    /// Waits until `rule` holds for all agents, or notes a finding. Requests in flight break it only for a moment. For
    /// the rules about the base, it lets all expire that can.
    pub(super) async fn expect(&mut self, what: &str, rule: MemoryRule, base: &MemoryReports) {
        let order = match rule {
            MemoryRule::Charged | MemoryRule::ChargedWithoutConnections => AgentOrder::Report,
            _ => AgentOrder::Squeeze,
        };
        let began = Tokio::now();

        loop {
            if matches!(order, AgentOrder::Squeeze) {
                self.expire_views().await;
            }
            let reports = self.order_all(&order);
            let breaches = Vec::from_iter(reports.iter().filter_map(|(name, report)| {
                let breach = rule.breach(&base[name], report)?;
                Some(format!("{what}, {rule:?}, at {name}: {breach}"))
            }));

            if breaches.is_empty() || Tokio::now().since(began) > SETTLING_TIMEOUT {
                self.findings.extend(breaches);
                break;
            }
            sleep::<Tokio>(POLL_INTERVAL.max(Tokio::now().since(began) / 4)).await;
        }
        self.order_all(&AgentOrder::Relax);
    }

    /// A view that still has a watcher stays.
    async fn expire_views(&mut self) {
        self.order_client(&AgentOrder::Suspend);
        // It notices a suspend when it next needs a token.
        self.must("GET /v1/agent/services", &Value::Null).await;
    }

    /// Makes sure that the server among the [targets](Self::targets) is not the one with the client's subscription.
    pub(super) async fn target_another_server(&mut self) {
        let publisher = self.publisher().await;
        self.agents.swap(publisher, 3);
    }

    /// Kills the server that has the subscription, and waits until another one has it.
    pub(super) async fn move_subscription(&mut self) {
        let publisher = self.publisher().await;
        self.agents.remove(publisher);
        self.publisher().await;
    }

    async fn publisher(&mut self) -> usize {
        let began = Tokio::now();

        loop {
            let mut agents = self.agents.iter_mut();
            if let Some(at) = agents.rposition(|it| it.order(&AgentOrder::Report).subscribers > 0) {
                return at;
            }
            assert!(
                Tokio::now().since(began) < ELECTION_TIMEOUT,
                "no server has a subscription"
            );
            sleep::<Tokio>(5 * POLL_INTERVAL).await;
        }
    }
}

impl Drop for CrowdedCluster {
    fn drop(&mut self) {
        self.agents.clear();
        _ = std::fs::remove_dir_all(&self.data);
    }
}
