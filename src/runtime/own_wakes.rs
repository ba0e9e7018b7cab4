//! Polls a future again at once when it wakes itself.
//!
//! tokio treats a task that is woken while it runs as yielding: it requeues the task and wakes an idle worker to steal
//! it. That is wasted when one part of a future only hands data to another. `hyper` does so with every request body,
//! and `FuturesUnordered` whenever it has polled all its futures.

use futures_util::task::AtomicWaker;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Consecutive polls before yielding: enough for `hyper` to read a short body.
const ROUNDS: u8 = 4;

/// The future waits for a wake-up.
const IDLE: u8 = 0;
/// It is being polled.
const RUNNING: u8 = 1;
/// It was woken since its last poll began.
const WOKEN: u8 = 2;

/// Runs `future`, and yields after a few consecutive polls or as soon as it `wants_to_yield`.
pub fn absorb_own_wakes<F: Future>(
    wants_to_yield: impl Fn() -> bool,
    future: F,
) -> impl Future<Output = F::Output> {
    let relay = Arc::<WakeRelay>::default();
    Repolled {
        future,
        waker: relay.clone().into(),
        relay,
        wants_to_yield,
    }
}

/// Forwards a wake-up to the task, unless the future is about to be polled anyway.
#[derive(Default)]
struct WakeRelay {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for WakeRelay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == IDLE {
            self.task.wake();
        }
    }
}

pin_project_lite::pin_project! {
    struct Repolled<F, Y> {
        #[pin]
        future: F,
        relay: Arc<WakeRelay>,
        waker: Waker,
        wants_to_yield: Y,
    }
}

impl<F: Future, Y: Fn() -> bool> Future for Repolled<F, Y> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let mut this = self.project();
        this.relay.task.register(cx.waker());
        for _ in 0..ROUNDS {
            // A swap, not a store, so that the poll sees the writes made before the wake-up.
            this.relay.state.swap(RUNNING, Ordering::AcqRel);
            let polled = this
                .future
                .as_mut()
                .poll(&mut Context::from_waker(this.waker));
            if polled.is_ready()
                || this
                    .relay
                    .state
                    .compare_exchange(RUNNING, IDLE, Ordering::AcqRel, Ordering::Acquire)
                    .is_ok()
            {
                return polled;
            }
            if (this.wants_to_yield)() {
                break;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Wakes its own task as often as is absorbed, and returns whether another task ran meanwhile. It needs a
/// single-threaded runtime.
#[cfg(any(test, feature = "testing"))]
pub async fn own_wakes_let_others_run() -> bool {
    let other = <super::tokio::Tokio as super::Runtime>::spawn(async {});
    for _ in 1..ROUNDS {
        super::yield_now().await;
    }
    other.is_finished()
}

#[cfg(test)]
mod tests {
    use super::absorb_own_wakes;
    use std::future::{Future, poll_fn};
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Poll, Wake, Waker};

    #[derive(Default)]
    struct CountedWakes(AtomicUsize);

    impl Wake for CountedWakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls once a future that wakes itself `times` times. Returns whether it completed, and how often its task was
    /// woken.
    fn poll_restless(mut times: u8, wants_to_yield: bool) -> (bool, usize) {
        let restless = poll_fn(|cx| {
            let Some(left) = times.checked_sub(1) else {
                return Poll::Ready(());
            };
            times = left;
            cx.waker().wake_by_ref();
            Poll::Pending
        });
        let task = Arc::<CountedWakes>::default();
        let polled = pin!(absorb_own_wakes(|| wants_to_yield, restless))
            .poll(&mut Context::from_waker(&Waker::from(task.clone())));
        (polled.is_ready(), task.0.load(Ordering::Relaxed))
    }

    #[test]
    fn a_future_that_wakes_itself_yields_only_after_its_rounds_or_if_it_wants_to() {
        assert_eq!(
            [
                poll_restless(3, false),
                poll_restless(4, false),
                poll_restless(1, true)
            ],
            [(true, 0), (false, 1), (false, 1)]
        );
    }

    #[test]
    fn a_wake_up_from_outside_reaches_the_task_each_time() {
        let (send, mut receive) = tokio::sync::mpsc::unbounded_channel();
        let mut future = pin!(absorb_own_wakes(|| false, async {
            while receive.recv().await.is_some() {}
        }));
        let task = Arc::<CountedWakes>::default();
        for sent in 1..=3 {
            assert!(
                future
                    .as_mut()
                    .poll(&mut Context::from_waker(&Waker::from(task.clone())))
                    .is_pending()
            );
            send.send(()).unwrap();
            assert_eq!(task.0.load(Ordering::Relaxed), sent);
        }
    }
}
