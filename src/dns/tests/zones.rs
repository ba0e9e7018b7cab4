//! The apex, addresses, prepared queries and names outside the zone.

use super::SOA;
use super::world::{EDNS, PLAIN, World, name, web};
use crate::{
    Composer, DnsRequest, DnsTtl, Domain, InstanceOrder, LookupResult, QuestionContext,
    QuestionPlan, RecordType, Recursion, Soa, Transport, question,
};
use muster_model::{ServiceSpec, Timestamp};
use muster_query::Rows;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use std::time::Duration;

fn world() -> World {
    let mut world = World::new();
    for (node, address) in [
        ("s1", "10.0.0.1"),
        ("s2", "2001:db8::2"),
        ("s3", "10.0.0.3"),
        ("s4", "10.0.0.4"),
        ("s 5", "10.0.0.5"),
    ] {
        world.node(node, address, &[]);
        world.service(node, ServiceSpec::new("consul", "consul"), &["passing"]);
    }
    world.service("s4", ServiceSpec::new("consul", "consul"), &["critical"]);
    world
}

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

#[test]
fn the_zone_names_its_servers_and_where_they_are() {
    let mut world = world();
    let servers = SERVERS.map(|name| format!("consul. 0 IN NS {name}.node.dc1.consul."));
    let glue = [
        "s1.node.dc1.consul. 0 IN A 10.0.0.1",
        "s2.node.dc1.consul. 0 IN AAAA 2001:db8::2",
        "s3.node.dc1.consul. 0 IN A 10.0.0.3",
    ];
    let response = world.ask("consul", RecordType::Ns);
    assert_eq!(
        (response.answers(), response.additionals()),
        (servers.to_vec(), glue.map(str::to_owned).to_vec())
    );
    let response = world.ask("consul", RecordType::Soa);
    assert_eq!(
        (
            response.answers(),
            response.authorities(),
            response.additionals().len()
        ),
        (vec![SOA.to_owned()], servers.to_vec(), 3)
    );
}

#[test]
fn the_zone_is_there_without_its_servers() {
    let mut world = world();
    let unknown = super::world::QueryOptions {
        known: false,
        ..EDNS
    };
    assert_eq!(
        world.ask_so("consul", RecordType::Soa, unknown).answers(),
        [SOA]
    );
    assert_eq!(
        world.ask_so("consul", RecordType::Ns, unknown).rcode(),
        "SERVFAIL"
    );
    // The apex never has an address, so this needs no lookup.
    let response = world.ask_so("consul", RecordType::A, unknown);
    assert_eq!(
        (response.rcode(), response.authorities()),
        ("NOERROR", vec![SOA.to_owned()])
    );
}

#[test]
fn the_zones_record_is_as_configured() {
    let mut world = world();
    world.settings.soa = Soa {
        refresh: 1,
        retry: 2,
        expire: 3,
        min_ttl: DnsTtl::of_secs(60),
    };
    let response = world.ask("none.service.consul", RecordType::A);
    assert_eq!(
        response.authorities(),
        ["consul. 60 IN SOA ns.consul. hostmaster.consul. 1700000000 1 2 3 60"]
    );
}

#[test]
fn names_of_no_form_are_no_names() {
    let mut world = world();
    for text in [
        "x.foo.consul",
        "ns.consul",
        "connect.consul",
        "web.connect.consul",
        "consul.service.nowhere.consul",
        "nowhere.consul",
    ] {
        let response = world.ask(text, RecordType::A);
        assert_eq!(
            (response.rcode(), response.answers(), response.authorities()),
            ("NXDOMAIN", vec![], vec![SOA.to_owned()]),
            "{text}"
        );
    }
}

#[test]
fn an_address_can_be_a_name() {
    let mut world = world();
    assert_eq!(
        world.ask("0A000005.addr.consul", RecordType::A).answers(),
        ["0A000005.addr.consul. 0 IN A 10.0.0.5"]
    );
    let six = "20010db8000000000000000000000007.addr.dc2.consul";
    assert_eq!(
        world.ask(six, RecordType::Aaaa).answers(),
        [format!("{six}. 0 IN AAAA 2001:db8::7")]
    );
    let response = world.ask("0a000005.addr.consul", RecordType::Aaaa);
    assert_eq!(
        (
            response.rcode(),
            response.answers().len(),
            response.additionals().len()
        ),
        ("NOERROR", 0, 1)
    );
    for text in [
        "0a0000.addr.consul",
        "0a00000g.addr.consul",
        "+a000005.addr.consul",
        "x.0a000005.addr.consul",
    ] {
        assert_eq!(world.ask(text, RecordType::A).rcode(), "NXDOMAIN", "{text}");
    }
}

