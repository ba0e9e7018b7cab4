//! The terms in which this server is the leader. Each duty of a leader is a loop over them:
//!
//! ```text
//! while let Some(mut term) = terms.next().await {   // this server was elected
//!     if term.is_proven().await {                   // it has all that earlier leaders committed
//!         ...                                       // the duty, until term.is_over()
//!     }
//!     ...                                           // what was only in memory is forgotten
//! }
//! ```

use muster_raft::{Consistency, Leadership, Raft};
use muster_runtime::{Runtime, timeout, watch};
use std::time::Duration;

/// Retry delay after leadership could not be confirmed.
const AGAIN: Duration = Duration::from_millis(100);

/// Yields each term in which this server is the leader.
pub struct LeaderTerms<R: Runtime> {
    raft: Raft<R>,
    leadership: watch::Receiver<Leadership>,
    raft_stopped: bool,
}

pub struct LeaderTerm<'a, R: Runtime> {
    pub number: u64,
    terms: &'a mut LeaderTerms<R>,
}

impl<R: Runtime> LeaderTerms<R> {
    /// Follows the leadership of `raft`.
    pub fn of(raft: &Raft<R>) -> LeaderTerms<R> {
        LeaderTerms {
            raft: raft.clone(),
            leadership: raft.watch_leadership(),
            raft_stopped: false,
        }
    }

    /// Waits until this server is the leader. `None` once Raft has stopped.
    pub async fn next(&mut self) -> Option<LeaderTerm<'_, R>> {
        while !self.raft_stopped {
            let current = *self.leadership.borrow_and_update();
            if current.is_us() {
                return Some(LeaderTerm {
                    number: current.term,
                    terms: self,
                });
            }
            self.news().await;
        }
        None
    }

    async fn news(&mut self) {
        self.raft_stopped = self.leadership.changed().await.is_err();
    }
}

impl<R: Runtime> LeaderTerm<'_, R> {
    /// Waits until this server has applied everything that earlier leaders committed. Returns `false` if the term ends
    /// first.
    pub async fn is_proven(&mut self) -> bool {
        while self
            .terms
            .raft
            .read_view(Consistency::Default)
            .await
            .is_err()
        {
            // A quorum can come back without a change of leader.
            let _ = timeout::<R, _>(AGAIN, self.news()).await;
            if self.is_over() {
                return false;
            }
        }
        true
    }

    /// Whether another server is the leader, or another term has begun.
    pub fn is_over(&self) -> bool {
        let current = *self.terms.leadership.borrow();
        self.terms.raft_stopped || !current.is_us() || current.term != self.number
    }

    /// Completes on any leadership change, after which the term may be over. Cancel safe.
    pub async fn news(&mut self) {
        self.terms.news().await;
    }
}
