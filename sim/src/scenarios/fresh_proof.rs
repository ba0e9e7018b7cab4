//! K8: a consistent read rests on a round trip to a quorum that began after the read arrived.
//!
//! A read that shares an earlier round trip is stale only if an election and a write fit into that round trip, which
//! faults almost never bring about. Its latency gives it away every time: it is shorter than a round trip.

use super::promise::{READER, on_three, settled_leader};
use crate::harness::workload::{Connection, HistoryRecorder};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use sim_record::judgements::judged;
use sim_record::{HostId, Prng, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{LinkConfig, now};
use std::time::Duration;

const ROUND_TRIP: Duration = Duration::from_millis(100);
const READERS: u64 = 4;
const READS: usize = 10;

/// Concurrent clients read from a leader whose followers are far away or, with an odd seed, from one of those.
pub async fn fresh_proof() -> Findings {
    let mut plan = on_three();
    let link = LinkConfig {
        round_trip: ROUND_TRIP,
        bandwidth: 1_000 * LinkConfig::MIN_BANDWIDTH,
        queue: ROUND_TRIP,
    };
    plan.links = [(1, 2), (1, 3), (2, 3)]
        .map(|(one, other)| ((HostId(one), HostId(other)), link))
        .into();
    let cluster = Cluster::<RealAgent>::start(&plan);
    let leader = settled_leader(&cluster, &plan, &HistoryRecorder::new(), 0).await;
    let follower = plan
        .servers
        .iter()
        .copied()
        .find(|server| Some(*server) != leader);
    // A follower's request for the read index takes a round trip of its own.
    let (server, least) = if plan.seed.is_multiple_of(2) {
        (leader, ROUND_TRIP)
    } else {
        (leader.and(follower), ROUND_TRIP * 2)
    };
    let start = |number| {
        Some(cluster.nodes.spawn(
            READER,
            latencies(server?, Prng::new(plan.seed, "reader", number)),
        ))
    };
    let mut all = Vec::new();
    for reader in (0..READERS).filter_map(start).collect::<Vec<_>>() {
        all.extend(reader.await.expect("users' hosts have no faults"));
    }

    judged("K8-fresh-proof", all.len());
    let violation = match all.iter().min() {
        None => Some(("R12-liveness", "no consistent read succeeded".to_owned())),
        Some(took) => (*took < least).then(|| {
            (
                "K8-fresh-proof",
                format!("a consistent read took {took:?}, its round trips {least:?}"),
            )
        }),
    };
    let violations = violation
        .map(|(id, message)| Violation {
            id,
            message,
            at: now(),
        })
        .into_iter()
        .collect();
    Findings {
        violations,
        counts: [("requests", all.len() as u64)].into(),
    }
}

async fn latencies(server: HostId, mut rng: Prng) -> Vec<Duration> {
    let (mut connection, mut took) = (Connection::new(server), Vec::new());
    for _ in 0..READS {
        KernelWait::after(rng.millis(1..150)).await;
        let sent = now();
        let reply = connection
            .ask(
                Method::GET,
                "/v1/kv/promise?consistent",
                Default::default(),
                Duration::from_secs(5),
            )
            .await;
        took.extend(
            reply
                .is_ok_and(|reply| reply.status == 200)
                .then(|| Duration::from_nanos(now() - sent)),
        );
    }
    took
}
