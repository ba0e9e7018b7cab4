//! openraft's storage test suite, on our state machine and any log.

use super::folder::TestDirectory;
use super::memory_log::MemoryLog;
use crate::snapshot::SnapshotStore;
use crate::state_machine::StateMachine;
use crate::types::{Server, Types};
use crate::wal::{Options, Wal, WalStorage};
use muster_model::NodeName;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use openraft::StorageError;
use openraft::storage::RaftLogStorage;
use openraft::testing::log::{StoreBuilder, Suite};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};

impl Default for Server {
    fn default() -> Server {
        Server {
            name: NodeName::parse("server").unwrap(),
            addr: SocketAddr::from(([127, 0, 0, 1], 8300)),
        }
    }
}

/// Builds stores for the suite. Concurrent ones share the snapshot directory, because the suite passes one's file to
/// the other.
pub(crate) struct Stores<F> {
    log: F,
    folder: Mutex<Weak<TestDirectory>>,
}

impl<L, F, Fut> StoreBuilder<Types<Tokio>, L, StateMachine<Tokio>, Arc<TestDirectory>> for Stores<F>
where
    L: RaftLogStorage<Types<Tokio>>,
    F: Fn(Arc<TestDirectory>) -> Fut + Send + Sync,
    Fut: Future<Output = L> + Send,
{
    async fn build(
        &self,
    ) -> Result<(Arc<TestDirectory>, L, StateMachine<Tokio>), StorageError<Types<Tokio>>> {
        let folder = {
            let mut shared = self.folder.lock().unwrap();
            let folder = shared
                .upgrade()
                .unwrap_or_else(|| Arc::new(TestDirectory::new()));
            *shared = Arc::downgrade(&folder);
            folder
        };
        let (snapshots, recovery) = SnapshotStore::<Tokio>::open(folder.disk()).await.unwrap();
        let machine = StateMachine::restore(Arc::new(snapshots), recovery.newest, 8).0;
        Ok((folder.clone(), (self.log)(folder).await, machine))
    }
}

/// Runs the suite on the logs that `log` makes.
pub(crate) async fn run<L, F, Fut>(log: F)
where
    L: RaftLogStorage<Types<Tokio>>,
    F: Fn(Arc<TestDirectory>) -> Fut + Send + Sync,
    Fut: Future<Output = L> + Send,
{
    let stores = Stores {
        log,
        folder: Mutex::default(),
    };
    Suite::<Types<Tokio>, L, StateMachine<Tokio>, Stores<F>, Arc<TestDirectory>>::test_all(stores)
        .await
        .unwrap();
}

#[test]
fn openrafts_storage_suite_passes_on_the_state_machine() {
    Tokio::block_on(run(|_| async { MemoryLog::default() }));
}

#[test]
fn openrafts_storage_suite_passes_on_the_write_ahead_log() {
    // Unlike snapshots, concurrent logs do not share a directory.
    let opened = std::sync::atomic::AtomicU64::new(0);
    let log = |folder: Arc<TestDirectory>| {
        let n = opened.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let disk = Tokio::disk(&folder.path().join(format!("log-{n}"))).unwrap();
        async {
            WalStorage::<Tokio>::new(
                Wal::open(
                    disk,
                    Options {
                        segment_bytes: 4096,
                    },
                )
                .await
                .unwrap(),
            )
        }
    };
    Tokio::block_on(run(log));
}
