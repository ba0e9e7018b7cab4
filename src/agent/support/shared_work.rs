//! Deduplicates concurrent work (single flight), and moves long work off the request threads.

use muster_model::Instant;
use muster_runtime::{Runtime, sleep};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The minimum time a result is kept after its last use. Watchers send their next query within this time.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// Results per table. Lookup is a linear scan.
const MAX_RESULTS: usize = 256;
/// Bytes per table, not counting the most recently used result.
const MAX_BYTES: usize = 16 << 20;

/// A cache of recent results. A key must cover everything that its result depends on, because nothing is invalidated.
pub(crate) struct SharedWork<K, V>(Arc<Mutex<WorkTable<K, V>>>);

struct WorkTable<K, V> {
    /// Most recently used first.
    slots: VecDeque<WorkSlot<K, V>>,
    is_swept: bool,
}

struct WorkSlot<K, V> {
    key: K,
    result: Arc<WorkResult<V>>,
    used: Instant,
}

struct WorkResult<V> {
    /// With its size in bytes.
    made: OnceLock<(V, usize)>,
    /// Held while the result is computed.
    turn: tokio::sync::Mutex<()>,
}

impl<K, V> Default for SharedWork<K, V> {
    fn default() -> SharedWork<K, V> {
        SharedWork(Arc::new(Mutex::new(WorkTable {
            slots: VecDeque::new(),
            is_swept: false,
        })))
    }
}

impl<K: PartialEq + Send + 'static, V: Clone + Send + Sync + 'static> SharedWork<K, V> {
    /// The result for `key`. `work` returns it with its size in bytes, and runs only if no other caller has computed it
    /// or is doing so. If that caller fails or is dropped, the next waiter takes over.
    pub async fn once<R: Runtime, E>(
        &self,
        key: K,
        work: impl Future<Output = Result<(V, usize), E>>,
    ) -> Result<V, E> {
        let result = self.slot_of::<R>(key);
        let _turn = if result.made.get().is_none() {
            Some(result.turn.lock().await)
        } else {
            None
        };
        if let Some((value, _)) = result.made.get() {
            return Ok(value.clone());
        }
        let made = work.await?;
        let value = result.made.get_or_init(|| made).0.clone();
        let (mut bytes, mut is_newest) = (0, true);
        self.table().slots.retain(|slot| {
            let Some((_, size)) = slot.result.made.get() else {
                return true;
            };
            bytes += if std::mem::take(&mut is_newest) {
                0
            } else {
                *size
            };
            bytes <= MAX_BYTES || Arc::strong_count(&slot.result) > 1
        });
        Ok(value)
    }

    /// The most recently used result that satisfies `fits`.
    pub fn find(&self, fits: impl Fn(&K, &V) -> bool) -> Option<V> {
        self.table().slots.iter().find_map(|slot| {
            slot.result
                .made
                .get()
                .map(|(value, _)| value)
                .filter(|value| fits(&slot.key, value))
                .cloned()
        })
    }

    fn slot_of<R: Runtime>(&self, key: K) -> Arc<WorkResult<V>> {
        let mut table = self.table();
        let place = table.slots.iter().position(|slot| slot.key == key);
        let result = place
            .and_then(|place| table.slots.remove(place))
            .map_or_else(
                || {
                    Arc::new(WorkResult {
                        made: OnceLock::new(),
                        turn: ().into(),
                    })
                },
                |slot| slot.result,
            );
        table.slots.push_front(WorkSlot {
            key,
            result: result.clone(),
            used: R::now(),
        });
        table.slots.truncate(MAX_RESULTS);
        if !std::mem::replace(&mut table.is_swept, true) {
            drop(R::spawn(
                SharedWork(self.0.clone()).sweep_until_empty::<R>(),
            ));
        }
        result
    }

    async fn sweep_until_empty<R: Runtime>(self) {
        loop {
            sleep::<R>(KEPT_FOR).await;
            let mut table = self.table();
            table.slots.retain(|slot| {
                R::now().since(slot.used) < KEPT_FOR || Arc::strong_count(&slot.result) > 1
            });
            table.is_swept = !table.slots.is_empty();
            if !table.is_swept {
                return;
            }
        }
    }

    fn table(&self) -> MutexGuard<'_, WorkTable<K, V>> {
        self.0.lock().expect("no panic while held")
    }
}

/// Threads for long computations, one per core. More would only crowd out the tasks that serve requests.
pub(crate) struct SideThreads {
    for_long: Arc<Semaphore>,
    /// A second set for filters that may take seconds, so that large lists do not wait behind them.
    for_slow: Arc<Semaphore>,
}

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
        if !is_long && !is_slow {
            return Ok(work());
        }
        let turn = if is_slow {
            &self.for_slow
        } else {
            &self.for_long
        }
        .clone()
        .acquire_owned()
        .await;
        let done = R::spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        done.await.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_BYTES, SharedWork, SideThreads};
    use futures_util::FutureExt;
    use muster_runtime::{Runtime, tokio::Tokio};
    use std::future::{pending, ready};

    #[test]
    fn work_is_done_once_and_taken_over_from_whoever_goes_away() {
        Tokio::block_on(async {
            let shared = SharedWork::<u8, &str>::default();
            let mut first = Box::pin(shared.once::<Tokio, ()>(1, pending()));
            let mut second = Box::pin(shared.once::<Tokio, ()>(1, ready(Ok(("second", 0)))));
            assert_eq!(
                ((&mut first).now_or_never(), (&mut second).now_or_never()),
                (None, None)
            );
            drop(first);
            assert_eq!(second.await, Ok("second"));
            assert_eq!(
                shared.once::<Tokio, ()>(1, ready(Ok(("third", 0)))).await,
                Ok("second")
            );
        });
    }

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

    #[test]
    fn a_result_beyond_the_bound_stays_until_the_next() {
        Tokio::block_on(async {
            let shared = SharedWork::<u8, u8>::default();
            for key in 0..2 {
                shared
                    .once::<Tokio, ()>(key, ready(Ok((key, MAX_BYTES + 1))))
                    .await
                    .unwrap();
            }
            assert_eq!(
                [0, 1].map(|wanted| shared.find(|key, _| *key == wanted)),
                [None, Some(1)]
            );
        });
    }
}
