//! A temporary directory, removed on drop.

use crate::runtime::Runtime;
use crate::runtime::tokio::{Tokio, TokioDisk};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

pub(in crate::raft) struct TestDirectory(PathBuf);

impl TestDirectory {
    pub(in crate::raft) fn new() -> TestDirectory {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let name = format!(
            "muster-raft-{}-{}",
            std::process::id(),
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        TestDirectory(std::env::temp_dir().join(name))
    }

    pub(in crate::raft) fn disk(&self) -> TokioDisk {
        Tokio::disk(&self.0).unwrap()
    }

    pub(in crate::raft) fn path(&self) -> &std::path::Path {
        &self.0
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
