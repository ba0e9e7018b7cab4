//! Many joins at once: a new pool forms, or half of one restarts.

use super::report::{GossipSample, GossipScenario, Verdict, percentile};
use super::world::{GossipWorld, addr_of};
use muster_gossip::GossipInput;
use std::time::Duration;

const GIVE_UP: Duration = Duration::from_secs(300);

/// New members that all know one address.
pub const FORM: GossipScenario = GossipScenario {
    name: "form",
    goal: "200 new members join one of them at once: membership converges within 30 s",
    columns: &["all know all s"],
    simulate: form,
    check,
};

/// Restarted members have lost their incarnation number; the others consider them alive or failed at a higher one.
pub const MASS_RESTART: GossipScenario = GossipScenario {
    name: "mass-restart",
    goal: "half of 60 members restart at once without state, half of those after being declared dead: membership converges within 30 s",
    simulate: mass_restart,
    ..FORM
};

fn form(seed: u64) -> GossipSample {
    let mut world = GossipWorld::strangers(seed, 200);
    for n in 1..200 {
        world.input(
            n,
            GossipInput::Join {
                ticket: 1,
                addrs: vec![addr_of(0)],
            },
        );
    }
    time_to_agree(seed, world)
}

pub(super) fn mass_restart(seed: u64) -> GossipSample {
    let mut world = GossipWorld::formed(seed, 60);
    world.run_for(Duration::from_secs(5));
    (0..15).for_each(|n| world.kill(n));
    world.run_for(Duration::from_secs(60));
    for n in 0..30 {
        world.restart(n);
        world.input(
            n,
            GossipInput::Join {
                ticket: 1,
                addrs: vec![addr_of(30 + n)],
            },
        );
    }
    time_to_agree(seed, world)
}

fn time_to_agree(seed: u64, mut world: GossipWorld) -> GossipSample {
    let begun = world.now();
    let mut next = begun;
    world.run_until(begun + GIVE_UP, |world| {
        if world.now() < next {
            return false;
        }
        next = world.now() + Duration::from_millis(50);
        world.all_alive_to_all()
    });
    let took = if world.all_alive_to_all() {
        world.now().since(begun).as_secs_f64()
    } else {
        f64::INFINITY
    };
    GossipSample {
        seed,
        values: vec![took],
    }
}

fn check(samples: &[GossipSample]) -> Verdict {
    let [median, worst] =
        [0.5, 1.0].map(|p| percentile(samples.iter().map(|sample| sample.values[0]), p));
    Verdict {
        summary: format!(
            "p50 {median:.2} s, slowest {worst:.2} s of {} runs",
            samples.len()
        ),
        reached: worst <= 30.0,
    }
}
