//! The vote fence.
//!
//! A follower promises its leader not to vote for the length of a lease, and the leader serves reads on that basis. The
//! promise is in memory, so a restart would break it. A server therefore neither votes nor campaigns for one lease
//! after it starts. A leader that transfers leadership releases its voters itself. The fence uses the monotonic clock,
//! which stops during a suspend, so it may last longer than the promise but never less.

use muster_model::Instant;
use muster_runtime::Runtime;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};

/// Keeps a server out of elections for one lease after startup.
pub(super) struct VoteFence<R> {
    until: Instant,
    lifted: AtomicBool,
    runtime: PhantomData<R>,
}

impl<R: Runtime> VoteFence<R> {
    pub(super) fn until(until: Instant) -> VoteFence<R> {
        VoteFence {
            until,
            lifted: AtomicBool::new(false),
            runtime: PhantomData,
        }
    }

    pub(super) fn none() -> VoteFence<R> {
        VoteFence {
            until: Instant::ZERO,
            lifted: AtomicBool::new(true),
            runtime: PhantomData,
        }
    }

    /// Whether the server must stay out of elections now.
    pub(super) fn stands(&self) -> bool {
        !self.lifted.load(Ordering::Acquire) && R::now() < self.until
    }

    /// Lifts the fence for a sole voter, whose promise concerns no other server.
    pub(super) fn lift(&self) {
        self.lifted.store(true, Ordering::Release);
    }
}
