//! Without faults there must be no false positives.

use super::report::{GossipSample, GossipScenario, Verdict};
use super::world::GossipWorld;
use muster_gossip::EventKind;
use std::time::Duration;

const MEMBERS: usize = 60;
const TIME: Duration = Duration::from_secs(20 * 60);

/// No false positive without faults.
pub const QUIET: GossipScenario = GossipScenario {
    name: "quiet",
    goal: "no faults: no false positive in 1,000 member-hours (20 per seed)",
    columns: &["member-hours", "false positives", "suspicions"],
    simulate,
    check,
};

fn simulate(seed: u64) -> GossipSample {
    let mut world = GossipWorld::formed(seed, MEMBERS);
    world.run_for(TIME);
    let false_positives = world
        .noticed
        .iter()
        .filter(|noticed| noticed.event.kind == EventKind::Failed)
        .count();
    let suspicions: u64 = (0..MEMBERS)
        .map(|n| world.machine(n).stats().suspicions)
        .sum();
    let member_hours = MEMBERS as f64 * TIME.as_secs_f64() / 3600.0;
    GossipSample {
        seed,
        values: vec![member_hours, false_positives as f64, suspicions as f64],
    }
}

fn check(samples: &[GossipSample]) -> Verdict {
    let sum = |column: usize| {
        samples
            .iter()
            .map(|sample| sample.values[column])
            .sum::<f64>()
    };
    let summary = format!(
        "{} false positives and {} suspicions in {:.0} member-hours",
        sum(1),
        sum(2),
        sum(0)
    );
    Verdict {
        summary,
        reached: sum(1) == 0.0,
    }
}
