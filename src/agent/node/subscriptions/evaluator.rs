//! Runs the evaluations of a server's views: one at a time for each list, long ones on side threads, and none under a
//! lock.

use crate::support::shared_work::SideThreads;
use bytes::Bytes;
use muster_query::access::AccessContext;
use muster_query::subscriptions::{
    AnswerCache, AuthorizedView, Evaluation, EvictedLists, ListOutcome, NotServed, PendingDelta,
    Publisher, StatePosition, ViewLookup, ViewResult,
};
use muster_query::{Query, is_long};
use muster_raft::View;
use muster_runtime::Runtime;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

/// The lists of views take at most a server's memory limit divided by this.
const MEMORY_SHARE: u64 = 8;
const BYTES_WITHOUT_LIMIT: u64 = 1 << 30;

/// The results of the views that a server publishes.
pub(super) struct ViewEvaluator {
    table: Mutex<ResultTable>,
    /// Not those of reads, which must not queue behind the views of a server that has died.
    threads: SideThreads,
    /// Signals that [`ResultTable::evicted`] has something to free.
    has_evicted: Notify,
}

struct ResultTable {
    cache: AnswerCache,
    /// By the ID of the evaluation that they wait for.
    waiters: BTreeMap<u64, Vec<oneshot::Sender<Arc<FinishedEvaluation>>>>,
    evicted: EvictedLists,
}

/// An outcome with its state, against which each waiter authorizes its own token.
struct FinishedEvaluation {
    outcome: ListOutcome,
    view: Arc<View>,
}

/// How a view gets its result.
enum ResultSource {
    Known(ViewResult),
    Own(Box<Evaluation>),
    Other(oneshot::Receiver<Arc<FinishedEvaluation>>),
    NewerState,
}

impl ViewEvaluator {
    /// For a server whose responses may take `response_bytes`.
    pub(super) fn new<R: Runtime>(response_bytes: usize) -> Arc<ViewEvaluator> {
        let max_bytes = R::memory_limit().map_or(BYTES_WITHOUT_LIMIT, |bytes| bytes / MEMORY_SHARE);
        let table = ResultTable {
            cache: AnswerCache::new(max_bytes as usize, response_bytes),
            waiters: BTreeMap::new(),
            evicted: EvictedLists::default(),
        };

        Arc::new(ViewEvaluator {
            table: Mutex::new(table),
            threads: SideThreads::new::<R>(),
            has_evicted: Notify::new(),
        })
    }

    /// The result in `view`, which has authorized it, if that needs no evaluation.
    pub(super) fn current(&self, authorized: &AuthorizedView, view: &View) -> Option<ViewResult> {
        let mut table = self.table();
        table.cache.current(authorized, position(view), &view.state)
    }

    /// The result of `query` in a state that is at least as new as this call. That same state has authorized it.
    pub(super) async fn result<R: Runtime>(
        self: &Arc<Self>,
        query: &Query,
        newest: &(dyn Fn() -> Arc<View> + Sync),
        access: &(dyn AccessContext + Sync),
    ) -> Result<ViewResult, NotServed> {
        let mut called_at = None;
        loop {
            let view = newest();
            let called_at = *called_at.get_or_insert(position(&view));
            let authorized = AuthorizedView::of(query, &view.state, access)?;

            let finished = match self.source(&authorized, &view) {
                ResultSource::Known(result) => return Ok(result),
                ResultSource::NewerState => continue,
                ResultSource::Own(evaluation) => {
                    let claim = EvaluationClaim::new(self.clone(), evaluation);
                    let cost = authorized.cost(&view.state);
                    let run = move || claim.run(view);
                    let running = self
                        .threads
                        .filter::<R, _>(cost.is_slow, cost.is_long(), run);
                    running.await.map_err(|_| NotServed)?
                }
                ResultSource::Other(finished) => {
                    drop(view);
                    match finished.await {
                        Ok(finished) if position(&finished.view) >= called_at => finished,
                        // It was abandoned, or lacks a change that the caller may have seen.
                        Ok(_) | Err(_) => continue,
                    }
                }
            };

            let state = &finished.view.state;
            let authorized = AuthorizedView::of(query, state, access)?;
            if let Some(result) = finished.outcome.for_view(&authorized, state) {
                return result;
            }
        }
    }

