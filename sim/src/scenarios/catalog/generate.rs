//! Generates the workload of `catalog`: registrations, failures of endpoints and services, and watchers.

use super::plan::SERVICES;
use serde_json::json;
use sim_plan::catalog::{EndpointBehavior, InstanceFilter, Probe, Staleness, Subject};
use sim_plan::{
    FaultKind, FaultProfile, Feature, Job, Op, Pacing, Plan, ScenarioOverrides, ScheduledFault,
    Step,
};
use sim_record::{Fault, FaultTarget, HostId, Prng};
use std::sync::Arc;
use std::time::Duration;

/// The workload continues long after the faults, because time limits apply only once all agents have rejoined.
pub const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(45),
    afterwards: Duration::from_secs(65),
    clients: 2,
    pause: 2_000..14_000,
    kinds: &[FaultKind::COMMON, FaultKind::SELDOM, FaultKind::AIMED],
    features: Feature::OF_AGENTS,
    runbooks: FaultKind::MAINTENANCE_AND_RECOVERY,
    runbook_ppm: 100_000,
    jobs: &["instance", "meddler", "watcher", "resolver"],
    finish: |plan, overrides| {
        generate_outage(plan, overrides);
        generate(plan);
        aim_at_ttls(plan, overrides);
    },
};
/// How long all servers are down in runs with an outage.
const OUTAGE: Duration = Duration::from_secs(600);
/// When every instance has asked to be registered.
const REGISTERED_BY: Duration = Duration::from_secs(5);
/// One run in this many has an outage.
const OUTAGES: u64 = 16;

fn generate_outage(plan: &mut Plan, overrides: &ScenarioOverrides) {
    if Prng::new(plan.seed, "outage", 0).below(OUTAGES) == 0
        && !plan.is_dense(&PROFILE)
        && overrides.kinds.is_empty()
        && !overrides.without.contains(&FaultKind::PowerLoss)
    {
        let at = Duration::from_secs(12);
        plan.scheduled_faults = vec![ScheduledFault {
            at,
            lasts: OUTAGE,
            fault: Fault::Blackout(plan.servers.clone()),
        }];
        plan.storm = at + OUTAGE;
        let dropped = plan.clients.split_off(plan.clients.len().min(3));
        plan.drifts.retain(|(host, _)| !dropped.contains(host));
    }
}

/// Adds the workload's clients to `plan`.
pub(in crate::scenarios) fn generate(plan: &mut Plan) {
    let mut rng = Prng::new(plan.seed, "catalog", 0);
    let (agents, until) = (plan.agents(), plan.workload_end());
    agents
        .iter()
        .for_each(|agent| generate_instances(plan, *agent, until));
    plan.generate_program(
        Job::Meddler,
        &Pacing {
            think: 3_000..14_000,
            until: until - Duration::from_secs(5),
        },
        |rng| {
            let node = rng.below(2) as u8;
            rng.weighted([
                (1, Op::ExternalGone(node)),
                (2, Op::ExternalPassing(node)),
                (2, Op::ExternalCritical(node)),
            ])
        },
    );
    for _ in 0..rng.within(6..12) {
        let wait = if rng.chance(200_000) {
            Duration::ZERO
        } else {
            rng.millis(2_000..10_000)
        };
        let staleness = rng.weighted([
            (3, Staleness::Fresh),
            (1, Staleness::Stale),
            (1, Staleness::Cached),
        ]);
        plan.add_program(
            Job::Watcher(
                generate_subject(&mut rng),
                *rng.pick(&agents),
                staleness,
                wait,
            ),
            Vec::new(),
        );
    }
    if Prng::new(plan.seed, "max-stale", 0).chance(300_000) {
        let dns = json!({"max_stale": "1s"});
        plan.settings.insert("dns_config".to_owned(), dns);
    }
    for _ in 0..rng.within(2..5) {
        plan.add_program(Job::Resolver(*rng.pick(&agents)), Vec::new());
    }
}

/// Pauses agents until just before or just after a TTL of theirs runs out, or well beyond it.
fn aim_at_ttls(plan: &mut Plan, overrides: &ScenarioOverrides) {
    if !overrides.are_faults_free() {
        return;
    }

    let mut rng = Prng::new(plan.seed, "deadlines", 0);
    for program in &plan.programs {
        let Job::Instance(_, _, agent, Probe::Ttl(ttl)) = program.job else {
            continue;
        };

        let lasts = ttl.mul_f64(*rng.pick(&[0.7, 1.0, 1.3])) + rng.millis(0..3_000);
        let latest = plan.storm.min(PROFILE.lasts).saturating_sub(lasts);
        if latest > REGISTERED_BY && rng.chance(500_000) {
            let at = rng.duration(&(REGISTERED_BY..latest));
            let fault = Fault::Freeze(FaultTarget::At(agent));
            plan.scheduled_faults
                .push(ScheduledFault { at, lasts, fault });
        }
    }
    plan.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
}

