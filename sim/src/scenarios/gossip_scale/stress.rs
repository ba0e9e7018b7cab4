//! A lossy network and members that keep pausing: no live member may stay marked as failed for long.

use super::report::{GossipSample, GossipScenario, Verdict, percentile};
use super::world::GossipWorld;
use muster_gossip::EventKind;
use muster_model::Instant;
use rand::RngExt;
use std::collections::BTreeMap;
use std::time::Duration;

const MEMBERS: usize = 60;
const TIME: Duration = Duration::from_secs(10 * 60);
/// A member that is not back this long after the last pause counts as stuck.
const AFTERMATH: Duration = Duration::from_secs(60);

/// Loss and pauses.
pub const STRESS: GossipScenario = GossipScenario {
    name: "stress",
    goal: "5 % loss, pauses up to 5 s on a tenth of the members: no live member stays failed longer than 30 s",
    columns: &["failed episodes", "longest s"],
    simulate,
    check,
};

fn simulate(seed: u64) -> GossipSample {
    let mut world = GossipWorld::formed(seed, MEMBERS);
    world.link.loss = 0.05;
    let weak: Vec<usize> = (0..MEMBERS / 10)
        .map(|_| world.rng().random_range(0..MEMBERS))
        .collect();
    let end = world.now() + TIME;
    while world.now() < end {
        let step = Duration::from_millis(world.rng().random_range(100..1500));
        world.run_for(step);
        let pick = world.rng().random_range(0..weak.len());
        let pause = Duration::from_millis(world.rng().random_range(50..=5_000));
        world.pause(weak[pick], pause);
    }
    world.run_for(AFTERMATH);
    let (episodes, longest) = failed_episodes(&world);
    GossipSample {
        seed,
        values: vec![episodes as f64, longest.as_secs_f64()],
    }
}

/// The number and the longest duration of false positives.
fn failed_episodes(world: &GossipWorld) -> (usize, Duration) {
    let mut since: BTreeMap<(usize, String), Instant> = BTreeMap::new();
    let (mut episodes, mut longest) = (0, Duration::ZERO);
    for noticed in &world.noticed {
        let pair = (noticed.by, noticed.event.member.name().to_string());
        match noticed.event.kind {
            EventKind::Failed => {
                episodes += 1;
                since.insert(pair, noticed.at);
            }
            EventKind::Joined => {
                let time = since
                    .remove(&pair)
                    .map_or(Duration::ZERO, |at| noticed.at.since(at));
                longest = longest.max(time);
            }
            EventKind::Updated | EventKind::Leaving | EventKind::Left | EventKind::Reaped => {}
        }
    }
    let stuck = since
        .values()
        .map(|at| world.now().since(*at))
        .max()
        .unwrap_or_default();
    (episodes, longest.max(stuck))
}

fn check(samples: &[GossipSample]) -> Verdict {
    let longest = percentile(samples.iter().map(|sample| sample.values[1]), 1.0);
    let episodes: f64 = samples.iter().map(|sample| sample.values[0]).sum();
    Verdict {
        summary: format!("longest {longest:.2} s of {episodes} false positives"),
        reached: longest <= 30.0,
    }
}
