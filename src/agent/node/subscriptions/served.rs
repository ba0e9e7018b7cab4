//! The subscriptions a server keeps.

use crate::agent::cluster::access::AccessControl;
use crate::logic::subscriptions::{AnswerCache, HEARTBEAT, PublishedChange, Publisher, SUBSCRIPTION_LIFE, SubscriptionChanges};
use crate::model::Instant;
use crate::raft::{Raft, TopicFeed, TouchedNumbers};
use crate::runtime::{Runtime, watch};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// Most subscriptions of one server. The next agent is told to ask another.
const MAX_SUBSCRIPTIONS: usize = 4_096;

/// The subscriptions a server keeps, and the newest answers of what they show.
#[derive(Default)]
pub(super) struct ServedSubscriptions {
    kept: Mutex<BTreeMap<u64, Arc<Subscription>>>,
    answers: Mutex<AnswerCache>,
    /// The first one came.
    came: Notify,
}

/// One subscription.
#[derive(Default)]
pub(super) struct Subscription {
    publisher: Mutex<Publisher>,
    /// From its first look on.
    tracking: Mutex<Option<ChangeTracking>>,
    pub(super) touched: Arc<TouchedNumbers>,
    /// It wants something else.
    changed: Notify,
    last_heard: Mutex<LastHeard>,
    /// Whether its agent was told that the leader does not confirm this server's state.
    told_unconfirmed: AtomicBool,
}

/// What tells which views of a subscription have to be looked at.
struct ChangeTracking {
    feed: TopicFeed,
    /// A reload changes rights without a change of the state.
    access_news: watch::Receiver<()>,
    /// When all were last due. No topic tells that a token has expired, or that the index of an absent service rose.
    all_due: Instant,
}

/// When a subscription was last heard of.
#[derive(Debug, Clone, Copy, Default)]
struct LastHeard {
    /// A question of its agent waits here.
    asked: bool,
    /// When the last one was answered.
    answered: Instant,
}

/// All places are taken.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooManySubscriptions;

impl ServedSubscriptions {
    /// Begins a subscription called `id`.
    pub(super) fn begin(&self, id: u64, now: Instant) -> Result<Arc<Subscription>, TooManySubscriptions> {
        let mut kept = self.kept();
        if kept.len() >= MAX_SUBSCRIPTIONS || kept.contains_key(&id) {
            return Err(TooManySubscriptions);
        }
        let subscription =
            Arc::new(Subscription { last_heard: Mutex::new(LastHeard { asked: false, answered: now }), ..Subscription::default() });
        kept.insert(id, subscription.clone());
        self.came.notify_one();
        Ok(subscription)
    }

    pub(super) fn find(&self, id: u64) -> Option<Arc<Subscription>> {
        self.kept().get(&id).cloned()
    }

    /// How many there are.
    pub(super) fn len(&self) -> usize {
        self.kept().len()
    }

    fn close(&self, id: u64) {
        let closed = self.kept().remove(&id);
        if let Some(subscription) = closed {
            // Whoever ends it may hold it still.
            *subscription.publisher() = Publisher::default();
        }
        self.answers().tidy();
    }

    /// Ends those whose agents take nothing any more.
    pub(super) fn expire(&self, now: Instant) {
        self.kept().retain(|_, subscription| {
            let last_heard = *subscription.last_heard();
            // An agent whose question waits here is there, however long nothing has changed.
            last_heard.asked || now.since(last_heard.answered) < SUBSCRIPTION_LIFE
        });
        // Views and tokens come and go, also while their subscription stays.
        self.answers().tidy();
    }

    /// Completes when there is one.
    pub(super) async fn any(&self) {
        while self.len() == 0 {
            self.came.notified().await;
        }
    }

    /// What `subscription` does not have of this server's newest view.
    pub(super) fn look<R: Runtime>(&self, subscription: &Subscription, raft: &Raft<R>, access: &AccessControl<R>) -> PublishedChange {
        let (mut publisher, mut tracking) = (subscription.publisher(), subscription.tracking.lock().expect("no panic while held"));
        let begin = || ChangeTracking { feed: raft.feed(subscription.touched.clone()), access_news: access.news(), all_due: R::now() };
        let ChangeTracking { feed, access_news, all_due } = tracking.get_or_insert_with(begin);
        if access_news.changed().now_or_never().is_some() || R::now().since(*all_due) >= HEARTBEAT {
            *all_due = R::now();
            publisher.touch_all();
        }
        let (view, touched) = feed.take();
        publisher.touch(touched);
        let mut found = publisher.look(&mut self.answers(), view.index, &view.state, access);
        std::mem::take(&mut found.topics).into_iter().for_each(|(number, topics)| feed.follow(number, topics, view.index));
        found
    }

    pub(super) fn rows_visited(&self) -> u64 {
        self.answers().rows_visited()
    }

    fn kept(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Subscription>>> {
        self.kept.lock().expect("no panic while held")
    }

    fn answers(&self) -> MutexGuard<'_, AnswerCache> {
        self.answers.lock().expect("no panic while held")
    }
}

