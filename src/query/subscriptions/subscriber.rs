//! The agent's side of a subscription: the wanted views and their contents.
//!
//! One long poll to one server serves all views. Example, with the indexes exchanged:
//!
//! ```text
//! reader wants `web`        ask {no id, seen 40, add web}           ─▶ server
//!                           ◀─ batch {id 7, index 52, web: all rows}
//!                           ask {id 7, seen 52}                     ─▶ blocks until a change
//! reader wants `db`         change {id 7, add db}                   ─▶ alongside the long poll
//!                           ◀─ batch {id 7, index 58, db: all rows}
//! the server stops          no response: back off, then
//!                           ask {no id, seen 58, add web and db with digests of the rows held} ─▶ another server
//!                           ◀─ batch {id 3, index 61, web: what changed}
//! ```
//!
//! `seen` never goes back for readers: a server that has applied less than 58 must catch up before it responds, or the
//! agent moves to another.
//!
//! After an outage, a new subscription may need several requests to name the views, and several batches to update
//! them. The cache keeps its age until that *resync* is over, because a view that is still waiting is as old as before.

use super::confirmed::{ViewCopy, ViewId};
use super::delta::{Delta, HeldRows};
use super::interface::{LastContact, SubscriberInput, SubscriberOutput, SubscriptionTuning};
use super::view_memory::ViewMemory;
use super::wire::{
    HiddenRows, HistoryMatch, RowsUpdate, SubscriptionChanges, SubscriptionReply,
    SubscriptionRequest, UpdateBatch, ViewStamp, ViewState, ViewUpdate, WantedView,
};
use super::{MAX_DIGESTS, MAX_NAME_LEN, MalformedUpdate, NAMES_IN_REQUEST};
use crate::{Answer, Query, Rows};
use muster_acl::PolicyTexts;
use muster_model::simulation::{bound, is_at_bound};
use muster_model::{Backoff, Deadline, Index, Instant, Machine, codec};
use muster_route::rate_limit::RateLimit;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// A view used within this time is not evicted for another.
const WARM: Duration = Duration::from_secs(60);
/// Delay before a view that a server rejected is requested again.
const REFUSED: Duration = Duration::from_secs(60);

/// A cache that is at most this far behind, as after rebalancing, needs no resync to count as current.
const MAX_SEAMLESS_GAP: Duration = Duration::from_secs(1);

/// How long an announced batch may hold up the watchers of other views.
const MAX_TRANSFER_TIME: Duration = Duration::from_millis(500);
/// Between subscriptions that fail.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// An agent's views. Deterministic for a given seed.
#[derive(Debug)]
pub struct SubscribedViews {
    tuning: SubscriptionTuning,
    rng: ChaCha8Rng,
    pace: RateLimit,
    views: BTreeMap<Query, SubscribedView>,
    queries: BTreeMap<u64, Query>,
    last_number: u64,
    seen: Index,
    /// The value of `seen` in the pending request.
    floor: Index,
    link: SubscriptionLink,
    /// View numbers that the server has yet to learn about: added or dropped.
    unknown: BTreeSet<u64>,
    dropped: Vec<u64>,
    /// Whether a change request is in flight.
    changing: bool,
    backoff: Backoff,
    contact: LastContact,
    /// How many more batches the resync can take. Each updates at least one view, in turn.
    resync_batches: usize,
    /// How many of the views are confirmed ones.
    confirmed_views: usize,
    /// Whether the last batch said that its server lags.
    is_lagging: bool,
    transfer: Option<AnnouncedTransfer>,
    policy_texts: PolicyTexts,
    memory: ViewMemory,
    /// No view expires before this time.
    sweep: Option<Instant>,
    outputs: VecDeque<SubscriberOutput>,
}

#[derive(Debug)]
struct SubscribedView {
    number: u64,
    used: Instant,
    answer: Option<Arc<Answer>>,
    refused: Option<Instant>,
    /// The current version of a confirmed view. `None` until this subscription has sent one.
    copy: Option<Arc<ViewCopy>>,
}

/// A large batch that is on its way.
#[derive(Debug)]
struct AnnouncedTransfer {
    /// The views that it is large for. Their readers would get the rows no sooner from a server.
    numbers: BTreeSet<u64>,
    /// When the other confirmed views are suspended. `None` once they are.
    stalls_at: Option<Instant>,
}

