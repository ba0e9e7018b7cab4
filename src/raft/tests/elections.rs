//! Elections, the vote fence and leadership transfer.

use super::cluster::{Cluster, SOON, tuning, value, write, write_once};
use crate::types::LogId;
use crate::wire::{self, VoteReply, VoteRequest};
use crate::{Consistency, Raft, RaftRole, TransferError, Vote, method};
use futures_util::poll;
use muster_model::NodeId;
use muster_model::simulation::switches;
use muster_runtime::tokio::{Tokio, virtual_time};
use muster_runtime::{sleep, timeout};

use std::pin::pin;

fn ask(term: u64, from: u64) -> VoteRequest<Tokio> {
    VoteRequest::new(Vote::<Tokio>::new(term, NodeId::from(from)), None)
}

#[test]
fn a_restarted_server_votes_for_nobody_while_it_may_have_promised() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(3).await;
        let follower = cluster.follower().await;
        cluster.settle().await;
        cluster.restart(follower).await;
        let raft = cluster.raft(follower);
        for method in [method::VOTE, method::PRE_VOTE] {
            let refused = raft
                .handle_rpc(method, wire::request(raft.id(), &ask(99, 1)))
                .await
                .unwrap_err();
            assert!(refused.contains("just started"), "{refused}");
        }
        // A leader that transfers leadership has released its voters.
        let mut handed = ask(99, 1);
        handed.leadership_transfer = true;
        assert!(
            raft.handle_rpc(method::VOTE, wire::request(raft.id(), &handed))
                .await
                .is_ok()
        );
    });
}

#[test]
fn a_voter_invites_no_second_candidate_until_its_election_has_timed_out() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let follower = cluster.follower().await;
        cluster.settle().await;
        cluster.network.isolate(follower);
        let election = tuning().election_timeout().1 * 2;
        sleep::<Tokio>(election).await;

        let raft = cluster.raft(follower);
        let send = async |method, offset: u64| {
            let mut request = ask(99, (follower + offset) % 3 + 1);
            request.last_log_id = Some(LogId::<Tokio>::new_term_index(98, 1_000));
            raft.handle_rpc(method, wire::request(raft.id(), &request))
                .await
        };

        send(method::VOTE, 0).await.unwrap();
        let refusal = send(method::PRE_VOTE, 1).await.unwrap_err();
        assert!(refusal.contains("in progress"), "{refusal}");

        sleep::<Tokio>(election).await;
        let reply = send(method::PRE_VOTE, 1).await.unwrap();
        let reply: VoteReply<Tokio> = wire::open_reply("pre-vote", &reply).unwrap();
        assert_eq!(reply.vote.leader_id.term, 99);
    });
}

#[test]
fn without_the_fence_a_restarted_server_votes_at_once() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        let follower = cluster.follower().await;
        cluster.settle().await;
        switches(|run| run.planted = Some("no-vote-fence"));
        let last = cluster.nodes[&follower]
            .log
            .content()
            .entries
            .values()
            .next_back()
            .map(|entry| entry.log_id);
        // Before the leader reaches it again.
        cluster.network.isolate(leader);
        cluster.restart(follower).await;
        let raft = cluster.raft(follower);
        let asked = VoteRequest::<Tokio>::new(Vote::<Tokio>::new(99, NodeId::from(leader)), last);
        let reply = raft
            .handle_rpc(method::VOTE, wire::request(raft.id(), &asked))
            .await
            .unwrap();
        let reply: VoteReply<Tokio> = wire::open_reply("vote", &reply).unwrap();
        assert!(reply.vote_granted, "what the fence is there to prevent");
    });
}

#[test]
fn a_leader_whose_entries_are_lost_gives_way_although_its_heartbeats_arrive() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let old = cluster.leader().await;
        cluster.settle().await;
        cluster.network.lose_large_messages(old);
        let large = "x".repeat(10_000);
        assert!(
            timeout::<Tokio, _>(SOON, write_once(cluster.raft(old), "a", &large))
                .await
                .expect("it gives way")
                .is_err()
        );
        let new = cluster
            .leader_among((1..=3).filter(|n| *n != old).collect())
            .await;
        write(cluster.raft(new), "a", &large).await.unwrap();
    });
}

