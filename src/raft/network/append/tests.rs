use super::super::matching::shared_entry;
use super::super::{Peer, PeerCalls, PeerError, SharedByPeers};
use super::{Appended, stream};
use crate::integrity::{Integrity, PeerClient, Safeguards};
use crate::tests::folder::TestDirectory;
use crate::types::{LogEntry, LogId, Payload, Types, Vote};
use crate::wire::{self, AppendReply, VoteReply, VoteRequest};
use bytes::Bytes;
use futures_util::Stream;
use muster_model::NodeId;
use muster_rpc::Method;
use muster_runtime::Incidents;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use openraft::raft::{AppendEntriesRequest, AppendError};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::oneshot;

type Request = AppendEntriesRequest<Types<Tokio>>;
type Reply = AppendReply<Tokio>;

/// A mock follower that replies on request.
#[derive(Clone, Default)]
struct Follower(Arc<Mutex<Vec<(Request, oneshot::Sender<Reply>)>>>);

impl PeerCalls for Follower {
    async fn call(
        &self,
        _: NodeId,
        _: SocketAddr,
        _: Method,
        body: Bytes,
        _: Duration,
    ) -> Result<Bytes, PeerError> {
        let (answer, reply) = oneshot::channel();
        self.0
            .lock()
            .unwrap()
            .push((wire::open_append(NodeId::from(2), &body).unwrap(), answer));
        let reply = reply
            .await
            .map_err(|_| PeerError::Silent("lost".to_owned()))?;
        Ok(wire::reply(&reply))
    }
}

impl Follower {
    /// The number of unanswered requests.
    fn asked(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    fn answer(&self, which: usize, reply: Reply) {
        self.0.lock().unwrap().remove(which).1.send(reply).unwrap();
    }

    fn lose(&self) {
        self.0.lock().unwrap().clear();
    }
}

fn id(index: u64) -> LogId<Tokio> {
    LogId::<Tokio>::new_term_index(1, index)
}

/// An append of the `count` entries after `prev`.
fn request(prev: u64, count: u64) -> Request {
    let entries = (prev + 1..=prev + count).map(|index| LogEntry::<Tokio> {
        log_id: id(index),
        payload: Payload::<Tokio>::Blank,
    });
    let vote = Vote::<Tokio>::new_committed(1, NodeId::from(1));
    AppendEntriesRequest {
        vote,
        prev_log_id: Some(id(prev)),
        entries: entries.collect(),
        leader_commit: Some(id(prev)),
    }
}

struct Bench {
    follower: Follower,
    peer: Peer<Tokio, Follower>,
    _folder: TestDirectory,
}

impl Bench {
    fn new() -> Bench {
        let (follower, folder) = (Follower::default(), TestDirectory::new());
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let safeguards = Safeguards {
            backup: None,
            leader_probe: None,
            observer: None,
            incidents: Incidents::new::<Tokio>(),
            wal: None,
        };
        let peers = PeerClient::new(follower.clone());
        let replica = Arc::new(crate::integrity::ReplicaDriver::new(
            Default::default(),
            Default::default(),
            Default::default(),
            folder.disk(),
            safeguards.incidents.clone(),
        ));
        let shared = Arc::new(SharedByPeers {
            integrity: Arc::new(Integrity::new(
                safeguards,
                peers,
                folder.disk(),
                replica,
                Vec::new(),
            )),
            bulk: follower.clone(),
            urgent: follower.clone(),
            disk: folder.disk(),
            recent_proof: Arc::default(),
            contacts: Arc::default(),
            leadership: muster_runtime::watch::channel(crate::Leadership::UNKNOWN).1,
            metrics: Default::default(),
            heartbeat_interval: Duration::from_millis(75),
            shared_entries: Mutex::default(),
            format: Default::default(),
        });
        let peer = Peer::new(shared, NodeId::from(2), addr);
        Bench {
            follower,
            peer,
            _folder: folder,
        }
    }

    /// Sends these requests on a stream that never ends.
    fn send(
        &self,
        requests: Vec<Request>,
    ) -> Pin<Box<dyn Stream<Item = Appended<Tokio>> + Send + '_>> {
        use futures_util::StreamExt;
        let input =
            Box::pin(futures_util::stream::iter(requests).chain(futures_util::stream::pending()));
        Box::pin(stream(&self.peer, input))
    }
}

fn poll<S: Stream + Unpin>(stream: &mut S) -> Poll<Option<S::Item>> {
    Pin::new(stream).poll_next(&mut Context::from_waker(Waker::noop()))
}

fn matched(reply: Poll<Option<Appended<Tokio>>>) -> u64 {
    let Poll::Ready(Some(Ok(Ok(Some(id))))) = reply else {
        panic!("{reply:?}")
    };
    id.index()
}

