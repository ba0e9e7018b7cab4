//! The leader of two servers is removed. Its follower writes the configuration in which it is alone, and restarts
//! before it has acknowledged that, cut off from the leader. The leader's lease still runs, so the follower must not
//! lead yet.
//!
//! Generated plans do not get here: they have no cluster of two, and the crash must fall within one fsync.

use crate::harness::script::{cut, insist, note, plan, request};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use serde_json::{Value, json};
use sim_record::{Crash, HostId, Prng};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::time::Duration;

const SERVERS: [HostId; 2] = [HostId(1), HostId(2)];
const OPERATOR: HostId = HostId(101);
const SYNC_TIME: Duration = Duration::from_millis(20);

pub(super) async fn sole_voter() -> Findings {
    let plan = plan(&SERVERS, &[], &[OPERATOR]);
    let cluster = Cluster::start(&plan);
    let mut rng = Prng::new(plan.seed, "sole-voter", 0);

    let outcome = restart_during_removal(&cluster, &mut rng).await;
    Findings::of_script("K2-real-time-order", outcome.map(|()| 1))
}

async fn restart_during_removal(
    cluster: &Cluster<RealAgent>,
    rng: &mut Prng,
) -> Result<(), String> {
    insist(SERVERS[0], Method::PUT, "/v1/kv/k", &json!("old")).await?;
    KernelWait::after(Duration::from_secs(15)).await;
    let leader = cluster.leader().ok_or("two servers have no leader")?;
    let follower = if leader == SERVERS[0] {
        SERVERS[1]
    } else {
        SERVERS[0]
    };

    let set_sync_time = |time: Duration| {
        world::with(|w| w.host(follower).disk_state.hardware.sync_time = time..time + time / 10);
    };
    set_sync_time(SYNC_TIME);
    let path = format!("operator/raft/peer?address={}", leader.addr(8300));
    let removing = async move { request(leader, Method::DELETE, &path, &Value::Null).await };
    drop(cluster.nodes.spawn(OPERATOR, removing));

    // The removal takes two entries, and so two syncs.
    KernelWait::after(SYNC_TIME + rng.millis(0..40)).await;
    note(format!("{follower} restarts, cut off from {leader}"));
    cut(follower, &[leader]);
    cluster.nodes.crash(follower, Crash::Process);
    set_sync_time(Duration::from_millis(1));
    cluster.nodes.restart(follower);

    // Without the second entry the follower has no quorum, and there is nothing to judge.
    let writing = async {
        while !matches!(
            request(follower, Method::PUT, "kv/k", &json!("new")).await,
            Ok((200, _))
        ) {
            KernelWait::after(Duration::from_millis(5)).await;
        }
        true
    };
    let is_written = tokio::select! {
        biased;
        is_written = writing => is_written,
        () = KernelWait::after(Duration::from_secs(20)) => false,
    };
    if !is_written {
        return Ok(());
    }

    if let Ok((200, value)) = request(leader, Method::GET, "kv/k?raw", &Value::Null).await
        && value != "new"
    {
        return Err(format!(
            "{follower} has acknowledged \"new\", and then {leader} returns {value}"
        ));
    }
    Ok(())
}
