//! Extensions beyond Consul: SVCB and HTTPS, extended errors, DNS-SD, client subnets and cookies.

use super::world::{EDNS, PLAIN, QueryOptions, Received, World, pairs, web};
use crate::{CookieSecret, DnsRequest, Name, RecordType, Transport};
use muster_model::ServiceSpec;
use std::time::Duration;

fn world() -> World {
    let mut world = World::new();
    world.node("n1", "10.0.0.1", &[]);
    world.service(
        "n1",
        ServiceSpec {
            meta: pairs(&[("alpn", "h2, http/1.1")]),
            ..web(8443)
        },
        &[],
    );
    world.service(
        "n1",
        ServiceSpec {
            meta: pairs(&[("alpn", "h3")]),
            address: "2001:db8::7".to_owned(),
            ..web(8444)
        },
        &[],
    );
    world.service("n1", web(80), &[]);
    world
}

#[test]
fn instances_that_say_their_protocols_are_told_with_them() {
    let mut world = world();
    let reported = [
        "1 20010db8000000000000000000000007.addr.dc1.consul. alpn=h3 port=8444 ipv6hint=2001:db8::7",
        "1 n1.node.dc1.consul. alpn=h2,http/1.1 port=8443 ipv4hint=10.0.0.1",
    ];
    for (kind, word) in [(RecordType::Https, "HTTPS"), (RecordType::Svcb, "SVCB")] {
        let response = world.ask_so("web.service.consul", kind, EDNS);
        let answers: Vec<String> = response
            .answers()
            .iter()
            .map(|answer| answer.replace(", ", ",").replace([',', ' '], " "))
            .collect();
        let expected = reported.map(|reported| {
            format!("web.service.consul. 0 IN {word} {reported}").replace(',', " ")
        });
        let squeezed = |texts: &[String]| {
            texts
                .iter()
                .map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "))
                .collect::<Vec<_>>()
        };
        assert_eq!(squeezed(&answers), squeezed(&expected));
        assert_eq!(response.additionals().len(), 2);
    }
}

#[test]
fn protocols_that_cannot_be_written_are_none() {
    let mut world = World::new();
    world.node("n1", "10.0.0.1", &[]);
    for (port, alpn) in [
        (1, ""),
        (2, "h2,,h3"),
        (3, &*"x".repeat(256)),
        (4, &*"h2,".repeat(400)),
    ] {
        world.service(
            "n1",
            ServiceSpec {
                meta: pairs(&[("alpn", alpn)]),
                ..web(port)
            },
            &[],
        );
    }
    let response = world.ask("web.service.consul", RecordType::Https);
    assert_eq!(
        (
            response.rcode(),
            response.answers().len(),
            response.authorities().len()
        ),
        ("NOERROR", 0, 1)
    );
}

/// The extended error's code and text.
fn reason(response: &Received) -> Option<(u16, String)> {
    let option = option(response, 15)?;
    Some((
        u16::from_be_bytes([option[0], option[1]]),
        String::from_utf8(option[2..].to_vec()).unwrap(),
    ))
}

/// An option of the OPT record that ends an answer.
fn option(response: &Received, code: u16) -> Option<Vec<u8>> {
    use hickory_proto::rr::rdata::opt::EdnsCode;
    use hickory_proto::serialize::binary::BinEncodable;
    let option = response
        .message
        .edns
        .as_ref()?
        .option(EdnsCode::from(code))?;
    Some(option.to_bytes().unwrap())
}

#[test]
fn with_acls_an_empty_answer_does_not_claim_absence() {
    let mut world = World::new();
    world.settings.has_acls = true;

    let response = world.ask_so("web.service.consul", RecordType::A, EDNS);
    let why = "no instance of web is registered, or the DNS token may not read it";
    assert_eq!(reason(&response), Some((0, why.to_owned())));
}

#[test]
fn an_empty_answer_says_why() {
    let mut world = World::new();
    world.node("n1", "10.0.0.1", &[]);
    (1..=3).for_each(|port| world.service("n1", web(port), &["critical"]));
    for (text, code, why) in [
        ("web.service.consul", 0, "3 instances, none passing"),
        (
            "none.service.consul",
            0,
            "no instance of none is registered",
        ),
        (
            "v1.web.service.consul",
            0,
            "no instance of web has the tag v1",
        ),
        ("n9.node.consul", 0, "no node n9 is registered"),
        ("x.consul", 0, "no name in the zone has this form"),
        ("web.service.dc9.consul", 0, "no datacenter dc9 is known"),
        (
            "www.example.test",
            20,
            "name is outside the zone, and there are no recursors",
        ),
    ] {
        let response = world.ask_so(text, RecordType::A, EDNS);
        assert_eq!(reason(&response), Some((code, why.to_owned())), "{text}");
    }
    let response = world.ask_so(
        "web.service.consul",
        RecordType::A,
        QueryOptions {
            known: false,
            ..EDNS
        },
    );
    assert_eq!(
        reason(&response),
        Some((22, "no server answers".to_owned()))
    );
    assert_eq!(
        reason(&world.ask_so("n1.node.consul", RecordType::A, EDNS)),
        None
    );
}

