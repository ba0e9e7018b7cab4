//! Drives a publisher as a server does, but finishes every step before the next.

use crate::Query;
use crate::access::AccessContext;
use crate::results::{
    AuthorizedList, Evaluation, ListLookup, Lists, NotServed, StatePosition, ViewResult,
};
use crate::subscriptions::{BatchBuilder, PublishedChange, Publisher};
use muster_model::{Index, Instant};
use muster_state::State;

pub(crate) fn at(index: Index) -> StatePosition {
    StatePosition {
        replacements: 0,
        index,
    }
}

impl Lists {
    pub(super) fn complete(
        &mut self,
        evaluation: Box<Evaluation>,
        view: &AuthorizedList,
        state: &State,
    ) -> Result<ViewResult, NotServed> {
        let outcome = self.finish(Instant::ZERO, evaluation.run(state));
        let found = outcome.for_reader(view, state).unwrap();
        found.map(|it| it.into_view()).map_err(|_| NotServed)
    }

    pub(crate) fn result(
        &mut self,
        query: &Query,
        at: StatePosition,
        state: &State,
        access: &dyn AccessContext,
    ) -> Result<ViewResult, NotServed> {
        let view = AuthorizedList::of_view(query, state, access)?;
        match self.look_up(Instant::ZERO, &view, at, state) {
            ListLookup::Current(found) => Ok(found.into_view()),
            ListLookup::Missing => {
                let evaluation = self.begin(Instant::ZERO, &view, at, state);
                self.complete(evaluation, &view, state)
            }
            other => panic!("{other:?}"),
        }
    }
}

impl Publisher {
    pub(super) fn look(
        &mut self,
        answers: &mut Lists,
        index: Index,
        state: &State,
        access: &dyn AccessContext,
    ) -> PublishedChange {
        for number in self.take_due() {
            let Some(view) = self.view(number) else {
                continue;
            };
            let authorized = AuthorizedList::of_view(view.query(), state, access).ok();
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
