//! Response sizes and truncation.

use super::world::{EDNS, PLAIN, QueryOptions, Received, TCP, World};
use crate::{MAX_UDP_BYTES, RecordType, Truncation};
use std::collections::BTreeSet;

fn fleet(count: usize) -> World {
    let mut world = World::new();
    world.fleet(count, |n| format!("a-rather-long-node-name-{n:04}"));
    world
}

const WEB: &str = "web.service.consul";

#[test]
fn a_plain_datagram_holds_three_of_many_and_says_so_only_if_configured() {
    let mut world = fleet(6);
    let response = world.ask(WEB, RecordType::A);
    assert_eq!(
        (
            response.answers().len(),
            response.is_truncated(),
            response.composed.cut
        ),
        (3, false, Truncation::Some)
    );
    world.settings.enable_truncate = Some(true);
    assert!(world.ask(WEB, RecordType::A).is_truncated());
    world.settings.udp_answer_limit = 2;
    assert_eq!(world.ask(WEB, RecordType::A).answers().len(), 2);
    world.settings.udp_answer_limit = 100;
    assert_eq!(
        (
            world.ask(WEB, RecordType::A).answers().len(),
            world.ask(WEB, RecordType::A).is_truncated()
        ),
        (6, false)
    );
    assert_eq!(
        (
            world.ask_so(WEB, RecordType::A, TCP).answers().len(),
            world.ask_so(WEB, RecordType::A, EDNS).answers().len()
        ),
        (6, 6)
    );
}

#[test]
fn no_more_than_eight_are_ever_sent_plainly_and_at_least_one() {
    let mut world = fleet(20);
    world.settings.udp_answer_limit = 100;
    assert_eq!(world.ask(WEB, RecordType::A).answers().len(), 8);
    world.settings.udp_answer_limit = 0;
    assert_eq!(world.ask(WEB, RecordType::A).answers().len(), 1);
    // An EDNS size up to 512 behaves like no EDNS.
    assert_eq!(
        world
            .ask_so(
                WEB,
                RecordType::A,
                QueryOptions {
                    edns: Some((512, &[])),
                    ..PLAIN
                }
            )
            .answers()
            .len(),
        1
    );
}

#[test]
fn three_addresses_are_found_among_many_failing_and_repeated_ones() {
    let mut world = fleet(2);
    for number in 0..60 {
        let (address, status) = [
            ("10.9.9.9", "passing"),
            ("10.8.8.8", "critical"),
            ("fd00::1", "passing"),
        ][number % 3];
        world.node(&format!("more-{number}"), address, &[]);
        world.service(&format!("more-{number}"), super::world::web(80), &[status]);
    }
    world.settings.enable_truncate = Some(true);
    for _ in 0..20 {
        let response = world.ask("web.service.consul", RecordType::A);
        let count = |part: &str| {
            response
                .answers()
                .iter()
                .filter(|answer| answer.contains(part))
                .count()
        };
        assert_eq!(
            (
                ["", "10.9.9.9", "10.8.8.8"].map(count),
                response.is_truncated()
            ),
            ([3, 1, 0], false)
        );
    }
}

#[test]
fn every_instance_has_its_turn_among_the_three() {
    let mut world = fleet(6);
    let seen: BTreeSet<String> = (0..60)
        .flat_map(|_| world.ask(WEB, RecordType::A).answers())
        .collect();
    assert_eq!(seen.len(), 6);
}

#[test]
fn addresses_can_be_limited_however_they_are_asked_but_places_cannot() {
    let mut world = fleet(6);
    (
        world.settings.a_record_limit,
        world.settings.enable_truncate,
    ) = (2, Some(true));
    for kind in [RecordType::A, RecordType::Any] {
        let response = world.ask_so(WEB, kind, TCP);
        assert_eq!(
            (response.answers().len(), response.is_truncated()),
            (2, false)
        );
    }
    assert_eq!(world.ask_so(WEB, RecordType::Srv, TCP).answers().len(), 6);
}

fn datagram(size: u16) -> QueryOptions<'static> {
    QueryOptions {
        edns: Some((size, &[])),
        ..PLAIN
    }
}

/// The numbers of answers, of addresses and of TXT records.
fn counts(response: &Received) -> (usize, usize, usize) {
    let extras = response.additionals();
    let texts = extras.iter().filter(|it| it.contains("TXT")).count();
    (response.message.answers.len(), extras.len() - texts, texts)
}

