//! A client agent's cache of views, shared by readers and the task that updates it.

use crate::reads::Results;
use muster_config::CacheTuning;
use muster_model::simulation::audit;
use muster_model::{Deadline, Index, Instant, Machine};
use muster_query::subscriptions::{
    SubscribedViews, SubscriberInput, SubscriberOutput, SubscriptionRequest, SubscriptionTuning,
    ViewCopy, ViewDemand,
};
use muster_query::{Answer, Query};
use muster_runtime::{Runtime, watch};
use muster_state::IndexMarks;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// The state of a cached view.
#[derive(Debug, Clone)]
pub(super) enum CachedView {
    /// Subscribed, but not filled yet.
    Awaited,
    /// The newest answer.
    Held(Arc<Answer>),
    /// The cache is full, so reads go to the servers.
    Refused,
}

/// The state of a confirmed view.
#[derive(Debug, Clone)]
pub(super) enum ConfirmedView {
    /// Not filled yet, or its server does not keep it current.
    Suspended,
    Held(Arc<ViewCopy>),
    /// Refused or dropped, so reads go to the servers.
    Gone,
}

/// A command for the subscription's driver.
#[derive(Debug)]
pub(super) enum CacheCommand {
    Ask(SubscriptionRequest),
    Change(SubscriptionRequest),
    HangUp,
}

/// A shorter suspend of the host is ignored: the server cannot have dropped the subscription.
const NAP: Duration = Duration::from_millis(100);

/// The clock by which cached views age. It keeps running while the host is suspended.
#[derive(Debug, Clone, Copy)]
pub(super) struct CopyTime {
    /// [`Runtime::boot_time`].
    pub(super) now: Instant,
    /// How far the monotonic clock is behind. It grows while the host is suspended.
    behind: Duration,
}

impl CopyTime {
    pub(super) fn read<R: Runtime>() -> CopyTime {
        let now = R::boot_time();
        CopyTime {
            now,
            behind: now.since(R::now()),
        }
    }

    /// Whether the host was suspended after `earlier`.
    fn has_slept_since(self, earlier: CopyTime) -> bool {
        self.behind > earlier.behind + NAP
    }
}

/// How old the cached views are. Every header and every decision derives from it.
#[derive(Debug, Clone, Copy)]
pub(super) struct CacheFreshness {
    /// How long ago a server last confirmed the cache; zero while the subscription is live.
    pub(super) age: Duration,
    /// An upper bound on how far the cache is behind the leader: what the last batch proves.
    pub(super) behind: Duration,
    /// The lag that the server reported in that batch.
    pub(super) server_lag: Duration,
    /// Whether the subscription is live, at a server that has a leader.
    pub(super) is_current: bool,
    /// Whether that server had a leader when it sent its last batch.
    pub(super) had_leader: bool,
    /// The highest index that the cluster is known to have reached.
    pub(super) reached: Index,
}

impl CacheFreshness {
    /// `X-Consul-KnownLeader`. It stays true while the subscription moves to another server of a healthy cluster.
    pub(super) fn knows_leader(&self) -> bool {
        const MAX_MOVE_TIME: Duration = Duration::from_millis(100);

        self.had_leader && self.age <= MAX_MOVE_TIME
    }

    /// `X-Consul-LastContact`. A server sends a batch when it loses its leader, so until then its silence is no lag.
    pub(super) fn last_contact(&self) -> Duration {
        if self.is_current {
            self.server_lag
        } else {
            self.behind
        }
    }
}

pub(super) struct SubscriptionCache {
    core: Mutex<CacheCore>,
    new_commands: Notify,
    /// The highest index that this agent's clients have seen outside the cache.
    seen: AtomicU64,
}

