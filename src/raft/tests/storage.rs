//! Corrupt and missing storage.

use super::cluster::{Cluster, SOON, tuning, value, write};
use super::folder::TestDirectory;
use super::memory_log::MemoryLog;
use crate::types::{LogEntry, LogId, Payload};
use crate::wal::{Options, Wal, WalStorage};
use crate::{DiskSpace, LogSetup, OpenError, ProposeError, Raft, RaftRole, Safeguards};
use muster_config::RaftTuning;
use muster_model::{FormatLevel, NodeId};
use muster_runtime::tokio::{Tokio, virtual_time};
use muster_runtime::{Disk, DiskFile, Incidents, timeout};
use muster_state::Command;
use std::sync::Arc;

/// Flips one bit in the middle of a file.
fn corrupt(folder: &TestDirectory, name: &str) {
    let file = folder.disk().open(name).unwrap();
    let middle = file.size().unwrap() / 2;
    let mut byte = [0];
    file.read_at(middle, &mut byte).unwrap();
    file.write_at(middle, &[byte[0] ^ 1]).unwrap();
}

/// The snapshot files of server 1, oldest first.
fn snapshots(folder: &TestDirectory) -> Vec<String> {
    folder
        .disk()
        .list("snapshots")
        .unwrap()
        .into_iter()
        .map(|name| format!("snapshots/{name}"))
        .collect()
}

async fn snapshot(raft: &Raft<Tokio>) {
    use openraft::rt::watch::WatchReceiver as _;
    let index = raft.view().index;
    raft.compact().await;
    let mut metrics = raft.0.core.data_metrics();
    timeout::<Tokio, _>(
        SOON,
        metrics.wait_until(|now| now.snapshot.is_some_and(|id| id.index() >= index)),
    )
    .await
    .unwrap()
    .unwrap();
}

#[test]
fn a_corrupt_snapshot_is_set_aside_and_the_one_before_is_used_while_the_log_reaches_it() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::tuned(
            1,
            RaftTuning {
                trailing_logs: 1000,
                ..tuning()
            },
        )
        .await;
        for round in 0..2 {
            write(cluster.raft(1), "a", &round.to_string())
                .await
                .unwrap();
            snapshot(cluster.raft(1)).await;
        }
        let (folder, log) = cluster.stop(1).await;
        let newest = snapshots(&folder).pop().unwrap();
        corrupt(&folder, &newest);
        cluster.resume(1, (folder, log)).await;
        cluster.settle().await;
        assert_eq!(value(cluster.raft(1), "a").as_deref(), Some("1"));
        assert!(snapshots(&cluster.nodes[&1].folder).contains(&format!("{newest}.corrupt")));
    });
}

#[test]
fn a_log_whose_beginning_is_in_no_readable_snapshot_refuses_to_open_and_names_the_file() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::tuned(
            1,
            RaftTuning {
                trailing_logs: 0,
                ..tuning()
            },
        )
        .await;
        write(cluster.raft(1), "a", "1").await.unwrap();
        snapshot(cluster.raft(1)).await;
        let mut metrics = cluster.raft(1).0.core.data_metrics();
        {
            use openraft::rt::watch::WatchReceiver as _;
            timeout::<Tokio, _>(SOON, metrics.wait_until(|now| now.purged.is_some()))
                .await
                .unwrap()
                .unwrap();
        }
        let (folder, log) = cluster.stop(1).await;
        let newest = snapshots(&folder).pop().unwrap();
        corrupt(&folder, &newest);
        let Err(refused) = open(&folder, log).await else {
            panic!("it opened")
        };
        assert!(matches!(refused, OpenError::SnapshotMissing { .. }));
        let text = refused.to_string();
        assert!(
            text.contains(&newest) && text.contains("checksum") && text.contains("salvage"),
            "{text}"
        );
    });
}

#[test]
fn a_snapshot_of_a_newer_release_refuses_to_open_and_stays_where_it_lies() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(1).await;
        let newer = FormatLevel::new(FormatLevel::NEWEST.version());
        cluster
            .raft(1)
            .propose(Command::RaiseFormat(newer))
            .await
            .unwrap();
        snapshot(cluster.raft(1)).await;
        let (folder, log) = cluster.stop(1).await;
        let newest = snapshots(&folder).pop().unwrap();
        let Err(refused) = open(&folder, log).await else {
            panic!("it opened")
        };
        let text = refused.to_string();
        assert!(
            text.contains(&newest) && text.contains("run the release that wrote it"),
            "{text}"
        );
        assert_eq!(snapshots(&folder).pop(), Some(newest));
    });
}

#[test]
fn a_command_that_not_every_server_reads_is_not_proposed() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        assert_eq!(cluster.raft(1).is_read_by_all(FormatLevel::FIRST), Ok(()));
        let (needed, in_force) = (FormatLevel::new(1), FormatLevel::FIRST);
        assert_eq!(
            cluster.raft(1).is_read_by_all(needed),
            Err(ProposeError::TooNew { needed, in_force })
        );
        cluster
            .raft(1)
            .propose(Command::RaiseFormat(needed))
            .await
            .unwrap();
        assert_eq!(cluster.raft(1).is_read_by_all(needed), Ok(()));
    });
}

