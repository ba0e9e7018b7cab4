//! What an agent holds of its views, for those who read and for the task that keeps it current.

use crate::config::CacheTuning;
use crate::logic::query::{Answer, Query};
use crate::logic::subscriptions::{
    LastContact, SubscribedViews, SubscriberInput, SubscriberOutput, SubscriptionRequest, SubscriptionTuning,
};
use crate::model::{Deadline, Index, Instant, Machine};
use crate::runtime::{Runtime, watch};
use crate::state::IndexMarks;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// A view, as its readers see it.
#[derive(Debug, Clone)]
pub(super) enum CachedView {
    /// Nothing was sent yet.
    Awaited,
    /// The newest answer.
    Held(Arc<Answer>),
    /// There is no room for it: the servers are to be asked.
    Refused,
}

/// What the task that talks to the server is to do.
#[derive(Debug)]
pub(super) enum CacheCommand {
    Ask(SubscriptionRequest),
    Change(SubscriptionRequest),
    HangUp,
}

/// A machine that was suspended for less than this has missed nothing that a server would not have told by now.
const NAP: Duration = Duration::from_millis(100);

/// The time by which copies age: what a server said grows old while this machine is suspended, too.
#[derive(Debug, Clone, Copy)]
pub(super) struct CopyTime {
    /// [`Runtime::boot_time`].
    pub(super) now: Instant,
    /// By how much the monotonic clock is behind: it grows by what the machine is suspended.
    behind: Duration,
}

impl CopyTime {
    pub(super) fn read<R: Runtime>() -> CopyTime {
        let now = R::boot_time();
        CopyTime { now, behind: now.since(R::now()) }
    }

    /// Whether the machine was suspended after `earlier`.
    fn has_slept_since(self, earlier: CopyTime) -> bool {
        self.behind > earlier.behind + NAP
    }
}

/// How current the copies are.
#[derive(Debug, Clone, Copy)]
pub(super) struct CacheFreshness {
    /// How long nobody has vouched for them.
    pub(super) age: Duration,
    pub(super) contact: LastContact,
    /// The highest index that the cluster is known to have reached.
    pub(super) reached: Index,
}

/// The views of an agent.
pub(super) struct SubscriptionCache {
    core: Mutex<CacheCore>,
    /// There are commands.
    new_commands: Notify,
    /// The highest index that clients of this agent were shown outside its views.
    seen: AtomicU64,
}

struct CacheCore {
    views: SubscribedViews,
    watched: BTreeMap<Query, watch::Sender<CachedView>>,
    /// For some of the watched views: the newest answer that the servers gave in place of the copy.
    shown: BTreeMap<Query, IndexMarks>,
    commands: VecDeque<CacheCommand>,
    /// When the subscription was last known not to have been slept through.
    awake: CopyTime,
}

impl SubscriptionCache {
    /// None yet.
    pub(super) fn new(time: CopyTime, tuning: &CacheTuning, seed: u64) -> SubscriptionCache {
        let tuning =
            SubscriptionTuning { fetch_interval: tuning.fetch_interval, fetch_burst: tuning.fetch_burst, ..SubscriptionTuning::default() };
        let core = CacheCore {
            views: SubscribedViews::new(time.now, tuning, seed),
            watched: BTreeMap::new(),
            shown: BTreeMap::new(),
            commands: VecDeque::new(),
            awake: time,
        };
        SubscriptionCache { core: Mutex::new(core), new_commands: Notify::new(), seen: AtomicU64::new(0) }
    }

