//! A benchmark with 10,000 instances on 50 agents: restarts all servers at once, and measures how the catalog converges
//! and what that costs the leader.

mod stats;

pub use stats::{Phase, RestartStats};

use crate::harness::real_agent::leader_state;
use crate::harness::workload::Connection;
use crate::harness::{Agent, Cluster, RealAgent};
use crate::scenarios::catalog::differences;
use bytes::Bytes;
use hyper::Method;
use serde_json::json;
use sim_plan::Plan;
use sim_record::{Crash, HostId};
use sim_world as world;
use sim_world::runtime::{JoinHandle, KernelWait, meter};
use stats::Meter;
use std::time::Duration;

/// The size of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// The number of client agents.
    pub agents: u16,
    /// The number of distinct services.
    pub services: u32,
    /// Instances on each agent.
    pub each: u32,
}

/// 10,000 instances of 100 services on 50 agents.
pub const FULL: Size = Size {
    agents: 50,
    services: 100,
    each: 200,
};

const GONE: Duration = Duration::from_secs(60);
/// One check in this many changes during the outage.
const CHANGED: u32 = 20;
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const USER: HostId = HostId(201);

/// Runs the benchmark. An error names the phase that timed out.
pub async fn mass_restart(size: Size) -> Result<RestartStats, String> {
    meter::switch_on();
    let plan = plan(size);
    let cluster = Cluster::<RealAgent>::start(&plan);
    until("everyone knows everyone", || {
        knows_everyone(&cluster, &plan)
    })
    .await?;
    let mut phases = Vec::new();
    let meter = Meter::begin(&cluster, &plan);
    all(plan
        .clients
        .iter()
        .map(|host| cluster.nodes.spawn(USER, register(*host, size)))
        .collect())
    .await?;
    until("the catalog has what was registered", || {
        agrees(&cluster, &plan)
    })
    .await?;
    phases.push(meter.end("registering", &cluster, &plan));
    for host in &plan.servers {
        cluster.nodes.crash(*host, Crash::Process);
    }
    KernelWait::after(GONE / 2).await;
    all(plan
        .clients
        .iter()
        .map(|host| cluster.nodes.spawn(USER, change(*host, size)))
        .collect())
    .await?;
    KernelWait::after(GONE / 2).await;
    let meter = Meter::begin(&cluster, &plan);
    for host in &plan.servers {
        cluster.nodes.restart(*host);
    }
    until("a leader and every change in the catalog", || {
        agrees(&cluster, &plan)
    })
    .await?;
    phases.push(meter.end("restart", &cluster, &plan));
    let meter = Meter::begin(&cluster, &plan);
    KernelWait::after(Duration::from_secs(120)).await;
    phases.push(meter.end("two minutes after", &cluster, &plan));
    let instances = leader_state(&cluster).map_or(0, |state| state.services().len());
    Ok(RestartStats {
        size,
        instances,
        changed: u64::from(size.agents) * u64::from(size.each / CHANGED),
        phases,
    })
}

fn plan(size: Size) -> Plan {
    crate::harness::script::plan(
        &[HostId(1), HostId(2), HostId(3)],
        &(0..size.agents).map(|n| HostId(11 + n)).collect::<Vec<_>>(),
        &[USER],
    )
}

async fn until(what: &str, condition: impl Fn() -> bool) -> Result<(), String> {
    let end = world::with(|w| w.now()) + TIMEOUT.as_nanos() as u64;
    while !condition() {
        if world::with(|w| w.now()) > end {
            return Err(format!("{what}: not within {TIMEOUT:?}"));
        }
        KernelWait::after(POLL_INTERVAL).await;
    }
    Ok(())
}

fn knows_everyone(cluster: &Cluster<RealAgent>, plan: &Plan) -> bool {
    let all = plan.agents();
    leader_state(cluster).is_some_and(|state| {
        all.iter()
            .all(|host| state.nodes().get(&host.to_string()).is_some())
    })
}

fn agrees(cluster: &Cluster<RealAgent>, plan: &Plan) -> bool {
    cluster
        .agents()
        .values()
        .any(|agent| agent.leads().is_some())
        && differences(cluster, plan).is_empty()
}

async fn all(programs: Vec<JoinHandle<Result<(), String>>>) -> Result<(), String> {
    for program in programs {
        program.await.map_err(|e| e.to_string())??;
    }
    Ok(())
}

/// Registers all instances of an agent, one after the other.
async fn register(host: HostId, size: Size) -> Result<(), String> {
    let mut connection = Connection::new(host);
    for n in 0..size.each {
        let service = format!("service-{}", n % size.services);
        let body = json!({
            "ID": format!("{service}-{n}"),
            "Name": service,
            "Tags": ["v1", format!("rack-{}", host.0)],
            "Port": 10_000 + n,
            "Check": {"TTL": "24h", "Status": "passing"},
        });
        put(
            &mut connection,
            "/v1/agent/service/register",
            body.to_string().into(),
        )
        .await?;
    }
    Ok(())
}

/// Marks some of an agent's instances as unhealthy.
async fn change(host: HostId, size: Size) -> Result<(), String> {
    let mut connection = Connection::new(host);
    for n in (0..size.each).filter(|n| n % CHANGED == 0) {
        let path = format!(
            "/v1/agent/check/fail/service:service-{}-{n}",
            n % size.services
        );
        put(&mut connection, &path, Bytes::new()).await?;
    }
    Ok(())
}

async fn put(connection: &mut Connection, path: &str, body: Bytes) -> Result<(), String> {
    match connection.ask(Method::PUT, path, body, ANSWER_WITHIN).await {
        Ok(reply) if reply.status == 200 => Ok(()),
        Ok(reply) => Err(format!(
            "{} {path}: {} {}",
            connection.to(),
            reply.status,
            reply.body.escape_ascii()
        )),
        Err(_) => Err(format!("{} {path}: no response", connection.to())),
    }
}
