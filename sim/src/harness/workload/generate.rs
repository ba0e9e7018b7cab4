//! Generates the KV workload from a seed.

use sim_plan::{Job, Op, Pacing, Plan, Workload};
use sim_record::Prng;
use std::sync::Arc;
use std::time::Duration;

/// The common prefix of all keys, so that one prefix read returns them all.
pub const PREFIX: &str = Workload::Keys.prefix();
/// With more clients on one key the linearizability search may not finish.
const MAX_USERS: u64 = 10;

/// Generates users that work until `until`. One run in four omits some kinds of operations, so that the others collide
/// more often. In one of eight, all users idle and then start in a burst.
pub fn generate_users(plan: &mut Plan, until: Duration) {
    let mut rng = Prng::new(plan.seed, "work", 0);
    let pacing = Pacing {
        think: 15..*rng.pick(&[100, 200, 400]),
        until,
    };
    let kept = if rng.chance(250_000) {
        rng.bits() | 0b11
    } else {
        u64::MAX
    };
    let (keys, timeout) = (rng.within(1..7), rng.millis(2_000..12_000));
    for _ in 0..rng.within(3..MAX_USERS + 1) {
        plan.generate_program(Job::User(timeout), &pacing, |rng| {
            generate_op(rng, keys, kept)
        });
    }
    if rng.chance(125_000) {
        let (idle, burst) = (
            until / 8..until * 3 / 4,
            until * 3 / 4 + Duration::from_secs(2),
        );
        for program in &mut plan.programs {
            program.steps.retain(|step| !idle.contains(&step.at));
            program
                .steps
                .iter_mut()
                .filter(|step| (idle.end..burst).contains(&step.at))
                .for_each(|step| step.at = idle.end);
        }
    }
}

/// Generates five users that together send 100 requests per second, and never block.
pub fn generate_steady_users(plan: &mut Plan, until: Duration) {
    for _ in 0..5 {
        plan.generate_program(
            Job::User(Duration::from_secs(5)),
            &Pacing {
                think: 25..76,
                until,
            },
            |rng| generate_op(rng, 6, 0x1ff),
        );
    }
}

/// One of the operations whose bit is set in `kept`.
fn generate_op(rng: &mut Prng, keys: u64, kept: u64) -> Op {
    let key: Arc<str> = format!("{PREFIX}{}", rng.below(keys)).into();
    let mix = [
        (24, Op::Put(key.clone())),
        (22, Op::Get(key.clone())),
        (14, Op::Cas(key.clone())),
        (10, Op::GetConsistent(key.clone())),
        (12, Op::GetStale(key.clone())),
        (4, Op::Delete(key.clone())),
        (4, Op::DeleteCas(key.clone())),
        (4, Op::List),
        (2, Op::Keys),
        (4, Op::Watch(key, rng.millis(200..3_000))),
    ];
    rng.weighted(
        (0..)
            .zip(mix)
            .filter(|(bit, _)| kept >> bit & 1 == 1)
            .map(|(_, choice)| choice),
    )
}
