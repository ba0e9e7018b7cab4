//! Keeps a file operation that hangs from stopping other tasks.
//!
//! Any of them can hang, as under `fsfreeze` or on a network disk. Idle workers do not step in for a blocked one: they
//! stay parked, and then nobody polls the sockets and timers.
//!
//! So [`may_block`] hands the worker's tasks to another thread first. The task that calls it still waits, which
//! [some tasks must not](crate::without_disk).

use rustix::fs::{StatVfs, statvfs};
use std::path::Path;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

const STATVFS_TIMEOUT: Duration = Duration::from_millis(250);

/// Runs `operation` on this thread, after handing its other tasks to another. Only the calling task waits.
pub(super) fn may_block<T>(operation: impl FnOnce() -> T) -> T {
    debug_assert_eq!(
        crate::disk_free_task(),
        None,
        "this task must not wait for a disk"
    );

    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
        tokio::task::block_in_place(operation)
    } else {
        operation()
    }
}

/// For callers that cannot wait. `statvfs` hangs with a network volume, so a thread calls it. While one is stuck, the
/// result is `None` at once.
pub fn statvfs_unless_hung(path: &Path) -> Option<StatVfs> {
    static STUCK: Mutex<Option<Receiver<Option<StatVfs>>>> = Mutex::new(None);

    let mut stuck = STUCK.lock().expect("no panic while held");
    if stuck
        .as_ref()
        .is_some_and(|it| matches!(it.try_recv(), Err(TryRecvError::Empty)))
    {
        return None;
    }
    *stuck = None;

    let (sender, measured) = channel();
    let path = path.to_owned();
    let thread = std::thread::Builder::new().name("disk-usage".to_owned());
    thread
        .spawn(move || sender.send(statvfs(path).ok()).is_ok())
        .ok()?;

    let usage = measured.recv_timeout(STATVFS_TIMEOUT);
    if usage.is_err() {
        *stuck = Some(measured);
    }
    usage.ok().flatten()
}

#[cfg(test)]
mod tests {
    use crate::tokio::Tokio;
    use crate::{Disk, Runtime};
    use rustix::fs::{CWD, Mode, mkfifoat};
    use std::time::Duration;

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
