//! The presets whose faults strike while the cluster forms. Others begin after that.

use super::chaos;
use serde_json::json;
use sim_plan::{FaultKind, FaultProfile, Feature, Plan, ScheduledFault};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use std::ops::Range;
use std::time::Duration;

/// Among at most five servers, any two sets of three overlap.
const EXPECTED: usize = 3;
/// When an agent starts, in milliseconds.
const STARTS: Range<u64> = 1..8_000;
/// The longest outlast the last server's first attempt to join, before which it does not bootstrap.
const PARTITION: Range<u64> = 4_000..22_000;

/// Some servers set `bootstrap_expect`, and the others only join.
pub(super) const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(25),
    pause: 2_000..10_000,
    kinds: &[&[
        FaultKind::ProcessCrash,
        FaultKind::PowerLoss,
        FaultKind::Partition,
    ]],
    features: &[Feature::NodeTokens, Feature::Ipv6],
    runbooks: &[],
    finish: |plan, overrides| {
        let mut rng = Prng::new(plan.seed, "founding", 0);
        let certain = *rng.pick(&plan.servers);
        for host in plan.servers.clone() {
            let expects = host == certain || rng.chance(400_000);
            set_expect(plan, host, if expects { EXPECTED } else { 0 });
        }

        disturb_start(plan, &mut rng);
        (chaos::PROFILE.finish)(plan, overrides);
    },
    ..chaos::PROFILE
};

/// Every plan has `-secure`, and two client agents that may get the same join token.
pub(super) const SECURE: FaultProfile = FaultProfile {
    clients: 2,
    features: &[Feature::Secure, Feature::BootstrapSecret, Feature::Ipv6],
    runbooks: &[FaultKind::CaRotation, FaultKind::Revocation],
    runbook_ppm: 500_000,
    finish: |plan, overrides| {
        plan.features.push(Feature::Secure);
        plan.features.extend(Feature::BASIC);
        plan.features.sort_unstable();
        plan.features.dedup();
        for host in plan.servers.clone() {
            set_expect(plan, host, plan.servers.len());
        }

        disturb_start(plan, &mut Prng::new(plan.seed, "founding", 0));
        (chaos::PROFILE.finish)(plan, overrides);
    },
    ..PROFILE
};

fn set_expect(plan: &mut Plan, host: HostId, servers: usize) {
    let settings = plan.agent_settings.entry(host).or_default();
    settings.insert("bootstrap_expect".to_owned(), json!(servers));
}

/// The agents start in any order, and some servers are partitioned. The first server loses power soon after another
/// agent has started, when only its disk may know of that agent.
fn disturb_start(plan: &mut Plan, rng: &mut Prng) {
    let power_loss = |host| Fault::Crash(FaultTarget::At(host), Crash::Power);
    let first = plan.servers[0];

    let mut faults = Vec::new();
    for host in plan.agents() {
        let start = rng.millis(STARTS);
        if host == first && rng.chance(700_000) {
            continue;
        }

        faults.push((Duration::ZERO, start, power_loss(host)));
        if rng.chance(400_000) {
            faults.push((
                start + rng.millis(1..600),
                rng.millis(1..500),
                power_loss(first),
            ));
        }
    }

    let mut apart = plan.servers.clone();
    apart.retain(|_| rng.chance(300_000));
    apart.truncate(2);
    if !apart.is_empty() {
        let lasts = rng.millis(PARTITION).min(plan.storm);
        faults.push((Duration::ZERO, lasts, Fault::Split(apart)));
    }

    let scheduled = |(at, lasts, fault)| ScheduledFault { at, lasts, fault };
    plan.scheduled_faults
        .extend(faults.into_iter().map(scheduled));
    plan.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
}