#[test]
fn a_leader_that_has_only_its_heartbeat_connections_steps_down() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let old = cluster.leader().await;
        cluster.settle().await;

        cluster.network.block_dials(old);
        let outcome = timeout::<Tokio, _>(SOON, write_once(cluster.raft(old), "a", "1")).await;
        assert!(outcome.expect("it steps down").is_err());

        let others = (1..=3).filter(|n| *n != old).collect();
        let new = cluster.leader_among(others).await;
        write(cluster.raft(new), "a", "1").await.unwrap();
    });
}

#[test]
fn a_large_write_that_stalls_the_heartbeat_connections_causes_no_election() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        cluster.settle().await;
        let leader = cluster.leader().await;
        let (before, large) = (cluster.raft(leader).leadership(), "x".repeat(400_000));
        let congestion = async {
            cluster.network.congest(leader);
            // A follower that hears nothing campaigns after at most half of this.
            sleep::<Tokio>(tuning().election_timeout().1 * 4).await;
            let staleness = cluster.raft(leader % 3 + 1).last_contact();
            cluster.network.heal();
            staleness
        };
        let (written, staleness) =
            tokio::join!(biased; write_once(cluster.raft(leader), "a", &large), congestion);
        written.expect("the write commits");
        assert_eq!(cluster.raft(leader).leadership(), before);
        assert!(
            staleness > Some(tuning().election_timeout().1),
            "a heartbeat behind a batch proves no freshness: {staleness:?}"
        );
    });
}

#[test]
fn the_only_voter_is_not_fenced() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(1).await;
        write(cluster.raft(1), "a", "1").await.unwrap();
        cluster.restart(1).await;
        assert!(!cluster.raft(1).0.election.is_fenced());
        cluster.leader().await;
        assert_eq!(value(cluster.raft(1), "a").as_deref(), Some("1"));
    });
}

#[test]
fn a_cluster_whose_servers_all_restart_elects_again() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(3).await;
        write(cluster.raft(cluster.leader().await), "a", "1")
            .await
            .unwrap();
        let mut disks = Vec::new();
        for n in 1..=3 {
            disks.push((n, cluster.stop(n).await));
        }
        for (n, disk) in disks {
            cluster.resume(n, disk).await;
        }
        cluster.settle().await;
        for n in 1..=3 {
            assert_eq!(value(cluster.raft(n), "a").as_deref(), Some("1"));
        }
    });
}

#[test]
fn leadership_goes_to_the_server_it_is_offered_to() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let (leader, successor) = (cluster.leader().await, cluster.follower().await);
        cluster.settle().await;
        let to = cluster
            .raft(leader)
            .transfer_leadership(Some(NodeId::from(successor)))
            .await
            .unwrap();
        assert_eq!(to, NodeId::from(successor));
        assert_eq!(cluster.leader().await, successor);
        assert_eq!(cluster.raft(leader).leadership().role, RaftRole::Follower);
    });
}

#[test]
fn a_leader_is_not_offered_to_itself_nor_to_a_stranger() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        for target in [None, Some(NodeId::from(1)), Some(NodeId::from(7))] {
            assert_eq!(
                cluster.raft(1).transfer_leadership(target).await,
                Err(TransferError::NoCandidate)
            );
        }
    });
}

#[test]
fn an_offer_that_comes_to_nothing_ends_and_the_cluster_goes_on() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let (leader, successor) = (cluster.leader().await, cluster.follower().await);
        cluster.settle().await;
        // The transfer request and all other traffic of the successor are dropped. The third server learns nothing
        // either.
        cluster.network.allow(method::TRANSFER, 0);
        cluster.network.isolate(successor);
        let result = cluster
            .raft(leader)
            .transfer_leadership(Some(NodeId::from(successor)))
            .await;
        assert!(
            !matches!(result, Ok(to) if to == NodeId::from(successor)),
            "{result:?}"
        );
        let others = cluster
            .nodes
            .keys()
            .copied()
            .filter(|n| *n != successor)
            .collect();
        let now = cluster.leader_among(others).await;
        write(cluster.raft(now), "a", "1").await.unwrap();
    });
}

