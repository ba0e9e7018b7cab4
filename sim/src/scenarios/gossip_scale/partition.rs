//! A partitioned pool heals by itself.

use super::report::{GossipSample, GossipScenario, Verdict, percentile};
use super::world::GossipWorld;
use rand::RngExt;
use std::time::Duration;

const MEMBERS: usize = 30;
const CUT: Duration = Duration::from_secs(3600);
const GIVE_UP: Duration = Duration::from_secs(300);

/// An hour-long partition: into halves, thirds or single members, depending on the seed.
pub const PARTITION: GossipScenario = GossipScenario {
    name: "partition-hour",
    goal: "after a full partition of an hour (halves, thirds, all isolated) membership converges within a minute",
    columns: &["parts", "whole again s"],
    simulate,
    check,
};

fn simulate(seed: u64) -> GossipSample {
    let mut world = GossipWorld::formed(seed, MEMBERS);
    world.run_for(Duration::from_secs(5));
    let parts = [2, 3, MEMBERS as u32][(seed % 3) as usize];
    let alone = parts as usize == MEMBERS;
    world.link.groups = (0..MEMBERS)
        .map(|n| {
            if alone {
                n as u32
            } else {
                world.rng().random_range(0..parts)
            }
        })
        .collect();
    world.run_for(CUT);
    assert!(!world.all_alive_to_all(), "an hour apart is noticed");
    world.link.groups = vec![0; MEMBERS];
    let healed = world.now();
    let mut next = healed;
    world.run_until(healed + GIVE_UP, |world| {
        // Checking every member after every event would cost more than the run.
        if world.now() < next {
            return false;
        }
        next = world.now() + Duration::from_millis(50);
        world.all_alive_to_all()
    });
    let took = if world.all_alive_to_all() {
        world.now().since(healed).as_secs_f64()
    } else {
        f64::INFINITY
    };
    GossipSample {
        seed,
        values: vec![f64::from(parts), took],
    }
}

fn check(samples: &[GossipSample]) -> Verdict {
    let (median, worst) = [0.5, 1.0]
        .map(|p| percentile(samples.iter().map(|sample| sample.values[1]), p))
        .into();
    Verdict {
        summary: format!(
            "p50 {median:.1} s, slowest {worst:.1} s of {} runs",
            samples.len()
        ),
        reached: worst <= 60.0,
    }
}