/// The state of the subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SubscriptionLink {
    /// No views are wanted.
    Idle,
    /// A long poll is pending. `id` is `None` for the first.
    Asking { id: Option<u64> },
    /// Waiting before the next request.
    Resting { id: Option<u64>, until: Instant },
}

impl SubscribedViews {
    /// Sets the fetch rate limit. An unchanged limit keeps its state.
    pub fn limit_fetches(&mut self, interval: Duration, burst: u32) {
        if (interval, burst) != (self.tuning.fetch_interval, self.tuning.fetch_burst) {
            (self.tuning.fetch_interval, self.tuning.fetch_burst) = (interval, burst);
            self.pace = RateLimit::new(interval, burst);
        }
    }

    /// Starts with no views.
    pub fn new(now: Instant, tuning: SubscriptionTuning, seed: u64) -> SubscribedViews {
        SubscribedViews {
            pace: RateLimit::new(tuning.fetch_interval, tuning.fetch_burst),
            tuning,
            rng: ChaCha8Rng::seed_from_u64(seed),
            views: BTreeMap::new(),
            queries: BTreeMap::new(),
            last_number: 0,
            seen: 0,
            floor: 0,
            link: SubscriptionLink::Idle,
            unknown: BTreeSet::new(),
            dropped: Vec::new(),
            changing: false,
            backoff: BACKOFF,
            contact: LastContact {
                at: now,
                ..LastContact::default()
            },
            resync_batches: 0,
            confirmed_views: 0,
            is_lagging: false,
            transfer: None,
            policy_texts: PolicyTexts::default(),
            memory: ViewMemory::default(),
            sweep: None,
            outputs: VecDeque::new(),
        }
    }

    /// The cached result of a view.
    pub fn answer(&self, view: &Query) -> Option<&Arc<Answer>> {
        self.views.get(view)?.answer.as_ref()
    }

    /// Number of views.
    pub fn len(&self) -> usize {
        self.views.len()
    }

    /// Whether there are no views.
    pub fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// Whether there is a view that may answer without a server.
    pub fn has_cached_views(&self) -> bool {
        self.views.len() > self.confirmed_views
    }

    /// Whether a confirmed view that is suspended or new is likely to be filled within a round trip.
    pub fn is_filling(&self) -> bool {
        matches!(self.link, SubscriptionLink::Asking { .. }) && !self.is_lagging
    }

    /// Time since a server last confirmed the cached data; zero while a subscription is live.
    pub fn age(&self, now: Instant) -> Duration {
        match self.link {
            SubscriptionLink::Asking { id: Some(_) } if self.resync_batches == 0 => Duration::ZERO,
            SubscriptionLink::Asking { .. }
            | SubscriptionLink::Resting { .. }
            | SubscriptionLink::Idle => now.since(self.contact.at),
        }
    }

    /// The highest index that this agent knows its cluster to have reached.
    pub fn seen(&self) -> Index {
        self.seen
    }

    /// The freshness reported with the last batch.
    pub fn contact(&self) -> LastContact {
        self.contact
    }

    fn want(&mut self, now: Instant, query: Query) {
        if let Some(view) = self.views.get_mut(&query) {
            view.used = now;
            if view.refused.is_some_and(|until| until > now) {
                return self.outputs.push_back(SubscriberOutput::Refuse(query));
            }
            // The rejection has expired: request the view again.
            if view.refused.take().is_some() {
                self.unknown.insert(view.number);
                self.tell(now);
            }
            return;
        }
        let too_long = codec::encode(0, &query).len() > MAX_NAME_LEN;
        let is_confirmed = query.is_confirmed_view();
        let is_full = is_at_bound("view-count", self.views.len(), self.tuning.most, 2);
        // A confirmed view only saves work, so it never displaces another.
        if too_long || (is_full && (is_confirmed || !self.make_room(now))) {
            return self.outputs.push_back(SubscriberOutput::Refuse(query));
        }
        self.confirmed_views += usize::from(is_confirmed);
        self.last_number += 1;
        let number = self.last_number;
        let drop_at = now + query.view_life();
        self.sweep = Some(self.sweep.map_or(drop_at, |sweep| sweep.min(drop_at)));
        self.queries.insert(number, query.clone());
        self.views.insert(
            query,
            SubscribedView {
                number,
                used: now,
                answer: None,
                refused: None,
                copy: None,
            },
        );
        self.unknown.insert(number);
        self.tell(now);
    }

