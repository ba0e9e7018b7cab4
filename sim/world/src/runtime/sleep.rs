//! Sleeping on a clock that drifts.

use crate::{Event, EventKey};
use muster_model::Instant;
use sim_record::HostId;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Completes when the node's monotonic clock shows the deadline. It holds one event of the world's queue, cancelled
/// when it is dropped.
#[derive(Debug)]
pub struct Sleep {
    deadline: Instant,
    waiting: Option<EventKey>,
}

impl Sleep {
    /// A sleep until `deadline` on the clock of the host that polls it.
    pub fn until(deadline: Instant) -> Sleep {
        Sleep {
            deadline,
            waiting: None,
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let id = madsim::plugin::node();
        let deadline = self.deadline.as_nanos();
        crate::with(|w| {
            let host_id: HostId = w.host_id(id);
            let now = w.now();
            let clock = &w.host(host_id).clock;
            if clock.monotonic(now) >= deadline {
                return Poll::Ready(());
            }
            if !self.waiting.is_some_and(|key| w.rewake(key, cx.waker())) {
                let at = w.host(host_id).clock.world_time_of(deadline, now);
                self.waiting = Some(w.schedule(
                    at,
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

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(key) = self.waiting {
            crate::try_with(|w| w.unschedule(key));
        }
    }
}
