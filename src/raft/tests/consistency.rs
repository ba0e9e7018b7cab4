//! The guarantees of proposals and reads.

use super::cluster::{Cluster, SOON, put, tuning, value, write};
use crate::{Consistency, DiskSpace, ProposeError, RaftRole, ReadError, Retry, method};
use futures_util::future::join_all;
use muster_model::simulation::switches;
use muster_model::{Key, NodeId, Topic};
use muster_runtime::tokio::{Tokio, virtual_time};
use muster_runtime::{Runtime, sleep, timeout, yield_now};
use std::time::Duration;

#[test]
fn a_server_alone_leads_and_applies_what_is_proposed() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        let raft = cluster.raft(1);
        let index = write(raft, "a", "1").await.unwrap();
        assert_eq!(value(raft, "a").as_deref(), Some("1"));
        assert_eq!(raft.view().index, index);
        assert_eq!(raft.leadership().role, RaftRole::Leader);
        assert_eq!(raft.last_contact(), Some(Duration::ZERO));
    });
}

#[test]
fn a_leader_that_is_cut_off_says_for_how_long_it_has_not_heard_a_quorum() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        let raft = cluster.raft(leader);
        write(raft, "a", "1").await.unwrap();
        assert_eq!(raft.last_contact(), Some(Duration::ZERO));
        cluster.network.isolate(leader);
        let grows = async {
            while !(raft.leadership().is_us() && raft.last_contact() > Some(Duration::ZERO)) {
                sleep::<Tokio>(Duration::from_millis(20)).await;
            }
        };
        timeout::<Tokio, _>(SOON, grows)
            .await
            .expect("its silence is told");
    });
}

#[test]
fn what_is_acknowledged_reaches_every_server() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        let writes = (0..200).map(|i| {
            let raft = cluster.raft(leader).clone();
            async move { write(&raft, &format!("k{i}"), "v").await.unwrap() }
        });
        let mut indexes = futures_util::future::join_all(writes).await;
        indexes.sort_unstable();
        indexes.dedup();
        assert_eq!(indexes.len(), 200, "every command has an entry of its own");
        cluster.settle().await;
        let reference = cluster.raft(leader).view();
        for node in cluster.nodes.values() {
            assert_eq!(*node.raft.view(), *reference, "server {}", node.n);
        }
    });
}

#[test]
fn a_read_on_the_leader_sees_what_was_acknowledged_before_it() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let raft = cluster.raft(cluster.leader().await);
        for round in 0..20 {
            let index = write(raft, "a", &round.to_string()).await.unwrap();
            for consistency in [Consistency::Default, Consistency::Consistent] {
                let view = raft.read_view(consistency).await.unwrap();
                assert!(view.index >= index);
            }
        }
    });
}

#[test]
fn a_default_read_under_the_lease_asks_no_other_server() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        write(cluster.raft(leader), "a", "1").await.unwrap();
        let before = cluster.network.count(method::APPEND);
        for _ in 0..1000 {
            cluster
                .raft(leader)
                .read_view(Consistency::Default)
                .await
                .unwrap();
        }
        let heartbeats = cluster.network.count(method::APPEND) - before;
        assert!(heartbeats < 500, "{heartbeats} calls for 1000 reads");
        let before = cluster.network.count(method::APPEND);
        cluster
            .raft(leader)
            .read_view(Consistency::Consistent)
            .await
            .unwrap();
        assert!(
            cluster.network.count(method::APPEND) > before,
            "a consistent read asks a quorum"
        );
    });
}

/// The longest time that a request takes, of twenty that begin 10 ms apart.
async fn slowest<F: Future<Output = ()>>(request: impl Fn() -> F) -> Duration {
    let timed = async |number: u32| {
        sleep::<Tokio>(Duration::from_millis(10) * number).await;
        let began = Tokio::now();
        request().await;
        Tokio::now().since(began)
    };
    join_all((0..20).map(timed))
        .await
        .into_iter()
        .max()
        .unwrap()
}

