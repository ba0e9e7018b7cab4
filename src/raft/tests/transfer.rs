//! Leadership transfers while writes are in flight.

use super::cluster::{Cluster, tuning, value, write_once};
use crate::{MAX_LOG_DRAIN, ProposeError, method};
use muster_config::RaftTuning;
use muster_model::NodeId;
use muster_runtime::tokio::{Tokio, virtual_time};
use muster_runtime::{Runtime, sleep};
use std::time::Duration;

/// Far longer than a successor waits for its log.
const TRANSIT: Duration = Duration::from_secs(4);

/// Three servers whose large messages take `transit`.
async fn on_narrow_links(transit: Duration) -> Cluster {
    let tuning = RaftTuning {
        multiplier: 1,
        ..tuning()
    };
    let cluster = Cluster::tuned(3, tuning).await;
    cluster.settle().await;
    cluster.network.delay_large_messages(transit);
    cluster
}

async fn after<F: Future>(millis: u64, action: F) -> F::Output {
    sleep::<Tokio>(Duration::from_millis(millis)).await;
    action.await
}

#[test]
fn a_transfer_waits_for_every_write_that_it_has_accepted() {
    virtual_time::block_on(async {
        let cluster = on_narrow_links(TRANSIT).await;
        let raft = cluster.raft(cluster.leader().await);
        let successor = NodeId::from(cluster.follower().await);
        let large = "x".repeat(400_000);

        let (before, transfer, in_first_phase, in_second_phase) = tokio::join!(
            biased;
            write_once(raft, "a", &large),
            after(100, raft.transfer_leadership(Some(successor))),
            after(2_000, write_once(raft, "b", &large)),
            after(6_000, write_once(raft, "c", "1")),
        );

        before.unwrap();
        in_first_phase.unwrap();
        assert_eq!(in_second_phase, Err(ProposeError::Unsettled));
        assert_eq!(transfer, Ok(successor));

        // The pause has ended with the transfer.
        let leader = cluster.raft(cluster.leader().await);
        leader.transfer_leadership(Some(raft.id())).await.unwrap();
        after(500, write_once(raft, "c", "1")).await.unwrap();
    });
}

#[test]
fn a_transfer_waits_for_the_follower_that_the_next_quorum_needs() {
    virtual_time::block_on(async {
        let cluster = on_narrow_links(TRANSIT).await;
        let raft = cluster.raft(cluster.leader().await);
        let returning = cluster.follower().await;

        cluster.network.isolate(returning);
        write_once(raft, "a", &"x".repeat(400_000)).await.unwrap();
        after(1_000, async { cluster.network.heal() }).await;
        cluster.network.delay_large_messages(TRANSIT);

        let has_value = || value(cluster.raft(returning), "a").is_some();
        assert!(!after(1_000, async { has_value() }).await);

        raft.transfer_leadership(None).await.unwrap();
        assert!(after(300, async { has_value() }).await);
    });
}

#[test]
fn a_transfer_goes_ahead_when_the_log_does_not_drain() {
    virtual_time::block_on(async {
        let cluster = on_narrow_links(Duration::from_secs(3_600)).await;
        let raft = cluster.raft(cluster.leader().await);
        let large = "x".repeat(400_000);

        let transfer = async {
            let began = Tokio::now();
            let _ = raft.transfer_leadership(None).await;
            Tokio::now().since(began)
        };
        let (_, took) = tokio::join!(biased; write_once(raft, "a", &large), after(100, transfer));

        assert!(cluster.network.count(method::TRANSFER) > 0);
        assert!(took > TRANSIT, "{took:?}");
        assert!(took < MAX_LOG_DRAIN + Duration::from_secs(2), "{took:?}");
    });
}

#[test]
fn a_transfer_does_not_wait_for_the_log_of_a_silent_successor() {
    virtual_time::block_on(async {
        let cluster = on_narrow_links(TRANSIT).await;
        let raft = cluster.raft(cluster.leader().await);
        let successor = cluster.follower().await;

        cluster.network.isolate(successor);
        after(5_000, write_once(raft, "a", "1")).await.unwrap();

        let (_, announcements) = tokio::join!(
            biased;
            raft.transfer_leadership(Some(NodeId::from(successor))),
            after(100, async { cluster.network.count(method::TRANSFER) }),
        );
        assert!(announcements > 0);
    });
}

#[test]
fn the_old_leader_does_not_campaign_while_its_successor_is_dialing() {
    virtual_time::block_on(async {
        let cluster = on_narrow_links(Duration::ZERO).await;
        let network = &cluster.network;
        let leader = cluster.leader().await;
        let raft = cluster.raft(leader);

        network.set_round_trip(Duration::from_millis(300));
        for follower in (1..=3).filter(|n| *n != leader) {
            network.congest(follower);
        }
        let before = after(2_000, async { network.count(method::PRE_VOTE) }).await;

        let meanwhile = async {
            assert!(!raft.leadership().is_us());
            assert_eq!(network.count(method::PRE_VOTE), before);
        };
        let _ = tokio::join!(biased; raft.transfer_leadership(None), after(1_800, meanwhile));

        // The transfer has failed, and no other server can campaign.
        assert_eq!(cluster.leader().await, leader);
    });
}

#[test]
fn of_two_followers_with_equal_logs_the_one_that_answers_takes_over() {
    for offset in [0, 1] {
        virtual_time::block_on(async {
            let cluster = on_narrow_links(Duration::ZERO).await;
            let leader = cluster.leader().await;
            let silent = (leader + offset) % 3 + 1;
            let heard = (leader + 1 - offset) % 3 + 1;

            after(1_000, async { cluster.network.isolate(silent) }).await;
            let successor = after(2_000, async {
                cluster.raft(leader).followers().successor(None)
            })
            .await;
            assert_eq!(successor, Some(NodeId::from(heard)));
        });
    }
}
