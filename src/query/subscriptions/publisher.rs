//! The server's side of a subscription.
//!
//! A view goes through these steps. Between them the driver holds no lock, so results may arrive in any order, and the
//! newest wins.
//!
//! ```text
//! touch ─▶ due ─▶ needs_result ─▶ looked up or evaluated at once ─▶ offer ─▶ ready ─▶ fill ─▶ sent
//!                      └─▶ defer ─▶ evaluated on a side thread ──────┘▲
//!                          a read ─▶ evaluated ─▶ confirm ────────────┘
//! ```

use super::batch::BatchBuilder;
use super::confirmed::{ConfirmationRequest, ConfirmedList, ViewConfirmation};
use super::deferred::{DeferredViews, RoundRobin};
use super::delta::HeldRows;
use super::version::{AnswerVersion, DeltaBase, PendingDelta};
use super::wire::{RowsUpdate, SubscriptionChanges, ViewStamp, ViewState, WantedView};
use super::{MAX_CONFIRMED_BYTES, MAX_CONFIRMED_BYTES_PER_AGENT, MAX_VIEWS};
use crate::results::{
    AuthorizedList, ListCost, Lists, NotServed, StatePosition, ViewResult, owner_of_view,
};
use crate::{Query, topics_of_grant};
use bytes::Bytes;
use muster_model::memory::{MemoryCharge, MemoryLedger};
use muster_model::simulation::reached;
use muster_model::{Instant, Topic};
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a cached view may wait for its evaluation. Meanwhile the agent takes its copy for current.
const MAX_EVALUATION_DELAY: Duration = Duration::from_secs(10);
/// The same once the token's permissions have changed, so that the copy may have rows which it must not see.
const MAX_SCOPE_DELAY: Duration = Duration::from_secs(1);

/// What a view takes besides its query and its digests: its places in the tables of the publisher and of the topics.
const VIEW_BYTES: usize = 1 << 10;

/// The server's state for one subscription: what was sent, and so what is left to send.
#[derive(Debug, Default)]
pub struct Publisher {
    ledger: MemoryLedger,
    views: BTreeMap<u64, PublishedQuery>,
    /// Rejected view numbers that have not been reported yet.
    refused: Vec<u64>,
    /// Views that were added, removed or possibly changed since they were last looked at.
    due: BTreeSet<u64>,
    /// The second queue is for filters that may take seconds, so that large lists do not wait behind them.
    deferred: [DeferredViews; 2],
    /// Views with a result that the subscriber lacks.
    ready: RoundRobin,
    /// Cached views without a first result, of which the subscriber may hold an old copy.
    unfilled: BTreeSet<u64>,
    held: HeldVersions,
    /// How many views are of a single key.
    key_views: usize,
    is_for_tokens_only: bool,
    /// Whether a request has named views.
    has_begun: bool,
    /// Whether the last batch was full.
    was_full: bool,
}

/// A view of a subscription. It is void once the view is removed, even if its number returns.
#[derive(Debug, Clone)]
pub struct NumberedView {
    number: u64,
    query: Arc<Query>,
}

impl NumberedView {
    /// What the view shows.
    pub fn query(&self) -> &Query {
        &self.query
    }
}

#[derive(Debug)]
struct PublishedQuery {
    query: Arc<Query>,
    last: LastSent,
    /// The result that the next update brings.
    ready: Option<ViewResult>,
    /// The state of the newest result that was offered.
    at: StatePosition,
    /// How many updates were sent.
    updates: u64,
    delivery: UpdateDelivery,
    charge: MemoryCharge,
}

/// When a view's changes are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UpdateDelivery {
    /// As they happen.
    Push,
    /// When a read asks for a confirmation. So a list that changes faster than it is polled costs no more than before.
    OnRead,
    /// Once, and then as for `OnRead`.
    Once,
}

/// What the subscriber has of a view.
#[derive(Debug)]
enum LastSent {
    /// The digests that it reported.
    Held(Option<HeldRows>),
    /// The version last sent.
    Sent(Arc<AnswerVersion>, ViewStamp),
}

