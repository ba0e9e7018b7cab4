//! Gossip, given datagrams, streams and requests of every kind, valid and invalid.

use bytes::Bytes;
use muster_config::GossipTuning;
use muster_gossip::frame::{
    self, BucketDigests, Digest, EventSummary, LastingCondition, MemberRow, MissingEvents,
    SyncFrame, SyncOpening,
};
use muster_gossip::packet::{self, Alive, Claim, ClaimKind, Packet, ProbeMessage, Rumor};
use muster_gossip::{
    Clocks, CompactCoordinate, Gossip, GossipInput, GossipOutput, GossipSetup, Profile, Prune,
    Question, QuestionReply, QuestionSpec, RejoinKind, RelayedReply, Scope, StreamEvent, StreamId,
    Tags, UserEvent, Versions,
};
use muster_model::{Coordinate, Datacenter, Instant, NodeName};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{BoxedStrategy, Just, Strategy, any, prop_oneof};
use proptest::sample::select;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use test_laws::Specimen;

/// Few names, so that updates often concern known members. The first is the machine's own.
const NAMES: [&str; 5] = ["n0", "n1", "n2", "n3", "n4"];

/// A gossip machine with the LAN profile, in a pool of five fake members.
pub struct OfGossip;

impl Specimen for OfGossip {
    type Input = GossipInput;
    type Output = GossipOutput;
    type Machine = Gossip;

    fn build(&self, seed: u64, now: Instant) -> Gossip {
        let setup = GossipSetup {
            name: name("n0"),
            addr: address(0),
            tags: tags("dc1", "a"),
            incarnation: 1,
            clocks: Clocks::default(),
            homecoming: RejoinKind::New,
            datacenter: Some(Datacenter::parse("dc1").expect("a datacenter")),
            tuning: GossipTuning::lan(),
            reconnect_timeout: Duration::from_secs(72 * 3600),
            tombstone_timeout: Duration::from_secs(24 * 3600),
            leave_propagation: Duration::from_secs(3),
            seed,
        };
        let mut machine = Gossip::new(now, setup);
        machine.acquaint(
            now,
            [1, 2].map(|n| (Arc::new(profile(n, address(n), "dc1", "a")), 1)),
        );
        machine
    }

    fn inputs(&self) -> BoxedStrategy<Vec<GossipInput>> {
        prop_oneof![
            6 => datagram().prop_map(|datagram| vec![datagram]),
            3 => stream(),
            1 => dialed().prop_map(|event| vec![event]),
            2 => request().prop_map(|request| vec![request]),
            1 => public(),
        ]
        .boxed()
    }

    fn longest_pause(&self) -> Duration {
        Duration::from_secs(90)
    }
}

fn name(text: &str) -> NodeName {
    NodeName::parse(text).expect("a name")
}

fn address(n: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n as u8], 8301))
}

fn tags(datacenter: &str, id: &str) -> Tags {
    let pairs = [("dc", datacenter), ("id", id), ("role", "node")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    Tags::parse(BTreeMap::from(pairs)).expect("few tags")
}

fn profile(n: usize, addr: SocketAddr, datacenter: &str, id: &str) -> Profile {
    Profile {
        name: name(NAMES[n]),
        addr,
        tags: tags(datacenter, id),
        versions: Versions::OURS,
    }
}

fn names() -> impl Strategy<Value = NodeName> {
    select(NAMES.as_slice()).prop_map(name)
}

fn addresses() -> impl Strategy<Value = SocketAddr> {
    (0..8usize).prop_map(address)
}

fn incarnations() -> impl Strategy<Value = u64> {
    prop_oneof![4 => 0..6u64, 1 => Just(packet::MAX_INCARNATION), 1 => any::<u64>()]
}

fn profiles() -> impl Strategy<Value = Arc<Profile>> {
    let versions = prop_oneof![3 => Just(Versions::OURS), 1 => Just(Versions { min: 8, max: 9 })];
    (
        0..NAMES.len(),
        addresses(),
        select(vec!["dc1", "dc1", "dc1", "dc2", "Not A Name"]),
        select(vec!["a", "b"]),
        versions,
    )
        .prop_map(|(n, addr, datacenter, id, versions)| {
            let addr = if id == "a" { address(n) } else { addr };
            Arc::new(Profile {
                versions,
                ..profile(n, addr, datacenter, id)
            })
        })
}

fn rumor() -> impl Strategy<Value = Rumor> {
    let kinds = select(vec![
        ClaimKind::Suspect,
        ClaimKind::Failed,
        ClaimKind::Leaving,
        ClaimKind::Left,
        ClaimKind::Pruned,
    ]);
    prop_oneof![
        (profiles(), incarnations()).prop_map(|(profile, incarnation)| Rumor::Alive(Alive {
            profile,
            incarnation
        })),
        (kinds, names(), incarnations(), names()).prop_map(|(kind, about, incarnation, by)| {
            Rumor::Claim(Claim {
                kind,
                about,
                incarnation,
                by,
            })
        }),
        (times(), 0..4u128, 0..1200usize)
            .prop_map(|(at, id, length)| Rumor::Event(Arc::new(user_event(at, id, length)))),
        (times(), 0..4u128, names(), addresses()).prop_map(|(at, id, asker, reply_to)| {
            Rumor::Question(question(at, id, asker, reply_to))
        }),
    ]
}

fn times() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..30u64, 1 => any::<u64>()]
}

