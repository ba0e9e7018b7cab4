//! `play`: measures how a cluster like the user's behaves under faults, as its clients see it.
//!
//! A [`WhatIf`] is read from a file. Each seed runs it once, and [`WhatIfStats`] aggregates the runs.

mod aimed;
mod faults;
mod file;
mod measure;
mod probes;
mod stats;
#[cfg(test)]
mod tests;
mod tuning;

pub(crate) use aimed::{AimedEvent, AimedFault, CopyRole};
pub(super) use faults::{inject, lay_links};
pub use file::{WhatIf, read_text};
pub use stats::WhatIfStats;

use crate::harness::cluster::Sidecar;
use crate::harness::fault::is_under;
use crate::harness::real_agent::leader_state;
use crate::harness::run::{ViewOptions, set_plan, simulate_with};
use crate::harness::script::{configure, insist, until};
use crate::harness::workload::HistoryRecorder;
use crate::harness::{Cluster, RealAgent};
use crate::scenarios::joining;
use hyper::Method;
use measure::Measured;
use muster_checker::page::Page;
use muster_checker::rounds::Budget;
use muster_checker::{self as checker, Nanos, Verdict};
use serde_json::{Value, json};
use sim_invariants::history_violation;
use sim_plan::Plan;
use sim_record::{HostId, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now, timeline};
use std::sync::Arc;
use std::time::Duration;

/// The built-in scenario files, by name.
pub const SHIPPED: [(&str, &str); 8] = [
    ("zone-cut", include_str!("../../../scenarios/zone-cut.toml")),
    (
        "leader-crash",
        include_str!("../../../scenarios/leader-crash.toml"),
    ),
    (
        "rolling-restart",
        include_str!("../../../scenarios/rolling-restart.toml"),
    ),
    (
        "rolling-freeze",
        include_str!("../../../scenarios/rolling-freeze.toml"),
    ),
    (
        "lossy-network",
        include_str!("../../../scenarios/lossy-network.toml"),
    ),
    (
        "slow-disk",
        include_str!("../../../scenarios/slow-disk.toml"),
    ),
    (
        "two-zones",
        include_str!("../../../scenarios/two-zones.toml"),
    ),
    (
        "three-regions",
        include_str!("../../../scenarios/three-regions.toml"),
    ),
];

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const FORMS_WITHIN: Duration = Duration::from_secs(120);

/// Runs one seed. An error says why nothing could be measured.
pub fn simulate(
    story: &Arc<WhatIf>,
    seed: u64,
    is_drawn: bool,
) -> (Result<Measured, String>, Option<Page>) {
    let shared = story.clone();
    let simulated = simulate_with(
        seed,
        ViewOptions {
            timeline: is_drawn,
            ..ViewOptions::default()
        },
        move || run(shared, seed),
    );
    let mut measured = simulated.value.and_then(|measured| measured);
    measured.iter_mut().for_each(|measured| {
        measured
            .violations
            .extend(simulated.footprint.failures.iter().cloned())
    });
    let violation = measured
        .as_ref()
        .ok()
        .and_then(|measured| measured.violations.first());
    let (footprint, title) = (&simulated.footprint, format!("Seed {seed}"));
    let mut page = timeline::page(
        footprint.timeline.as_ref(),
        &footprint.injected,
        title,
        String::new(),
        violation,
    );
    page.iter_mut()
        .for_each(|page| stats::annotate(page, story, seed, &measured));
    (measured, page)
}

/// Starts the agents of `story`. The plan has their hosts, and no faults.
pub(super) fn start_cluster(
    story: &WhatIf,
    seed: u64,
    sidecar: Option<Sidecar>,
) -> (Plan, Cluster<RealAgent>) {
    let hosts = |is_server| {
        story
            .agents
            .iter()
            .filter(|agent| agent.is_server == is_server)
            .map(|agent| agent.host)
            .collect()
    };
    let users = (0..story.zones.len()).map(WhatIf::programs_of).collect();
    let plan = Plan {
        servers: hosts(true),
        clients: hosts(false),
        users,
        latency: story.within_zone.clone(),
        ..Plan::empty("play", seed)
    };
    story.zones.iter().enumerate().for_each(|(zone, name)| {
        timeline::name(WhatIf::programs_of(zone), format!("{name}-programs"))
    });
    for agent in &story.agents {
        timeline::name(agent.host, agent.name.clone());
        configure(agent.host, "node_name", agent.name.as_str().into());
        world::with(|w| {
            w.encrypted |= agent.config.encryption.key.is_some();
            w.in_tls |= agent.config.tls.verify_outgoing;
            w.with_acls |= agent.config.acl.enabled;
            w.tuned.insert(agent.host, agent.config.clone());
        });
    }
    set_plan(Arc::new(plan.clone()));
    let cluster = Cluster::launch(&plan, sidecar);
    (plan, cluster)
}

