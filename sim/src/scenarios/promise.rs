//! Cases in which only a follower's promise not to vote keeps lease reads fresh.
//!
//! A leader serves default reads while a quorum has promised to elect no other. Here it is partitioned from one
//! follower, receives the other's promise, and is partitioned from that one too, which restarts at that moment. The
//! first follower then requests its vote. If the restarted one has forgotten its promise, it elects a second leader,
//! which accepts writes while the first still serves older reads. The same happens without a restart if the leader
//! overestimates the promise, or dates it too late.

use crate::harness::script::{configure, cut, heal, note};
use crate::harness::workload::{Connection, HistoryRecorder, KvClient, RequestResult};
use crate::harness::{Agent, Cluster};
use muster_checker::{Action, History, Mode, Nanos};
use muster_runtime::sleep;
use sim_plan::Plan;
use sim_record::{Crash, HostId};
use sim_world::runtime::{KernelWait, Sim};
use sim_world::{self as world, NetworkConfig, now};
use std::time::Duration;

const ROUNDS: u32 = 6;
/// How long a cluster may take to have a leader that serves.
const LEADER_WITHIN: Duration = Duration::from_secs(20);
/// How long the first follower is partitioned: it has given up on its leader by then.
const DEAF: Duration = Duration::from_millis(900);
/// How long both leaders are watched: longer than any lease.
const WATCHED: Duration = Duration::from_millis(1_500);
pub(super) const KEY: &str = "promise";
pub(super) const READER: HostId = HostId(101);
pub(super) const WRITER: HostId = HostId(102);

/// Three servers on a healthy network, with only the scenario's own faults.
pub(super) fn on_three() -> Plan {
    crate::harness::script::plan(&[HostId(1), HostId(2), HostId(3)], &[], &[READER, WRITER])
}

/// Runs the case several times and returns the history. Rounds without a leader are skipped.
pub async fn forgotten_promise<A: Agent>() -> History {
    rounds::<A>(on_three(), Promiser::Restarts).await
}

/// Like [`forgotten_promise`], but with different timers per server. In some runs the follower restarts with other
/// timers, and in some its last replies arrive late.
pub async fn mixed_timers<A: Agent>() -> History {
    let mut plan = on_three();
    plan.generate_agent_settings();
    let promiser = match plan.seed % 4 {
        0 => Promiser::RestartsFaster,
        1 => Promiser::RepliesLate,
        _ => Promiser::Stays,
    };
    rounds::<A>(plan, promiser).await
}

/// The behaviour of the last follower after it is partitioned from the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Promiser {
    Stays,
    Restarts,
    /// Restarts with the shortest timers.
    RestartsFaster,
    /// Its last replies reach the leader about when its promise has ended. The leader goes on sending appends.
    RepliesLate,
}

async fn rounds<A: Agent>(plan: Plan, promiser: Promiser) -> History {
    let cluster = Cluster::<A>::start(&plan);
    let recorder = HistoryRecorder::new();
    for round in 0..ROUNDS {
        let Some(leader) = settled_leader(&cluster, &plan, &recorder, round).await else {
            break;
        };
        let followers: Vec<HostId> = plan
            .servers
            .iter()
            .copied()
            .filter(|host| *host != leader)
            .collect();
        simulate(
            &cluster,
            &recorder,
            (round, promiser),
            leader,
            [followers[0], followers[1]],
        )
        .await;
    }
    recorder.take().history
}

/// A leader whose followers have all caught up: a write was acknowledged and had time to replicate.
pub(super) async fn settled_leader<A: Agent>(
    cluster: &Cluster<A>,
    plan: &Plan,
    recorder: &HistoryRecorder,
    round: u32,
) -> Option<HostId> {
    let given_up = now() + LEADER_WITHIN.as_nanos() as u64;
    for attempt in 0.. {
        KernelWait::after(Duration::from_millis(500)).await;
        if now() > given_up {
            return None;
        }
        let Some(leader) = cluster
            .leader()
            .filter(|_| cluster.agents().len() == plan.servers.len())
        else {
            continue;
        };
        let value = format!("before-{round}-{attempt}");
        let mut kv_client = kv_client(1, leader, recorder, Duration::from_secs(2));
        let put = cluster.nodes.spawn(WRITER, async move {
            kv_client
                .single(
                    &KEY.into(),
                    Action::Put {
                        value: value.into(),
                    },
                )
                .await
        });
        if matches!(put.await, Ok(RequestResult::Answered(..))) {
            KernelWait::after(Duration::from_secs(1)).await;
            if cluster.leader() == Some(leader) {
                return Some(leader);
            }
        }
    }
    None
}

