//! A log segment of a single server is truncated or corrupted while it is down. The lost entries were acknowledged and
//! have no other copy, so the server must refuse to start. Only corruption that a snapshot covers may be repaired.

use super::{ask, now, plan, until};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use sim_record::judgements::judges;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::time::Duration;

const SERVER: HostId = HostId(1);
const DIRECTORY: &str = "data/raft/wal";
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for a start. The supervisor retries every second.
const STARTS_WITHIN: Duration = Duration::from_secs(5);
const KEYS: u64 = 60;
const VALUE: [u8; 300] = [b'x'; 300];
const DAMAGE_IS_REFUSED: &str = "F9-damage-is-refused";

/// The segment is cut short.
pub async fn cut_log() -> Findings {
    harm_log("F2-cut-log-is-refused", cut_somewhere).await
}

/// A bit flips, a sector is lost, or a sector is misdirected.
pub async fn rotten_log() -> Findings {
    harm_log(DAMAGE_IS_REFUSED, rot_somewhere).await
}

async fn harm_log(
    id: &'static str,
    harm: fn(&mut world::Host, &mut Prng) -> (&'static str, u64),
) -> Findings {
    let mut rng = Prng::new(world::with(|w| w.seed), "cut-log", 0);
    let cluster = Cluster::<RealAgent>::start(&plan(1));
    until(TIMEOUT, || cluster.leader().is_some()).await;
    let mut acknowledged = 0;
    for key in 0..KEYS {
        let answer = ask(
            &cluster,
            SERVER,
            Method::PUT,
            &format!("/v1/kv/{key}"),
            VALUE.to_vec().into(),
            TIMEOUT,
        )
        .await;
        acknowledged += u64::from(answer.is_some_and(|answer| answer.status == 200));
    }
    cluster
        .nodes
        .crash(SERVER, *rng.pick(&[Crash::Process, Crash::Power]));
    let (how, cut) = world::with(|w| harm(w.host(SERVER), &mut rng));
    world::with(|w| w.damage.troubled.insert(SERVER));
    crate::harness::script::note(format!("the log of {SERVER} is {how} at offset {cut}"));
    cluster.nodes.restart(SERVER);
    KernelWait::after(STARTS_WITHIN).await;
    let mut violations = Vec::new();
    let has_started = cluster.agent(SERVER).is_some();
    let is_repaired = has_started && id == DAMAGE_IS_REFUSED && has_all_keys(&cluster).await;
    if judges(id, acknowledged > 0) && has_started && !is_repaired {
        let message = format!(
            "{SERVER} has started on a log that was {how} at offset {cut}, before the end of what it had acknowledged"
        );
        violations.push(Violation {
            id,
            message,
            at: now(),
        });
    }
    Findings {
        violations,
        counts: BTreeMap::from([("acknowledged", acknowledged), ("cut-at", cut)]),
    }
}

async fn has_all_keys(cluster: &Cluster<RealAgent>) -> bool {
    for key in 0..KEYS {
        let path = format!("/v1/kv/{key}?raw");
        let answer = ask(
            cluster,
            SERVER,
            Method::GET,
            &path,
            Vec::new().into(),
            TIMEOUT,
        )
        .await;
        if !answer.is_some_and(|answer| answer.status == 200 && answer.body[..] == VALUE) {
            return false;
        }
    }
    true
}

/// The first segment's path and content, and up to where it was written.
fn first_segment(host: &world::Host) -> (String, Vec<u8>, u64) {
    let segments = host.disk_state.files_in(DIRECTORY);
    let path = format!(
        "{DIRECTORY}/{}",
        segments.first().expect("a server that served has a log")
    );
    let content = host.disk_state.content(&path).expect("it is there");
    let written = content
        .iter()
        .rposition(|byte| *byte != 0)
        .expect("something was written") as u64;
    (path, content, written)
}

fn cut_somewhere(host: &mut world::Host, rng: &mut Prng) -> (&'static str, u64) {
    let (path, _, written) = first_segment(host);
    let cut = rng.within(written / 2..written);
    host.disk_state.cut_short(&path, cut).expect("it is there");
    ("cut short", cut)
}

/// Avoids the last records, where corruption cannot be told from a torn write.
fn rot_somewhere(host: &mut world::Host, rng: &mut Prng) -> (&'static str, u64) {
    const SECTOR: usize = 512;
    let (path, content, written) = first_segment(host);
    let at = rng.within(written / 2..written * 7 / 8) as usize;
    let sector = at / SECTOR * SECTOR;
    let (how, at, bytes) = match rng.below(3) {
        0 => (
            "damaged by a flipped bit",
            at,
            vec![content[at] ^ 1 << rng.below(8)],
        ),
        1 => ("damaged by a lost sector", sector, vec![0; SECTOR]),
        _ => (
            "damaged by a misdirected sector",
            sector,
            content[sector - SECTOR * rng.within(1..8) as usize..][..SECTOR].to_vec(),
        ),
    };
    host.disk_state
        .damage(&path, at as u64, &bytes)
        .expect("it is there");
    (how, at as u64)
}
