//! A leader is partitioned with entries that are never committed. The others move on and compact their logs. When it
//! returns, a snapshot is installed over those entries, and at that moment its host loses power: the snapshot may be
//! durable while the truncation is not. It must start again, with the others' state.

use super::{ask, now, plan, until};
use crate::harness::{Cluster, Findings, Inspected, RealAgent};
use hyper::Method;
use sim_record::judgements::judged;
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng, Violation};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::time::Duration;

const DIRECTORY: &str = "data/raft/snapshots";
const ROUNDS: u64 = 4;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Entries that only the old leader has: more than the others write without it.
const LOST: u64 = 90;
/// Entries the others write: enough for a snapshot.
const KEPT: u64 = 30;
/// Time for the others to take their snapshot.
const SNAPSHOT_WITHIN: Duration = Duration::from_millis(1_500);
/// Shorter than a sync.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Runs the scenario.
pub async fn replaced_log() -> Findings {
    let mut rng = Prng::new(world::with(|w| w.seed), "replaced-log", 0);
    let plan = plan(3);
    let cluster = Cluster::<RealAgent>::start(&plan);
    let (mut violations, mut installed) = (Vec::new(), 0);
    for round in 0..ROUNDS {
        if !until(TIMEOUT, || {
            cluster.leader().is_some() && cluster.agents().len() == 3
        })
        .await
        {
            break;
        }
        KernelWait::after(Duration::from_secs(2)).await;
        let Some(old) = cluster.leader() else { break };
        let cut_off = cluster
            .faults
            .inject(&Fault::Isolate(FaultTarget::At(old)), None);
        write_in_vain(&cluster, old, round).await;
        let others = || cluster.leader().filter(|leader| *leader != old);
        until(TIMEOUT, || others().is_some()).await;
        let Some(new) = others() else { break };
        for key in 0..KEPT {
            ask(
                &cluster,
                new,
                Method::PUT,
                &format!("/v1/kv/kept-{round}-{key}"),
                "x".into(),
                TIMEOUT,
            )
            .await;
        }
        KernelWait::after(SNAPSHOT_WITHIN).await;
        let before = snapshots(old);
        cluster.faults.heal(cut_off);
        let end = now() + TIMEOUT.as_nanos() as u64;
        while snapshots(old) == before && now() < end {
            KernelWait::after(POLL_INTERVAL).await;
        }
        installed += u64::from(snapshots(old) != before);
        KernelWait::after(rng.duration(&(Duration::ZERO..Duration::from_micros(500)))).await;
        cluster.nodes.crash(old, Crash::Power);
        cluster.nodes.restart(old);

        judged("F3-starts-again", 1);
        let applied = |host| Some(cluster.agent(host)?.raft_status()?.applied);
        if !until(TIMEOUT, || {
            applied(old).is_some() && applied(old) == applied(new)
        })
        .await
        {
            let message = format!(
                "{old} lost power while it took over a snapshot, and did not come back within {TIMEOUT:?}"
            );
            violations.push(Violation {
                id: "F3-starts-again",
                message,
                at: now(),
            });
            break;
        }
    }
    Findings {
        violations,
        counts: BTreeMap::from([("snapshots-installed", installed)]),
    }
}

/// Sends many concurrent writes to a leader that was just partitioned. It still appends them, but never commits them.
async fn write_in_vain(cluster: &Cluster<RealAgent>, old: HostId, round: u64) {
    let write = |key: u64| {
        let writes = cluster.agent(old).map(|agent| agent.0);
        cluster.nodes.spawn(old, async move {
            let Some(raft) = writes.as_ref().and_then(|agent| agent.raft()) else {
                return;
            };
            drop(raft.propose(put(&format!("lost-{round}-{key}"))).await);
        })
    };
    let writing: Vec<_> = (0..LOST).map(write).collect();
    drop(writing);
    KernelWait::after(Duration::from_millis(100)).await;
}

fn snapshots(host: HostId) -> Vec<String> {
    let names = world::with(|w| w.host(host).disk_state.files_in(DIRECTORY));
    names
        .into_iter()
        .filter(|name| name.ends_with(".snapshot"))
        .collect()
}

fn put(key: &str) -> muster_state::Command {
    use muster_state::{Command, Condition, KvCommand};
    let key = muster_model::Key::new(key.as_bytes());
    Command::Kv(KvCommand::Put {
        key,
        value: "x".into(),
        flags: 0,
        condition: Condition::Always,
    })
}