/// An event with causal references to up to three earlier timestamps.
fn user_event(at: u64, id: u128, length: usize) -> UserEvent {
    let after = (1..=3)
        .filter_map(|back| Some((at.checked_sub(back)?, id as u32 % 4)))
        .collect();
    UserEvent {
        id: id << 96 | id,
        at,
        name: "deploy".to_owned(),
        payload: vec![7; length].into(),
        scope: Scope::default(),
        after,
    }
}

fn question(at: u64, id: u128, asker: NodeName, reply_to: SocketAddr) -> Arc<Question> {
    let (name, payload, scope) = ("load".to_owned(), Bytes::new(), Scope::default());
    Arc::new(Question {
        id,
        at,
        asker,
        reply_to,
        name,
        payload,
        scope,
        relays: 2,
        patience: 1000,
    })
}

fn saying() -> impl Strategy<Value = RelayedReply> {
    let words = prop_oneof![
        Just(QuestionReply::Nothing),
        Just(QuestionReply::Heard),
        Just(QuestionReply::Answer(Bytes::from_static(b"42")))
    ];
    (0..4u128, names(), words).prop_map(|(question, by, word)| RelayedReply { question, by, word })
}

/// The local agent's events, queries and responses.
fn public() -> BoxedStrategy<Vec<GossipInput>> {
    let ask = |id: u128, until: u8| {
        let patience = Some(Duration::from_secs(3));
        let ask = QuestionSpec {
            name: "load".to_owned(),
            payload: Bytes::new(),
            scope: Scope::default(),
            patience,
            relays: 1,
            until,
        };
        GossipInput::Ask {
            ticket: id as u64,
            id,
            ask,
        }
    };
    prop_oneof![
        (0..4u128, 0..900usize).prop_map(|(id, length)| GossipInput::Fire {
            event: user_event(0, id, length)
        }),
        (0..4u128, 0..101u8).prop_map(move |(id, until)| ask(id, until)),
        (0..4u128, names(), addresses()).prop_map(|(id, asker, reply_to)| GossipInput::Say {
            question: question(1, id, asker, reply_to),
            word: QuestionReply::Answer(Bytes::from_static(b"42"))
        }),
    ]
    .prop_map(|input| vec![input])
    .boxed()
}

fn head() -> impl Strategy<Value = ProbeMessage> {
    let seq = prop_oneof![0..20u32, any::<u32>()];
    prop_oneof![
        (seq.clone(), names(), names()).prop_map(|(seq, to, from)| ProbeMessage::Ping {
            seq,
            to,
            from
        }),
        seq.clone().prop_map(|seq| ProbeMessage::Ack { seq }),
        seq.clone().prop_map(|seq| ProbeMessage::Nack { seq }),
        (seq.clone(), names(), addresses()).prop_map(|(seq, to, addr)| ProbeMessage::AskPing {
            seq,
            to,
            addr
        }),
        (seq, any::<f64>()).prop_map(|(seq, height)| ProbeMessage::AckAt {
            seq,
            position: position(height)
        }),
        saying().prop_map(ProbeMessage::Say),
        (names(), saying()).prop_map(|(to, saying)| ProbeMessage::Pass { to, saying }),
    ]
}

fn position(height: f64) -> CompactCoordinate {
    CompactCoordinate::from(&Coordinate {
        vec: [0.01; 8],
        error: 0.5,
        adjustment: 0.0,
        height,
    })
}

fn datagram() -> impl Strategy<Value = GossipInput> {
    let sound = (option::of(head()), vec(rumor(), 0..6))
        .prop_map(|(head, rumors)| packet::encode(&Packet { head, rumors }));
    let bytes = prop_oneof![8 => sound, 1 => vec(any::<u8>(), 0..64)];
    (addresses(), bytes).prop_map(|(from, bytes)| GossipInput::Datagram {
        from,
        bytes: Bytes::from(bytes),
    })
}

