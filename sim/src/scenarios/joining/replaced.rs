//! Nodes that are replaced, and nodes that claim the name of a live one.

use super::is_one_cluster;
use crate::harness::script::{configure, cut, heal, insist, note, plan, until};
use crate::harness::{Cluster, Findings, Inspected, RealAgent};
use hyper::Method;
use muster_model::CheckStatus;
use muster_state::checks::SERF_HEALTH;
use serde_json::json;
use sim_record::judgements::judged;
use sim_record::observation::Liveness;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::time::Duration;

/// The original agents, and the hosts of their replacements: a server's, then those of client agents.
const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const CLIENTS: [HostId; 2] = [HostId(11), HostId(12)];
const NEW_SERVER: HostId = HostId(4);
const NEW_CLIENTS: [HostId; 3] = [HostId(21), HostId(22), HostId(23)];

/// Time for the cluster to converge.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A node whose predecessor is known to be dead serves within this time.
const SERVES_WITHIN: Duration = Duration::from_secs(10);
/// How long a member is partitioned while its name is claimed: it counts as failed for most of that, but nobody knows
/// that it is dead.
const CUT: Duration = Duration::from_secs(25);

struct Stage {
    cluster: Cluster<RealAgent>,
    violations: Vec<Violation>,
}

/// Kills and replaces client agents and a server, then lets a node claim a partitioned member's name.
pub async fn replaced() -> Findings {
    let mut rng = Prng::new(world::with(|w| w.seed), "replaced", 0);
    let servers = [&SERVERS[..], &[NEW_SERVER]].concat();
    servers
        .iter()
        .for_each(|host| configure(*host, "bootstrap_expect", json!(SERVERS.len())));
    let cluster =
        Cluster::<RealAgent>::start(&plan(&servers, &[&CLIENTS[..], &NEW_CLIENTS].concat(), &[]));
    // Nothing has run yet: the new hosts start later.
    [NEW_SERVER]
        .iter()
        .chain(&NEW_CLIENTS)
        .for_each(|host| cluster.nodes.crash(*host, Crash::Process));
    let mut stage = Stage {
        cluster,
        violations: Vec::new(),
    };
    let up = until(TIMEOUT, || {
        is_one_cluster(&stage.cluster, &SERVERS)
            && CLIENTS.iter().all(|host| stage.serves(*host, *host))
    })
    .await;
    if !up {
        stage.broken(
            "J2-replaced-in-time",
            "the cluster did not come up".to_owned(),
        );
        return Findings {
            violations: stage.violations,
            counts: BTreeMap::new(),
        };
    }
    // One after the other under the same name.
    stage
        .replace(CLIENTS[0], CLIENTS[0], NEW_CLIENTS[0], &mut rng)
        .await;
    stage
        .replace(CLIENTS[0], NEW_CLIENTS[0], NEW_CLIENTS[1], &mut rng)
        .await;
    stage
        .claim_of_the_living(CLIENTS[1], NEW_CLIENTS[2], &mut rng)
        .await;
    let dead = *rng.pick(&SERVERS);
    stage.replace(dead, dead, NEW_SERVER, &mut rng).await;
    let left: Vec<HostId> = SERVERS
        .iter()
        .copied()
        .filter(|host| *host != dead)
        .chain([NEW_SERVER])
        .collect();
    if !until(TIMEOUT, || is_one_cluster(&stage.cluster, &left)).await {
        stage.broken(
            "J2-replaced-in-time",
            format!("{NEW_SERVER} has not taken the seat of {dead}"),
        );
    }
    Findings {
        violations: stage.violations,
        counts: BTreeMap::from([("replaced", 3), ("claimed", 1)]),
    }
}

impl Stage {
    fn broken(&mut self, id: &'static str, message: String) {
        self.violations.push(Violation {
            id,
            message,
            at: now(),
        });
    }

