//! The server's side of a subscription.

use super::answer_cache::{AnswerCache, AnswerVersion, ViewResult};
use super::confirmed::{ConfirmationRequest, ConfirmedList, ViewConfirmation};
use super::delta::{Delta, HeldRows};
use super::shared_list::AuthorizedView;
use super::wire::{RowsUpdate, SubscriptionChanges, ViewStamp, ViewState, ViewUpdate, WantedView};
use super::{BATCH_BYTES, MAX_CONFIRMED_BYTES, MAX_CONFIRMED_BYTES_PER_AGENT, MAX_VIEWS};
use crate::access::AccessContext;
use crate::{Answer, Query, topics_of_grant};
use bytes::Bytes;
use muster_model::simulation::{bound, is_at_bound, reached};
use muster_model::{Index, Topic};
use muster_state::{IndexMarks, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The server's state for one subscription: what was sent, and so what is left to send.
#[derive(Debug, Default)]
pub struct Publisher {
    views: BTreeMap<u64, PublishedQuery>,
    /// Rejected view numbers that have not been reported yet.
    refused: Vec<u64>,
    /// The view to evaluate first next time, so that those left out of a full batch get their turn.
    next: u64,
    /// Views that were added, removed or possibly changed since their last evaluation.
    due: BTreeSet<u64>,
    held: HeldVersions,
    /// How many views are of a single key.
    key_views: usize,
    is_for_tokens_only: bool,
    /// Whether the last evaluation filled a batch.
    was_full: bool,
}

#[derive(Debug)]
struct PublishedQuery {
    query: Query,
    last: LastSent,
    /// How many updates were sent.
    updates: u64,
    delivery: UpdateDelivery,
}

/// When a view's changes are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UpdateDelivery {
    /// As they happen.
    Push,
    /// When a read asks for a confirmation. So a list that changes faster than it is polled costs no more than before.
    OnRead,
    /// Such a read waits for the next update.
    Promised,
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

/// The result of [`Publisher::look`].
#[derive(Debug, PartialEq, Eq)]
pub struct PublishedChange {
    /// The updates to send.
    pub news: Vec<ViewUpdate>,
    /// The highest index that they reflect.
    pub index: Index,
    /// Whether all due views were evaluated. If not, more may be ready immediately.
    pub all: bool,
    /// The evaluated views, each with the topics that make it due again; none if it was removed.
    pub topics: Vec<(u64, Vec<Topic>)>,
}

/// A view cannot be served: its token is denied, it is too large, or views do not support its kind of rows.
struct NotServed;

impl Publisher {
    /// From now on, rejects all views but those of tokens. The agent then reads from the servers without delay.
    pub fn serve_only_tokens(&mut self) {
        self.is_for_tokens_only = true;
    }

    /// Adds and removes views. Invalid ones and those beyond [`MAX_VIEWS`] are rejected in the next batch.
    pub fn change(&mut self, changes: SubscriptionChanges) {
        for number in changes.remove {
            if self.remove(number).is_some() {
                self.due.insert(number);
            }
        }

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
            if !is_served || !query.is_view() || self.views.len() >= MAX_VIEWS {
                if self.refused.len() < MAX_VIEWS {
                    self.refused.push(number);
                }
                continue;
            }

            let delivery = if query.is_confirmed_view() {
                UpdateDelivery::Promised
            } else {
                UpdateDelivery::Push
            };
            let view = PublishedQuery {
                query,
                last: LastSent::Held(holding),
                updates: 0,
                delivery,
            };
            self.remove(number);
            self.key_views += usize::from(view.is_of_one_key());
            self.views.insert(number, view);
            self.due.insert(number);
        }
    }

    fn remove(&mut self, number: u64) -> Option<PublishedQuery> {
        let view = self.views.remove(&number)?;
        self.held.forget(number, &view);
        self.key_views -= usize::from(view.is_of_one_key());
        Some(view)
    }

    /// Ends the subscription, and evicts the lists that had no other subscriber.
    pub fn close(self, answers: &mut AnswerCache) {
        for view in self.views.into_values() {
            if let LastSent::Sent(version, _) = view.last {
                let list = version.list.clone();
                drop(version);
                answers.release(&list);
            }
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

    /// Whether a view waits for [`look`](Publisher::look).
    pub fn has_due_views(&self) -> bool {
        !self.due.is_empty()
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

    /// Says what the agent needs for its `view` to be as new as `state`, which is at `index`. If that is another
    /// update, the view becomes due. `None` if the read needs its rows instead.
    pub fn confirm(
        &mut self,
        (request, view): (ConfirmationRequest, &Query),
        answers: &mut AnswerCache,
        (index, state): (Index, &State),
        access: &dyn AccessContext,
    ) -> Option<ViewConfirmation> {
        let number = request.view.number;
        let published = self.views.get_mut(&number).filter(|it| it.query == *view)?;
        let list = view.confirmed_list()?;

        let authorized = AuthorizedView::of(view, state, access);
        let result = authorized.and_then(|view| answers.result(&view, Some(list), index, state));
        let Some(result) = result.filter(|result| self.held.has_room(published, &result.version))
        else {
            // The next batch rejects it, unless the cause is gone by then. Its watchers then still need their updates.
            if published.delivery == UpdateDelivery::OnRead {
                published.delivery = UpdateDelivery::Promised;
            }
            self.due.insert(number);
            return None;
        };

        let is_behind = reached("awaited-view-update", published.lacks(&result));
        let delivery = match published.delivery {
            _ if request.is_watched => UpdateDelivery::Push,
            UpdateDelivery::OnRead if is_behind => UpdateDelivery::Promised,
            same => same,
        };
        // A view that begins to push needs its topics.
        if is_behind || delivery != published.delivery {
            self.due.insert(number);
        }
        published.delivery = delivery;

        Some(ViewConfirmation {
            updates: published.updates + u64::from(is_behind),
            marks: result.stamp.marks,
        })
    }

    /// Computes the updates for the due views from `state`, which is at `index`. They count as sent: a lost batch ends
    /// the subscription.
    pub fn look(
        &mut self,
        answers: &mut AnswerCache,
        index: Index,
        state: &State,
        access: &dyn AccessContext,
    ) -> PublishedChange {
        let refusal = |number| ViewUpdate {
            number,
            verdict: ViewState::Refused,
        };
        let mut found = PublishedChange {
            news: self.refused.drain(..).map(refusal).collect(),
            index,
            all: true,
            topics: Vec::new(),
        };

        let mut bytes = 0;
        // Resume where the last full batch stopped and wrap around, so that busy low-numbered views cannot starve the
        // others.
        while let Some(&number) = self.due.range(self.next..).next().or(self.due.first()) {
            if is_at_bound("view-batch", bytes, BATCH_BYTES, 1) {
                (found.all, self.next) = (false, number);
                break;
            }
            self.due.remove(&number);

            match self.update(number, answers, (index, state), access) {
                Ok(None) => {}
                Ok(Some((verdict, valid_at))) => {
                    bytes += verdict.delta_bytes();
                    found.index = found.index.max(valid_at);
                    found.news.push(ViewUpdate { number, verdict });
                }
                Err(NotServed) => {
                    self.remove(number);
                    found.news.push(refusal(number));
                }
            }

            let topics = self.views.get(&number).map(|view| view.topics(state));
            found.topics.push((number, topics.unwrap_or_default()));
        }

        self.was_full = bytes >= bound("view-batch", BATCH_BYTES, 1);
        found
    }

    /// Whether the next batch is due at once, even if it is empty. After a full one the agent expects more, and takes
    /// its cache for outdated until it hears otherwise.
    pub fn owes_batch(&self) -> bool {
        self.was_full
    }

    /// The update that a view lacks, if any, and the index for which it is valid.
    fn update(
        &mut self,
        number: u64,
        answers: &mut AnswerCache,
        (index, state): (Index, &State),
        access: &dyn AccessContext,
    ) -> Result<Option<(ViewState, Index)>, NotServed> {
        let Some(view) = self.views.get_mut(&number) else {
            return Ok(None);
        };
        let authorized = AuthorizedView::of(&view.query, state, access).ok_or(NotServed)?;

        // Even without a reader, the agent must drop the rows that the token may no longer see.
        let has_same_scope =
            matches!(&view.last, LastSent::Sent(sent, _) if *sent.list == authorized.list);
        let is_evicted = matches!(&view.last, LastSent::Sent(sent, _) if answers.must_evict(sent));
        match view.delivery {
            UpdateDelivery::OnRead if is_evicted => return Err(NotServed),
            UpdateDelivery::OnRead if has_same_scope => return Ok(None),
            UpdateDelivery::Promised => view.delivery = UpdateDelivery::OnRead,
            UpdateDelivery::OnRead | UpdateDelivery::Push => {}
        }

        let result = answers.result(&authorized, view.query.confirmed_list(), index, state);
        let result = result
            .filter(|result| self.held.has_room(view, &result.version))
            .ok_or(NotServed)?;
        if !view.lacks(&result) {
            return Ok(None);
        }

        let verdict = view.stamped_update(&result, &self.held).ok_or(NotServed)?;

        self.held.forget(number, view);
        view.last = LastSent::Sent(result.version, result.stamp);
        view.updates += 1;
        self.held.note(number, view);
        Ok(Some((verdict, result.index)))
    }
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

    fn stamped_update(&self, result: &ViewResult, held: &HeldVersions) -> Option<ViewState> {
        let version = &result.version;
        let is_unchanged =
            matches!(&self.last, LastSent::Sent(sent, _) if sent.serial == version.serial);

        let rows = match held.holder_of(version) {
            _ if is_unchanged => RowsUpdate::Unchanged,
            Some(number) => {
                reached("shared-view", true);
                RowsUpdate::SameAs(number)
            }
            None => RowsUpdate::Delta(self.delta_to(version, version.answer.marks)?),
        };
        Some(ViewState::Stamped(result.stamp, rows))
    }

    /// The encoded delta to the rows of `version`, with `marks`.
    fn delta_to(&self, version: &AnswerVersion, marks: IndexMarks) -> Option<Bytes> {
        // Most subscribers have the previous version and share one encoding. One that missed a version gets its own.
        if marks == version.answer.marks {
            match (&self.last, &version.step) {
                (LastSent::Sent(sent, _), Some((from, step))) if *from == sent.serial => {
                    return Some(step.bytes.clone());
                }
                (LastSent::Held(None), _) => return version.whole(),
                _ => {}
            }
        }

        let answer = Answer {
            marks,
            ..version.answer.clone()
        };
        let delta = match &self.last {
            LastSent::Sent(sent, _) if sent.serial == version.serial => Delta::unchanged(&answer),
            LastSent::Sent(sent, _) => Delta::between(&sent.answer, &answer),
            LastSent::Held(Some(holding)) => Delta::resumed(holding, &answer),
            LastSent::Held(None) => Delta::whole(&answer),
        };
        Some(delta?.encode())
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
            LastSent::Sent(sent, _) => sent.size.bytes(),
            LastSent::Held(_) => 0,
        };
        let bytes = version.size.bytes();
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
                self.confirmed_bytes += version.size.bytes();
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
                self.confirmed_bytes -= version.size.bytes();
            }
        }
    }
}
