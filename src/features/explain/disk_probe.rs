//! Tests whether an agent can write to its data directory. The test may hang with the disk, which is a result too.

use muster_runtime::{Disk, Runtime, timeout};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const FILE: &str = "starts.probe";
/// Creating and deleting an empty file needs no fsync, so even a slow disk does it sooner.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Whether a probe runs. There is at most one, so that a hung disk holds one thread.
#[derive(Default)]
pub(super) struct DiskProbe(Arc<AtomicBool>);

impl DiskProbe {
    /// Whether a file can be created. `None` if this probe times out, or the last one still runs.
    pub(super) async fn is_writable<R: Runtime>(&self, disk: &R::Disk) -> Option<bool> {
        if self.0.swap(true, Ordering::AcqRel) {
            return None;
        }

        let (disk, is_running) = (disk.clone(), self.0.clone());
        let probing = R::spawn(async move {
            let writable = R::spawn_blocking(move || {
                let created = disk.create(FILE).map(drop);
                let removed = disk.remove(FILE);

                // A crash may have left the file behind.
                created.is_ok() || removed.is_ok()
            });
            let writable = writable.await.ok();
            is_running.store(false, Ordering::Release);
            writable
        });
        timeout::<R, _>(TIMEOUT, probing).await.ok()?.ok()?
    }
}
