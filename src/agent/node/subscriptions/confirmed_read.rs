//! A client agent's reads and blocking queries from a view that its server confirms.
//!
//! The confirmation is an ordinary read, so it has the same consistency, limits and errors. Whenever the view cannot
//! serve, the read continues at the servers.

use super::Subscriptions;
use super::rounds::SharedRounds;
use super::subscription_cache::{ConfirmedView, CopyTime};
use crate::cluster::requests::{CallOrigin, ReadersView};
use crate::support::meters::AgentCount;
use crate::wire::{Answered, Refusal};
use muster_model::Instant;
use muster_model::simulation::{is_planted, reached};
use muster_query::subscriptions::{
    ConfirmationRequest, ViewConfirmation, ViewCopy, ViewDemand, ViewId,
};
use muster_query::{BlockingDecision, Query, ReadMode, ReadOptions, Rows, Wait, judge};
use muster_runtime::{Runtime, timeout, watch};
use std::sync::Arc;
use std::time::Duration;

/// How long a blocking query waits for a view that is being filled, or for its final index. Meanwhile it may miss a
/// change.
const MAX_DELAY: Duration = Duration::from_millis(100);
/// How long a read waits for the update that its confirmation has promised. It left the server at the same time.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads with the same key may share a response. The view stands for their token, and for a prepared query.
type ConfirmationKey = (ConfirmationRequest, ReadMode, Option<Query>);

pub(super) type ConfirmationRounds = SharedRounds<ConfirmationKey, Result<Answered, Refusal>>;

/// One read of a confirmed view.
pub(super) struct ConfirmedRead<'a, R: Runtime> {
    subscriptions: &'a Subscriptions<R>,
    query: &'a Query,
    options: &'a ReadOptions,
    view: watch::Receiver<ConfirmedView>,
    /// The origin of its next RPC. Only the first is charged to `limits.rpc_rate`.
    pub(super) origin: CallOrigin,
}

/// A version of the view that may answer, and the response that says so.
struct ConfirmedCopy {
    copy: Arc<ViewCopy>,
    confirmation: ViewConfirmation,
    /// Without rows.
    answered: Answered,
}

/// The outcome of asking for a confirmation.
enum ConfirmationOutcome {
    Confirmed(ConfirmedCopy),
    /// The server has sent the rows instead.
    Rows(Answered),
    /// The read must go to the servers.
    Unconfirmed,
}

/// Why a blocking query has stopped waiting on its view.
enum ViewWaitEnd {
    Answer(Answered),
    /// The view must be confirmed again, if it returns.
    Interrupted,
}

impl<R: Runtime> Subscriptions<R> {
    /// A read of the view that serves `query`, if this client agent has one or should have one.
    pub(super) fn confirmed_read<'a>(
        &'a self,
        query: &'a Query,
        options: &'a ReadOptions,
    ) -> Option<ConfirmedRead<'a, R>> {
        let is_blocking = options.min_index > 0;
        let tuning = &self.router.config().cache;

        // `cache.entry_fetch_rate` would hold back the updates that a read waits for.
        let is_enabled =
            self.router.raft().is_none() && tuning.streaming && tuning.fetch_interval.is_zero();
        if !is_enabled || !ViewDemand::may_use_view(query, is_blocking) {
            return None;
        }

        let view = query.confirmed_view(&options.requester)?;
        let view = self
            .cache
            .want_confirmed(R::boot_time(), view, is_blocking)?;
        Some(ConfirmedRead {
            subscriptions: self,
            query,
            options,
            view,
            origin: CallOrigin::Client,
        })
    }
}

