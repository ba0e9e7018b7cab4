//! The traffic of a quiet pool, small and large.

use super::report::{GossipSample, GossipScenario, Verdict, percentile};
use super::world::GossipWorld;
use std::time::Duration;

const TIME: Duration = Duration::from_secs(360);

/// Bytes per second and member must not depend on the pool's size.
pub const TRAFFIC: GossipScenario = GossipScenario {
    name: "traffic",
    goal: "bytes per second and member at 1,000 members are within 20 % of those at 30",
    columns: &["B/s at 30", "B/s at 1000", "ratio"],
    simulate,
    check,
};

fn simulate(seed: u64) -> GossipSample {
    let (small, large) = (bytes_per_second(seed, 30), bytes_per_second(seed, 1000));
    GossipSample {
        seed,
        values: vec![small, large, large / small],
    }
}

/// Payload sent per second and member, over datagrams and streams.
pub(super) fn bytes_per_second(seed: u64, members: usize) -> f64 {
    let mut world = GossipWorld::formed(seed, members);
    world.run_for(TIME);
    let stats = (0..members).map(|n| world.machine(n).stats());
    let bytes: u64 = stats
        .map(|stats| stats.datagram_bytes_sent + stats.frame_bytes_sent)
        .sum();
    bytes as f64 / TIME.as_secs_f64() / members as f64
}

fn check(samples: &[GossipSample]) -> Verdict {
    let ratio = |p| percentile(samples.iter().map(|sample| sample.values[2]), p);
    let (least, max) = (ratio(0.0), ratio(1.0));
    Verdict {
        summary: format!("ratio {least:.2} to {max:.2} over {} runs", samples.len()),
        reached: least >= 0.8 && max <= 1.2,
    }
}