/// The versions that the subscriber holds.
#[derive(Debug, Default)]
struct HeldVersions {
    /// The serial number of a version, and the number of a view that has it.
    holders: BTreeSet<(u64, u64)>,
    /// By serial number: how many confirmed views have it.
    confirmed: BTreeMap<u64, usize>,
    /// The size of those.
    confirmed_bytes: usize,
}

impl Publisher {
    /// A subscription without views, which charges `ledger`.
    pub fn new(ledger: MemoryLedger) -> Publisher {
        Publisher {
            ledger,
            ..Publisher::default()
        }
    }

    /// From now on, rejects all views but those of tokens. The agent then reads from the servers without delay.
    pub fn serve_only_tokens(&mut self) {
        self.is_for_tokens_only = true;
    }

    /// Adds and removes views. Invalid ones, those beyond [`MAX_VIEWS`] and those without room are rejected in the
    /// next batch.
    pub fn change(&mut self, changes: SubscriptionChanges) {
        for number in changes.remove {
            self.remove(number);
        }

        // A resuming agent leaves out the digests of a copy that is very long, or whose rows another view reports.
        let has_digests = changes.add.iter().any(|view| view.holding.is_some());
        let may_resume = !std::mem::replace(&mut self.has_begun, true) || has_digests;

        for WantedView {
            number,
            query,
            holding,
        } in changes.add
        {
            let is_served = match &query {
                Query::Acl(_) => true,
                _ => !self.is_for_tokens_only,
            };
            let is_valid = is_served && query.is_view() && self.views.len() < MAX_VIEWS;

            let bytes = view_bytes(&query, holding.as_ref());
            let charge = is_valid.then(|| self.ledger.try_charge(owner_of_view(&query), bytes));
            let Some(charge) = charge.flatten() else {
                if self.refused.len() < MAX_VIEWS {
                    self.refused.push(number);
                }
                continue;
            };

            self.remove(number);
            if may_resume && !query.is_confirmed_view() {
                self.unfilled.insert(number);
            }
            self.add(number, query, holding, charge);
        }
    }

    fn add(&mut self, number: u64, query: Query, holding: Option<HeldRows>, charge: MemoryCharge) {
        let is_confirmed = query.is_confirmed_view();
        let view = PublishedQuery {
            query: Arc::new(query),
            last: LastSent::Held(holding),
            ready: None,
            at: StatePosition::default(),
            updates: 0,
            delivery: match is_confirmed {
                true => UpdateDelivery::Once,
                false => UpdateDelivery::Push,
            },
            charge,
        };
        self.key_views += usize::from(view.is_of_one_key());
        self.views.insert(number, view);
        self.due.insert(number);
    }

    /// The number stays due, so that its topics are dropped.
    fn remove(&mut self, number: u64) {
        let Some(view) = self.views.remove(&number) else {
            return;
        };

        self.held.forget(number, &view);
        self.key_views -= usize::from(view.is_of_one_key());
        self.ready.remove(number);
        self.unfilled.remove(&number);
        self.deferred.iter_mut().for_each(|it| it.remove(number));
        self.due.insert(number);
    }

    fn refuse(&mut self, number: u64) {
        self.remove(number);
        self.refused.push(number);
    }

    /// Ends the subscription, and evicts the lists that had no other reader.
    pub fn close(self, lists: &mut Lists) {
        for view in self.views.into_values() {
            let key = view.newest().map(|version| version.key.clone());
            drop(view);
            key.inspect(|key| lists.release(key));
        }
    }

    /// Number of subscribed views.
    pub fn len(&self) -> usize {
        self.views.len()
    }

    /// Whether no view is subscribed.
    pub fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// Whether the agent must be told if this server lags.
    pub fn has_confirmed_views(&self) -> bool {
        !self.held.confirmed.is_empty()
    }

    /// Whether a change may be held back to batch it with later ones. The watchers of a key may be waiting for a lock.
    pub fn may_delay(&self) -> bool {
        self.key_views == 0
    }

    /// Whether a view is due, or has something to be sent.
    pub fn has_work(&self) -> bool {
        !self.due.is_empty() || !self.ready.is_empty() || !self.refused.is_empty()
    }

