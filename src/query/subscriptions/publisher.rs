//! The server's side of a subscription.

use super::answer_cache::{AnswerCache, AnswerVersion};
use super::delta::{Delta, HeldRows};
use super::wire::{SubscriptionChanges, ViewState, ViewUpdate, WantedView};
use super::{BATCH_BYTES, MAX_VIEWS};
use crate::access::AccessContext;
use crate::{Query, topics_of_grant};
use bytes::Bytes;
use muster_model::simulation::is_at_bound;
use muster_model::{Index, Topic};
use muster_state::State;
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
    is_for_tokens_only: bool,
}

#[derive(Debug)]
struct PublishedQuery {
    query: Query,
    last: LastSent,
}

/// What the subscriber has of a view.
#[derive(Debug)]
enum LastSent {
    /// The digests that it reported.
    Held(Option<HeldRows>),
    /// The version last sent.
    Sent(Arc<AnswerVersion>),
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

impl Publisher {
    /// From now on, rejects all views but those of tokens. The agent then reads from the servers without delay.
    pub fn serve_only_tokens(&mut self) {
        self.is_for_tokens_only = true;
    }

    /// Adds and removes views. Invalid ones and those beyond [`MAX_VIEWS`] are rejected in the next batch.
    pub fn change(&mut self, changes: SubscriptionChanges) {
        for number in changes.remove {
            self.due.extend(self.views.remove(&number).map(|_| number));
        }
        for WantedView {
            number,
            query,
            holding,
        } in changes.add
        {
            let is_served = !self.is_for_tokens_only || matches!(query, Query::Acl(_));
            if is_served && query.is_view() && self.views.len() < MAX_VIEWS {
                self.views.insert(
                    number,
                    PublishedQuery {
                        query,
                        last: LastSent::Held(holding),
                    },
                );
                self.due.insert(number);
            } else if self.refused.len() < MAX_VIEWS {
                self.refused.push(number);
            }
        }
    }

    /// Ends the subscription, and evicts the views that had no other subscriber.
    pub fn close(self, answers: &mut AnswerCache) {
        for PublishedQuery { query, last } in self.views.into_values() {
            drop(last);
            answers.release(&query);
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

    /// Marks views as due because their topics fired.
    pub fn touch(&mut self, numbers: impl IntoIterator<Item = u64>) {
        self.due.extend(numbers);
    }

    /// Marks all views as due.
    pub fn touch_all(&mut self) -> &mut Publisher {
        self.due.extend(self.views.keys());
        self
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
        let refused = std::mem::take(&mut self.refused).into_iter();
        let mut found = PublishedChange {
            news: refused
                .map(|number| ViewUpdate {
                    number,
                    verdict: ViewState::Refused,
                })
                .collect(),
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
            let mut topics = Vec::new();
            if let Some(shown) = self.views.get_mut(&number) {
                let version = answers.version(&shown.query, index, state, access);
                let is_filtered = version
                    .as_ref()
                    .is_some_and(|(version, _)| version.answer.filtered);
                found.index = found
                    .index
                    .max(version.as_ref().map_or(0, |(_, shows)| *shows));
                topics.extend(
                    shown
                        .query
                        .topics(state)
                        .into_iter()
                        .chain(topics_of_grant(shown.query.viewer(), state)),
                );
                match version.map_or(PublishStep::Impossible, |(version, _)| {
                    shown.step_to(version)
                }) {
                    PublishStep::None => {}
                    PublishStep::Delta(delta) => {
                        bytes += delta.len();
                        let verdict = if is_filtered {
                            ViewState::Filtered(delta)
                        } else {
                            ViewState::Changed(delta)
                        };
                        found.news.push(ViewUpdate { number, verdict });
                    }
                    PublishStep::Impossible => {
                        topics.clear();
                        self.views.remove(&number);
                        found.news.push(ViewUpdate {
                            number,
                            verdict: ViewState::Refused,
                        });
                    }
                }
            }
            found.topics.push((number, topics));
        }
        found
    }
}

/// What to send to bring a subscriber to a version.
enum PublishStep {
    /// Nothing: it is up to date.
    None,
    Delta(Bytes),
    /// Its token is denied, it is too large, or views do not support this kind of rows.
    Impossible,
}

impl PublishedQuery {
    fn step_to(&mut self, version: Arc<AnswerVersion>) -> PublishStep {
        let delta = match &self.last {
            LastSent::Sent(sent) if sent.serial == version.serial => return PublishStep::None,
            LastSent::Sent(sent) => match &version.step {
                // Most subscribers have the previous version and share one encoded delta. One that missed a version
                // gets its own.
                Some((from, delta)) if *from == sent.serial => Some(delta.bytes.clone()),
                Some(_) | None => {
                    Delta::between(&sent.answer, &version.answer).map(|delta| delta.encode())
                }
            },
            LastSent::Held(Some(holding)) => {
                Delta::resumed(holding, &version.answer).map(|delta| delta.encode())
            }
            LastSent::Held(None) => version.whole(),
        };
        self.last = LastSent::Sent(version);
        delta.map_or(PublishStep::Impossible, PublishStep::Delta)
    }
}
