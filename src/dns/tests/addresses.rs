//! Nodes and instances with both address families, and with host names for addresses.

use super::world::{World, web};
use crate::RecordType::{self, A, Aaaa, Any, Cname, Ptr, Srv};
use muster_model::{ServiceAddress, ServiceSpec};

/// The data of each answer, such as its address.
fn answers(world: &mut World, name: &str, kind: RecordType) -> Vec<String> {
    values_of(world.ask(name, kind).answers())
}

fn values_of(records: Vec<String>) -> Vec<String> {
    let last_word = |record: &String| record.rsplit(' ').next().unwrap().to_owned();
    records.iter().map(last_word).collect()
}

fn web_at(port: i64, address: &str, tagged: &[(&str, &str)]) -> ServiceSpec {
    let tagged = tagged.iter().map(|(tag, address)| {
        let address = (*address).to_owned();
        ((*tag).to_owned(), ServiceAddress { address, port })
    });
    ServiceSpec {
        address: address.to_owned(),
        tagged_addresses: tagged.collect(),
        ..web(port)
    }
}

fn dual_stack_node() -> World {
    let mut world = World::new();
    world.tagged_node("n1", "10.0.0.1", &[("lan_ipv6", "FD00:0::1")]);
    world
}

#[test]
fn a_dual_stack_node_and_its_instances_have_both_addresses() {
    let mut world = dual_stack_node();
    world.service("n1", web(80), &[]);

    for name in ["n1.node.consul", "web.service.consul"] {
        assert_eq!(answers(&mut world, name, A), ["10.0.0.1"]);
        assert_eq!(answers(&mut world, name, Aaaa), ["fd00::1"]);
        assert_eq!(answers(&mut world, name, Any), ["10.0.0.1", "fd00::1"]);
    }

    let additionals = world.ask("web.service.consul", Srv).additionals();
    assert_eq!(values_of(additionals), ["10.0.0.1", "fd00::1"]);
}

#[test]
fn an_instance_with_an_address_never_gets_its_nodes() {
    let mut world = dual_stack_node();
    world.service("n1", web_at(80, "::ffff:10.1.0.1", &[]), &[]);
    assert_eq!(answers(&mut world, "web.service.consul", A), ["10.1.0.1"]);
    assert_eq!(answers(&mut world, "web.service.consul", Aaaa), [""; 0]);

    world.service(
        "n1",
        web_at(80, "fd00::5", &[("lan_ipv4", "10.1.0.5")]),
        &[],
    );
    assert_eq!(answers(&mut world, "web.service.consul", A), ["10.1.0.5"]);
    assert_eq!(answers(&mut world, "web.service.consul", Aaaa), ["fd00::5"]);
}

#[test]
fn an_srv_target_has_the_addresses_that_its_instance_answers_with() {
    for (address, expected) in [
        ("10.1.0.5", ["10.1.0.5", "fd00::5"]),
        ("", ["10.0.0.1", "fd00::5"]),
    ] {
        let mut world = dual_stack_node();
        world.service("n1", web_at(80, address, &[("lan_ipv6", "fd00::5")]), &[]);

        assert_eq!(answers(&mut world, "web.service.consul", Any), expected);
        assert_eq!(
            values_of(world.ask("web.service.consul", Srv).additionals()),
            expected
        );
    }
}

#[test]
fn a_reverse_lookup_follows_the_tagged_addresses() {
    let mut world = World::new();
    let reversed =
        |world: &mut World, last| answers(world, &format!("{last}.0.0.10.in-addr.arpa"), Ptr);

    world.tagged_node("n1", "fd00::1", &[("lan_ipv4", "10.0.0.1")]);
    world.service(
        "n1",
        web_at(80, "fd00::5", &[("lan_ipv4", "10.0.0.5")]),
        &[],
    );
    assert_eq!(reversed(&mut world, 1), ["n1.node.dc1.consul."]);
    assert_eq!(reversed(&mut world, 5), ["web.service.dc1.consul."]);

    world.tagged_node("n1", "fd00::1", &[]);
    world.service("n1", web_at(80, "fd00::5", &[]), &[]);
    assert!(reversed(&mut world, 1).is_empty() && reversed(&mut world, 5).is_empty());
}

#[test]
fn an_instance_at_one_of_its_own_names_gets_its_nodes_address() {
    for address in [
        "web.service.consul",
        "WEB.service.dc1.consul.",
        "active.web.service.consul",
    ] {
        let mut world = dual_stack_node();
        let tags = vec!["active".to_owned()];
        world.service(
            "n1",
            ServiceSpec {
                tags,
                ..web_at(80, address, &[])
            },
            &[],
        );

        assert_eq!(
            answers(&mut world, "web.service.consul", A),
            ["10.0.0.1"],
            "{address}"
        );
        assert_eq!(
            answers(&mut world, "web.service.consul", Srv),
            ["n1.node.dc1.consul."]
        );
    }
}

#[test]
fn a_node_at_its_own_name_is_an_error() {
    let mut world = World::new();
    world.node("n1", "n1.node.consul", &[]);

    let response = world.ask("n1.node.consul", Cname);
    assert_eq!(
        (response.rcode(), response.answers().len()),
        ("SERVFAIL", 0)
    );
}

#[test]
fn no_alias_stands_beside_other_records_or_is_a_target() {
    let mut world = dual_stack_node();
    world.node("n2", "db.example.com", &[("rack", "r1")]);
    assert_eq!(
        answers(&mut world, "n2.node.consul", Any),
        ["db.example.com."]
    );

    world.service("n2", web(80), &[]);
    assert_eq!(
        answers(&mut world, "web.service.consul", Srv),
        ["db.example.com."]
    );
    assert_eq!(
        answers(&mut world, "web.service.consul", Aaaa),
        ["db.example.com."]
    );

    world.service("n1", web_at(81, "10.1.0.1", &[]), &[]);
    for kind in [Aaaa, Cname] {
        assert_eq!(answers(&mut world, "web.service.consul", kind), [""; 0]);
    }
}
