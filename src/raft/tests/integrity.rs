//! Servers whose disks and memory fail.

use super::cluster::{addr, tuning, value};
use super::servers::{A_WHILE, Servers, marked, until};
use crate::wal::{HEADER, RECORDS, claim};
use muster_config::RaftTuning;
use muster_model::{FormatLevel, IncidentKind, NodeId, StateAgreement};
use muster_runtime::sleep;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::virtual_time::block_on;
use muster_state::queries::QuerySpec;
use muster_state::{Command, QueryCommand};
use std::time::Duration;

#[test]
fn a_reverted_follower_does_not_vote_until_it_has_caught_up() {
    block_on(async {
        let servers = Servers::new().await;
        let image = servers.files(1, "wal");
        servers.stop(&[2]).await;
        servers.write(1..5).await;

        servers.stop(&[1]).await;
        servers.restore_log(1, &image);
        servers.links().starved.insert(addr(2));
        servers.start(&[1]).await;
        servers.sees(1, IncidentKind::LogReverted).await;
        until("unhealthy", || {
            servers.raft(0).peers()[&NodeId::from(2)].is_impaired
        })
        .await;

        servers.stop(&[0, 1]).await;
        servers.start(&[1, 2]).await;
        sleep::<Tokio>(A_WHILE).await;
        assert_eq!(servers.leader(), None, "both lack committed entries");

        servers.links().starved.clear();
        servers.start(&[0]).await;
        servers.all_have(5).await;
        servers.stop(&[0]).await;
        servers.write(5..6).await;
    });
}

#[test]
fn a_barred_follower_elects_the_third_server_when_the_leader_dies() {
    block_on(async {
        let servers = Servers::new().await;
        let image = servers.files(1, "wal");
        servers.write(1..5).await;
        servers.all_have(5).await;

        servers.stop(&[1]).await;
        servers.restore_log(1, &image);
        servers.links().starved.insert(addr(2));
        servers.start(&[1]).await;
        servers.sees(1, IncidentKind::LogReverted).await;

        servers.stop(&[0]).await;
        servers.links().starved.clear();
        servers.write(5..6).await;
        assert_eq!(servers.leader(), Some(2));
    });
}

#[test]
fn two_reverted_followers_elect_the_server_that_has_their_entries() {
    block_on(async {
        let servers = Servers::new().await;
        let images = [1, 2].map(|n| (n, servers.files(n, "wal")));
        servers.write(1..5).await;
        servers.links().starved.extend([addr(2), addr(3)]);
        for (n, image) in images {
            servers.stop(&[n]).await;
            servers.restore_log(n, &image);
            servers.start(&[n]).await;
            servers.sees(n, IncidentKind::LogReverted).await;
        }

        servers.stop(&[0]).await;
        servers.links().starved.clear();
        servers.start(&[0]).await;
        servers.all_have(5).await;
    });
}

#[test]
fn a_server_keeps_committed_entries_that_a_new_leader_lacks() {
    block_on(async {
        let servers = Servers::new().await;
        let image = servers.files(1, "wal");
        servers.stop(&[2]).await;
        servers.write(1..5).await;
        servers.stop(&[0, 1]).await;
        servers.restore_log(1, &image);
        servers.start(&[1, 2]).await;
        servers.write(10..20).await;

        servers.start(&[0]).await;
        servers.sees(0, IncidentKind::LogContradicted).await;
        servers.stop(&[0]).await;
        servers.start(&[0]).await;
        assert!(servers.raft(0).is_quarantined());
        sleep::<Tokio>(A_WHILE).await;
        assert_eq!(value(&servers.raft(0), "3"), Some(marked(3)));
        assert_eq!(value(&servers.raft(0), "19"), None);
    });
}

#[test]
fn a_server_keeps_its_entries_from_a_second_leader_of_their_term() {
    block_on(async {
        let servers = Servers::new().await;
        let image = servers.files(0, "wal");
        servers.stop(&[2]).await;
        let successor = Some(NodeId::from(2));
        servers
            .raft(0)
            .transfer_leadership(successor)
            .await
            .unwrap();
        servers.write(1..5).await;

        // The first server forgets its vote, and helps to repeat that term.
        servers.stop(&[0, 1]).await;
        servers.restore_log(0, &image);
        servers.start(&[0, 2]).await;
        servers.write(10..20).await;

        servers.start(&[1]).await;
        servers.sees(1, IncidentKind::LogContradicted).await;

        // Several comparisons find that its state differs, and none may replace it.
        sleep::<Tokio>(Duration::from_secs(120)).await;
        assert_eq!(value(&servers.raft(1), "3"), Some(marked(3)));
        assert_eq!(value(&servers.raft(1), "19"), None);
    });
}

