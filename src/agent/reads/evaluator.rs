//! Runs the evaluations of a server's lists: one at a time for each list, long ones on side threads, and none under a
//! lock. A result goes only to a token that the result's own state has authorized.

use super::{EvaluationQueue, Results};
use muster_model::simulation::audit;
use muster_query::Query;
use muster_query::access::AccessContext;
use muster_query::results::{
    AuthorizedList, Evaluation, FoundList, ListLookup, ListOutcome, ListRefusal, NotServed,
    StatePosition, ViewResult,
};
use muster_raft::View;
use muster_runtime::Runtime;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// By the ID of the evaluation that they wait for.
pub(super) type EvaluationWaiters = BTreeMap<u64, Vec<oneshot::Sender<Arc<FinishedEvaluation>>>>;

/// What a reader needs if its list is evaluated against a newer state than its own.
pub(crate) struct ListStates<'a, E> {
    /// The server's newest state.
    pub newest: &'a (dyn Fn() -> Arc<View> + Sync),
    /// Resolves the reader's token there.
    pub authorize: &'a (dyn Fn(&View) -> Result<AuthorizedList, E> + Sync),
}

/// Why a reader gets no list.
#[derive(Debug)]
pub(crate) enum ListError<E> {
    /// A newer state does not authorize it.
    Unauthorized(E),
    Refused(ListRefusal),
    /// The evaluation has panicked, or the agent is stopping.
    Failed(String),
}

/// An outcome with its state, against which each waiter authorizes its own token.
pub(super) struct FinishedEvaluation {
    outcome: ListOutcome,
    view: Arc<View>,
}

/// How a reader gets its list.
enum ListOrigin {
    Known(FoundList),
    /// It must be evaluated, once the reader has a thread.
    Missing,
    Own(EvaluationClaim),
    Other(oneshot::Receiver<Arc<FinishedEvaluation>>),
    NewerState,
}

impl Results {
    /// The list in `view`, which has authorized `reader`, if that needs no evaluation.
    pub(crate) fn current<R: Runtime>(
        &self,
        reader: &AuthorizedList,
        view: &View,
    ) -> Option<FoundList> {
        let now = R::now();
        match self.in_lists(|lists| lists.look_up(now, reader, position(view), &view.state)) {
            ListLookup::Current(found) => Some(found),
            ListLookup::Missing | ListLookup::Running(_) | ListLookup::Newer => None,
        }
    }

    /// The list in `view`, which has authorized `reader`, or in a newer state. That state is returned too.
    pub(crate) async fn find<R: Runtime, E>(
        &self,
        queue: EvaluationQueue,
        mut reader: AuthorizedList,
        mut view: Arc<View>,
        states: ListStates<'_, E>,
    ) -> Result<(FoundList, Arc<View>), ListError<E>> {
        let called_at = position(&view);
        let authorize = |view: &View| (states.authorize)(view).map_err(ListError::Unauthorized);

        // A list is claimed only with a thread in hand, so that nobody waits for an evaluation that is still queued.
        let mut turn = None;
        let mut inline_rows = 0;
        loop {
            let finished = match self.origin::<R>(&reader, &view, turn.is_some()) {
                ListOrigin::Known(found) => return Ok((found, view)),
                ListOrigin::Missing => {
                    let cost = reader.cost(&view.state);
                    inline_rows = if cost.is_long() { 0 } else { cost.rows };
                    turn = Some(self.threads(queue).turn(cost.is_slow, cost.is_long()).await);
                    continue;
                }
                ListOrigin::Own(claim) => {
                    let turn = turn.take().expect("it may begin only with a turn");
                    let running = turn.run::<R, _>(move || claim.run::<R>(view));
                    let finished = running.await.map_err(ListError::Failed)?;

                    self.pace(inline_rows).await;
                    Some(finished)
                }
                ListOrigin::Other(finished) => {
                    // A view may have to follow with an evaluation of its own, and must not queue for that again.
                    turn.take_if(|_| !reader.is_view());
                    drop(view);

                    // It may be abandoned, or lack a change that the caller has seen.
                    let finished = finished.await.ok();
                    let finished = finished.filter(|it| position(&it.view) >= called_at);
                    if let Some(finished) = &finished {
                        reader = authorize(&finished.view)?;
                    }
                    finished
                }
                ListOrigin::NewerState => None,
            };

            if let Some(finished) = finished
                && let Some(found) = finished.outcome.for_reader(&reader, &finished.view.state)
            {
                return Ok((found.map_err(ListError::Refused)?, finished.view.clone()));
            }

            // The list may be long in the newest state.
            turn.take_if(|turn| turn.is_inline());
            view = (states.newest)();
            reader = authorize(&view)?;
        }
    }

