//! A temporary directory, removed on drop.

use muster_runtime::Runtime;
use muster_runtime::tokio::{Tokio, TokioDisk};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) struct TestDirectory(PathBuf);

impl TestDirectory {
    pub(crate) fn new() -> TestDirectory {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let name = format!(
            "muster-raft-{}-{}",
            std::process::id(),
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        TestDirectory(std::env::temp_dir().join(name))
    }

    pub(crate) fn disk(&self) -> TokioDisk {
        Tokio::disk(&self.0).unwrap()
    }

    pub(crate) fn path(&self) -> &std::path::Path {
        &self.0
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
