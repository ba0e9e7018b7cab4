use super::net::{addr, alive, claim, machine_among, name, profile, say, start, tell};
use crate::frame::{
    self, BucketDigests, Digest, EventSummary, LastingCondition, MemberRow, MissingEvents,
    SyncFrame, SyncOpening,
};
use crate::packet::{
    self, Alive, ClaimKind, DecodeError, MAX_INCARNATION, Packet, ProbeMessage, Rumor,
};
use crate::{
    CompactCoordinate, Gossip, GossipOutput, MAX_TAG_BYTES, Profile, Question, QuestionReply,
    RelayedReply, Scope, Tags, UserEvent, Versions,
};
use muster_model::Coordinate;
use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};
use proptest::sample::Index;
use std::sync::Arc;

fn coordinate() -> Coordinate {
    Coordinate::parse(
        &[0.01, -0.02, 0.0, 0.0, 0.0, 0.0, 0.0, 0.5],
        0.3,
        -0.001,
        0.0001,
    )
    .unwrap()
}

fn saying() -> RelayedReply {
    RelayedReply {
        question: u128::MAX,
        by: name(2),
        word: QuestionReply::Answer(b"42"[..].into()),
    }
}

fn event(at: u64) -> Arc<UserEvent> {
    let scope = Scope {
        node: "^n".to_owned(),
        service: "web".to_owned(),
        tag: "v[12]".to_owned(),
    };
    UserEvent {
        id: u128::MAX - u128::from(at),
        at,
        name: "deploy".to_owned(),
        payload: b"v42"[..].into(),
        scope,
        after: vec![(at - 1, u32::MAX), (1, 0)],
    }
    .into()
}

fn question() -> Arc<Question> {
    let (id, asker, reply_to) = (3, name(1), addr(1));
    let (name, payload, scope) = ("load".to_owned(), b"?"[..].into(), Scope::default());
    Question {
        id,
        at: 9,
        asker,
        reply_to,
        name,
        payload,
        scope,
        relays: 2,
        patience: 6400,
    }
    .into()
}

fn packets() -> Vec<Packet> {
    let heads = [
        None,
        Some(ProbeMessage::Ping {
            seq: 7,
            to: name(1),
            from: name(2),
        }),
        Some(ProbeMessage::Ack { seq: u32::MAX }),
        Some(ProbeMessage::Nack { seq: 0 }),
        Some(ProbeMessage::AskPing {
            seq: 300,
            to: name(1),
            addr: addr(1),
        }),
        Some(ProbeMessage::AckAt {
            seq: 7,
            position: CompactCoordinate::from(&coordinate()),
        }),
        Some(ProbeMessage::Say(saying())),
        Some(ProbeMessage::Pass {
            to: name(3),
            saying: saying(),
        }),
    ];
    let kinds = [
        ClaimKind::Suspect,
        ClaimKind::Failed,
        ClaimKind::Leaving,
        ClaimKind::Left,
        ClaimKind::Pruned,
    ];
    let rumors: Vec<Rumor> = kinds
        .into_iter()
        .map(|kind| claim(kind, 1, 9, 2))
        .chain([
            alive(3, 1 << 40),
            Rumor::Event(event(7)),
            Rumor::Question(question()),
        ])
        .collect();
    heads
        .into_iter()
        .map(|head| Packet {
            head,
            rumors: rumors.clone(),
        })
        .collect()
}

fn frames() -> Vec<SyncFrame> {
    let row = MemberRow {
        profile: profile(1),
        incarnation: 3,
        mark: LastingCondition::Left,
        age: 77,
    };
    let digest = Digest {
        name: u64::MAX,
        incarnation: 2,
        mark: LastingCondition::Failed,
        profile: 9,
    };
    vec![
        SyncFrame::Ping { to: name(1) },
        SyncFrame::Ack,
        SyncFrame::Same,
        SyncFrame::Refused {
            reason: "no".to_owned(),
        },
        SyncFrame::Rejected {
            code: 3,
            reason: "no".to_owned(),
        },
        SyncFrame::Open(SyncOpening {
            from: name(1),
            versions: Versions::OURS,
            own: Some(row.clone()),
            root: 5,
            lore: EventSummary {
                events: 9,
                questions: 2,
                floor: 1,
                held: vec![(8, 5), (9, u32::MAX)],
            },
        }),
        SyncFrame::Buckets {
            from: name(1),
            sums: vec![1, u64::MAX],
        },
        SyncFrame::Digests {
            buckets: vec![BucketDigests {
                bucket: 63,
                digests: vec![digest],
            }],
        },
        SyncFrame::Rows {
            rows: vec![row; 20],
            wanted: vec![4],
            more: 1,
        },
        SyncFrame::Told(MissingEvents {
            clock: 9,
            questions: 1,
            events: vec![event(8), event(9)],
        }),
    ]
}

