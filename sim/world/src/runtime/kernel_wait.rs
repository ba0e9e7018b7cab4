//! Waits in virtual time, independently of any node's clock.

use crate::{Event, EventKey};
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Completes after a span of virtual time, whatever the node's clock shows.
#[derive(Debug)]
pub struct KernelWait {
    until: u64,
    waiting: Option<EventKey>,
}

impl KernelWait {
    /// A wait of `wait` from now.
    pub fn after(wait: Duration) -> KernelWait {
        KernelWait {
            until: crate::with(|w| w.now()) + wait.as_nanos() as u64,
            waiting: None,
        }
    }
}

impl Future for KernelWait {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let host_id = crate::me();
        crate::with(|w| {
            if w.now() >= self.until {
                return Poll::Ready(());
            }
            if !self.waiting.is_some_and(|key| w.rewake(key, cx.waker())) {
                self.waiting = Some(w.schedule(
                    self.until,
                    Event::Timer {
                        host_id,
                        waker: cx.waker().clone(),
                    },
                ));
            }
            Poll::Pending
        })
    }
}

impl Drop for KernelWait {
    fn drop(&mut self) {
        if let Some(key) = self.waiting {
            crate::try_with(|w| w.unschedule(key));
        }
    }
}
