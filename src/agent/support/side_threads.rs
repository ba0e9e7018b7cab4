//! Moves long work off the threads that serve requests.

use muster_runtime::Runtime;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Threads for long computations, one per core. More would only crowd out the tasks that serve requests.
pub(crate) struct SideThreads {
    for_long: Arc<Semaphore>,
    /// A second set for filters that may take seconds, so that large lists do not wait behind them.
    for_slow: Arc<Semaphore>,
}

/// The right to run one piece of work at once: on a side thread, or inline if it is short.
pub(crate) struct SideTurn(Option<OwnedSemaphorePermit>);

impl SideThreads {
    pub fn new<R: Runtime>() -> SideThreads {
        let [for_long, for_slow] = [(); 2].map(|()| Arc::new(Semaphore::new(R::cores())));
        SideThreads { for_long, for_slow }
    }

    /// Runs `work` on a side thread if it `is_long`, otherwise inline. Fails only during shutdown.
    pub async fn run<R: Runtime, T: Send + 'static>(
        &self,
        is_long: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        self.filter::<R, T>(false, is_long, work).await
    }

    /// The same for work with a filter, which never runs inline if it `is_slow`.
    pub async fn filter<R: Runtime, T: Send + 'static>(
        &self,
        is_slow: bool,
        is_long: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        self.turn(is_slow, is_long).await.run::<R, T>(work).await
    }

    /// Waits until such work can run.
    pub async fn turn(&self, is_slow: bool, is_long: bool) -> SideTurn {
        let threads = match (is_slow, is_long) {
            (true, _) => &self.for_slow,
            (false, true) => &self.for_long,
            (false, false) => return SideTurn(None),
        };
        SideTurn(threads.clone().acquire_owned().await.ok())
    }
}

impl SideTurn {
    pub fn is_inline(&self) -> bool {
        self.0.is_none()
    }

    /// Fails only during shutdown.
    pub async fn run<R: Runtime, T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        let Some(permit) = self.0 else {
            return Ok(work());
        };

        let done = R::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::SideThreads;
    use futures_util::FutureExt;
    use muster_runtime::{Runtime, tokio::Tokio};

    #[test]
    fn long_work_does_not_wait_for_slow_filters() {
        Tokio::block_on(async {
            let threads = SideThreads::new::<Tokio>();
            let _all_busy = threads
                .for_slow
                .try_acquire_many(Tokio::cores() as u32)
                .unwrap();
            let mut slow = Box::pin(threads.filter::<Tokio, _>(true, false, || ()));
            assert_eq!(
                (
                    (&mut slow).now_or_never(),
                    threads.for_long.available_permits()
                ),
                (None, Tokio::cores())
            );
            assert_eq!(threads.run::<Tokio, _>(true, || 7).await, Ok(7));
        });
    }
}
