//! Reads that an agent can answer without waiting.

use super::Subscriptions;
use super::subscription_cache::{CachedView, CopyTime};
use muster_acl::Rights;
use muster_model::Requester;
use muster_query::{Answer, Query, is_long};
use muster_raft::Raft;
use muster_runtime::{Runtime, timeout};
use std::sync::Arc;
use std::time::Duration;

/// How long a server waits to apply data that it knows exists. Replication takes one round trip; after that it serves
/// what it has.
const CATCH_UP: Duration = Duration::from_millis(200);

/// An answer from local data.
#[derive(Debug, Clone)]
pub(crate) struct LocalAnswer {
    pub(crate) answer: Arc<Answer>,
    /// How far behind the leader it may be.
    pub(crate) behind: Duration,
    /// How long ago a server last confirmed it.
    pub(crate) age: Duration,
}

impl<R: Runtime> Subscriptions<R> {
    /// Answers from a server's state or a client agent's cache, and subscribes to a missing view. `None` if there is no
    /// data, a server has not applied what its clients have seen, a long list must be evaluated or narrowed, or the
    /// token is unconfirmed.
    pub(crate) fn at_hand(&self, query: &Query, requester: &Requester) -> Option<LocalAnswer> {
        let rights = &self.cached_rights(requester)?.ok()?;
        match self.router.raft() {
            Some(raft) => {
                let view = raft.view();
                // Without a leader nothing newer will be applied, so waiting is pointless.
                let shown = view.index >= self.cache.seen() || !self.router.keeps_up(raft);
                if !shown {
                    return None;
                }
                self.viewed(raft, self.router.answers().answer_now(raft, query, rights)?)
            }
            None => {
                let (copy, is_whole) = self.copied(query, requester)?;
                if is_whole {
                    return Some(copy);
                }

                let answer = Arc::new(self.router.answers().narrow_now(query, &copy.answer)?);
                Some(LocalAnswer { answer, ..copy })
            }
        }
    }

    /// Like [`Subscriptions::at_hand`], after a short wait: for a long list, or for a server to apply what its clients
    /// have seen.
    pub(crate) async fn at_hand_soon(
        &self,
        query: &Query,
        requester: &Requester,
        rights: &Rights,
    ) -> Option<LocalAnswer> {
        let Some(raft) = self.router.raft() else {
            return self.narrowed_copy(query, requester).await;
        };
        // After a timeout the older data is served.
        drop(timeout::<R, _>(CATCH_UP, raft.reached(self.cache.seen())).await);

        let answer = self
            .router
            .answers()
            .answer_locally(raft, query, rights)
            .await?;
        self.viewed(raft, answer)
    }

    /// An `answer` from a server's state, with its age. `None` until it has had a leader, because it knows nothing of
    /// what was committed. The holder of a lock needs a linearizable read.
    fn viewed(&self, raft: &Raft<R>, answer: Answer) -> Option<LocalAnswer> {
        let behind = raft.last_contact()?;
        let age = if self.router.keeps_up(raft) {
            Duration::ZERO
        } else {
            behind
        };
        let answer = Arc::new(answer);

        answer
            .rows
            .followed_lock()
            .is_none()
            .then_some(LocalAnswer {
                answer,
                behind,
                age,
            })
    }

    /// `None` unless the copy is long, because [`Subscriptions::at_hand`] has narrowed any other.
    async fn narrowed_copy(&self, query: &Query, requester: &Requester) -> Option<LocalAnswer> {
        if !query.narrows() || !matches!(self.cached_rights(requester), Some(Ok(_))) {
            return None;
        }

        let (copy, _) = self.copied(query, requester)?;
        if !is_long(copy.answer.rows.count()) {
            return None;
        }

        let (answer, _) = Box::pin(self.router.answers().narrow(query, &copy.answer)).await;
        let answer = Arc::new(answer);
        Some(LocalAnswer { answer, ..copy })
    }

    /// The cached view that serves `query`, and whether that is the query itself.
    fn copied(&self, query: &Query, requester: &Requester) -> Option<(LocalAnswer, bool)> {
        let view = query.view()?;
        let is_whole_view = view == *query;
        let view = self.view_for(view, requester);
        let time = CopyTime::read::<R>();
        let held = match &*self.cache.want(time.now, &view).borrow() {
            CachedView::Held(answer) => answer.clone(),
            CachedView::Awaited | CachedView::Refused => return None,
        };
        let freshness = self.cache.freshness(time);
        let age = if freshness.is_current {
            Duration::ZERO
        } else {
            freshness.behind
        };

        let copy = LocalAnswer {
            answer: held,
            behind: freshness.behind,
            age,
        };
        Some((copy, is_whole_view))
    }
}
