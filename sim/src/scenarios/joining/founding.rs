//! Bootstrap, as docker-consul and others do it: some servers set `bootstrap_expect`, the others only join, in any
//! order.

use super::is_one_cluster;
use crate::harness::script::{configure, cut, heal, plan, until};
use crate::harness::{Cluster, Findings, RealAgent};
use serde_json::json;
use sim_invariants::check;
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::time::Duration;

/// The value of `bootstrap_expect`. Among at most five servers, any two sets of three overlap.
const EXPECTED: u64 = 3;
/// The last server starts within this time.
const STARTS: Duration = Duration::from_secs(8);
/// How long some servers do not reach the others, from the first start. It outlasts the last server's first join
/// attempt, which takes up to 10 s, because no server bootstraps before that has ended.
const CUT: Duration = Duration::from_secs(22);
/// Time to form after the partition: joins are retried every second, a dead link must be noticed and retried, and a new
/// server stabilizes for 10 s.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts three to five servers, of which at least one expects three, while one or two of them are partitioned from the
/// rest.
pub async fn founding() -> Findings {
    let seed = world::with(|w| w.seed);
    let mut rng = Prng::new(seed, "founding", 0);
    let count = rng.within(EXPECTED..6) as u16;
    let servers: Vec<HostId> = (1..=count).map(HostId).collect();
    let first = rng.below(u64::from(count)) as usize;
    let expecting: Vec<bool> = (0..servers.len())
        .map(|n| n == first || rng.chance(400_000))
        .collect();
    for (host, expects) in servers.iter().zip(&expecting) {
        configure(
            *host,
            "bootstrap_expect",
            json!(if *expects { EXPECTED } else { 0 }),
        );
    }
    let cluster = Cluster::<RealAgent>::start(&plan(&servers, &[], &[]));
    // Nothing has run yet: each host starts its agent at its own time.
    servers
        .iter()
        .for_each(|host| cluster.nodes.crash(*host, Crash::Process));
    let apart: Vec<HostId> = servers
        .iter()
        .copied()
        .filter(|_| rng.chance(350_000))
        .take(2)
        .collect();
    let rest: Vec<HostId> = servers
        .iter()
        .copied()
        .filter(|other| !apart.contains(other))
        .collect();
    apart.iter().for_each(|one| cut(*one, &rest));
    let mut starts: Vec<(Duration, HostId)> = servers
        .iter()
        .map(|host| (rng.duration(&(Duration::ZERO..STARTS)), *host))
        .collect();
    starts.sort();
    let began = now();
    let passed = || Duration::from_nanos(now() - began);
    for (at, host) in starts {
        KernelWait::after(at.saturating_sub(passed())).await;
        cluster.nodes.restart(host);
    }
    KernelWait::after(CUT.saturating_sub(passed())).await;
    apart.iter().for_each(|one| heal(*one, &rest));
    let formed = until(TIMEOUT, || is_one_cluster(&cluster, &servers)).await;
    let record = world::with(|w| w.seen.take());
    let mut violations = check(&record, &Default::default()).violations;

    judged("J1-one-cluster", 1);
    if !formed {
        let message = format!(
            "{count} servers, of which {} expect {EXPECTED}, are not one cluster",
            expecting.iter().filter(|e| **e).count()
        );
        violations.push(Violation {
            id: "J1-one-cluster",
            message,
            at: now(),
        });
    }
    let only_join = expecting.iter().filter(|expects| !**expects).count() as u64;
    Findings {
        violations,
        counts: BTreeMap::from([
            ("servers", count.into()),
            ("only-join", only_join),
            ("apart", apart.len() as u64),
        ]),
    }
}