struct CacheCore {
    views: SubscribedViews<Results>,
    watched: BTreeMap<Query, watch::Sender<CachedView>>,
    /// For some watched views: the newest answer that the servers gave instead of the cache.
    shown: BTreeMap<Query, IndexMarks>,
    confirmed: BTreeMap<Query, watch::Sender<ConfirmedView>>,
    demand: ViewDemand,
    commands: VecDeque<CacheCommand>,
    /// The last time at which the subscription was known not to span a suspend.
    awake: CopyTime,
}

impl SubscriptionCache {
    pub(super) fn new(
        time: CopyTime,
        tuning: &CacheTuning,
        results: Results,
        seed: u64,
    ) -> SubscriptionCache {
        let tuning = SubscriptionTuning {
            fetch_interval: tuning.fetch_interval,
            fetch_burst: tuning.fetch_burst,
            ..SubscriptionTuning::default()
        };
        let core = CacheCore {
            views: SubscribedViews::new(time.now, tuning, seed, results),
            watched: BTreeMap::new(),
            shown: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            demand: ViewDemand::default(),
            commands: VecDeque::new(),
            awake: time,
        };
        SubscriptionCache {
            core: Mutex::new(core),
            new_commands: Notify::new(),
            seen: AtomicU64::new(0),
        }
    }

