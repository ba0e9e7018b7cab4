//! Sleeps and timeouts on the runtime's clock, and yielding.

use super::Runtime;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// The timeout expired before the future completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("deadline elapsed")
    }
}

impl std::error::Error for Elapsed {}

/// Waits for `duration`.
// The simulator reports a loop that spins at the place where it reads the clock.
#[track_caller]
pub fn sleep<R: Runtime>(duration: Duration) -> R::Sleep {
    R::sleep_until(R::now() + duration)
}

/// Lets the tasks that are ready run first.
pub async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs `future` for at most `duration`, then drops it. If both are ready, the future wins.
pub fn timeout<R: Runtime, F: Future>(
    duration: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    TimeLimited::<R, F> {
        future,
        clock: None,
        duration,
    }
}

pin_project_lite::pin_project! {
    /// An `async fn` would store the future twice, and read the clock even for one that is ready at once.
    struct TimeLimited<R: Runtime, F> {
        #[pin]
        future: F,
        #[pin]
        clock: Option<R::Sleep>,
        duration: Duration,
    }
}

impl<R: Runtime, F: Future> Future for TimeLimited<R, F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        if let Poll::Ready(value) = this.future.poll(cx) {
            return Poll::Ready(Ok(value));
        }
        if this.clock.is_none() {
            this.clock.set(Some(sleep::<R>(*this.duration)));
        }
        this.clock
            .as_pin_mut()
            .map_or(Poll::Pending, |clock| clock.poll(cx).map(|()| Err(Elapsed)))
    }
}