    /// Evicts the least recently used confirmed view, or else the least recently used view unless it is still warm.
    fn make_room(&mut self, now: Instant) -> bool {
        let oldest = self
            .views
            .iter()
            .min_by_key(|(query, view)| (!query.is_confirmed_view(), view.used, view.number));
        let warm = || bound("view-count", WARM, Duration::from_secs(1));
        match oldest
            .filter(|(query, view)| query.is_confirmed_view() || now.since(view.used) >= warm())
            .map(|(query, _)| query.clone())
        {
            Some(query) => {
                self.remove(&query);
                true
            }
            None => false,
        }
    }

    /// The last view stays until it expires, which also ends the subscription.
    fn release(&mut self, query: &Query) {
        if self.views.len() > 1 {
            self.remove(query);
        }
    }

    fn remove(&mut self, query: &Query) {
        let Some(view) = self.views.remove(query) else {
            return;
        };
        self.queries.remove(&view.number);
        view.answer.inspect(|answer| self.memory.release(answer));
        self.confirmed_views -= usize::from(query.is_confirmed_view());
        // The server needs a removal only for a view that it knows.
        if !self.unknown.remove(&view.number) {
            self.dropped.push(view.number);
        }
        self.outputs
            .push_back(SubscriberOutput::Drop(query.clone()));
    }

    /// Sends pending view changes to the server.
    fn tell(&mut self, now: Instant) {
        match self.link {
            SubscriptionLink::Idle => self.ask_when_due(now, None),
            SubscriptionLink::Asking { id: Some(id) }
                if !self.changing && !self.unknown.is_empty() =>
            {
                self.changing = true;
                let changes = self.next_changes();
                self.outputs
                    .push_back(SubscriberOutput::Change(SubscriptionRequest {
                        subscription: Some(id),
                        seen: self.seen,
                        changes,
                    }));
            }
            SubscriptionLink::Asking { .. } | SubscriptionLink::Resting { .. } => {}
        }
    }

    fn ask_when_due(&mut self, now: Instant, id: Option<u64>) {
        let until = self.pace.next(now);
        if until > now {
            self.link = SubscriptionLink::Resting { id, until };
        } else {
            self.ask(now, id);
        }
    }

    fn ask(&mut self, now: Instant, id: Option<u64>) {
        // A new subscription knows nothing of the old one, so every view is named again.
        if id.is_none() {
            self.unknown = self
                .views
                .values()
                .filter(|view| view.refused.is_none())
                .map(|view| view.number)
                .collect();
            self.dropped.clear();
            self.changing = false;
            self.is_lagging = false;
        }
        self.pace.spend(now);
        self.link = SubscriptionLink::Asking { id };
        // Do not repeat what a change in flight already carries.
        let changes = if self.changing {
            SubscriptionChanges::default()
        } else {
            self.next_changes()
        };
        self.floor = self.seen;
        self.outputs
            .push_back(SubscriberOutput::Ask(SubscriptionRequest {
                subscription: id,
                seen: self.seen,
                changes,
            }));
    }

    /// The pending view changes that fit into one request.
    fn next_changes(&mut self) -> SubscriptionChanges {
        let mut changes = SubscriptionChanges {
            add: Vec::new(),
            remove: std::mem::take(&mut self.dropped),
        };
        // Digests are short. A new salt each time keeps a collision from persisting.
        let salt = self.rng.random();
        let mut digests = 0;
        // Of the views that share their rows, the first reports them. The server refers the others to it.
        let mut reported_rows = BTreeSet::new();
        while let Some(number) = self.unknown.first().copied()
            && !is_at_bound("view-names", changes.add.len(), NAMES_IN_REQUEST, 1)
        {
            let query = &self.queries[&number];
            let answer = self.views[query].answer.as_deref();
            let answer = answer.filter(|answer| !reported_rows.contains(&answer.rows.address()));
            let size = answer.map_or(0, HeldRows::size);
            let holding = answer.filter(|_| size <= MAX_DIGESTS);
            // This one would make the request too long: it goes with the next.
            if holding.is_some() && digests + size > MAX_DIGESTS {
                break;
            }
            digests += holding.map_or(0, |_| size);
            reported_rows.extend(holding.map(|answer| answer.rows.address()));
            changes.add.push(WantedView {
                number,
                query: query.clone(),
                holding: holding.map(|answer| HeldRows::of(salt, answer)),
            });
            self.unknown.remove(&number);
        }
        changes
    }

