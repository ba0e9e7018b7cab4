//! The server side of subscriptions: sends updates to the caches of client agents.

use super::Subscriptions;
use super::served::WaitingPoll;
use crate::cluster::requests::{CallOrigin, ReadersView};
use crate::wire::{AgentResponse, Answered, Refusal, Relay};
use futures_util::FutureExt;
use muster_model::{Index, Instant};
use muster_query::subscriptions::{
    ConfirmationRequest, HEARTBEAT, HistoryMatch, MIN_BATCH_INTERVAL, PublishedChange,
    SUBSCRIPTION_LIFE, SubscriptionReply, SubscriptionRequest, UpdateBatch, ViewState, ViewUpdate,
};
use muster_query::{Query, ReadOptions};
use muster_raft::{Consistency, Raft};
use muster_runtime::{Runtime, sleep, timeout};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often a poll looks whether the election that its agent has heard of is over.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a server may take to apply an index that the agent has seen. It lags either by milliseconds or for a
/// lasting reason.
pub(super) const CATCH_UP: Duration = Duration::from_secs(2);

enum WakeReason {
    /// Something may have changed.
    ByChange,
    /// The heartbeat is due, or the deadline of a view.
    ByTime,
    /// This server is shutting down, so the agent must switch.
    Stopping,
}

impl<R: Runtime> Subscriptions<R> {
    /// Answers a client agent's read. If this server can, it confirms that agent's view instead of sending the rows.
    pub async fn read_or_confirm(
        &self,
        query: &Query,
        options: &ReadOptions,
        request: ConfirmationRequest,
    ) -> Result<Answered, Refusal> {
        let confirm = || self.confirm(query, options, request).boxed();

        let origin = CallOrigin::Peer(Relay::Client);
        self.router
            .read_or_confirm(query, options, origin, &ReadersView::OfPeer(&confirm))
            .await
    }

    /// Answers a subscriber's poll with the next batch of updates, or with a heartbeat.
    pub async fn publish(&self, ask: SubscriptionRequest) -> SubscriptionReply {
        let Some(raft) = self.router.raft() else {
            return SubscriptionReply::Full;
        };
        let Some(history) = catch_up(raft, ask.seen).await else {
            return SubscriptionReply::Behind;
        };
        let served = &self.served;
        let (id, subscription) = match ask.subscription {
            Some(id) => (id, served.find(id)),
            None => {
                let id = R::random();
                match served.begin(id, R::now()) {
                    Ok(subscription) => (id, Some(subscription)),
                    Err(_) => return SubscriptionReply::Full,
                }
            }
        };
        let Some(poll) =
            subscription.and_then(|subscription| WaitingPoll::take(served, id, subscription))
        else {
            return SubscriptionReply::Unknown;
        };
        if !self.router.config().cache.publish {
            poll.subscription.serve_only_tokens();
        }
        poll.subscription.change(ask.changes);

        if let Some(batch) = poll.subscription.take_announced() {
            if history == HistoryMatch::Anew {
                return SubscriptionReply::Unknown;
            }
            poll.answer(R::now());
            return SubscriptionReply::Batch(batch);
        }

        // A new subscriber, or one whose cluster was rebuilt, cannot use its cache until it learns how current it is.
        // All others wait for a change.
        let timing = if ask.subscription.is_none() || history == HistoryMatch::Anew {
            BatchTiming::Now
        } else {
            BatchTiming::WhenThereIsNews
        };
        let Some((found, unconfirmed)) = self.await_news(raft, &poll, timing).await else {
            return SubscriptionReply::Full;
        };
        let Some(last_contact) = raft.last_contact() else {
            return SubscriptionReply::Behind;
        };
        // This is how a client agent learns that its tokens are unconfirmed.
        let last_contact = last_contact.max(unconfirmed.unwrap_or_default());
        let known_leader = self.knows_leader(raft);
        poll.subscription
            .told_leaderless
            .store(!known_leader, Ordering::Relaxed);
        let mut batch = UpdateBatch {
            subscription: id,
            index: found.index,
            history,
            known_leader,
            last_contact,
            news: found.news,
        };

        // Nobody waits on a view of a new subscription.
        if timing == BatchTiming::WhenThereIsNews {
            batch = poll.subscription.announce(batch, &R::ledger());
        }
        poll.answer(R::now());
        SubscriptionReply::Batch(batch)
    }

    fn knows_leader(&self, raft: &Raft<R>) -> bool {
        self.router.keeps_up(raft) && !*raft.watch_cut_off().borrow()
    }

    /// Changes the views of a subscription whose poll is waiting here.
    pub async fn change_subscription(&self, ask: SubscriptionRequest) -> AgentResponse {
        let Some(raft) = self.router.raft() else {
            return AgentResponse::Subscription(SubscriptionReply::Unknown);
        };
        match catch_up(raft, ask.seen).await {
            Some(HistoryMatch::Same) => {}
            // The waiting poll cannot handle a reset, so the agent resubscribes.
            Some(HistoryMatch::Anew) => {
                return AgentResponse::Subscription(SubscriptionReply::Unknown);
            }
            None => return AgentResponse::Subscription(SubscriptionReply::Behind),
        }
        match ask.subscription.and_then(|id| self.served.find(id)) {
            Some(subscription) => {
                subscription.change(ask.changes);
                AgentResponse::Operated
            }
            None => AgentResponse::Subscription(SubscriptionReply::Unknown),
        }
    }

