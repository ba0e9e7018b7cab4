//! J6: two clusters keep their own voters, members and keys. J7: a clone takes nothing over.

use crate::harness::script::{insist, until};
use crate::harness::{Cluster, Inspected, RealAgent};
use crate::scenarios::joining::is_one_cluster;
use hyper::Method;
use serde_json::{Value, json};
use sim_plan::Plan;
use sim_plan::outsiders::{
    CLIENT_CLONE, FOREIGN_AGENTS, FOREIGN_CLIENT, FOREIGN_SERVERS, SERVER_CLONE, WANDERER,
};
use sim_record::judgements::{judged, judges};
use sim_record::observation::Liveness;
use sim_record::{Fault, HostId, InjectedFault};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeSet;
use std::time::Duration;

const APART: &str = "J6-clusters-stay-apart";
const NO_TAKEOVER: &str = "J7-clone-takes-nothing";

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Longer than agents wait before they try a failed member's address again.
const AFTERMATH: Duration = Duration::from_secs(40);
/// The original dials the servers that have restarted, and the later of the two then withdraws.
const ORIGINAL_REJOINS_WITHIN: Duration = Duration::from_secs(30);
const CLONES: [HostId; 2] = [SERVER_CLONE, CLIENT_CLONE];
/// The only key of the second cluster.
const FOREIGN_KEY: &str = "foreign";

/// Runs `faults`, and meanwhile checks that no outsider gets into the cluster.
pub(in crate::scenarios) async fn watching_outsiders(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    faults: impl Future<Output = ()>,
) {
    if !plan.has_fault(Fault::brings_outsiders) {
        return faults.await;
    }

    let second_cluster = async {
        if plan.has_second_cluster() {
            report(APART, use_second_cluster(cluster, plan).await);
            cluster.nodes.switch_off(WANDERER);
        }
    };
    let mut clones = CloneWatch::default();
    let watch = async {
        loop {
            KernelWait::after(POLL_INTERVAL).await;
            report(
                APART,
                check_unknown(cluster, &plan.agents(), &FOREIGN_AGENTS),
            );
            report(
                APART,
                check_unknown(cluster, &FOREIGN_AGENTS, &plan.agents()),
            );
            if judges(NO_TAKEOVER, !clones.is_admitted_unknowingly(cluster, plan)) {
                report(NO_TAKEOVER, check_unknown(cluster, &plan.agents(), &CLONES));
            }
            report(NO_TAKEOVER, check_nobody_left(cluster, plan));
        }
    };

    tokio::select! {
        biased;
        _ = futures_util::future::join(faults, second_cluster) => {}
        () = watch => {}
    }
}

/// Follows which processes can tell a clone from its original.
#[derive(Default)]
struct CloneWatch {
    /// Each process with the members that it has seen alive.
    met: BTreeSet<(HostId, u64, HostId)>,
    /// When a process that had not met the original first listed its clone.
    admitted: Option<u64>,
}

impl CloneWatch {
    /// Whether a clone has lately joined an agent that had restarted and had not met the original since.
    fn is_admitted_unknowingly(&mut self, cluster: &Cluster<RealAgent>, plan: &Plan) -> bool {
        let (ours, now) = (plan.agents(), world::now());

        for (host, agent) in cluster
            .agents()
            .into_iter()
            .filter(|it| ours.contains(&it.0))
        {
            let process = world::with(|w| w.host(host).process);
            let members = agent.view();

            let is_unknowing = |clone: &HostId| {
                let original = original_of(*clone, plan);
                members.contains_key(clone)
                    && original.is_some_and(|it| !self.met.contains(&(host, process, it)))
            };
            if CLONES.iter().any(is_unknowing) {
                self.admitted.get_or_insert(now);
            }

            let alive = members.iter().filter(|it| *it.1 == Liveness::Alive);
            self.met
                .extend(alive.map(|(member, _)| (host, process, *member)));
        }

        let window = ORIGINAL_REJOINS_WITHIN.as_nanos() as u64;
        self.admitted.is_some_and(|at| now < at + window)
    }
}

fn original_of(clone: HostId, plan: &Plan) -> Option<HostId> {
    let is_its = |it: &&InjectedFault| {
        let is_server = it.hosts.iter().any(|host| plan.servers.contains(host));
        matches!(it.fault, Fault::CloneHost(..)) && is_server == (clone == SERVER_CLONE)
    };
    world::with(|w| Some(w.injected.iter().rfind(is_its)?.hosts[0]))
}

/// Only the first violation is kept, since each poll would find it again.
fn report(id: &'static str, outcome: Result<(), String>) {
    judged(id, 1);
    world::with(|w| {
        if let Err(message) = outcome
            && w.failures.iter().all(|known| known.id != id)
        {
            w.fail(id, message);
        }
    });
}

/// Writes a key before the faults, and expects that key alone after them. The workload does as much for ours.
async fn use_second_cluster(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    insist(
        FOREIGN_CLIENT,
        Method::PUT,
        &format!("/v1/kv/{FOREIGN_KEY}"),
        &json!(1),
    )
    .await?;
    KernelWait::after(plan.storm + AFTERMATH).await;

    for agent in FOREIGN_AGENTS {
        let keys = insist(agent, Method::GET, "/v1/kv/?keys&consistent", &Value::Null).await?;
        if keys != json!([FOREIGN_KEY]) {
            return Err(format!("{agent} of the second cluster has the keys {keys}"));
        }
    }

    if !until(AFTERMATH, || is_one_cluster(cluster, &FOREIGN_SERVERS)).await {
        return Err("the second cluster has lost its leader or its own voters".to_owned());
    }
    Ok(())
}

fn check_unknown(
    cluster: &Cluster<RealAgent>,
    insiders: &[HostId],
    outsiders: &[HostId],
) -> Result<(), String> {
    for (host, agent) in cluster.agents() {
        if insiders.contains(&host)
            && let Some((outsider, list)) = find_listed(&agent, outsiders)
        {
            return Err(format!(
                "{host} has the address of {outsider} in its {list}"
            ));
        }
    }
    Ok(())
}

/// One of `outsiders` whose address the agent lists, and where.
fn find_listed(agent: &RealAgent, outsiders: &[HostId]) -> Option<(HostId, &'static str)> {
    let members = agent.view();

    outsiders.iter().find_map(|&outsider| {
        if members.contains_key(&outsider) {
            return Some((outsider, "member list"));
        }

        let raft = agent.0.raft()?;
        if raft
            .configuration()
            .servers
            .values()
            .any(|it| it.server.addr.ip() == outsider.ip())
        {
            return Some((outsider, "Raft configuration"));
        }

        let address = outsider.ip().to_string();
        let is_registered = raft
            .view()
            .state
            .nodes()
            .iter()
            .any(|node| node.spec.address == address);
        is_registered.then_some((outsider, "catalog"))
    })
}

/// A clone that leaves must not take its original along.
fn check_nobody_left(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    if plan.has_fault(Fault::removes_voter) {
        return Ok(());
    }

    let ours = plan.agents();
    for (host, agent) in cluster.agents() {
        let members = agent.view();
        if ours.contains(&host)
            && let Some(gone) = ours
                .iter()
                .find(|other| members.get(other) == Some(&Liveness::Left))
        {
            return Err(format!("{host} believes that {gone} has left"));
        }
    }
    Ok(())
}
