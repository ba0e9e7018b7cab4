//! What reads must know at once of Raft's messages, and a cached lease, which spares them a message to openraft.
//!
//! A lease's proof is reused for 10 ms, and only if the lease has at least 10 ms left.
//!
//! During a lease another server can be elected only if this one transfers leadership or votes for it. Both revoke the
//! proof before any other server learns of them.

use muster_model::simulation::if_planted;
use muster_model::{Index, Instant};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

/// The newest proof for default reads. Times are those of [`boot_time`](muster_runtime::Runtime::boot_time).
#[derive(Debug, Default)]
pub(super) struct RecentProof {
    /// In nanoseconds; 0 while there is none.
    until: AtomicU64,
    index: AtomicU64,
    announced: AtomicU64,
    voted_term: AtomicU64,
    revocations: Mutex<u64>,
}

/// Taken before a proof is requested, so that a concurrent revocation is detected.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProofTicket(u64);

impl RecentProof {
    /// The read index, if the proof is still valid.
    pub(super) fn at(&self, now: Instant) -> Option<Index> {
        (now.as_nanos() < self.until.load(Ordering::Acquire))
            .then(|| self.index.load(Ordering::Acquire))
    }

    /// Records a commit index before it is sent. A follower may apply it first and show it to a client, so from now on
    /// this server's reads must include it too.
    pub(super) fn announce(&self, committed: Option<Index>) {
        if_planted!("leader-behind-follower" => return);
        self.announced
            .fetch_max(committed.unwrap_or(0), Ordering::Release);
    }

    /// The highest commit index that this server has sent to another.
    pub(super) fn announced(&self) -> Index {
        self.announced.load(Ordering::Acquire)
    }

    /// Records a vote before another server learns of it. openraft's metrics may show it only after the election.
    pub(super) fn note_vote(&self, term: u64) {
        self.voted_term.fetch_max(term, Ordering::SeqCst);
    }

    /// The newest term in which this process has voted, for itself or for another.
    pub(super) fn voted_term(&self) -> u64 {
        self.voted_term.load(Ordering::SeqCst)
    }

    pub(super) fn ticket(&self) -> ProofTicket {
        ProofTicket(*self.revocations())
    }

    pub(super) fn keep(&self, ticket: ProofTicket, index: Index, until: Instant) {
        let revocations = self.revocations();
        if ticket.0 == *revocations {
            // The index is stored first, so that no reader sees a new term's deadline with an old term's index.
            self.index.fetch_max(index, Ordering::Release);
            self.until.fetch_max(until.as_nanos(), Ordering::Release);
        }
    }

    pub(super) fn revoke(&self) {
        if_planted!("unrevoked-proof" => return);
        let mut revocations = self.revocations();
        *revocations += 1;
        self.until.store(0, Ordering::Release);
    }

    fn revocations(&self) -> MutexGuard<'_, u64> {
        self.revocations.lock().expect("no panic while held")
    }
}

#[cfg(test)]
mod tests {
    use super::RecentProof;
    use muster_model::Instant;

    #[test]
    fn a_proof_holds_until_its_time_or_a_revocation_even_one_that_overtook_it() {
        let (proof, time) = (RecentProof::default(), Instant::from_nanos);
        assert_eq!(proof.at(time(0)), None);
        proof.keep(proof.ticket(), 7, time(100));
        assert_eq!((proof.at(time(99)), proof.at(time(100))), (Some(7), None));
        let overtaken = proof.ticket();
        proof.revoke();
        proof.keep(overtaken, 8, time(200));
        assert_eq!(proof.at(time(1)), None);
        proof.keep(proof.ticket(), 9, time(300));
        assert_eq!(proof.at(time(299)), Some(9));
    }
}
