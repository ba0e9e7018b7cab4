//! Recoveries of servers with real log files: what they replace, what they keep, and what they leave alone.

use super::cluster::{addr, value, write};
use super::servers::{A_WHILE, Servers, marked, until};
use crate::salvage::{GapPolicy, ServerRemains, salvage};
use muster_model::{IncidentKind, NodeId};
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::virtual_time::block_on;
use muster_runtime::{Runtime, sleep};
use serde_json::{Value, json};
use std::fs;

impl Servers {
    /// Starts the stopped servers `survivors`, each with a file that lists them all.
    async fn recover(&self, survivors: &[usize]) {
        let entry = |n: &usize| {
            let number = *n as u64 + 1;
            json!({"id": NodeId::from(number).to_string(), "address": addr(number)})
        };
        let peers: Value = survivors.iter().map(entry).collect();

        for &n in survivors {
            fs::write(self.folders[n].path().join("peers.json"), peers.to_string()).unwrap();
        }
        self.start(survivors).await;
        until("a leader", || {
            survivors.iter().any(|n| self.raft(*n).hears_quorum())
        })
        .await;
    }

    async fn add(&self, leader: usize, n: usize) {
        let number = n as u64 + 1;
        let raft = self.raft(leader);
        raft.applied(raft.stats().last_log_index).await.unwrap();
        raft.add_server(number.into(), super::cluster::server(number))
            .await
            .unwrap();
    }

    fn is_open(&self, n: usize, kind: IncidentKind) -> bool {
        let reports = self.incidents[n].reports();
        reports
            .iter()
            .any(|it| it.code == kind.code() && it.is_open)
    }

    fn kept_directory(&self, n: usize) -> std::path::PathBuf {
        let entries = fs::read_dir(self.folders[n].path().join("replaced")).unwrap();
        let mut paths = entries.map(|entry| entry.unwrap().path());
        paths.find(|path| path.is_dir()).unwrap()
    }
}

#[test]
fn an_abandoned_recovery_and_the_running_one_leave_each_other_alone() {
    block_on(async {
        let servers = Servers::new().await;
        servers.stop(&[0, 1, 2]).await;

        // Its epoch is higher, too.
        for _ in 0..2 {
            servers.recover(&[0]).await;
            write(&servers.raft(0), "k", "abandoned").await.unwrap();
            servers.stop(&[0]).await;
        }

        servers.recover(&[1]).await;
        servers.start(&[2]).await;
        servers.add(1, 2).await;
        write(&servers.raft(1), "k", "live").await.unwrap();

        servers.start(&[0]).await;
        until("it leads itself", || servers.raft(0).hears_quorum()).await;
        for (leader, n) in [(0, 1), (0, 2), (1, 0)] {
            servers.add(leader, n).await;
        }
        sleep::<Tokio>(A_WHILE).await;

        for (n, expected) in [(0, "abandoned"), (1, "live"), (2, "live")] {
            assert_eq!(value(&servers.raft(n), "k").as_deref(), Some(expected));
            assert!(!servers.raft(n).is_quarantined());
            assert!(servers.has_seen(n, IncidentKind::RivalHistory));
        }
        write(&servers.raft(1), "k", "still").await.unwrap();
    });
}

#[test]
fn a_lost_server_keeps_its_writes_for_salvage_until_they_are_deleted() {
    block_on(async {
        let servers = Servers::new().await;
        servers.all_have(1).await;
        servers.stop(&[2]).await;
        servers.write(1..3).await;
        servers.raft(0).compact().await;
        servers.write(3..5).await;
        servers.stop(&[0, 1]).await;

        servers.recover(&[2]).await;
        servers.start(&[0]).await;
        servers.add(2, 0).await;
        servers.sees(0, IncidentKind::DataReplaced).await;
        assert_eq!(value(&servers.raft(0), "4"), None);

        let kept = servers.kept_directory(0);
        let disk = Tokio::disk(&kept.join("raft")).unwrap();
        let remains = ServerRemains::<Tokio>::read("kept", None, &disk).unwrap();
        let salvaged = salvage(&[remains], GapPolicy::Stop, None).unwrap();
        assert_eq!(salvaged.account.damage, [""; 0]);
        for number in 0..5 {
            let entry = salvaged
                .state
                .kv()
                .get(number.to_string().as_bytes())
                .unwrap();
            assert_eq!(&*entry.value, marked(number).as_bytes());
        }

        servers.stop(&[0]).await;
        servers.incidents[0].close(IncidentKind::DataReplaced);
        servers.start(&[0]).await;
        until("it names them again", || {
            servers.is_open(0, IncidentKind::DataReplaced)
        })
        .await;

        fs::remove_dir_all(kept).unwrap();
        until("it forgets them", || {
            !servers.is_open(0, IncidentKind::DataReplaced)
        })
        .await;
    });
}

#[test]
fn lost_servers_learn_of_the_recovery_from_a_refusal_and_stop_leading() {
    block_on(async {
        let servers = Servers::new().await;
        servers.stop(&[0, 1, 2]).await;
        servers.recover(&[2]).await;

        servers.start(&[0, 1]).await;
        sleep::<Tokio>(A_WHILE).await;
        for n in [0, 1] {
            assert!(!servers.raft(n).hears_quorum());
            assert!(servers.has_seen(n, IncidentKind::MissedRecovery));
        }
    });
}

#[test]
fn servers_that_all_went_back_report_the_deadlock_and_its_advice_ends_it() {
    block_on(async {
        let servers = Servers::new().await;
        servers.all_have(1).await;
        let images = [0, 1, 2].map(|n| servers.files(n, "wal"));
        servers.write(1..5).await;
        servers.all_have(5).await;

        servers.links().starved.extend([addr(2), addr(3)]);
        for n in [1, 2, 0] {
            servers.stop(&[n]).await;
            servers.restore_log(n, &images[n]);
            servers.start(&[n]).await;
            if n > 0 {
                servers.sees(n, IncidentKind::LogReverted).await;
            }
        }
        servers.links().starved.clear();

        servers.sees(1, IncidentKind::ElectionBlocked).await;
        assert_eq!(servers.leader(), None);
        assert!(
            IncidentKind::ElectionBlocked
                .advice()
                .contains("peers.json")
        );

        servers.stop(&[0, 1, 2]).await;
        servers.recover(&[0, 1, 2]).await;
        servers.write(1..2).await;
        servers.all_have(2).await;
    });
}