fn generate_instances(plan: &mut Plan, agent: HostId, until: Duration) {
    let of_agent = Prng::new(plan.seed, "instances", agent.0.into());
    for n in 0..of_agent.clone().within(if plan.servers.contains(&agent) {
        0..2
    } else {
        1..4
    }) {
        let rng = &mut of_agent.of(n);
        let service = *rng.pick(&SERVICES);
        let job = Job::Instance(
            format!("{service}-{n}").into(),
            service.into(),
            agent,
            generate_probe(rng),
        );
        let ops = [
            generate_orders(rng, until),
            generate_failures(rng, until, if plan.storm > PROFILE.lasts { 6 } else { 1 }),
        ]
        .concat();
        let mut steps: Vec<Step> = ops
            .into_iter()
            .map(|(at, op)| Step { at, agent, op })
            .collect();
        if rng.chance(250_000) {
            let at = rng.millis(4_000..until.as_millis() as u64 - 5_000);
            steps.push(Step {
                at,
                agent: *rng.pick(&plan.agents()),
                op: Op::RemoveFromCatalog,
            });
        }
        steps.sort_by_key(|step| step.at);
        plan.add_program(job, steps);
    }
}

/// Alternating healthy and unhealthy periods.
fn generate_failures(rng: &mut Prng, until: Duration, pace: u32) -> Vec<(Duration, Op)> {
    let (mut all, mut at) = (Vec::new(), rng.millis(6_000..20_000));
    while at < until {
        let lasts = rng.millis(3_000..12_000);
        all.push((
            at,
            Op::Fail(
                *rng.pick(&[
                    EndpointBehavior::Broken,
                    EndpointBehavior::Broken,
                    EndpointBehavior::Mute,
                    EndpointBehavior::Busy,
                ]),
                lasts,
            ),
        ));
        at += lasts + pace * rng.millis(5_000..25_000);
    }
    all
}

fn generate_orders(rng: &mut Prng, until: Duration) -> Vec<(Duration, Op)> {
    let (mut tag, mut at) = (1, rng.millis(500..REGISTERED_BY.as_millis() as u64));
    let mut all = vec![(at, Op::Register(tag))];
    loop {
        at += rng.millis(8_000..40_000);
        let back = at + rng.millis(2_000..8_000);
        if back + Duration::from_secs(2) >= until {
            return all;
        }
        match rng.below(4) {
            0 => all.extend([(at, Op::MaintenanceOn), (back, Op::MaintenanceOff)]),
            1 => all.extend([(at, Op::Deregister), (back, Op::Register(tag))]),
            _ => {
                tag = 3 - tag;
                all.push((at, Op::Register(tag)));
            }
        }
        at = back;
    }
}

fn generate_probe(rng: &mut Prng) -> Probe {
    if rng.chance(400_000) {
        return Probe::Ttl(Duration::from_millis(rng.within(1_500..6_000)));
    }

    let (interval, timeout) = (rng.millis(1_000..3_000), rng.millis(200..1_000));
    if rng.chance(600_000) {
        return Probe::Http { interval, timeout };
    }

    // A short interval leaves time for several runs within one failure of the endpoint.
    let failures = rng.within(1..4);
    Probe::TunedHttp {
        interval: interval.min(Duration::from_millis(1_200)),
        timeout: timeout.min(Duration::from_millis(700)),
        successes: rng.within(1..4) as u32,
        warnings: rng.within(1..failures + 1) as u32,
        failures: failures as u32,
    }
}

fn generate_subject(rng: &mut Prng) -> Subject {
    let service: Arc<str> = (*rng.pick(&SERVICES)).into();
    let tag: Arc<str> = (*rng.pick(&["v1", "v2"])).into();
    match rng.below(10) {
        0..=2 => Subject::Health {
            service,
            which: InstanceFilter::Passing,
        },
        3 => Subject::Health {
            service,
            which: InstanceFilter::All,
        },
        4 => Subject::Health {
            service,
            which: InstanceFilter::Tagged(tag),
        },
        5 => Subject::Health {
            service,
            which: InstanceFilter::Filtered(tag),
        },
        6 => Subject::Instances {
            service,
            which: InstanceFilter::All,
        },
        7 => Subject::Instances {
            service,
            which: if rng.chance(500_000) {
                InstanceFilter::Tagged(tag)
            } else {
                InstanceFilter::Filtered(tag)
            },
        },
        8 => Subject::Services,
        _ => Subject::Nodes,
    }
}