    /// Marks views as due because their topics fired.
    pub fn touch(&mut self, numbers: impl IntoIterator<Item = u64>) {
        self.due.extend(numbers);
    }

    /// Marks all views as due.
    pub fn touch_all(&mut self) -> &mut Publisher {
        self.due.extend(self.views.keys());
        self
    }

    /// The numbers that are due. Each needs its [`topics`](Self::topics) again, even if it has no view.
    pub fn take_due(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.due)
    }

    /// The view with this number.
    pub fn view(&self, number: u64) -> Option<NumberedView> {
        let query = self.views.get(&number)?.query.clone();
        Some(NumberedView { number, query })
    }

    /// The topics that make a view due again; none if it was removed.
    pub fn topics(&self, number: u64, state: &State) -> Vec<Topic> {
        let view = self.views.get(&number);
        view.map(|view| view.topics(state)).unwrap_or_default()
    }

    fn find(&mut self, view: &NumberedView) -> Option<&mut PublishedQuery> {
        let published = self.views.get_mut(&view.number);
        published.filter(|it| Arc::ptr_eq(&it.query, &view.query))
    }

    /// Whether a due view must be [offered](Self::offer) a result.
    pub fn needs_result(&mut self, view: &NumberedView, authorized: &AuthorizedList) -> bool {
        let ledger = self.ledger.clone();
        let Some(published) = self.find(view) else {
            return false;
        };
        if published.delivery != UpdateDelivery::OnRead {
            return true;
        }

        if published.ready.is_none()
            && published
                .newest()
                .is_some_and(|it| it.must_be_evicted(&ledger))
        {
            self.refuse(view.number);
            return false;
        }
        // Even without a reader, the agent must drop the rows that the token may no longer see.
        published.has_other_scope(authorized)
    }

    /// Queues a view whose evaluation is long. Returns whether the caller must start a worker, which takes
    /// [`next_deferred`](Self::next_deferred) until there is none.
    pub fn defer(
        &mut self,
        view: &NumberedView,
        authorized: &AuthorizedList,
        cost: ListCost,
        now: Instant,
    ) -> bool {
        let Some(published) = self.find(view) else {
            return false;
        };

        // A confirmed view answers no read without its server.
        let max_delay = match published.has_other_scope(authorized) {
            true => MAX_SCOPE_DELAY,
            false => MAX_EVALUATION_DELAY,
        };
        let deadline = (!view.query.is_confirmed_view()).then(|| now + max_delay);
        self.deferred[usize::from(cost.is_slow)].push(view.number, deadline)
    }

    /// When a deferred view becomes [overdue](Self::refuse_overdue).
    pub fn next_deadline(&self) -> Option<Instant> {
        self.first_to_expire().map(|(deadline, _)| deadline)
    }

    /// Rejects the cached views whose evaluation is too late, so that their agent asks the servers instead.
    pub fn refuse_overdue(&mut self, now: Instant) {
        while let Some((_, number)) = self.first_to_expire().filter(|(at, _)| *at <= now) {
            self.refuse(number);
        }
    }

    fn first_to_expire(&self) -> Option<(Instant, u64)> {
        let queues = self.deferred.iter();
        queues.filter_map(DeferredViews::next_deadline).min()
    }

    /// The next view for the worker of slow filters, or for the other one.
    pub fn next_deferred(&mut self, is_slow: bool) -> Option<NumberedView> {
        let number = self.deferred[usize::from(is_slow)].pop()?;
        Some(self.view(number).expect("a removed view leaves the queue"))
    }

    /// Makes `result` the view's next update, unless the subscriber has its rows or the view has had a newer one.
    pub fn offer(&mut self, view: &NumberedView, result: Result<ViewResult, NotServed>) {
        let Some(published) = self.find(view) else {
            return;
        };
        let Ok(result) = result else {
            return self.refuse(view.number);
        };
        if result.at < published.at {
            return;
        }

        published.at = result.at;
        if published.delivery == UpdateDelivery::Once {
            published.delivery = UpdateDelivery::OnRead;
        }

        if published.lacks(&result) {
            published.ready = Some(result);
            self.ready.insert(view.number);
        } else {
            published.ready = None;
            self.ready.remove(view.number);
        }
        self.unfilled.remove(&view.number);
    }

    /// Says what the agent needs for its `view` to be as new as `result`. `None` if the read needs its rows instead.
    pub fn confirm(
        &mut self,
        request: ConfirmationRequest,
        view: &NumberedView,
        result: Result<ViewResult, NotServed>,
    ) -> Option<ViewConfirmation> {
        self.find(view)?;
        let published = self.views.get_mut(&view.number)?;

        let result = result.ok();
        let Some(result) = result.filter(|it| self.held.has_room(published, &it.version)) else {
            // The next batch rejects it, unless the cause is gone by then. Its watchers then still need their updates.
            if published.delivery == UpdateDelivery::OnRead {
                published.delivery = UpdateDelivery::Once;
            }
            self.due.insert(view.number);
            return None;
        };

        // A view that begins to push needs its topics.
        if request.is_watched && published.delivery != UpdateDelivery::Push {
            published.delivery = UpdateDelivery::Push;
            self.due.insert(view.number);
        }

        let marks = result.stamp.marks;
        self.offer(view, Ok(result));

        let published = &self.views[&view.number];
        let is_behind = reached("awaited-view-update", published.ready.is_some());
        let updates = published.updates + u64::from(is_behind);
        Some(ViewConfirmation { updates, marks })
    }

    /// Whether the next batch must wait for an evaluation. The agent would take it as proof that its copies of the
    /// cached views are current.
    pub fn has_unfilled_views(&self) -> bool {
        !self.unfilled.is_empty()
    }

    /// Adds the ready updates to `batch`. If it returns a delta, pass its encoding to
    /// [`add_encoded`](Self::add_encoded) and call this again.
    pub fn fill(&mut self, batch: &mut BatchBuilder) -> Option<PendingDelta> {
        assert!(batch.pending.is_none(), "updates are added in their order");

        while self.ready.peek().is_some_and(|it| batch.has_room_for(it)) {
            let number = self.ready.pop().expect("it was just seen");
            if let Some(delta) = self.send(number, batch) {
                return Some(delta);
            }
        }

        for number in self.refused.drain(..) {
            batch.push(number, ViewState::Refused);
        }
        self.was_full = batch.is_full();
        None
    }

    /// Adds the delta that [`fill`](Self::fill) has returned. `None` if it could not be encoded.
    pub fn add_encoded(&mut self, batch: &mut BatchBuilder, delta: Option<Bytes>) {
        let (number, stamp) = batch.pending.take().expect("a delta was handed out");
        match delta {
            Some(bytes) => batch.push(number, ViewState::Stamped(stamp, RowsUpdate::Delta(bytes))),
            None => self.refuse(number),
        }
    }

    /// Whether the next batch is due at once, even if it is empty. After a full one the agent expects more, and takes
    /// its cache for outdated until it hears otherwise.
    pub fn owes_batch(&self) -> bool {
        self.was_full
    }

    /// Counts a ready view's update as sent, and adds it to `batch` unless its delta must be encoded first.
    fn send(&mut self, number: u64, batch: &mut BatchBuilder) -> Option<PendingDelta> {
        let view = self.views.get_mut(&number).expect("a ready view exists");
        let result = view.ready.take().expect("a ready view has a result");
        if !self.held.has_room(view, &result.version) {
            self.refuse(number);
            return None;
        }
        let holder = self.held.holder_of(&result.version);

        self.held.forget(number, view);
        let sent = LastSent::Sent(result.version.clone(), result.stamp);
        let from = match std::mem::replace(&mut view.last, sent) {
            LastSent::Held(holding) => {
                view.charge.resize(view_bytes(&view.query, None));
                DeltaBase::Reported(holding)
            }
            LastSent::Sent(version, _) => DeltaBase::Sent(version),
        };
        view.updates += 1;
        self.held.note(number, view);
        batch.reflect(result.at.index);

        let to = result.version;
        let is_unchanged = matches!(&from, DeltaBase::Sent(sent) if sent.serial == to.serial);
        let delta = PendingDelta { from, to };
        let rows = if is_unchanged {
            RowsUpdate::Unchanged
        } else if let Some(holder) = holder {
            reached("shared-view", true);
            RowsUpdate::SameAs(holder)
        } else {
            batch.pending = Some((number, result.stamp));
            return Some(delta);
        };

        batch.push(number, ViewState::Stamped(result.stamp, rows));
        None
    }
}

