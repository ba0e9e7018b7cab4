//! An agent in a process of its own, which takes orders on its standard input and reports its memory.

use super::super::{DATA_DIR, HEAP, loopback, rerun, start_agent};
use super::rpcs;
use crate::handle::Agent;
use muster_agent::http::idle_compressor_bytes;
use muster_config::DefaultsProfile;
use muster_model::memory::{MemoryCharge, MemoryOwner};
use muster_model::simulation::plant_everywhere;
use muster_query::subscriptions::SUBSCRIPTION_LIFE;
use muster_runtime::Runtime;
use muster_runtime::tokio::{PRETENDED_MEMORY_LIMIT, PRETENDED_SUSPEND_SECS, Tokio};
use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::sync::atomic::Ordering;

/// So small that a few crowds fill the ledger.
pub(super) const MEMORY_LIMIT: usize = 32 << 20;
/// Longer than any view is kept.
const SUSPEND_SECS: u64 = 100 * 60 * 60;

/// Set in an agent's process, to its [`AgentPlan`].
const PLAN: &str = "MUSTER_TEST_AGENT";
/// Tells a report from the output of libtest.
const REPORT_MARK: &str = "report: ";

#[derive(Serialize, Deserialize)]
struct AgentPlan {
    name: String,
    ip: IpAddr,
    settings: String,
    planted: Option<String>,
}

/// Each is answered with a [`MemoryReport`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum AgentOrder {
    Report,
    /// Lets all views of a client agent expire, as a long suspend of its host does.
    Suspend,
    /// Ends abandoned subscriptions, and leaves lists and forms no room until [`AgentOrder::Relax`].
    Squeeze,
    Relax,
    /// Sends the crowd of one kind of RPC to a server.
    SendRpcs(String, SocketAddr),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct MemoryReport {
    /// Without the idle compressors, whose number depends on how requests have overlapped.
    pub(super) heap: usize,
    pub(super) peak_heap: usize,
    used: [usize; MemoryOwner::ALL.len()],
    capacity: [usize; MemoryOwner::ALL.len()],
    pub(super) refusals: u64,
    pub(super) subscribers: usize,
    /// The RPCs that got neither an answer nor a refusal.
    pub(super) unanswered: Vec<String>,
}

impl MemoryReport {
    pub(super) fn used(&self, owner: MemoryOwner) -> usize {
        self.used[owner as usize]
    }

    pub(super) fn capacity(&self, owner: MemoryOwner) -> usize {
        self.capacity[owner as usize]
    }
}

pub(super) struct AgentProcess {
    pub(super) name: String,
    ip: IpAddr,
    child: Child,
    reports: BufReader<ChildStdout>,
}

impl AgentProcess {
    pub(super) fn spawn(
        name: &str,
        host: u8,
        settings: &str,
        planted: Option<&str>,
        data: &Path,
    ) -> AgentProcess {
        let plan = AgentPlan {
            name: name.to_owned(),
            ip: loopback(host),
            settings: settings.to_owned(),
            planted: planted.map(str::to_owned),
        };

        let mut child = rerun()
            .arg("--nocapture")
            .env(DATA_DIR, data)
            .env(PLAN, serde_json::to_string(&plan).unwrap())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        AgentProcess {
            name: plan.name,
            ip: plan.ip,
            reports: BufReader::new(child.stdout.take().unwrap()),
            child,
        }
    }

    pub(super) fn addr(&self, port: u16) -> SocketAddr {
        (self.ip, port).into()
    }

    pub(super) fn order(&mut self, order: &AgentOrder) -> MemoryReport {
        let input = self.child.stdin.as_mut().unwrap();
        writeln!(input, "{}", serde_json::to_string(order).unwrap()).unwrap();

        for line in (&mut self.reports).lines() {
            if let Some((_, report)) = line.unwrap().split_once(REPORT_MARK) {
                return serde_json::from_str(report).unwrap();
            }
        }
        panic!("{} has died", self.name);
    }
}

impl Drop for AgentProcess {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// In an agent's process, runs it until the test's process ends. Elsewhere it returns.
pub(super) fn serve_if_agent() {
    let Ok(plan) = std::env::var(PLAN) else {
        return;
    };
    let plan: AgentPlan = serde_json::from_str(&plan).unwrap();

    PRETENDED_MEMORY_LIMIT.set(MEMORY_LIMIT as u64).unwrap();
    if let Some(fault) = plan.planted {
        plant_everywhere(fault.leak());
    }

    Tokio::block_on(async {
        let profile = DefaultsProfile::Production;
        let agent = start_agent(&plan.name, plan.ip, profile, &plan.settings).await;
        let mut pressure = Vec::new();

        // This thread runs no task of the agent.
        for line in std::io::stdin().lines() {
            let order = serde_json::from_str(&line.unwrap()).unwrap();
            let report = obey(&agent, order, &mut pressure).await;
            println!("{REPORT_MARK}{}", serde_json::to_string(&report).unwrap());
        }
        std::process::exit(0)
    })
}

async fn obey(
    agent: &Agent<Tokio>,
    order: AgentOrder,
    pressure: &mut Vec<MemoryCharge>,
) -> MemoryReport {
    let ledger = Tokio::ledger();
    let mut unanswered = Vec::new();

    match order {
        AgentOrder::Report => {}
        AgentOrder::Suspend => {
            _ = PRETENDED_SUSPEND_SECS.fetch_add(SUSPEND_SECS, Ordering::Relaxed)
        }
        AgentOrder::Squeeze => {
            let later = Tokio::now() + SUBSCRIPTION_LIFE;
            agent.subscriptions().expire_subscriptions(later);

            let owners = [MemoryOwner::Lists, MemoryOwner::Forms];
            *pressure = owners.map(|it| ledger.charge(it, MEMORY_LIMIT)).into();
        }
        AgentOrder::Relax => pressure.clear(),
        AgentOrder::SendRpcs(kind, server) => unanswered = rpcs::send(agent, &kind, server).await,
    }

    let pretended = |owner| pressure.iter().find(|it| it.owner() == owner);
    MemoryReport {
        heap: HEAP.current_usage() - idle_compressor_bytes(),
        peak_heap: HEAP.peak_usage(),
        used: MemoryOwner::ALL
            .map(|it| ledger.used(it) - pretended(it).map_or(0, MemoryCharge::bytes)),
        capacity: MemoryOwner::ALL.map(|it| ledger.capacity(it)),
        refusals: MemoryOwner::ALL.map(|it| ledger.refusals(it)).iter().sum(),
        subscribers: agent.subscriptions().subscribers(),
        unanswered,
    }
}
