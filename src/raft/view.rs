//! Publishes the newest applied state for lock-free reads, and wakes blocking queries.

use super::active_format::ActiveFormat;
use super::feed::TouchedNumbers;
use arc_swap::{ArcSwap, ArcSwapOption};
use muster_model::simulation::is_planted;
use muster_model::{Index, NodeId, Topic, Touched, VoterSets};
use muster_runtime::watch;
use muster_state::State;
use muster_watch::{TooManyWatchers, WaiterId, Watches};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;

/// An immutable state and the last entry it holds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct View {
    /// The state index of the last applied entry, command or not ([`State::index_of`]); 0 before the first.
    pub index: Index,
    /// That entry's log index. It is below `index` after restoring a state with higher indexes.
    pub log: Index,
    /// How often this process has replaced its state, by a snapshot or a repair. That may change rows at any index.
    pub replacements: u64,
    /// The tables as of that entry.
    pub state: State,
}

/// This server's limit on waiting blocking queries is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("busy: {limit} requests are waiting, the most this server holds")]
pub struct TooManyWaiters {
    /// The limit that was reached.
    pub limit: usize,
}

/// The newest term of which an entry is applied, and the committed voters.
#[derive(Debug)]
pub(super) struct AppliedTerm {
    pub number: u64,
    /// The entry that began the term or last changed the voters. The view may not include it yet.
    pub index: Index,
    pub voters: VoterSets,
    pub addresses: BTreeMap<NodeId, SocketAddr>,
}

/// The current view, and the waiters for the next.
pub(super) struct PublishedViews {
    view: ArcSwap<View>,
    /// `None` until this process has applied such an entry.
    pub(super) term: ArcSwapOption<AppliedTerm>,
    waiting: Mutex<Watches<oneshot::Sender<Arc<View>>>>,
    /// The [`super::TopicFeed`]s, which their owners limit. Held while a view is published.
    followers: Mutex<Watches<(Arc<TouchedNumbers>, u64)>>,
    applied: watch::Sender<Index>,
    format: ActiveFormat,
}

impl PublishedViews {
    /// Allows `limit` waiters.
    pub(super) fn new(view: View, limit: usize) -> PublishedViews {
        let applied = watch::channel(view.log).0;
        let format = ActiveFormat::default();
        format.set(view.state.format());

        PublishedViews {
            format,
            view: ArcSwap::from_pointee(view),
            term: ArcSwapOption::empty(),
            waiting: Mutex::new(Watches::new(limit)),
            followers: Mutex::new(Watches::new(usize::MAX)),
            applied,
        }
    }

    pub(super) fn active_format(&self) -> ActiveFormat {
        self.format.clone()
    }

    pub(super) fn format(&self) -> muster_model::FormatLevel {
        self.view.load().state.format()
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Watches [`View::log`].
    pub(super) fn applied(&self) -> watch::Receiver<Index> {
        self.applied.subscribe()
    }

    /// Publishes a view, then wakes the waiters of `touched`.
    pub(super) fn publish(&self, view: View, touched: &Touched) {
        if touched.is_everything() && is_planted("silent-restore") {
            return self.publish(view, &Touched::default());
        }
        self.format.set(view.state.format());

        let view = Arc::new(view);
        let followers = self.followers();
        let before = self.view.swap(view.clone());
        followers
            .concerned(touched)
            .for_each(|(numbers, number)| numbers.add(*number));
        drop((followers, before));
        // After the swap, so that a waiter that registers too late for this sees the new view.
        let woken = if touched.is_everything() {
            self.waiting().wake_all()
        } else {
            self.waiting().wake(touched)
        };
        for waiter in woken {
            let _ = waiter.send(view.clone());
        }
        self.applied.send(view.log);
    }

    /// Publishes an unrelated view, such as an installed snapshot, and wakes all waiters.
    pub(super) fn republish(&self, view: View) {
        let mut touched = Touched::default();
        touched.add_everything();
        self.publish(view, &touched);
    }

    /// Registers now. The future yields the next view that touches one of `topics`.
    pub(super) fn next_change(
        &self,
        topics: Vec<Topic>,
    ) -> Result<impl Future<Output = Arc<View>>, TooManyWaiters> {
        let (waiter, woken) = oneshot::channel();
        let ticket = self
            .waiting()
            .register(topics, waiter)
            .map_err(|TooManyWatchers { limit, .. }| TooManyWaiters { limit })?;
        let place = WaiterSlot {
            published: self,
            ticket,
        };
        Ok(async move {
            let _place = place;
            woken.await.unwrap_or_else(|_| self.view())
        })
    }

    pub(super) fn followers(&self) -> MutexGuard<'_, Watches<(Arc<TouchedNumbers>, u64)>> {
        self.followers.lock().expect("no panic while held")
    }