#[test]
fn instances_come_first_then_their_addresses_then_metadata() {
    for (instances, size) in (1..=40).flat_map(|n| [513, 600, 1232, 4096].map(|size| (n, size))) {
        let response = fleet(instances).ask_so(WEB, RecordType::Srv, datagram(size));
        let (answers, addresses, texts) = counts(&response);

        // Owner, type, class, TTL, length, three numbers and the target; an address behind a pointer.
        let (each, address) = (2 + 10 + 6 + 29 + 17, 2 + 10 + 4);
        let room = usize::from(size) - response.bytes.len();
        assert!(answers == instances || room + addresses * address < each);
        assert!(addresses == answers || room < address && texts == 0);
        assert!(texts == 0 || response.bytes.len() <= 1232);
        assert_eq!(texts % 2, 0, "all of a node's records, or none");
        assert_eq!(response.is_truncated(), answers < instances);
    }
    assert_eq!(
        counts(&fleet(40).ask_so(WEB, RecordType::Srv, TCP)),
        (40, 40, 80)
    );
}

#[test]
fn a_partial_list_has_the_tc_bit_unless_that_is_turned_off() {
    let mut world = fleet(8);
    for (setting, expected) in [
        (None, [true, true, false]),
        (Some(true), [true; 3]),
        (Some(false), [false; 3]),
    ] {
        world.settings.enable_truncate = setting;
        let asked = [
            (WEB, RecordType::Srv),
            ("_web._tcp.service.consul", RecordType::Ptr),
            (WEB, RecordType::A),
        ];
        let responses = asked.map(|(name, kind)| world.ask(name, kind));

        assert_eq!(responses.each_ref().map(|it| it.answers().len()), [3; 3]);
        assert_eq!(responses.each_ref().map(Received::is_truncated), expected);
    }
}

#[test]
fn only_a_private_client_gets_a_datagram_above_4096_bytes() {
    let mut world = fleet(160);
    let mut ask = |is_private| {
        let options = QueryOptions {
            is_private,
            ..datagram(u16::MAX)
        };
        world.ask_so(WEB, RecordType::Srv, options)
    };

    assert_eq!(counts(&ask(true)), (160, 160, 0));
    let public = ask(false);
    assert!(public.is_truncated() && public.bytes.len() <= MAX_UDP_BYTES);
}

#[test]
fn thousands_of_places_fill_a_stream_to_its_brim() {
    let response = fleet(2000).ask_so(WEB, RecordType::Srv, TCP);
    assert!(response.bytes.len() > 65_400 && response.message.answers.len() > 1_000);
    assert_eq!(response.composed.cut, Truncation::Some);

    let response = fleet(500).ask_so(WEB, RecordType::Srv, TCP);
    let extras = response.message.additionals.iter();
    let targets: BTreeSet<String> = extras.map(|record| record.name.to_string()).collect();
    assert_eq!(
        targets.len(),
        500,
        "addresses of targets that no pointer reaches are named, too"
    );
}

#[test]
fn names_are_written_whole_where_they_should_be() {
    let mut world = fleet(2);
    let compressed = world.ask_so(WEB, RecordType::Srv, EDNS);
    world.settings.disable_compression = true;
    let whole = world.ask_so(WEB, RecordType::Srv, EDNS);
    assert_eq!(
        (compressed.answers(), compressed.additionals()),
        (whole.answers(), whole.additionals())
    );
    assert!(whole.bytes.len() > compressed.bytes.len() + 80);
    assert!(
        whole.bytes.windows(2).all(|pair| pair[0] < 0xC0),
        "a pointer"
    );
}

#[test]
fn the_first_place_is_told_even_if_its_company_has_no_room() {
    let mut world = World::new();
    let long = "x".repeat(500);
    world.node("n1", "10.0.0.1", &[("k", &long)]);
    world.service("n1", super::world::web(80), &[]);
    let response = world.ask(WEB, RecordType::Srv);
    assert_eq!(
        (response.answers().len(), response.additionals().len()),
        (1, 1)
    );
    assert_eq!(
        world.ask_so(WEB, RecordType::Srv, EDNS).additionals().len(),
        2
    );
}
