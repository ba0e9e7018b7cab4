//! Drives a publisher as a server does, but finishes every step before the next.

use crate::Query;
use crate::access::AccessContext;
use crate::subscriptions::{
    AnswerCache, AuthorizedView, BatchBuilder, Evaluation, NotServed, PublishedChange, Publisher,
    StatePosition, ViewLookup, ViewResult,
};
use muster_model::Index;
use muster_state::State;

pub(super) fn at(index: Index) -> StatePosition {
    StatePosition {
        replacements: 0,
        index,
    }
}

impl AnswerCache {
    pub(super) fn complete(
        &mut self,
        mut evaluation: Box<Evaluation>,
        view: &AuthorizedView,
        state: &State,
    ) -> Result<ViewResult, NotServed> {
        self.lend_shared_work(&mut evaluation, state);
        let outcome = self.finish(&mut evaluation.run(state));
        outcome.for_view(view, state).unwrap()
    }

    pub(super) fn result(
        &mut self,
        query: &Query,
        at: StatePosition,
        state: &State,
        access: &dyn AccessContext,
    ) -> Result<ViewResult, NotServed> {
        let view = AuthorizedView::of(query, state, access)?;
        match self.begin(&view, at, state) {
            ViewLookup::Current(result) => Ok(result),
            ViewLookup::Evaluate(evaluation) => self.complete(evaluation, &view, state),
            other => panic!("{other:?}"),
        }
    }
}

impl Publisher {
    pub(super) fn look(
        &mut self,
        answers: &mut AnswerCache,
        index: Index,
        state: &State,
        access: &dyn AccessContext,
    ) -> PublishedChange {
        for number in self.take_due() {
            let Some(view) = self.view(number) else {
                continue;
            };
            let authorized = AuthorizedView::of(view.query(), state, access).ok();
            if authorized.is_none_or(|it| self.needs_result(&view, &it)) {
                self.offer(
                    &view,
                    answers.result(view.query(), at(index), state, access),
                );
            }
        }
        self.next_batch(index)
    }

    pub(super) fn next_batch(&mut self, index: Index) -> PublishedChange {
        let mut batch = BatchBuilder::new(index);
        while let Some(delta) = self.fill(&mut batch) {
            self.add_encoded(&mut batch, delta.encode());
        }
        batch.finish()
    }
}