    /// Waits until an entry after `after`, the index of the caller's view, touches one of `topics`. It returns at once
    /// if anything was applied since, and the caller checks again.
    pub(super) async fn changed(
        &self,
        topics: Vec<Topic>,
        after: Index,
    ) -> Result<(), TooManyWaiters> {
        let change = self.next_change(topics)?;
        if self.view.load().index <= after {
            change.await;
        }
        Ok(())
    }

    pub(super) fn waiters(&self) -> usize {
        self.waiting().len()
    }

    fn waiting(&self) -> MutexGuard<'_, Watches<oneshot::Sender<Arc<View>>>> {
        self.waiting.lock().expect("no panic while held")
    }
}

/// A waiter's registration, removed on drop.
struct WaiterSlot<'a> {
    published: &'a PublishedViews,
    ticket: WaiterId,
}

impl Drop for WaiterSlot<'_> {
    fn drop(&mut self) {
        self.published.waiting().cancel(self.ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::{PublishedViews, View};
    use muster_model::{Table, Topic, Touched};
    use muster_state::State;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn view(index: u64) -> View {
        View {
            index,
            log: index,
            replacements: 0,
            state: State::default(),
        }
    }

    fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    fn touched(table: Table) -> Touched {
        let mut touched = Touched::default();
        touched.add(Topic::Table(table));
        touched
    }

    #[test]
    fn only_a_change_to_what_was_asked_ends_a_wait() {
        let published = PublishedViews::new(view(1), 8);
        let mut wait = pin!(published.changed(vec![Topic::Table(Table::Nodes)], 1));
        assert!(poll(wait.as_mut()).is_pending());
        published.publish(view(2), &touched(Table::Checks));
        assert!(poll(wait.as_mut()).is_pending());
        published.publish(view(3), &touched(Table::Nodes));
        assert_eq!(poll(wait.as_mut()), Poll::Ready(Ok(())));
    }

    #[test]
    fn a_change_between_the_look_and_the_wait_is_not_missed() {
        let published = PublishedViews::new(view(1), 8);
        let looked_at = published.view().index;
        published.publish(view(2), &touched(Table::Nodes));
        let mut wait = pin!(published.changed(vec![Topic::Table(Table::Nodes)], looked_at));
        assert_eq!(poll(wait.as_mut()), Poll::Ready(Ok(())));
    }

    #[test]
    fn a_restored_state_wakes_everyone() {
        let published = PublishedViews::new(view(1), 8);
        let mut wait = pin!(published.changed(vec![Topic::Table(Table::Nodes)], 1));
        assert!(poll(wait.as_mut()).is_pending());
        published.republish(view(9));
        assert_eq!(poll(wait.as_mut()), Poll::Ready(Ok(())));
    }

    #[test]
    fn a_waiter_that_goes_away_gives_its_place_up() {
        let published = PublishedViews::new(view(1), 1);
        let topics = || vec![Topic::Table(Table::Nodes)];
        {
            let mut first = pin!(published.changed(topics(), 1));
            assert!(poll(first.as_mut()).is_pending());
            assert!(
                matches!(poll(pin!(published.changed(topics(), 1))), Poll::Ready(Err(e)) if e.limit == 1)
            );
        }
        assert!(poll(pin!(published.changed(topics(), 1))).is_pending());
    }
}