    fn take_reply(&mut self, now: Instant, reply: SubscriptionReply) {
        let SubscriptionLink::Asking { id } = self.link else {
            return;
        };
        match reply {
            SubscriptionReply::Batch(batch) if id.is_some() && batch.is_announcement() => {
                self.transfer.get_or_insert(AnnouncedTransfer {
                    numbers: batch.news.iter().map(|update| update.number).collect(),
                    stalls_at: Some(now + MAX_TRANSFER_TIME),
                });

                // The batch was made for the previous request.
                let floor = self.floor;
                self.ask(now, id);
                self.floor = floor;
            }
            SubscriptionReply::Batch(batch) => match self.take(now, id, batch) {
                Ok(id) => {
                    self.backoff.reset();
                    self.ask_when_due(now, Some(id));
                    self.tell(now);
                }
                Err(fault) => {
                    self.outputs.push_back(SubscriberOutput::Fault(fault));
                    self.fail(now);
                }
            },
            SubscriptionReply::Unknown | SubscriptionReply::Behind | SubscriptionReply::Full => {
                self.fail(now)
            }
        }
    }

    /// Applies a batch, and returns the subscription ID to continue with.
    fn take(&mut self, now: Instant, id: Option<u64>, batch: UpdateBatch) -> Result<u64, String> {
        if id.is_some_and(|id| id != batch.subscription) {
            return Err(format!(
                "subscription {id:?} was answered as {}",
                batch.subscription
            ));
        }
        match batch.history {
            HistoryMatch::Same if batch.index < self.floor => {
                return Err(format!(
                    "index {} was sent to an agent that has seen {}",
                    batch.index, self.floor
                ));
            }
            HistoryMatch::Same => self.seen = self.seen.max(batch.index),
            // A confirmed leader reports a rebuilt cluster. Only then may the index go back.
            HistoryMatch::Anew => self.seen = batch.index,
        }

        if id.is_none() {
            self.begin_resync(now);
        }
        let is_full = batch.is_full();

        let is_lagging =
            !batch.known_leader || batch.news.iter().any(|it| it.verdict == ViewState::Lagging);
        self.set_lagging(is_lagging);

        // A partly applied batch is harmless: the next subscription reports what each view holds.
        for ViewUpdate { number, verdict } in batch.news {
            let id = ViewId {
                subscription: batch.subscription,
                number,
            };
            self.update(now, id, verdict)?;
        }

        self.give_up_excess(now);
        self.end_transfer();
        self.advance_resync(is_full);
        if self.resync_batches == 0 {
            self.contact = LastContact {
                at: now,
                known_leader: batch.known_leader,
                last_contact: batch.last_contact,
            };
        }
        Ok(batch.subscription)
    }

    fn update(&mut self, now: Instant, id: ViewId, verdict: ViewState) -> Result<(), String> {
        // Skip views that were dropped meanwhile.
        let Some(query) = self.queries.get(&id.number).cloned() else {
            return Ok(());
        };
        let old = self.views[&query].answer.as_deref();
        let apply = |delta: &[u8]| {
            let delta = Delta::decode(delta).map_err(|e| e.to_string())?;
            delta.apply(old).map_err(|e| e.to_string())
        };

        let delta_bytes = verdict.delta_bytes();
        let (answer, stamp) = match verdict {
            ViewState::Changed(_) | ViewState::Filtered(_) => {
                return Err(MalformedUpdate("it has no stamp").to_string());
            }
            ViewState::Stamped(stamp, update) => {
                let rows = match update {
                    RowsUpdate::Delta(delta) => apply(&delta)?.rows,
                    RowsUpdate::Unchanged => {
                        let never_sent = MalformedUpdate("it keeps rows that were never sent");
                        old.ok_or(never_sent.to_string())?.rows.clone()
                    }
                    RowsUpdate::SameAs(other) => {
                        match self.queries.get(&other).and_then(|it| self.answer(it)) {
                            Some(other) => other.rows.clone(),
                            // It was dropped before the server knew.
                            None => {
                                self.renumber(query);
                                return Ok(());
                            }
                        }
                    }
                };
                let filtered = stamp.hidden != HiddenRows::None;
                (
                    Answer {
                        marks: stamp.marks,
                        rows,
                        filtered,
                    },
                    stamp,
                )
            }
            ViewState::Refused => {
                self.refuse(now, id.number);
                return Ok(());
            }
            ViewState::Lagging | ViewState::Announced => return Ok(()),
        };

        self.memory.hold(&answer, old, delta_bytes);
        old.inspect(|old| self.memory.release(old));
        self.fill(query, id, answer, stamp)
    }