    /// Drops abandoned subscriptions, until the server stops.
    pub async fn drop_idle_subscriptions(&self) {
        loop {
            self.served.any().await;
            sleep::<R>(SUBSCRIPTION_LIFE / 2).await;
            self.expire_subscriptions(R::now());
        }
    }

    /// Drops the subscriptions that count as abandoned at `now`.
    pub fn expire_subscriptions(&self, now: Instant) {
        self.served.expire(now);
    }

    /// The next updates, and for how long the leader has not confirmed them if that is too long. `None` if this server
    /// stops.
    async fn await_news(
        &self,
        raft: &Raft<R>,
        poll: &WaitingPoll<'_>,
        mut timing: BatchTiming,
    ) -> Option<(PublishedChange, Option<Duration>)> {
        if poll.subscription.owes_batch() {
            timing = BatchTiming::Now;
        }

        let until = R::now() + HEARTBEAT;
        let mut access_news = self.router.access().news();
        let mut cut_off = raft.watch_cut_off();
        let mut lagging = raft.watch_lagging();
        loop {
            // The agent takes silence to mean that its server has a leader, or still has none.
            if poll.subscription.note_cut_off(*cut_off.borrow_and_update()) {
                timing = BatchTiming::Now;
            }

            // A batch that left during an election said so, although this server was never cut off.
            let told_leaderless = poll.subscription.told_leaderless.load(Ordering::Relaxed);
            if told_leaderless && self.knows_leader(raft) {
                timing = BatchTiming::Now;
            }
            let awaits_leader = told_leaderless && !*cut_off.borrow();

            // Read before the view, so that the view is at least as new.
            let unconfirmed = self.router.cluster_acl().unconfirmed_for();
            let index = Box::pin(self.look(raft, &poll.subscription)).await;

            let is_lagging = *lagging.borrow_and_update() || raft.is_quarantined();
            let mut heartbeat = None;
            if !poll.subscription.publisher().has_unfilled_views() {
                let mut found = Box::pin(self.next_batch(&poll.subscription, index)).await;

                let (tells_lag, is_lag_news) = poll.subscription.note_lagging(is_lagging);
                let has_news = is_lag_news || !found.news.is_empty();
                if tells_lag {
                    found.news.push(ViewUpdate {
                        number: 0,
                        verdict: ViewState::Lagging,
                    });
                }

                if poll.subscription.note_unconfirmed(unconfirmed.is_some())
                    || has_news
                    || timing == BatchTiming::Now
                {
                    return Some((found, unconfirmed));
                }
                heartbeat = Some(found);
            }

            // A batch that is held back waits for a view, which has a deadline of its own.
            let heartbeat_due = match heartbeat {
                Some(_) => until,
                None => R::now() + HEARTBEAT,
            };
            let view_due = poll.subscription.publisher().next_deadline();
            let wake_at = view_due.map_or(heartbeat_due, |due| due.min(heartbeat_due));

            let reason = tokio::select! {
                biased;
                _ = access_news.changed() => WakeReason::ByChange,
                Ok(()) = cut_off.changed() => WakeReason::ByChange,
                Ok(()) = lagging.changed() => WakeReason::ByChange,
                reason = self.await_change(poll, wake_at) => reason,
                () = async { sleep::<R>(LEADER_CHECK_INTERVAL).await }, if awaits_leader => WakeReason::ByChange,
            };
            match (reason, heartbeat.filter(|_| wake_at == until)) {
                (WakeReason::ByChange, _) | (WakeReason::ByTime, None) => {}
                (WakeReason::ByTime, Some(_)) if self.router.access().is_enabled() => {
                    timing = BatchTiming::Now;
                }
                (WakeReason::ByTime, Some(found)) => return Some((found, None)),
                (WakeReason::Stopping, _) => return None,
            }
        }
    }

    /// Waits for a change, then briefly for more to batch with it.
    async fn await_change(&self, poll: &WaitingPoll<'_>, until: Instant) -> WakeReason {
        tokio::select! {
            biased;
            () = R::sleep_until(until) => return WakeReason::ByTime,
            () = poll.subscription.touched.any() => {}
            () = poll.subscription.changed() => return WakeReason::ByChange,
            () = self.router.stopping() => return WakeReason::Stopping,
        }

        // Example: a deployment changes 50 checks within 8 ms. This delay makes them one batch instead of 50.
        let backoff =
            MIN_BATCH_INTERVAL.saturating_sub(R::now().since(poll.subscription.answered()));
        if !backoff.is_zero() && poll.subscription.may_delay() {
            _ = timeout::<R, _>(backoff, poll.subscription.changed()).await;
        }
        WakeReason::ByChange
    }
}

/// Whether an empty batch is sent at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchTiming {
    Now,
    WhenThereIsNews,
}

/// Waits until this server has applied `seen`. `None` if it has not, and cannot tell whether any server has.
async fn catch_up<R: Runtime>(raft: &Raft<R>, seen: Index) -> Option<HistoryMatch> {
    if raft.view().index >= seen {
        return Some(HistoryMatch::Same);
    }
    if !raft.leadership().is_us() {
        return matches!(
            timeout::<R, _>(CATCH_UP, raft.reached(seen)).await,
            Ok(Ok(()))
        )
        .then_some(HistoryMatch::Same);
    }
    // A confirmed leader has every index that was ever served. An index it lacks is from before the cluster was
    // rebuilt.
    match timeout::<R, _>(CATCH_UP, raft.read_view(Consistency::Default)).await {
        Ok(Ok(view)) if view.index < seen => Some(HistoryMatch::Anew),
        Ok(Ok(_)) => Some(HistoryMatch::Same),
        Ok(Err(_)) | Err(_) => None,
    }
}
