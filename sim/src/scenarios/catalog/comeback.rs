//! A new leader must not trust its own gossip view.
//!
//! A server is partitioned until it has declared everyone dead. It first reaches the leader again and catches up. Then
//! the leader dies, and it reaches the third server. In about half of the rounds it is elected while its view still
//! says that everyone failed. It reaches the client agents later still, but could learn of them through others. Only
//! the dead leader may be marked as failed.

use crate::harness::script::{cut, heal, plan, until};
use crate::harness::{Cluster, Findings, Inspected, RealAgent};
use muster_model::CheckStatus;
use muster_state::checks::SERF_HEALTH;
use sim_invariants::catalog::history::History;
use sim_invariants::catalog::observed::CatalogWrite;
use sim_invariants::state_model::{Catalog, CatalogNode};
use sim_plan::Plan;
use sim_record::observation::Liveness;
use sim_record::{Crash, HostId, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::time::Duration;

const ROUNDS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the new leader is observed: longer than it delays a death that it knows of.
const WATCHED: Duration = Duration::from_secs(12);
/// How long the pool has to heal between rounds.
const HEALING: Duration = Duration::from_secs(40);

/// Runs the case several times. A round whose setup times out is skipped.
pub async fn comeback() -> Findings {
    let plan = plan(
        &[HostId(1), HostId(2), HostId(3)],
        &[HostId(11), HostId(12), HostId(13)],
        &[],
    );
    let cluster = Cluster::<RealAgent>::start(&plan);
    let mut elected = 0;
    // The observed periods, each with the host that really died.
    let mut watched: Vec<(u64, u64, HostId)> = Vec::new();
    for _ in 0..ROUNDS {
        if !until(TIMEOUT, || everyone_alive(&cluster, &plan)).await {
            break;
        }
        let Some(leader) = cluster.leader() else {
            break;
        };
        let others: Vec<HostId> = plan
            .servers
            .iter()
            .copied()
            .filter(|host| *host != leader)
            .collect();
        let [lost, third] = others[..] else { break };
        cut(lost, &plan.agents());
        let alone = until(TIMEOUT, || sees_nobody(&cluster, &plan, lost)).await;
        heal(lost, &[leader]);
        let level = alone && until(TIMEOUT, || caught_up(&cluster, leader, lost)).await;
        let from = now();
        cluster.nodes.crash(leader, Crash::Process);
        heal(lost, &[third]);
        KernelWait::after(WATCHED).await;
        heal(lost, &plan.clients);
        if !level {
            break;
        }
        elected += u64::from(cluster.leader() == Some(lost));
        watched.push((from, now(), leader));
        cluster.nodes.restart(leader);
        KernelWait::after(HEALING).await;
    }
    let record = world::with(|w| w.seen.take());
    let applied: Vec<CatalogWrite> = record.applied.iter().map(Into::into).collect();
    let violations = hidden(&History::of(&applied), &watched);
    let counts = BTreeMap::from([
        ("rounds", watched.len() as u64),
        ("came-back-to-lead", elected),
    ]);
    Findings { violations, counts }
}

fn everyone_alive(cluster: &Cluster<RealAgent>, plan: &Plan) -> bool {
    let alive = |agent: &RealAgent| {
        agent
            .view()
            .values()
            .filter(|liveness| **liveness == Liveness::Alive)
            .count()
    };
    let agents = cluster.agents();
    let all = plan.agents().len();
    agents.len() == all
        && agents.values().all(|agent| alive(agent) == all)
        && cluster.leader().is_some()
}

/// Whether `lost` has declared all other members dead.
fn sees_nobody(cluster: &Cluster<RealAgent>, plan: &Plan, lost: HostId) -> bool {
    let Some(agent) = cluster.agent(lost) else {
        return false;
    };
    let view = agent.view();
    plan.agents()
        .iter()
        .filter(|host| **host != lost)
        .all(|host| view.get(host) == Some(&Liveness::Failed))
}

fn caught_up(cluster: &Cluster<RealAgent>, leader: HostId, lost: HostId) -> bool {
    let applied = |host| Some(cluster.agent(host)?.raft_status()?.applied);
    applied(leader).is_some() && applied(leader) == applied(lost)
}

/// Members that turned critical while they were alive.
fn hidden(history: &History, watched: &[(u64, u64, HostId)]) -> Vec<Violation> {
    let status = |catalog_node: &CatalogNode| {
        catalog_node
            .checks
            .get(SERF_HEALTH)
            .map(|check| check.status.clone())
    };
    let mut found = Vec::new();
    let mut before: Option<&Catalog> = None;
    for (index, catalog) in history.states() {
        let earlier = before.replace(catalog);
        let at = history.first_applied(index).unwrap_or(0);
        let Some((_, _, dead)) = watched
            .iter()
            .find(|(from, to, _)| (*from..*to).contains(&at))
        else {
            continue;
        };
        for (name, catalog_node) in catalog
            .nodes
            .iter()
            .filter(|(name, _)| **name != dead.to_string())
        {
            let was = earlier.and_then(|catalog| status(catalog.nodes.get(name)?));
            // A member that was declared dead during its own partition does not count.
            if status(catalog_node).is_some_and(|now| now == CheckStatus::Critical)
                && was.is_some_and(|was| was.is_passing())
            {
                found.push(Violation {
                    id: "C2-living-stays",
                    message: format!("{name} lives and is hidden at index {index}"),
                    at,
                });
            }
        }
    }
    found
}