    fn core(&self) -> MutexGuard<'_, CacheCore> {
        self.core.lock().expect("no panic while held")
    }

    /// See [`SubscribedViews::limit_fetches`].
    pub(super) fn limit_fetches(&self, tuning: &CacheTuning) {
        self.core().views.limit_fetches(tuning.fetch_interval, tuning.fetch_burst);
    }

    /// A client of this agent is shown `index`.
    pub(super) fn saw(&self, index: Index) {
        self.seen.fetch_max(index, Ordering::Relaxed);
    }

    pub(super) fn seen(&self) -> Index {
        self.seen.load(Ordering::Relaxed)
    }

    /// The cluster began anew at `index`.
    pub(super) fn forget_seen(&self, index: Index) {
        self.seen.store(index, Ordering::Relaxed);
        self.core().shown.clear();
    }

    /// The servers have answered in place of the copy of `view`. A copy that is wanted only later is made from a state
    /// that is at least as new.
    pub(super) fn note_shown(&self, view: Query, marks: IndexMarks) {
        let mut core = self.core();
        if core.watched.contains_key(&view) {
            let shown = core.shown.entry(view).or_insert(marks);
            *shown = IndexMarks { index: shown.index.max(marks.index), changed: shown.changed.max(marks.changed) };
        }
    }

    /// The copy of `view` has to do, whatever clients were shown.
    pub(super) fn forget_shown(&self, view: &Query) {
        self.core().shown.remove(view);
    }

    /// The index to tell of a copy with these marks; `None` if it lacks a change that clients were shown.
    ///
    /// An index may rise without a change: that of a service which is not there follows the other services, and no
    /// update is sent for that. Example: the copy has index 9, and the servers gave the same rows with 14. The copy is
    /// right as of 14 too, and 9 would take the client back.
    pub(super) fn index_to_tell(&self, view: &Query, copy: IndexMarks) -> Option<Index> {
        let shown = self.core().shown.get(view).copied().unwrap_or(copy);
        (copy.changed >= shown.changed).then_some(copy.index.max(shown.index))
    }

    /// How many views are held.
    pub(super) fn len(&self) -> usize {
        self.core().views.len()
    }

    /// A reader uses a view; where it appears.
    pub(super) fn want(&self, now: Instant, view: &Query) -> watch::Receiver<CachedView> {
        let mut core = self.core();
        let seen = self.seen();
        // Before the view is wanted: the question that this may lead to then asks for nothing older than clients have
        // seen.
        core.feed(now, SubscriberInput::Seen(seen));
        // A view may be refused as soon as it is wanted. Whoever subscribes first hears of it.
        let watched = core.watched.entry(view.clone()).or_insert_with(|| watch::channel(CachedView::Awaited).0).subscribe();
        core.feed(now, SubscriberInput::Want(view.clone()));
        self.announce(&core);
        watched
    }

    /// Something happened to the subscription.
    pub(super) fn feed(&self, now: Instant, input: SubscriberInput) {
        let mut core = self.core();
        core.feed(now, input);
        self.announce(&core);
    }

    /// Time passed.
    pub(super) fn fall_due(&self, now: Instant) {
        let mut core = self.core();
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
        self.core().views.poll_timeout()
    }

    /// Whether the machine was suspended since this was last asked. If so the subscription begins anew: its server has
    /// given it up, though the connection does not show it yet.
    pub(super) fn has_slept(&self, time: CopyTime) -> bool {
        let mut core = self.core();
        let slept = time.has_slept_since(core.awake);
        // Between the readings of the two clocks this process may have waited for a processor, which shows as less.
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
        // The subscription looks sound right after a suspended machine wakes, although its server has given it up.
        // Example: a laptop sleeps for an hour. Its first read must say that the copy is an hour old, not that it is
        // current.
        let age = if time.has_slept_since(core.awake) {
            // The task that keeps the copies current has yet to notice.
            self.new_commands.notify_one();
            time.now.since(contact.at)
        } else {
            core.views.age(time.now)
        };
        CacheFreshness { age, contact, reached: core.views.seen().max(self.seen()) }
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
                // Those who wait for it go elsewhere; who comes next finds another.
                SubscriberOutput::Refuse(view) | SubscriberOutput::Drop(view) => {
                    self.show(&view, CachedView::Refused);
                    self.watched.remove(&view);
                    self.shown.remove(&view);
                }
                SubscriberOutput::Fault(why) => tracing::warn!(why, "a server broke the rules of a subscription"),
            }
        }
    }

    fn show(&self, view: &Query, copy: CachedView) {
        if let Some(watched) = self.watched.get(view) {
            watched.send(copy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CopyTime, SubscriptionCache};
    use crate::config::CacheTuning;
    use crate::logic::query::{Query, RowFilter};
    use crate::model::Instant;
    use crate::state::IndexMarks;
    use std::time::Duration;

    fn view(service: &str) -> Query {
        Query::HealthService { service: service.to_owned(), choice: RowFilter::default() }
    }

    /// The servers have shown `web` with index 14, last changed at 7, and then with an older answer.
    fn cache() -> SubscriptionCache {
        let tuning = CacheTuning { http: true, streaming: true, publish: true, fetch_interval: Duration::ZERO, fetch_burst: 1 };
        let cache = SubscriptionCache::new(CopyTime { now: Instant::ZERO, behind: Duration::ZERO }, &tuning, 0);
        cache.want(Instant::ZERO, &view("web"));
        cache.note_shown(view("web"), IndexMarks { index: 14, changed: 7 });
        cache.note_shown(view("web"), IndexMarks::at(5));
        cache
    }

    #[test]
    fn a_copy_tells_no_lower_index_than_was_shown_and_none_if_it_lacks_a_change() {
        let told = |index, changed| cache().index_to_tell(&view("web"), IndexMarks { index, changed });
        assert_eq!([told(9, 7), told(20, 7), told(20, 20), told(6, 6)], [Some(14), Some(20), Some(20), None]);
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
