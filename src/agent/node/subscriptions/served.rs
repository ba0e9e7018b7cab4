//! The subscriptions that a server serves.

use crate::reads::Results;
use muster_model::Instant;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_query::subscriptions::{Publisher, SUBSCRIPTION_LIFE, SubscriptionChanges, UpdateBatch};
use muster_raft::{TopicFeed, TouchedNumbers};
use muster_runtime::watch;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// One for each agent of the largest pool. Beyond this limit an agent is told to use another server.
pub const MAX_SUBSCRIPTIONS: usize = muster_gossip::MAX_MEMBERS;

/// What a subscription takes without views, and without its waiting poll.
const SUBSCRIPTION_BYTES: usize = 2 << 10;

/// A server's subscriptions.
pub(super) struct ServedSubscriptions {
    kept: Mutex<BTreeMap<u64, Arc<Subscription>>>,
    results: Results,
    ledger: MemoryLedger,
    /// Signals the first subscription.
    came: Notify,
    /// The subscriptions that were refused at the limit.
    pub(super) refused: AtomicU64,
}

#[derive(Default)]
pub(super) struct Subscription {
    publisher: Mutex<Publisher>,
    /// Set at the first look. The waiting poll has it during a look.
    tracking: Mutex<Option<ChangeTracking>>,
    pub(super) touched: Arc<TouchedNumbers>,
    /// Signals a change of its views, or an update that is ready.
    changed: Notify,
    last_heard: Mutex<LastHeard>,
    /// The batch that was announced, for the next poll.
    announced: Mutex<Option<(UpdateBatch, MemoryCharge)>>,
    _charge: Option<MemoryCharge>,
    /// Whether its agent knows that the leader has not confirmed this server's state.
    told_unconfirmed: AtomicBool,
    /// Whether its agent knows that this server is cut off from the leader.
    told_cut_off: AtomicBool,
    /// Whether the last batch said that this server knows no leader.
    pub(super) told_leaderless: AtomicBool,
    /// Whether its agent knows that this server lags.
    told_lagging: AtomicBool,
}

/// Tracks which views of a subscription must be evaluated again.
pub(super) struct ChangeTracking {
    pub(super) feed: TopicFeed,
    /// A reload can change permissions without changing the state.
    pub(super) access_news: watch::Receiver<()>,
    /// The last full evaluation. No topic fires when a token expires, or when the index of an absent service rises.
    pub(super) all_due: Instant,
}

/// A subscription's last activity.
#[derive(Debug, Clone, Copy, Default)]
struct LastHeard {
    /// A poll is waiting here.
    asked: bool,
    /// When the last poll was answered.
    answered: Instant,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooManySubscriptions;

impl ServedSubscriptions {
    pub(super) fn new(results: Results, ledger: MemoryLedger) -> ServedSubscriptions {
        ServedSubscriptions {
            kept: Mutex::default(),
            results,
            ledger,
            came: Notify::new(),
            refused: AtomicU64::new(0),
        }
    }

    pub(super) fn begin(
        &self,
        id: u64,
        now: Instant,
    ) -> Result<Arc<Subscription>, TooManySubscriptions> {
        let mut kept = self.kept();
        if kept.len() >= MAX_SUBSCRIPTIONS || kept.contains_key(&id) {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Err(TooManySubscriptions);
        }
        let subscription = Arc::new(Subscription {
            publisher: Mutex::new(Publisher::new(self.ledger.clone())),
            _charge: Some(self.ledger.charge(MemoryOwner::Outages, SUBSCRIPTION_BYTES)),
            last_heard: Mutex::new(LastHeard {
                asked: false,
                answered: now,
            }),
            ..Subscription::default()
        });
        kept.insert(id, subscription.clone());
        self.came.notify_one();
        Ok(subscription)
    }

    pub(super) fn find(&self, id: u64) -> Option<Arc<Subscription>> {
        self.kept().get(&id).cloned()
    }

    pub(super) fn len(&self) -> usize {
        self.kept().len()
    }

    fn close(&self, id: u64) {
        let closed = self.kept().remove(&id);
        closed.inspect(|subscription| self.release(subscription));
    }

    /// A task may still hold the subscription, so its memory is freed now.
    fn release(&self, subscription: &Subscription) {
        let publisher = std::mem::take(&mut *subscription.publisher());
        self.results.change_lists(|lists| publisher.close(lists));
    }

