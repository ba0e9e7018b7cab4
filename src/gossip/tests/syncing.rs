use super::net::{Net, addr, alive, claim, drain, name, pass, profile, setup, start, tags, tell};
use crate::frame::{self, SyncFrame};
use crate::packet::ClaimKind;
use crate::{
    EventKind, Gossip, GossipInput, GossipOutput, GossipSetup, MemberStatus, StreamEvent, StreamId,
    Tags,
};
use muster_config::GossipTuning;
use muster_model::{Datacenter, Machine, NodeName};
use std::time::Duration;

fn joined(net: &Net, n: usize) -> Option<(usize, Vec<String>)> {
    net.outputs.iter().find_map(|(by, output)| match output {
        GossipOutput::Joined {
            contacted,
            failures,
            ..
        } if *by == n => Some((
            *contacted,
            failures.iter().map(|(_, reason)| reason.clone()).collect(),
        )),
        _ => None,
    })
}

#[test]
fn a_joiner_knows_everybody_and_everybody_hears_of_it() {
    let mut net = Net::formed(5);
    net.machines.insert(6, Gossip::new(net.now, setup(6)));
    net.input(
        6,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(3)],
        },
    );
    net.run_for(Duration::from_secs(2));
    assert_eq!(joined(&net, 6), Some((1, vec![])));
    for n in 1..=6 {
        assert!(
            (1..=6).all(|m| net.status(n, m) == MemberStatus::Alive),
            "n{n} knows all"
        );
    }
}

#[test]
fn a_join_says_of_each_address_why_it_failed() {
    let mut net = Net::strangers(1);
    net.input(
        1,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(7), addr(8), addr(1)],
        },
    );
    net.run_for(Duration::from_secs(1));
    assert_eq!(
        joined(&net, 1),
        Some((0, vec!["no route".to_owned(), "no route".to_owned()]))
    );
    net.outputs.clear();
    net.input(
        1,
        GossipInput::Join {
            ticket: 2,
            addrs: vec![addr(1)],
        },
    );
    assert_eq!(
        joined(&net, 1),
        Some((1, vec![])),
        "whoever asks only for itself has itself"
    );
}

#[test]
fn joins_beyond_the_bounds_are_answered_at_once() {
    let mut net = Net::strangers(1);
    for ticket in 0..=64 {
        net.input(
            1,
            GossipInput::Join {
                ticket,
                addrs: vec![addr(7)],
            },
        );
    }
    assert_eq!(
        joined(&net, 1),
        Some((
            0,
            vec!["64 joins are under way: try again later".to_owned()]
        ))
    );
    net.run_for(Duration::from_secs(1));
    net.outputs.clear();
    let many = (0..300)
        .map(|n| ([10, 1, (n / 200) as u8, (n % 200) as u8 + 10], 8301).into())
        .collect();
    net.input(
        1,
        GossipInput::Join {
            ticket: 1,
            addrs: many,
        },
    );
    net.run_for(Duration::from_secs(1));
    let (contacted, reasons) = joined(&net, 1).unwrap();
    assert_eq!((contacted, reasons.len()), (0, 300));
    assert_eq!(
        reasons
            .iter()
            .filter(|reason| *reason == "more than 256 addresses in one join")
            .count(),
        44
    );
}

#[test]
fn a_joiner_of_another_datacenter_is_told_why() {
    let mut net = Net::strangers(1);
    let other = crate::Tags::parse([("dc".to_owned(), "dc2".to_owned())].into()).unwrap();
    let stranger = GossipSetup {
        tags: other,
        datacenter: Datacenter::parse("dc2").ok(),
        ..setup(2)
    };
    net.machines.insert(2, Gossip::new(net.now, stranger));
    net.input(
        2,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(1)],
        },
    );
    net.run_for(Duration::from_secs(1));
    assert_eq!(
        joined(&net, 2),
        Some((
            0,
            vec!["Member 'n1' part of wrong datacenter 'dc1'".to_owned()]
        ))
    );
}

