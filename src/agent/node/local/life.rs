//! The restart counter (*life*), which orders an agent's catalog writes across restarts. A clock could go back.
//!
//! A counter that cannot be read or written does not prevent startup: the catalog rejects writes from an old life, and
//! reports the current one.

use super::LocalAgent;
use muster_runtime::{Disk, Runtime, replace_file};
use muster_state::MAX_LIFE_STEP;
use std::io;

/// Holds the counter.
const FILE: &str = "lives";

/// Increments the counter, durably if the disk allows.
pub(super) async fn begin<D: Disk>(disk: &D) -> u64 {
    let life = last(disk).saturating_add(1);
    keep(disk, life).await;
    life
}

fn last<D: Disk>(disk: &D) -> u64 {
    let found = match disk.read(FILE) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).trim().to_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return 0,
        Err(error) => {
            tracing::warn!(file = FILE, %error, "cannot read the restart counter in data_dir/lives; recovering it from the catalog");
            return 0;
        }
    };
    found.parse().unwrap_or_else(|_| {
        tracing::warn!(
            file = FILE,
            found,
            "invalid restart counter in data_dir/lives; recovering it from the catalog"
        );
        0
    })
}

async fn keep<D: Disk>(disk: &D, life: u64) {
    if let Err(error) = replace_file(disk, FILE, life.to_string().as_bytes()).await {
        tracing::warn!(file = FILE, %error, "cannot write the restart counter to data_dir/lives; the next start recovers it from the catalog");
    }
}

impl<R: Runtime> LocalAgent<R> {
    /// The counter as it is on disk.
    pub async fn life(&self) -> u64 {
        *self.0.life.lock().await
    }

    /// Persists `life` before anything is written under it, so that the next restart gets a higher one. It also
    /// replaces a number that the catalog rejected as too high.
    pub(super) async fn keep_life(&self, life: u64) {
        let mut kept = self.0.life.lock().await;
        if *kept < life || *kept - life > MAX_LIFE_STEP {
            let disk = self.0.disk.clone();
            // It fails only if the agent stops.
            let _ = R::run_to_end(async move { keep(&disk, life).await }).await;
            *kept = life;
        }
    }
}