/// Its topics repeat the names in its query.
fn view_bytes(query: &Query, holding: Option<&HeldRows>) -> usize {
    let digests = holding.map_or(0, HeldRows::len);
    VIEW_BYTES + 2 * query.heap_bytes() + digests * size_of::<u64>()
}

impl PublishedQuery {
    fn is_of_one_key(&self) -> bool {
        matches!(self.query.confirmed_list(), Some(ConfirmedList::Entry(_)))
    }

    fn topics(&self, state: &State) -> Vec<Topic> {
        let mut topics = topics_of_grant(self.query.viewer(), state);
        if self.delivery == UpdateDelivery::Push {
            topics.extend(self.query.topics(state));
        }
        topics
    }

    /// The version that the subscriber has, or is about to get.
    fn newest(&self) -> Option<&Arc<AnswerVersion>> {
        match (&self.ready, &self.last) {
            (Some(ready), _) => Some(&ready.version),
            (None, LastSent::Sent(sent, _)) => Some(sent),
            (None, LastSent::Held(_)) => None,
        }
    }

    /// Whether the token's permissions select other rows than they did for that version.
    fn has_other_scope(&self, authorized: &AuthorizedList) -> bool {
        self.newest().is_some_and(|it| *it.key != authorized.key)
    }

    /// Whether the subscriber needs an update to have `result`.
    fn lacks(&self, result: &ViewResult) -> bool {
        let LastSent::Sent(version, stamp) = &self.last else {
            return true;
        };
        if version.serial != result.version.serial {
            return true;
        }

        // A confirmation carries the indexes, so they need an update only where they end a blocking query.
        let new = result.stamp;
        match self.query.confirmed_list() {
            None => *stamp != new,
            Some(list) => {
                let wakes = list.wakes_by_index() && stamp.marks.changed != new.marks.changed;
                wakes || (stamp.hidden, stamp.restored_at) != (new.hidden, new.restored_at)
            }
        }
    }
}