    fn core(&self) -> MutexGuard<'_, CacheCore> {
        self.core.lock().expect("no panic while held")
    }

    /// See [`SubscribedViews::limit_fetches`].
    pub(super) fn limit_fetches(&self, tuning: &CacheTuning) {
        self.core()
            .views
            .limit_fetches(tuning.fetch_interval, tuning.fetch_burst);
    }

    /// Records that a client has seen `index`.
    pub(super) fn saw(&self, index: Index) {
        self.seen.fetch_max(index, Ordering::Relaxed);
    }

    pub(super) fn seen(&self) -> Index {
        self.seen.load(Ordering::Relaxed)
    }

    /// Resets to `index` after the cluster was rebuilt.
    pub(super) fn forget_seen(&self, index: Index) {
        self.seen.store(index, Ordering::Relaxed);
        self.core().shown.clear();
    }

    /// Records that the servers answered `view` instead of the cache. A view that is subscribed later is filled from a
    /// state at least as new.
    pub(super) fn note_shown(&self, view: Query, marks: IndexMarks) {
        let mut core = self.core();
        if core.watched.contains_key(&view) {
            let shown = core.shown.entry(view).or_insert(marks);
            *shown = IndexMarks {
                index: shown.index.max(marks.index),
                changed: shown.changed.max(marks.changed),
            };
        }
    }

    /// Allows the cached `view` to be served, whatever clients have seen.
    pub(super) fn forget_shown(&self, view: &Query) {
        self.core().shown.remove(view);
    }

    /// The index to report for a cached view with these marks. `None` if it lacks a change that clients have seen.
    ///
    /// An index may rise without a change: that of an absent service follows the other services, and no update is sent
    /// for it. Example: the cache has index 9, and the servers returned the same rows with 14. The cache is also
    /// correct as of 14, and reporting 9 would move the client back.
    pub(super) fn index_to_tell(&self, view: &Query, copy: IndexMarks) -> Option<Index> {
        let shown = self.core().shown.get(view).copied().unwrap_or(copy);
        (copy.changed >= shown.changed).then_some(copy.index.max(shown.index))
    }

    pub(super) fn len(&self) -> usize {
        self.core().views.len()
    }

    /// Marks a view as used, subscribing if needed, and returns a watch on it.
    pub(super) fn want(&self, now: Instant, view: &Query) -> watch::Receiver<CachedView> {
        let mut core = self.core();
        let seen = self.seen();
        // First, so that the resulting poll asks for nothing older than clients have seen.
        core.feed(now, SubscriberInput::Seen(seen));
        // Watch before feeding the machine, which may refuse the view at once.
        let watched = core
            .watched
            .entry(view.clone())
            .or_insert_with(|| watch::channel(CachedView::Awaited).0)
            .subscribe();
        core.feed(now, SubscriberInput::Want(view.clone()));
        self.announce(&core);
        watched
    }

    /// Like [`want`](Self::want), for a confirmed view. `None` if it is not read often enough to subscribe to it.
    pub(super) fn want_confirmed(
        &self,
        now: Instant,
        view: Query,
        is_blocking: bool,
    ) -> Option<watch::Receiver<ConfirmedView>> {
        let mut core = self.core();
        let watched = match core.confirmed.get(&view).map(watch::Sender::subscribe) {
            Some(watched) => watched,
            None if core.demand.note(now, &view, is_blocking) => {
                let (sender, watched) = watch::channel(ConfirmedView::Suspended);
                core.confirmed.insert(view.clone(), sender);
                watched
            }
            None => return None,
        };

        core.feed(now, SubscriberInput::Want(view));
        self.announce(&core);
        Some(watched)
    }

    /// See [`SubscribedViews::is_filling`].
    pub(super) fn is_filling(&self) -> bool {
        self.core().views.is_filling()
    }

    /// See [`SubscribedViews::has_cached_views`].
    pub(super) fn has_cached_views(&self) -> bool {
        self.core().views.has_cached_views()
    }

    /// Feeds an input to the subscriber state machine.
    pub(super) fn feed(&self, now: Instant, input: SubscriberInput) {
        let mut core = self.core();
        core.feed(now, input);
        self.announce(&core);
    }

    /// Handles expired timers.
    pub(super) fn fall_due(&self, now: Instant) {
        let mut core = self.core();

        // A blocking query may wait for longer than an unused view is kept.
        let awaited = core
            .confirmed
            .iter()
            .filter(|(_, view)| view.receivers() > 0);
        for view in Vec::from_iter(awaited.map(|(view, _)| view.clone())) {
            core.feed(now, SubscriberInput::Want(view));
        }

        core.views.handle_timeout(now);
        core.drain();
        self.announce(&core);
    }

    fn announce(&self, core: &CacheCore) {
        if !core.commands.is_empty() {
            self.new_commands.notify_one();
        }
    }

    pub(super) fn next_command(&self) -> Option<CacheCommand> {
        self.core().commands.pop_front()
    }

    /// Completes when there may be commands.
    pub(super) async fn new_commands(&self) {
        self.new_commands.notified().await;
    }

    pub(super) fn deadline(&self) -> Option<Deadline> {
        audit("subscriber", || self.core().views.check_invariants());
        self.core().views.poll_timeout()
    }

    /// Whether the host was suspended since the last call. If so the subscription restarts: the server has dropped it,
    /// although the connection does not show that yet.
    pub(super) fn has_slept(&self, time: CopyTime) -> bool {
        let mut core = self.core();
        let slept = time.has_slept_since(core.awake);
        // The process may have been descheduled between the two clock readings, which gives a smaller value.
        if time.behind > core.awake.behind {
            core.awake = time;
        }
        if slept {
            core.feed(time.now, SubscriberInput::Woke);
            self.announce(&core);
        }
        slept
    }

    pub(super) fn freshness(&self, time: CopyTime) -> CacheFreshness {
        let core = self.core();
        let contact = core.views.contact();
        // Right after a resume the subscription looks healthy, although its server has dropped it. Example: a laptop
        // sleeps for an hour. Its first read must report the cache as an hour old.
        let age = if time.has_slept_since(core.awake) {
            // The driver has not noticed the suspend yet.
            self.new_commands.notify_one();
            time.now.since(contact.at)
        } else {
            core.views.age(time.now)
        };
        CacheFreshness {
            age,
            behind: contact.last_contact + time.now.since(contact.at),
            server_lag: contact.last_contact,
            is_current: contact.known_leader && age.is_zero(),
            had_leader: contact.known_leader,
            reached: core.views.seen().max(self.seen()),
        }
    }
}

impl CacheCore {
    fn feed(&mut self, now: Instant, input: SubscriberInput) {
        self.views.handle(now, input);
        self.drain();
    }

