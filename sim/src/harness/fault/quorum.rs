//! The fault `heal-quorum`, after TigerBeetle's liveness mode.
//!
//! A cluster that recovers only when every fault has ended would pass the recovery phase. Here one quorum is healed
//! while the faults of the other servers last, and it must serve writes.

use crate::harness::workload::Connection;
use hyper::Method;
use sim_plan::{Feature, Plan};
use sim_record::observation::QuorumTrial;
use sim_record::{Fault, HostId, PlanSyntax, Prng};
use sim_world::runtime::{JoinHandle, KernelWait};
use sim_world::{self as world, Topic, now};
use std::time::Duration;

/// For a healed server to start.
const START: Duration = Duration::from_millis(1_500);
/// How long a quorum may take to serve a write, as after the last fault.
const SERVED_WITHIN: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A majority of `servers` that has the fewest faults, so that the most remain. `choice` breaks ties.
pub(super) fn choose(servers: &[HostId], present: &[&Fault], choice: u32) -> Vec<HostId> {
    let mut quorum = servers.to_vec();
    quorum.sort_by_cached_key(|server| {
        let its = present
            .iter()
            .filter(|fault| fault.harms() && fault.hosts(None).contains(server));
        let lot = Prng::new(choice.into(), "quorum", server.0.into()).bits();
        (its.count(), lot)
    });

    quorum.truncate(servers.len() / 2 + 1);
    quorum.sort();
    quorum
}

/// Whether a fault, whose target is resolved, hurts a server of `quorum` or a link within it.
pub(super) fn is_impaired_by(quorum: &[HostId], fault: &Fault) -> bool {
    let hosts = fault.hosts(None);
    let inside = quorum.iter().filter(|it| hosts.contains(it)).count();

    match fault {
        _ if !fault.harms() => false,
        Fault::Unlink(..) | Fault::ClogLink(..) => inside == 2,
        Fault::Split(_) | Fault::Minority(..) => 0 < inside && inside < quorum.len(),
        _ => hosts.is_empty() || inside > 0,
    }
}

/// Writes through each server of a quorum that is healed for `lasts`, and records the outcome for R19.
pub(super) fn try_writes(plan: &Plan, quorum: Vec<HostId>, lasts: Duration) {
    world::with(|w| w.note(Topic::Fault, format!("{} are healed", quorum.words())));
    if lasts < START + SERVED_WITHIN {
        return;
    }

    // A migration starts only in a cluster without keys.
    let method = if plan.has(Feature::Migration) {
        Method::DELETE
    } else {
        Method::PUT
    };

    drop(JoinHandle::spawn(async move {
        KernelWait::after(START).await;
        let time = now()..now() + SERVED_WITHIN.as_nanos() as u64;

        let writes = quorum
            .iter()
            .map(|server| write(*server, &method, time.end));
        let served = futures_util::future::join_all(writes).await;
        let unserved = quorum
            .iter()
            .zip(served)
            .filter(|(_, is_served)| !is_served);

        let trial = QuorumTrial {
            unserved: unserved.map(|(server, _)| *server).collect(),
            quorum,
            time,
        };
        world::with(|w| w.seen.with(|record| record.quorum_trials.push(trial)));
    }));
}

async fn write(server: HostId, method: &Method, deadline: u64) -> bool {
    while now() < deadline {
        let left = Duration::from_nanos(deadline - now());
        let mut connection = Connection::for_probes(server);
        let request = connection.ask(
            method.clone(),
            "/v1/kv/trial/quorum",
            "1".into(),
            REQUEST_TIMEOUT.min(left),
        );

        if request.await.is_ok_and(|reply| reply.status == 200) {
            return true;
        }
        KernelWait::after(RETRY_DELAY).await;
    }
    false
}
