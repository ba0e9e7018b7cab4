//! Writes whose outcome a leader never learns. Each must be applied at most once.
//!
//! A fault strikes the leader while writes are in flight through every agent. It ends before they time out, but often
//! after the others have committed them and compacted their logs. The clients of `chaos` have given up by then.
//! Then blocking queries, a leadership transfer and replication are each interrupted once.

use super::promise::{READER, WRITER, kv_client, on_three};
use crate::harness::script::{cut, heal, insist, request, until};
use crate::harness::workload::HistoryRecorder;
use crate::harness::{Cluster, Findings, RealAgent};
use futures_util::future::{TryFutureExt, join_all, try_join_all};
use hyper::Method;
use muster_checker::{Action, Nanos};
use serde_json::{Value, json};
use sim_plan::Plan;
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::time::Duration;

const ROUNDS: u32 = 6;
/// Longer than any agent holds a write.
const TIMEOUT: Duration = Duration::from_secs(30);
const WARM_UP: Duration = Duration::from_millis(200);

/// Runs the rounds of a seed.
pub async fn in_doubt() -> Findings {
    let mut plan = on_three();
    plan.clients = vec![HostId(4)];
    // On slow links, most of a write's time passes between its append and its commit.
    plan.latency = Duration::from_millis(5)..Duration::from_millis(10);
    let mut rng = Prng::new(plan.seed, "in-doubt", 0);
    let (cluster, recorder) = (Cluster::<RealAgent>::start(&plan), HistoryRecorder::new());
    for round in 0..ROUNDS {
        let leader = match leader(&cluster).await {
            Ok(leader) => leader,
            Err(message) => return Findings::of_script("R12-liveness", Err(message)),
        };
        let (at, lasts) = (FaultTarget::At(leader), rng.millis(1_000..5_000));
        let faults = [
            Fault::Isolate(at),
            Fault::Deafen(at),
            Fault::ClogIn(at),
            Fault::Freeze(at),
            Fault::Reset(at),
            Fault::Stop(at),
            Fault::Crash(at, Crash::Power),
            Fault::TransferLeader(leader),
        ];
        let end = now() + (WARM_UP + lasts).as_nanos() as u64;
        let start = |(client, agent)| {
            cluster
                .nodes
                .spawn(WRITER, write(client, agent, recorder.clone(), end))
        };
        let mut writers: Vec<_> = (round * 10..).zip(plan.agents()).map(start).collect();
        writers.push(
            cluster
                .nodes
                .spawn(READER, write(round * 10 + 9, leader, recorder.clone(), end)),
        );
        KernelWait::after(WARM_UP + rng.millis(0..30)).await;
        let fault = cluster.faults.inject(rng.pick(&faults), None);
        KernelWait::after(lasts).await;
        cluster.faults.heal(fault);
        for writer in writers {
            writer.await.expect("users' hosts have no faults");
        }
    }
    if let Err(message) = interrupt_waits(&cluster, &plan).await {
        return Findings::of_script("B2-wait-ends", Err(message));
    }
    if let Err(message) = fail_transfer(&cluster, &plan)
        .and_then(|()| diverge(&cluster, &plan, &recorder))
        .await
    {
        return Findings::of_script("R12-liveness", Err(message));
    }
    let mut record = world::with(|w| w.seen.take());
    let history = recorder.take().into_record(&mut record);
    let violations = super::chaos::violations(&sim_invariants::check(&record, &history));
    Findings {
        violations,
        counts: [("requests", history.operations.len() as u64)].into(),
    }
}

async fn leader(cluster: &Cluster<RealAgent>) -> Result<HostId, String> {
    KernelWait::after(Duration::from_secs(3)).await;
    until(TIMEOUT, || cluster.leader().is_some()).await;
    cluster
        .leader()
        .ok_or_else(|| "there is no leader".to_owned())
}

/// A blocking query that loses its server waits only for the rest of its time at the next.
async fn interrupt_waits(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    let leader = leader(cluster).await?;
    let index = cluster
        .agent(leader)
        .and_then(|agent| Some(agent.0.raft()?.view().index))
        .unwrap_or(1);
    // `request` gives up after 20 s.
    let path = format!("kv/unwritten?index={index}&wait=15s");
    let waits = plan
        .agents()
        .into_iter()
        .filter(|agent| *agent != leader)
        .map(|agent| request(agent, Method::GET, &path, &Value::Null));
    let crash = async {
        KernelWait::after(Duration::from_secs(10)).await;
        cluster.nodes.crash(leader, Crash::Process);
        cluster.nodes.restart(leader);
    };
    tokio::join!(try_join_all(waits), crash).0.map(drop)
}

/// Writes must resume after a leadership transfer to a server that never learns of it.
async fn fail_transfer(cluster: &Cluster<RealAgent>, plan: &Plan) -> Result<(), String> {
    let leader = leader(cluster).await?;
    let target = HostId(leader.0 % 3 + 1);
    let id = cluster
        .agent(target)
        .ok_or("a server has not restarted")?
        .0
        .node_id();
    cut(target, &plan.servers);
    request(
        leader,
        Method::POST,
        &format!("operator/raft/transfer-leader?id={id}"),
        &Value::Null,
    )
    .await?;
    insist(
        leader,
        Method::PUT,
        "/v1/catalog/register",
        &json!({"Node": "outside", "Address": "192.0.2.1"}),
    )
    .await?;
    heal(target, &plan.servers);
    KernelWait::after(TIMEOUT).await;
    Ok(())
}

/// A deposed leader has the longest log, and the only other live server the newest. The two must elect the latter.
async fn diverge(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    recorder: &HistoryRecorder,
) -> Result<(), String> {
    let old = leader(cluster).await?;
    cut(old, &plan.servers);
    let end = now() + WARM_UP.as_nanos() as u64;
    let writers = Vec::from_iter((100..120).map(|client| {
        cluster
            .nodes
            .spawn(WRITER, write(client, old, recorder.clone(), end))
    }));
    until(TIMEOUT, || {
        cluster.leader().is_some_and(|leader| leader != old)
    })
    .await;
    KernelWait::after(WARM_UP).await;
    cluster.nodes.crash(
        cluster
            .leader()
            .ok_or("the other servers elect no leader")?,
        Crash::Power,
    );
    heal(old, &plan.servers);
    let is_elected = until(TIMEOUT, || {
        cluster.leader().is_some_and(|leader| leader != old)
    })
    .await;
    join_all(writers).await;
    if is_elected {
        Ok(())
    } else {
        Err("two of three servers elect no leader after their logs have diverged".to_owned())
    }
}

async fn write(client: u32, agent: HostId, recorder: HistoryRecorder, end: Nanos) {
    let (mut writer, key) = (
        kv_client(client, agent, &recorder, TIMEOUT),
        format!("w/{client}").into(),
    );
    for number in (0..40).take_while(|_| now() < end) {
        writer
            .single(
                &key,
                Action::Put {
                    value: format!("{client}-{number}").into(),
                },
            )
            .await;
    }
}
