//! Marks the tasks that must never wait for a disk. Any call to one may hang, as under `fsfreeze`.
//!
//! A call from such a task fails an assertion in a debug build, and a run in the simulator. It belongs in
//! [`Runtime::spawn_blocking`](crate::Runtime::spawn_blocking), or in a task of its own.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

thread_local! {
    static POLLED: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Restores the outer mark, also after a panic.
struct PollScope(Option<&'static str>);

impl Drop for PollScope {
    fn drop(&mut self) {
        POLLED.set(self.0);
    }
}

/// Runs `poll` as part of the task `name`.
pub(crate) fn marked<T>(name: Option<&'static str>, poll: impl FnOnce() -> T) -> T {
    let _scope = PollScope(POLLED.replace(name));
    poll()
}

/// Runs `task`, which is called `name` in the report of a disk call.
pub fn without_disk<F: Future>(name: impl Into<Option<&'static str>>, task: F) -> DiskFree<F> {
    let name = name.into();
    DiskFree { name, task }
}

pin_project_lite::pin_project! {
    /// The future of [`without_disk`].
    pub struct DiskFree<F> {
        name: Option<&'static str>,
        #[pin]
        task: F,
    }
}

impl<F: Future> Future for DiskFree<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        marked(*this.name, || this.task.poll(cx))
    }
}

/// The name of the running task, if it must not call a disk.
pub fn disk_free_task() -> Option<&'static str> {
    POLLED.get()
}
