//! Blocking queries whose index is ahead of this server.
//!
//! Either this server lags behind the one that served the client before, or the cluster was rebuilt: the client still
//! waits for index 5,000 while the new cluster is at 20. A normal wait would then miss every change up to 5,000. Only
//! the leader can distinguish the two cases, so this server asks it.

use super::CallOrigin;
use super::read::Reads;
use super::read::ViewProof;
use crate::wire::{Refusal, Relay};
use muster_api::read::ReadOptions;
use muster_model::simulation::is_planted;
use muster_model::{Index, Instant};
use muster_query::{Answer, Query};
use muster_raft::{Raft, View};
use muster_runtime::{Runtime, sleep, timeout};
use std::sync::Arc;
use std::time::Duration;

/// How long the response to a client of a rebuilt cluster is delayed. Clients reset when they see a lower index; one
/// that does not would otherwise send thousands of queries a second. A lagging server also waits this long to catch up
/// before it asks the leader.
const PAUSE: Duration = Duration::from_millis(400);
/// Retry delay when the leader is unreachable.
const AGAIN: Duration = Duration::from_secs(1);

/// Whether `index` is ahead of `view`. An empty state reports index 1.
pub(super) fn is_beyond(index: Index, view: &View) -> bool {
    index > view.state.last_change().max(1)
}

enum IndexLookup {
    /// This server has reached it, so the read proceeds normally.
    Here(Arc<View>),
    /// The cluster never reached it.
    Nowhere,
    /// The wait has ended first, by its timeout or by a shutdown.
    Unknown,
}

impl IndexLookup {
    /// Whether this server's own state would undo what it has told the client. `is_relayed` says that the client got
    /// the index from here, over a detour.
    fn would_go_back(&self, is_relayed: bool) -> bool {
        matches!(self, IndexLookup::Unknown) && is_relayed
    }
}

impl<R: Runtime> Reads<'_, R> {
    /// Answers a read whose index is ahead of the leader, and so of every server.
    pub(super) async fn answer_after_pause(
        self,
        raft: &Raft<R>,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Answer, Refusal> {
        let backoff = PAUSE.min(self.wait_of(options));
        tokio::select! {
            biased;
            () = sleep::<R>(backoff) => {}
            () = self.router.stopping() => {}
        }
        self.answer_now(raft, query, options).await
    }

    async fn answer_now(
        self,
        raft: &Raft<R>,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Answer, Refusal> {
        // A quarantine may have begun during the wait.
        if raft.is_quarantined() {
            return Err(Refusal::NotLeader(None));
        }

        self.answer_once(raft, raft.view(), query, options).await
    }

    /// Answers a stale read whose index is ahead of this server.
    pub(super) async fn look_for_index(
        self,
        raft: &Raft<R>,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Answer, Refusal> {
        let until: Instant = R::now() + self.wait_of(options);
        let found = tokio::select! {
            biased;
            found = timeout::<R, _>(until.since(R::now()), self.find_index(raft, options.min_index)) => found.unwrap_or(IndexLookup::Unknown),
            () = self.router.stopping() => IndexLookup::Unknown,
            () = self.must_move(raft, ViewProof::None) => return Err(Refusal::NotLeader(None)),
        };

        // The client's retry waits for this server to catch up.
        let is_relayed = self.router.detours.has_relayed(options.min_index);
        if found.would_go_back(is_relayed) && !is_planted("back-from-detour") {
            return Err(Refusal::NotLeader(None));
        }

        match found {
            IndexLookup::Here(view) => {
                self.answer_or_wait_until(raft, view, ViewProof::None, query, options, until)
                    .await
            }
            IndexLookup::Nowhere | IndexLookup::Unknown => {
                self.answer_now(raft, query, options).await
            }
        }
    }

    /// Completes once the answer is certain, which may be never. Callers add a timeout.
    async fn find_index(self, raft: &Raft<R>, index: Index) -> IndexLookup {
        tokio::select! {
            biased;
            Ok(view) = raft.caught_up(index) => IndexLookup::Here(view),
            () = self.is_unreached(raft, index) => IndexLookup::Nowhere,
        }
    }

    /// Completes when the leader has confirmed that the cluster never reached `index`, and this server has caught up
    /// with it.
    async fn is_unreached(self, raft: &Raft<R>, index: Index) {
        let mut backoff = PAUSE;
        loop {
            sleep::<R>(backoff).await;
            backoff = AGAIN;
            // Whatever the client saw was committed before its request, so the leader has it if any server ever did.
            let asked = Box::pin(self.router.read(
                &Query::LastChange,
                &ReadOptions::default(),
                CallOrigin::Peer(Relay::Client),
            ))
            .await;
            let Ok(newest) = asked.map(|answered| answered.answer.marks.index) else {
                continue;
            };
            if newest >= index {
                // This server only lags, and will reach the index.
                return std::future::pending().await;
            }
            if raft.caught_up(newest).await.is_ok() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::IndexLookup;

    #[test]
    fn an_interrupted_wait_never_answers_below_a_relayed_index() {
        assert!(IndexLookup::Unknown.would_go_back(true));
        assert!(!IndexLookup::Unknown.would_go_back(false));

        // The leader has confirmed that the cluster was rebuilt, so the client must see the lower index.
        assert!(!IndexLookup::Nowhere.would_go_back(true));
    }
}
