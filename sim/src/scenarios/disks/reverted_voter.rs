//! F14: a server that is known to have lost acknowledged entries helps to elect nobody, also after a restart.
//!
//! Writes commit on the leader and one follower, while the other lags behind a narrow link. The first follower returns
//! to an old copy of its disk, and the leader dies before it has sent the writes again. The two followers are a
//! quorum, and neither has the writes.

use super::plan;
use crate::harness::script::{insist, note, poll_until, request, until};
use crate::harness::{Agent, Cluster, Findings, RealAgent};
use crate::scenarios::joining::is_one_cluster;
use hyper::Method;
use serde_json::{Value, json};
use sim_record::{Crash, HostId, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, LinkConfig};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Time for the leader to notice, and for an election.
const PAUSE: Duration = Duration::from_secs(4);
/// A leader without the writes soon trips an assertion of openraft, which would end the run before F14 is judged.
const ELECTION_POLL: Duration = Duration::from_millis(1);
/// The values take more than ten seconds over a narrow link.
const KEYS: usize = 30;
const VALUE_BYTES: usize = 50_000;
const NARROW: LinkConfig = LinkConfig {
    round_trip: Duration::from_millis(2),
    bandwidth: LinkConfig::MIN_BANDWIDTH,
    queue: Duration::from_millis(50),
};

/// Runs the scenario.
pub async fn reverted_voter() -> Findings {
    Findings::of_script("F14-reverted-voter-abstains", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    let plan = plan(3);
    let mut rng = Prng::new(plan.seed, "reverted-voter", 0);
    let cluster = Cluster::<RealAgent>::start(&plan);

    KernelWait::after(PAUSE).await;
    let leader = cluster.leader().ok_or("no leader was elected")?;
    let term = || cluster.agent(leader)?.leads();
    let first_term = term();
    let reverted = HostId(leader.0 % 3 + 1);
    let lagging = HostId(reverted.0 % 3 + 1);

    world::with(|w| w.copy_disk(reverted));
    narrow(leader, lagging);
    for key in 0..KEYS {
        insist(
            leader,
            Method::PUT,
            &format!("/v1/kv/{key}"),
            &json!("x".repeat(VALUE_BYTES)),
        )
        .await?;
    }

    cluster.nodes.crash(reverted, Crash::Power);
    note(format!("{reverted} returns to the copy of its disk"));
    world::with(|w| w.revert_disk(reverted));
    narrow(leader, reverted);
    cluster.nodes.restart(reverted);

    KernelWait::after(PAUSE).await;
    if term() != first_term {
        return Err(format!(
            "{leader} lost its role, although {lagging} kept answering"
        ));
    }

    cluster.nodes.crash(leader, Crash::Process);
    world::with(|w| w.network.links.clear());
    if rng.chance(500_000) {
        cluster.nodes.crash(reverted, Crash::Power);
        cluster.nodes.restart(reverted);
    }
    if poll_until(ELECTION_POLL, 2 * PAUSE, || cluster.leader().is_some()).await {
        return Err(format!(
            "{reverted} and {lagging} elected a leader that lacks acknowledged writes"
        ));
    }

    cluster.nodes.restart(leader);
    if !until(TIMEOUT, || is_one_cluster(&cluster, &plan.servers)).await {
        return Err(format!("no leader was elected after {leader} returned"));
    }

    // The next election needs the vote of the server that has caught up.
    KernelWait::after(PAUSE).await;
    cluster.nodes.crash(leader, Crash::Process);
    let (_, keys) = request(reverted, Method::GET, "kv/?keys&consistent", &Value::Null).await?;
    if keys.as_array().map(Vec::len) != Some(KEYS) {
        return Err(format!("{reverted} answers {keys} in place of {KEYS} keys"));
    }
    Ok(1)
}

fn narrow(one: HostId, other: HostId) {
    world::with(|w| {
        w.network
            .links
            .insert((one.min(other), one.max(other)), NARROW)
    });
}
