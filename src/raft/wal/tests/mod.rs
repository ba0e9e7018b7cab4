//! The log on a disk that tears writes, fills up, corrupts data and fails.

mod damage;
mod disk;
mod faults;
mod model;
mod space;
mod storage;

use super::{EntryId, Options, Wal};
use disk::ModelDisk;
use muster_runtime::tokio::Tokio;

/// Small segments, so that every case has several.
const OPTIONS: Options = Options {
    segment_bytes: 4096 + 700,
};

type TestWal = Wal<Tokio, ModelDisk>;

fn id(index: u64, term: u64) -> EntryId {
    EntryId { index, term }
}

async fn open(disk: &ModelDisk) -> TestWal {
    TestWal::open(disk.clone(), OPTIONS)
        .await
        .expect("the log is well")
}

/// Appends entries `from..to` of `term`, one per batch, and waits until they are durable.
async fn append(wal: &mut TestWal, from: u64, to: u64, term: u64) {
    for index in from..to {
        let body = format!("entry {index} of term {term}");
        let durable = wal
            .append_bodies(&[(id(index, term), body.as_bytes())])
            .await
            .expect("the log is well");
        durable.await.expect("it is told").expect("the log is well");
    }
}

async fn bodies(wal: &TestWal) -> Vec<(EntryId, String)> {
    let range = wal.shared.state().live.range();
    let entries = wal
        .reader()
        .read(range, usize::MAX)
        .await
        .expect("the log is well");
    entries
        .into_iter()
        .map(|entry| (entry.id, String::from_utf8_lossy(&entry.body).into_owned()))
        .collect()
}

/// Waits until all spares are ready.
async fn spares(wal: &TestWal) {
    while wal.shared.state().spares.len() < super::spare::SPARES {
        tokio::task::yield_now().await;
    }
}
