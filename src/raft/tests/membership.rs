//! Membership changes.

use super::cluster::{Cluster, SOON, server, tuning, value, write};
use crate::types::{Membership, Payload};
use crate::{BootstrapError, ChangeError, Raft, RaftRole, Server, method};
use futures_util::poll;
use muster_model::{NodeId, Suffrage};
use muster_runtime::tokio::{Tokio, virtual_time};
use muster_runtime::{sleep, timeout};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::Poll;

#[test]
fn a_server_is_added_without_a_vote_and_then_given_one() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(1).await;
        let index = write(cluster.raft(1), "a", "1").await.unwrap();
        cluster.start(2).await;
        cluster
            .raft(1)
            .add_server(NodeId::from(2), server(2))
            .await
            .unwrap();
        timeout::<Tokio, _>(SOON, cluster.raft(2).applied(index))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(value(cluster.raft(2), "a").as_deref(), Some("1"));
        assert_eq!(cluster.raft(2).leadership().role, RaftRole::NonVoter);
        let configuration = cluster.raft(1).configuration();
        assert_eq!(
            configuration.servers[&NodeId::from(2)].suffrage,
            Suffrage::NonVoter
        );
        assert_eq!(configuration.voters(), 1);
        cluster.raft(1).promote(NodeId::from(2)).await.unwrap();
        assert_eq!(cluster.raft(1).configuration().voters(), 2);
        cluster.settle().await;
        let counted = async {
            while cluster.raft(1).peers()[&NodeId::from(2)].matched.is_none() {
                sleep::<Tokio>(tuning().heartbeat()).await;
            }
        };
        timeout::<Tokio, _>(SOON, counted)
            .await
            .expect("the leader knows how far it is");
        cluster.raft(1).demote(NodeId::from(2)).await.unwrap();
        assert_eq!(
            cluster.raft(1).configuration().servers[&NodeId::from(2)].suffrage,
            Suffrage::NonVoter
        );
        cluster
            .raft(1)
            .remove_server(NodeId::from(2))
            .await
            .unwrap();
        assert_eq!(cluster.raft(1).configuration().servers.len(), 1);
    });
}

#[test]
fn a_leader_who_was_alone_sends_heartbeats_as_soon_as_there_is_somebody_to_hear_them() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(1).await;
        write(cluster.raft(1), "a", "1").await.unwrap();
        cluster.start(2).await;
        cluster
            .raft(1)
            .add_server(NodeId::from(2), server(2))
            .await
            .unwrap();
        cluster.settle().await;
        // Nothing is written any more, so further appends are heartbeats.
        let before = cluster.network.count(method::APPEND);
        let received = async {
            while cluster.network.count(method::APPEND) < before + 5 {
                sleep::<Tokio>(tuning().heartbeat()).await;
            }
        };
        timeout::<Tokio, _>(SOON, received)
            .await
            .expect("heartbeats");
    });
}

#[test]
fn a_server_that_moved_gets_its_new_address_and_one_that_did_not_changes_nothing() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        let raft = cluster.raft(1);
        raft.add_server(NodeId::from(2), server(2)).await.unwrap();
        let index = raft.configuration().index;
        assert_eq!(raft.add_server(NodeId::from(2), server(2)).await, Ok(index));
        let moved = Server {
            addr: server(5).addr,
            ..server(2)
        };
        assert!(
            raft.add_server(NodeId::from(2), moved.clone())
                .await
                .unwrap()
                > index
        );
        assert_eq!(raft.configuration().servers[&NodeId::from(2)].server, moved);
    });
}

#[test]
fn a_voter_that_is_removed_counts_no_more() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(3).await;
        let (leader, gone) = (cluster.leader().await, cluster.follower().await);
        cluster.settle().await;
        drop(cluster.stop(gone).await);
        cluster
            .raft(leader)
            .remove_server(NodeId::from(gone))
            .await
            .unwrap();
        assert_eq!(cluster.raft(leader).configuration().voters(), 2);
        write(cluster.raft(leader), "a", "1").await.unwrap();
    });
}

/// Enters the joint configuration for `next` and stops there, like a leader that dies between the two steps.
async fn begin_change(raft: &Raft<Tokio>, next: BTreeSet<NodeId>) {
    let before = raft.configuration();
    let servers: BTreeMap<NodeId, Server> = before
        .servers
        .into_iter()
        .map(|(id, known)| (id, known.server))
        .collect();
    let both = Membership::new(vec![before.voter_sets.newest(), next], servers).unwrap();
    raft.0
        .core
        .append_membership(both, Payload::<Tokio>::Blank, [])
        .await
        .unwrap();
    assert!(raft.configuration().voter_sets.is_joint());
}

