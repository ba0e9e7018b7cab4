//! User events reach every member once and quickly, despite loss, duplicates and a partition. A member that joins later
//! gets no old ones.

use super::deliveries::{self, SentEvent};
use super::report::{GossipSample, GossipScenario, Verdict, percentile};
use super::world::{GossipWorld, addr_of};
use bytes::Bytes;
use muster_gossip::{GossipInput, Scope, Stats, UserEvent};
use muster_model::Instant;
use rand::RngExt;
use std::collections::BTreeSet;
use std::time::Duration;

const MEMBERS: usize = 80;
/// Events fired under faults, a third of them during a partition.
const STORM: u128 = 48;
/// The target for the last member of a quiet pool: Serf's best measured time.
const LAST: Duration = Duration::from_millis(650);

/// Eighty members: one event without faults, many under faults, one new member, and one that restarts.
pub const EVENTS: GossipScenario = GossipScenario {
    name: "events-80",
    goal: "a user event reaches all of 80 members within 0.65 s; under 5 % loss, 5 % duplicates and a partition of a minute each is delivered \
           exactly once, in causal order; a new member gets no old events, and a restarted one exactly those that it missed",
    columns: &[
        "last ms",
        "missed",
        "twice",
        "time breaks",
        "out of order",
        "of one origin",
        "early",
        "sought",
        "replayed",
        "not caught up",
    ],
    simulate,
    check,
};

fn event(id: u128) -> UserEvent {
    // The short form of the id must differ as those of random ids do.
    let id = id.wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835);
    UserEvent {
        id,
        at: 0,
        name: "deploy".to_owned(),
        payload: Bytes::from_static(b"v42"),
        scope: Scope::default(),
        after: Vec::new(),
    }
}

fn simulate(seed: u64) -> GossipSample {
    let mut world = GossipWorld::formed(seed, MEMBERS);
    world.run_for(Duration::from_secs(5));
    let last = peace(&mut world);
    let sent_events = storm(&mut world);
    let (missed, twice) = (
        deliveries::missed(&world.fired, &sent_events, MEMBERS),
        deliveries::twice(&world.fired),
    );
    let breaks = deliveries::time_breaks(&world.fired, &sent_events);
    let (disorder, of_one_origin) = deliveries::disorder(&world.fired, &sent_events);
    let counted = |counter: fn(&Stats) -> u64| {
        (0..MEMBERS)
            .map(|n| counter(&world.machine(n).stats()))
            .sum::<u64>()
    };
    let (early, sought) = (
        counted(|stats| stats.events_early),
        counted(|stats| stats.events_sought),
    );
    let new = newcomer(&mut world);
    let (again, lacking) = returner(&mut world);
    let counts = [
        missed,
        twice,
        breaks,
        disorder,
        of_one_origin,
        early as usize,
        sought as usize,
        new + again,
        lacking,
    ];
    GossipSample {
        seed,
        values: [last]
            .into_iter()
            .chain(counts.map(|count| count as f64))
            .collect(),
    }
}

/// Milliseconds until the last member receives an event in a quiet pool.
fn peace(world: &mut GossipWorld) -> f64 {
    let began = world.now();
    world.input(7, GossipInput::Fire { event: event(1) });
    world.run_for(Duration::from_secs(3));
    let received: BTreeSet<usize> = world.fired.iter().map(|fired| fired.by).collect();
    let last = world
        .fired
        .iter()
        .map(|fired| fired.at)
        .max()
        .unwrap_or(Instant::ZERO);
    world.fired.clear();
    if received.len() == MEMBERS {
        last.since(began).as_secs_f64() * 1000.0
    } else {
        f64::INFINITY
    }
}

/// Fires events all over the pool under faults.
fn storm(world: &mut GossipWorld) -> Vec<SentEvent> {
    let mut sent_events = Vec::new();
    (world.link.loss, world.link.duplicates) = (0.05, 0.05);
    for n in 0..STORM {
        if n == STORM / 3 {
            world.link.groups = (0..MEMBERS)
                .map(|_| world.rng().random_range(0..2))
                .collect();
        }
        if n == 2 * STORM / 3 {
            world.run_for(Duration::from_secs(60));
            world.link.groups = vec![0; MEMBERS];
        }
        let origin = world.rng().random_range(0..5);
        let fired = event(n + 100);
        sent_events.push(SentEvent::after(&world.fired, origin, fired.id));
        world.input(origin, GossipInput::Fire { event: fired });
        let backoff = world.rng().random_range(0..400);
        world.run_for(Duration::from_millis(backoff));
    }
    world.run_for(Duration::from_secs(300));
    (world.link.loss, world.link.duplicates) = (0.0, 0.0);
    sent_events
}

/// How many old events a new member receives.
fn newcomer(world: &mut GossipWorld) -> usize {
    let newcomer = MEMBERS - 1;
    world.restart(newcomer);
    heard_after_joining(world, newcomer).len()
}

/// Restarts a member that missed two events and kept its event clock. Returns the numbers of events that it receives
/// again, and that it still misses.
fn returner(world: &mut GossipWorld) -> (usize, usize) {
    let returner = MEMBERS - 2;
    let reported = world
        .fired
        .iter()
        .filter(|fired| fired.by == returner)
        .map(|fired| fired.event.at)
        .max()
        .unwrap_or(0);
    world.kill(returner);
    let meanwhile = [event(1000), event(1001)];
    for fired in &meanwhile {
        world.input(
            9,
            GossipInput::Fire {
                event: fired.clone(),
            },
        );
        world.run_for(Duration::from_secs(10));
    }
    world.come_back(returner, reported);
    let received = heard_after_joining(world, returner);
    let missed = meanwhile
        .iter()
        .filter(|fired| !received.contains(&fired.id))
        .count();
    (received.len() + missed - meanwhile.len(), missed)
}

/// The events that a member which joins now receives within two minutes.
fn heard_after_joining(world: &mut GossipWorld, member: usize) -> Vec<u128> {
    let before = world.fired.len();
    world.input(
        member,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr_of(0), addr_of(3)],
        },
    );
    world.run_for(Duration::from_secs(120));
    world.fired[before..]
        .iter()
        .filter(|fired| fired.by == member)
        .map(|fired| fired.event.id)
        .collect()
}

fn check(samples: &[GossipSample]) -> Verdict {
    let sum = |column: usize| {
        samples
            .iter()
            .map(|sample| sample.values[column])
            .sum::<f64>()
    };
    let last = percentile(samples.iter().map(|sample| sample.values[0]), 1.0);
    let median = percentile(samples.iter().map(|sample| sample.values[0]), 0.5);
    let received = samples.len() * MEMBERS * STORM as usize;
    let summary = format!(
        "last member p50 {median:.0} ms, slowest {last:.0} ms; of {received} hearings {} missed, {} twice, {} out of order ({} of one origin); {} breaks \
         of time, {} told early, {} sought, {} replayed, {} not caught up with",
        sum(1),
        sum(2),
        sum(4),
        sum(5),
        sum(3),
        sum(6),
        sum(7),
        sum(8),
        sum(9)
    );
    // Events are out of order only if one was delivered early, ahead of one that did not arrive in time.
    let sound = [1, 2, 3, 4, 5, 8, 9]
        .into_iter()
        .all(|column| sum(column) == 0.0);
    Verdict {
        summary,
        reached: last <= LAST.as_secs_f64() * 1000.0 && sound,
    }
}