#[test]
fn the_first_entries_of_a_stream_go_alone() {
    let bench = Bench::new();
    let mut replies = bench.send(vec![request(0, 2), request(2, 1)]);
    assert!(poll(&mut replies).is_pending());
    assert_eq!(bench.follower.asked(), 1);
    bench.follower.answer(0, AppendReply::Success);
    assert_eq!(matched(poll(&mut replies)), 2);
    assert!(poll(&mut replies).is_pending());
    assert_eq!(bench.follower.asked(), 1);
    bench.follower.answer(0, AppendReply::Success);
    assert_eq!(matched(poll(&mut replies)), 3);
}

/// A stream whose first append has succeeded, with three more in flight. They end at the entries 3, 4 and 5.
fn pipeline(bench: &Bench) -> Pin<Box<dyn Stream<Item = Appended<Tokio>> + Send + '_>> {
    muster_model::simulation::switches(|run| run.rare.insert("pipelined-append"));
    let mut replies = bench.send((1..5).map(|prev| request(prev, 1)).collect());
    assert!(poll(&mut replies).is_pending());
    bench.follower.answer(0, AppendReply::Success);
    assert_eq!(matched(poll(&mut replies)), 2);

    assert!(poll(&mut replies).is_pending());
    assert_eq!(bench.follower.asked(), 3);
    replies
}

/// openraft dates the lease from the first request that ends at the entry which a reply names.
#[test]
fn each_pipelined_reply_confirms_only_its_own_request() {
    let bench = Bench::new();
    let mut replies = pipeline(&bench);

    bench.follower.answer(2, AppendReply::Success);
    assert!(poll(&mut replies).is_pending());
    bench.follower.answer(0, AppendReply::Success);
    assert_eq!(matched(poll(&mut replies)), 3);
    assert!(poll(&mut replies).is_pending());

    bench.follower.answer(0, AppendReply::Success);
    assert_eq!(matched(poll(&mut replies)), 4);
    assert_eq!(matched(poll(&mut replies)), 5);
}

#[test]
fn the_conflict_of_an_overtaking_append_is_neither_counted_nor_a_lost_log() {
    let bench = Bench::new();
    let mut replies = pipeline(&bench);

    bench.follower.answer(1, AppendReply::Conflict);
    bench.follower.answer(0, AppendReply::Success);
    assert_eq!(matched(poll(&mut replies)), 3);

    assert!(matches!(poll(&mut replies), Poll::Ready(None)));
    assert!(!bench.peer.matching().holds(Some(id(4))));
    assert_eq!(bench.peer.shared.integrity.reversions_of(bench.peer.id), 0);
}

#[test]
fn a_broken_connection_is_one_lost_batch_however_many_were_in_flight() {
    let bench = Bench::new();
    let contacts = &bench.peer.shared.contacts;
    let mut replies = pipeline(&bench);

    let later = Tokio::boot_time() + Duration::from_secs(3_600);
    contacts.answered(1, bench.peer.id, later, later);
    bench.follower.lose();
    assert!(matches!(poll(&mut replies), Poll::Ready(Some(Err(_)))));
    assert!(matches!(poll(&mut replies), Poll::Ready(None)));

    let voters = muster_model::VoterSets::uniform([1, 2].map(NodeId::from).into());
    assert!(!contacts.of(1, later).cannot_replicate(&voters));
    assert_eq!(contacts.bytes_in_transit(), 0);
}

#[test]
fn a_later_vote_for_this_server_is_not_taken_for_its_own() {
    let bench = Bench::new();
    let mut replies = bench.send(vec![request(0, 1)]);
    assert!(poll(&mut replies).is_pending());

    let forgotten = Vote::<Tokio>::new_committed(5, NodeId::from(1));
    bench.follower.answer(0, AppendReply::HigherVote(forgotten));
    let reply = poll(&mut replies);
    let Poll::Ready(Some(Ok(Err(AppendError::HigherVote(vote))))) = reply else {
        panic!("{reply:?}")
    };
    assert_eq!(vote.leader_id.term, 5);
    assert_ne!(vote.leader_id.voted_for, NodeId::from(1));
}

#[test]
fn the_news_of_a_commit_does_not_hold_entries_up() {
    let bench = Bench::new();
    let mut replies = bench.send(vec![request(2, 0), request(2, 1), request(3, 0)]);
    assert!(poll(&mut replies).is_pending());
    assert_eq!(
        bench.follower.asked(),
        2,
        "the entry went without waiting; what builds on it does wait"
    );
    bench.follower.answer(1, AppendReply::Success);
    assert!(
        poll(&mut replies).is_pending(),
        "replies come in the order of the requests"
    );
    bench.follower.answer(0, AppendReply::Success);
    assert_eq!(matched(poll(&mut replies)), 2);
    assert_eq!(matched(poll(&mut replies)), 3);
    assert!(poll(&mut replies).is_pending());
    assert_eq!(bench.follower.asked(), 1);
}

