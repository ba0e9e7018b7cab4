//! Drops the results that have no use or no room, and frees large ones on a side thread.

use super::Results;
use muster_query::results::{EvictedResults, KEPT_FOR};
use muster_runtime::{Runtime, sleep};
use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;

/// The shortest time between two sweeps for lack of memory. Running evaluations may keep that up.
const PRESSURE_INTERVAL: Duration = Duration::from_millis(50);

/// A sweep holds the lock while it visits each list. This keeps that below a hundredth of the time.
const PAUSE_PER_LIST: Duration = Duration::from_micros(50);

impl Results {
    /// Runs for ever. While nothing is added, it wakes only when a result expires or memory becomes short.
    pub async fn sweep<R: Runtime>(&self) {
        tokio::join!(biased; self.sweep_when_due::<R>(), self.free_evicted::<R>());
    }

    async fn sweep_when_due<R: Runtime>(&self) {
        let ledger = R::ledger();
        let mut next_sweep = None;
        let mut was_under_pressure = false;

        loop {
            let expiry = async {
                match next_sweep {
                    Some(delay) => sleep::<R>(delay).await,
                    None => pending().await,
                }
            };
            let change = async {
                self.0.changed.notified().await;
                sleep::<R>(KEPT_FOR).await;
            };
            let pressure = async {
                if was_under_pressure {
                    sleep::<R>(PRESSURE_INTERVAL).await;
                }
                poll_fn(|cx| match ledger.poll_pressure(cx.waker()) {
                    true => Poll::Ready(()),
                    false => Poll::Pending,
                })
                .await;
            };

            was_under_pressure = tokio::select! {
                biased;
                () = pressure => true,
                () = expiry => false,
                () = change => false,
            };
            next_sweep = self.sweep_now::<R>();

            let lists = self.in_lists(|lists| lists.len());
            let pause = PAUSE_PER_LIST.saturating_mul(lists.try_into().unwrap_or(u32::MAX));
            if pause > PRESSURE_INTERVAL {
                sleep::<R>(pause).await;
            }
        }
    }

    /// Lists go before forms only because their rows keep forms alive. Each has its own room.
    fn sweep_now<R: Runtime>(&self) -> Option<Duration> {
        let (lists_due, evicted) =
            self.in_lists(|lists| (lists.sweep(R::now()), lists.take_evicted()));
        self.free(evicted);

        let mut forms = self.forms();
        let forms_due = forms.sweep(R::now());
        let evicted = forms.take_evicted();
        drop(forms);
        self.free(evicted);

        lists_due.into_iter().chain(forms_due).min()
    }

    /// Follows each change of a store, with what that has dropped.
    pub(super) fn note_change(&self, evicted: EvictedResults) {
        self.free(evicted);
        self.0.changed.notify_one();
    }

    fn free(&self, evicted: EvictedResults) {
        if evicted.is_large() {
            let mut waiting = self.0.evicted.lock().expect("no panic while held");
            waiting.append(evicted);
            self.0.has_evicted.notify_one();
        }
    }

    /// It takes no turn among the evaluations, which would delay it.
    async fn free_evicted<R: Runtime>(&self) {
        loop {
            self.0.has_evicted.notified().await;
            let evicted = std::mem::take(&mut *self.0.evicted.lock().expect("no panic while held"));
            _ = R::spawn_blocking(move || drop(evicted)).await;
        }
    }
}
