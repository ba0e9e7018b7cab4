//! Recoveries by `peers.json` whose inquiry finds no leader: these servers have no probe, and no RPC guard either.

use super::cluster::{Cluster, SOON, addr, value, write};
use super::folder::TestDirectory;
use crate::peers_file::epoch_of;
use crate::types::LogId;
use crate::wire::{self, VoteRequest};
use crate::{Vote, method};
use bytes::Bytes;
use muster_model::NodeId;
use muster_runtime::sleep;
use muster_runtime::tokio::{Tokio, virtual_time};
use serde_json::{Value, json};

fn list(folder: &TestDirectory, servers: &[u64]) {
    let entry = |n: &u64| json!({"id": NodeId::from(*n).to_string(), "address": addr(*n)});
    let peers: Value = servers.iter().map(entry).collect();
    std::fs::write(folder.path().join("peers.json"), peers.to_string()).unwrap();
}

async fn apply(cluster: &mut Cluster, n: u64, servers: &[u64]) {
    let disk = cluster.stop(n).await;
    list(&disk.0, servers);
    cluster.resume(n, disk).await;
}

/// A cluster, its leader, a follower that missed a write and then applied a file with all three, and the third server.
async fn mistaken() -> (Cluster, [u64; 3]) {
    let mut cluster = Cluster::of(3).await;
    cluster.settle().await;
    let leader = cluster.leader().await;
    let pending = cluster.follower().await;

    let disk = cluster.stop(pending).await;
    write(cluster.raft(leader), "missed", "kept").await.unwrap();
    list(&disk.0, &[1, 2, 3]);
    cluster.resume(pending, disk).await;

    (cluster, [leader, pending, 6 - leader - pending])
}

#[test]
fn a_pending_recovery_deposes_no_leader_even_after_a_restart() {
    virtual_time::block_on(async {
        let (mut cluster, [leader, pending, _]) = mistaken().await;
        let before = cluster.raft(leader).leadership();

        sleep::<Tokio>(SOON).await;
        cluster.restart(pending).await;
        sleep::<Tokio>(SOON).await;

        assert_eq!(cluster.raft(leader).leadership(), before);
        write(cluster.raft(leader), "later", "kept").await.unwrap();
        for node in cluster.nodes.values() {
            let reports = node.raft.0.integrity.incidents.reports();
            let codes: Vec<_> = reports.iter().map(|it| &it.code).collect();
            assert_eq!(codes, ["recovery-incomplete"]);
        }
    });
}

#[test]
fn the_others_elect_a_leader_of_their_own_beside_a_pending_recovery() {
    virtual_time::block_on(async {
        let (mut cluster, [leader, pending, third]) = mistaken().await;

        // For a while the recovery lacks only the vote of a server without a leader.
        apply(&mut cluster, pending, &[pending, third]).await;
        let disk = cluster.stop(leader).await;
        sleep::<Tokio>(SOON).await;
        cluster.resume(leader, disk).await;

        let elected = cluster.raft(cluster.leader().await);
        assert_eq!(epoch_of(elected.leadership().term), 0);
        assert_eq!(value(elected, "missed").as_deref(), Some("kept"));
    });
}

#[test]
fn a_voter_without_the_file_refuses_a_candidate_that_skips_the_pre_vote() {
    virtual_time::block_on(async {
        let (mut cluster, [leader, pending, third]) = mistaken().await;
        cluster.stop(leader).await;
        sleep::<Tokio>(SOON).await;

        let stats = cluster.raft(pending).stats();
        let vote = Vote::<Tokio>::new(stats.term + 1, NodeId::from(pending));
        let last = LogId::<Tokio>::new_term_index(stats.last_log_term, stats.last_log_index);
        let voter = cluster.raft(third);
        let body = wire::request(voter.id(), &VoteRequest::<Tokio>::new(vote, Some(last)));

        let refusal = voter.handle_rpc(method::VOTE, body).await.unwrap_err();
        assert!(refusal.contains("this server has not"), "{refusal}");
    });
}

#[test]
fn a_pending_server_repairs_nobody() {
    virtual_time::block_on(async {
        let (cluster, [_, pending, _]) = mistaken().await;

        let asked = cluster
            .raft(pending)
            .handle_rpc(method::INTEGRITY, Bytes::new());
        let refusal = asked.await.unwrap_err();
        assert!(refusal.contains("waits for the other voters"), "{refusal}");
    });
}

#[test]
fn a_file_that_is_applied_server_by_server_loses_no_write() {
    virtual_time::block_on(async {
        let (mut cluster, [leader, _, third]) = mistaken().await;
        for n in [third, leader] {
            sleep::<Tokio>(SOON).await;
            apply(&mut cluster, n, &[1, 2, 3]).await;
        }

        cluster.settle().await;
        for node in cluster.nodes.values() {
            assert_eq!(epoch_of(node.raft.leadership().term), 1);
            assert_eq!(value(&node.raft, "missed").as_deref(), Some("kept"));
        }
    });
}
