//! Tells a computation that is long from one that hangs in a read of its file.

use crate::support::request_clock::RequestClock;
use muster_runtime::{Runtime, timeout};
use std::io::{self, Read};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Counts the beginnings and ends of reads, so it is odd during one.
#[derive(Debug, Clone, Default)]
pub(super) struct ReadWatch(Arc<AtomicU64>);

/// A reader under a [`ReadWatch`].
pub(super) struct WatchedReader<F> {
    file: F,
    watch: ReadWatch,
}

impl ReadWatch {
    pub(super) fn watch<F>(&self, file: F) -> WatchedReader<F> {
        let watch = self.clone();
        WatchedReader { file, watch }
    }

    /// Awaits `work`, which is progress for `clock` unless it stays in one read.
    pub(super) async fn report<R: Runtime, T>(
        &self,
        clock: &RequestClock,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        loop {
            let before = self.0.load(Ordering::Relaxed);
            if let Ok(output) = timeout::<R, _>(CHECK_INTERVAL, &mut work).await {
                return output;
            }

            let after = self.0.load(Ordering::Relaxed);
            if after != before || after.is_multiple_of(2) {
                clock.note_progress(R::now());
            }
        }
    }
}

impl<F: Read> Read for WatchedReader<F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.watch.0.fetch_add(1, Ordering::Relaxed);
        let read = self.file.read(into);
        self.watch.0.fetch_add(1, Ordering::Relaxed);
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_runtime::sleep;
    use muster_runtime::tokio::{Tokio, virtual_time};

    #[test]
    fn computing_is_progress_and_a_read_that_does_not_return_is_not() {
        let is_late_after = |calls| {
            virtual_time::block_on(async move {
                let clock = RequestClock::default();
                clock.start(Tokio::now());

                let watch = ReadWatch(Arc::new(AtomicU64::new(calls)));
                let work = sleep::<Tokio>(Duration::from_secs(60));
                watch.report::<Tokio, _>(&clock, work).await;
                clock.sweep(Tokio::now(), Duration::from_secs(10))
            })
        };
        assert_eq!([2, 3].map(is_late_after), [false, true]);
    }
}
