//! J5: a node's identity is on its disk. It stays the same node when the disk moves to another address, a copy of the
//! disk under another name does not replace it, and an agent of another datacenter is rejected.

use super::is_one_cluster;
use crate::harness::real_agent::leader_state;
use crate::harness::script::{configure, cut, note, plan, until};
use crate::harness::{Cluster, Findings, Inspected, RealAgent};
use serde_json::json;
use sim_record::{Crash, HostId, Prng};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::time::Duration;

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const CLIENT: HostId = HostId(11);
/// The new hosts of a server and the client agent, the host of the copy, and that of the foreign agent.
const NEW_SERVER: HostId = HostId(4);
const NEW_CLIENT: HostId = HostId(12);
const TWIN: HostId = HostId(13);
const STRANGER: HostId = HostId(14);
const TIMEOUT: Duration = Duration::from_secs(90);
const WATCHED: Duration = Duration::from_secs(5);

/// Moves and copies disks, and lets an agent join the wrong datacenter.
pub async fn moves() -> Findings {
    Findings::of_script("J5-node-is-its-disk", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    let mut rng = Prng::new(world::with(|w| w.seed), "moves", 0);
    let all = [&SERVERS[..], &[NEW_SERVER]].concat();
    all.iter()
        .for_each(|host| configure(*host, "bootstrap_expect", json!(SERVERS.len())));
    configure(STRANGER, "datacenter", json!("dc2"));
    let cluster =
        Cluster::<RealAgent>::start(&plan(&all, &[CLIENT, NEW_CLIENT, TWIN, STRANGER], &[]));
    [NEW_SERVER, NEW_CLIENT, TWIN, STRANGER]
        .into_iter()
        .for_each(|host| cluster.nodes.crash(host, Crash::Process));
    let mut places: BTreeMap<HostId, HostId> = SERVERS
        .into_iter()
        .chain([CLIENT])
        .map(|host| (host, host))
        .collect();
    settle(&cluster, &places).await?;
    for (old, new) in [(CLIENT, NEW_CLIENT), (*rng.pick(&SERVERS), NEW_SERVER)] {
        cluster
            .nodes
            .crash(old, *rng.pick(&[Crash::Process, Crash::Power]));
        KernelWait::after(rng.millis(20..8_000)).await;
        configure(new, "node_name", json!(old.to_string()));
        start_with_disk_of(&cluster, old, new);
        places.insert(old, new);
        settle(&cluster, &places).await?;
    }
    // A server that does not know the original cannot tell a copy from a node that was renamed.
    if !until(TIMEOUT, || {
        cluster.agents().values().all(|agent| {
            places
                .values()
                .all(|place| agent.view().contains_key(place))
        })
    })
    .await
    {
        return Err("an agent has not heard of a move".to_owned());
    }
    start_with_disk_of(&cluster, NEW_CLIENT, TWIN);
    cluster.nodes.restart(STRANGER);
    // They log their rejection as an error, which is expected.
    world::with(|w| [TWIN, STRANGER].map(|host| w.host(host).has_met_failure = true));
    if until(WATCHED, || {
        listed(&cluster).is_some_and(|nodes| nodes != wanted(&places))
    })
    .await
    {
        return Err(format!(
            "beside a copied disk and a stranger the catalog has {:?}",
            listed(&cluster)
        ));
    }
    cluster.nodes.crash(TWIN, Crash::Process);
    rejoin(&cluster).await.map(|()| 5)
}

/// Without `retry_join`, the client agent finds the server that has moved by the address on its disk.
async fn rejoin(cluster: &Cluster<RealAgent>) -> Result<(), String> {
    cluster.nodes.crash(NEW_CLIENT, Crash::Process);
    configure(NEW_CLIENT, "retry_join", json!([]));
    cut(NEW_CLIENT, &SERVERS);
    // Until the others no longer gossip to it.
    KernelWait::after(TIMEOUT).await;
    cluster.nodes.restart(NEW_CLIENT);
    let has_joined = until(WATCHED, || {
        cluster
            .agent(NEW_CLIENT)
            .is_some_and(|agent| agent.view().contains_key(&NEW_SERVER))
    })
    .await;
    if has_joined {
        Ok(())
    } else {
        Err("a restarted agent does not find a server at its new address".to_owned())
    }
}

fn start_with_disk_of(cluster: &Cluster<RealAgent>, from: HostId, to: HostId) {
    note(format!("{to} gets a copy of the disk of {from}"));
    world::with(|w| {
        w.host(to).disk_state = w.host(from).disk_state.clone();
        w.host(to).disk_state.owner_ends();
    });
    cluster.nodes.restart(to);
}

fn wanted(places: &BTreeMap<HostId, HostId>) -> BTreeMap<String, String> {
    places
        .iter()
        .map(|(name, place)| (name.to_string(), place.ip().to_string()))
        .collect()
}

fn listed(cluster: &Cluster<RealAgent>) -> Option<BTreeMap<String, String>> {
    Some(
        leader_state(cluster)?
            .nodes()
            .iter()
            .map(|node| (node.spec.name.to_string(), node.spec.address.clone()))
            .collect(),
    )
}

async fn settle(
    cluster: &Cluster<RealAgent>,
    places: &BTreeMap<HostId, HostId>,
) -> Result<(), String> {
    let servers = SERVERS.map(|name| places[&name]);
    match until(TIMEOUT, || {
        is_one_cluster(cluster, &servers) && listed(cluster) == Some(wanted(places))
    })
    .await
    {
        true => Ok(()),
        false => Err(format!(
            "a server has no vote, or the catalog has {:?} in place of {:?}",
            listed(cluster),
            wanted(places)
        )),
    }
}
