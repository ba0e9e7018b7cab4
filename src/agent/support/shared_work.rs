//! Deduplicates concurrent work (single flight), keeps its results, and moves long work off the request threads.

use muster_model::Instant;
use muster_runtime::{Runtime, sleep};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The minimum time a result is kept after its last use. Watchers send their next query within this time.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// After this long without a use, even a result that is still current is dropped.
const MAX_IDLE_TIME: Duration = Duration::from_secs(10 * 60);
/// Results per group. Lookup within a group is a linear scan.
const MAX_GROUP_RESULTS: usize = 256;
/// Bytes per table, not counting the most recently used result.
const MAX_BYTES: usize = 16 << 20;
/// What the idle results of a table may keep alive, and the share of an agent's memory limit that bounds it too.
const MAX_IDLE_BYTES: usize = 32 << 20;
const IDLE_MEMORY_SHARE: u64 = 64;
/// The overhead charged per result, for its table entry.
const SLOT_BYTES: usize = 1 << 10;

/// The key of a result. It must cover everything that the result depends on, because nothing is invalidated.
pub(crate) trait WorkKey<V>: PartialEq + Send + 'static {
    /// What the keys of one subject have in common. It may be an address, so nothing depends on the order of groups.
    type Group: Ord + Clone + Send + 'static;

    fn group(&self) -> Self::Group;

    /// The memory of the key and its group, if their size varies.
    fn key_bytes(&self) -> usize {
        0
    }

    /// The memory that keeping an idle `value` takes. `None` if nobody will ask for it again. `newest` is the most
    /// recently used key of its group.
    fn idle_bytes(&self, _value: &V, _newest: &Self) -> Option<usize> {
        None
    }
}

/// A cache of recent results.
pub(crate) struct SharedWork<K: WorkKey<V>, V>(Arc<Mutex<WorkTable<K, V>>>);

struct WorkTable<K: WorkKey<V>, V> {
    /// Each with the most recently used first.
    groups: BTreeMap<K::Group, VecDeque<WorkSlot<K, V>>>,
    /// Counts the uses, to order the results of different groups.
    uses: u64,
    /// An upper bound of the size of all results.
    bytes: usize,
    sweeper: Sweeper,
}

/// What the task does that drops idle results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sweeper {
    Absent,
    /// It runs after each [`KEPT_FOR`].
    Busy,
    /// All results were idle and current, so it sleeps until they expire.
    Resting {
        since_use: u64,
    },
}

struct WorkSlot<K, V> {
    key: K,
    result: Arc<WorkResult<V>>,
    used: Instant,
    last_use: u64,
    /// Its size without the result.
    overhead: usize,
}

struct WorkResult<V> {
    /// With its size in bytes.
    made: OnceLock<(V, usize)>,
    /// Held while the result is computed.
    turn: tokio::sync::Mutex<()>,
}

impl<K: WorkKey<V>, V> Default for SharedWork<K, V> {
    fn default() -> SharedWork<K, V> {
        SharedWork(Arc::new(Mutex::new(WorkTable {
            groups: BTreeMap::new(),
            uses: 0,
            bytes: 0,
            sweeper: Sweeper::Absent,
        })))
    }
}

impl<K: WorkKey<V>, V: Clone + Send + Sync + 'static> SharedWork<K, V> {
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
        let (value, bytes) = result.made.get_or_init(|| made);
        self.table().charge(*bytes);
        Ok(value.clone())
    }

    /// The most recently used result of `group` that satisfies `fits`.
    pub fn find(&self, group: &K::Group, fits: impl Fn(&K, &V) -> bool) -> Option<V> {
        let table = self.table();
        table.groups.get(group)?.iter().find_map(|slot| {
            let (value, _) = slot.result.made.get()?;
            fits(&slot.key, value).then(|| value.clone())
        })
    }

    fn slot_of<R: Runtime>(&self, key: K) -> Arc<WorkResult<V>> {
        let mut table = self.table();
        table.uses += 1;
        let last_use = table.uses;

        let slots = table.groups.entry(key.group()).or_default();
        let place = slots.iter().position(|slot| slot.key == key);
        let known = place.and_then(|place| slots.remove(place));
        let is_new = known.is_none();
        let slot = known.unwrap_or_else(|| WorkSlot {
            overhead: SLOT_BYTES + key.key_bytes(),
            key,
            result: Arc::new(WorkResult {
                made: OnceLock::new(),
                turn: ().into(),
            }),
            used: Instant::ZERO,
            last_use,
        });

        let (result, overhead) = (slot.result.clone(), slot.overhead);
        slots.push_front(WorkSlot {
            used: R::now(),
            last_use,
            ..slot
        });
        slots.truncate(MAX_GROUP_RESULTS);
        if is_new {
            table.charge(overhead);
        }

        if std::mem::replace(&mut table.sweeper, Sweeper::Busy) != Sweeper::Busy {
            drop(R::spawn(Self::sweep::<R>(Arc::downgrade(&self.0))));
        }
        result
    }

    async fn sweep<R: Runtime>(table: std::sync::Weak<Mutex<WorkTable<K, V>>>) {
        let share = R::memory_limit().map(|limit| limit / IDLE_MEMORY_SHARE);
        let max_idle_bytes =
            share.map_or(MAX_IDLE_BYTES, |share| MAX_IDLE_BYTES.min(share as usize));
        let mut state = Sweeper::Busy;

        while state != Sweeper::Absent {
            sleep::<R>(if state == Sweeper::Busy {
                KEPT_FOR
            } else {
                MAX_IDLE_TIME
            })
            .await;
            let Some(shared) = table.upgrade().map(SharedWork) else {
                return;
            };

            // A use during the rest has started another task.
            let mut table = shared.table();
            if table.sweeper != state {
                return;
            }
            table.drop_idle(R::now(), max_idle_bytes);
            state = table.sweeper;
        }
    }

    fn table(&self) -> MutexGuard<'_, WorkTable<K, V>> {
        self.0.lock().expect("no panic while held")
    }
}

