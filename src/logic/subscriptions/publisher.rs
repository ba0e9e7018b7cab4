//! A server's account of one subscription.

use super::answer_cache::{AnswerCache, AnswerVersion};
use super::delta::{Delta, HeldRows};
use super::wire::{SubscriptionChanges, ViewState, ViewUpdate, WantedView};
use super::{BATCH_BYTES, MAX_VIEWS};
use crate::acl::ANONYMOUS_TOKEN;
use crate::logic::access::AccessContext;
use crate::logic::query::Query;
use crate::model::simulation::is_at_bound;
use crate::model::{Index, Topic};
use crate::state::State;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A server's account of one subscription: what it was sent, hence what to send.
#[derive(Debug, Default)]
pub struct Publisher {
    views: BTreeMap<u64, PublishedQuery>,
    /// Numbers that were refused and not yet told so.
    refused: Vec<u64>,
    /// The view that is looked at first next time: after a batch that was full, those that did not get into it.
    next: u64,
    /// Views that may have changed, came or went since they were last looked at.
    due: BTreeSet<u64>,
}

#[derive(Debug)]
struct PublishedQuery {
    query: Query,
    last: LastSent,
}

/// What the subscriber has of a view.
#[derive(Debug)]
enum LastSent {
    /// What it says it has.
    Held(Option<HeldRows>),
    /// What it was sent.
    Sent(Arc<AnswerVersion>),
}

/// What [`Publisher::look`] found.
#[derive(Debug, PartialEq, Eq)]
pub struct PublishedChange {
    /// What to send.
    pub news: Vec<ViewUpdate>,
    /// The newest state that it shows.
    pub index: Index,
    /// Whether everything was looked at: if not, there may be more at once.
    pub all: bool,
    /// The views that were looked at, each with what makes it due again: nothing, if it is gone.
    pub topics: Vec<(u64, Vec<Topic>)>,
}

impl Publisher {
    /// Takes views in and out. Those beyond [`MAX_VIEWS`], and what is no view, are refused with the next batch.
    pub fn change(&mut self, changes: SubscriptionChanges) {
        for number in changes.remove {
            self.due.extend(self.views.remove(&number).map(|_| number));
        }
        for WantedView { number, query, holding } in changes.add {
            if query.is_view() && self.views.len() < MAX_VIEWS {
                self.views.insert(number, PublishedQuery { query, last: LastSent::Held(holding) });
                self.due.insert(number);
            } else if self.refused.len() < MAX_VIEWS {
                self.refused.push(number);
            }
        }
    }

    /// Views subscribed to.
    pub fn len(&self) -> usize {
        self.views.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// The topics of these views were touched.
    pub fn touch(&mut self, numbers: impl IntoIterator<Item = u64>) {
        self.due.extend(numbers);
    }

    /// Any view may have changed.
    pub fn touch_all(&mut self) -> &mut Publisher {
        self.due.extend(self.views.keys());
        self
    }

    /// What the subscriber does not have yet of the views that are due, in `state`, which has applied `index`. It
    /// counts as sent: a batch that is lost ends the subscription.
    pub fn look(&mut self, answers: &mut AnswerCache, index: Index, state: &State, access: &dyn AccessContext) -> PublishedChange {
        let refused = std::mem::take(&mut self.refused).into_iter();
        let mut found = PublishedChange {
            news: refused.map(|number| ViewUpdate { number, verdict: ViewState::Refused }).collect(),
            index,
            all: true,
            topics: Vec::new(),
        };
        let mut bytes = 0;
        // From where the last full batch stopped to the end, then from the start: otherwise views with low numbers that
        // change all the time would keep the others from ever being sent.
        while let Some(&number) = self.due.range(self.next..).next().or(self.due.first()) {
            if is_at_bound("view-batch", bytes, BATCH_BYTES, 1) {
                (found.all, self.next) = (false, number);
                break;
            }
            self.due.remove(&number);
            let mut topics = Vec::new();
            if let Some(shown) = self.views.get_mut(&number) {
                let version = answers.version(&shown.query, index, state, access);
                let is_filtered = version.as_ref().is_some_and(|(version, _)| version.answer.filtered);
                found.index = found.index.max(version.as_ref().map_or(0, |(_, shows)| *shows));
                topics.extend(shown.query.topics(state).into_iter().chain(Topic::of_rights(ANONYMOUS_TOKEN)));
                match version.map_or(PublishStep::Impossible, |(version, _)| shown.step_to(version)) {
                    PublishStep::None => {}
                    PublishStep::Delta(delta) => {
                        bytes += delta.len();
                        let verdict = if is_filtered { ViewState::Filtered(delta) } else { ViewState::Changed(delta) };
                        found.news.push(ViewUpdate { number, verdict });
                    }
                    PublishStep::Impossible => {
                        topics.clear();
                        self.views.remove(&number);
                        found.news.push(ViewUpdate { number, verdict: ViewState::Refused });
                    }
                }
            }
            found.topics.push((number, topics));
        }
        found
    }
}

/// What brings a subscriber to a version.
enum PublishStep {
    /// Nothing: it is there.
    None,
    Delta(Bytes),
    /// Its token is refused, or the version's rows are of a kind that no view has.
    Impossible,
}

impl PublishedQuery {
    fn step_to(&mut self, version: Arc<AnswerVersion>) -> PublishStep {
        let delta = match &self.last {
            LastSent::Sent(sent) if sent.serial == version.serial => return PublishStep::None,
            LastSent::Sent(sent) => match &version.step {
                // The subscriber has the version before this one, as nearly all do: they share the same encoded bytes.
                // One that missed a version gets a delta of its own.
                Some((from, delta)) if *from == sent.serial => Some(delta.clone()),
                Some(_) | None => Delta::between(&sent.answer, &version.answer).map(|delta| delta.encode()),
            },
            LastSent::Held(Some(holding)) => Delta::resumed(holding, &version.answer).map(|delta| delta.encode()),
            LastSent::Held(None) => version.whole(),
        };
        self.last = LastSent::Sent(version);
        delta.map_or(PublishStep::Impossible, PublishStep::Delta)
    }
}
