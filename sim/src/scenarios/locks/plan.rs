//! Generates the workload of `locks`.

use super::tuple::PREFIX;
use sim_plan::{FaultKind, FaultProfile, Feature, Job, Op, Pacing, Plan, SessionEnd};
use sim_record::Prng;
use std::time::Duration;

/// The parameters of generated `locks` plans.
pub const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(45),
    afterwards: Duration::from_secs(20),
    clients: 1,
    pause: 1_000..9_000,
    kinds: &[FaultKind::COMMON, FaultKind::SELDOM, FaultKind::AIMED],
    features: Feature::OF_AGENTS,
    runbooks: FaultKind::MAINTENANCE_AND_RECOVERY,
    runbook_ppm: 100_000,
    jobs: &["contender", "tuple", "beacon"],
    finish: |plan, _| generate(plan),
};

/// Adds the workload's clients to `plan`.
pub(in crate::scenarios) fn generate(plan: &mut Plan) {
    let (mut rng, until) = (Prng::new(plan.seed, "locks", 0), plan.workload_end());
    let locks = rng.within(1..3);
    for _ in 0..rng.within(3..7) {
        plan.generate_program(
            Job::Contender,
            &Pacing {
                think: 400..2_500,
                until,
            },
            |rng| {
                let (ttl, delay) = (
                    Duration::from_secs(rng.within(2..8)),
                    Duration::from_millis(*rng.pick(&[0, 500, 3_000])),
                );
                Op::Lock(
                    rng.below(locks) as u8,
                    ttl,
                    delay,
                    rng.weighted([(2, SessionEnd::Release), (1, SessionEnd::Delete)]),
                )
            },
        );
    }
    for _ in 0..rng.within(2..5) {
        plan.generate_program(
            Job::Tuple,
            &Pacing {
                think: 20..600,
                until,
            },
            |rng| {
                let key = || PREFIX.into();
                rng.weighted([
                    (5, Op::Put(key())),
                    (5, Op::Cas(key())),
                    (1, Op::Delete(key())),
                    (1, Op::DeleteCas(key())),
                    (8, Op::Get(key())),
                ])
            },
        );
    }
    for _ in 0..rng.within(1..4) {
        plan.generate_program(
            Job::Beacon(Duration::from_secs(rng.within(1..7))),
            &Pacing {
                think: 400..2_000,
                until,
            },
            |_| Op::KeepAlive,
        );
    }
}