#[test]
fn a_lost_reply_ends_the_stream() {
    let bench = Bench::new();
    let mut replies = bench.send(vec![request(0, 1), request(1, 1)]);
    assert!(poll(&mut replies).is_pending());
    bench.follower.lose();
    assert!(matches!(poll(&mut replies), Poll::Ready(Some(Err(_)))));
    assert!(matches!(poll(&mut replies), Poll::Ready(None)));
    assert_eq!(bench.follower.asked(), 0);
}

#[test]
fn a_refusal_ends_the_stream_after_it_was_told() {
    let bench = Bench::new();
    let mut replies = bench.send(vec![request(5, 1), request(6, 1)]);
    assert!(poll(&mut replies).is_pending());
    bench.follower.answer(0, AppendReply::Conflict);
    assert!(matches!(poll(&mut replies), Poll::Ready(Some(Ok(Err(_))))));
    assert!(matches!(poll(&mut replies), Poll::Ready(None)));
}

#[test]
fn lingering_news_of_a_commit_goes_with_the_next_entries_or_alone() {
    Tokio::block_on(async {
        muster_model::simulation::switches(|run| run.rare.insert("lingering-commit"));
        for entries in [vec![request(2, 1)], Vec::new()] {
            // The fourth call takes the rare path.
            (0..3).for_each(|_| assert!(!super::takes_rare_turn("lingering-commit", 4)));
            let (bench, count) = (Bench::new(), entries.len());
            let mut replies = bench.send([request(2, 0)].into_iter().chain(entries).collect());
            let sent = std::future::poll_fn(|cx| {
                assert!(replies.as_mut().poll_next(cx).is_pending());
                if bench.follower.asked() > 0 {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            muster_runtime::timeout::<Tokio, _>(Duration::from_secs(30), sent)
                .await
                .expect("it is sent");
            let asked: Vec<usize> = bench
                .follower
                .0
                .lock()
                .unwrap()
                .iter()
                .map(|(request, _)| request.entries.len())
                .collect();
            assert_eq!(asked, [count]);
        }
    });
}

#[test]
fn a_conflict_hints_at_the_entry_that_this_terms_election_showed_in_both_logs() {
    let (ours, of_term) = (request(48, 10), |term, index| {
        Some(LogId::<Tokio>::new_term_index(term, index))
    });
    let shared = |theirs| {
        shared_entry::<Tokio>(
            &VoteRequest::new(ours.vote, of_term(3, 90)),
            &VoteReply {
                vote: ours.vote,
                vote_granted: true,
                last_log_id: theirs,
            },
        )
    };
    assert_eq!(
        [of_term(3, 80), of_term(3, 95), of_term(2, 80), None].map(shared),
        [of_term(3, 80), of_term(3, 90), None, None]
    );

    // What an earlier election showed does not count, and neither does an entry at or after the conflict.
    for (age, shown, committed, hinted) in [
        (0, 40, 30, Some(40)),
        (1, 40, 30, Some(30)),
        (0, 48, 48, None),
    ] {
        let bench = Bench::new();
        let election = (ours.vote.leader_id.term - age, bench.peer.id);
        bench
            .peer
            .shared
            .shared_entries
            .lock()
            .unwrap()
            .insert(election, id(shown));

        let mut replies = bench.send(vec![Request {
            leader_commit: Some(id(committed)),
            ..ours.clone()
        }]);
        assert!(poll(&mut replies).is_pending());
        bench.follower.answer(0, AppendReply::Conflict);

        let reply = poll(&mut replies);
        let Poll::Ready(Some(Ok(Err(AppendError::Conflict { log_id, hint })))) = reply else {
            panic!("{reply:?}")
        };
        assert_eq!(log_id, id(48));
        assert_eq!(hint.map(|it| it.log_ids), hinted.map(|it| vec![id(it)]));
    }
}

/// Any success renews the lease.
#[test]
fn entries_that_the_follower_holds_are_not_confirmed_without_asking_it() {
    let bench = Bench::new();
    bench.peer.matching().accepted(Some(id(100)));

    let mut replies = bench.send(vec![request(48, 10)]);
    assert!(poll(&mut replies).is_pending());
    bench.follower.answer(0, AppendReply::Success);
    assert_eq!(matched(poll(&mut replies)), 58);
}

#[test]
fn a_conflict_at_the_start_of_the_log_is_an_error() {
    let bench = Bench::new();
    let mut replies = bench.send(vec![Request {
        prev_log_id: None,
        ..request(0, 0)
    }]);

    assert!(poll(&mut replies).is_pending());
    bench.follower.answer(0, AppendReply::Conflict);
    assert!(matches!(poll(&mut replies), Poll::Ready(Some(Err(_)))));
}