    fn drain(&mut self) {
        while let Some(output) = self.views.poll_output() {
            match output {
                SubscriberOutput::Ask(ask) => self.commands.push_back(CacheCommand::Ask(ask)),
                SubscriberOutput::Change(ask) => self.commands.push_back(CacheCommand::Change(ask)),
                SubscriberOutput::HangUp => self.commands.push_back(CacheCommand::HangUp),
                SubscriberOutput::Fill(view, answer) => self.show(&view, CachedView::Held(answer)),
                // Current waiters fall back to the servers, and the next reader creates a new watch.
                SubscriberOutput::Refuse(view) | SubscriberOutput::Drop(view) => {
                    self.show(&view, CachedView::Refused);
                    self.watched.remove(&view);
                    self.shown.remove(&view);
                    self.show_confirmed(&view, ConfirmedView::Gone);
                    self.confirmed.remove(&view);
                }
                SubscriberOutput::Advance(view, copy) => {
                    self.show_confirmed(&view, ConfirmedView::Held(copy))
                }
                SubscriberOutput::Suspend(view) => {
                    self.show_confirmed(&view, ConfirmedView::Suspended)
                }
                SubscriberOutput::Fault(why) => {
                    tracing::warn!(why, "subscription protocol violation by a server")
                }
            }
        }
    }

    fn show(&self, view: &Query, copy: CachedView) {
        if let Some(watched) = self.watched.get(view) {
            watched.send(copy);
        }
    }

    fn show_confirmed(&self, view: &Query, state: ConfirmedView) {
        if let Some(watched) = self.confirmed.get(view) {
            watched.send(state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CopyTime, SubscriptionCache};
    use muster_config::CacheTuning;
    use muster_model::Instant;
    use muster_query::{Query, RowFilter};
    use muster_state::IndexMarks;
    use std::time::Duration;

    fn view(service: &str) -> Query {
        Query::HealthService {
            service: service.to_owned(),
            choice: RowFilter::default(),
        }
    }

    /// The servers returned `web` with index 14, last changed at 7, and then an older answer.
    fn cache() -> SubscriptionCache {
        let tuning = CacheTuning {
            http: true,
            streaming: true,
            publish: true,
            fetch_interval: Duration::ZERO,
            fetch_burst: 1,
        };
        let cache = SubscriptionCache::new(
            CopyTime {
                now: Instant::ZERO,
                behind: Duration::ZERO,
            },
            &tuning,
            crate::reads::Results::new::<muster_runtime::tokio::Tokio>(usize::MAX),
            0,
        );
        cache.want(Instant::ZERO, &view("web"));
        cache.note_shown(
            view("web"),
            IndexMarks {
                index: 14,
                changed: 7,
            },
        );
        cache.note_shown(view("web"), IndexMarks::at(5));
        cache
    }

    #[test]
    fn a_copy_tells_no_lower_index_than_was_shown_and_none_if_it_lacks_a_change() {
        let told =
            |index, changed| cache().index_to_tell(&view("web"), IndexMarks { index, changed });
        assert_eq!(
            [told(9, 7), told(20, 7), told(20, 20), told(6, 6)],
            [Some(14), Some(20), Some(20), None]
        );
    }

    #[test]
    fn what_was_shown_is_kept_only_with_its_view_and_its_cluster() {
        let old = IndexMarks::at(3);
        let (unwanted, dropped, rebuilt) = (cache(), cache(), cache());
        unwanted.note_shown(view("db"), IndexMarks::at(14));
        assert_eq!(unwanted.index_to_tell(&view("db"), old), Some(3));
        dropped.fall_due(Instant::ZERO + Duration::from_secs(3_600));
        assert_eq!(dropped.index_to_tell(&view("web"), old), Some(3));
        rebuilt.forget_seen(3);
        assert_eq!(rebuilt.index_to_tell(&view("web"), old), Some(3));
    }
}
