//! Many gossip state machines on one event queue. There are no sockets or tasks, so a thousand members cost only their
//! packets. Each scenario has a target that [`run`] checks over a range of seeds.

mod coordinates;
mod deliveries;
mod detect;
mod events;
mod link;
mod partition;
mod quiet;
mod report;
mod restart;
mod rumors;
mod stress;
#[cfg(test)]
mod tests;
mod traffic;
mod world;

pub use report::{GossipReport, GossipSample, GossipScenario, Verdict};
pub use rumors::rumors;

use std::ops::Range;

/// All gossip scenarios.
pub fn scenarios() -> &'static [GossipScenario] {
    const {
        &[
            detect::SMALL,
            detect::LARGE,
            quiet::QUIET,
            stress::STRESS,
            partition::PARTITION,
            restart::FORM,
            restart::MASS_RESTART,
            traffic::TRAFFIC,
            events::EVENTS,
            coordinates::COORDINATES,
        ]
    }
}

/// The scenarios that run only by name, because of their memory.
pub fn large_scenarios() -> &'static [GossipScenario] {
    const { &[detect::FLEET] }
}

/// Runs the scenario called `name` once for each seed; `None` if there is none of that name.
pub fn run(name: &str, seeds: Range<u64>) -> Option<GossipReport> {
    let scenario = scenarios().iter().find(|scenario| scenario.name == name)?;
    Some(GossipReport::of(scenario, seeds))
}