#[test]
fn a_joiner_with_a_living_members_name_or_id_is_told_why() {
    for (n, id, reason) in [
        (2, 9, "node name n2 is taken"),
        (9, 2, "Member 'n9' has conflicting node ID"),
    ] {
        let mut net = Net::formed(2);
        let twin = GossipSetup {
            name: name(n),
            addr: addr(9),
            tags: tags(id),
            ..setup(9)
        };
        net.machines.insert(9, Gossip::new(net.now, twin));
        net.input(
            9,
            GossipInput::Join {
                ticket: 1,
                addrs: vec![addr(1)],
            },
        );
        net.run_for(Duration::from_secs(1));
        let (contacted, reasons) = joined(&net, 9).unwrap();
        assert!(
            contacted == 0 && reasons[0].starts_with(reason),
            "{reasons:?}"
        );
        assert!(
            net.outputs
                .iter()
                .any(|(by, output)| *by == 1 && matches!(output, GossipOutput::Conflict(_))),
            "the operator hears of it"
        );
        assert_eq!(net.machines[&1].members().count(), 2);
    }
}

/// Frames of one sync between two members that know 200.
fn frames_of_a_sync(differ: impl FnOnce(&mut Gossip)) -> Vec<SyncFrame> {
    let mut net = Net::strangers(2);
    for n in 1..=2 {
        let members = (1..=200).map(|n| (profile(n), 0));
        net.machines.get_mut(&n).unwrap().acquaint(start(), members);
    }
    differ(net.machines.get_mut(&1).unwrap());
    net.outputs.clear();
    net.input(
        2,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(1)],
        },
    );
    net.run_for(Duration::from_millis(20));
    let sent = net.outputs.iter().filter_map(|(_, output)| match output {
        GossipOutput::StreamSend { frame, .. } => Some(frame::decode(frame).unwrap()),
        _ => None,
    });

    let mut frames: Vec<_> = sent.collect();
    let sync = frames.split_off(2);
    assert!(
        matches!(
            frames[..],
            [SyncFrame::Open(_), SyncFrame::Introduction { .. }]
        ),
        "a join first agrees on labels: {frames:?}"
    );
    sync
}

#[test]
fn equal_tables_cost_two_small_frames() {
    let frames = frames_of_a_sync(|_| {});
    assert!(
        matches!(frames.as_slice(), [SyncFrame::Open(_), SyncFrame::Same]),
        "{frames:?}"
    );
    let quiet = SyncFrame::Open(frame::SyncOpening {
        from: name(1),
        versions: crate::Versions::OURS,
        own: None,
        root: u64::MAX,
        lore: Default::default(),
    });
    assert!(frame::encode(&quiet).len() + frame::encode(&SyncFrame::Same).len() < 32);
}

#[test]
fn only_what_differs_is_sent_in_full() {
    let frames = frames_of_a_sync(|machine| {
        tell(
            machine,
            start(),
            50,
            vec![alive(50, 3), claim(ClaimKind::Left, 60, 0, 60)],
        );
    });
    let [
        SyncFrame::Open(_),
        SyncFrame::Buckets { .. },
        SyncFrame::Digests { buckets },
        SyncFrame::Rows { rows, .. },
        SyncFrame::Rows { rows: back, .. },
    ] = frames.as_slice()
    else {
        panic!("{frames:?}")
    };
    assert!(buckets.len() <= 2, "{} buckets", buckets.len());
    let mut sent: Vec<_> = rows.iter().map(|row| row.profile.name.clone()).collect();
    sent.sort();
    assert_eq!(sent, [name(50), name(60)]);
    assert!(back.len() <= 1);
}

