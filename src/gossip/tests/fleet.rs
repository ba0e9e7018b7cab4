//! Large pools: a full member table, bulk syncs, the published member list, and direct queries.

use super::net::{
    Net, addr, drain, events, machine_among, name, packets, pass, profile, say, setup, start, tell,
};
use crate::frame::{LastingCondition, MemberRow};
use crate::packet::{Alive, ClaimKind, ProbeMessage, Rumor};
use crate::{
    DIRECT_BURST, EventKind, Gossip, GossipInput, GossipOutput, JoinRefusal, MAX_MEMBERS,
    MemberList, Profile, QuestionReply, QuestionSpec, Scope, Tags,
};
use muster_model::Machine;
use std::sync::Arc;
use std::time::Duration;

fn row(number: usize, mark: LastingCondition, age: u32) -> MemberRow {
    let addr = (std::net::Ipv4Addr::from(0x0b00_0000 + number as u32), 8301).into();
    let profile = Profile {
        addr,
        ..Profile::clone(&profile(number))
    };
    MemberRow {
        profile: profile.into(),
        incarnation: 0,
        mark,
        age,
    }
}

fn with_tag(mut row: MemberRow, key: &str, value: &str) -> MemberRow {
    let mut tags = row.profile.tags.as_map().clone();
    tags.insert(key.to_owned(), value.to_owned());
    Arc::make_mut(&mut row.profile).tags = Tags::parse(tags).unwrap();
    row
}

fn machine_with(rows: impl IntoIterator<Item = MemberRow>) -> Gossip {
    let mut machine = Gossip::new(start(), setup(1));
    machine.handle_rows(start(), rows.into_iter().collect(), &name(2));
    drain(&mut machine);
    machine
}

#[test]
fn departed_members_make_room_in_order_and_then_a_node_is_refused_by_name() {
    let departed = [
        row(2, LastingCondition::Failed, 9_000),
        row(3, LastingCondition::Left, 10),
        row(4, LastingCondition::Left, 20),
        with_tag(row(5, LastingCondition::Failed, 99_000), "role", "consul"),
    ];
    let live = (6..=MAX_MEMBERS).map(|number| row(number, LastingCondition::Here, 0));
    let mut machine = machine_with(departed.into_iter().chain(live));

    let mut join = |number: usize| {
        let profile = row(MAX_MEMBERS + number, LastingCondition::Here, 0).profile;
        let joined = machine.handle_alive(
            start(),
            Alive {
                profile,
                incarnation: 0,
            },
            None,
        );

        let evicted = events(&drain(&mut machine))
            .into_iter()
            .find(|it| it.kind == EventKind::Reaped);
        joined.map(|()| evicted.expect("one has made room").member.name().clone())
    };

    assert_eq!(
        [join(1), join(2), join(3)],
        [4, 3, 2].map(|number| Ok(name(number)))
    );
    assert_eq!(
        join(4),
        Err(JoinRefusal::Full {
            name: name(MAX_MEMBERS + 4)
        })
    );
    assert_eq!(
        (machine.stats().evicted, machine.stats().members_refused),
        (3, 1)
    );
}

#[test]
fn an_agent_that_joins_a_large_pool_does_not_broadcast_its_members() {
    let queued = |count: usize| {
        let rows = (2..count + 2).map(|number| row(number, LastingCondition::Here, 0));
        machine_with(rows).stats().broadcast_queue
    };
    assert_eq!([queued(200), queued(600)], [200, 0]);
}

