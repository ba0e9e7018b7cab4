//! Empty non-terminals.

use super::SOA;
use super::world::{EDNS, QueryOptions, World, web};
use crate::RecordType;
use muster_model::ServiceSpec;

fn world() -> World {
    let mut world = World::new();
    world.node("db.Example.com", "10.0.0.1", &[]);
    world.service(
        "db.Example.com",
        ServiceSpec {
            tags: vec!["a.b".to_owned(), "v1".to_owned()],
            ..web(80)
        },
        &[],
    );
    world.service("db.Example.com", ServiceSpec::new("m", "db.Main"), &[]);
    world.service(
        "db.Example.com",
        ServiceSpec {
            tags: vec!["x.sick".to_owned()],
            ..ServiceSpec::new("sick", "sick")
        },
        &["critical"],
    );
    world.prepare("geo.near");
    world
}

#[test]
fn names_with_others_below_them_exist() {
    let mut world = world();
    let settled = "service node query addr dc1 dc dc1.dc service.dc1 node.dc1 query.dc1 addr.dc1 service.dc1.dc _dns-sd._udp _udp.service";
    let protocols = "_tcp _udp _tcp.dc1 _tcp.service _tcp.service.dc1 _tcp.query _tcp.web.service _udp.web.service.dc1";
    let found = "com.node example.com.node Com.node.dc1 b.web.service _v1.service _v1 main._tcp.service main._tcp near.query";
    for text in [settled, protocols, found]
        .iter()
        .flat_map(|texts| texts.split(' '))
    {
        for kind in [RecordType::A, RecordType::Ns, RecordType::Other(15)] {
            let response = world.ask(&format!("{text}.consul"), kind);
            assert_eq!(
                (response.rcode(), response.answers(), response.authorities()),
                ("NOERROR", vec![], vec![SOA.to_owned()]),
                "{text}"
            );
        }
    }
}

#[test]
fn names_with_nothing_below_them_do_not() {
    let mut world = world();
    let texts = "org.node ample.com.node x.db.example.com.node c.web.service _v2.service other._tcp.service far.query service.dc9 dc9 dc9.dc \
                 _tcp.none.service sick.sick.service _tcp.sick.service";
    for text in texts.split_whitespace() {
        assert_eq!(
            world.ask(&format!("{text}.consul"), RecordType::A).rcode(),
            "NXDOMAIN",
            "{text}"
        );
    }
}

#[test]
fn below_what_nobody_could_be_asked_about_anything_may_lie() {
    let response = world().ask_so(
        "com.node.consul",
        RecordType::A,
        QueryOptions {
            known: false,
            ..EDNS
        },
    );
    assert_eq!(response.rcode(), "SERVFAIL");
}

#[test]
fn names_that_begin_with_an_underscore_are_names_all_the_same() {
    let mut world = world();
    for name in ["mail_relay", "_x", "_tcp"] {
        world.service(
            "db.Example.com",
            ServiceSpec {
                tags: vec!["t".to_owned()],
                ..ServiceSpec::new(name, name)
            },
            &[],
        );
        for text in [
            format!("{name}.service"),
            format!("t.{name}.service"),
            format!("_{name}._tcp.service"),
            format!("_{name}._tcp"),
        ] {
            let response = world.ask(&format!("{text}.consul"), RecordType::A);
            assert_eq!(
                response.answers(),
                [format!("{text}.consul. 0 IN A 10.0.0.1")],
                "{text}"
            );
        }
    }
    world.settings.datacenter = muster_model::Datacenter::parse("_dc").unwrap();
    assert_eq!(
        world
            .ask("web.service._dc.consul", RecordType::A)
            .answers()
            .len(),
        1
    );
    assert_eq!(world.ask("_dc.consul", RecordType::A).rcode(), "NOERROR");
}
