//! Gossip keys are rotated while agents crash and are partitioned.
//!
//! An operator installs a new key, makes it primary and removes the old one, taking each step only after every agent
//! has taken the last. Meanwhile one agent dies and another is partitioned for a while. Afterwards every agent must see
//! all others as alive, and have only the new key.

use crate::harness::script::{cut, heal, plan, until};
use crate::harness::{Cluster, Findings, Inspected, RealAgent};
use crate::plan::Plan;
use crate::record::judgements::judged;
use crate::record::observation::Liveness;
use crate::record::{Crash, HostId, Prng, Violation};
use crate::world::runtime::KernelWait;
use crate::world::{self, now};
use muster::agent::http::Backend;
use muster::api::keyring::{KeyringCall, KeyringRequest, complaint};
use muster::gossip::KeyringChange;
use muster::model::{GossipKey, Requester};
use std::collections::BTreeMap;
use std::time::Duration;

const ID: &str = "G8-new-keys-part-nobody";

/// How often the keys are changed in a run.
const ROUNDS: u8 = 2;
/// Time limit after the last fault.
const TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long an agent stays down or partitioned.
const TROUBLE: std::ops::Range<Duration> = Duration::from_secs(1)..Duration::from_secs(25);

/// Rotates the gossip key a few times.
pub async fn new_keys() -> Findings {
    let plan = plan(
        &[HostId(1), HostId(2), HostId(3)],
        &[HostId(11), HostId(12)],
        &[],
    );
    world::with(|w| w.encrypted = true);
    let cluster = Cluster::<RealAgent>::start(&plan);
    let mut rng = Prng::new(plan.seed, "rotation", 0);
    let (mut changed, mut violations) = (0, Vec::new());
    if !until(TIMEOUT, || everyone_alive(&cluster, &plan)).await {
        violations.push(violation("the pool did not form".to_owned()));
    }
    for round in 1..=ROUNDS {
        if !violations.is_empty() {
            break;
        }
        let new = GossipKey::of(&[round; 32]).expect("a length that AES has");
        let old = cluster
            .agent(HostId(1))
            .and_then(|agent| agent.0.lan().encryption().keyring())
            .map(|ring| ring.primary().clone());
        let Some(old) = old else { break };
        for change in [
            KeyringChange::Install(new.clone()),
            KeyringChange::Use(new.clone()),
            KeyringChange::Remove(old),
        ] {
            let broken = trouble(&cluster, &plan, &mut rng).await;
            let done = everywhere(&cluster, &plan, &mut rng, &change, TROUBLE.end).await;
            broken.heal(&cluster, &plan);

            judged(ID, 1);
            if !done && !everywhere(&cluster, &plan, &mut rng, &change, TIMEOUT).await {
                violations.push(violation(format!("{change:?} did not reach everybody")));
                // The next step would split off the agents that missed this one.
                break;
            }
        }
        let is_new = |agent: &RealAgent| {
            agent
                .0
                .lan()
                .encryption()
                .keyring()
                .is_some_and(|ring| ring.keys().eq([&new]))
        };
        if !until(TIMEOUT, || {
            everyone_alive(&cluster, &plan) && cluster.agents().values().all(is_new)
        })
        .await
        {
            violations.push(violation(format!(
                "after change {round} somebody is missing or has another key"
            )));
        }
        changed += 1;
    }
    Findings {
        violations,
        counts: BTreeMap::from([("keys-changed", changed)]),
    }
}

/// The crashed and the partitioned agent.
struct Trouble {
    down: HostId,
    cut_off: HostId,
}

/// One agent dies and another one loses the network; the operator begins some time after.
async fn trouble(cluster: &Cluster<RealAgent>, plan: &Plan, rng: &mut Prng) -> Trouble {
    let agents = plan.agents();
    let down = *rng.pick(&agents);
    let others: Vec<HostId> = agents
        .iter()
        .copied()
        .filter(|host| *host != down)
        .collect();
    let cut_off = *rng.pick(&others);
    cluster.nodes.crash(
        down,
        if rng.chance(500_000) {
            Crash::Power
        } else {
            Crash::Process
        },
    );
    cut(cut_off, &agents);
    KernelWait::after(rng.duration(&TROUBLE)).await;
    Trouble { down, cut_off }
}

impl Trouble {
    fn heal(self, cluster: &Cluster<RealAgent>, plan: &Plan) {
        cluster.nodes.restart(self.down);
        heal(self.cut_off, &plan.agents());
    }
}

/// Repeats a keyring change until every agent confirms it.
async fn everywhere(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    rng: &mut Prng,
    change: &KeyringChange,
    timeout: Duration,
) -> bool {
    let end = now() + timeout.as_nanos() as u64;
    while now() < end {
        let server = *rng.pick(&plan.servers);
        if let Some(agent) = cluster.agent(server) {
            let call = KeyringCall {
                request: KeyringRequest::Change(change.clone()),
                relays: 2,
                local_only: true,
            };
            let asked = cluster
                .nodes
                .spawn(server, async move {
                    agent.0.keyring(&Requester::Server, call).await
                })
                .await;
            if let Ok(Ok(rings)) = asked
                && complaint(&rings).is_none()
                && rings.iter().all(|ring| ring.members == plan.agents().len())
            {
                return true;
            }
        }
        KernelWait::after(RETRY_DELAY).await;
    }
    false
}

fn everyone_runs(cluster: &Cluster<RealAgent>, plan: &Plan) -> bool {
    cluster.agents().len() == plan.agents().len()
}

fn everyone_alive(cluster: &Cluster<RealAgent>, plan: &Plan) -> bool {
    let all = plan.agents().len();
    let alive = |agent: &RealAgent| {
        agent
            .view()
            .values()
            .filter(|liveness| **liveness == Liveness::Alive)
            .count()
    };
    everyone_runs(cluster, plan) && cluster.agents().values().all(|agent| alive(agent) == all)
}

fn violation(message: String) -> Violation {
    Violation {
        id: ID,
        message,
        at: now(),
    }
}
