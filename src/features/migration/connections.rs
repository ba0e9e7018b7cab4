//! Keeps the leader within Consul's limit on the connections from one address.
//!
//! Each class of requests has a share of its own, so that watches cannot crowd out renewals. Consul does not notice
//! that a client hangs up during a blocking query, and counts the connection until the wait is over. So does the
//! [`WatchLedger`].

use super::client::ConsulError;
use crate::rules::limits::ConnectionShares;
use muster_model::Instant;
use muster_runtime::{Runtime, timeout};
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The kinds of requests that do not block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestClass {
    Ordinary,
    Renewal,
    /// On behalf of a watch that has no connection.
    Poll,
}

/// The blocking queries that Consul counts for this server. It outlives a term, as they do.
#[derive(Default)]
pub(crate) struct WatchLedger(Mutex<WatchCounts>);

#[derive(Default)]
struct WatchCounts {
    running: usize,
    /// When the wait of each abandoned query is over.
    abandoned: Vec<Instant>,
}

impl WatchLedger {
    fn counts(&self) -> MutexGuard<'_, WatchCounts> {
        self.0.lock().expect("no panic while held")
    }
}

/// The place of one blocking query. Unless it is [released](WatchSlot::release), it stays taken until the wait is over.
pub(super) struct WatchSlot<'a> {
    ledger: &'a WatchLedger,
    taken_until: Option<Instant>,
}

impl WatchSlot<'_> {
    /// Consul has responded.
    pub fn release(mut self) {
        self.taken_until = None;
    }
}

impl Drop for WatchSlot<'_> {
    fn drop(&mut self) {
        let mut counts = self.ledger.counts();
        counts.running -= 1;
        counts.abandoned.extend(self.taken_until);
    }
}

pub(super) struct ConnectionBudget<R> {
    /// By [`RequestClass`].
    permits: [Arc<Semaphore>; 3],
    shares: OnceLock<ConnectionShares>,
    ledger: Arc<WatchLedger>,
    runtime: PhantomData<fn() -> R>,
}

fn by_class(shares: ConnectionShares) -> [usize; 3] {
    [shares.requests, shares.renewals, shares.polls]
}

impl<R: Runtime> ConnectionBudget<R> {
    pub fn new(ledger: Arc<WatchLedger>) -> ConnectionBudget<R> {
        ConnectionBudget {
            permits: by_class(ConnectionShares::SMALLEST)
                .map(|share| Arc::new(Semaphore::new(share))),
            shares: OnceLock::new(),
            ledger,
            runtime: PhantomData,
        }
    }

    /// Grows to the limit that Consul has reported. Only the first call counts.
    pub fn grow_to(&self, shares: ConnectionShares) {
        if self.shares.set(shares).is_err() {
            return;
        }

        let smallest = by_class(ConnectionShares::SMALLEST);
        for (class, share) in by_class(shares).into_iter().enumerate() {
            self.permits[class].add_permits(share - smallest[class]);
        }
    }

    pub async fn acquire(
        &self,
        class: RequestClass,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, ConsulError> {
        let permit = timeout::<R, _>(
            deadline.since(R::now()),
            self.permits[class as usize].clone().acquire_owned(),
        )
        .await;
        permit.ok().and_then(Result::ok).ok_or(ConsulError::Busy)
    }

    /// A place for a client's blocking query, if one is free.
    pub fn try_watch(&self, wait: Duration) -> Option<WatchSlot<'_>> {
        let share = self
            .shares
            .get()
            .unwrap_or(&ConnectionShares::SMALLEST)
            .watches;
        let now = R::now();

        let mut counts = self.ledger.counts();
        counts.abandoned.retain(|until| *until > now);
        if counts.running + counts.abandoned.len() >= share {
            return None;
        }

        counts.running += 1;
        Some(WatchSlot {
            ledger: &self.ledger,
            // Consul adds up to a sixteenth, and the request may be sent late.
            taken_until: Some(now + wait + wait / 4),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnectionBudget, ConnectionShares, WatchLedger};
    use muster_runtime::tokio::Tokio;
    use std::sync::Arc;
    use std::time::Duration;

    #[test]
    fn an_abandoned_query_keeps_its_place_for_the_next_term_too() {
        let ledger = Arc::new(WatchLedger::default());
        let budget = || ConnectionBudget::<Tokio>::new(ledger.clone());
        let wait = Duration::from_secs(3600);

        for _ in 0..100 {
            budget().try_watch(wait).unwrap().release();
        }
        for _ in 0..ConnectionShares::SMALLEST.watches {
            assert!(budget().try_watch(wait).is_some());
        }
        assert!(budget().try_watch(wait).is_none());
    }
}
