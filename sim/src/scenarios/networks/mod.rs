//! Availability while faults last, on links and disks at the supported limits.
//!
//! Each round picks a core, a quorum of servers that reach each other, and leaves faults outside it active. Every
//! client agent reaches a server of the core, so its requests have to succeed in time. The idea is that of
//! TigerBeetle's liveness mode.

mod check;
mod faults;
mod users;

use crate::harness::script::{insist, note, plan, until};
use crate::harness::workload::HistoryRecorder;
use crate::harness::{Cluster, Findings, RealAgent};
use crate::scenarios::joining::is_one_cluster;
use check::RequestLog;
use hyper::Method;
use muster_checker::rounds::Budget;
use muster_checker::{self as checker, Verdict};
use serde_json::json;
use sim_invariants::history_violation;
use sim_plan::Plan;
use sim_record::judgements::judged;
use sim_record::{HostId, Prng, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const CLIENTS: [HostId; 2] = [HostId(11), HostId(12)];
const USERS: [HostId; 2] = [HostId(101), HostId(102)];
const ROUNDS: u64 = 3;
/// How long a round's faults last. Longer than `rpc_hold_timeout`, so that blocking queries grow old.
const FAULTS_LAST: Duration = Duration::from_secs(25);
const FORMS_WITHIN: Duration = Duration::from_secs(120);

/// Runs the scenario.
pub async fn networks() -> Findings {
    let (plan, fsync) = generate();

    let cluster = Cluster::<RealAgent>::start(&plan);
    let set_disks = || {
        plan.servers.iter().for_each(|host| {
            world::with(|w| w.host(*host).disk_state.hardware.sync_time = fsync / 2..fsync)
        })
    };
    set_disks();
    if !until(FORMS_WITHIN, || is_one_cluster(&cluster, &plan.servers)).await {
        let message = format!("the servers formed no cluster within {FORMS_WITHIN:?}");
        return Findings {
            violations: vec![Violation {
                id: check::AVAILABLE,
                message,
                at: now(),
            }],
            counts: BTreeMap::new(),
        };
    }
    for (agent, user) in CLIENTS.into_iter().zip(USERS) {
        let first = cluster.nodes.spawn(user, async move {
            insist(agent, Method::PUT, users::WATCHED, &json!(0)).await
        });
        if let Err(message) = first.await.expect("users have no faults") {
            return Findings {
                violations: vec![Violation {
                    id: check::AVAILABLE,
                    message,
                    at: now(),
                }],
                counts: BTreeMap::new(),
            };
        }
    }

    let (ledger, recorder) = (Arc::new(RequestLog::new(&plan)), HistoryRecorder::new());
    let programs = users::start(&cluster.nodes, plan.seed, &ledger, &recorder);
    for round in 0..ROUNDS {
        KernelWait::after(Duration::from_secs(3)).await;
        faults::round(
            &cluster,
            &plan,
            &ledger,
            Prng::new(plan.seed, "round", round),
            &set_disks,
        )
        .await;

        judged(check::CATCHES_UP, 1);
        if let Err(message) = check::catch_up(&cluster, &plan, &ledger).await {
            world::with(|w| w.fail(check::CATCHES_UP, message));
            break;
        }
    }
    ledger.close();
    for program in programs {
        program.await.expect("users have no faults");
    }

    let history = recorder.take().history;
    let report = checker::check(&history, None, Budget::default());
    sim_world::timeline::history(&history, &report);
    let illegal = history_violation(&report).filter(|_| report.verdict() == Verdict::Illegal);
    Findings {
        violations: illegal.into_iter().chain(ledger.violations()).collect(),
        counts: ledger.counts(),
    }
}

/// Hosts, links and settings, and how long an `fsync` takes at most.
fn generate() -> (Plan, Duration) {
    let mut plan = plan(&[], &CLIENTS, &USERS);
    let mut rng = Prng::new(plan.seed, "networks", 0);
    plan.servers = (1..=*rng.pick(&[3, 3, 5])).map(HostId).collect();
    let (round_trip, fsync) = *rng.pick(&[(2, 4), (150, 4), (500, 4), (2, 500), (150, 500)]);
    let fsync = Duration::from_millis(fsync);
    plan.generate_links(Duration::from_millis(round_trip), rng.chance(500_000));
    plan.generate_agent_settings();
    let slowest = plan
        .links
        .values()
        .map(|link| link.bandwidth)
        .min()
        .unwrap_or_default();
    note(format!(
        "round trips up to {round_trip} ms, bandwidth down to {slowest} B/s, fsync up to {fsync:?}"
    ));
    (plan, fsync)
}
