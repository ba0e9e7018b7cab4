//! Applies the batches that a subscription brings.

use super::{AnnouncedTransfer, SubscribedViews, SubscriptionLink};
use crate::results::{CopySize, ListStore};
use crate::subscriptions::{
    Delta, HiddenRows, HistoryMatch, LastContact, MalformedUpdate, RowsUpdate, SubscriberOutput,
    SubscriptionReply, UpdateBatch, ViewCopy, ViewId, ViewStamp, ViewState, ViewUpdate,
};
use crate::{Answer, Query, Rows};
use muster_model::Instant;
use std::sync::Arc;
use std::time::Duration;

/// Delay before a view that a server rejected is requested again.
const REFUSED: Duration = Duration::from_secs(60);

/// A cache that is at most this far behind, as after rebalancing, needs no resync to count as current.
const MAX_SEAMLESS_GAP: Duration = Duration::from_secs(1);

/// How long an announced batch may hold up the watchers of other views.
const MAX_TRANSFER_TIME: Duration = Duration::from_millis(500);

impl<S: ListStore> SubscribedViews<S> {
    pub(super) fn take_reply(&mut self, now: Instant, reply: SubscriptionReply) {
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
        let old = self.answer(&query);
        let old = old.as_deref();
        let apply = |delta: &[u8]| {
            let delta = Delta::decode(delta).map_err(|e| e.to_string())?;
            delta.apply(old).map_err(|e| e.to_string())
        };

        let delta_bytes = verdict.delta_bytes();
        let (mut answer, stamp) = match verdict {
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

        if matches!(*answer.rows, Rows::Grant(Ok(_)))
            && let Rows::Grant(Ok(grant)) = &mut *answer.rows
        {
            self.policy_texts.share(grant);
        }

        let size = self.size_of(&answer, old, delta_bytes);
        let answer = Arc::new(answer);
        while !(self.lists).write(|lists| lists.copies.fill(&query, answer.clone(), size)) {
            let Some(confirmed) = self.displaced_by(&query, size) else {
                self.give_up(now, query);
                return Ok(());
            };
            self.give_up(now, confirmed);
        }

        self.announce(query, id, answer, stamp);
        Ok(())
    }

    /// A confirmed view only saves work, so the newest gives way to a cached one, which answers in an outage.
    fn displaced_by(&self, view: &Query, size: CopySize) -> Option<Query> {
        let is_crowded_out = || self.lists.read(|lists| lists.copies.is_crowded_out(size));
        if view.is_confirmed_view() || !is_crowded_out() {
            return None;
        }

        let has_rows = |it: &&Query| it.is_confirmed_view() && self.answer(it).is_some();
        self.queries.values().rev().find(has_rows).cloned()
    }

    /// Measures outside the store, which other tasks wait for.
    fn size_of(&self, answer: &Answer, old: Option<&Answer>, delta_bytes: usize) -> CopySize {
        let known = |answer: &Answer| self.lists.read(|lists| lists.copies.size_of(answer));
        known(answer)
            .unwrap_or_else(|| CopySize::of(&answer.rows, old.and_then(known), delta_bytes))
    }

    fn announce(&mut self, query: Query, id: ViewId, answer: Arc<Answer>, stamp: ViewStamp) {
        let view = self
            .views
            .get_mut(&query)
            .expect("a number belongs to a view");
        if !query.is_confirmed_view() {
            return self
                .outputs
                .push_back(SubscriberOutput::Fill(query, answer));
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
    }

    fn refuse(&mut self, now: Instant, number: u64) {
        let Some(query) = self.queries.get(&number) else {
            return;
        };

        let view = self
            .views
            .get_mut(query)
            .expect("a number belongs to a view");
        self.lists.write(|lists| lists.copies.clear(query));
        (view.refused, view.copy) = (Some(now + REFUSED), None);
        self.outputs
            .push_back(SubscriberOutput::Refuse(query.clone()));
    }

    /// Refuses a view for whose rows this agent has no room.
    fn give_up(&mut self, now: Instant, query: Query) {
        // The server must drop it too, and its updates in flight no longer apply.
        self.renumber(query);
        self.unknown.remove(&self.last_number);
        self.refuse(now, self.last_number);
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
    pub(super) fn stall(&mut self, now: Instant) {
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
    pub(super) fn end_copies(&mut self) {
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
        let has_answers = cached.any(|(query, _)| self.answer(query).is_some());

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
}