    fn fill(
        &mut self,
        query: Query,
        id: ViewId,
        mut answer: Answer,
        stamp: ViewStamp,
    ) -> Result<(), String> {
        if matches!(*answer.rows, Rows::Grant(Ok(_)))
            && let Rows::Grant(Ok(grant)) = &mut *answer.rows
        {
            self.policy_texts.share(grant);
        }

        let view = self
            .views
            .get_mut(&query)
            .expect("a number belongs to a view");
        let answer = view.answer.insert(Arc::new(answer)).clone();
        if !query.is_confirmed_view() {
            self.outputs
                .push_back(SubscriberOutput::Fill(query, answer));
            return Ok(());
        }

        let copy = Arc::new(ViewCopy {
            id,
            updates: view.copy.as_ref().map_or(0, |copy| copy.updates) + 1,
            answer: Answer::clone(&answer),
            stamp,
        });
        view.copy = Some(copy.clone());
        if !self.is_lagging {
            self.outputs
                .push_back(SubscriberOutput::Advance(query, copy));
        }
        Ok(())
    }

    fn refuse(&mut self, now: Instant, number: u64) {
        let Some(query) = self.queries.get(&number) else {
            return;
        };

        let view = self
            .views
            .get_mut(query)
            .expect("a number belongs to a view");
        view.answer.take().inspect(|it| self.memory.release(it));
        (view.refused, view.copy) = (Some(now + REFUSED), None);
        self.outputs
            .push_back(SubscriberOutput::Refuse(query.clone()));
    }

    /// Refuses views until the rest fit into the agent's memory. The newest go first, so that a crowd of new filters
    /// displaces no view that is in use.
    fn give_up_excess(&mut self, now: Instant) {
        let max_bytes = self.tuning.max_bytes;

        for (is_confirmed, max_bytes) in [(true, max_bytes / 2), (false, max_bytes)] {
            while self.memory.bytes() > max_bytes
                && let Some(query) = self.newest_with_rows(is_confirmed)
            {
                // The server must drop it too, and its updates in flight no longer apply.
                self.renumber(query);
                self.unknown.remove(&self.last_number);
                self.refuse(now, self.last_number);
            }
        }
    }

    fn newest_with_rows(&self, is_confirmed: bool) -> Option<Query> {
        let has_rows = |query: &&Query| self.answer(query).is_some_and(|it| self.memory.counts(it));

        let of_kind = (self.queries.values()).filter(|it| it.is_confirmed_view() == is_confirmed);
        of_kind.rev().find(has_rows).cloned()
    }

    /// Requests a view again under a new number, so that the updates in flight for the old one are skipped.
    fn renumber(&mut self, query: Query) {
        let view = self
            .views
            .get_mut(&query)
            .expect("a number belongs to a view");
        self.last_number += 1;
        let old_number = std::mem::replace(&mut view.number, self.last_number);
        if view.copy.take().is_some() {
            self.outputs
                .push_back(SubscriberOutput::Suspend(query.clone()));
        }

        self.queries.remove(&old_number);
        self.unknown.remove(&old_number);
        self.dropped.push(old_number);
        self.queries.insert(self.last_number, query);
        self.unknown.insert(self.last_number);
    }

    /// Suspends the confirmed views while their server lags.
    fn set_lagging(&mut self, is_lagging: bool) {
        if std::mem::replace(&mut self.is_lagging, is_lagging) == is_lagging {
            return;
        }

        for (query, view) in &self.views {
            self.outputs
                .extend(view.copy.as_ref().map(|copy| match is_lagging {
                    true => SubscriberOutput::Suspend(query.clone()),
                    false => SubscriberOutput::Advance(query.clone(), copy.clone()),
                }));
        }
    }

