//! Drives the two [stores of results](muster_query::results): it locks them, runs their evaluations, lets readers wait
//! for one another, and sweeps.

mod evaluator;
mod forms;
mod pace;
mod sweeper;

pub(crate) use evaluator::{ListError, ListStates};

use crate::support::side_threads::SideThreads;
use evaluator::EvaluationWaiters;
use muster_query::results::{EvictedResults, Forms, ListStore, Lists};
use muster_runtime::Runtime;
use pace::InlinePace;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// An agent's lists and forms. Clones refer to the same stores. Their locks cover only lookups.
#[derive(Clone)]
pub struct Results(Arc<SharedResults>);

struct SharedResults {
    lists: Mutex<ListTable>,
    forms: Mutex<Forms>,
    /// By [`EvaluationQueue`].
    threads: [SideThreads; 3],
    pace: InlinePace,
    /// Signals that a store has something new, which will need a sweep.
    changed: Notify,
    /// What is too large to be freed by a task that serves requests.
    evicted: Mutex<EvictedResults>,
    has_evicted: Notify,
    /// The rows of results that no list keeps.
    rows_visited: AtomicU64,
}

/// Who waits for a side thread. Each kind has its own, so that a crowd of one delays no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EvaluationQueue {
    Reads,
    /// Thousands arrive at once when another server dies.
    Views,
    /// Its clients give up after a few seconds.
    Dns,
}

struct ListTable {
    lists: Lists,
    waiters: EvaluationWaiters,
}

impl std::fmt::Debug for Results {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Results")
    }
}

impl Results {
    /// Empty stores, for an agent whose responses may take `max_response_bytes`. It must run [`sweep`](Self::sweep).
    pub fn new<R: Runtime>(max_response_bytes: usize) -> Results {
        let table = ListTable {
            lists: Lists::new(R::ledger(), max_response_bytes),
            waiters: EvaluationWaiters::default(),
        };

        Results(Arc::new(SharedResults {
            lists: Mutex::new(table),
            forms: Mutex::new(Forms::new(R::ledger())),
            threads: [(); 3].map(|()| SideThreads::new::<R>()),
            pace: InlinePace::default(),
            changed: Notify::new(),
            evicted: Mutex::default(),
            has_evicted: Notify::new(),
            rows_visited: AtomicU64::new(0),
        }))
    }

    pub(crate) fn threads(&self, queue: EvaluationQueue) -> &SideThreads {
        &self.0.threads[queue as usize]
    }

    /// Follows work on `rows` rows outside the side threads, and yields if such work has added up.
    pub(crate) async fn pace(&self, rows: usize) {
        self.0.pace.spend(rows).await;
    }

    /// Calls `look`, which adds nothing to the lists.
    pub(crate) fn in_lists<T>(&self, look: impl FnOnce(&mut Lists) -> T) -> T {
        look(&mut self.table().lists)
    }

    /// Calls `change`, which may add or drop lists.
    pub(crate) fn change_lists<T>(&self, change: impl FnOnce(&mut Lists) -> T) -> T {
        self.change_table(|table| change(&mut table.lists))
    }

    fn change_table<T>(&self, change: impl FnOnce(&mut ListTable) -> T) -> T {
        let mut table = self.table();
        let output = change(&mut table);
        let evicted = table.lists.take_evicted();
        drop(table);

        self.note_change(evicted);
        output
    }

    /// Counts the rows of a result that no list keeps.
    pub(crate) fn count_rows(&self, rows: usize) {
        if rows > 0 {
            self.0
                .rows_visited
                .fetch_add(rows as u64, Ordering::Relaxed);
        }
    }

    /// How many rows this agent has scanned for reads and views.
    pub fn rows_visited(&self) -> u64 {
        self.table().lists.rows_visited() + self.0.rows_visited.load(Ordering::Relaxed)
    }

    fn table(&self) -> MutexGuard<'_, ListTable> {
        self.0.lists.lock().expect("no panic while held")
    }

    fn forms(&self) -> MutexGuard<'_, Forms> {
        self.0.forms.lock().expect("no panic while held")
    }
}

impl ListStore for Results {
    fn read<T>(&self, look: impl FnOnce(&Lists) -> T) -> T {
        look(&self.table().lists)
    }

    fn write<T>(&mut self, change: impl FnOnce(&mut Lists) -> T) -> T {
        self.change_lists(change)
    }
}