#[test]
fn a_change_of_voters_that_its_leader_left_half_made_is_finished_by_the_next() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(3).await;
        let gone = cluster.leader().await;
        let others: Vec<u64> = (1..=3).filter(|n| *n != gone).collect();
        begin_change(
            cluster.raft(gone),
            others.iter().copied().map(NodeId::from).collect(),
        )
        .await;
        cluster.settle().await;
        drop(cluster.stop(gone).await);
        let leader = cluster.leader_among(others).await;
        let raft = cluster.raft(leader);
        assert!(
            raft.configuration().voter_sets.is_joint(),
            "nobody has finished it yet"
        );
        raft.finish_change().await.unwrap();
        let configuration = raft.configuration();
        assert_eq!(
            (configuration.voter_sets.is_joint(), configuration.voters()),
            (false, 2)
        );
        assert_eq!(
            configuration.servers[&NodeId::from(gone)].suffrage,
            Suffrage::NonVoter
        );
        assert_eq!(
            raft.finish_change().await,
            Ok(configuration.index),
            "there is nothing left to do"
        );
    });
}

#[test]
fn a_leader_that_finishes_the_change_that_takes_its_own_vote_hands_over() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        let others: Vec<u64> = (1..=3).filter(|n| *n != leader).collect();
        begin_change(
            cluster.raft(leader),
            others.iter().copied().map(NodeId::from).collect(),
        )
        .await;
        cluster.raft(leader).finish_change().await.unwrap();
        let now = cluster.leader_among(others).await;
        write(cluster.raft(now), "a", "1").await.unwrap();
    });
}

#[test]
fn a_change_goes_on_when_its_caller_gives_up() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let (leader, gone) = (cluster.leader().await, cluster.follower().await);
        let raft = cluster.raft(leader);
        // One poll starts the change. It runs on other threads over an instant network, so on a busy host it can finish
        // before that poll returns, which a change that needed its caller could not.
        if let Poll::Ready(removed) = poll!(pin!(raft.remove_server(NodeId::from(gone)))) {
            removed.unwrap();
        }
        let made = async {
            while raft.configuration().servers.len() != 2 {
                sleep::<Tokio>(tuning().heartbeat()).await;
            }
        };
        timeout::<Tokio, _>(SOON, made)
            .await
            .expect("both steps are taken");
        assert!(!raft.configuration().voter_sets.is_joint());
    });
}

#[test]
fn a_replacement_votes_instead_of_the_dead_so_that_another_may_die() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(3).await;
        let (leader, gone) = (cluster.leader().await, cluster.follower().await);
        cluster.settle().await;
        drop(cluster.stop(gone).await);
        cluster.start(4).await;
        cluster
            .raft(leader)
            .add_server(NodeId::from(4), server(4))
            .await
            .unwrap();
        cluster.settle().await;
        cluster
            .raft(leader)
            .replace_voter(NodeId::from(gone), NodeId::from(4))
            .await
            .unwrap();
        assert_eq!(cluster.raft(leader).configuration().servers.len(), 3);
        let second = (1..=3).find(|n| ![leader, gone].contains(n)).unwrap();
        drop(cluster.stop(second).await);
        write(cluster.raft(leader), "a", "1").await.unwrap();
    });
}

#[test]
fn of_three_voters_one_of_whom_is_dead_only_that_one_can_be_lost() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(3).await;
        let (leader, dead) = (cluster.leader().await, cluster.follower().await);
        let living = (1..=3).find(|n| ![leader, dead].contains(n)).unwrap();
        cluster.settle().await;
        drop(cluster.stop(dead).await);
        let raft = cluster.raft(leader);
        let noticed = async {
            while raft.can_lose(NodeId::from(living)) {
                sleep::<Tokio>(tuning().heartbeat()).await;
            }
        };
        timeout::<Tokio, _>(SOON, noticed)
            .await
            .expect("the dead one is silent");
        assert!(raft.can_lose(NodeId::from(dead)) && raft.can_lose(NodeId::from(9)));
    });
}

#[test]
fn a_leader_that_removes_itself_hands_over() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        cluster
            .raft(leader)
            .remove_server(NodeId::from(leader))
            .await
            .unwrap();
        let others = cluster
            .nodes
            .keys()
            .copied()
            .filter(|n| *n != leader)
            .collect();
        let now = cluster.leader_among(others).await;
        write(cluster.raft(now), "a", "1").await.unwrap();
        assert_eq!(cluster.raft(now).configuration().servers.len(), 2);
    });
}

#[test]
fn a_change_that_makes_no_sense_is_refused_by_name() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        let raft = cluster.raft(1);
        let stranger = NodeId::from(9);
        assert_eq!(
            raft.promote(stranger).await,
            Err(ChangeError::NoSuchServer { id: stranger })
        );
        assert_eq!(
            raft.remove_server(stranger).await,
            Err(ChangeError::NoSuchServer { id: stranger })
        );
        assert!(
            matches!(
                raft.remove_server(NodeId::from(1)).await,
                Err(ChangeError::Refused(_))
            ),
            "the last voter stays"
        );
        let again = raft
            .bootstrap(BTreeMap::from([(NodeId::from(1), server(1))]))
            .await;
        assert_eq!(again, Err(BootstrapError::AlreadyMember));
    });
}

#[test]
fn a_cluster_is_not_formed_without_the_server_that_forms_it() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::empty(tuning());
        cluster.start(1).await;
        let without = BTreeMap::from([(NodeId::from(2), server(2))]);
        assert_eq!(
            cluster.raft(1).bootstrap(without).await,
            Err(BootstrapError::NotIncluded {
                id: NodeId::from(1)
            })
        );
        assert_eq!(cluster.raft(1).is_bootstrapped().await, Ok(false));
    });
}
