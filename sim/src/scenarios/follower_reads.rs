//! Linearizable reads at every server while a key changes, and while servers apply entries late.
//!
//! Clients are much closer to each server than the servers are to each other. So a client can see a write at one server
//! and ask the next before that has heard of it, and a read index is outdated by the time it arrives.

use super::promise::{KEY, READER, WRITER, kv_client, on_three, settled_leader};
use crate::harness::script::{cut, heal};
use crate::harness::workload::HistoryRecorder;
use crate::harness::{Cluster, RealAgent};
use muster_checker::{Action, History, Mode, Nanos};
use muster_model::simulation::switches;
use sim_plan::rare::LATE_APPLY;
use sim_record::{HostId, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{LinkConfig, now};
use std::time::Duration;

/// The length of each phase: healthy, with one server cut off, and healed.
const PHASE: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_millis(400);

/// Runs the case and returns the history.
pub async fn follower_reads() -> History {
    let mut plan = on_three();
    let mut rng = Prng::new(plan.seed, "follower-reads", 0);
    let mut link = |millis| LinkConfig {
        round_trip: rng.millis(millis),
        bandwidth: 1_000 * LinkConfig::MIN_BANDWIDTH,
        queue: TIMEOUT,
    };
    plan.links = [(1, 2, 1..6), (1, 3, 10..60), (2, 3, 10..60)]
        .map(|(one, other, millis)| ((HostId(one), HostId(other)), link(millis)))
        .into();
    switches(|run| run.rare.insert(LATE_APPLY));
    let (cluster, recorder) = (Cluster::<RealAgent>::start(&plan), HistoryRecorder::new());
    let leader = settled_leader(&cluster, &plan, &recorder, 0)
        .await
        .expect("a healthy cluster elects a leader");
    let until = now() + 3 * PHASE.as_nanos() as u64;
    let mut users = vec![
        cluster
            .nodes
            .spawn(WRITER, write(leader, recorder.clone(), until)),
    ];
    let readers = plan.servers.iter().flat_map(|server| {
        [Mode::Default, Mode::Default, Mode::Consistent].map(|mode| (*server, mode))
    });
    for (client, (server, mode)) in (3..).zip(readers) {
        let (recorder, mut rng) = (
            recorder.clone(),
            Prng::new(plan.seed, "reader", u64::from(client)),
        );
        users.push(cluster.nodes.spawn(READER, async move {
            let mut reader = kv_client(client, server, &recorder, TIMEOUT);
            while now() < until {
                reader.single(&KEY.into(), Action::Get { mode }).await;
                KernelWait::after(rng.millis(1..30)).await;
            }
        }));
    }
    let victim = plan.servers[(plan.seed % 3) as usize];
    for change in [cut, heal] {
        KernelWait::after(PHASE).await;
        change(victim, &plan.servers);
    }
    for user in users {
        user.await.expect("users' hosts have no faults");
    }
    recorder.take().history
}

async fn write(server: HostId, recorder: HistoryRecorder, until: Nanos) {
    let mut writer = kv_client(2, server, &recorder, TIMEOUT);
    for number in (0..).take_while(|_| now() < until) {
        writer
            .single(
                &KEY.into(),
                Action::Put {
                    value: format!("value-{number}").into(),
                },
            )
            .await;
        KernelWait::after(Duration::from_millis(15)).await;
    }
}
