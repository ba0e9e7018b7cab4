//! The recovery phase: after the last fault the cluster must converge and serve requests.

use crate::harness::{Agent, Cluster};
use sim_plan::Plan;
use sim_record::HostId;
use sim_record::observation::{Liveness, LivenessProbe, Recovery};
use sim_world::now;
use sim_world::runtime::KernelWait;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Longer than any invariant allows, so that a violation can say how late the cluster was.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Ten times the longest election timeout.
const ELECTION_BOUND: Duration = Duration::from_millis(4_000);

/// A server's Raft status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftStatus {
    /// The current Raft term.
    pub term: u64,
    /// Whether it is the leader.
    pub leads: bool,
    /// The index of the last entry in its log.
    pub logged: u64,
    /// Last index applied.
    pub applied: u64,
}

/// An agent whose internal state can be inspected.
pub trait Inspected: Agent {
    /// `None` on a client agent.
    fn raft_status(&self) -> Option<RaftStatus>;

    /// A digest of the replicated state.
    fn state_digest(&self) -> Option<u128>;

    /// The liveness of every member, according to this agent's gossip.
    fn view(&self) -> BTreeMap<HostId, Liveness>;
}

/// Polls until `condition` holds, and returns the time; `None` on timeout.
async fn until(condition: impl Fn() -> bool) -> Option<u64> {
    let end = now() + TIMEOUT.as_nanos() as u64;
    while !condition() {
        if now() > end {
            return None;
        }
        KernelWait::after(POLL_INTERVAL).await;
    }
    Some(now())
}

/// Waits for the cluster to converge. `prove` sends requests to show that it is available.
pub async fn settle<A: Inspected, F>(
    cluster: &Cluster<A>,
    plan: &Plan,
    prove: impl FnOnce() -> F,
) -> Recovery
where
    F: Future<Output = Vec<LivenessProbe>>,
{
    let from = now();
    let one_leader = until(|| has_one_leader(cluster, plan)).await;
    let trials = prove().await;
    let equal_states = await_equal_states(cluster, plan).await;
    // On timeout, the final views show which members are missing.
    until(|| sees_everyone(cluster, plan)).await;
    let mut agents = cluster.agents();
    agents.retain(|host, _| plan.agents().contains(host));
    Recovery {
        from,
        election_bound: ELECTION_BOUND.as_nanos() as u64,
        one_leader,
        equal_states,
        trials,
        running: agents.keys().copied().collect(),
        views: agents
            .into_iter()
            .map(|(host, agent)| (host, agent.view()))
            .collect(),
    }
}

/// Waits until the leader has applied all that it has accepted. Otherwise the checks would take an entry that is still
/// on its way for a lost one.
pub async fn await_quiet_log<A: Inspected>(cluster: &Cluster<A>, plan: &Plan) {
    let leader = || {
        let hosts = plan.all_servers().into_iter();
        let statuses = hosts.filter_map(|host| cluster.agent(host)?.raft_status());
        statuses.filter(|it| it.leads).max_by_key(|it| it.term)
    };

    // A proposal takes a moment to reach the log.
    KernelWait::after(POLL_INTERVAL).await;

    // Agents never stop writing, so later entries do not count. Without a leader nothing is on its way.
    let Some(first) = leader() else { return };
    until(|| leader().is_some_and(|it| it.applied >= first.logged.min(it.logged))).await;
}

/// Returns when the servers' states converged, or `None` if they never did.
async fn await_equal_states<A: Inspected>(cluster: &Cluster<A>, plan: &Plan) -> Option<u64> {
    let are_equal = || states_are_equal(cluster, plan);
    if plan.links.is_empty() {
        return until(are_equal).await;
    }

    // Over long links the servers are at one index only in a pause of the workload. So what counts is when all have
    // applied what any had.
    let applied = |host: &HostId| Some(cluster.agent(*host)?.raft_status()?.applied);
    let newest = plan.servers.iter().map(applied).max()?;
    let caught_up = until(|| plan.servers.iter().all(|host| applied(host) >= newest)).await;

    until(are_equal).await.and(caught_up)
}

fn servers<A: Inspected>(cluster: &Cluster<A>, plan: &Plan) -> Option<Vec<A>> {
    let hosts = plan.all_servers().into_iter();
    hosts.map(|host| cluster.agent(host)).collect()
}

fn has_one_leader<A: Inspected>(cluster: &Cluster<A>, plan: &Plan) -> bool {
    let Some(servers) = servers(cluster, plan) else {
        return false;
    };
    let Some(all): Option<Vec<RaftStatus>> = servers.iter().map(A::raft_status).collect() else {
        return false;
    };
    let terms: BTreeSet<u64> = all.iter().map(|status| status.term).collect();
    terms.len() == 1 && all.iter().filter(|status| status.leads).count() == 1
}

fn states_are_equal<A: Inspected>(cluster: &Cluster<A>, plan: &Plan) -> bool {
    let Some(servers) = servers(cluster, plan) else {
        return false;
    };
    let applied: BTreeSet<Option<u64>> = servers
        .iter()
        .map(|server| Some(server.raft_status()?.applied))
        .collect();
    applied.len() == 1
        && servers
            .iter()
            .map(A::state_digest)
            .collect::<BTreeSet<_>>()
            .len()
            == 1
}

/// Whether every agent runs and sees all others as alive.
pub fn sees_everyone<A: Inspected>(cluster: &Cluster<A>, plan: &Plan) -> bool {
    let agents = cluster.agents();
    let everyone: BTreeSet<HostId> = plan.agents().into_iter().collect();
    let alive = |agent: &A| -> BTreeSet<HostId> {
        agent
            .view()
            .into_iter()
            .filter(|(_, liveness)| *liveness == Liveness::Alive)
            .map(|(host, _)| host)
            .collect()
    };
    everyone.iter().all(|host| {
        agents
            .get(host)
            .is_some_and(|agent| alive(agent) == everyone)
    })
}