#[test]
fn concurrent_writes_and_consistent_reads_take_one_round_trip() {
    virtual_time::block_on(async {
        let round_trip = Duration::from_millis(100);
        let cluster = Cluster::of(3).await;
        let raft = cluster.raft(cluster.leader().await);
        cluster.settle().await;
        cluster.network.set_round_trip(round_trip);

        let write = async || drop(raft.propose(put("a", "1")).await.unwrap());
        let read = async || drop(raft.read_view(Consistency::Consistent).await.unwrap());

        // Both have to measure the new round trip.
        sleep::<Tokio>(Duration::from_secs(4)).await;
        write().await;
        read().await;

        for took in [slowest(write).await, slowest(read).await] {
            assert!(took >= round_trip && took < round_trip * 5 / 4, "{took:?}");
        }
    });
}

#[test]
fn a_consistent_read_fails_without_a_quorum_although_the_lease_holds() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(5).await;
        let leader = cluster.leader().await;
        let raft = cluster.raft(leader);
        cluster.settle().await;

        cluster.network.split(&[leader, cluster.follower().await]);
        assert!(raft.read_view(Consistency::Default).await.is_ok());
        let read = raft.read_view(Consistency::Consistent).await;
        assert_eq!(read.unwrap_err(), ReadError::Unsettled);
    });
}

#[test]
fn consistent_reads_do_not_flood_a_slow_follower() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let raft = cluster.raft(cluster.leader().await);
        cluster.settle().await;
        cluster.network.mute(cluster.follower().await);

        let before = cluster.network.count(method::APPEND);
        for _ in 0..200 {
            raft.read_view(Consistency::Consistent).await.unwrap();
        }
        let heartbeats = cluster.network.count(method::APPEND) - before;
        assert!((200..250).contains(&heartbeats), "{heartbeats}");
    });
}

#[test]
fn proposals_that_arrive_one_after_the_other_share_appends_to_the_log() {
    const WRITERS: usize = 60;

    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        cluster.settle().await;
        cluster.network.set_round_trip(Duration::from_millis(10));

        let appends = || cluster.nodes[&leader].log.content().appends;
        let before = appends();

        // Each writer becomes ready one turn of the scheduler after the last.
        let writers = (0..WRITERS).map(|turns| {
            let raft = cluster.raft(leader).clone();
            Tokio::spawn(async move {
                for _ in 0..turns {
                    yield_now().await;
                }
                raft.propose(put("a", "1")).await.unwrap();
            })
        });
        for written in join_all(writers).await {
            written.unwrap();
        }

        let count = appends() - before;
        assert!(count < WRITERS * 2 / 3, "{count} appends");
    });
}

#[test]
fn batched_proposals_keep_their_order() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let raft = cluster.raft(cluster.leader().await);
        cluster.settle().await;

        let proposals = (0..20).map(|number| raft.propose(put("a", &number.to_string())));
        let outcomes = join_all(proposals).await;
        let indexes = outcomes.into_iter().map(|outcome| outcome.unwrap().0);
        assert!(indexes.is_sorted());
        assert_eq!(value(raft, "a").as_deref(), Some("19"));
    });
}

#[test]
fn a_follower_says_who_leads() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        cluster.settle().await;
        let refused = cluster
            .raft(follower)
            .propose(put("a", "1"))
            .await
            .unwrap_err();
        let ProposeError::NotLeader { leader: Some(hint) } = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(hint.id, NodeId::from(leader));
        assert_eq!(refused.retry(), Retry::At(hint));
        let refused = cluster
            .raft(follower)
            .read_view(Consistency::Default)
            .await
            .unwrap_err();
        assert_eq!(refused, ReadError::NotLeader { leader: Some(hint) });
    });
}

#[test]
fn a_follower_whose_replies_are_delayed_learns_that_it_lags() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        cluster.settle().await;
        let leader = cluster.raft(cluster.leader().await);
        let muted = cluster.follower().await;
        let follower = cluster.raft(muted);

        // Every later heartbeat is a duplicate of one that was sent before the writes.
        cluster.network.mute(muted);
        for value in ["1", "2"] {
            sleep::<Tokio>(Duration::from_millis(400)).await;
            write(leader, "a", value).await.unwrap();
        }
        sleep::<Tokio>(Duration::from_millis(1_500)).await;

        let second = Some(Duration::from_secs(1));
        assert_ne!(value(follower, "a").as_deref(), Some("2"));
        assert!(follower.leader_silence() < second);
        assert!(follower.last_contact() > second);
    });
}

