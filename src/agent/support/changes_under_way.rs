//! Counts in-flight writes from other agents. A graceful shutdown finishes them first, because their outcome would
//! otherwise be unknown.

use muster_model::simulation::takes_rare_turn;
use muster_runtime::{Runtime, timeout};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct ChangesUnderWay(Arc<ChangeCount>);

#[derive(Debug, Default)]
struct ChangeCount {
    count: AtomicUsize,
    none_left: Notify,
}

/// Counts as one write until it is dropped.
pub struct ChangeUnderWay(Arc<ChangeCount>);

impl ChangesUnderWay {
    /// Counts one write until the result is dropped.
    pub fn begin(&self) -> ChangeUnderWay {
        self.0.count.fetch_add(1, Ordering::SeqCst);
        ChangeUnderWay(self.0.clone())
    }

    /// Waits until no write is in flight or the timeout expires. New writes are refused meanwhile.
    pub async fn finished<R: Runtime>(&self, time_limit: Duration) {
        if takes_rare_turn("write-drain", 1) {
            return;
        }

        let none_left = async {
            while self.0.count.load(Ordering::SeqCst) > 0 {
                self.0.none_left.notified().await;
            }
        };
        if timeout::<R, _>(time_limit, none_left).await.is_err() {
            let left = self.0.count.load(Ordering::SeqCst);
            tracing::warn!(
                left,
                "graceful shutdown timed out with forwarded writes in flight: their outcome is unknown"
            );
        }
    }
}

impl Drop for ChangeUnderWay {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.none_left.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ChangesUnderWay;
    use muster_runtime::Runtime;
    use muster_runtime::tokio::Tokio;
    use std::time::Duration;

    #[test]
    fn who_stops_waits_for_what_is_under_way_but_not_for_ever() {
        Tokio::block_on(async {
            let changes = ChangesUnderWay::default();
            changes.finished::<Tokio>(Duration::from_secs(60)).await;
            let (one, other) = (changes.begin(), changes.begin());
            let waiting = Tokio::spawn({
                let changes = changes.clone();
                async move { changes.finished::<Tokio>(Duration::from_secs(60)).await }
            });
            drop((one, other));
            waiting.await.expect("it ends with the last change");
            let _endless = changes.begin();
            changes.finished::<Tokio>(Duration::from_millis(10)).await;
        });
    }
}
