//! Pools on real loopback sockets. The tests wait for conditions and never sleep.

use super::driver::Driver;
use super::member_memory::MemberFile;
use super::start::machine_setup;
use super::streams::{StreamContext, StreamWriter};
use super::{
    EventReader, GossipPool, JoinError, PoolEncryption, PoolNotice, PoolSetup, Prune, PublicPool,
    QueryReply, RejoinAfterLeave, start,
};
use muster_config::{GossipEncryption, GossipTuning};
use muster_gossip::frame::{self, EventSummary, SyncFrame, SyncOpening};
use muster_gossip::{
    Clocks, EventKind, Gossip, GossipInput, MemberStatus, QuestionReply, QuestionResult,
    QuestionSpec, Scope, StreamEvent, StreamId, Tags, UserEvent, Versions,
};
use muster_model::{Datacenter, GossipKey, NodeName};
use muster_runtime::{Runtime, timeout, tokio::Tokio};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;

const TIMEOUT: Duration = Duration::from_secs(20);

fn name(text: &str) -> NodeName {
    NodeName::parse(text).unwrap()
}

fn tags(pairs: &[(&str, &str)]) -> Tags {
    Tags::parse(
        pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect::<BTreeMap<_, _>>(),
    )
    .unwrap()
}

/// A node ID derived from the name.
fn id_of(text: &str) -> String {
    let letter = text.bytes().next().unwrap();
    format!("{letter:08x}-0000-4000-8000-000000000000")
}

/// Timers ten times as fast as the LAN defaults.
fn fast() -> GossipTuning {
    GossipTuning {
        probe_interval: Duration::from_millis(100),
        probe_timeout: Duration::from_millis(50),
        gossip_interval: Duration::from_millis(20),
        push_pull_interval: Duration::from_secs(1),
        tcp_timeout: TIMEOUT,
        ..GossipTuning::local()
    }
}

fn setup(text: &str) -> PoolSetup<Tokio> {
    let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
    PoolSetup {
        name: name(text),
        tags: tags(&[("dc", "dc1"), ("role", "node"), ("id", &id_of(text))]),
        bind: any,
        advertise: any,
        datacenter: Datacenter::parse("dc1").ok(),
        tuning: fast(),
        reconnect_timeout: Duration::from_secs(3600),
        memory: None,
        public: None,
        rejoin_after_leave: RejoinAfterLeave::No,
        sources: crate::support::source_filter::SourceFilter::open().into(),
        encryption: PoolEncryption::off().into(),
    }
}

async fn pool(text: &str) -> GossipPool<Tokio> {
    start(setup(text)).await.unwrap()
}

async fn heard(events: &mut EventReader, kind: EventKind, who: &str) {
    let wanted = async {
        loop {
            match events.next().await {
                Some(PoolNotice::Event(event))
                    if event.kind == kind && event.member.name().as_str() == who =>
                {
                    return;
                }
                Some(_) => {}
                None => panic!("the pool stopped before {who} {kind:?}"),
            }
        }
    };
    timeout::<Tokio, _>(TIMEOUT, wanted)
        .await
        .unwrap_or_else(|_| panic!("{who} {kind:?} not heard of"));
}

fn status(pool: &GossipPool<Tokio>, who: &str) -> MemberStatus {
    pool.members()
        .iter()
        .find(|m| m.name().as_str() == who)
        .map_or(MemberStatus::None, |m| m.status)
}

/// A temporary directory, removed on drop.
pub(super) struct TempDirectory(pub PathBuf);

impl TempDirectory {
    pub fn new(text: &str) -> TempDirectory {
        let path = std::env::temp_dir().join(format!("gossip-{text}-{}", std::process::id()));
        let _left_by_a_crash = std::fs::remove_dir_all(&path);
        TempDirectory(path)
    }
}

