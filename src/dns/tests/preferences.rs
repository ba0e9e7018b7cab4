//! `dns_config.prefer`.

use super::world::{World, web};
use crate::RecordType::{self, A, Aaaa, Srv};
use muster_model::{CatalogFields, NodeName, Preference};
use muster_query::CallerPlace;

/// An instance on each of three nodes, and a caller that prefers the first.
fn world(statuses: [&str; 3]) -> World {
    let mut world = World::new();
    let nodes = [("n1", "10.0.0.1"), ("n2", "10.0.0.2"), ("n3", "fd00::3")];
    for ((name, address), status) in nodes.into_iter().zip(statuses) {
        world.node(name, address, &[]);
        world.service(name, web(80), &[status]);
    }

    let place = CallerPlace::new(NodeName::parse("n1").unwrap(), CatalogFields::default());
    world.settings.prefer = Some((Preference::Host, place));
    world
}

fn targets(world: &mut World, kind: RecordType) -> String {
    let answers = world.ask("web.service.consul", kind).answers();
    Vec::from_iter(answers.iter().filter_map(|it| it.rsplit(' ').next())).join(" ")
}

#[test]
fn an_answer_has_the_preferred_instances_while_they_are_served() {
    let mut warning = world(["warning", "passing", "passing"]);
    assert_eq!(targets(&mut warning, A), "10.0.0.1");
    assert_eq!(targets(&mut warning, Srv), "n1.node.dc1.consul.");

    warning.settings.only_passing = true;
    assert_eq!(targets(&mut warning, A), "10.0.0.2");

    let mut critical = world(["critical", "passing", "passing"]);
    assert_eq!(targets(&mut critical, A), "10.0.0.2");
}

#[test]
fn a_family_that_the_preferred_instances_lack_is_answered_by_the_others() {
    assert_eq!(targets(&mut world(["passing"; 3]), Aaaa), "fd00::3");
}
