//! Keeps a file operation that hangs from stopping other tasks.
//!
//! Any of them can hang, as under `fsfreeze` or on a network disk. Idle workers do not step in for a blocked one: they
//! stay parked, and then nobody polls the sockets and timers.
//!
//! [`may_block`] hands the worker's tasks to another thread first. That costs a wake-up, which is too much for the
//! log's writes. [`rarely_blocks`] keeps the worker, and a watchdog wakes another one if the operation hangs.

use std::sync::{Condvar, LazyLock, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// A hung operation stops other tasks for at most twice this time.
const WATCH_INTERVAL: Duration = Duration::from_millis(25);

static WATCHED: Mutex<WatchedOperation> = Mutex::new(WatchedOperation {
    runtime: None,
    number: 0,
    is_watchdog_asleep: false,
});
static WAKE_WATCHDOG: Condvar = Condvar::new();
static HAS_WATCHDOG: LazyLock<bool> = LazyLock::new(|| {
    let thread = std::thread::Builder::new().name("disk-watchdog".to_owned());
    thread.spawn(watch).is_ok()
});

/// There is one at a time in a process, so that hung operations never occupy all workers.
struct WatchedOperation {
    /// `Some` while it runs.
    runtime: Option<Handle>,
    number: u64,
    is_watchdog_asleep: bool,
}

/// Runs `operation` on this thread, after handing its other tasks to another. Only the calling task waits.
pub(super) fn may_block<T>(operation: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
        tokio::task::block_in_place(operation)
    } else {
        operation()
    }
}

/// Like [`may_block`], for a frequent operation that normally takes microseconds.
///
/// If it hangs, so does the task that the caller woke last, because no worker can steal that from tokio's LIFO slot. So
/// the caller must not wake tasks that have to go on without a disk.
pub(super) fn rarely_blocks<T>(operation: impl FnOnce() -> T) -> T {
    if !begin_watch() {
        return may_block(operation);
    }

    let output = operation();
    watched().runtime = None;
    output
}

/// Returns whether another worker will take over if the caller hangs.
fn begin_watch() -> bool {
    let Ok(runtime) = Handle::try_current() else {
        return false;
    };
    if runtime.metrics().num_workers() < 2 || !*HAS_WATCHDOG {
        return false;
    }

    let mut watched = watched();
    if watched.runtime.is_some() {
        return false;
    }
    watched.runtime = Some(runtime);
    watched.number += 1;

    if watched.is_watchdog_asleep {
        watched.is_watchdog_asleep = false;
        WAKE_WATCHDOG.notify_one();
    }
    true
}

/// The watchdog's thread. It sleeps without a timer while nothing is written.
fn watch() {
    let mut seen = 0;
    loop {
        let waited = WAKE_WATCHDOG.wait_timeout(watched(), WATCH_INTERVAL);
        let (mut watched, _) = waited.expect("no panic while held");

        if watched.number != seen {
            seen = watched.number;
        } else if let Some(runtime) = &watched.runtime {
            // The worker that wakes for this task steals the waiting ones, and then polls the sockets and timers.
            drop(runtime.spawn(async {}));
        } else {
            watched.is_watchdog_asleep = true;
            drop(WAKE_WATCHDOG.wait_while(watched, |watched| watched.is_watchdog_asleep));
        }
    }
}

fn watched() -> MutexGuard<'static, WatchedOperation> {
    WATCHED.lock().expect("no panic while held")
}

#[cfg(test)]
mod tests {
    use crate::tokio::Tokio;
    use crate::{Disk, Runtime, sleep};
    use rustix::fs::{CWD, Mode, mkfifoat};
    use std::time::Duration;

    #[test]
    fn timers_fire_while_a_watched_operation_hangs() {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_all().build().unwrap();
        let (fired, has_fired) = std::sync::mpsc::channel();

        runtime.spawn(async move {
            sleep::<Tokio>(Duration::from_millis(300)).await;
            fired.send(())
        });
        let hanging = runtime.spawn(async move {
            // The worker that polls the timers runs this task, while the other one is parked.
            sleep::<Tokio>(Duration::from_millis(100)).await;
            super::rarely_blocks(|| has_fired.recv_timeout(Duration::from_secs(30)))
        });

        assert_eq!(runtime.block_on(hanging).unwrap(), Ok(()));
    }

    #[test]
    fn the_only_worker_serves_other_tasks_while_a_read_hangs() {
        let dir = std::env::temp_dir().join(format!("muster-hanging-{}", Tokio::random()));
        let disk = Tokio::disk(&dir).unwrap();
        let fifo = dir.join("fifo");
        mkfifoat(CWD, &fifo, Mode::RWXU).unwrap();

        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).build().unwrap();
        let (ran, has_run) = std::sync::mpsc::channel();
        let reading = runtime.spawn(async move {
            // It can only run once this task has yielded the worker.
            drop(Tokio::spawn(async move { ran.send(()) }));
            disk.read("fifo")
        });

        let other_task = has_run.recv_timeout(Duration::from_secs(30));
        std::fs::write(&fifo, "late").unwrap();
        assert_eq!(runtime.block_on(reading).unwrap().unwrap(), b"late");
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!(other_task, Ok(()));
    }
}
