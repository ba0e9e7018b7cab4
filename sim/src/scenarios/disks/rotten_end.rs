//! R9: two of three servers store a write and go down at once. A bit flips in the last record of one, which then starts
//! beside the server that lacks the write. The other copy returns later, and the write must survive.
//!
//! In two seeds of three a power loss has dropped the durable mark, so the record is only doubtful.

use super::plan;
use crate::harness::fault::damage::{flip_bit_in_last_record, mark_path};
use crate::harness::script::{eventually, insist, note, request};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use serde_json::{Value, json};
use sim_record::{Crash, HostId, Prng};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::ops::Range;
use std::time::Duration;

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const TIMEOUT: Duration = Duration::from_secs(60);
/// The milliseconds until the intact copy returns: after an election, and before a doubtful record is given up.
const SHORT_ABSENCE: Range<u64> = 12_000..25_000;
/// A record that the mark vouches for is never given up.
const LONG_ABSENCE: Range<u64> = 45_000..60_000;

/// Runs the scenario.
pub async fn rotten_end() -> Findings {
    let outcome = damage_and_read(&Cluster::start(&plan(3))).await;
    Findings::of_script("R9-acknowledged-is-committed", outcome.map(|()| 1))
}

async fn damage_and_read(cluster: &Cluster<RealAgent>) -> Result<(), String> {
    let seed = world::with(|w| w.seed);
    let mut rng = Prng::new(seed, "rotten-end", 0);

    let leader = settled_leader(cluster).await?;
    let mut followers = SERVERS.to_vec();
    followers.retain(|host| *host != leader);
    let absent = followers.remove(rng.below(2) as usize);
    let (damaged, intact) = *rng.pick(&[(leader, followers[0]), (followers[0], leader)]);

    cluster.nodes.crash(absent, Crash::Power);
    let old_mark = world::with(|w| w.host(damaged).disk_state.content(&mark_path()));
    let old_mark = old_mark.expect("a server that runs has a mark");

    let value = json!("x".repeat(rng.within(1..2_000) as usize));
    insist(leader, Method::PUT, "/v1/kv/paid", &value).await?;
    cluster.nodes.crash(intact, Crash::Power);

    let absence = if seed.is_multiple_of(3) {
        cluster.nodes.crash(damaged, Crash::Process);
        LONG_ABSENCE
    } else {
        cluster.nodes.crash(damaged, Crash::Power);
        note(format!("{damaged} has lost its last durable mark"));
        world::with(|w| {
            w.host(damaged)
                .disk_state
                .damage(&mark_path(), 0, &old_mark)
        })
        .expect("it was read");
        SHORT_ABSENCE
    };
    flip_bit_in_last_record(damaged, &mut rng);

    cluster.nodes.restart(damaged);
    cluster.nodes.restart(absent);
    KernelWait::after(rng.millis(absence)).await;
    cluster.nodes.restart(intact);

    for host in SERVERS {
        eventually(TIMEOUT, async || {
            match request(host, Method::GET, "kv/paid?raw", &Value::Null).await? {
                (200, found) if found == value => Ok(()),
                (status, _) => Err(format!("{host} has no acknowledged write: {status}")),
            }
        })
        .await?;
    }
    Ok(())
}

/// The leader, once all servers vote and the log is quiet.
async fn settled_leader(cluster: &Cluster<RealAgent>) -> Result<HostId, String> {
    insist(SERVERS[0], Method::PUT, "/v1/kv/first", &Value::Null).await?;
    KernelWait::after(Duration::from_secs(5)).await;
    cluster.leader().ok_or_else(|| "nobody leads".to_owned())
}