fn row() -> impl Strategy<Value = MemberRow> {
    let marks = select(vec![
        LastingCondition::Here,
        LastingCondition::Leaving,
        LastingCondition::Failed,
        LastingCondition::Left,
    ]);
    (profiles(), incarnations(), marks, any::<u32>()).prop_map(
        |(profile, incarnation, mark, age)| MemberRow {
            profile,
            incarnation,
            mark,
            age,
        },
    )
}

fn lore() -> impl Strategy<Value = EventSummary> {
    (times(), times(), times(), vec((times(), 0..4u32), 0..4)).prop_map(
        |(events, questions, floor, held)| EventSummary {
            events,
            questions,
            floor,
            held,
        },
    )
}

fn stream_frame() -> impl Strategy<Value = SyncFrame> {
    let open =
        (names(), option::of(row()), any::<u64>(), lore()).prop_map(|(from, own, root, lore)| {
            SyncFrame::Open(SyncOpening {
                from,
                versions: Versions::OURS,
                own,
                root,
                lore,
            })
        });
    let digest =
        (any::<u64>(), incarnations(), any::<u32>()).prop_map(|(name, incarnation, profile)| {
            Digest {
                name,
                incarnation,
                mark: LastingCondition::Here,
                profile,
            }
        });
    let bucket = (any::<u8>(), vec(digest, 0..4))
        .prop_map(|(bucket, digests)| BucketDigests { bucket, digests });
    prop_oneof![
        1 => names().prop_map(|to| SyncFrame::Ping { to }),
        1 => Just(SyncFrame::Ack),
        3 => open,
        1 => Just(SyncFrame::Same),
        1 => (times(), times(), vec((times(), 0..4u128), 0..4)).prop_map(|(clock, questions, events)| {
            let events = events.into_iter().map(|(at, id)| Arc::new(user_event(at, id, 10))).collect();
            SyncFrame::Told(MissingEvents { clock, questions, events })
        }),
        1 => "[a-z ]{0,20}".prop_map(|reason| SyncFrame::Refused { reason }),
        1 => (0..12u8, "[a-z ]{0,20}").prop_map(|(code, reason)| SyncFrame::Rejected { code, reason }),
        1 => (names(), vec(any::<u64>(), 0..300)).prop_map(|(from, sums)| SyncFrame::Buckets { from, sums }),
        2 => vec(bucket, 0..5).prop_map(|buckets| SyncFrame::Digests { buckets }),
        3 => (vec(row(), 0..5), vec(any::<u64>(), 0..5), 0..3u32).prop_map(|(rows, wanted, more)| SyncFrame::Rows { rows, wanted, more }),
    ]
}

fn stream_event() -> impl Strategy<Value = StreamEvent> {
    prop_oneof![
        8 => stream_frame().prop_map(|frame| StreamEvent::Frame(Bytes::from(frame::encode(&frame)))),
        1 => vec(any::<u8>(), 0..40).prop_map(|bytes| StreamEvent::Frame(Bytes::from(bytes))),
        1 => Just(StreamEvent::Refused { reason: "refused".to_owned() }),
        2 => Just(StreamEvent::Closed { reason: "reset".to_owned() }),
    ]
}

/// An inbound stream. The driver gives every stream a unique number.
fn stream() -> BoxedStrategy<Vec<GossipInput>> {
    (any::<u64>(), vec(stream_event(), 0..5))
        .prop_map(|(number, events)| {
            let id = StreamId::Accepted(number);
            let opened = [GossipInput::Stream {
                id,
                event: StreamEvent::Opened,
            }];
            opened
                .into_iter()
                .chain(
                    events
                        .into_iter()
                        .map(|event| GossipInput::Stream { id, event }),
                )
                .collect()
        })
        .boxed()
}

/// An input on a stream that the machine has dialled, or may dial later.
fn dialed() -> impl Strategy<Value = GossipInput> {
    let event = prop_oneof![2 => Just(StreamEvent::Opened), 3 => stream_event()];
    (1..8u64, event).prop_map(|(number, event)| GossipInput::Stream {
        id: StreamId::Dialed(number),
        event,
    })
}

fn request() -> impl Strategy<Value = GossipInput> {
    let prunes = select(vec![Prune::Keep, Prune::Forget]);
    prop_oneof![
        3 => (any::<u64>(), vec(addresses(), 0..4)).prop_map(|(ticket, addrs)| GossipInput::Join { ticket, addrs }),
        2 => vec(addresses(), 0..4).prop_map(|addrs| GossipInput::Remember { addrs }),
        1 => Just(GossipInput::Leave),
        3 => (names(), prunes).prop_map(|(name, prune)| GossipInput::ForceLeave { name, prune }),
        2 => select(vec!["a", "b"]).prop_map(|id| GossipInput::SetTags { tags: tags("dc1", id) }),
    ]
}