async fn simulate<A: Agent>(
    cluster: &Cluster<A>,
    recorder: &HistoryRecorder,
    (round, outcome): (u32, Promiser),
    leader: HostId,
    [promiser, rival]: [HostId; 2],
) {
    cut(leader, &[rival]);
    KernelWait::after(DEAF).await;
    if outcome == Promiser::RepliesLate {
        delay_last_replies(cluster, recorder, round, leader, promiser).await;
    } else {
        cut(leader, &[promiser]);
    }
    if outcome == Promiser::RestartsFaster {
        configure(
            promiser,
            "performance",
            serde_json::json!({"raft_multiplier": 1}),
        );
    }
    if matches!(outcome, Promiser::Restarts | Promiser::RestartsFaster) {
        cluster.nodes.crash(promiser, Crash::Process);
        cluster.nodes.restart(promiser);
    }
    let until = now() + WATCHED.as_nanos() as u64;
    let reading = cluster
        .nodes
        .spawn(READER, read(2, leader, recorder.clone(), until));
    let writing = cluster
        .nodes
        .spawn(WRITER, write(rival, recorder.clone(), round, until));
    for user in [reading, writing] {
        user.await.expect("users' hosts have no faults");
    }
    heal(leader, &[rival]);
    heal(leader, &[promiser]);
}

/// Cuts the link between `leader` and `promiser` while replies to appends are in flight, and delays those.
async fn delay_last_replies<A: Agent>(
    cluster: &Cluster<A>,
    recorder: &HistoryRecorder,
    round: u32,
    leader: HostId,
    promiser: HostId,
) {
    let set_clogged = |clogged| {
        world::with(|w| {
            let config = w.network.config.clone();
            w.reconfigure_network(NetworkConfig { clogged, ..config });
        });
    };

    let mut writer = kv_client(4, leader, recorder, Duration::from_millis(20));
    drop(cluster.nodes.spawn(WRITER, async move {
        for number in 0..40 {
            let value = format!("{round}-{number}").into();
            writer.single(&"other".into(), Action::Put { value }).await;
            sleep::<Sim>(Duration::from_millis(5)).await;
        }
    }));

    note(format!("the replies of {promiser} are held"));
    set_clogged(vec![(Some(promiser), Some(leader))]);
    KernelWait::after(Duration::from_millis(50)).await;
    cut(leader, &[promiser]);

    let held = Duration::from_millis(450 + 50 * u64::from(round));
    drop(cluster.nodes.spawn(WRITER, async move {
        sleep::<Sim>(held).await;
        set_clogged(Vec::new());
    }));
}

/// Reads the key from `leader` until `until`, as client number `client`.
pub(super) async fn read(client: u32, leader: HostId, recorder: HistoryRecorder, until: Nanos) {
    let mut kv_client = kv_client(client, leader, &recorder, Duration::from_millis(300));
    while now() < until {
        kv_client
            .single(
                &KEY.into(),
                Action::Get {
                    mode: Mode::Default,
                },
            )
            .await;
        sleep::<Sim>(Duration::from_millis(3)).await;
    }
}

/// Writes the key through `rival` until `until`.
pub(super) async fn write(rival: HostId, recorder: HistoryRecorder, round: u32, until: Nanos) {
    // Until it is elected, the rival forwards writes to a leader that it cannot reach, so they must be retried.
    let mut kv_client = kv_client(3, rival, &recorder, Duration::from_millis(40));
    for number in 0.. {
        if now() >= until {
            return;
        }
        let value = format!("after-{round}-{number}");
        kv_client
            .single(
                &KEY.into(),
                Action::Put {
                    value: value.into(),
                },
            )
            .await;
        sleep::<Sim>(Duration::from_millis(5)).await;
    }
}

pub(super) fn kv_client(
    client: u32,
    to: HostId,
    recorder: &HistoryRecorder,
    timeout: Duration,
) -> KvClient {
    KvClient {
        client,
        connection: Connection::new(to),
        recorder: recorder.clone(),
        timeout,
    }
}
