//! The first cluster, as docker-consul and others start it: some servers expect a number, the others only join, in any
//! order.

use super::is_one_cluster;
use crate::harness::cluster::Cluster;
use crate::harness::findings::Findings;
use crate::harness::real_agent::WholeAgent;
use crate::harness::script::{configure, cut, mend, plan, until};
use crate::invariants::judge;
use crate::record::fault::Crash;
use crate::record::prng::Draws;
use crate::record::{Violation, Who};
use crate::world::runtime::KernelWait;
use crate::world::{self, now};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// How many servers are expected. Of at most five no two sets of three are apart.
const EXPECTED: u64 = 3;
/// The last server starts within this time.
const STARTS: Duration = Duration::from_secs(8);
/// How long some servers do not reach the others, from the first start.
const CUT: Duration = Duration::from_secs(12);
/// How long after that the cluster may take: a join is tried every second, a dead way is noticed and forgiven, a new
/// server proves itself for 10 s.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts three to five servers, of which at least one expects three, while one or two of them are cut off from the
/// rest.
pub async fn founding() -> Findings {
    let seed = world::with(|w| w.seed);
    let mut draws = Draws::new(seed, "founding", 0);
    let count = draws.within(EXPECTED..6) as u8;
    let servers: Vec<Who> = (1..=count).map(Who).collect();
    let first = draws.below(u64::from(count)) as usize;
    let expecting: Vec<bool> = (0..servers.len()).map(|n| n == first || draws.chance(400_000)).collect();
    for (who, expects) in servers.iter().zip(&expecting) {
        configure(*who, "bootstrap_expect", json!(if *expects { EXPECTED } else { 0 }));
    }
    let cluster = Cluster::<WholeAgent>::start(&plan(&servers, &[], &[]));
    // Nothing has run yet: each machine starts its agent when its time comes.
    servers.iter().for_each(|who| cluster.nodes.crash(*who, Crash::Process));
    let apart: Vec<Who> = servers.iter().copied().filter(|_| draws.chance(350_000)).take(2).collect();
    let rest: Vec<Who> = servers.iter().copied().filter(|other| !apart.contains(other)).collect();
    apart.iter().for_each(|one| cut(*one, &rest));
    let mut starts: Vec<(Duration, Who)> = servers.iter().map(|who| (draws.duration(&(Duration::ZERO..STARTS)), *who)).collect();
    starts.sort();
    let began = now();
    let passed = || Duration::from_nanos(now() - began);
    for (at, who) in starts {
        KernelWait::after(at.saturating_sub(passed())).await;
        cluster.nodes.restart(who);
    }
    KernelWait::after(CUT.saturating_sub(passed())).await;
    apart.iter().for_each(|one| mend(*one, &rest));
    let formed = until(TIMEOUT, || is_one_cluster(&cluster, &servers)).await;
    let record = world::with(|w| w.seen.take());
    let mut violations = judge(&record, &Default::default()).violations;
    if !formed {
        let says = format!("{count} servers, of which {} expect {EXPECTED}, are not one cluster", expecting.iter().filter(|e| **e).count());
        violations.push(Violation { id: "J1-one-cluster", says, at: now() });
    }
    let only_join = expecting.iter().filter(|expects| !**expects).count() as u64;
    Findings { violations, counts: BTreeMap::from([("servers", count.into()), ("only-join", only_join), ("apart", apart.len() as u64)]) }
}