    fn origin<R: Runtime>(
        &self,
        reader: &AuthorizedList,
        view: &View,
        may_begin: bool,
    ) -> ListOrigin {
        let now = R::now();
        let at = position(view);

        let mut table = self.table();
        match table.lists.look_up(now, reader, at, &view.state) {
            ListLookup::Current(found) => ListOrigin::Known(found),
            ListLookup::Missing if !may_begin => ListOrigin::Missing,
            ListLookup::Missing => {
                let evaluation = table.lists.begin(now, reader, at, &view.state);
                ListOrigin::Own(EvaluationClaim {
                    results: self.clone(),
                    id: Some(evaluation.id()),
                    evaluation: Some(evaluation),
                })
            }
            ListLookup::Newer => ListOrigin::NewerState,
            ListLookup::Running(id) => {
                let (waiter, finished) = oneshot::channel();
                table.waiters.entry(id).or_default().push(waiter);
                ListOrigin::Other(finished)
            }
        }
    }

    /// The result of the view `query` in a state that is at least as new as this call.
    pub(crate) async fn view_result<R: Runtime>(
        &self,
        query: &Query,
        newest: &(dyn Fn() -> Arc<View> + Sync),
        access: &(dyn AccessContext + Sync),
    ) -> Result<ViewResult, NotServed> {
        let authorize = &|view: &View| AuthorizedList::of_view(query, &view.state, access);
        let view = newest();
        let reader = authorize(&view)?;

        let finding = self.find::<R, _>(
            EvaluationQueue::Views,
            reader,
            view,
            ListStates { newest, authorize },
        );
        let (found, _) = finding.await.map_err(|_| NotServed)?;
        Ok(found.into_view())
    }
}

fn position(view: &View) -> StatePosition {
    StatePosition {
        replacements: view.replacements,
        index: view.index,
    }
}

/// An evaluation that others may be waiting for. If it never starts, or panics, they take over.
struct EvaluationClaim {
    results: Results,
    /// `None` once it has finished.
    id: Option<u64>,
    /// `None` once it has started.
    evaluation: Option<Box<Evaluation>>,
}

impl EvaluationClaim {
    fn run<R: Runtime>(mut self, view: Arc<View>) -> Arc<FinishedEvaluation> {
        let evaluation = self.evaluation.take().expect("it runs once");
        let id = evaluation.id();
        let evaluated = evaluation.run(&view.state);

        let now = R::now();
        let (outcome, waiters) = self.results.change_table(|table| {
            let outcome = table.lists.finish(now, evaluated);
            (outcome, table.waiters.remove(&id))
        });
        self.id = None;

        // A panic under the lock would be followed by another in a destructor, which aborts a simulation.
        audit("lists", || {
            let bytes = self.results.in_lists(|lists| lists.uncharged_bytes());
            assert_eq!(bytes, 0, "the ledger counts all bytes of lists");
        });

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
            && let Ok(mut table) = self.results.0.lists.lock()
        {
            table.lists.abandon(id, self.evaluation.take());
            table.waiters.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests;
