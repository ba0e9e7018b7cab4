//! The one case in which nothing but the clock of leases keeps default reads fresh.
//!
//! A leader's machine is suspended, as a laptop that is closed or a virtual machine that is sent to sleep. The others
//! elect another leader, which takes writes. Then the machine wakes, with a program on it that asks its own agent. The
//! agent last heard a quorum a few milliseconds ago by a clock that stood still meanwhile: measured on that one its
//! lease would be good, and it would answer from before.

use super::promise::{READER, WRITER, on_three, read, settled_leader, write};
use crate::checker::History;
use crate::harness::cluster::{Agent, Cluster};
use crate::harness::workload::HistoryRecorder;
use crate::record::HostId;
use crate::record::fault::{Fault, FaultTarget};
use crate::record::prng::Prng;
use crate::world::runtime::KernelWait;
use crate::world::{self, now};
use std::time::Duration;

/// How often the case is brought about in a run.
const ROUNDS: u32 = 6;
/// For how long the machine is suspended, in milliseconds: the others have elected by then, or are about to.
const ASLEEP: std::ops::Range<u64> = 400..4_000;
/// For how long its agent is asked afterwards.
const WATCHED: Duration = Duration::from_millis(1_500);

/// Brings the case about several times and returns what users were told. Fewer rounds than wanted are played if there
/// is no leader.
pub async fn suspended_leader<A: Agent>() -> History {
    let plan = on_three();
    let cluster = Cluster::<A>::start(&plan);
    let recorder = HistoryRecorder::new();
    let mut rng = Prng::new(world::with(|w| w.seed), "asleep", 0);
    for round in 0..ROUNDS {
        let Some(leader) = settled_leader(&cluster, &plan, &recorder, round).await else { break };
        let other = plan.servers.iter().copied().find(|host| *host != leader).expect("there are three");
        simulate(&cluster, &recorder, round, [leader, other], Duration::from_millis(rng.within(ASLEEP))).await;
    }
    recorder.take().history
}

async fn simulate<A: Agent>(cluster: &Cluster<A>, recorder: &HistoryRecorder, round: u32, [leader, other]: [HostId; 2], asleep: Duration) {
    let until = now() + (asleep + WATCHED).as_nanos() as u64;
    // One on the leader's machine sleeps and wakes with it, and has its connection already. One from outside comes as
    // soon as it gets through.
    let beside = cluster.nodes.spawn(leader, read(2, leader, recorder.clone(), until));
    let outside = cluster.nodes.spawn(READER, read(4, leader, recorder.clone(), until));
    KernelWait::after(Duration::from_millis(50)).await;
    let suspended = cluster.faults.inject(&Fault::Suspend(FaultTarget::At(leader)), None);
    let writing = cluster.nodes.spawn(WRITER, write(other, recorder.clone(), round, until));
    KernelWait::after(asleep).await;
    cluster.faults.heal(suspended);
    for user in [beside, outside, writing] {
        user.await.expect("nobody crashes");
    }
}