    fn source(&self, authorized: &AuthorizedView, view: &View) -> ResultSource {
        let mut table = self.table();
        match table.cache.begin(authorized, position(view), &view.state) {
            ViewLookup::Current(result) => ResultSource::Known(result),
            ViewLookup::Evaluate(evaluation) => ResultSource::Own(evaluation),
            ViewLookup::Newer => ResultSource::NewerState,
            ViewLookup::Running(id) => {
                let (waiter, finished) = oneshot::channel();
                table.waiters.entry(id).or_default().push(waiter);
                ResultSource::Other(finished)
            }
        }
    }

    /// See [`PendingDelta::encode`].
    pub(super) async fn encode<R: Runtime>(&self, delta: PendingDelta) -> Option<Bytes> {
        let is_long = is_long(delta.rows());
        let encoding = self.threads.run::<R, _>(is_long, move || delta.encode());
        encoding.await.ok()?
    }

    /// Evicts the lists that only this ended subscription had.
    pub(super) fn release(&self, publisher: Publisher) {
        self.evict(|cache| publisher.close(cache));
    }

    /// Evicts all lists without a subscriber.
    pub(super) fn tidy(&self) {
        self.evict(AnswerCache::tidy);
    }

    fn evict(&self, choose: impl FnOnce(&mut AnswerCache) -> EvictedLists) {
        let evicted = choose(&mut self.table().cache);
        if evicted.is_large() {
            self.table().evicted.append(evicted);
            self.has_evicted.notify_one();
        }
    }

    /// Frees large evicted lists, for ever. It takes no turn among the evaluations, which would delay that.
    pub(super) async fn free_evicted<R: Runtime>(&self) {
        loop {
            self.has_evicted.notified().await;
            let evicted = std::mem::take(&mut self.table().evicted);
            _ = R::spawn_blocking(move || drop(evicted)).await;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.table().cache.is_empty()
    }

    pub(super) fn rows_visited(&self) -> u64 {
        self.table().cache.rows_visited()
    }

    fn table(&self) -> MutexGuard<'_, ResultTable> {
        self.table.lock().expect("no panic while held")
    }
}

fn position(view: &View) -> StatePosition {
    StatePosition {
        replacements: view.replacements,
        index: view.index,
    }
}

/// An evaluation that others may be waiting for. If its caller leaves before it starts, or it panics, they take over.
struct EvaluationClaim {
    evaluator: Arc<ViewEvaluator>,
    /// `None` once it has finished.
    id: Option<u64>,
    /// `None` once it has started.
    evaluation: Option<Box<Evaluation>>,
}

impl EvaluationClaim {
    fn new(evaluator: Arc<ViewEvaluator>, evaluation: Box<Evaluation>) -> EvaluationClaim {
        EvaluationClaim {
            evaluator,
            id: Some(evaluation.id()),
            evaluation: Some(evaluation),
        }
    }

    fn run(mut self, view: Arc<View>) -> Arc<FinishedEvaluation> {
        let mut evaluation = self.evaluation.take().expect("it runs once");
        let id = evaluation.id();
        (self.evaluator.table().cache).lend_shared_work(&mut evaluation, &view.state);

        let mut evaluated = evaluation.run(&view.state);

        let mut table = self.evaluator.table();
        let outcome = table.cache.finish(&mut evaluated);
        let waiters = table.waiters.remove(&id);
        drop(table);
        self.id = None;

        let finished = Arc::new(FinishedEvaluation { outcome, view });
        for waiter in waiters.into_iter().flatten() {
            _ = waiter.send(finished.clone());
        }
        finished
    }
}

impl Drop for EvaluationClaim {
    fn drop(&mut self) {
        // After a panic under the lock the agent ends, and a second one here would abort it without a report.
        if let Some(id) = self.id
            && let Ok(mut table) = self.evaluator.table.lock()
        {
            table.cache.abandon(id, self.evaluation.take());
            table.waiters.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests;