#[test]
fn an_answer_from_before_contact_was_lost_says_so() {
    let mut world = world();
    let aged = |secs| QueryOptions {
        age: Duration::from_secs(secs),
        ..EDNS
    };
    assert_eq!(
        reason(&world.ask_so("web.service.consul", RecordType::A, aged(5))),
        None
    );
    let response = world.ask_so("web.service.consul", RecordType::A, aged(61));
    assert_eq!(
        (response.answers().len(), reason(&response)),
        (1, Some((3, "as of 61 s ago: no server answers".to_owned())))
    );
    assert_eq!(
        reason(&world.ask_so("none.service.consul", RecordType::A, aged(61))).map(|(code, _)| code),
        Some(19)
    );
}

#[test]
fn a_reason_that_has_no_room_is_left_out() {
    let mut world = World::new();
    let label = "x".repeat(62);
    let long = format!("{label}.{label}.{label}.node.consul");
    let response = world.ask_so(
        &long,
        RecordType::A,
        QueryOptions {
            edns: Some((512, &[])),
            ..PLAIN
        },
    );
    assert_eq!(response.rcode(), "NXDOMAIN");
    assert!(reason(&response).is_none_or(|(_, why)| why.len() <= 160));
}

#[test]
fn the_askers_subnet_comes_back_and_no_answer_is_for_it_alone() {
    let mut world = world();
    let subnet = [0, 8, 0, 7, 0, 1, 24, 0, 198, 51, 100];
    let response = world.ask_so(
        "web.service.consul",
        RecordType::A,
        QueryOptions {
            edns: Some((1232, &subnet)),
            ..PLAIN
        },
    );
    assert!(response.bytes.windows(11).any(|window| window == subnet));
    assert_eq!(
        response
            .message
            .edns
            .as_ref()
            .map(|edns| edns.max_payload()),
        Some(1232)
    );
    let response = world.ask_so(
        "q.query.consul",
        RecordType::A,
        QueryOptions {
            edns: Some((1232, &subnet)),
            ..PLAIN
        },
    );
    let scoped = [0, 8, 0, 7, 0, 1, 24, 24, 198, 51, 100];
    assert!(response.bytes.windows(11).any(|window| window == scoped));
}

#[test]
fn a_cookie_that_was_made_is_sent() {
    let secret = CookieSecret::new([7; 16]);
    let message = b"\0\x01\x01\0\0\x01\0\0\0\0\0\x01\x06consul\0\0\x06\0\x01\0\0\x29\x10\0\0\0\0\0\0\x0c\0\x0a\0\x08ABCDEFGH";
    let mut request = DnsRequest::read(message, Transport::Udp).unwrap();
    let cookie = request.edns.unwrap().cookie.unwrap();
    let full = secret.make(cookie.client, "10.0.0.9".parse().unwrap(), 1);
    request.cookie = Some(full);
    let world = World::new();
    let plan = crate::QuestionPlan::of(request.name, request.kind, &world.settings);
    let query = crate::QuestionContext {
        settings: &world.settings,
        request: &request,
        plan: &plan,
        found: crate::LookupResult::Unknown,
    };
    let mut composer = crate::Composer::default();
    composer.compose(&query, &[], muster_model::Timestamp::default());
    assert!(
        composer
            .message()
            .windows(24)
            .any(|window| window == full.as_bytes())
    );
}

#[test]
fn services_can_be_browsed_down_to_one_instance() {
    let mut world = world();
    let response = world.ask("_services._dns-sd._udp.consul", RecordType::Ptr);
    assert_eq!(
        response.answers(),
        ["_services._dns-sd._udp.consul. 0 IN PTR _web._tcp.consul."]
    );
    assert_eq!(
        world
            .ask("lb._dns-sd._udp.consul", RecordType::Ptr)
            .answers(),
        ["lb._dns-sd._udp.consul. 0 IN PTR consul."]
    );
    let response = world.ask("_web._tcp.consul", RecordType::Ptr);
    let instances = response.answers();
    assert_eq!(instances.len(), 3);
    assert!(
        instances
            .contains(&"_web._tcp.consul. 0 IN PTR web-8443\\@n1._web._tcp.consul.".to_owned()),
        "{instances:?}"
    );
    let one = Name::read(b"\x0bweb-8443@n1\x04_web\x04_tcp\x06consul\x00").unwrap();
    let srv = world.ask_name(one, RecordType::Srv, PLAIN).answers();
    assert_eq!(
        srv,
        ["web-8443\\@n1._web._tcp.consul. 0 IN SRV 1 1 8443 n1.node.dc1.consul."]
    );
    let txt = world.ask_name(one, RecordType::Txt, PLAIN).answers();
    assert_eq!(
        txt,
        ["web-8443\\@n1._web._tcp.consul. 0 IN TXT alpn=h2, http/1.1"]
    );
    let none = Name::read(b"\x07none@n1\x04_web\x04_tcp\x06consul\x00").unwrap();
    assert_eq!(
        world.ask_name(none, RecordType::Srv, PLAIN).rcode(),
        "NXDOMAIN"
    );
}