impl Subscription {
    /// Takes views in and out; whoever waits for its news looks again.
    pub(super) fn change(&self, changes: SubscriptionChanges) {
        if !changes.is_empty() {
            self.publisher().change(changes);
            self.changed.notify_one();
        }
    }

    /// Completes when it wants something else.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Notes whether this server's state is unconfirmed; whether that is news to the subscription's agent.
    pub(super) fn note_unconfirmed(&self, unconfirmed: bool) -> bool {
        self.told_unconfirmed.swap(unconfirmed, Ordering::Relaxed) != unconfirmed
    }

    /// When its last batch was sent.
    pub(super) fn answered(&self) -> Instant {
        self.last_heard().answered
    }

    fn publisher(&self) -> MutexGuard<'_, Publisher> {
        self.publisher.lock().expect("no panic while held")
    }

    fn last_heard(&self) -> MutexGuard<'_, LastHeard> {
        self.last_heard.lock().expect("no panic while held")
    }
}

/// A question that waits for a subscription's news. Dropped before it is answered, it takes the subscription with it:
/// what was found for it may be lost.
pub(super) struct WaitingPoll<'a> {
    served: &'a ServedSubscriptions,
    id: u64,
    pub(super) subscription: Arc<Subscription>,
    answered: bool,
}

impl<'a> WaitingPoll<'a> {
    /// Takes the poll; `None` if another question waits already.
    pub(super) fn take(served: &'a ServedSubscriptions, id: u64, subscription: Arc<Subscription>) -> Option<WaitingPoll<'a>> {
        let before = std::mem::replace(&mut subscription.last_heard().asked, true);
        // One that is not taken must not come to be: its end would be the subscription's.
        (!before).then(|| WaitingPoll { served, id, subscription, answered: false })
    }

    /// The batch is on its way.
    pub(super) fn answer(mut self, now: Instant) {
        *self.subscription.last_heard() = LastHeard { asked: false, answered: now };
        self.answered = true;
    }
}

impl Drop for WaitingPoll<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.served.close(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_SUBSCRIPTIONS, ServedSubscriptions, TooManySubscriptions, WaitingPoll};
    use crate::logic::query::{Query, RowFilter};
    use crate::logic::subscriptions::{SUBSCRIPTION_LIFE, SubscriptionChanges, WantedView};
    use crate::model::Instant;
    use crate::state::State;
    use std::time::Duration;

    fn start() -> Instant {
        Instant::ZERO + Duration::from_secs(1)
    }

    /// A subscription to one view that was sent it.
    fn subscribed(served: &ServedSubscriptions, id: u64) {
        let subscription = served.begin(id, start()).unwrap();
        let poll = WaitingPoll::take(served, id, subscription).unwrap();
        let query = Query::HealthService { service: "web".to_owned(), choice: RowFilter::default() };
        poll.subscription.change(SubscriptionChanges { add: vec![WantedView { number: 1, query, holding: None }], remove: vec![] });
        assert_eq!(
            poll.subscription.publisher().look(&mut served.answers(), 1, &State::default(), &crate::logic::access::Unprotected).news.len(),
            1
        );
        poll.answer(start());
    }

    #[test]
    fn a_subscription_whose_agent_stays_away_ends_and_what_it_showed_with_it() {
        let served = ServedSubscriptions::default();
        subscribed(&served, 7);
        served.expire(start() + SUBSCRIPTION_LIFE - Duration::from_nanos(1));
        assert_eq!((served.len(), served.answers().len()), (1, 1));
        let waiting = WaitingPoll::take(&served, 7, served.find(7).unwrap()).unwrap();
        served.expire(start() + SUBSCRIPTION_LIFE * 9);
        assert_eq!(served.len(), 1, "a question waits");
        waiting.answer(start());
        served.expire(start() + SUBSCRIPTION_LIFE);
        assert_eq!((served.len(), served.answers().len()), (0, 0));
    }

    #[test]
    fn a_question_that_is_given_up_takes_its_subscription_along() {
        let served = ServedSubscriptions::default();
        subscribed(&served, 7);
        drop(WaitingPoll::take(&served, 7, served.find(7).unwrap()));
        assert!(served.find(7).is_none() && served.answers().is_empty(), "what was found for it may be lost");
    }

    #[test]
    fn one_question_waits_for_a_subscription_and_a_second_does_not_end_it() {
        let served = ServedSubscriptions::default();
        subscribed(&served, 7);
        let first = WaitingPoll::take(&served, 7, served.find(7).unwrap()).unwrap();
        assert!(WaitingPoll::take(&served, 7, served.find(7).unwrap()).is_none());
        first.answer(start());
        assert!(WaitingPoll::take(&served, 7, served.find(7).unwrap()).is_some());
    }

    #[test]
    fn at_the_bound_the_next_is_refused_until_one_ends() {
        let served = ServedSubscriptions::default();
        for id in 0..MAX_SUBSCRIPTIONS as u64 {
            served.begin(id, start()).unwrap();
        }
        assert_eq!(served.begin(u64::MAX, start()).err(), Some(TooManySubscriptions));
        drop(WaitingPoll::take(&served, 3, served.find(3).unwrap()));
        served.begin(u64::MAX, start()).unwrap();
    }
}