#[test]
fn packets_and_frames_read_back_as_they_were_written() {
    for packet in packets() {
        assert_eq!(packet::decode(&packet::encode(&packet)).unwrap(), packet);
    }
    for frame in frames() {
        assert_eq!(frame::decode(&frame::encode(&frame)).unwrap(), frame);
    }
}

#[test]
fn a_ping_is_small() {
    let ping = Packet {
        head: Some(ProbeMessage::Ping {
            seq: 1 << 31,
            to: name(1000),
            from: name(1001),
        }),
        rumors: vec![],
    };
    assert!(
        packet::encode(&ping).len() <= 24,
        "{} bytes",
        packet::encode(&ping).len()
    );
}

#[test]
fn an_ack_with_a_coordinate_is_small() {
    let ack = Packet {
        head: Some(ProbeMessage::AckAt {
            seq: 1 << 31,
            position: CompactCoordinate::from(&coordinate()),
        }),
        rumors: vec![],
    };
    assert!(
        packet::encode(&ack).len() <= 56,
        "{} bytes",
        packet::encode(&ack).len()
    );
}

#[test]
fn whatever_is_cut_short_is_refused() {
    for bytes in packets().iter().map(packet::encode) {
        assert!((0..bytes.len()).all(|cut| packet::decode(&bytes[..cut]).is_err()));
    }
    for bytes in frames().iter().map(frame::encode) {
        assert!((0..bytes.len()).all(|cut| frame::decode(&bytes[..cut]).is_err()));
    }
}

#[test]
fn what_an_older_release_wrote_is_refused_not_guessed_at() {
    let retired = Versions::OURS.min - 1;
    let packet = packet::encode(&Packet {
        head: Some(ProbeMessage::Ack { seq: 1 }),
        rumors: vec![],
    });
    let frame = frame::encode(&SyncFrame::Ack);
    for (mut bytes, decoded) in [
        (packet, packet_error as fn(&[u8]) -> Option<DecodeError>),
        (frame, frame_error),
    ] {
        assert_eq!(decoded(&bytes), None);
        // The byte after the envelope marker.
        bytes[1] = retired;
        assert_eq!(
            decoded(&bytes),
            Some(DecodeError::Retired { found: retired })
        );
    }
}

/// The datagram with which `machine`, member 1, answers a ping.
fn ack_of(machine: &mut Gossip) -> Vec<u8> {
    let text = say(
        machine,
        start(),
        2,
        Some(ProbeMessage::Ping {
            seq: 7,
            to: name(1),
            from: name(2),
        }),
        vec![],
    );
    let mut sent = text.into_iter().filter_map(|output| {
        if let GossipOutput::Send { bytes, .. } = output {
            Some(bytes)
        } else {
            None
        }
    });
    sent.next().expect("an ack").to_vec()
}

#[test]
fn a_datagram_with_any_one_bit_flipped_is_refused() {
    let mut machine = machine_among(1, &[2]);
    tell(&mut machine, start(), 2, vec![alive(3, 1)]);
    let sent = ack_of(&mut machine);
    assert!(
        packet::decode(&sent).unwrap().rumors.contains(&alive(3, 1)),
        "it carries an address"
    );
    for bit in 0..sent.len() * 8 {
        let mut flipped = sent.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(packet::decode(&flipped).is_err(), "bit {bit}");
    }
}

