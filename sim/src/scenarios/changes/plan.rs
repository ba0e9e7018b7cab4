//! What a seed decides about a run of changes.

use crate::plan::fault_kind::Kind;
use crate::plan::overrides::Slant;
use crate::plan::{Job, Op, Plan, Stints, Storm};
use crate::record::prng::Draws;
use std::sync::Arc;
use std::time::Duration;

/// Under what all keys of a run begin.
pub const PREFIX: &str = "s/";
/// Under what the keys begin that have a TTL: nobody but time deletes them, so no client's account of them is complete.
pub const BRIEF: &str = "s/brief/";

/// Under what the keys begin that are seldom written: who follows them is told mostly that somebody is there.
pub const RARE: &str = "s/rare/";

/// How long followers listen after the last write: all has reached them by then, and keys with a TTL are gone.
const LISTENING: Duration = Duration::from_secs(20);

/// What its plans are like.
pub const STORM: Storm = Storm {
    lasts: Duration::from_secs(45),
    afterwards: Duration::from_secs(8),
    clients: 0,
    pause: 1_000..8_000,
    kinds: &[Kind::COMMON, Kind::SELDOM],
    jobs: &["writer", "follower", "waiter", "keeper"],
    prefix: PREFIX,
    finish: draw_programs,
};

/// When work ends.
pub fn until(plan: &Plan) -> Duration {
    plan.storm + STORM.afterwards
}

/// When the run ends.
pub fn end(plan: &Plan) -> Duration {
    until(plan) + LISTENING
}

/// In about half of the runs something is restored.
fn draw_programs(plan: &mut Plan, _: &Slant) {
    let (mut draws, until) = (Draws::new(plan.seed, "changes", 0), until(plan));
    let keys = draws.within(3..8);
    for _ in 0..draws.within(3..6) {
        plan.draw_program(Job::Writer, &Stints { think: 10..500, until }, |draws| draw_change(draws, keys));
    }
    for _ in 0..draws.within(4..7) {
        plan.add_program(Job::Follower((*draws.pick(&[PREFIX, PREFIX, RARE, "s/1", ""])).into()), Vec::new());
    }
    plan.add_program(Job::Waiter(*draws.pick(&plan.agents())), Vec::new());
    for number in 0..draws.within(1..4) {
        let (damaged, whole, until) = if number == 0 { (2, *draws.pick(&[0, 2]), plan.storm) } else { (0, 0, until) };
        plan.draw_program(Job::Keeper, &Stints { think: 300..5_000, until }, |draws| {
            draws.weighted([(12, Op::Save), (4, Op::SaveStale), (whole, Op::Restore), (damaged, Op::RestoreDamaged)])
        });
    }
}

fn draw_change(draws: &mut Draws, keys: u64) -> Op {
    let first = draws.below(keys);
    let some: Vec<Arc<str>> = (0..draws.within(2..keys.min(4) + 1)).map(|n| format!("{PREFIX}{}", (first + n) % keys).into()).collect();
    let (key, brief) = (|| some[0].clone(), Op::PutBrief(draws.below(4) as u8, Duration::from_secs(draws.within(1..8))));
    let single = [(22, Op::Put(key())), (12, Op::Cas(key())), (14, Op::Get(key())), (5, Op::Delete(key())), (4, Op::DeleteCas(key()))];
    let others = [(20, Op::WriteTogether(some.clone())), (8, Op::ReadTogether(some)), (1, Op::Clear), (8, brief), (1, Op::PutRare)];
    draws.weighted(single.into_iter().chain(others))
}
