//! G11: an agent receives each event once, even across a crash; and an event that it fires after a restart has a later
//! Lamport time than all that it had received. A new member receives none from before it joined.

use super::{rng, wait};
use crate::harness::script::{insist, plan};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use serde_json::Value;
use sim_record::{Crash, HostId};

const SERVER: HostId = HostId(1);
const CLIENTS: [HostId; 2] = [HostId(11), HostId(12)];
const NEWCOMER: HostId = HostId(13);
const ROUNDS: u64 = 3;

/// Fires events, and repeatedly kills a client agent.
pub async fn events() -> Findings {
    Findings::of_script("G11-events-once", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    let (cluster, mut rng) = (
        Cluster::<RealAgent>::start(&plan(&[SERVER], &[CLIENTS[0], CLIENTS[1], NEWCOMER], &[])),
        rng(),
    );
    cluster.nodes.crash(NEWCOMER, Crash::Process);
    let (victim, mut latest) = (CLIENTS[0], 0);
    for round in 0..ROUNDS {
        wait(rng.within(3..6)).await;
        let mut fired = Vec::new();
        for (number, agent) in [victim, SERVER, *rng.pick(&CLIENTS)]
            .into_iter()
            .enumerate()
        {
            fired.push(format!("deploy-{round}-{number}"));
            insist(
                agent,
                Method::PUT,
                &format!("/v1/event/fire/{}", fired[number]),
                &Value::Null,
            )
            .await?;
        }
        wait(3).await;
        // The list is in memory, so it has only the events that this process received.
        let list = insist(victim, Method::GET, "/v1/event/list", &Value::Null).await?;
        let events = list.as_array().map_or(&[][..], Vec::as_slice);
        let mut received: Vec<&str> = events
            .iter()
            .filter_map(|event| event["Name"].as_str())
            .collect();
        received.sort_unstable();
        if received != fired {
            return Err(format!(
                "since its start {victim} received {}, and new are {}",
                received.join(", "),
                fired.join(", ")
            ));
        }
        let times = events
            .iter()
            .map(|event| event["LTime"].as_u64().unwrap_or(0));
        if let Some(time) = times.clone().find(|time| *time <= latest) {
            return Err(format!(
                "an event has the logical time {time}, after {victim} had heard one of {latest}"
            ));
        }
        latest = times.max().unwrap_or(latest);
        cluster.nodes.crash(victim, Crash::Process);
        wait(rng.below(3)).await;
        cluster.nodes.restart(victim);
    }
    cluster.nodes.restart(NEWCOMER);
    wait(5).await;
    insist(SERVER, Method::PUT, "/v1/event/fire/last", &Value::Null).await?;
    // Until the next push/pull.
    wait(40).await;
    let list = insist(NEWCOMER, Method::GET, "/v1/event/list", &Value::Null).await?;
    if list[0]["Name"] == "last" && list[1].is_null() {
        Ok(ROUNDS)
    } else {
        Err(format!("a new member has received {list}"))
    }
}