impl HeldVersions {
    fn holder_of(&self, version: &AnswerVersion) -> Option<u64> {
        let mut holders = self
            .holders
            .range((version.serial, 0)..=(version.serial, u64::MAX));
        holders.next().map(|(_, number)| *number)
    }

    /// Whether `view` may have `version` within the limits of confirmed views.
    fn has_room(&self, view: &PublishedQuery, version: &AnswerVersion) -> bool {
        if !view.query.is_confirmed_view() || self.confirmed.contains_key(&version.serial) {
            return true;
        }

        let replaced = match &view.last {
            LastSent::Sent(sent, _) => sent.bytes,
            LastSent::Held(_) => 0,
        };
        let bytes = version.bytes;
        bytes <= MAX_CONFIRMED_BYTES
            && self.confirmed_bytes - replaced + bytes <= MAX_CONFIRMED_BYTES_PER_AGENT
    }

    fn note(&mut self, number: u64, view: &PublishedQuery) {
        let LastSent::Sent(version, _) = &view.last else {
            return;
        };
        self.holders.insert((version.serial, number));

        if view.query.is_confirmed_view() {
            let count = self.confirmed.entry(version.serial).or_default();
            if *count == 0 {
                self.confirmed_bytes += version.bytes;
            }
            *count += 1;
        }
    }

    fn forget(&mut self, number: u64, view: &PublishedQuery) {
        let LastSent::Sent(version, _) = &view.last else {
            return;
        };
        self.holders.remove(&(version.serial, number));

        if view.query.is_confirmed_view() {
            let count = self
                .confirmed
                .get_mut(&version.serial)
                .expect("it was noted");
            *count -= 1;
            if *count == 0 {
                self.confirmed.remove(&version.serial);
                self.confirmed_bytes -= version.bytes;
            }
        }
    }
}
