//! Makes short evaluations yield once they add up. One task serves a whole RPC connection, and one change may wake
//! hundreds of its queries.

use muster_query::long_from;
use muster_runtime::yield_now;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The rows that were visited outside the side threads since a task last yielded for them.
#[derive(Debug, Default)]
pub(crate) struct InlinePace(AtomicUsize);

/// Starts the count again, also if its caller is dropped while it yields.
struct PaceReset<'a>(&'a InlinePace);

impl InlinePace {
    /// Follows work on `rows` rows. Every caller yields until the first has resumed, because a task that drives many
    /// futures goes on with the others if only one of them yields.
    pub(crate) async fn spend(&self, rows: usize) {
        if rows > 0 && self.0.fetch_add(rows, Ordering::Relaxed) + rows >= long_from() {
            let _reset = PaceReset(self);
            yield_now().await;
        }
    }
}

impl Drop for PaceReset<'_> {
    fn drop(&mut self) {
        self.0.0.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::InlinePace;
    use futures_util::FutureExt;
    use muster_query::LONG_FROM;

    #[test]
    fn short_work_yields_from_when_it_adds_up_until_a_caller_has_resumed() {
        let pace = InlinePace::default();
        assert!(pace.spend(LONG_FROM - 1).now_or_never().is_some());

        let mut callers = [1, 1].map(|rows| Box::pin(pace.spend(rows)));
        for caller in &mut callers {
            assert!(caller.now_or_never().is_none());
        }

        assert!((&mut callers[0]).now_or_never().is_some());
        assert!(pace.spend(1).now_or_never().is_some());
    }
}
