//! Generates the workload of `changes`.

use sim_plan::{FaultKind, FaultProfile, Feature, Job, Op, Pacing, Plan, Workload};
use sim_record::Prng;
use std::sync::Arc;
use std::time::Duration;

/// The prefix of all keys.
pub const PREFIX: &str = Workload::Changes.prefix();
/// The prefix of keys with a TTL. No client sees them expire, so their histories are incomplete.
pub const BRIEF: &str = "s/brief/";

/// The prefix of rarely written keys, whose subscribers mostly get keep-alives.
pub const RARE: &str = "s/rare/";

/// How long subscribers listen after the last write: enough for delivery, and for all TTLs to expire.
const LISTENING: Duration = Duration::from_secs(20);

/// The parameters of generated `changes` plans.
pub const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(45),
    afterwards: Duration::from_secs(8),
    clients: 0,
    pause: 1_000..8_000,
    kinds: &[FaultKind::COMMON, FaultKind::SELDOM, FaultKind::AIMED],
    features: Feature::OF_AGENTS,
    runbooks: FaultKind::MAINTENANCE_AND_RECOVERY,
    runbook_ppm: 100_000,
    jobs: &["writer", "follower", "waiter", "keeper"],
    finish: |plan, _| generate(plan, true),
};

/// When the workload ends.
pub fn until(plan: &Plan) -> Duration {
    plan.workload_end()
}

/// When the run ends.
pub fn end(plan: &Plan) -> Duration {
    until(plan) + LISTENING
}

/// Adds the workload's clients to `plan`. If it `may_restore`, two thirds of the plans restore a snapshot.
pub(in crate::scenarios) fn generate(plan: &mut Plan, may_restore: bool) {
    let (mut rng, until) = (Prng::new(plan.seed, "changes", 0), until(plan));
    let keys = rng.within(3..8);
    for _ in 0..rng.within(3..6) {
        plan.generate_program(
            Job::Writer,
            &Pacing {
                think: 10..500,
                until,
            },
            |rng| generate_change(rng, keys),
        );
    }
    for _ in 0..rng.within(4..7) {
        plan.add_program(
            Job::Follower((*rng.pick(&[PREFIX, PREFIX, RARE, "s/1", ""])).into()),
            Vec::new(),
        );
    }
    for _ in 0..3 {
        plan.add_program(Job::Waiter(*rng.pick(&plan.agents())), Vec::new());
    }
    for number in 0..rng.within(1..4) {
        let (damaged, whole, until) = if number == 0 {
            (
                2,
                *rng.pick(&[0, 5, 5]) * u64::from(may_restore),
                plan.storm,
            )
        } else {
            (0, 0, until)
        };
        plan.generate_program(
            Job::Keeper,
            &Pacing {
                think: 300..5_000,
                until,
            },
            |rng| {
                rng.weighted([
                    (12, Op::Save),
                    (4, Op::SaveStale),
                    (whole, Op::Restore),
                    (damaged, Op::RestoreDamaged),
                ])
            },
        );
    }
}

fn generate_change(rng: &mut Prng, keys: u64) -> Op {
    let first = rng.below(keys);
    let some: Vec<Arc<str>> = (0..rng.within(2..keys.min(4) + 1))
        .map(|n| format!("{PREFIX}{}", (first + n) % keys).into())
        .collect();
    let (key, brief) = (
        || some[0].clone(),
        Op::PutBrief(rng.below(4) as u8, Duration::from_secs(rng.within(1..8))),
    );
    let single = [
        (22, Op::Put(key())),
        (12, Op::Cas(key())),
        (14, Op::Get(key())),
        (5, Op::Delete(key())),
        (4, Op::DeleteCas(key())),
    ];
    let others = [
        (20, Op::WriteTogether(some.clone())),
        (8, Op::ReadTogether(some)),
        (1, Op::Clear),
        (8, brief),
        (1, Op::PutRare),
    ];
    rng.weighted(single.into_iter().chain(others))
}
