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

mod batches;

use super::confirmed::ViewCopy;
use super::delta::HeldRows;
use super::interface::{LastContact, SubscriberInput, SubscriberOutput, SubscriptionTuning};
use super::wire::{SubscriptionChanges, SubscriptionRequest, WantedView};
use super::{MAX_DIGESTS, MAX_NAME_LEN, NAMES_IN_REQUEST};
use crate::results::{ListStore, Lists};
use crate::{Answer, Query};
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
/// Between subscriptions that fail.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// An agent's views, whose rows it keeps in `S`. Deterministic for a given seed.
#[derive(Debug)]
pub struct SubscribedViews<S = Lists> {
    lists: S,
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
    /// No view expires before this time.
    sweep: Option<Instant>,
    outputs: VecDeque<SubscriberOutput>,
}

#[derive(Debug)]
struct SubscribedView {
    number: u64,
    used: Instant,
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

impl<S: ListStore> SubscribedViews<S> {
    /// Sets the fetch rate limit. An unchanged limit keeps its state.
    pub fn limit_fetches(&mut self, interval: Duration, burst: u32) {
        if (interval, burst) != (self.tuning.fetch_interval, self.tuning.fetch_burst) {
            (self.tuning.fetch_interval, self.tuning.fetch_burst) = (interval, burst);
            self.pace = RateLimit::new(interval, burst);
        }
    }

    /// Starts with no views.
    pub fn new(now: Instant, tuning: SubscriptionTuning, seed: u64, lists: S) -> Self {
        SubscribedViews {
            lists,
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
            sweep: None,
            outputs: VecDeque::new(),
        }
    }

    /// The cached result of a view.
    pub fn answer(&self, view: &Query) -> Option<Arc<Answer>> {
        self.lists.read(|lists| lists.copies.answer(view).cloned())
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
        let has_place = !too_long && (!is_full || (!is_confirmed && self.make_room(now)));
        if !has_place || !self.lists.write(|lists| lists.copies.add(&query)) {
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
        self.lists.write(|lists| lists.copies.remove(query));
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
            let answer = self.answer(query);
            let answer = answer.as_deref();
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

impl<S: ListStore> Machine for SubscribedViews<S> {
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
        (self.lists).read(|lists| lists.copies.check_invariants(self.views.keys()));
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
