//! Blocking reads after an index that this server has not reached.
//!
//! Either this server lags behind the one that served the client before, or the client has seen another cluster: the
//! servers were rebuilt, and the client still asks for what is newer than, say, index 5,000 of the old ones while the
//! new ones are at 20. Waiting as usual it would miss every change up to 5,000, or sleep until its wait is over. Only
//! the leader can tell the two apart, so this server asks it before it answers.

use super::Router;
use super::shared_answers::ReadPurpose;
use crate::agent::wire::{Refusal, Relay};
use crate::api::read::ReadOptions;
use crate::logic::query::{Answer, Query};
use crate::model::{Index, Instant};
use crate::raft::{Raft, View};
use crate::runtime::{Runtime, sleep, timeout};
use std::sync::Arc;
use std::time::Duration;

/// An answer to a client of another cluster is held for so long. Clients begin anew when they see a smaller index; one
/// that does not would otherwise ask thousands of times a second. It is also what a server that lags is given to catch
/// up before it troubles the leader.
const PAUSE: Duration = Duration::from_millis(400);
/// Pause before a leader that could not be asked is asked again.
const AGAIN: Duration = Duration::from_secs(1);

/// Whether nobody can have been told `index` of the state in `view`: clients are told 1 of a state in which nothing
/// ever changed.
pub(super) fn is_beyond(index: Index, view: &View) -> bool {
    index > view.state.last_change().max(1)
}

/// What came of looking for an index.
enum IndexLookup {
    /// This server holds it now: the read is an ordinary one.
    Here(Arc<View>),
    /// The cluster never reached it.
    Nowhere,
}

impl<R: Runtime> Router<R> {
    /// Answers a read after an index that the leader's proven view has not reached, hence nobody has.
    pub(super) async fn answer_after_pause(&self, raft: &Raft<R>, query: &Query, options: &ReadOptions) -> Result<Answer, Refusal> {
        let pause = PAUSE.min(self.wait_of(options));
        tokio::select! {
            biased;
            () = sleep::<R>(pause) => {}
            () = self.stopping() => {}
        }
        Ok(self.answer_as(&options.requester, query, &raft.view(), ReadPurpose::Once).await?.0)
    }

    /// Answers a stale read after an index that this server has not reached.
    pub(super) async fn look_for_index(&self, raft: &Raft<R>, query: &Query, options: &ReadOptions) -> Result<Answer, Refusal> {
        let until: Instant = R::now() + self.wait_of(options);
        let found = tokio::select! {
            biased;
            found = timeout::<R, _>(until.since(R::now()), self.find_index(raft, options.min_index)) => found.ok(),
            () = self.stopping() => None,
        };
        match found {
            Some(IndexLookup::Here(view)) => self.answer_or_wait_until(raft, view, query, options, until).await,
            Some(IndexLookup::Nowhere) | None => Ok(self.answer_as(&options.requester, query, &raft.view(), ReadPurpose::Once).await?.0),
        }
    }

    /// Completes when it is certain, which may be never: callers add a timeout.
    async fn find_index(&self, raft: &Raft<R>, index: Index) -> IndexLookup {
        tokio::select! {
            biased;
            Ok(view) = raft.caught_up(index) => IndexLookup::Here(view),
            () = self.is_unreached(raft, index) => IndexLookup::Nowhere,
        }
    }

    /// Completes when the leader has proved that the cluster never came to `index`, and this server has all that the
    /// proof rests on.
    async fn is_unreached(&self, raft: &Raft<R>, index: Index) {
        let mut pause = PAUSE;
        loop {
            sleep::<R>(pause).await;
            pause = AGAIN;
            // Whatever the client saw was committed before it asked, so the leader has it now if any server of this
            // cluster ever had.
            let asked = Box::pin(self.read(&Query::LastChange, &ReadOptions::default(), Some(Relay::Client))).await;
            let Ok(newest) = asked.map(|answered| answered.answer.marks.index) else { continue };
            if newest >= index {
                // This server lags: it will come to it.
                return std::future::pending().await;
            }
            if raft.caught_up(newest).await.is_ok() {
                return;
            }
        }
    }
}