#[test]
fn an_address_has_the_name_of_its_node_or_else_of_its_service() {
    let mut world = world();
    world.service(
        "s1",
        ServiceSpec {
            address: "10.7.7.7".to_owned(),
            ..web(80)
        },
        &["critical"],
    );
    let of = |world: &mut World, text: &str| {
        let response = world.ask(text, RecordType::Ptr);
        (
            response.rcode(),
            response.answers(),
            response.message.metadata.authoritative,
        )
    };
    let ptr = |text: &str, name: &str| ("NOERROR", vec![format!("{text}. 0 IN PTR {name}")], true);
    assert_eq!(
        of(&mut world, "1.0.0.10.in-addr.arpa"),
        ptr("1.0.0.10.in-addr.arpa", "s1.node.dc1.consul.")
    );
    assert_eq!(
        of(&mut world, "7.7.7.10.in-addr.arpa"),
        ptr("7.7.7.10.in-addr.arpa", "web.service.dc1.consul.")
    );
    let six = format!("2.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(23));
    assert_eq!(of(&mut world, &six), ptr(&six, "s2.node.dc1.consul."));
    let response = world.ask("9.9.9.9.in-addr.arpa", RecordType::Ptr);
    assert_eq!(
        (response.rcode(), response.authorities()),
        ("NXDOMAIN", vec![SOA.to_owned()])
    );
}

#[test]
fn others_names_are_the_recursors_or_refused() {
    let mut world = world();
    let response = world.ask("www.example.test", RecordType::A);
    assert_eq!(
        (
            response.rcode(),
            response.answers(),
            response.message.metadata.authoritative
        ),
        ("REFUSED", vec![], false)
    );
    world.settings.recursion = Recursion::Offered;
    let response = world.ask("www.example.test", RecordType::A);
    assert_eq!(
        (
            response.rcode(),
            response.message.metadata.recursion_available
        ),
        ("SERVFAIL", true)
    );
    assert!(
        world
            .ask("none.node.consul", RecordType::A)
            .message
            .metadata
            .recursion_available
    );
    assert_eq!(
        world.ask("9.9.9.9.in-addr.arpa", RecordType::Ptr).rcode(),
        "SERVFAIL",
        "recursors may know it, and none answered"
    );
}

#[test]
fn both_domains_hold_the_same_and_answers_stay_in_the_one_that_was_asked() {
    let mut world = world();
    (world.settings.domain, world.settings.alt_domain) = (
        Domain::parse("corp").unwrap(),
        Some(Domain::parse("alt.test").unwrap()),
    );
    world.service("s1", web(80), &[]);
    let response = world.ask("web.service.alt.test", RecordType::Srv);
    assert_eq!(
        response.answers(),
        ["web.service.alt.test. 0 IN SRV 1 1 80 s1.node.dc1.alt.test."]
    );
    assert_eq!(
        response.additionals(),
        ["s1.node.dc1.alt.test. 0 IN A 10.0.0.1"]
    );
    assert!(
        world
            .ask("alt.test", RecordType::Ns)
            .answers()
            .contains(&"alt.test. 0 IN NS s1.node.dc1.alt.test.".to_owned())
    );
    world.service(
        "s1",
        ServiceSpec {
            address: "web.service.corp".to_owned(),
            ..ServiceSpec::new("to", "to")
        },
        &[],
    );
    let response = world.ask("to.service.alt.test", RecordType::A);
    assert_eq!(
        (response.answers(), response.follow),
        (
            vec!["to.service.alt.test. 0 IN CNAME web.service.alt.test.".to_owned()],
            vec![name("web.service.alt.test")]
        )
    );
    assert_eq!(
        world.ask("to.service.alt.test", RecordType::Srv).answers(),
        ["to.service.alt.test. 0 IN SRV 1 1 0 web.service.alt.test."]
    );
    assert_eq!(
        world.ask("to.service.corp", RecordType::Cname).answers(),
        ["to.service.corp. 0 IN CNAME web.service.corp."]
    );
    assert_eq!(
        world
            .ask("1.0.0.10.in-addr.arpa", RecordType::Ptr)
            .answers(),
        ["1.0.0.10.in-addr.arpa. 0 IN PTR s1.node.dc1.corp."]
    );
    // Resolvers reject a negative response that carries another zone's SOA.
    let soa = "alt.test. 0 IN SOA ns.alt.test. hostmaster.alt.test. 1700000000 3600 600 86400 0";
    assert_eq!(
        world
            .ask("none.service.alt.test", RecordType::A)
            .authorities(),
        [soa]
    );
    assert_eq!(
        world.ask("web.service.consul", RecordType::A).rcode(),
        "REFUSED"
    );
}

#[test]
fn a_prepared_query_answers_with_what_it_chose_in_its_order() {
    let mut world = world();
    assert_eq!(
        world.ask("q.query.consul", RecordType::A).rcode(),
        "NXDOMAIN"
    );
    world.fleet(3, |n| format!("n{n}"));
    let message = question(
        7,
        super::world::name("q.query.consul").as_name(),
        RecordType::Srv,
    );
    let request = DnsRequest::read(&message, Transport::Udp).unwrap();
    let plan = QuestionPlan::of(request.name, request.kind, &world.settings);
    assert_eq!(
        plan,
        QuestionPlan::PreparedQuery {
            name: "q".to_owned()
        }
    );
    let query = muster_query::Query::HealthService {
        service: "web".to_owned(),
        choice: Default::default(),
    };
    let Rows::Instances(instances) = query.answer(&world.state).rows.into_rows() else {
        panic!("instances")
    };
    let executed = |ttl| LookupResult::Executed {
        instances: &instances,
        service: "web",
        datacenter: "dc2",
        order: InstanceOrder::AsFound,
        ttl,
        age: Duration::ZERO,
    };
    let query = QuestionContext {
        settings: &world.settings,
        request: &request,
        plan: &plan,
        found: executed(Some(DnsTtl::of_secs(7))),
    };
    let mut composer = Composer::default();
    composer.choose(&query, &mut ChaCha8Rng::seed_from_u64(3));
    let composed = composer.compose(&query, &[], Timestamp::default());
    let response = super::world::response(&request, composer.message(), composed, Vec::new());
    let reported: Vec<String> = response
        .message
        .answers
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        reported,
        [0, 1, 2].map(|n| format!("q.query.consul. 7 IN SRV 1 1 80 n{n}.node.dc2.consul."))
    );
}

#[test]
fn the_name_of_a_zone_is_written_as_we_write_it() {
    let response = world().ask_so("none.service.CONSUL", RecordType::A, PLAIN);
    assert_eq!(response.authorities(), [SOA]);
}