#[test]
fn an_entry_that_changes_after_its_proposal_is_sent_again() {
    block_on(async {
        let servers = Servers::new().await;
        servers
            .raft(0)
            .propose(Command::RaiseFormat(FormatLevel::NEWEST))
            .await
            .unwrap();
        servers.links().flips_once = true;
        servers.write(1..2).await;
        servers.all_have(2).await;
        assert!((1..3).any(|n| servers.has_seen(n, IncidentKind::CorruptEntry)));
    });
}

#[test]
fn optional_fields_reach_all_servers_or_none() {
    for (level, is_stored) in [(FormatLevel::IDENTITY, false), (FormatLevel::NEWEST, true)] {
        block_on(async {
            let servers = Servers::new().await;
            let leader = servers.raft(0);
            leader.propose(Command::RaiseFormat(level)).await.unwrap();

            let mut query = QuerySpec::default();
            query.sent_empty.insert("Tags");
            let id = "00000000-0000-0000-0000-000000000001".to_owned();
            let create = Command::Query(QueryCommand::Create { id, query });
            leader.propose(create).await.unwrap();
            servers.write(1..2).await;
            servers.all_have(2).await;

            for server in 0..3 {
                let view = servers.raft(server).view();
                let row = view.state.queries().iter().next().unwrap();
                assert_eq!(row.spec.sent_empty.contains("Tags"), is_stored, "{server}");
            }
        });
    }
}

#[test]
fn a_leader_whose_state_differs_steps_down_and_is_repaired_for_good() {
    block_on(async {
        let servers = Servers::new().await;
        servers.alter_state(0).await;
        servers.raft(0).compact().await;

        servers.sees(0, IncidentKind::StateDiverged).await;
        assert_eq!(servers.raft(0).last_contact(), None);
        servers.sees(0, IncidentKind::StateRepaired).await;
        assert_ne!(servers.leader(), Some(0));
        let evidence = servers.files(0, "evidence");
        assert_eq!(evidence.len(), 2, "excerpts and an archive: {evidence:?}");
        until("the quarantine ends", || !servers.raft(0).is_quarantined()).await;

        servers.stop(&[0]).await;
        servers.start(&[0]).await;
        assert_eq!(value(&servers.raft(0), "0"), Some(marked(0)));
    });
}

#[test]
fn a_new_leader_does_not_mistake_quarantines_for_a_firewall() {
    block_on(async {
        let servers = Servers::new().await;
        servers.quarantine_two().await;

        // Its first comparison is a second away.
        sleep::<Tokio>(Duration::from_secs(2)).await;
        assert!(servers.raft(2).peers().values().all(|it| it.is_impaired));
        assert_eq!(servers.elections_during_quarantines().await, 0);
    });
}

#[test]
fn a_quarantined_leader_stays_if_no_healthy_voter_answers() {
    block_on(async {
        let servers = Servers::new().await;
        servers.quarantine_two().await;
        servers.stop(&[2]).await;

        assert_eq!(servers.elections_during_quarantines().await, 1);
        servers.write(1..2).await;
    });
}

#[test]
fn a_quarantined_leader_transfers_straight_to_the_healthy_voter() {
    block_on(async {
        let servers = Servers::new().await;
        servers.quarantine_two().await;

        let healthy = servers.raft(2);
        let term = healthy.leadership().term;
        let quarantined = Some(NodeId::from(1));
        healthy.transfer_leadership(quarantined).await.unwrap();
        servers.elections_during_quarantines().await;

        assert_eq!(servers.leader(), Some(2));
        assert_eq!(healthy.leadership().term, term + 2);
    });
}

#[test]
fn a_server_that_is_elected_during_its_repair_transfers_leadership() {
    block_on(async {
        let servers = Servers::new().await;
        let repairing = servers.raft(1);
        let _stalled_download = repairing.0.incoming.lock().await;
        servers.alter_state(1).await;
        servers.sees(1, IncidentKind::StateDiverged).await;

        let target = Some(NodeId::from(2));
        servers.raft(0).transfer_leadership(target).await.unwrap();
        until("a healthy leader", || {
            matches!(servers.leader(), Some(0 | 2))
        })
        .await;

        assert!(!servers.has_seen(1, IncidentKind::StateRepaired));
        servers.write(1..2).await;
    });
}

#[test]
fn a_verification_names_a_server_whose_scrub_does_not_move() {
    block_on(async {
        let servers = Servers::new().await;
        let follower = servers.raft(1);
        let _stuck = follower.pause_scrubs().await;

        let verification = servers.raft(0).verify_cluster().await;
        let errors = Vec::from_iter(
            verification
                .servers
                .iter()
                .filter_map(|it| it.error.as_ref()),
        );
        assert!(
            matches!(errors[..], [error] if error.contains("has read no file for 10s")),
            "{errors:?}"
        );
    });
}

