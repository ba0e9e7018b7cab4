//! J1, J4 and R17: after faults that change the members, all agents are one cluster, and its reports say so.

use super::joining::is_one_cluster;
use crate::harness::operator::node_name;
use crate::harness::recovery::sees_everyone;
use crate::harness::script::{eventually, request, until};
use crate::harness::{Cluster, RealAgent};
use hyper::Method;
use muster_gossip::MemberStatus;
use muster_leader::autopilot::DEAD_GRACE;
use serde_json::Value;
use sim_plan::Plan;
use sim_record::judgements::judged;
use sim_record::{Fault, HostId};
use sim_world as world;
use sim_world::runtime::{JoinHandle, KernelWait};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const ONE_CLUSTER: &str = "J1-one-cluster";
const REPORTED: &str = "R17-servers-converge";

/// How long a server may take to get its vote back: a dead member's name is free after a minute, and autopilot watches
/// a new server for a while.
const SEATED_WITHIN: Duration = Duration::from_secs(120);
/// An operator's last request may still be waiting for a leader.
const LAST_REQUEST: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// From now on, marks a renamed agent as impaired while another agent takes its former name for alive.
pub(super) fn watch_former_names(cluster: &Arc<Cluster<RealAgent>>, plan: &Plan) {
    let renamed = plan
        .scheduled_faults
        .iter()
        .filter(|it| matches!(it.fault, Fault::Rename(_)));
    let renamed = Vec::from_iter(renamed.flat_map(|it| it.fault.hosts(None)));
    if renamed.is_empty() {
        return;
    }

    let cluster = cluster.clone();
    drop(JoinHandle::spawn(async move {
        loop {
            KernelWait::after(POLL_INTERVAL).await;
            for host in &renamed {
                let is_refused = has_live_former_name(&cluster, *host);
                world::with(|w| {
                    w.host(*host).has_live_former_name = is_refused;
                    w.note_impairments();
                });
            }
        }
    }));
}

fn has_live_former_name(cluster: &Cluster<RealAgent>, host: HostId) -> bool {
    let name = node_name(host);
    cluster.agents().values().any(|agent| {
        agent.0.lan().members().iter().any(|member| {
            member.addr().ip() == host.ip()
                && member.status == MemberStatus::Alive
                && member.name().as_str() != name
        })
    })
}

/// Waits for the agents that have left, were removed, or have yet to join.
pub(super) async fn await_members(cluster: &Cluster<RealAgent>, plan: &Plan) {
    let mut faults = plan.scheduled_faults.iter();
    let loses_members = faults.any(|it| it.fault.removes_voter() || it.lasts > DEAD_GRACE);
    let settings = plan.agent_settings.values();
    let expected = settings
        .filter_map(|it| it.get("bootstrap_expect")?.as_u64())
        .max();

    let id = if loses_members {
        KernelWait::after(LAST_REQUEST).await;
        "J4-everyone-comes-back"
    } else if expected.is_some() {
        ONE_CLUSTER
    } else {
        return;
    };

    judged(id, 1);
    let is_whole = || is_one_cluster(cluster, &plan.servers) && sees_everyone(cluster, plan);
    if !until(SEATED_WITHIN, is_whole).await {
        let message =
            format!("{SEATED_WITHIN:?} after the faults an agent or a vote is still missing");
        return world::with(|w| w.fail(id, message));
    }

    if let Some(expected) = expected {
        check_founders(expected);
    }

    judged(REPORTED, 1);
    if let Err(message) = eventually(SEATED_WITHIN, async || check_reports(plan).await).await {
        world::with(|w| w.fail(REPORTED, message));
    }
}

/// Fewer founders than expected could have formed a second cluster behind a partition.
fn check_founders(expected: u64) {
    let seen = world::with(|w| w.seen.clone());
    let founders = seen.with(|record| Some(record.voters.first_key_value()?.1.first()?.len()));

    if let Some(founders) = founders.filter(|it| (*it as u64) < expected) {
        let message = format!("{founders} servers have founded a cluster that expects {expected}");
        world::with(|w| w.fail(ONE_CLUSTER, message));
    }
}

async fn check_reports(plan: &Plan) -> Result<(), String> {
    let names: BTreeSet<String> = plan.servers.iter().copied().map(node_name).collect();
    let via = plan.servers[plan.seed as usize % plan.servers.len()];

    let configuration = read(via, "operator/raft/configuration?stale").await?;
    if voters(&configuration, "Node") != names {
        return Err(format!("{via} has the configuration {configuration}"));
    }

    let health = read(via, "operator/autopilot/health").await?;
    let tolerance = (names.len() - 1) / 2;
    if voters(&health, "Name") != names || health["FailureTolerance"] != tolerance {
        return Err(format!("autopilot reports {health}"));
    }
    Ok(())
}

async fn read(agent: HostId, path: &str) -> Result<Value, String> {
    let (_, report) = request(agent, Method::GET, path, &Value::Null).await?;
    Ok(report)
}

/// The `name` field of each voter in a report.
fn voters(report: &Value, name: &str) -> BTreeSet<String> {
    let servers = report["Servers"].as_array().into_iter().flatten();
    servers
        .filter(|server| server["Voter"] == true)
        .filter_map(|server| Some(server[name].as_str()?.to_owned()))
        .collect()
}
