//! What a seed decides about a run of the catalog: who registers what where, when endpoints and services misbehave, and
//! who looks on.

use super::plan::SERVICES;
use crate::plan::catalog::{Manner, Probe, Staleness, Subject, Which};
use crate::plan::fault_kind::Kind;
use crate::plan::overrides::Slant;
use crate::plan::{Job, Op, Plan, Step, Stints, Storm, Strike};
use crate::record::Who;
use crate::record::fault::Fault;
use crate::record::prng::Draws;
use std::sync::Arc;
use std::time::Duration;

/// What its plans are like. Work goes on for long: promises about time are only held once everybody has had time to
/// find the others again.
pub const STORM: Storm = Storm {
    lasts: Duration::from_secs(45),
    afterwards: Duration::from_secs(65),
    clients: 2,
    pause: 2_000..14_000,
    kinds: &[Kind::COMMON, Kind::SELDOM],
    jobs: &["instance", "meddler", "watcher", "resolver"],
    prefix: "",
    finish: draw_programs,
};
/// In the runs that are about it, all servers are gone for so long.
const OUTAGE: Duration = Duration::from_secs(600);
/// One run in so many is about an outage.
const OUTAGES: u64 = 16;

fn draw_programs(plan: &mut Plan, slant: &Slant) {
    let mut draws = Draws::new(plan.seed, "catalog", 0);
    if draws.below(OUTAGES) == 0 && slant.kinds.is_empty() && !slant.without.contains(&Kind::PowerLoss) {
        let at = Duration::from_secs(12);
        plan.strikes = vec![Strike { at, lasts: OUTAGE, fault: Fault::Blackout(plan.servers.clone()) }];
        plan.storm = at + OUTAGE;
        let dropped = plan.clients.split_off(plan.clients.len().min(3));
        plan.drifts.retain(|(who, _)| !dropped.contains(who));
    }
    let (agents, until) = (plan.agents(), plan.storm + STORM.afterwards);
    agents.iter().for_each(|agent| draw_instances(plan, *agent, until));
    plan.draw_program(Job::Meddler, &Stints { think: 3_000..14_000, until: until - Duration::from_secs(5) }, |draws| {
        let node = draws.below(2) as u8;
        draws.weighted([(1, Op::ExternalGone(node)), (2, Op::ExternalPassing(node)), (2, Op::ExternalCritical(node))])
    });
    for _ in 0..draws.within(6..12) {
        let wait = if draws.chance(200_000) { Duration::ZERO } else { draws.millis(2_000..10_000) };
        let staleness = draws.weighted([(3, Staleness::Fresh), (1, Staleness::Stale), (1, Staleness::Cached)]);
        plan.add_program(Job::Watcher(draw_subject(&mut draws), *draws.pick(&agents), staleness, wait), Vec::new());
    }
    for _ in 0..draws.within(2..5) {
        plan.add_program(Job::Resolver(*draws.pick(&agents)), Vec::new());
    }
}

fn draw_instances(plan: &mut Plan, agent: Who, until: Duration) {
    let of_agent = Draws::new(plan.seed, "instances", agent.0.into());
    for n in 0..of_agent.clone().within(if plan.servers.contains(&agent) { 0..2 } else { 1..4 }) {
        let draws = &mut of_agent.of(n);
        let service = *draws.pick(&SERVICES);
        let job = Job::Instance(format!("{service}-{n}").into(), service.into(), agent, draw_probe(draws));
        let ops = [draw_orders(draws, until), draw_failures(draws, until, if plan.storm > STORM.lasts { 6 } else { 1 })].concat();
        let mut steps: Vec<Step> = ops.into_iter().map(|(at, op)| Step { at, agent, op }).collect();
        if draws.chance(250_000) {
            let at = draws.millis(4_000..until.as_millis() as u64 - 5_000);
            steps.push(Step { at, agent: *draws.pick(&plan.agents()), op: Op::RemoveFromCatalog });
        }
        steps.sort_by_key(|step| step.at);
        plan.add_program(job, steps);
    }
}

/// Good and bad times take turns.
fn draw_failures(draws: &mut Draws, until: Duration, pace: u32) -> Vec<(Duration, Op)> {
    let (mut all, mut at) = (Vec::new(), draws.millis(6_000..20_000));
    while at < until {
        let lasts = draws.millis(3_000..12_000);
        all.push((at, Op::Fail(*draws.pick(&[Manner::Broken, Manner::Broken, Manner::Mute, Manner::Busy]), lasts)));
        at += lasts + pace * draws.millis(5_000..25_000);
    }
    all
}

fn draw_orders(draws: &mut Draws, until: Duration) -> Vec<(Duration, Op)> {
    let (mut tag, mut at) = (1, draws.millis(500..5_000));
    let mut all = vec![(at, Op::Register(tag))];
    loop {
        at += draws.millis(8_000..40_000);
        let back = at + draws.millis(2_000..8_000);
        if back + Duration::from_secs(2) >= until {
            return all;
        }
        match draws.below(4) {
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

fn draw_probe(draws: &mut Draws) -> Probe {
    if draws.chance(400_000) {
        return Probe::Ttl(Duration::from_millis(draws.within(1_500..6_000)));
    }
    Probe::Http { interval: Duration::from_millis(draws.within(1_000..3_000)), timeout: Duration::from_millis(draws.within(200..1_000)) }
}

fn draw_subject(draws: &mut Draws) -> Subject {
    let service: Arc<str> = (*draws.pick(&SERVICES)).into();
    let tag: Arc<str> = (*draws.pick(&["v1", "v2"])).into();
    match draws.below(10) {
        0..=2 => Subject::Health { service, which: Which::Passing },
        3 => Subject::Health { service, which: Which::All },
        4 => Subject::Health { service, which: Which::Tagged(tag) },
        5 => Subject::Health { service, which: Which::Filtered(tag) },
        6 => Subject::Instances { service, which: Which::All },
        7 => Subject::Instances { service, which: if draws.chance(500_000) { Which::Tagged(tag) } else { Which::Filtered(tag) } },
        8 => Subject::Services,
        _ => Subject::Nodes,
    }
}