#[test]
fn the_member_list_follows_the_table_and_shares_what_has_not_changed() {
    let mut machine = machine_among(1, &Vec::from_iter(2..200));
    let mut list = machine.member_list(&MemberList::default());
    let server = with_tag(row(200, LastingCondition::Here, 0), "role", "consul").profile;

    let rumors = [
        Rumor::Alive(Alive {
            profile: server,
            incarnation: 0,
        }),
        super::net::claim(ClaimKind::Failed, 200, 0, 2),
        super::net::claim(ClaimKind::Left, 7, 0, 7),
        super::net::claim(ClaimKind::Pruned, 200, 0, 2),
    ];
    for rumor in rumors {
        tell(&mut machine, start(), 2, vec![rumor]);
        let next = machine.member_list(&list);
        let fresh = MemberList::of(machine.members());

        assert_eq!(next.changes_since(&list).count(), 1);
        assert_eq!(
            (next.sorted(), next.servers()),
            (fresh.sorted(), fresh.servers())
        );
        assert_eq!(next.alive_count(), machine.stats().alive);

        let id = profile(200).id().unwrap();
        assert_eq!(next.with_id(id).next().cloned(), machine.member(&name(200)));
        list = next;
    }
}

fn ask_directly(members: impl IntoIterator<Item = usize>) -> GossipInput {
    GossipInput::AskDirectly {
        ticket: 7,
        id: 7,
        ask: QuestionSpec {
            name: "load".to_owned(),
            payload: Default::default(),
            scope: Scope::default(),
            patience: None,
            relays: 0,
            until: 100,
        },
        members: members.into_iter().map(name).collect(),
    }
}

fn asked(net: &Net) -> Vec<usize> {
    let outputs = net.outputs.iter();
    outputs
        .filter(|(_, it)| matches!(it, GossipOutput::Asked(_)))
        .map(|(member, _)| *member)
        .collect()
}

/// The members to which `outputs` send a direct query.
fn recipients(outputs: &[GossipOutput]) -> usize {
    let packets = packets(outputs).into_iter();
    packets
        .filter(|(_, it)| matches!(it.head, Some(ProbeMessage::Ask { .. })))
        .count()
}

#[test]
fn a_direct_query_reaches_its_member_once_although_the_first_datagram_is_lost() {
    let mut net = Net::formed(5);

    net.udp_cut.insert((1, 3));
    net.input(1, ask_directly([3]));
    net.run_for(Duration::from_millis(100));
    assert_eq!(asked(&net), [0; 0]);

    net.heal();
    net.run_for(Duration::from_secs(5));
    assert_eq!(asked(&net), [3]);
    assert!(
        net.machines
            .values()
            .all(|it| it.stats().question_time == 0)
    );
}

#[test]
fn a_direct_query_is_paced_and_not_repeated_to_those_that_respond() {
    let mut machine = machine_among(1, &Vec::from_iter(2..102));
    machine.handle(start(), ask_directly(2..102));
    assert_eq!(recipients(&drain(&mut machine)), DIRECT_BURST);

    let soon = start() + Duration::from_millis(100);
    assert_eq!(recipients(&pass(&mut machine, soon)), 100 - DIRECT_BURST);

    for number in 3..102 {
        let saying = crate::RelayedReply {
            question: 7,
            by: name(number),
            word: QuestionReply::Nothing,
        };
        say(
            &mut machine,
            soon,
            number,
            Some(ProbeMessage::Say(saying)),
            Vec::new(),
        );
    }
    assert_eq!(
        recipients(&pass(&mut machine, soon + Duration::from_secs(3))),
        2
    );
}

#[test]
fn a_retransmission_is_dropped_by_a_process_that_started_after_the_first_copy() {
    let mut asker = machine_among(1, &[2]);
    asker.handle(start(), ask_directly([2]));
    drain(&mut asker);
    let later = start() + Duration::from_millis(600);
    let repeated = packets(&pass(&mut asker, later))
        .into_iter()
        .find_map(|(to, packet)| {
            packet
                .head
                .filter(|head| to == addr(2) && matches!(head, ProbeMessage::Ask { .. }))
        });

    for (started, is_delivered) in [
        (start(), true),
        (start() + Duration::from_millis(300), false),
    ] {
        let mut member = Gossip::new(started, setup(2));
        let outputs = say(&mut member, later, 1, repeated.clone(), Vec::new());
        assert_eq!(
            outputs
                .iter()
                .any(|it| matches!(it, GossipOutput::Asked(_))),
            is_delivered
        );
    }
}