    /// Suspends the confirmed views that wait behind a late batch.
    fn stall(&mut self, now: Instant) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        if transfer.stalls_at.take_if(|at| *at <= now).is_none() {
            return;
        }

        for (query, view) in &self.views {
            if view.copy.is_some() && !transfer.numbers.contains(&view.number) {
                self.outputs
                    .push_back(SubscriberOutput::Suspend(query.clone()));
            }
        }
    }

    /// Resumes those views.
    fn end_transfer(&mut self) {
        let has_stalled = self
            .transfer
            .take()
            .is_some_and(|it| it.stalls_at.is_none());
        if !has_stalled || self.is_lagging {
            return;
        }

        for (query, view) in &self.views {
            let copy = view.copy.clone();
            self.outputs
                .extend(copy.map(|copy| SubscriberOutput::Advance(query.clone(), copy)));
        }
    }

    /// Suspends the confirmed views, whose updates were counted in a subscription that has ended.
    fn end_copies(&mut self) {
        self.transfer = None;
        for (query, view) in &mut self.views {
            if view.copy.take().is_some() {
                self.outputs
                    .push_back(SubscriberOutput::Suspend(query.clone()));
            }
        }
    }

    fn begin_resync(&mut self, now: Instant) {
        let gap = now
            .since(self.contact.at)
            .saturating_add(self.contact.last_contact);
        let mut cached = self
            .views
            .iter()
            .filter(|(query, _)| !query.is_confirmed_view());
        let has_answers = cached.any(|(_, view)| view.answer.is_some());

        self.resync_batches = if has_answers && gap > MAX_SEAMLESS_GAP {
            self.views.len()
        } else {
            0
        };
    }

    /// Counts a batch. One that is not full leaves no update behind, of the views that the server knows.
    fn advance_resync(&mut self, is_full: bool) {
        let has_named_all = self.unknown.is_empty() && !self.changing;

        self.resync_batches = if has_named_all && !is_full {
            0
        } else {
            self.resync_batches.saturating_sub(1)
        };
    }

    /// Notes that the subscription was live until `now`. What its server has missed keeps growing without a leader.
    fn note_live_until(&mut self, now: Instant) {
        if self.resync_batches > 0 {
            return;
        }

        if !self.contact.known_leader {
            self.contact.last_contact += now.since(self.contact.at);
        }
        self.contact.at = now;
    }

    /// Handles a lost subscription: starts another after a backoff.
    fn fail(&mut self, now: Instant) {
        if let SubscriptionLink::Asking { id: Some(_) } = self.link {
            self.note_live_until(now);
        }
        self.changing = false;
        self.end_copies();
        let delay = self.backoff.next_delay(self.rng.random());
        let until = self.pace.next(now + delay);
        self.link = if self.views.is_empty() {
            SubscriptionLink::Idle
        } else {
            SubscriptionLink::Resting { id: None, until }
        };
    }

    /// Handles a failed change request by restarting the subscription.
    fn not_changed(&mut self, now: Instant) {
        if !self.changing {
            return;
        }
        self.changing = false;
        if self.link != SubscriptionLink::Idle {
            // The server may or may not have applied the change. A new subscription names every view, which is correct
            // either way.
            self.outputs.push_back(SubscriberOutput::HangUp);
            self.fail(now);
        }
    }

    fn changed(&mut self, now: Instant) {
        if std::mem::take(&mut self.changing) {
            self.tell(now);
        }
    }

    fn move_on(&mut self, now: Instant) {
        match self.link {
            SubscriptionLink::Asking { id: Some(_) }
            | SubscriptionLink::Resting { id: Some(_), .. } => {
                self.note_live_until(now);
                self.reset(now);
            }
            SubscriptionLink::Asking { id: None }
            | SubscriptionLink::Resting { id: None, .. }
            | SubscriptionLink::Idle => {}
        }
    }

    /// Handles a resume from suspension: the data is as old as the last batch. A pending first response may predate the
    /// suspension too.
    fn wake(&mut self, now: Instant) {
        match self.link {
            SubscriptionLink::Asking { .. } | SubscriptionLink::Resting { id: Some(_), .. } => {
                self.reset(now)
            }
            SubscriptionLink::Resting { id: None, .. } | SubscriptionLink::Idle => {}
        }
    }

    /// Abandons the subscription and starts a new one.
    fn reset(&mut self, now: Instant) {
        self.outputs.push_back(SubscriberOutput::HangUp);
        self.changing = false;
        self.end_copies();
        self.ask_when_due(now, None);
    }

    /// Evicts views that have been unused for too long.
    fn drop_unused(&mut self, now: Instant) {
        let over = |query: &Query, view: &SubscribedView| view.used + query.view_life() <= now;
        let unused: Vec<Query> = self
            .views
            .iter()
            .filter(|(query, view)| over(query, view))
            .map(|(query, _)| query.clone())
            .collect();
        unused.iter().for_each(|query| self.remove(query));
        self.sweep = self
            .views
            .iter()
            .map(|(query, view)| view.used + query.view_life())
            .min();
        if self.views.is_empty() && self.link != SubscriptionLink::Idle {
            self.link = SubscriptionLink::Idle;
            self.changing = false;
            self.dropped.clear();
            self.outputs.push_back(SubscriberOutput::HangUp);
        }
    }

    fn assert_drained(&self) {
        assert!(self.outputs.is_empty(), "outputs were not drained");
    }
}

