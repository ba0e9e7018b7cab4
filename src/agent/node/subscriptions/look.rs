//! Finds the updates that a subscription lacks. Short lists are evaluated by its poll, and long ones by a task of its
//! own, so that they hold up neither this server nor the agent's other views.

use super::Subscriptions;
use super::served::{ChangeTracking, Subscription};
use crate::cluster::access::ReplicatedTokens;
use futures_util::FutureExt;
use muster_model::Index;
use muster_model::simulation::reached;
use muster_query::results::{AuthorizedList, NotServed};
use muster_query::subscriptions::{
    BatchBuilder, ConfirmationRequest, HEARTBEAT, NumberedView, PublishedChange, ViewConfirmation,
};
use muster_query::{Query, ReadOptions, long_from};
use muster_raft::{Raft, View};
use muster_runtime::panics::contain;
use muster_runtime::{Runtime, timeout, yield_now};
use std::sync::Arc;
use std::time::Duration;

/// How long a confirmation waits for its list. Then the read gets its rows, from threads that views do not occupy.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Authorizing a view and looking it up takes about as long as evaluating this many rows.
const ROWS_PER_LOOKUP: usize = 4;

/// Lets other tasks run after about a millisecond of work.
#[derive(Default)]
struct WorkSlice {
    rows: usize,
}

impl WorkSlice {
    async fn spend(&mut self, rows: usize) {
        self.rows += rows;
        if self.rows >= long_from() {
            self.rows = 0;
            yield_now().await;
        }
    }
}

impl<R: Runtime> Subscriptions<R> {
    /// Gives each due view a result, or queues it for one. Returns the index of the state that it has looked at.
    pub(super) async fn look(&self, raft: &Raft<R>, subscription: &Arc<Subscription>) -> Index {
        let mut tracking = subscription
            .take_tracking()
            .unwrap_or_else(|| ChangeTracking {
                feed: raft.feed(subscription.touched.clone()),
                access_news: self.router.access().news(),
                all_due: R::now(),
            });

        let has_new_settings = tracking.access_news.changed().now_or_never().is_some();
        if has_new_settings || R::now().since(tracking.all_due) >= HEARTBEAT {
            tracking.all_due = R::now();
            subscription.publisher().touch_all();
        }

        let (view, touched) = tracking.feed.take();
        subscription.publisher().touch(touched);
        let due = subscription.publisher().take_due();

        let mut slice = WorkSlice::default();
        for number in due {
            let rows = self.look_at(raft, subscription, number, &view).await;

            let topics = subscription.publisher().topics(number, &view.state);
            tracking.feed.follow(number, topics, view.index);
            slice.spend(ROWS_PER_LOOKUP + rows).await;
        }

        subscription.publisher().refuse_overdue(R::now());
        subscription.keep_tracking(tracking);
        view.index
    }

    /// Returns the rows that it may have evaluated.
    async fn look_at(
        &self,
        raft: &Raft<R>,
        subscription: &Arc<Subscription>,
        number: u64,
        view: &View,
    ) -> usize {
        let Some(due) = subscription.publisher().view(number) else {
            return 0;
        };
        let access = ReplicatedTokens(self.router.access());
        let Ok(authorized) = AuthorizedList::of_view(due.query(), &view.state, &access) else {
            subscription.publisher().offer(&due, Err(NotServed));
            return 0;
        };

        if !subscription.publisher().needs_result(&due, &authorized) {
            return 0;
        }
        let results = self.router.results();
        if let Some(found) = results.current::<R>(&authorized, view) {
            subscription.publisher().offer(&due, Ok(found.into_view()));
            return 0;
        }

        let cost = authorized.cost(&view.state);
        if reached("deferred-view", cost.is_long()) {
            if subscription
                .publisher()
                .defer(&due, &authorized, cost, R::now())
            {
                self.start_worker(raft.clone(), subscription.clone(), cost.is_slow);
            }
            return 0;
        }

        let newest = || raft.view();
        let result = results
            .view_result::<R>(due.query(), &newest, &access)
            .await;
        subscription.publisher().offer(&due, result);
        cost.rows
    }

    /// Evaluates the deferred views of one queue, one at a time, until none is left.
    fn start_worker(&self, raft: Raft<R>, subscription: Arc<Subscription>, is_slow: bool) {
        let router = self.router.clone();

        drop(R::spawn(async move {
            let next =
                || -> Option<NumberedView> { subscription.publisher().next_deferred(is_slow) };
            let newest = || raft.view();
            let access = ReplicatedTokens(router.access());

            let mut slice = WorkSlice::default();
            while let Some(view) = next() {
                let evaluating = contain(router.results().view_result::<R>(
                    view.query(),
                    &newest,
                    &access,
                ));
                let result = evaluating.await.unwrap_or(Err(NotServed));

                subscription.update(|publisher| publisher.offer(&view, result));
                slice.spend(ROWS_PER_LOOKUP).await;
            }
        }));
    }

    /// The updates that are ready, as far as they fit into a batch. This server has applied `index`.
    pub(super) async fn next_batch(
        &self,
        subscription: &Subscription,
        index: Index,
    ) -> PublishedChange {
        let mut batch = BatchBuilder::new(index);
        let mut slice = WorkSlice::default();
        loop {
            let Some(delta) = subscription.publisher().fill(&mut batch) else {
                return batch.finish();
            };

            let (encoded, rows) = self.router.results().encode_delta::<R>(delta).await;
            subscription.publisher().add_encoded(&mut batch, encoded);
            slice.spend(rows).await;
        }
    }

    /// What an agent needs for its view of `query` to be as new as this server's state.
    pub(super) async fn confirm(
        &self,
        query: &Query,
        options: &ReadOptions,
        request: ConfirmationRequest,
    ) -> Option<ViewConfirmation> {
        let raft = self.router.raft()?;
        let subscription = self.served.find(request.view.subscription)?;
        let view = subscription.publisher().view(request.view.number)?;
        if *view.query() != query.confirmed_view(&options.requester)? {
            return None;
        }

        let newest = || raft.view();
        let access = ReplicatedTokens(self.router.access());
        let evaluating = self
            .router
            .results()
            .view_result::<R>(view.query(), &newest, &access);
        let result = timeout::<R, _>(CONFIRMATION_TIMEOUT, evaluating)
            .await
            .ok()?;
        subscription.update(|publisher| publisher.confirm(request, &view, result))
    }
}
