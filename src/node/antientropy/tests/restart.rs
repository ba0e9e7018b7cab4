//! An agent that restarts with the registrations that the catalog has.

use super::world::{Servers, World, secs};
use crate::antientropy::{SyncInput, WriteOutcome};
use muster_model::CheckStatus::Passing;
use muster_state::CatalogCommand;

/// It has loaded ten services, and sent nothing yet.
fn restarted(servers: Servers) -> World {
    let mut before = World::settled();
    let mut world = World::begun(2, secs(300), 7);
    world.servers = servers;

    for number in 0..10 {
        for world in [&mut before, &mut world] {
            world.register_with(&format!("s{number}"), &[&format!("c{number}")]);
        }
    }
    world.catalog = before.catalog;
    world
}

fn written_services(world: &World) -> usize {
    let has_service = |write: &&CatalogCommand| matches!(write, CatalogCommand::Register { service, .. } if service.is_some());
    world.writes().iter().filter(has_service).count()
}

#[test]
fn it_writes_only_what_differs() {
    let mut world = restarted(Servers::Answer);
    world.catalog.services.remove("s3");
    world.catalog.checks.remove("c3");

    world.run_for(secs(0));

    assert_eq!(world.catalog, world.wanted());
    assert_eq!(written_services(&world), 1);
}

#[test]
fn a_change_that_finds_the_servers_does_not_rewrite_the_rest() {
    let mut world = restarted(Servers::Fail);
    world.run_for(secs(0));
    world.servers = Servers::Answer;
    world.heard.clear();

    world.set("c0", Passing, "ok");
    world.run_for(secs(0));

    assert_eq!(world.catalog, world.wanted());
    assert!(written_services(&world) <= 1, "{:?}", world.writes());
}

#[test]
fn a_read_that_fails_holds_up_no_write() {
    let mut world = restarted(Servers::Hang);
    world.run_for(secs(0));
    assert_eq!(written_services(&world), 0);

    let barrier = world.write_ids()[0];
    world.input(SyncInput::Written {
        write: barrier,
        outcome: WriteOutcome::Done,
    });
    let (_, fetch) = world.fetches()[0];
    world.input(SyncInput::FetchFailed(fetch));

    assert!(written_services(&world) > 0);
}

#[test]
fn a_tag_that_a_check_had_granted_is_withdrawn_as_soon_as_a_server_is_found() {
    let mut world = restarted(Servers::Fail);
    let mut service = world.catalog.services["s0"].clone();
    service.optional.tag_checks = [muster_model::TagCheck {
        id: "lag".to_owned(),
        tag: "replica".to_owned(),
        is_passing: false,
    }]
    .into();
    world.register(service);
    world.catalog.services.get_mut("s0").unwrap().tags = vec!["replica".to_owned()];
    world.run_for(secs(0));

    world.servers = Servers::Answer;
    world.input(SyncInput::ServerFound);
    world.run_for(secs(0));

    assert_eq!(world.catalog.services["s0"].tags, [""; 0]);
}
