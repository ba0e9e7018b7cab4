//! R22: the first server, with `bootstrap_expect = 1`, loses its disk and restarts out of the others' reach. It must
//! form no second cluster, and join the first when it can.

use crate::harness::script::{configure, cut, eventually, heal, insist, note, plan, request};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use serde_json::{Value, json};
use sim_record::{Fault, FaultTarget, HostId};
use sim_world::runtime::KernelWait;
use std::time::Duration;

const FOUNDER: HostId = HostId(1);
const OTHERS: [HostId; 2] = [HostId(2), HostId(3)];
/// Beyond every timeout of a join.
const CUT_OFF_SECONDS: u32 = 90;

pub(super) async fn rebuilt_founder() -> Findings {
    let plan = plan(&[FOUNDER, OTHERS[0], OTHERS[1]], &[], &[]);
    configure(FOUNDER, "bootstrap_expect", json!(1));
    for host in OTHERS {
        configure(host, "bootstrap_expect", json!(0));
    }

    let outcome = rebuild(&Cluster::start(&plan)).await;
    Findings::of_script("R22-one-founding", outcome.map(|()| 1))
}

async fn rebuild(cluster: &Cluster<RealAgent>) -> Result<(), String> {
    insist(FOUNDER, Method::PUT, "/v1/kv/k", &json!("first")).await?;
    eventually(Duration::from_secs(60), has_three_voters).await?;
    // Until then the others may lack the entries that make them voters.
    KernelWait::after(Duration::from_secs(15)).await;

    note(format!("{FOUNDER} is rebuilt, cut off from the others"));
    let wiped = cluster
        .faults
        .inject(&Fault::Wipe(FaultTarget::At(FOUNDER)), cluster.leader());
    cut(FOUNDER, &OTHERS);
    KernelWait::after(Duration::from_secs(1)).await;
    cluster.faults.heal(wiped);

    for _ in 0..CUT_OFF_SECONDS {
        KernelWait::after(Duration::from_secs(1)).await;
        let leader = request(FOUNDER, Method::GET, "status/leader", &Value::Null).await;
        if leader.is_ok_and(|(_, leader)| leader == FOUNDER.addr(8300).to_string()) {
            return Err(format!("{FOUNDER} leads a second cluster"));
        }
    }

    heal(FOUNDER, &OTHERS);
    eventually(Duration::from_secs(60), async || {
        match request(FOUNDER, Method::GET, "kv/k?raw", &Value::Null).await? {
            (200, value) if value == "first" => Ok(()),
            (status, body) => Err(format!("a read at {FOUNDER} gets {status} {body}")),
        }
    })
    .await?;

    // Autopilot gives it its vote back.
    KernelWait::after(Duration::from_secs(20)).await;
    eventually(Duration::from_secs(60), has_three_voters).await
}

async fn has_three_voters() -> Result<(), String> {
    let (_, peers) = request(FOUNDER, Method::GET, "status/peers", &Value::Null).await?;
    match peers[2] {
        Value::Null => Err(format!("the voters are {peers}")),
        _ => Ok(()),
    }
}
