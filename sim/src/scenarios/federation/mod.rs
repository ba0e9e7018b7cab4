//! Three datacenters of three servers and a client agent each, with round trips of 20 to 200 ms, jitter and loss
//! between them. Users work in their own datacenter and across the links while one of [`WanFault`] is injected.
//! At the end the primary is restored from a snapshot, and the others must follow its ACLs back.

mod faults;
mod users;

pub use faults::WanFault;

use crate::harness::real_agent::TOKEN;
use crate::harness::script::{configure, insist, plan, until};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, RealAgent};
use bytes::Bytes;
use hyper::Method;
use serde_json::json;
use sim_invariants::federation::{self as invariants, WanHistory, datacenter_of};
use sim_plan::Plan;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, NetworkConfig, now};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The first is the primary.
pub const DATACENTERS: [u16; 3] = [1, 2, 3];
/// Where the servers of dc2 move to.
const SPARES: [HostId; 3] = [HostId(25), HostId(26), HostId(27)];
/// Missing servers are redialled once a minute, and the WAN pool's push/pull has the same interval.
const HEALS_WITHIN: Duration = Duration::from_secs(150);

fn servers_of(datacenter: u16) -> [HostId; 3] {
    [1, 2, 3].map(|number| HostId(datacenter * 10 + number))
}

fn client_of(datacenter: u16) -> HostId {
    HostId(datacenter * 10 + 4)
}

fn hosts_of(datacenter: u16) -> impl Iterator<Item = HostId> + Clone {
    (1..=7).map(move |number| HostId(datacenter * 10 + number))
}

/// Runs the scenario: with `fault`, or with the one that the seed picks.
pub async fn federation(fault: Option<WanFault>) -> Findings {
    let servers: Vec<HostId> = DATACENTERS
        .into_iter()
        .flat_map(servers_of)
        .chain(SPARES)
        .collect();
    let plan = Plan {
        latency: NetworkConfig::healthy().latency,
        ..plan(&servers, &DATACENTERS.map(client_of), &[users::USER])
    };
    let fault = fault.unwrap_or(WanFault::BY_SEED[plan.seed as usize % WanFault::BY_SEED.len()]);
    let mut rng = Prng::new(plan.seed, "federation", 0);
    set_up(&plan, fault, &mut rng);
    let cluster = Cluster::<RealAgent>::start(&plan);
    SPARES
        .into_iter()
        .for_each(|host| cluster.nodes.crash(host, Crash::Power));
    let history = Arc::new(Mutex::new(WanHistory::default()));
    let unsettled = || {
        let agents = cluster.agents();
        let pools: Vec<_> = agents
            .iter()
            .filter_map(|(host, agent)| Some((*host, agent.0.wan()?.members().to_vec())))
            .collect();
        let states: Vec<_> = agents
            .iter()
            .filter_map(|(host, agent)| Some((*host, agent.0.raft()?.view().state.clone())))
            .collect();
        invariants::unsettled(&pools, &states)
    };
    let settle = async |within| {
        until(within, || unsettled().is_none()).await;
        unsettled().map_or(Ok(()), Err)
    };
    let simulated = async {
        settle(Duration::from_secs(30)).await?;
        cluster
            .nodes
            .spawn(users::USER, users::prepare())
            .await
            .expect("users have no faults")
            .map_err(|message| (invariants::LOCAL, message))?;
        let working = cluster
            .nodes
            .spawn(users::USER, users::work(plan.seed, history.clone()));
        KernelWait::after(Duration::from_secs(5)).await;
        fault.inject_and_heal(&cluster, &history, &mut rng).await;
        KernelWait::after(Duration::from_secs(8)).await;
        history.lock().expect("no panic while held").is_over = true;
        working.await.expect("users have no faults");
        settle(HEALS_WITHIN).await
    };
    let ending = simulated.await;
    // The checks of the history presume that no state is replaced.
    let states = world::with(|w| w.seen.with(|record| record.states.take())).unwrap_or_default();
    let restored = async {
        ending?;
        let archive = snapshot(Method::GET, Bytes::new()).await?;
        insist(client_of(1), Method::PUT, "/v1/acl/token", &json!({}))
            .await
            .map_err(|message| (invariants::LOCAL, message))?;
        settle(HEALS_WITHIN).await?;
        snapshot(Method::PUT, archive).await?;
        settle(HEALS_WITHIN).await
    };
    let ending = restored.await;
    let mut history = history.lock().expect("no panic while held");
    history.take_states(states);
    let found = invariants::check(&history).chain(ending.err());
    let answered = history
        .calls
        .iter()
        .filter(|call| call.from != call.to && call.status == 200)
        .count() as u64;
    Findings {
        violations: found
            .map(|(id, message)| Violation {
                id,
                message: format!("{fault:?}: {message}"),
                at: now(),
            })
            .collect(),
        counts: [("answers-across", answered)].into(),
    }
}

