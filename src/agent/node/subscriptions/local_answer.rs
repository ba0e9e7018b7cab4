//! What an agent can answer without waiting for anyone.

use super::Subscriptions;
use super::subscription_cache::{CachedView, CopyTime};
use crate::acl::Rights;
use crate::logic::access::answer_for;
use crate::logic::query::{Answer, Query};
use crate::model::Requester;
use crate::raft::Raft;
use crate::runtime::{Runtime, timeout};
use std::sync::Arc;
use std::time::Duration;

/// How long a server that knows of newer data than it has waits for it. Replication takes a round trip; beyond, what is
/// there will do.
const CATCH_UP: Duration = Duration::from_millis(200);

/// An answer that was at hand.
#[derive(Debug, Clone)]
pub(crate) struct LocalAnswer {
    pub(crate) answer: Arc<Answer>,
    /// How far behind the leader it may be.
    pub(crate) behind: Duration,
    /// How long nobody has vouched for it.
    pub(crate) age: Duration,
}

impl<R: Runtime> Subscriptions<R> {
    /// A server's published view, or a client agent's copy, which is asked for if there is none yet. `None` if neither
    /// is there, or a server has not applied yet what clients of it were shown, or the token is not known to be good.
    pub(crate) fn at_hand(&self, query: &Query, requester: &Requester) -> Option<LocalAnswer> {
        let rights = &self.cached_rights(requester)?.ok()?;
        match self.router.raft() {
            Some(raft) => {
                let view = raft.view();
                // Without a leader nothing newer will be applied, so there is no point in waiting for it.
                let shown = view.index >= self.cache.seen() || !self.router.keeps_up(raft);
                if shown { self.viewed(raft, query, rights) } else { None }
            }
            None => self.copied(query, requester),
        }
    }

    /// Like [`Subscriptions::at_hand`] on a server, after what was shown to clients is applied, or could not be soon.
    pub(crate) async fn at_hand_soon(&self, query: &Query, rights: &Rights) -> Option<LocalAnswer> {
        let raft = self.router.raft()?;
        // Whether it came or not: older data is an answer, too.
        drop(timeout::<R, _>(CATCH_UP, raft.reached(self.cache.seen())).await);
        self.viewed(raft, query, rights)
    }

    /// What a server has; `None` before it heard of a leader, for until then it knows nothing of what was decided.
    fn viewed(&self, raft: &Raft<R>, query: &Query, rights: &Rights) -> Option<LocalAnswer> {
        let behind = raft.last_contact()?;
        let age = if self.router.keeps_up(raft) { Duration::ZERO } else { behind };
        Some(LocalAnswer { answer: Arc::new(answer_for(query, &raft.view().state, rights, self.router.access()).ok()?), behind, age })
    }

    fn copied(&self, query: &Query, requester: &Requester) -> Option<LocalAnswer> {
        let view = query.view()?;
        let is_whole_view = view == *query;
        let view = self.view_for(view, requester);
        let time = CopyTime::read::<R>();
        let held = match &*self.cache.want(time.now, &view).borrow() {
            CachedView::Held(answer) => answer.clone(),
            CachedView::Awaited | CachedView::Refused => return None,
        };
        let freshness = self.cache.freshness(time);
        let unvouched = if freshness.contact.known_leader { Duration::ZERO } else { freshness.contact.last_contact };
        Some(LocalAnswer {
            answer: if is_whole_view { held } else { Arc::new(query.narrow(&held)) },
            behind: freshness.contact.last_contact + time.now.since(freshness.contact.at),
            age: freshness.age + unvouched,
        })
    }
}
