//! Failure detection time: how soon every member knows of a death.

use super::report::{GossipSample, GossipScenario, Verdict, percentile};
use super::world::GossipWorld;
use muster_gossip::EventKind;
use rand::RngExt;
use std::time::Duration;

/// Thirty members.
pub const SMALL: GossipScenario = GossipScenario {
    name: "detect-30",
    goal: "30 members: all detect a killed one at p50 <= 8.5 s and p99 <= 12.5 s",
    columns: &["first knows s", "all know s"],
    simulate: |seed| simulate(seed, 30),
    check: |samples| check(samples, 8.5, 12.5),
};

/// A thousand members.
pub const LARGE: GossipScenario = GossipScenario {
    name: "detect-1000",
    goal: "1,000 members: all detect a killed one at p50 <= 16 s and p99 <= 20 s",
    simulate: |seed| simulate(seed, 1000),
    check: |samples| check(samples, 16.0, 20.0),
    ..SMALL
};

/// The largest supported pool. Every member has a table of all, which takes about 16 GiB for each job.
pub const FLEET: GossipScenario = GossipScenario {
    name: "detect-10000",
    goal: "10,000 members: all detect a killed one at p50 <= 22 s and p99 <= 28 s",
    simulate: |seed| simulate(seed, 10_000),
    check: |samples| check(samples, 22.0, 28.0),
    ..SMALL
};

/// A detection that takes longer counts as never.
const GIVE_UP: Duration = Duration::from_secs(120);

fn simulate(seed: u64, members: usize) -> GossipSample {
    let mut world = GossipWorld::formed(seed, members);
    // Let the probe rounds drift apart, and kill at a random point in them.
    let lead = Duration::from_millis(world.rng().random_range(3_000..6_000));
    world.run_for(lead);
    let victim = world.rng().random_range(0..members);
    world.kill(victim);
    world.noticed.clear();
    let died = world.now();
    world.run_until(died + GIVE_UP, |world| world.noticed.len() >= members - 1);
    let failures = || {
        world
            .noticed
            .iter()
            .filter(|noticed| noticed.event.kind == EventKind::Failed)
            .map(|noticed| noticed.at)
    };
    let seconds = |at: muster_model::Instant| at.since(died).as_secs_f64();
    let first = failures().min().map_or(f64::INFINITY, seconds);
    let all = if failures().count() == members - 1 {
        failures().max().map_or(f64::INFINITY, seconds)
    } else {
        f64::INFINITY
    };
    GossipSample {
        seed,
        values: vec![first, all],
    }
}

fn check(samples: &[GossipSample], p50: f64, p99: f64) -> Verdict {
    let all = || samples.iter().map(|sample| sample.values[1]);
    let (median, worst) = (percentile(all(), 0.5), percentile(all(), 0.99));
    Verdict {
        summary: format!(
            "p50 {median:.2} s, p99 {worst:.2} s of {} runs",
            samples.len()
        ),
        reached: median <= p50 && worst <= p99,
    }
}
