//! Recursors' messages.

use super::world::{World, name, web};
use crate::{
    DnsRequest, DnsSettings, FollowedTarget, InstanceOrder, LookupResult, QuestionContext,
    QuestionPlan, RecordType, RecursorReply, Transport, judge, question, read_records,
    upstream_question, with_id, without_opt,
};
use hickory_proto::op::Message;
use muster_model::ServiceSpec;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use std::time::Duration;

/// A reply with these flags, and `count` records after the question.
fn reply(asked: &[u8], flags: [u8; 2], count: u8, records: &[u8]) -> Vec<u8> {
    let mut reply = [asked, records].concat();
    reply[2..4].copy_from_slice(&flags);
    reply[7] = count;
    reply
}

#[test]
fn a_question_for_a_recursor_is_one_that_others_read() {
    let mut asked = question(0xABCD, name("www.example.test").as_name(), RecordType::Aaaa);
    with_id(&mut asked, 7);
    let message = Message::from_vec(&asked).unwrap();
    assert_eq!(
        (message.metadata.id, message.metadata.recursion_desired),
        (7, true)
    );
    assert_eq!(message.queries[0].to_string(), "www.example.test. IN AAAA");
}

#[test]
fn only_an_answer_to_what_was_asked_counts() {
    let asked = question(7, name("www.example.test").as_name(), RecordType::A);
    let verdict = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut reply = reply(&asked, [0x81, 0x80], 0, &[]);
        change(&mut reply);
        judge(&asked, &reply)
    };
    assert_eq!(verdict(&|_| {}), RecursorReply::Answers);
    assert_eq!(verdict(&|reply| reply[3] |= 3), RecursorReply::Answers);
    assert_eq!(verdict(&|reply| reply[2] |= 2), RecursorReply::Truncated);
    for rcode in [1, 2, 4, 5] {
        assert_eq!(verdict(&|reply| reply[3] |= rcode), RecursorReply::Fails);
    }
    assert_eq!(
        verdict(&|reply| (reply[3], reply[5]) = (0x81, 0)),
        RecursorReply::Fails
    );
    assert_eq!(verdict(&|reply| reply[13] = b'W'), RecursorReply::Answers);
    for foreign in [
        &(|reply: &mut Vec<u8>| reply[1] = 8) as &dyn Fn(&mut Vec<u8>),
        &|reply| reply[2] = 1,
        &|reply| reply[13] = b'x',
        &|reply| *reply.last_mut().unwrap() = 3,
        &|reply| reply.truncate(20),
        &|reply| reply.truncate(5),
        &|reply| reply[5] = 0,
    ] {
        assert_eq!(verdict(foreign), RecursorReply::Foreign);
    }
}

#[test]
fn addresses_are_read_along_the_way_to_them() {
    let asked = question(7, name("www.example.test").as_name(), RecordType::A);
    let cname = b"\xc0\x0c\0\x05\0\x01\0\0\0\x3c\0\x06\x03cdn\xc0\x10";
    let address = b"\x03CDN\xc0\x10\0\x01\0\x01\0\0\0\x05\0\x04\xc6\x33\x64\x07";
    let other = b"\x05other\0\0\x01\0\x01\0\0\0\x05\0\x04\x01\x02\x03\x04";
    let whole = reply(
        &asked,
        [0x81, 0x80],
        3,
        &[&cname[..], other, address].concat(),
    );
    let records = read_records(&whole, name("www.example.test").as_name());
    let told: Vec<(String, u32, FollowedTarget)> = records
        .into_iter()
        .map(|record| {
            (
                record.owner.to_string(),
                record.ttl.as_secs(),
                record.content,
            )
        })
        .collect();
    assert_eq!(
        told,
        [
            (
                "www.example.test.".to_owned(),
                60,
                FollowedTarget::Alias(name("cdn.example.test"))
            ),
            (
                "CDN.example.test.".to_owned(),
                5,
                FollowedTarget::Address([198, 51, 100, 7].into())
            ),
        ]
    );
    assert!(read_records(&whole[..40], name("www.example.test").as_name()).is_empty());
}