#[test]
fn a_log_that_the_snapshot_replaced_is_dropped_when_a_power_loss_brought_it_back() {
    virtual_time::block_on(async {
        let mut cluster = Cluster::of(1).await;
        cluster.restart(1).await;
        cluster.settle().await;
        write(cluster.raft(1), "a", "kept").await.unwrap();
        snapshot(cluster.raft(1)).await;
        let last = cluster.raft(1).stats().snapshot_index;
        for old in [last - 1, last, last + 30] {
            let (folder, log) = cluster.stop(1).await;
            {
                // Uncommitted entries of a deposed leader. The last has a later term than what follows it, so the log
                // ends before the snapshot.
                let mut content = log.content();
                let entry = |index| LogEntry::<Tokio> {
                    log_id: LogId::<Tokio>::new_term_index(1, index),
                    payload: Payload::<Tokio>::Blank,
                };
                (content.purged, content.entries) =
                    (None, (0..=old).map(|index| (index, entry(index))).collect());
            }
            cluster.resume(1, (folder, log)).await;
            cluster.settle().await;
            assert_eq!(
                value(cluster.raft(1), "a").as_deref(),
                Some("kept"),
                "old entries up to {old}"
            );
            write(cluster.raft(1), "b", "goes on").await.unwrap();
            snapshot(cluster.raft(1)).await;
        }
    });
}

async fn open(folder: &TestDirectory, log: MemoryLog) -> Result<Raft<Tokio>, OpenError> {
    let setup = LogSetup {
        id: NodeId::from(1),
        tuning: tuning(),
        disk: folder.disk(),
        log,
        peers: super::cluster::Network::default().wire(1),
        space: Arc::new(|| DiskSpace::Enough),
        on_fatal: Arc::new(|_: &str| {}),
    };
    Raft::<Tokio>::open(setup).await
}

#[test]
fn what_was_left_half_written_is_cleared_away() {
    virtual_time::block_on(async {
        let folder = TestDirectory::new();
        folder.disk().create_dir("snapshots").unwrap();
        folder.disk().create("snapshots/incoming.tmp").unwrap();
        folder
            .disk()
            .create("snapshots/00000000000000000007-00000000000000000001.snapshot.tmp")
            .unwrap();
        let raft = open(&folder, MemoryLog::default()).await.unwrap();
        assert!(folder.path().exists());
        assert_eq!(snapshots(&folder), Vec::<String>::new());
        raft.shutdown().await;
    });
}

#[test]
fn a_disk_that_fails_stops_the_log_and_is_reported_once() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        write(cluster.raft(1), "a", "1").await.unwrap();
        cluster.nodes[&1].log.content().fault = Some(std::io::ErrorKind::Other);
        let refused = cluster
            .raft(1)
            .propose(super::cluster::put("a", "2"))
            .await
            .unwrap_err();
        assert!(matches!(refused, ProposeError::Stopped(_)), "{refused:?}");
        let mut leadership = cluster.raft(1).watch_leadership();
        timeout::<Tokio, _>(SOON, async { while leadership.changed().await.is_ok() {} })
            .await
            .unwrap();
        let reported = async {
            while cluster.nodes[&1].fatal.lock().unwrap().is_empty() {
                muster_runtime::sleep::<Tokio>(std::time::Duration::from_millis(1)).await;
            }
        };
        timeout::<Tokio, _>(SOON, reported).await.unwrap();
        let fatal = cluster.nodes[&1].fatal.lock().unwrap().clone();
        assert_eq!(fatal.len(), 1);
        assert!(fatal[0].contains("planted"), "{fatal:?}");
    });
}

#[test]
fn a_log_that_fails_outside_of_a_write_stops_raft_too() {
    virtual_time::block_on(async {
        let folder = TestDirectory::new();
        let opened = Wal::<Tokio>::open(folder.disk(), Options::default()).await;
        let log = WalStorage::new(opened.unwrap());
        let wal = log.handle();

        let (report, mut reasons) = tokio::sync::mpsc::channel(2);
        let setup = LogSetup {
            id: NodeId::from(1),
            tuning: tuning(),
            disk: folder.disk(),
            space: log.log_disk(),
            log,
            peers: super::cluster::Network::default().wire(1),
            on_fatal: Arc::new(move |why: &str| report.try_send(why.to_owned()).unwrap()),
        };
        let safeguards = Safeguards {
            backup: None,
            leader_probe: None,
            observer: None,
            incidents: Incidents::new::<Tokio>(),
            wal: Some(wal.clone()),
        };
        let raft = Raft::open_guarded(setup, safeguards).await.unwrap();

        // The log has no directory for the segments after those that it has prepared.
        std::fs::rename(folder.path().join("wal"), folder.path().join("moved")).unwrap();
        let is_failed = async { while wal.close_segment().await.is_ok() {} };
        timeout::<Tokio, _>(SOON, is_failed).await.unwrap();

        let reported = timeout::<Tokio, _>(SOON, reasons.recv()).await;
        let why = reported.unwrap().unwrap();
        assert!(
            why.starts_with("write-ahead log: making a segment"),
            "{why}"
        );
        assert_eq!(raft.leadership().role, RaftRole::Stopped);
        assert!(reasons.try_recv().is_err());
    });
}

#[test]
fn a_stop_that_was_asked_for_is_not_fatal() {
    virtual_time::block_on(async {
        let cluster = Cluster::of(1).await;
        let mut leadership = cluster.raft(1).watch_leadership();
        cluster.raft(1).shutdown().await;
        timeout::<Tokio, _>(SOON, async { while leadership.changed().await.is_ok() {} })
            .await
            .unwrap();
        assert!(cluster.nodes[&1].fatal.lock().unwrap().is_empty());
        assert!(matches!(
            cluster.raft(1).propose(super::cluster::put("a", "2")).await,
            Err(ProposeError::Stopped(_))
        ));
    });
}
