//! A file operation that hangs stops the task that called it, as it does on tokio.
//!
//! A simulated task cannot be suspended inside a synchronous call. So the operation takes effect, the task runs to its
//! next await, and is not polled again until the disk responds. Its result is held back too.

use crate::runtime::KernelWait;
use sim_record::HostId;
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

thread_local! {
    /// The host whose hung disk the current poll has used.
    static HUNG_AT: Cell<Option<HostId>> = const { Cell::new(None) };
}

/// Notes that the running task has used the hung disk of this host.
pub(super) fn note_call(host_id: HostId) {
    HUNG_AT.set(Some(host_id));
}

/// Runs `task`, and suspends it whenever it has used a hung disk.
pub(in crate::runtime) async fn stoppable<T>(task: impl Future<Output = T>) -> T {
    let mut task = pin!(task);

    loop {
        let (polled, hung_at) = poll_fn(|cx| {
            HUNG_AT.set(None);
            match (task.as_mut().poll(cx), HUNG_AT.take()) {
                (Poll::Pending, None) => Poll::Pending,
                outcome => Poll::Ready(outcome),
            }
        })
        .await;

        if let Some(host_id) = hung_at {
            while crate::with(|w| w.host(host_id).disk_state.hardware.is_hung) {
                KernelWait::after(Duration::from_millis(50)).await;
            }
        }
        if let Poll::Ready(output) = polled {
            return output;
        }
    }
}