    /// Ends the subscriptions whose agents have stopped polling.
    pub(super) fn expire(&self, now: Instant) {
        let is_abandoned = |_: &u64, subscription: &mut Arc<Subscription>| {
            let last_heard = *subscription.last_heard();
            // An agent with a waiting poll is alive, however long nothing has changed.
            !last_heard.asked && now.since(last_heard.answered) >= SUBSCRIPTION_LIFE
        };

        let abandoned = Vec::from_iter(self.kept().extract_if(.., is_abandoned));
        for (_, subscription) in abandoned {
            self.release(&subscription);
        }
    }

    /// Completes when there is a subscription.
    pub(super) async fn any(&self) {
        while self.len() == 0 {
            self.came.notified().await;
        }
    }

    fn kept(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Subscription>>> {
        self.kept.lock().expect("no panic while held")
    }
}

impl Subscription {
    /// Adds and removes views, and wakes the waiting poll.
    pub(super) fn change(&self, changes: SubscriptionChanges) {
        if !changes.is_empty() {
            self.publisher().change(changes);
            self.changed.notify_one();
        }
    }

    /// Lets `update` offer a result, and wakes the waiting poll if that gives it work.
    pub(super) fn update<T>(&self, update: impl FnOnce(&mut Publisher) -> T) -> T {
        let mut publisher = self.publisher();
        let output = update(&mut publisher);

        if publisher.has_work() {
            self.changed.notify_one();
        }
        output
    }

    pub(super) fn take_tracking(&self) -> Option<ChangeTracking> {
        self.tracking.lock().expect("no panic while held").take()
    }

    pub(super) fn keep_tracking(&self, tracking: ChangeTracking) {
        *self.tracking.lock().expect("no panic while held") = Some(tracking);
    }

    pub(super) fn serve_only_tokens(&self) {
        self.publisher().serve_only_tokens();
    }

    pub(super) fn may_delay(&self) -> bool {
        self.publisher().may_delay()
    }

    /// What to send for `batch`: its announcement if it needs one, and then it is kept for the next poll.
    pub(super) fn announce(&self, batch: UpdateBatch, ledger: &MemoryLedger) -> UpdateBatch {
        let has_watchers = || self.publisher().has_confirmed_views();
        let Some(announcement) = batch.announcement().filter(|_| has_watchers()) else {
            return batch;
        };

        let charge = ledger.charge(MemoryOwner::Views, batch.delta_bytes());
        *self.announced.lock().expect("no panic while held") = Some((batch, charge));
        announcement
    }

    pub(super) fn take_announced(&self) -> Option<UpdateBatch> {
        let announced = self.announced.lock().expect("no panic while held").take();
        announced.map(|(batch, _)| batch)
    }

    /// Records whether this server lags. Returns whether the agent cares, and whether it must be told at once.
    pub(super) fn note_lagging(&self, is_lagging: bool) -> (bool, bool) {
        let is_relevant = is_lagging && self.publisher().has_confirmed_views();
        let is_news = self.told_lagging.swap(is_relevant, Ordering::Relaxed) != is_relevant;
        (is_relevant, is_news)
    }

    /// Completes when its views change, or an update is ready.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Records whether this server's state is unconfirmed. Returns whether the agent must be told.
    pub(super) fn note_unconfirmed(&self, unconfirmed: bool) -> bool {
        self.told_unconfirmed.swap(unconfirmed, Ordering::Relaxed) != unconfirmed
    }

    /// Records whether this server is cut off. Returns whether the agent must be told.
    pub(super) fn note_cut_off(&self, is_cut_off: bool) -> bool {
        self.told_cut_off.swap(is_cut_off, Ordering::Relaxed) != is_cut_off
    }

    /// See [`Publisher::owes_batch`].
    pub(super) fn owes_batch(&self) -> bool {
        self.publisher().owes_batch()
    }

    /// When its last batch was sent.
    pub(super) fn answered(&self) -> Instant {
        self.last_heard().answered
    }

    pub(super) fn publisher(&self) -> MutexGuard<'_, Publisher> {
        self.publisher.lock().expect("no panic while held")
    }

    fn last_heard(&self) -> MutexGuard<'_, LastHeard> {
        self.last_heard.lock().expect("no panic while held")
    }
}

/// A poll that waits for a subscription's updates. Dropping it unanswered ends the subscription, because its updates
/// may be lost.
pub(super) struct WaitingPoll<'a> {
    served: &'a ServedSubscriptions,
    id: u64,
    pub(super) subscription: Arc<Subscription>,
    answered: bool,
}