#[test]
fn a_recursor_hears_what_the_asker_wants_and_nothing_of_who_it_is() {
    let cookie = b"\0\0\x29\x10\0\0\0\x80\0\0\x0c\0\x0a\0\x08ABCDEFGH";
    let mut message = [
        &question(7, name("www.example.test").as_name(), RecordType::A)[..],
        cookie,
    ]
    .concat();
    (message[3], message[11]) = (0x10, 1);
    let request = DnsRequest::read(&message, Transport::Udp).unwrap();
    let asked = upstream_question(&request, request.name, request.kind);
    let read = Message::from_vec(&asked).unwrap();
    let edns = read.edns.as_ref().unwrap();
    assert_eq!(
        (
            edns.max_payload(),
            edns.flags().dnssec_ok,
            read.metadata.checking_disabled
        ),
        (1232, true, true)
    );
    assert!(
        read.metadata.recursion_desired && !asked.windows(8).any(|window| window == b"ABCDEFGH")
    );
    let bare = without_opt(&asked).unwrap();
    assert!(Message::from_vec(&bare).unwrap().edns.is_none() && without_opt(&bare).is_none());
}

#[test]
fn an_answer_cut_short_before_its_first_address_says_so() {
    let asked = question(7, name("www.example.test").as_name(), RecordType::A);
    let records = |flags| {
        read_records(
            &reply(&asked, flags, 0, &[]),
            name("www.example.test").as_name(),
        )
    };
    assert_eq!(
        records([0x83, 0x80])
            .into_iter()
            .map(|record| record.content)
            .collect::<Vec<_>>(),
        [FollowedTarget::CutShort]
    );
    assert!(records([0x81, 0x80]).is_empty());
    assert_eq!(
        records([0x81, 0x83])[0].content,
        FollowedTarget::Nonexistent
    );
}

/// The result of an internal lookup of `text`.
fn inner(world: &World, text: &str, kind: RecordType) -> Vec<FollowedTarget> {
    let asked = name(text);
    let message = question(1, name("outer.service.consul").as_name(), kind);
    let outer = DnsRequest::read(&message, Transport::Udp).unwrap();
    let request = outer.about(asked.as_name());
    let settings: &DnsSettings = &world.settings;
    let plan = QuestionPlan::of(request.name, kind, settings);
    let answer = match &plan {
        QuestionPlan::Ask(ask) => Some(ask.query.answer(&world.state)),
        QuestionPlan::Settled(_) | QuestionPlan::PreparedQuery { .. } | QuestionPlan::Recurse => {
            None
        }
    };
    let found = match &answer {
        Some(answer) => LookupResult::Rows {
            rows: &answer.rows,
            order: InstanceOrder::Shuffled,
            age: Duration::ZERO,
        },
        None => LookupResult::Nothing,
    };
    let records = QuestionContext {
        settings,
        request: &request,
        plan: &plan,
        found,
    }
    .records(&mut ChaCha8Rng::seed_from_u64(1));
    assert!(records.iter().all(|record| record.owner == asked));
    records.into_iter().map(|record| record.content).collect()
}

#[test]
fn names_of_ours_are_followed_in_the_catalog() {
    let mut world = World::new();
    world.node("n1", "10.0.0.1", &[]);
    world.node("n2", "n1.node.consul", &[]);
    world.service("n1", web(80), &[]);
    world.service("n1", web(81), &[]);
    world.service(
        "n1",
        ServiceSpec {
            address: "web.service.consul".to_owned(),
            ..ServiceSpec::new("to", "to")
        },
        &[],
    );
    let address = vec![FollowedTarget::Address([10, 0, 0, 1].into())];
    assert_eq!(inner(&world, "n1.node.consul", RecordType::A), address);
    assert_eq!(inner(&world, "web.service.consul", RecordType::A), address);
    assert_eq!(
        inner(&world, "0a000001.addr.consul", RecordType::A),
        address
    );
    assert_eq!(
        inner(&world, "n2.node.consul", RecordType::A),
        [FollowedTarget::Alias(name("n1.node.consul"))]
    );
    assert_eq!(
        inner(&world, "to.service.consul", RecordType::Aaaa),
        [FollowedTarget::Alias(name("web.service.consul"))]
    );
    assert!(
        inner(&world, "web.service.consul", RecordType::Aaaa).is_empty()
            && inner(&world, "www.example.test", RecordType::A).is_empty()
    );
}