    /// Whether all agents know the member called `name` at `place` and nowhere else, and the catalog lists it there as
    /// healthy.
    fn serves(&self, name: HostId, place: HostId) -> bool {
        let agents = self.cluster.agents();
        let known = agents
            .values()
            .all(|agent| agent.view().get(&place) == Some(&Liveness::Alive));
        let listed = self
            .cluster
            .leader()
            .and_then(|leader| agents.get(&leader)?.0.raft().map(|raft| raft.view()))
            .is_some_and(|view| {
                let at = view
                    .state
                    .nodes()
                    .get(&name.to_string())
                    .map(|node| node.spec.address.clone());
                let health = view
                    .state
                    .checks()
                    .get(&name.to_string(), SERF_HEALTH)
                    .map(|check| check.status().clone());
                at == Some(place.ip().to_string())
                    && health.is_some_and(|status| status == CheckStatus::Passing)
            });
        known && listed
    }

    /// The agent called `name` on `old` is killed, and a new one with an empty disk starts on `new` under its name.
    async fn replace(&mut self, name: HostId, old: HostId, new: HostId, rng: &mut Prng) {
        configure(new, "node_name", json!(name.to_string()));
        self.cluster.nodes.crash(old, Crash::Process);
        KernelWait::after(Duration::from_millis(rng.within(20..3_000))).await;
        self.cluster.nodes.restart(new);

        judged("J2-replaced-in-time", 1);
        if !until(SERVES_WITHIN, || self.serves(name, new)).await {
            self.broken(
                "J2-replaced-in-time",
                format!(
                    "{name} is dead on {old}, and not served from {new} after {SERVES_WITHIN:?}"
                ),
            );
        }
    }

    /// Partitions `living` while `claimant` claims its name. `living` must keep the name.
    async fn claim_of_the_living(&mut self, living: HostId, claimant: HostId, rng: &mut Prng) {
        let others: Vec<HostId> = self
            .cluster
            .nodes
            .everyone()
            .into_iter()
            .filter(|host| *host != living)
            .collect();
        cut(living, &others);
        KernelWait::after(Duration::from_millis(rng.within(20..3_000))).await;
        let follows_member = rng.chance(500_000);
        if follows_member {
            self.cluster.nodes.restart(claimant);
            until(SERVES_WITHIN, || {
                self.cluster
                    .agent(SERVERS[0])
                    .is_some_and(|agent| agent.view().contains_key(&claimant))
            })
            .await;
            self.cluster.nodes.crash(claimant, Crash::Process);
            world::with(|w| w.replace_disk(claimant));
        }
        note(format!(
            "{claimant} gets an empty disk and the name of {living}"
        ));
        configure(claimant, "node_name", json!(living.to_string()));
        self.cluster.nodes.restart(claimant);
        // At the address of a member that just died it receives gossip, and learns of servers although it is rejected.
        for server in SERVERS.into_iter().filter(|_| follows_member) {
            KernelWait::after(Duration::from_millis(200)).await;
            drop(
                insist(
                    server,
                    Method::PUT,
                    "/v1/agent/tags",
                    &json!({"Set": {"zone": "b"}}),
                )
                .await,
            );
        }
        KernelWait::after(CUT).await;

        judged("J3-living-keep-their-names", 1);
        let mut agents = self
            .cluster
            .agents()
            .into_iter()
            .filter(|(host, _)| *host != claimant);
        if let Some((by, _)) =
            agents.find(|(_, agent)| agent.view().get(&claimant) == Some(&Liveness::Alive))
        {
            self.broken(
                "J3-living-keep-their-names",
                format!("{living} is cut off, and to {by} its name is {claimant}'s"),
            );
        }
        heal(living, &others);
        // The claimant keeps trying for a while.
        KernelWait::after(Duration::from_millis(rng.within(0..10_000))).await;
        self.cluster.nodes.crash(claimant, Crash::Process);
        if !until(TIMEOUT, || self.serves(living, living)).await {
            self.broken(
                "J3-living-keep-their-names",
                format!("{living} was cut off for {CUT:?}, and has not got its name back"),
            );
        }
    }
}
