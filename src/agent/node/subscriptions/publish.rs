//! A server keeps the views of client agents current.

use super::Subscriptions;
use super::served::{ServedSubscriptions, WaitingPoll};
use crate::agent::wire::AgentResponse;
use crate::logic::subscriptions::{
    HEARTBEAT, HistoryMatch, MIN_BATCH_INTERVAL, PublishedChange, SUBSCRIPTION_LIFE, SubscriptionReply, SubscriptionRequest, UpdateBatch,
};
use crate::model::{Index, Instant};
use crate::raft::{Consistency, Raft};
use crate::runtime::{Runtime, sleep, timeout};
use std::time::Duration;

/// How long a server may take to apply what an agent has seen. It lags by milliseconds, or for a reason that does not
/// pass soon.
pub(super) const CATCH_UP: Duration = Duration::from_secs(2);

/// What ended a wait for news.
enum WakeReason {
    /// Something may have changed.
    ByChange,
    /// Nothing did, for as long as an agent is left without a word.
    ByTime,
    /// This server stops: the agent asks another.
    Stopping,
}

impl<R: Runtime> Subscriptions<R> {
    /// Answers a subscriber's question when there is news for it, or a word that there is none.
    pub(crate) async fn publish(&self, ask: SubscriptionRequest) -> SubscriptionReply {
        let Some(raft) = self.router.raft().filter(|_| self.router.config().cache.publish) else { return SubscriptionReply::Full };
        let Some(history) = catch_up(raft, ask.seen).await else { return SubscriptionReply::Behind };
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
        let Some(poll) = subscription.and_then(|subscription| WaitingPoll::take(served, id, subscription)) else {
            return SubscriptionReply::Unknown;
        };
        poll.subscription.change(ask.changes);
        // A new subscriber, and one whose cluster began anew, cannot use its copies before it has heard how current
        // they are. All others wait for news.
        let timing =
            if ask.subscription.is_none() || history == HistoryMatch::Anew { BatchTiming::Now } else { BatchTiming::WhenThereIsNews };
        let Some((found, unconfirmed)) = self.await_news(raft, served, &poll, timing).await else { return SubscriptionReply::Full };
        let Some(last_contact) = raft.last_contact() else { return SubscriptionReply::Behind };
        // This is how a client agent learns that its tokens are no longer vouched for.
        let last_contact = last_contact.max(unconfirmed.unwrap_or_default());
        poll.answer(R::now());
        let known_leader = self.router.keeps_up(raft);
        SubscriptionReply::Batch(UpdateBatch {
            subscription: id,
            index: found.index,
            history,
            known_leader,
            last_contact,
            news: found.news,
        })
    }

    /// Takes a change of a subscription whose question waits here.
    pub(crate) async fn change_subscription(&self, ask: SubscriptionRequest) -> AgentResponse {
        let Some(raft) = self.router.raft() else { return AgentResponse::Subscription(SubscriptionReply::Unknown) };
        match catch_up(raft, ask.seen).await {
            Some(HistoryMatch::Same) => {}
            // The question that waits does not know; the agent begins anew.
            Some(HistoryMatch::Anew) => return AgentResponse::Subscription(SubscriptionReply::Unknown),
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

    /// Forgets subscriptions that nobody comes for any more, as long as this server runs.
    pub(crate) async fn drop_idle_subscriptions(&self) {
        loop {
            self.served.any().await;
            sleep::<R>(SUBSCRIPTION_LIFE / 2).await;
            self.served.expire(R::now());
        }
    }

    /// The news, and for how long the leader has not confirmed them if that is too long. `None` if this server stops.
    async fn await_news(
        &self,
        raft: &Raft<R>,
        served: &ServedSubscriptions,
        poll: &WaitingPoll<'_>,
        mut timing: BatchTiming,
    ) -> Option<(PublishedChange, Option<Duration>)> {
        let until = R::now() + HEARTBEAT;
        let mut access_news = self.router.access().news();
        loop {
            // Before the view is taken, which is then at least as new.
            let unconfirmed = self.router.authorizer().unconfirmed_for();
            let found = served.look(&poll.subscription, raft, self.router.access());
            if poll.subscription.note_unconfirmed(unconfirmed.is_some()) || !found.news.is_empty() || timing == BatchTiming::Now {
                return Some((found, unconfirmed));
            }
            let reason = tokio::select! {
                biased;
                _ = access_news.changed() => WakeReason::ByChange,
                reason = self.await_change(poll, until) => reason,
            };
            match reason {
                WakeReason::ByChange => {}
                WakeReason::ByTime if self.router.access().is_enabled() => timing = BatchTiming::Now,
                WakeReason::ByTime => return Some((found, None)),
                WakeReason::Stopping => return None,
            }
        }
    }

    /// Waits for a change, and then for others that come with it.
    async fn await_change(&self, poll: &WaitingPoll<'_>, until: Instant) -> WakeReason {
        tokio::select! {
                    biased;
                    () = R::sleep_until(until) => return WakeReason::ByTime,
        () = poll.subscription.touched.any() => {}
                    () = poll.subscription.changed() => return WakeReason::ByChange,
                    () = self.router.stopping() => return WakeReason::Stopping,
                }
        // Example: a deployment turns 50 checks within 8 ms. After this pause they are one batch instead of 50.
        let pause = MIN_BATCH_INTERVAL.saturating_sub(R::now().since(poll.subscription.answered()));
        if !pause.is_zero() {
            sleep::<R>(pause).await;
        }
        WakeReason::ByChange
    }
}

/// Whether a batch without news is sent at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchTiming {
    Now,
    WhenThereIsNews,
}

/// Waits until this server has applied `seen`; `None` if it does not, and cannot know whether anybody has.
async fn catch_up<R: Runtime>(raft: &Raft<R>, seen: Index) -> Option<HistoryMatch> {
    if raft.view().index >= seen {
        return Some(HistoryMatch::Same);
    }
    if !raft.leadership().is_us() {
        return matches!(timeout::<R, _>(CATCH_UP, raft.reached(seen)).await, Ok(Ok(()))).then_some(HistoryMatch::Same);
    }
    // Whatever anybody ever saw is in the log of a leader that proved itself: what is not was seen in another life of
    // the cluster.
    match timeout::<R, _>(CATCH_UP, raft.read_view(Consistency::Default)).await {
        Ok(Ok(view)) if view.index < seen => Some(HistoryMatch::Anew),
        Ok(Ok(_)) => Some(HistoryMatch::Same),
        Ok(Err(_)) | Err(_) => None,
    }
}