impl<'a> WaitingPoll<'a> {
    /// `None` if another poll is already waiting.
    pub(super) fn take(
        served: &'a ServedSubscriptions,
        id: u64,
        subscription: Arc<Subscription>,
    ) -> Option<WaitingPoll<'a>> {
        let before = std::mem::replace(&mut subscription.last_heard().asked, true);
        // Constructed lazily: dropping an unused one would end the subscription.
        (!before).then(|| WaitingPoll {
            served,
            id,
            subscription,
            answered: false,
        })
    }

    /// Marks the poll as answered.
    pub(super) fn answer(mut self, now: Instant) {
        *self.subscription.last_heard() = LastHeard {
            asked: false,
            answered: now,
        };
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
    use crate::reads::Results;
    use futures_util::FutureExt;
    use muster_model::Instant;
    use muster_query::access::Unprotected;
    use muster_query::subscriptions::{SUBSCRIPTION_LIFE, SubscriptionChanges, WantedView};
    use muster_query::{Query, RowFilter};
    use muster_runtime::tokio::Tokio;
    use std::sync::Arc;
    use std::time::Duration;

    fn start() -> Instant {
        Instant::ZERO + Duration::from_secs(1)
    }

    fn served() -> ServedSubscriptions {
        ServedSubscriptions::new(Results::new::<Tokio>(usize::MAX), Default::default())
    }

    fn lists(served: &ServedSubscriptions) -> usize {
        served.results.in_lists(|lists| lists.len())
    }

    /// A subscription to one view that has a result.
    fn subscribed(served: &ServedSubscriptions, id: u64) {
        let subscription = served.begin(id, start()).unwrap();
        let poll = WaitingPoll::take(served, id, subscription).unwrap();
        let query = Query::HealthService {
            service: "web".to_owned(),
            choice: RowFilter::default(),
        };
        poll.subscription.change(SubscriptionChanges {
            add: vec![WantedView {
                number: 1,
                query,
                holding: None,
            }],
            remove: vec![],
        });

        let view = poll.subscription.publisher().view(1).unwrap();
        let result =
            (served.results).view_result::<Tokio>(view.query(), &Arc::default, &Unprotected);
        let result = result.now_or_never().unwrap();
        poll.subscription.publisher().offer(&view, result);
        poll.answer(start());
    }

    #[test]
    fn a_subscription_whose_agent_stays_away_ends_and_what_it_showed_with_it() {
        let served = served();
        subscribed(&served, 7);
        served.expire(start() + SUBSCRIPTION_LIFE - Duration::from_nanos(1));
        assert_eq!((served.len(), lists(&served)), (1, 1));
        let waiting = WaitingPoll::take(&served, 7, served.find(7).unwrap()).unwrap();
        served.expire(start() + SUBSCRIPTION_LIFE * 9);
        assert_eq!(served.len(), 1, "a question waits");
        waiting.answer(start());
        served.expire(start() + SUBSCRIPTION_LIFE);
        assert_eq!((served.len(), lists(&served)), (0, 0));
    }

    #[test]
    fn a_query_that_is_given_up_takes_its_subscription_along() {
        let served = served();
        subscribed(&served, 7);
        drop(WaitingPoll::take(&served, 7, served.find(7).unwrap()));
        assert!(
            served.find(7).is_none() && lists(&served) == 0,
            "what was found for it may be lost"
        );
    }

    #[test]
    fn one_query_waits_for_a_subscription_and_a_second_does_not_end_it() {
        let served = served();
        subscribed(&served, 7);
        let first = WaitingPoll::take(&served, 7, served.find(7).unwrap()).unwrap();
        assert!(WaitingPoll::take(&served, 7, served.find(7).unwrap()).is_none());
        first.answer(start());
        assert!(WaitingPoll::take(&served, 7, served.find(7).unwrap()).is_some());
    }

    #[test]
    fn at_the_bound_the_next_is_refused_until_one_ends() {
        let served = served();
        for id in 0..MAX_SUBSCRIPTIONS as u64 {
            served.begin(id, start()).unwrap();
        }
        assert_eq!(
            served.begin(u64::MAX, start()).err(),
            Some(TooManySubscriptions)
        );
        drop(WaitingPoll::take(&served, 3, served.find(3).unwrap()));
        served.begin(u64::MAX, start()).unwrap();
    }
}