async fn await_servers(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    let is_formed = until(FORMS_WITHIN, || {
        joining::is_one_cluster(cluster, &plan.servers)
    })
    .await;
    is_formed.then_some(()).ok_or(format!(
        "the servers formed no cluster within {FORMS_WITHIN:?}; are their links too slow for the timeouts of Raft?"
    ))
}

/// Waits until the catalog has every agent.
pub(super) async fn await_members(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    await_servers(cluster, plan).await?;

    let has_all = || {
        leader_state(cluster)
            .is_some_and(|state| state.nodes().iter().count() == plan.agents().len())
    };
    let have_joined = until(FORMS_WITHIN, has_all).await;
    have_joined.then_some(()).ok_or(format!(
        "not every agent has joined within {FORMS_WITHIN:?}"
    ))
}

async fn run(story: Arc<WhatIf>, seed: u64) -> Result<Measured, String> {
    let (plan, cluster) = start_cluster(&story, seed, None);
    lay_links(&story, &[]);
    await_servers(&cluster, &plan).await?;

    let registering = cluster.nodes.spawn(plan.users[0], register(story.clone()));
    registering.await.map_err(|e| e.to_string())??;

    let (begin, recorder) = (now(), HistoryRecorder::new());
    let end = begin + story.duration.as_nanos() as Nanos;
    let probes = probes::start(&story, &cluster.nodes, &recorder, end);
    let ((), leaders) = tokio::join!(biased; inject(&story, &cluster), follow_leaders(&cluster, &plan.servers, end));
    let mut samples = Vec::new();
    for probe in probes {
        samples.push(probe.await.map_err(|e| e.to_string())?);
    }
    let history = recorder.take().history;
    let report = checker::check(&history, None, Budget::default());
    timeline::history(&history, &report);
    let violation = history_violation(&report).filter(|_| report.verdict() == Verdict::Illegal);
    let violations = violation
        .map(|it| Violation {
            message: stats::with_client_names(&story, &it.message),
            ..it
        })
        .into_iter()
        .collect();
    Ok(Measured {
        violations,
        ..measure::measure(begin..end, &leaders, &samples, &cluster.faults.injected())
    })
}

/// Gives every agent an instance of `web`, and waits until all are healthy.
async fn register(story: Arc<WhatIf>) -> Result<(), String> {
    for agent in &story.agents {
        insist(
            agent.host,
            Method::PUT,
            "/v1/agent/service/register",
            &json!({"Name": "web", "Port": probes::port_of(agent.host)}),
        )
        .await?;
    }
    for _ in 0..FORMS_WITHIN.as_secs() {
        let healthy = insist(
            story.agents[0].host,
            Method::GET,
            probes::HEALTH,
            &Value::Null,
        )
        .await?;
        if healthy
            .as_array()
            .is_some_and(|instances| instances.len() == story.agents.len())
        {
            return Ok(());
        }
        KernelWait::after(Duration::from_secs(1)).await;
    }
    Err(format!(
        "not every agent was healthy within {FORMS_WITHIN:?}, before any fault"
    ))
}

/// Every change of leader until `end`. A server that is frozen, or partitioned from the quorum, does not count.
async fn follow_leaders(
    cluster: &Cluster<RealAgent>,
    servers: &[HostId],
    end: Nanos,
) -> Vec<(Nanos, Option<HostId>)> {
    let mut changes: Vec<(Nanos, Option<HostId>)> = Vec::new();
    while now() < end {
        let works = |host: HostId| cluster.agent(host).is_some() && !is_under(host, &["freeze"]);
        let hears = |leader: HostId, other: HostId| {
            works(other) && world::with(|w| w.reaches(leader, other) && w.reaches(other, leader))
        };
        let leader = cluster.leader().filter(|it| {
            works(*it)
                && servers.iter().filter(|other| hears(*it, **other)).count() > servers.len() / 2
        });
        if changes.last().is_none_or(|(_, last)| *last != leader) {
            changes.push((now(), leader));
        }
        KernelWait::after(POLL_INTERVAL).await;
    }
    changes
}
