//! A server that restarts with a long log.

use super::cluster::{Network, server, tuning};
use super::folder::TestDirectory;
use crate::types::{LogEntry, LogId, Membership, Payload, Vote};
use crate::wal::{Options, Wal, WalStorage};
use crate::{LogSetup, Raft, RaftRuntime};
use bytes::Bytes;
use muster_model::{Key, NodeId, Timestamp};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_state::{Command, Condition, KvCommand, Stamped};
use openraft::async_runtime::{AsyncRuntime, Oneshot};
use openraft::storage::{IOFlushed, RaftLogStorage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const PUTS: u64 = 100_000;

async fn storage(folder: &TestDirectory) -> WalStorage<Tokio> {
    WalStorage::new(Wal::open(folder.disk(), Options::default()).await.unwrap())
}

fn put(index: u64) -> Payload<Tokio> {
    let (key, value) = (
        Key::new(format!("service/{index:08}").as_bytes()),
        Bytes::from(vec![b'x'; 100]),
    );
    let put = KvCommand::Put {
        key,
        value,
        flags: 0,
        condition: Condition::Always,
    };
    Payload::<Tokio>::Normal(Stamped {
        optional: Default::default(),
        checksum: None,
        at: Timestamp::from_unix_nanos(index),
        command: Command::Kv(put),
    })
}

fn payload(index: u64) -> Payload<Tokio> {
    if index > 0 {
        return put(index);
    }
    let voters = BTreeSet::from([NodeId::from(1)]);
    Payload::<Tokio>::Membership(
        Membership::new(vec![voters], BTreeMap::from([(NodeId::from(1), server(1))])).unwrap(),
    )
}

/// Writes a log of that many puts, committed but for the last batch.
async fn write_log(folder: &TestDirectory) {
    let mut storage = storage(folder).await;
    storage
        .save_vote(&Vote::<Tokio>::new_committed(1, NodeId::from(1)))
        .await
        .unwrap();
    for first in (0..=PUTS).step_by(1000) {
        let id = |index| LogId::<Tokio>::new_term_index(1, index);
        let entries = (first..(first + 1000).min(PUTS + 1)).map(|index| LogEntry::<Tokio> {
            log_id: id(index),
            payload: payload(index),
        });
        let (flushed, durable) = <RaftRuntime<Tokio> as AsyncRuntime>::Oneshot::channel();
        storage
            .append(entries.collect::<Vec<_>>(), IOFlushed::signal(flushed))
            .await
            .unwrap();
        durable.await.unwrap().unwrap();
        storage.save_committed(Some(id(first))).await.unwrap();
    }
}

async fn open(folder: &TestDirectory) -> Raft<Tokio> {
    let log = storage(folder).await;
    let setup = LogSetup {
        id: NodeId::from(1),
        tuning: tuning(),
        disk: folder.disk(),
        space: log.log_disk(),
        log,
        peers: Network::default().wire(1),
        on_fatal: Arc::new(|_: &str| {}),
    };
    Raft::<Tokio>::open(setup).await.unwrap()
}

#[test]
#[ignore = "long tier"]
fn a_long_log_is_replayed_whole() {
    Tokio::block_on(async {
        let folder = TestDirectory::new();
        write_log(&folder).await;
        let raft = open(&folder).await;
        raft.applied(PUTS).await.unwrap();
        assert_eq!(raft.view().state.kv().len() as u64, PUTS);
        raft.shutdown().await;
    });
}