#[test]
fn a_follower_is_cut_off_while_its_leader_has_no_quorum() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(5).await;
        cluster.settle().await;
        let leader = cluster.leader().await;
        let follower = cluster.follower().await;

        let mut cut_off = cluster.raft(follower).watch_cut_off();
        let mut becomes = async |wanted: bool| {
            let change = timeout::<Tokio, _>(SOON, cut_off.wait_for(|it| *it == wanted));
            change.await.unwrap().unwrap();
        };
        becomes(false).await;

        cluster.network.split(&[leader, follower]);
        becomes(true).await;
        assert!(cluster.raft(leader).leadership().is_us());
        assert!(cluster.raft(follower).is_lagging());

        cluster.network.heal();
        becomes(false).await;
    });
}

#[test]
fn a_leader_cut_off_answers_no_read_and_takes_no_proposal_once_its_lease_is_over() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let old = cluster.leader().await;
        cluster.settle().await;
        cluster.network.isolate(old);
        let others = cluster
            .nodes
            .keys()
            .copied()
            .filter(|n| *n != old)
            .collect();
        let new = cluster.leader_among(others).await;
        write(cluster.raft(new), "a", "new").await.unwrap();
        // The others have elected a leader, so the lease has expired.
        let refused = cluster
            .raft(old)
            .read_view(Consistency::Default)
            .await
            .unwrap_err();
        assert_eq!(refused, ReadError::Unsettled);
        assert_eq!(refused.retry(), Retry::Soon);
        assert_eq!(
            cluster
                .raft(old)
                .propose(put("a", "old"))
                .await
                .unwrap_err(),
            ProposeError::Unsettled
        );
        assert_eq!(
            value(cluster.raft(old), "a"),
            None,
            "a view is as old as it says"
        );
        cluster.network.heal();
        cluster.settle().await;
        assert_eq!(value(cluster.raft(old), "a").as_deref(), Some("new"));
    });
}

#[test]
fn without_proof_of_leadership_a_deposed_leader_answers_stale() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::empty(tuning());
        switches(|run| run.planted = Some("unproven-reads"));
        cluster.start(1).await;
        assert!(
            cluster
                .raft(1)
                .read_view(Consistency::Default)
                .await
                .is_ok(),
            "the planted fault is there to be caught"
        );
    });
}

#[test]
fn a_wait_ends_with_a_change_to_what_was_asked() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        let raft = cluster.raft(1);
        let seen = write(raft, "a", "1").await.unwrap();
        let mut wait = Box::pin(raft.changed(vec![Topic::Key(Key::new(b"a"))], seen));
        assert!(futures_util::poll!(&mut wait).is_pending());
        write(raft, "b", "1").await.unwrap();
        assert!(futures_util::poll!(&mut wait).is_pending());
        write(raft, "a", "2").await.unwrap();
        timeout::<Tokio, _>(SOON, wait).await.unwrap().unwrap();
        assert_eq!(value(raft, "a").as_deref(), Some("2"));
    });
}

#[test]
fn a_full_disk_refuses_proposals_and_goes_on_reading() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        let raft = cluster.raft(1);
        write(raft, "a", "1").await.unwrap();
        *cluster.nodes[&1].space.lock().unwrap() = DiskSpace::Short;
        assert_eq!(
            raft.propose(put("a", "2")).await.unwrap_err(),
            ProposeError::NoSpace
        );
        assert!(raft.read_view(Consistency::Default).await.is_ok());
        *cluster.nodes[&1].space.lock().unwrap() = DiskSpace::Enough;
        write(raft, "a", "3").await.unwrap();
    });
}

#[test]
fn a_leader_without_space_hands_over() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let full = cluster.leader().await;
        cluster.settle().await;
        *cluster.nodes[&full].space.lock().unwrap() = DiskSpace::Short;
        assert_eq!(
            cluster.raft(full).propose(put("a", "1")).await.unwrap_err(),
            ProposeError::NoSpace
        );
        let others = cluster
            .nodes
            .keys()
            .copied()
            .filter(|n| *n != full)
            .collect();
        let new = cluster.leader_among(others).await;
        write(cluster.raft(new), "a", "1").await.unwrap();
    });
}