#[test]
fn datagrams_have_no_checksum_while_an_older_member_may_listen() {
    let has_checksum = |machine: &mut Gossip| {
        let sent = ack_of(machine);
        sent != packet::encode(&packet::decode(&sent).unwrap())
    };
    let older = |n, incarnation| {
        let profile = Profile {
            versions: Versions { min: 3, max: 3 },
            ..Profile::clone(&profile(n))
        }
        .into();
        Rumor::Alive(Alive {
            profile,
            incarnation,
        })
    };
    let mut machine = machine_among(1, &[2]);
    for (what, rumor, is_checked) in [
        ("an older one joins", older(3, 1), false),
        (
            "it fails, or is only cut off",
            claim(ClaimKind::Failed, 3, 1, 2),
            false,
        ),
        ("it comes back upgraded", alive(3, 2), true),
        ("it goes back to the older release", older(3, 3), false),
        ("it leaves", claim(ClaimKind::Left, 3, 3, 3), true),
    ] {
        tell(&mut machine, start(), 2, vec![rumor]);
        assert_eq!(has_checksum(&mut machine), is_checked, "{what}");
    }
}

fn packet_error(bytes: &[u8]) -> Option<DecodeError> {
    packet::decode(bytes).err()
}

fn frame_error(bytes: &[u8]) -> Option<DecodeError> {
    frame::decode(bytes).err()
}

#[test]
fn an_absurd_incarnation_is_refused() {
    let packet = Packet {
        head: None,
        rumors: vec![claim(ClaimKind::Suspect, 1, MAX_INCARNATION + 1, 2)],
    };
    assert_eq!(
        packet::decode(&packet::encode(&packet)),
        Err(DecodeError::Incarnation(MAX_INCARNATION + 1))
    );
    let row = MemberRow {
        profile: profile(1),
        incarnation: u64::MAX,
        mark: LastingCondition::Here,
        age: 0,
    };
    assert!(
        frame::decode(&frame::encode(&SyncFrame::Rows {
            rows: vec![row],
            wanted: vec![],
            more: 0
        }))
        .is_err()
    );
}

#[test]
fn tags_have_a_bound_that_also_holds_on_the_wire() {
    let long = |bytes: usize| Tags::parse([("k".to_owned(), "v".repeat(bytes - 1))].into());
    assert!(long(MAX_TAG_BYTES).is_ok());
    assert_eq!(
        long(MAX_TAG_BYTES + 1).unwrap_err().bytes,
        MAX_TAG_BYTES + 1
    );
    let mut out = Vec::new();
    let pairs = std::collections::BTreeMap::from([("k".to_owned(), "v".repeat(MAX_TAG_BYTES))]);
    muster_model::codec::encode_compact_into(&mut out, 1, &pairs);
    assert!(muster_model::codec::decode_compact::<Tags>("tags", 1, &out).is_err());
}

fn damaged(originals: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let damage = proptest::collection::vec((any::<Index>(), any::<u8>()), 1..6);
    (proptest::sample::select(originals), damage).prop_map(|(mut bytes, damage)| {
        for (at, byte) in damage {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        bytes
    })
}

proptest! {
    #[test]
    fn damaged_packets_are_refused_or_read_never_worse(bytes in damaged(packets().iter().map(packet::encode).collect())) {
        if let Ok(packet) = packet::decode(&bytes) {
            prop_assert_eq!(packet::decode(&packet::encode(&packet)).unwrap(), packet);
        }
    }

    #[test]
    fn damaged_frames_are_refused_or_read_never_worse(bytes in damaged(frames().iter().map(frame::encode).collect())) {
        if let Ok(frame) = frame::decode(&bytes) {
            prop_assert_eq!(frame::decode(&frame::encode(&frame)).unwrap(), frame);
        }
    }

    #[test]
    fn random_bytes_are_refused_or_read_never_worse(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _either = (packet::decode(&bytes), frame::decode(&bytes));
    }
}

#[test]
fn every_value_that_is_written_reads_back() {
    muster_model::codec::samples::every_value_comes_back::<Packet>("gossip packet");
    muster_model::codec::samples::every_value_comes_back::<SyncFrame>("gossip frame");
}
