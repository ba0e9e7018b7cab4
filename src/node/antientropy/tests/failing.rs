//! Unreachable servers.

use super::world::{Servers, World, secs};
use crate::antientropy::urgent::MAX_RETRIES;
use crate::antientropy::{FOUND_STAGGER, RETRY_INTERVAL, SyncInput};
use crate::local::TouchedRegistration;
use muster_model::CheckStatus::{Critical, Passing};
use std::time::Duration;

#[test]
fn a_full_sync_that_fails_is_tried_again_after_fifteen_to_thirty_seconds() {
    let mut world = World::new();
    world.servers = Servers::Fail;
    world.run_for(secs(600));
    let times: Vec<_> = world.fetches().iter().map(|(at, _)| *at).collect();
    let gaps: Vec<_> = times
        .windows(2)
        .map(|pair| pair[1].since(pair[0]))
        .collect();
    assert!(
        gaps.iter()
            .all(|gap| *gap >= RETRY_INTERVAL && *gap <= RETRY_INTERVAL * 2),
        "{gaps:?}"
    );
    assert_eq!(world.machine.status().failed, times.len() as u64);
}

#[test]
fn a_registration_is_tried_once_and_waits_for_the_next_full_sync() {
    let mut world = World::settled();
    world.servers = Servers::Fail;
    world.register_with("web", &["c1"]);
    assert!(
        world
            .machine
            .is_attempted(&TouchedRegistration::Service("web".into())),
        "there is nothing to wait for"
    );
    assert_eq!(world.writes().len(), 1);
    world.register_with("db", &[]);
    assert_eq!(
        world.writes().len(),
        2,
        "what is new is tried at once, and alone"
    );
    world.servers = Servers::Answer;
    world.run_for(RETRY_INTERVAL * 2);
    assert_eq!(world.catalog, world.wanted());
}

#[test]
fn a_write_that_succeeds_takes_along_what_was_held_back() {
    let mut world = World::settled();
    world.servers = Servers::Fail;
    world.register_with("web", &["c1"]);
    world.servers = Servers::Answer;
    world.register_with("db", &[]);
    assert_eq!(world.catalog, world.wanted());
}

#[test]
fn a_server_that_is_found_is_told_everything_within_three_seconds() {
    let mut world = World::settled();
    world.servers = Servers::Fail;
    world.register_with("web", &["c1"]);
    world.set("c1", Passing, "ok");
    world.run_for(secs(5));
    world.servers = Servers::Answer;
    world.input(SyncInput::ServerFound);
    world.run_for(FOUND_STAGGER);
    assert_eq!(world.catalog, world.wanted());
}

#[test]
fn ten_minutes_without_servers_cost_few_requests_and_nothing_is_forgotten() {
    let mut world = World::settled();
    world.register_with("web", &["c1"]);
    world.servers = Servers::Fail;
    world.heard.clear();
    world.deregister("web");
    world.register_with("db", &["c2"]);
    world.run_for(secs(600));
    let requests = world.heard.len();
    assert!(requests < 60 + MAX_RETRIES as usize, "{requests}");
    world.servers = Servers::Answer;
    world.run_for(RETRY_INTERVAL * 2);
    assert_eq!(world.catalog, world.wanted());
}

/// Seed 166 of the scenario `proxy` found it.
#[test]
fn a_write_that_went_down_with_one_server_is_made_up_for_within_seconds() {
    let mut world = World::settled();
    world.servers = Servers::Fail;
    world.register_with("web", &["c1"]);
    world.servers = Servers::Answer;
    world.run_for(FOUND_STAGGER);
    assert_eq!(world.catalog, world.wanted());
}

/// A world whose instance has failed during an outage that has lasted for `outage`, and has just ended.
fn after_a_failure_in_an_outage(seed: u64, outage: Duration) -> World {
    let mut world = World::seeded(secs(300), seed);
    world.run_for(secs(1));
    world.register_with("web", &["c1"]);
    world.set("c1", Passing, "ok");

    world.servers = Servers::Fail;
    world.set("c1", Critical, "down");
    world.run_for(outage);
    world.servers = Servers::Answer;
    world
}

#[test]
fn a_failed_instance_is_hidden_within_half_a_second_after_an_election() {
    for seed in 0..50 {
        let mut world = after_a_failure_in_an_outage(seed, Duration::from_millis(100 * seed));
        assert_ne!(world.catalog, world.wanted());

        world.run_for(Duration::from_millis(500));
        assert_eq!(world.catalog, world.wanted(), "seed {seed}");
    }
}

#[test]
fn after_a_long_outage_it_is_hidden_as_soon_as_a_server_is_found() {
    for seed in 0..10 {
        let mut world = after_a_failure_in_an_outage(seed, secs(100));

        world.input(SyncInput::ServerFound);
        world.run_for(Duration::from_millis(100));
        assert_eq!(world.catalog, world.wanted(), "seed {seed}");
    }
}