#[test]
fn an_offer_ends_although_its_caller_has_given_up() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let (leader, successor) = (cluster.leader().await, cluster.follower().await);
        cluster.settle().await;
        cluster.network.allow(method::TRANSFER, 0);
        cluster.network.isolate(successor);
        {
            let mut offer = pin!(
                cluster
                    .raft(leader)
                    .transfer_leadership(Some(NodeId::from(successor)))
            );
            assert!(poll!(&mut offer).is_pending());
        }
        let term = cluster.raft(leader).leadership().term;
        let mut leadership = cluster.raft(leader).watch_leadership();
        timeout::<Tokio, _>(SOON, leadership.wait_for(|now| now.term > term))
            .await
            .expect("it gives its leadership up")
            .unwrap();
        let now = cluster
            .leader_among(
                cluster
                    .nodes
                    .keys()
                    .copied()
                    .filter(|n| *n != successor)
                    .collect(),
            )
            .await;
        write(cluster.raft(now), "a", "1").await.unwrap();
    });
}

#[test]
fn a_leader_that_gives_up_without_anyone_to_follow_can_be_elected_again() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(2).await;
        let (leader, successor) = (cluster.leader().await, cluster.follower().await);
        cluster.settle().await;
        cluster.network.isolate(successor);
        let result = cluster
            .raft(leader)
            .transfer_leadership(Some(NodeId::from(successor)))
            .await;
        assert_eq!(
            result,
            Err(TransferError::TimedOut {
                target: NodeId::from(successor)
            })
        );
        let mut leadership = cluster.raft(leader).watch_leadership();
        timeout::<Tokio, _>(SOON, leadership.wait_for(|now| !now.is_us()))
            .await
            .unwrap()
            .unwrap();
        cluster.network.heal();
        let now = cluster.leader().await;
        write(cluster.raft(now), "a", "1").await.unwrap();
    });
}

#[test]
fn a_call_meant_for_another_server_is_refused() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::empty(tuning());
        cluster.start(1).await;
        let refused = cluster
            .raft(1)
            .handle_rpc(method::VOTE, wire::request(NodeId::from(2), &ask(1, 2)))
            .await
            .unwrap_err();
        assert!(refused.contains(&NodeId::from(1).to_string()), "{refused}");
        let garbage = cluster
            .raft(1)
            .handle_rpc(method::APPEND, bytes::Bytes::from_static(b"\x01garbage"))
            .await;
        assert!(garbage.is_err());
        let unknown = cluster
            .raft(1)
            .handle_rpc(muster_rpc::Method(99), bytes::Bytes::new())
            .await
            .unwrap_err();
        assert!(unknown.contains("99"), "{unknown}");
    });
}

/// A leader with a cached proof that default reads would reuse for a long time.
async fn leader_with_recent_proof(cluster: &Cluster) -> &Raft<Tokio> {
    switches(|run| run.rare.insert("reused-proof"));
    let raft = cluster.raft(cluster.leader().await);
    cluster.settle().await;
    raft.read_view(Consistency::Default).await.unwrap();
    raft
}

#[test]
fn a_leader_answers_no_read_once_it_has_offered_its_place() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let raft = leader_with_recent_proof(&cluster).await;
        cluster.network.allow(method::VOTE, 0);
        let mut offer = pin!(raft.transfer_leadership(None));
        assert!(poll!(&mut offer).is_pending());
        let sent = async {
            while cluster.network.count(method::TRANSFER) == 0 {
                muster_runtime::sleep::<Tokio>(std::time::Duration::from_millis(1)).await;
            }
        };
        timeout::<Tokio, _>(SOON, sent)
            .await
            .expect("the offer is sent");
        assert!(raft.read_view(Consistency::Default).await.is_err());
    });
}

#[test]
fn a_leader_answers_no_read_once_it_has_voted_for_another() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(3).await;
        let follower = cluster.follower().await;
        let raft = leader_with_recent_proof(&cluster).await;
        let last_log_id = Some(LogId::<Tokio>::new_term_index(98, 99));
        let asked = VoteRequest {
            last_log_id,
            leadership_transfer: true,
            ..ask(99, follower)
        };
        let reply = raft
            .handle_rpc(method::VOTE, wire::request(raft.id(), &asked))
            .await
            .unwrap();
        assert!(
            wire::open_reply::<VoteReply<Tokio>>("vote", &reply)
                .unwrap()
                .vote_granted
        );
        assert!(raft.read_view(Consistency::Default).await.is_err());
    });
}
