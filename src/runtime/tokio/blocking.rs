//! Keeps a file operation that hangs from stopping other tasks.
//!
//! Any of them can hang, as under `fsfreeze` or on a network disk. Idle workers do not step in for a blocked one: they
//! stay parked, and then nobody polls the sockets and timers.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `operation` on this thread, after handing its other tasks to another. Only the calling task waits.
pub(super) fn may_block<T>(operation: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
        tokio::task::block_in_place(operation)
    } else {
        operation()
    }
}

#[cfg(test)]
mod tests {
    use crate::runtime::tokio::Tokio;
    use crate::runtime::{Disk, Runtime};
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