/// Saves or restores the primary's state.
async fn snapshot(method: Method, archive: Bytes) -> Result<Bytes, (&'static str, String)> {
    match Connection::new(client_of(1))
        .ask(method.clone(), "/v1/snapshot", archive, HEALS_WITHIN)
        .await
    {
        Ok(reply) if reply.status == 200 => Ok(reply.body),
        other => Err((
            invariants::LOCAL,
            format!("{method} /v1/snapshot fails: {other:?}"),
        )),
    }
}

fn set_up(plan: &Plan, fault: WanFault, rng: &mut Prng) {
    // The simulator's certificates are those of dc1.
    world::with(|w| (w.in_tls, w.with_acls) = (false, true));
    world::with(|w| w.seen.with(|record| record.states = Some(Vec::new())));
    for host in plan.agents() {
        let (datacenter, is_spare) = (datacenter_of(host), SPARES.contains(&host));
        let neighbours = if is_spare {
            SPARES
        } else {
            servers_of(datacenter)
        };
        let tokens = json!({"initial_management": TOKEN, "agent": TOKEN, "replication": TOKEN});
        configure(
            host,
            "acl",
            json!({"enabled": true, "default_policy": "deny", "tokens": tokens}),
        );
        configure(host, "datacenter", json!(format!("dc{datacenter}")));
        configure(host, "primary_datacenter", json!("dc1"));
        configure(
            host,
            "node_name",
            json!(HostId(host.0 - if is_spare { 4 } else { 0 }).to_string()),
        );
        configure(
            host,
            "retry_join",
            neighbours
                .iter()
                .map(|server| server.ip().to_string())
                .collect(),
        );
        // Scaled down in the ratio of 72 hours to a one-week partition.
        configure(host, "reconnect_timeout_wan", json!("20s"));
        if plan.servers.contains(&host) {
            configure(host, "bootstrap_expect", json!(3));
        }
    }
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        let way = rng.millis(10..92);
        // A lost segment would hide what one frozen server costs.
        let config = NetworkConfig {
            latency: way..way + way / 10,
            loss: if fault == WanFault::Frozen { 0 } else { 3_000 },
            ..NetworkConfig::default()
        };
        world::with(|w| {
            ways(one, other)
                .chain(ways(other, one))
                .for_each(|way| drop(w.network.wan_configs.insert(way, config.clone())))
        });
    }
    configure(
        HostId(21),
        "retry_join_wan",
        json!([HostId(11).ip().to_string()]),
    );
    configure(
        HostId(31),
        "retry_join_wan",
        json!([HostId(12).ip().to_string()]),
    );
}

/// All host pairs from one datacenter to another.
fn ways(from: u16, to: u16) -> impl Iterator<Item = (HostId, HostId)> {
    hosts_of(from).flat_map(move |from| hosts_of(to).map(move |to| (from, to)))
}