impl<K, V> WorkSlot<K, V> {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.result) > 1
    }

    fn bytes(&self) -> usize {
        self.overhead + self.result.made.get().map_or(0, |(_, bytes)| *bytes)
    }
}

impl<K: WorkKey<V>, V> WorkTable<K, V> {
    /// Accounts for a new key or result, and evicts the least recently used ones at the bound.
    fn charge(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes <= MAX_BYTES {
            return;
        }

        // Making more room than needed spreads the cost of the scan over many results.
        let mut older_bytes = None;
        self.retain_by_use(
            |slot, _| (slot.bytes(), slot.is_in_use()),
            |(bytes, is_in_use)| {
                let total = older_bytes.map_or(0, |total| total + bytes);
                older_bytes = Some(total);
                total <= MAX_BYTES - MAX_BYTES / 8 || is_in_use
            },
        );
    }

    /// Drops the idle results, except those that are current and fit `max_idle_bytes`.
    fn drop_idle(&mut self, now: Instant, max_idle_bytes: usize) {
        // `None` for a result that is not idle.
        let idle_bytes = |slot: &WorkSlot<K, V>, newest: &K| {
            let idle_time = now.since(slot.used);
            if idle_time < KEPT_FOR || slot.is_in_use() {
                return None;
            }

            let made = slot.result.made.get().filter(|_| idle_time < MAX_IDLE_TIME);
            let bytes = made.and_then(|(value, _)| slot.key.idle_bytes(value, newest));
            Some(bytes.map_or(usize::MAX, |bytes| bytes + slot.overhead))
        };

        let (mut room, mut is_busy) = (max_idle_bytes, false);
        let has_dropped = self.retain_by_use(idle_bytes, |bytes| {
            is_busy |= bytes.is_none();
            let left = room.checked_sub(bytes.unwrap_or(0));
            room = left.unwrap_or(room);
            left.is_some()
        });

        self.sweeper = if self.groups.is_empty() {
            Sweeper::Absent
        } else if is_busy || has_dropped {
            Sweeper::Busy
        } else {
            Sweeper::Resting {
                since_use: self.uses,
            }
        };
    }

    /// Asks `keeps` about what `judge` says of each result, from the most recently used one on. Returns whether any was
    /// dropped.
    fn retain_by_use<T>(
        &mut self,
        judge: impl Fn(&WorkSlot<K, V>, &K) -> T,
        mut keeps: impl FnMut(T) -> bool,
    ) -> bool {
        let mut verdicts = Vec::new();
        for slots in self.groups.values() {
            verdicts.extend(
                slots
                    .iter()
                    .map(|slot| (slot.last_use, judge(slot, &slots[0].key))),
            );
        }
        verdicts.sort_unstable_by_key(|(last_use, _)| std::cmp::Reverse(*last_use));

        // They are dropped in the order of this map, because that may wake other tasks.
        let evicted = verdicts
            .into_iter()
            .filter_map(|(last_use, verdict)| (!keeps(verdict)).then_some((last_use, None)));
        let mut evicted: BTreeMap<u64, Option<Arc<WorkResult<V>>>> = evicted.collect();

        self.groups.retain(|_, slots| {
            slots.retain(|slot| match evicted.get_mut(&slot.last_use) {
                Some(place) => {
                    *place = Some(slot.result.clone());
                    false
                }
                None => true,
            });
            !slots.is_empty()
        });
        self.bytes = self.groups.values().flatten().map(WorkSlot::bytes).sum();
        !evicted.is_empty()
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
    use super::{KEPT_FOR, MAX_BYTES, MAX_IDLE_TIME, SLOT_BYTES, SharedWork, SideThreads, WorkKey};
    use futures_util::FutureExt;
    use muster_runtime::{Runtime, tokio::Tokio};
    use std::future::{pending, ready};

    /// Keys of one decade are versions of one subject.
    impl<V> WorkKey<V> for u8 {
        type Group = u8;

        fn group(&self) -> u8 {
            self / 10
        }

        fn idle_bytes(&self, _: &V, newest: &u8) -> Option<usize> {
            (self == newest).then_some(0)
        }
    }

    #[test]
    fn an_idle_result_stays_while_it_is_current_and_has_room() {
        Tokio::block_on(async {
            let shared = SharedWork::<u8, u8>::default();
            for key in [0, 10, 20, 21] {
                shared
                    .once::<Tokio, ()>(key, ready(Ok((key, 0))))
                    .await
                    .unwrap();
            }
            let kept_after = |time, max_bytes| {
                shared.table().drop_idle(Tokio::now() + time, max_bytes);
                let is_kept = |key: &u8| shared.find(&(key / 10), |it, _| it == key).is_some();
                Vec::from_iter([0, 10, 20, 21].into_iter().filter(is_kept))
            };

            assert_eq!(kept_after(KEPT_FOR, 9 * SLOT_BYTES), [0, 10, 21]);
            assert_eq!(kept_after(KEPT_FOR, 2 * SLOT_BYTES), [10, 21]);
            assert_eq!(kept_after(MAX_IDLE_TIME, 9 * SLOT_BYTES), [0; 0]);
        });
    }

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
                [0, 1].map(|wanted| shared.find(&0, |key, _| *key == wanted)),
                [None, Some(1)]
            );
        });
    }
}
