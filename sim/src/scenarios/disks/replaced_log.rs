//! A leader is cut off with entries that nobody else will ever have. The others go on without it, and give their log up
//! for a snapshot. When it is back, the snapshot is installed over those entries, and at that very moment its machine
//! loses power: the snapshot may be on its disk, the news that the entries are gone may not. It must start again, with
//! the state of the others.

use super::{ask, now, plan, until};
use crate::harness::cluster::Cluster;
use crate::harness::findings::Findings;
use crate::harness::real_agent::RealAgent;
use crate::harness::recovery::Inspected;
use crate::record::fault::{Crash, Fault, FaultTarget};
use crate::record::prng::Prng;
use crate::record::{HostId, Violation};
use crate::world;
use crate::world::runtime::KernelWait;
use hyper::Method;
use std::collections::BTreeMap;
use std::time::Duration;

const DIRECTORY: &str = "data/raft/snapshots";
/// How often the case is brought about in a run.
const ROUNDS: u64 = 4;
/// How long anything is waited for.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Entries that only the old leader has: more than the others write without it.
const LOST: u64 = 90;
/// Entries the others write: enough for a snapshot.
const KEPT: u64 = 30;
/// How long the others have for their snapshot.
const SNAPSHOT_WITHIN: Duration = Duration::from_millis(1_500);
/// A disk takes longer to sync.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Plays the run of this world's seed.
pub async fn replaced_log() -> Findings {
    let mut rng = Prng::new(world::with(|w| w.seed), "replaced-log", 0);
    let plan = plan(3);
    let cluster = Cluster::<RealAgent>::start(&plan);
    let (mut violations, mut installed) = (Vec::new(), 0);
    for round in 0..ROUNDS {
        if !until(TIMEOUT, || cluster.leader().is_some() && cluster.agents().len() == 3).await {
            break;
        }
        KernelWait::after(Duration::from_secs(2)).await;
        let Some(old) = cluster.leader() else { break };
        let cut_off = cluster.faults.inject(&Fault::Isolate(FaultTarget::At(old)), None);
        write_in_vain(&cluster, old, round).await;
        let others = || cluster.leader().filter(|leader| *leader != old);
        until(TIMEOUT, || others().is_some()).await;
        let Some(new) = others() else { break };
        for key in 0..KEPT {
            ask(&cluster, new, Method::PUT, &format!("/v1/kv/kept-{round}-{key}"), "x".into(), TIMEOUT).await;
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
        let applied = |host| Some(cluster.agent(host)?.raft_status()?.applied);
        if !until(TIMEOUT, || applied(old).is_some() && applied(old) == applied(new)).await {
            let message = format!("{old} lost power while it took over a snapshot, and did not come back within {TIMEOUT:?}");
            violations.push(Violation { id: "F3-starts-again", message, at: now() });
            break;
        }
    }
    Findings { violations, counts: BTreeMap::from([("snapshots-installed", installed)]) }
}

/// Many at once write to a leader that has just been cut off: it still takes entries for a moment, and none is ever
/// committed.
async fn write_in_vain(cluster: &Cluster<RealAgent>, old: HostId, round: u64) {
    let write = |key: u64| {
        let writes = cluster.agent(old).map(|agent| agent.0);
        cluster.nodes.spawn(old, async move {
            let Some(raft) = writes.as_ref().and_then(|agent| agent.raft()) else { return };
            drop(raft.propose(put(&format!("lost-{round}-{key}"))).await);
        })
    };
    let writing: Vec<_> = (0..LOST).map(write).collect();
    drop(writing);
    KernelWait::after(Duration::from_millis(100)).await;
}

fn snapshots(host: HostId) -> Vec<String> {
    let names = world::with(|w| w.host(host).disk_state.files_in(DIRECTORY));
    names.into_iter().filter(|name| name.ends_with(".snapshot")).collect()
}

fn put(key: &str) -> muster::state::Command {
    use muster::state::{Command, Condition, KvCommand};
    let key = muster::model::Key::new(key.as_bytes());
    Command::Kv(KvCommand::Put { key, value: "x".into(), flags: 0, condition: Condition::Always })
}
