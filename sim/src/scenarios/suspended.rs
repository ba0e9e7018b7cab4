//! The one case in which only the choice of clock keeps lease reads fresh.
//!
//! A leader's host is suspended, like a laptop or a virtual machine. The others elect a new leader, which accepts
//! writes. Then the host resumes, and a local client reads from its agent. By a clock that stopped during the suspend,
//! the agent heard from a quorum milliseconds ago, so its lease would look valid and it would serve a stale read.

use super::promise::{READER, WRITER, on_three, read, settled_leader, write};
use crate::harness::workload::HistoryRecorder;
use crate::harness::{Agent, Cluster};
use muster_checker::History;
use sim_record::{Fault, FaultTarget, HostId, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::time::Duration;

const ROUNDS: u32 = 6;
/// For how long the host is suspended, in milliseconds: the others have elected by then, or are about to.
const ASLEEP: std::ops::Range<u64> = 400..4_000;
/// How long the agent is queried after it resumes.
const WATCHED: Duration = Duration::from_millis(1_500);

/// Runs the case several times and returns the history. Rounds without a leader are skipped.
pub async fn suspended_leader<A: Agent>() -> History {
    let plan = on_three();
    let cluster = Cluster::<A>::start(&plan);
    let recorder = HistoryRecorder::new();
    let mut rng = Prng::new(world::with(|w| w.seed), "asleep", 0);
    for round in 0..ROUNDS {
        let Some(leader) = settled_leader(&cluster, &plan, &recorder, round).await else {
            break;
        };
        let other = plan
            .servers
            .iter()
            .copied()
            .find(|host| *host != leader)
            .expect("there are three");
        simulate(
            &cluster,
            &recorder,
            round,
            [leader, other],
            Duration::from_millis(rng.within(ASLEEP)),
        )
        .await;
    }
    recorder.take().history
}

async fn simulate<A: Agent>(
    cluster: &Cluster<A>,
    recorder: &HistoryRecorder,
    round: u32,
    [leader, other]: [HostId; 2],
    asleep: Duration,
) {
    let until = now() + (asleep + WATCHED).as_nanos() as u64;
    // A client on the leader's host is suspended with it, and already has its connection. A remote one arrives as soon
    // as it gets through.
    let beside = cluster
        .nodes
        .spawn(leader, read(2, leader, recorder.clone(), until));
    let outside = cluster
        .nodes
        .spawn(READER, read(4, leader, recorder.clone(), until));
    KernelWait::after(Duration::from_millis(50)).await;
    let suspended = cluster
        .faults
        .inject(&Fault::Suspend(FaultTarget::At(leader)), None);
    let writing = cluster
        .nodes
        .spawn(WRITER, write(other, recorder.clone(), round, until));
    KernelWait::after(asleep).await;
    cluster.faults.heal(suspended);
    for user in [beside, outside, writing] {
        user.await.expect("nobody crashes");
    }
}
