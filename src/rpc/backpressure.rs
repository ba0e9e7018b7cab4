//! Pauses the handlers of a connection whose peer reads slowly, at points where they hold nothing.
//!
//! The connection cannot simply stop polling them. A handler may own a lock or queue for a permit that the handlers of
//! other connections need, and those would then wait for the slow peer too. So handlers are always polled, and wait in
//! [`room_for_reply`] before they build anything large.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

tokio::task_local! {
    /// That of the connection whose handlers are being polled.
    static CURRENT: Arc<ReplyGate>;
}

/// One connection's paused handlers.
#[derive(Default)]
pub(super) struct ReplyGate {
    is_closed: AtomicBool,
    paused: Mutex<VecDeque<Waker>>,
}

impl ReplyGate {
    /// Polls this connection's handlers by `poll`. They pause if `is_closed`.
    pub(super) fn scope<T>(self: &Arc<Self>, is_closed: bool, poll: impl FnOnce() -> T) -> T {
        self.is_closed.store(is_closed, Ordering::Relaxed);
        CURRENT.sync_scope(self.clone(), poll)
    }

    /// Wakes the handler that has been paused for longest. Returns whether there was one.
    ///
    /// One at a time, because the first reply may close the gate again, and 100,000 may be waiting.
    pub(super) fn resume_one(&self) -> bool {
        let waker = self.paused().pop_front();
        waker.map(Waker::wake).is_some()
    }

    fn paused(&self) -> MutexGuard<'_, VecDeque<Waker>> {
        self.paused.lock().expect("no panic while held")
    }
}

/// In an RPC's handler, waits until its caller has read enough of the earlier replies. Elsewhere it does nothing.
///
/// The handler must hold no lock or permit that others need.
pub fn room_for_reply() -> impl Future<Output = ()> {
    poll_fn(|cx| {
        let polled = CURRENT.try_with(|gate| {
            if !gate.is_closed.load(Ordering::Relaxed) {
                return Poll::Ready(());
            }
            gate.paused().push_back(cx.waker().clone());
            Poll::Pending
        });
        polled.unwrap_or(Poll::Ready(()))
    })
}