impl Drop for TempDirectory {
    fn drop(&mut self) {
        let _best_effort = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_joined_member_knows_everybody_when_the_join_returns_and_they_hear_of_it() {
    Tokio::block_on(async {
        let (a, b, c) = (pool("a").await, pool("b").await, pool("c").await);
        let mut at_b = b.events();
        assert_eq!(b.join(&[a.local_addr()]).await, Ok(1));
        assert_eq!(c.join(&[a.local_addr(), a.local_addr()]).await, Ok(1));
        let names: Vec<String> = c.members().iter().map(|m| m.name().to_string()).collect();
        assert_eq!(names, ["a", "b", "c"], "sorted by name");
        heard(&mut at_b, EventKind::Joined, "c").await;
        assert_eq!(
            status(&b, "c"),
            MemberStatus::Alive,
            "the member list is never behind the event"
        );
    });
}

#[test]
fn a_join_that_reaches_nobody_says_why_for_every_address() {
    Tokio::block_on(async {
        let a = pool("a").await;
        // A port that was just closed may still be held by a process that another test has forked.
        let closed = SocketAddr::from(([127, 0, 0, 1], 1));
        let error: JoinError = a.join(&[closed]).await.unwrap_err();
        assert_eq!(error.reasons.len(), 1);
        let text = error.to_string();
        assert!(
            text.starts_with("1 error occurred:\n\t* Failed to join"),
            "{text}"
        );
        assert!(
            text.contains(&format!("dial tcp {closed}: connect: connection refused")),
            "{text}"
        );
    });
}

#[test]
fn only_those_with_a_key_come_in_and_the_others_are_told_why() {
    Tokio::block_on(async {
        let with_key = async |text: &str, byte: u8| {
            let key = GossipKey::of(&[byte; 16]).ok();
            let encryption = PoolEncryption::open(
                &GossipEncryption {
                    key,
                    ..GossipEncryption::default()
                },
                None,
            )
            .await
            .unwrap();
            start(PoolSetup {
                encryption: encryption.into(),
                ..setup(text)
            })
            .await
            .unwrap()
        };
        let (a, b) = (with_key("a", 1).await, with_key("b", 1).await);
        let mut at_a = a.events();
        assert_eq!(b.join(&[a.local_addr()]).await, Ok(1));
        heard(&mut at_a, EventKind::Joined, "b").await;
        assert_eq!(status(&a, "b"), MemberStatus::Alive);

        let reason = async |pool: &GossipPool<Tokio>, to: &GossipPool<Tokio>| {
            pool.join(&[to.local_addr()]).await.unwrap_err().to_string()
        };
        let (stranger, open) = (with_key("c", 2).await, pool("d").await);
        assert!(
            reason(&stranger, &a)
                .await
                .contains("No installed keys could decrypt the message")
        );
        assert!(
            reason(&open, &a)
                .await
                .contains("Remote state is encrypted and encryption is not configured")
        );
        assert!(
            reason(&a, &open)
                .await
                .contains("Encryption is configured but remote state is not encrypted")
        );
        assert!(a.encryption().unopened() > 0 && a.members().len() == 2);
    });
}

#[test]
fn an_agent_of_another_datacenter_is_told_that_it_is_in_the_wrong_place() {
    Tokio::block_on(async {
        let a = pool("a").await;
        let setup = PoolSetup {
            tags: tags(&[("dc", "dc2")]),
            datacenter: Datacenter::parse("dc2").ok(),
            ..setup("b")
        };
        let b = start(setup).await.unwrap();
        let error = b.join(&[a.local_addr()]).await.unwrap_err();
        assert!(
            error
                .to_string()
                .contains("Member 'a' part of wrong datacenter 'dc1'"),
            "{error}"
        );
        assert_eq!((a.members().len(), b.members().len()), (1, 1));
    });
}

#[test]
fn a_member_that_vanishes_is_failed_and_can_be_forced_out_and_forgotten() {
    Tokio::block_on(async {
        let (a, b) = (pool("a").await, pool("b").await);
        let mut at_a = a.events();
        b.join(&[a.local_addr()]).await.unwrap();
        heard(&mut at_a, EventKind::Joined, "b").await;
        b.shutdown().await;
        heard(&mut at_a, EventKind::Failed, "b").await;
        assert_eq!(status(&a, "b"), MemberStatus::Failed);
        a.force_leave(&name("b"), Prune::Keep).await.unwrap();
        heard(&mut at_a, EventKind::Left, "b").await;
        a.force_leave(&name("b"), Prune::Forget).await.unwrap();
        heard(&mut at_a, EventKind::Reaped, "b").await;
        let error = a.force_leave(&name("b"), Prune::Keep).await.unwrap_err();
        assert_eq!(error.to_string(), "No node found with name 'b'");
    });
}

#[test]
fn a_leaving_member_is_left_not_failed_and_new_tags_reach_everybody() {
    Tokio::block_on(async {
        let (a, b) = (pool("a").await, pool("b").await);
        let mut at_a = a.events();
        b.join(&[a.local_addr()]).await.unwrap();
        heard(&mut at_a, EventKind::Joined, "b").await;
        b.set_tags(tags(&[("dc", "dc1"), ("role", "consul")])).await;
        heard(&mut at_a, EventKind::Updated, "b").await;
        assert_eq!(a.members()[1].tag("role"), Some("consul"));
        b.leave().await;
        heard(&mut at_a, EventKind::Left, "b").await;
        assert_eq!(
            (status(&a, "b"), b.local().status),
            (MemberStatus::Left, MemberStatus::Left)
        );
    });
}

#[test]
fn a_restarted_agent_finds_its_pool_by_what_it_remembers() {
    let dir = TempDirectory::new("rejoin");
    Tokio::block_on(async {
        let remembering = || PoolSetup {
            memory: Some((
                Tokio::disk(&dir.0).unwrap(),
                "serf/local.snapshot".to_owned(),
            )),
            ..setup("b")
        };
        let a = pool("a").await;
        let b = start(remembering()).await.unwrap();
        b.join(&[a.local_addr()]).await.unwrap();
        b.shutdown().await;
        let mut at_a = a.events();
        let b = start(remembering()).await.unwrap();
        let mut at_b = b.events();
        if status(&b, "a") != MemberStatus::Alive {
            heard(&mut at_b, EventKind::Joined, "a").await;
        }
        assert!(b.local().incarnation > 0, "above its earlier life");
        b.leave().await;
        heard(&mut at_a, EventKind::Left, "b").await;
        b.shutdown().await;
    });
}

#[test]
fn rubbish_on_the_sockets_is_counted_and_harms_nobody() {
    Tokio::block_on(async {
        use tokio::io::AsyncWriteExt;
        let (a, b) = (pool("a").await, pool("b").await);
        let socket = Tokio::udp_bind("127.0.0.1:0".parse().unwrap())
            .await
            .unwrap();
        for bytes in [&b""[..], b"\xff\xff\xff\xff", &[0; 1400], &[1; 60_000]] {
            socket.send_to(bytes, a.local_addr()).await.unwrap();
        }
        let mut stream = Tokio::tcp_connect(a.local_addr()).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert_eq!(b.join(&[a.local_addr()]).await, Ok(1));
        let counted = async {
            while a.stats().malformed < 3 {
                tokio::task::yield_now().await;
            }
        };
        timeout::<Tokio, _>(TIMEOUT, counted)
            .await
            .expect("malformed datagrams are counted");
    });
}

#[test]
fn a_port_that_is_taken_is_named() {
    Tokio::block_on(async {
        let a = pool("a").await;
        let error = start(PoolSetup {
            bind: a.local_addr(),
            ..setup("b")
        })
        .await
        .unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
        assert!(
            error.to_string().contains(&a.local_addr().to_string()),
            "{error}"
        );
    });
}

fn event(id: u64) -> UserEvent {
    let id = u128::from(id) << 96;
    UserEvent {
        id,
        at: 0,
        name: "deploy".to_owned(),
        payload: b"v42"[..].into(),
        scope: Scope::default(),
        after: Vec::new(),
    }
}

/// The Lamport time and ID of the next event delivered to the agent.
async fn told(public: &mut mpsc::Receiver<PublicPool>) -> (u64, u128) {
    match timeout::<Tokio, _>(TIMEOUT, public.recv()).await {
        Ok(Some(PublicPool::Event(event))) => (event.at, event.id >> 96),
        other => panic!("no event was told: {other:?}"),
    }
}

#[test]
fn a_restarted_agent_is_told_what_it_missed_and_nothing_again() {
    let dir = TempDirectory::new("homecoming");
    Tokio::block_on(async {
        let listening = || {
            let (agent, public) = mpsc::channel(1);
            let memory = Some((
                Tokio::disk(&dir.0).unwrap(),
                "serf/local.snapshot".to_owned(),
            ));
            (
                PoolSetup {
                    memory,
                    public: Some(agent),
                    ..setup("b")
                },
                public,
            )
        };
        let a = pool("a").await;
        let (setup, mut public) = listening();
        let b = start(setup).await.unwrap();
        b.join(&[a.local_addr()]).await.unwrap();
        for id in 1..=2 {
            a.fire(event(id)).await;
            assert_eq!(told(&mut public).await, (id, u128::from(id)));
        }
        b.shutdown().await;
        assert_eq!(public.recv().await, None, "its relay ends with it");
        a.fire(event(3)).await;
        let (setup, mut public) = listening();
        let b = start(setup).await.unwrap();
        assert_eq!(told(&mut public).await, (3, 3));
        b.fire(event(4)).await;
        assert_eq!(told(&mut public).await, (4, 4), "its clock goes on");
    });
}

#[test]
fn what_comes_back_to_a_query_ends_with_the_tally() {
    Tokio::block_on(async {
        let (a, (agent, mut public)) = (pool("a").await, mpsc::channel(1));
        let b = start(PoolSetup {
            public: Some(agent),
            ..setup("b")
        })
        .await
        .unwrap();
        let mut at_a = a.events();
        b.join(&[a.local_addr()]).await.unwrap();
        heard(&mut at_a, EventKind::Joined, "b").await;

        let ask = QuestionSpec {
            name: "load".to_owned(),
            payload: Default::default(),
            scope: Scope::default(),
            patience: Some(Duration::from_secs(3)),
            relays: 0,
            until: 100,
        };
        let mut replies = a.question(ask).await;
        let Some(PublicPool::Question(question)) = public.recv().await else {
            panic!("b is asked")
        };
        b.say(question, QuestionReply::Answer(b"0.7"[..].into()))
            .await;
        assert_eq!(
            replies.next().await,
            Some(QueryReply::Word {
                by: name("b"),
                word: QuestionReply::Answer(b"0.7"[..].into())
            })
        );
        assert_eq!(
            replies.next().await,
            Some(QueryReply::End(QuestionResult {
                members: 2,
                silent: vec![name("a")]
            })),
            "nobody answers for a"
        );
        assert_eq!(replies.next().await, None);
    });
}

#[test]
fn a_stream_whose_peer_does_not_read_is_given_up_and_counted() {
    Tokio::block_on(async {
        let a = pool("a").await;
        let (arrivals, _nobody_listens) = mpsc::channel(1);
        let udp = Tokio::udp_bind("127.0.0.1:0".parse().unwrap())
            .await
            .unwrap();
        let machine = Gossip::new(
            Tokio::now(),
            machine_setup(
                &setup("b"),
                udp.local_addr().unwrap(),
                &MemberFile::default(),
                Clocks::default(),
            ),
        );
        let line = StreamContext {
            arrivals,
            tcp_timeout: TIMEOUT,
            encryption: PoolEncryption::off().into(),
        };
        let mut driver = Driver::<Tokio>::new(machine, udp.into(), line, a.published.clone());
        driver.feed(GossipInput::Fire { event: event(1) }).await;
        let id = StreamId::Accepted(1);
        let (writer, mut outgoing) = StreamWriter::new(1);
        driver.streams.insert(id, writer);
        driver
            .feed(GossipInput::Stream {
                id,
                event: StreamEvent::Opened,
            })
            .await;
        let open = SyncOpening {
            from: name("a"),
            versions: Versions::OURS,
            own: None,
            root: 0,
            lore: EventSummary::default(),
        };
        let open = StreamEvent::Frame(frame::encode_labelled(None, &SyncFrame::Open(open)).into());
        driver
            .feed(GossipInput::Stream {
                id,
                event: open.clone(),
            })
            .await;
        // Two frames are due, the missed events and the table differences, and only the first fits.
        assert!(matches!(
            frame::decode(&outgoing.recv().await.unwrap()),
            Ok(SyncFrame::Told(_))
        ));
        assert_eq!(outgoing.recv().await, None, "the stream ends");
        assert!(driver.streams.is_empty());
        assert_eq!(a.published.streams_overrun.load(Ordering::Relaxed), 1);
        driver.feed(GossipInput::Stream { id, event: open }).await;
        assert_eq!(
            a.published.streams_overrun.load(Ordering::Relaxed),
            1,
            "nothing is said on it any more"
        );
    });
}