#[test]
fn a_member_that_missed_a_broadcast_is_put_right_within_seconds() {
    let mut net = Net::formed(4);
    net.run_for(Duration::from_secs(40));
    let before = net.machines[&1].stats().syncs;
    // Only n1 receives it.
    let hearer = net.machines.get_mut(&1).unwrap();
    tell(hearer, net.now, 3, vec![alive(3, 7)]);
    hearer.broadcasts.clear();
    hearer.timers.spread = None;
    net.run_for(Duration::from_secs(20));
    assert!(net.machines[&1].stats().syncs > before);
    for n in [1, 2, 4] {
        assert!(
            net.machines[&n].member(&name(3)).unwrap().incarnation >= 7,
            "n{n}"
        );
    }
}

#[test]
fn a_sync_tells_of_a_death_as_a_suspicion_only() {
    let mut net = Net::formed(3);
    let believer = net.machines.get_mut(&1).unwrap();
    tell(
        believer,
        start(),
        3,
        vec![claim(ClaimKind::Failed, 3, 0, 1)],
    );
    // Only the sync may spread it.
    believer.broadcasts.clear();
    believer.timers.spread = None;
    net.input(
        2,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(1)],
        },
    );
    net.run_for(Duration::from_secs(10));
    let failed_at_2 = net
        .events
        .iter()
        .any(|(_, by, event)| *by == 2 && event.kind == EventKind::Failed);
    assert!(
        !failed_at_2,
        "n3 answers n2: it is asked to refute, not buried"
    );
    assert_eq!(
        (net.status(1, 3), net.status(2, 3)),
        (MemberStatus::Alive, MemberStatus::Alive)
    );
}

#[test]
fn a_pool_of_thousands_is_sent_in_several_frames() {
    let mut net = Net::strangers(2);
    let many = (10..3000).map(|n| {
        let mut profile = crate::Profile::clone(&profile(3));
        profile.name = name(n);
        profile.tags = tags(n);
        (profile.into(), 0)
    });
    net.machines.get_mut(&1).unwrap().acquaint(start(), many);
    net.input(
        2,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(1)],
        },
    );
    net.run_for(Duration::from_millis(20));
    let rows = net.outputs.iter().filter(|(by, output)| {
        *by == 1 && matches!(output, GossipOutput::StreamSend { frame, .. } if matches!(frame::decode(frame), Ok(SyncFrame::Rows { .. })))
    });
    assert!(rows.count() >= 2);
    assert_eq!(net.machines[&2].members().count(), 2 + 2990);
}

#[test]
fn streams_beyond_the_bound_and_frames_out_of_turn_are_closed() {
    let mut machine = Gossip::new(start(), setup(1));
    let open = |machine: &mut Gossip, n: u64| {
        machine.handle(
            start(),
            GossipInput::Stream {
                id: StreamId::Accepted(n),
                event: StreamEvent::Opened,
            },
        );
        drain(machine)
    };
    for n in 0..1024 {
        assert_eq!(open(&mut machine, n), []);
    }
    let refused = open(&mut machine, 1024);
    let [
        GossipOutput::StreamSend { frame, .. },
        GossipOutput::StreamClose {
            id: StreamId::Accepted(1024),
        },
    ] = &refused[..]
    else {
        panic!("{refused:?}");
    };
    assert!(frame.ends_with(b"1024 gossip connections, its limit"));
    assert_eq!(machine.stats().streams_refused, 1);
    let frame = frame::encode(&SyncFrame::Same).into();
    machine.handle(
        start(),
        GossipInput::Stream {
            id: StreamId::Accepted(5),
            event: StreamEvent::Frame(frame),
        },
    );
    assert_eq!(
        drain(&mut machine),
        [GossipOutput::StreamClose {
            id: StreamId::Accepted(5)
        }]
    );
    assert_eq!(open(&mut machine, 2000), [], "a place is free again");
}