#[test]
fn with_repair_off_a_state_that_differs_is_only_an_alarm() {
    block_on(async {
        let servers = Servers::new().await;
        servers.raft(1).tune_compaction(&RaftTuning {
            repairs_state: false,
            ..tuning()
        });
        servers.alter_state(1).await;
        servers.sees(0, IncidentKind::StateMismatch).await;

        assert_eq!(
            servers.raft(0).verify_cluster().await.servers[1].state,
            StateAgreement::Differs
        );
        assert!(!servers.raft(1).is_quarantined());
    });
}

#[test]
fn servers_that_are_all_damaged_repair_each_other() {
    block_on(async {
        let servers = Servers::new().await;
        servers.write(1..8).await;
        servers.stop(&[0, 1, 2]).await;
        for n in 0..3 {
            servers.flip(n, "wal", n as u64 + 2);
        }

        servers.start(&[0, 1, 2]).await;
        servers.all_have(8).await;
    });
}

#[test]
fn damage_to_any_record_or_to_the_header_is_repaired() {
    block_on(async {
        let servers = Servers::new().await;
        servers.write(1..3).await;
        servers
            .raft(0)
            .transfer_leadership(Some(NodeId::from(3)))
            .await
            .unwrap();
        servers.write(3..5).await;
        let image = servers.files(1, "wal");
        let (path, bytes) = image.first_key_value().unwrap();

        let mut places = vec![21];
        let mut offset = RECORDS as usize;
        while let Some((_, length)) = claim(&bytes[offset..]) {
            places.extend([offset + 1, offset + 8]);
            offset += HEADER + length;
        }
        // Damage to the last record looks like a torn write.
        places.truncate(places.len() - 2);
        assert!(places.len() > 16);

        for place in places {
            let before = servers.raft(1).stats();
            servers.stop(&[1]).await;
            let mut damaged = image.clone();
            damaged.get_mut(path).unwrap()[place] ^= 0x40;
            servers.restore_log(1, &damaged);

            servers.start(&[1]).await;
            servers.all_have(5).await;
            assert_eq!(servers.raft(1).stats().term, before.term, "at {place}");
            assert!(
                !servers.has_seen(1, IncidentKind::LogReverted),
                "at {place}"
            );
        }
    });
}

#[test]
fn an_entry_without_an_intact_copy_is_not_dropped() {
    block_on(async {
        let servers = Servers::new().await;
        servers.write(1..5).await;
        servers.stop(&[0, 1, 2]).await;
        servers.flip(0, "wal", 2);
        servers.flip(1, "wal", 2);
        let damaged = servers.files(0, "wal");

        let last_start = async {
            sleep::<Tokio>(A_WHILE * 2).await;
            assert!(servers.running(0).is_none() && servers.files(0, "wal") == damaged);
            servers.start(&[2]).await;
        };
        tokio::join!(biased; servers.start(&[0, 1]), last_start);
        servers.all_have(5).await;
    });
}

#[test]
fn a_damaged_snapshot_is_fetched_at_startup() {
    block_on(async {
        let servers = Servers::new().await;
        servers.write(1..20).await;
        for n in 0..3 {
            servers.raft(n).compact().await;
        }
        servers.write(20..22).await;
        servers.stop(&[0, 1, 2]).await;
        servers.flip(0, "snapshots", 1);
        servers.flip(1, "wal", 20);

        servers.start(&[0, 1]).await;
        assert!(servers.has_seen(0, IncidentKind::SnapshotRepaired));
        servers.start(&[2]).await;
        servers.all_have(22).await;
    });
}

#[test]
fn the_scrub_repairs_log_and_snapshot_without_other_servers() {
    block_on(async {
        let servers = Servers::new().await;
        servers.raft(0).compact().await;
        servers.write(1..5).await;
        servers.stop(&[1, 2]).await;
        servers.flip(0, "snapshots", 0);
        servers.flip(0, "wal", 2);
        servers.sees(0, IncidentKind::SnapshotRepaired).await;
        servers.sees(0, IncidentKind::LogRepaired).await;

        servers.stop(&[0]).await;
        servers.start(&[0]).await;
        assert_eq!(value(&servers.raft(0), "2"), Some(marked(2)));
    });
}

#[test]
fn a_follower_catches_up_from_a_leader_with_a_damaged_entry() {
    for is_last_copy in [false, true] {
        block_on(async {
            let servers = Servers::new().await;
            servers.stop(&[2]).await;
            servers.write(1..20).await;
            servers.flip(0, "wal", 2);
            if is_last_copy {
                servers.flip(1, "wal", 2);
            }

            servers.start(&[2]).await;
            servers.all_have(20).await;
            assert_eq!(servers.leader(), Some(0));
        });
    }
}