impl Machine for SubscribedViews {
    type Input = SubscriberInput;
    type Output = SubscriberOutput;

    fn handle(&mut self, now: Instant, input: SubscriberInput) {
        self.assert_drained();
        match input {
            SubscriberInput::Want(query) => self.want(now, query),
            SubscriberInput::Seen(index) => self.seen = self.seen.max(index),
            SubscriberInput::Reply(reply) => self.take_reply(now, reply),
            SubscriberInput::Failed => {
                if let SubscriptionLink::Asking { .. } = self.link {
                    self.fail(now);
                }
            }
            SubscriberInput::Changed => self.changed(now),
            SubscriberInput::NotChanged => self.not_changed(now),
            SubscriberInput::Move => self.move_on(now),
            SubscriberInput::Woke => self.wake(now),
            SubscriberInput::Release(query) => self.release(&query),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.assert_drained();
        if self.sweep.is_some_and(|sweep| sweep <= now) {
            self.drop_unused(now);
        }
        self.stall(now);
        if let SubscriptionLink::Resting { id, until } = self.link
            && until <= now
        {
            self.ask(now, id);
        }
    }

    fn poll_output(&mut self) -> Option<SubscriberOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        let resting = match self.link {
            SubscriptionLink::Resting { until, .. } => Some(Deadline {
                at: until,
                reason: "ask a server",
            }),
            SubscriptionLink::Idle | SubscriptionLink::Asking { .. } => None,
        };
        let sweep = self.sweep.map(|at| Deadline {
            at,
            reason: "drop what is not used",
        });
        let stall = self
            .transfer
            .as_ref()
            .and_then(|it| it.stalls_at)
            .map(|at| Deadline {
                at,
                reason: "suspend the views behind a large batch",
            });
        resting
            .into_iter()
            .chain(sweep)
            .chain(stall)
            .min_by_key(|deadline| deadline.at)
    }

    fn check_invariants(&self) {
        assert!(
            self.views.len() <= self.tuning.most,
            "more than {} views",
            self.tuning.most
        );
        assert_eq!(
            self.views.len(),
            self.queries.len(),
            "each view has one number"
        );
        assert_eq!(
            self.confirmed_views,
            self.views
                .keys()
                .filter(|query| query.is_confirmed_view())
                .count(),
            "the confirmed views are counted"
        );
        let answers = self.views.values().filter_map(|view| view.answer.as_ref());
        assert_eq!(
            self.memory.views(),
            answers
                .filter(|it| !matches!(*it.rows, Rows::Grant(_)))
                .count(),
            "the memory of all rows is counted"
        );
        for (query, view) in &self.views {
            assert_eq!(
                self.queries.get(&view.number),
                Some(query),
                "a number leads back to its view"
            );
        }
        assert!(
            self.unknown
                .iter()
                .all(|number| self.queries.contains_key(number)),
            "only existing views are reported"
        );
        assert_eq!(
            self.sweep.is_some(),
            !self.views.is_empty(),
            "views are dropped in time, and nothing else is waited for"
        );
        assert!(
            self.link != SubscriptionLink::Idle || self.views.is_empty(),
            "somebody is asked as long as anything is wanted"
        );
    }
}
