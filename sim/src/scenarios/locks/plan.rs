//! What a seed decides about a run of locks.

use super::tuple::PREFIX;
use crate::plan::fault_kind::Kind;
use crate::plan::overrides::Slant;
use crate::plan::{Job, Op, Plan, SessionEnd, Stints, Storm};
use crate::record::prng::Draws;
use std::time::Duration;

/// What its plans are like.
pub const STORM: Storm = Storm {
    lasts: Duration::from_secs(45),
    afterwards: Duration::from_secs(20),
    clients: 1,
    pause: 1_000..9_000,
    kinds: &[Kind::COMMON, Kind::SELDOM],
    jobs: &["contender", "tuple", "beacon"],
    prefix: PREFIX,
    finish: draw_programs,
};

/// When work ends.
pub fn until(plan: &Plan) -> Duration {
    plan.storm + STORM.afterwards
}

fn draw_programs(plan: &mut Plan, _: &Slant) {
    let (mut draws, until) = (Draws::new(plan.seed, "locks", 0), until(plan));
    let locks = draws.within(1..3);
    for _ in 0..draws.within(3..7) {
        plan.draw_program(Job::Contender, &Stints { think: 400..2_500, until }, |draws| {
            let (ttl, delay) = (Duration::from_secs(draws.within(2..8)), Duration::from_millis(*draws.pick(&[0, 500, 3_000])));
            Op::Lock(draws.below(locks) as u8, ttl, delay, draws.weighted([(2, SessionEnd::Release), (1, SessionEnd::Delete)]))
        });
    }
    for _ in 0..draws.within(2..5) {
        plan.draw_program(Job::Tuple, &Stints { think: 20..600, until }, |draws| {
            let key = || PREFIX.into();
            draws.weighted([
                (5, Op::Put(key())),
                (5, Op::Cas(key())),
                (1, Op::Delete(key())),
                (1, Op::DeleteCas(key())),
                (8, Op::Get(key())),
            ])
        });
    }
    for _ in 0..draws.within(1..4) {
        plan.draw_program(Job::Beacon(Duration::from_secs(draws.within(1..7))), &Stints { think: 400..2_000, until }, |_| Op::KeepAlive);
    }
}
