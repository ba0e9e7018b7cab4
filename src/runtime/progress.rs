//! Timeouts that count only the time without progress, so that slow work finishes and hung work does not.

use crate::{Elapsed, Runtime, timeout};
use muster_model::Instant;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// When some work last made progress. Any task or thread may note that.
#[derive(Debug, Default)]
pub struct ProgressMark(AtomicU64);

impl ProgressMark {
    /// Records progress at `now`.
    pub fn note(&self, now: Instant) {
        self.0.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// When that last happened.
    pub fn last(&self) -> Instant {
        Instant::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

/// Awaits `work` for `limit`, and beyond that until `progress` is as old.
pub async fn unless_stalled<R: Runtime, F: Future>(
    limit: Duration,
    progress: &ProgressMark,
    work: F,
) -> Result<F::Output, Elapsed> {
    let mut work = pin!(work);
    let mut time_left = limit;

    while !time_left.is_zero() {
        if let Ok(output) = timeout::<R, _>(time_left, &mut work).await {
            return Ok(output);
        }
        time_left = (progress.last() + limit).since(R::now());
    }
    Err(Elapsed)
}

#[cfg(test)]
mod tests {
    use super::{ProgressMark, unless_stalled};
    use crate::tokio::{Tokio, virtual_time};
    use crate::{Elapsed, Runtime, sleep};
    use std::time::Duration;

    const LIMIT: Duration = Duration::from_secs(7);

    /// The result of work whose steps take these numbers of seconds, and the seconds until then.
    fn outcome_of(steps: &[u64]) -> (Result<(), Elapsed>, u64) {
        virtual_time::block_on(async {
            let progress = ProgressMark::default();
            let began = Tokio::now();
            let work = async {
                for seconds in steps {
                    sleep::<Tokio>(Duration::from_secs(*seconds)).await;
                    progress.note(Tokio::now());
                }
            };

            let result = unless_stalled::<Tokio, _>(LIMIT, &progress, work).await;
            (result, Tokio::now().since(began).as_secs())
        })
    }

    #[test]
    fn slow_work_finishes() {
        assert_eq!(outcome_of(&[6, 6, 6, 6]), (Ok(()), 24));
    }

    #[test]
    fn the_limit_counts_from_the_last_progress() {
        assert_eq!(outcome_of(&[100]), (Err(Elapsed), 7));
        assert_eq!(outcome_of(&[6, 5, 100]), (Err(Elapsed), 18));
    }
}
