//! One or three servers on small disks, and a client that writes large values to a few keys. It writes ten times what a
//! disk can hold, so servers must compact repeatedly, under crashes and power losses. No acknowledged write may be
//! lost, and writes must recover unaided.

use super::{USER, ask, now, plan, until};
use crate::harness::{Cluster, Findings, RealAgent};
use bytes::Bytes;
use hyper::Method;
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::time::Duration;

/// Bytes of a value.
const VALUE: usize = 400_000;
/// Keys written over and over.
const KEYS: u64 = 3;
/// Writes that have to be acknowledged.
const WRITES: u64 = 220;
const TIMEOUT: Duration = Duration::from_secs(3);
/// The longest allowed write outage, including a crash.
const COMES_BACK_WITHIN: Duration = Duration::from_secs(45);

/// Numbers of the writes of one key.
#[derive(Debug, Clone, Copy, Default)]
struct KeyWrites {
    acknowledged: u64,
    tried: u64,
}

/// Runs the scenario.
pub async fn full_disk() -> Findings {
    let mut rng = Prng::new(world::with(|w| w.seed), "full-disk", 0);
    let servers = *rng.pick(&[1, 3]);
    let cluster = Cluster::<RealAgent>::start(&plan(servers));
    for n in 1..=servers {
        world::with(|w| {
            w.host(HostId(n)).disk_state.hardware.capacity = rng.within(36 << 20..64 << 20)
        });
    }
    let (mut keys, mut violations) = (BTreeMap::<u64, KeyWrites>::new(), Vec::new());
    let (mut acknowledged, mut refused, mut crashes) = (0, 0, 0);
    let mut last_acknowledged = now();
    while acknowledged < WRITES {
        judged("F1-writes-come-back", 1);
        if now() - last_acknowledged > COMES_BACK_WITHIN.as_nanos() as u64 {
            let message = format!(
                "no write was acknowledged for {COMES_BACK_WITHIN:?} after {acknowledged} of them, {refused} were refused"
            );
            violations.push(Violation {
                id: "F1-writes-come-back",
                message,
                at: now(),
            });
            return Findings {
                violations,
                counts: BTreeMap::from([
                    ("acknowledged", acknowledged),
                    ("refused", refused),
                    ("crashes", crashes),
                ]),
            };
        }
        if rng.chance(30_000) {
            let host = HostId(rng.within(1..u64::from(servers) + 1) as u16);
            cluster
                .nodes
                .crash(host, *rng.pick(&[Crash::Process, Crash::Power]));
            KernelWait::after(rng.duration(&(Duration::ZERO..Duration::from_secs(2)))).await;
            cluster.nodes.restart(host);
            crashes += 1;
        }
        let (key, to) = (
            rng.below(KEYS),
            HostId(rng.within(1..u64::from(servers) + 1) as u16),
        );
        let written = keys.entry(key).or_default();
        written.tried += 1;
        let mut value = written.tried.to_be_bytes().to_vec();
        value.resize(VALUE, b'x');
        match ask(
            &cluster,
            to,
            Method::PUT,
            &format!("/v1/kv/{key}"),
            value.into(),
            TIMEOUT,
        )
        .await
        {
            Some(answer) if answer.status == 200 => {
                written.acknowledged = written.tried;
                acknowledged += 1;
                last_acknowledged = now();
            }
            Some(_) | None => {
                refused += 1;
                KernelWait::after(Duration::from_millis(200)).await;
            }
        }
    }
    until(COMES_BACK_WITHIN, || cluster.leader().is_some()).await;
    for (key, written) in keys {
        violations.extend(lost(&cluster, key, written).await);
    }
    Findings {
        violations,
        counts: BTreeMap::from([
            ("acknowledged", acknowledged),
            ("refused", refused),
            ("crashes", crashes),
        ]),
    }
}

/// Reads a key back: it must hold the last value acknowledged, or one from a later attempt.
async fn lost(cluster: &Cluster<RealAgent>, key: u64, written: KeyWrites) -> Option<Violation> {
    let end = now() + COMES_BACK_WITHIN.as_nanos() as u64;
    while now() < end {
        let answer = ask(
            cluster,
            HostId(1),
            Method::GET,
            &format!("/v1/kv/{key}?raw"),
            Bytes::new(),
            TIMEOUT,
        )
        .await;
        let Some(answer) = answer.filter(|answer| matches!(answer.status, 200 | 404)) else {
            KernelWait::after(Duration::from_millis(500)).await;
            continue;
        };
        let found = answer
            .body
            .first_chunk::<8>()
            .map_or(0, |number| u64::from_be_bytes(*number));

        judged("F4-acknowledged-is-kept", 1);
        judged("F5-reads-go-on", 1);
        let is_kept = (written.acknowledged..=written.tried).contains(&found);
        let message = format!(
            "key {key} holds write {found}, but {} was acknowledged to {USER}",
            written.acknowledged
        );
        return (!is_kept).then(|| Violation {
            id: "F4-acknowledged-is-kept",
            message,
            at: now(),
        });
    }
    Some(Violation {
        id: "F5-reads-go-on",
        message: format!("key {key} could not be read"),
        at: now(),
    })
}