#[test]
fn syncs_beyond_those_answered_at_once_wait_their_turn() {
    let mut machine = Gossip::new(start(), setup(1));
    let open = SyncFrame::Open(frame::SyncOpening {
        from: name(2),
        versions: crate::Versions::OURS,
        own: None,
        root: 0,
        lore: Default::default(),
    });
    let mut answered = Vec::new();
    let mut on_stream = |machine: &mut Gossip, n: u64, event: StreamEvent| {
        machine.handle(
            start(),
            GossipInput::Stream {
                id: StreamId::Accepted(n),
                event,
            },
        );
        let text = drain(machine);
        answered.extend(text.iter().filter_map(|output| {
            if let GossipOutput::StreamSend { id, .. } = output {
                Some(*id)
            } else {
                None
            }
        }));
        answered.len()
    };
    for n in 1..=70 {
        on_stream(&mut machine, n, StreamEvent::Opened);
        on_stream(
            &mut machine,
            n,
            StreamEvent::Frame(frame::encode_labelled(None, &open).into()),
        );
    }
    let closed = || StreamEvent::Closed {
        reason: "gone".to_owned(),
    };
    assert_eq!(
        on_stream(&mut machine, 66, closed()),
        64,
        "one that waits gives up"
    );
    assert_eq!(on_stream(&mut machine, 3, closed()), 65);
    assert_eq!(on_stream(&mut machine, 4, closed()), 66);
    assert_eq!(
        answered[64..],
        [StreamId::Accepted(65), StreamId::Accepted(67)]
    );
}

#[test]
fn a_member_of_an_earlier_life_is_dialled_until_it_answers() {
    let mut net = Net::strangers(2);
    net.cut_off(1);
    net.input(
        1,
        GossipInput::Remember {
            addrs: vec![addr(2)],
        },
    );
    net.run_for(Duration::from_secs(600));
    let dials = |net: &Net| {
        net.outputs
            .iter()
            .filter(|(by, output)| *by == 1 && matches!(output, GossipOutput::Dial { .. }))
            .count()
    };
    assert!(
        dials(&net) >= 60,
        "about every ten seconds: {}",
        dials(&net)
    );
    net.heal();
    net.run_for(Duration::from_secs(11));
    assert_eq!(
        (net.status(1, 2), net.status(2, 1)),
        (MemberStatus::Alive, MemberStatus::Alive)
    );
}

/// Seed 5029 of the scenario `federation` left a client agent without its servers, which had all moved.
#[test]
fn a_member_of_an_earlier_life_is_found_soon_among_dead_addresses() {
    let mut net = Net::strangers(3);
    net.input(
        1,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(2)],
        },
    );
    net.input(
        1,
        GossipInput::Remember {
            addrs: (3..21).map(addr).collect(),
        },
    );
    net.run_for(Duration::from_secs(8));
    assert_eq!(net.machines[&3].stats().alive, 3);
    let dials_to = |n| {
        net.outputs
            .iter()
            .filter(|(_, output)| matches!(output, GossipOutput::Dial { to, .. } if *to == addr(n)))
            .count()
    };
    assert!(
        (4..21).all(|n| (1..=4).contains(&dials_to(n))),
        "each is dialled, none over and over"
    );
}

/// Seed 1046 of the scenario `federation` left a datacenter without one server of another for 30 s.
#[test]
fn the_wan_pool_compares_a_change_with_three_members_within_three_seconds() {
    let tags = Tags::parse(
        [
            ("dc".to_owned(), "dc1".to_owned()),
            ("wan_join_port".to_owned(), addr(1).port().to_string()),
        ]
        .into(),
    )
    .unwrap();
    let (own, tuning) = (NodeName::parse("n1.dc1").unwrap(), GossipTuning::wan());
    let mut machine = Gossip::new(
        start(),
        GossipSetup {
            name: own,
            tags,
            datacenter: None,
            tuning,
            ..setup(1)
        },
    );
    machine.acquaint(start(), (2..9).map(|n| (profile(n), 0)));
    tell(
        &mut machine,
        start(),
        2,
        vec![claim(ClaimKind::Left, 8, 0, 8)],
    );
    let text = pass(&mut machine, start() + Duration::from_secs(3));
    assert!(
        text.iter()
            .filter(|output| matches!(output, GossipOutput::Dial { .. }))
            .count()
            >= 3,
        "{text:?}"
    );
}