impl<R: Runtime> ConfirmedRead<'_, R> {
    /// `None` if the read must continue at the servers.
    pub(super) async fn answer(&mut self) -> Result<Option<Answered>, Refusal> {
        if self.options.min_index > 0 {
            return self.watch().await;
        }

        let Some(id) = self.held().map(|copy| copy.id) else {
            return Ok(None);
        };
        Ok(match Box::pin(self.confirm(id, self.options.mode)).await? {
            ConfirmationOutcome::Confirmed(confirmed) => Some(self.answer_from(&confirmed).await),
            ConfirmationOutcome::Rows(answered) => Some(answered),
            ConfirmationOutcome::Unconfirmed => None,
        })
    }

    /// A view that was confirmed when the wait began needs no other confirmation after a change: whatever its server
    /// sends later was committed later.
    async fn watch(&mut self) -> Result<Option<Answered>, Refusal> {
        let min_index = self.options.min_index;
        let until = R::now() + self.subscriptions.router.reads().wait_of(self.options);

        loop {
            let Some(id) = Box::pin(self.held_soon()).await else {
                return Ok(None);
            };
            let confirmed = match Box::pin(self.confirm(id, self.options.mode)).await? {
                ConfirmationOutcome::Confirmed(confirmed) => confirmed,
                ConfirmationOutcome::Rows(answered)
                    if judge(min_index, &answered.answer) == BlockingDecision::Send =>
                {
                    return Ok(Some(answered));
                }
                ConfirmationOutcome::Rows(_) | ConfirmationOutcome::Unconfirmed => return Ok(None),
            };
            // Only the servers can tell an index of another cluster from one that this server has yet to apply.
            if min_index > confirmed.confirmation.marks.index.max(1) {
                return Ok(None);
            }

            if let ViewWaitEnd::Answer(answered) = self.wait_for_change(confirmed, until).await? {
                return Ok(Some(answered));
            }
        }
    }

    async fn wait_for_change(
        &mut self,
        mut confirmed: ConfirmedCopy,
        until: Instant,
    ) -> Result<ViewWaitEnd, Refusal> {
        let router = &self.subscriptions.router;
        let restored_before = confirmed.copy.stamp.restored_at;
        let mut wait = Wait::of_query(self.query, self.options.min_index);
        let mut _held_selection = None;

        loop {
            {
                let wide = confirmed.copy.answer_to(self.query, confirmed.confirmation);
                let answer;
                (answer, _held_selection) =
                    Box::pin(router.answers().narrow(self.query, &wide)).await;

                // After a restore, indexes say nothing about whether rows changed.
                let is_restored = confirmed.copy.stamp.restored_at != restored_before;
                if is_restored || wait.look(answer.marks.index, &answer) == BlockingDecision::Send {
                    return Ok(ViewWaitEnd::Answer(Answered {
                        answer,
                        ..confirmed.answered
                    }));
                }
            }

            let known = &confirmed.copy;
            let changed = self.view.wait_for(
                |view| !matches!(view, ConfirmedView::Held(it) if Arc::ptr_eq(it, known)),
            );
            let changed = tokio::select! {
                biased;
                () = R::sleep_until(until) => None,
                changed = changed => Some(changed),
                () = router.stopping() => None,
            };

            match changed {
                Some(Ok(ConfirmedView::Held(copy))) if copy.id == confirmed.copy.id => {
                    confirmed.copy = copy
                }
                Some(_) => return Ok(ViewWaitEnd::Interrupted),
                None => {
                    return Box::pin(self.answer_at_timeout(confirmed))
                        .await
                        .map(ViewWaitEnd::Answer);
                }
            }
            self.renew_staleness(&mut confirmed.answered);
        }
    }

    /// An index may have risen without an update. With the old one, the client's next query would return at once.
    async fn answer_at_timeout(
        &mut self,
        mut confirmed: ConfirmedCopy,
    ) -> Result<Answered, Refusal> {
        let any_age = ReadMode::Stale { max_age: None };
        let confirming = self.confirm(confirmed.copy.id, any_age);

        match timeout::<R, _>(MAX_DELAY, confirming).await {
            Ok(Ok(ConfirmationOutcome::Confirmed(newer))) => {
                confirmed = ConfirmedCopy {
                    answered: confirmed.answered,
                    ..newer
                };
            }
            // The token has expired.
            Ok(Err(refusal)) if refusal.is_denial() => return Err(refusal),
            Ok(_) | Err(_) => {}
        }

        self.renew_staleness(&mut confirmed.answered);
        Ok(self.answer_from(&confirmed).await)
    }

    /// A stale response reports the age at its own time, not at that of the request.
    fn renew_staleness(&self, answered: &mut Answered) {
        if let ReadMode::Stale { .. } = answered.mode {
            let freshness = self.subscriptions.cache.freshness(CopyTime::read::<R>());
            answered.known_leader = freshness.knows_leader();
            answered.last_contact = freshness.last_contact();
        }
    }

    async fn answer_from(&self, confirmed: &ConfirmedCopy) -> Answered {
        let wide = confirmed.copy.answer_to(self.query, confirmed.confirmation);
        let (answer, _) = Box::pin(
            self.subscriptions
                .router
                .answers()
                .narrow(self.query, &wide),
        )
        .await;
        Answered {
            answer,
            ..confirmed.answered.clone()
        }
    }

    fn held(&self) -> Option<Arc<ViewCopy>> {
        match &*self.view.borrow() {
            ConfirmedView::Held(copy) => Some(copy.clone()),
            ConfirmedView::Suspended | ConfirmedView::Gone => None,
        }
    }

    async fn held_soon(&mut self) -> Option<ViewId> {
        if self.held().is_none() && self.subscriptions.cache.is_filling() {
            let filled = self
                .view
                .wait_for(|view| !matches!(view, ConfirmedView::Suspended));
            _ = timeout::<R, _>(MAX_DELAY, filled).await;
        }
        self.held().map(|copy| copy.id)
    }

    /// Has the server confirm the view, and waits until it has caught up.
    async fn confirm(
        &mut self,
        id: ViewId,
        mode: ReadMode,
    ) -> Result<ConfirmationOutcome, Refusal> {
        let origin = std::mem::replace(&mut self.origin, CallOrigin::Agent);
        let mut answered = match self.ask(id, mode, origin).await {
            Some(answered) => answered?,
            None => return Ok(ConfirmationOutcome::Unconfirmed),
        };

        let Some(updates) = answered.confirmed_updates.take() else {
            return Ok(ConfirmationOutcome::Rows(answered));
        };
        let mut confirmation = ViewConfirmation {
            updates,
            marks: answered.answer.marks,
        };
        if is_planted("unconfirmed-view")
            && let Some(copy) = self.held()
        {
            confirmation = ViewConfirmation {
                updates: copy.updates,
                marks: copy.stamp.marks,
            };
        }

        let settled = self.view.wait_for(|view| match view {
            ConfirmedView::Held(copy) => copy.id != id || copy.has_reached(confirmation),
            ConfirmedView::Suspended | ConfirmedView::Gone => true,
        });
        match timeout::<R, _>(UPDATE_TIMEOUT, settled).await {
            Ok(Ok(ConfirmedView::Held(copy))) if copy.id == id => {
                reached("confirmed-read", true);
                self.subscriptions
                    .router
                    .meters()
                    .count(AgentCount::ConfirmedRead);
                Ok(ConfirmationOutcome::Confirmed(ConfirmedCopy {
                    copy,
                    confirmation,
                    answered,
                }))
            }
            Ok(_) | Err(_) => Ok(ConfirmationOutcome::Unconfirmed),
        }
    }

    /// The response to a request that this read has made or shared. `None` if it cannot be shared after all.
    async fn ask(
        &self,
        view: ViewId,
        mode: ReadMode,
        origin: CallOrigin,
    ) -> Option<Result<Answered, Refusal>> {
        let request = ConfirmationRequest {
            view,
            is_watched: self.options.min_index > 0,
        };
        let asking = async {
            let at_once = ReadOptions {
                mode,
                min_index: 0,
                wait: None,
                cached: None,
                ..self.options.clone()
            };
            let router = &self.subscriptions.router;
            Box::pin(router.read_or_confirm(
                self.query,
                &at_once,
                origin,
                &ReadersView::Own(request),
            ))
            .await
        };

        // Each execution of a prepared query has its own seed and client, which a confirmation does not depend on.
        let is_prepared = matches!(self.query, Query::ExecutePrepared { .. });
        let key = (request, mode, (!is_prepared).then(|| self.query.clone()));
        let (response, is_own) = self
            .subscriptions
            .confirmations
            .join::<R>(&key, asking)
            .await;

        // Its rows do. And the server hands out the rest of a long list only once.
        let is_personal = response.as_ref().is_ok_and(|it| {
            it.confirmed_updates.is_none()
                && (is_prepared || matches!(*it.answer.rows, Rows::Partial(_)))
        });
        (is_own || !is_personal).then_some(response)
    }
}
