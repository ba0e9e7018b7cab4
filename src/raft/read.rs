//! Batches the leadership proofs of linearizable reads.
//!
//! A read may share a proof only if that started after the read arrived. So all reads that arrive during one proof
//! share the next: at most one is waiting, however many readers there are.

use super::errors::ReadError;
use super::round_pacer::RoundPacer;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use muster_model::{Index, Instant};
use muster_runtime::Runtime;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The read index, or why there is none.
pub(super) type ReadProof = Result<Index, ReadError>;
/// One proof, awaited by all who share it.
pub(super) type ProofRound = Shared<BoxFuture<'static, ReadProof>>;

/// The rounds of one consistency mode. By default one runs at a time.
#[derive(Default)]
pub(super) struct Rounds {
    rounds: Mutex<ProofRounds>,
    /// `Some` if rounds may overlap.
    pacer: Option<Arc<Mutex<RoundPacer>>>,
}

#[derive(Default)]
struct ProofRounds {
    /// The one that began last.
    running: Option<ProofRound>,
    next: Option<ProofRound>,
}

/// Counts a round as running until it is dropped.
struct PacedRound {
    pacer: Arc<Mutex<RoundPacer>>,
    took: Option<Duration>,
}

impl Drop for PacedRound {
    fn drop(&mut self) {
        lock(&self.pacer).ended(self.took);
    }
}

impl Rounds {
    /// Rounds that need not wait for each other.
    pub(super) fn overlapping() -> Rounds {
        Rounds {
            rounds: Mutex::default(),
            pacer: Some(Arc::default()),
        }
    }

    /// Joins a proof that starts after this call. `ask` is used only if no round is waiting yet.
    ///
    /// Waiters drive the round, and the one before it if needed, so a round is not lost when its first reader is
    /// dropped.
    pub(super) fn join<R: Runtime>(
        self: &Arc<Self>,
        ask: impl FnOnce() -> BoxFuture<'static, ReadProof>,
    ) -> ProofRound {
        let mut rounds = lock(&self.rounds);
        if let Some(next) = &rounds.next {
            return next.clone();
        }

        let proof = paced::<R>(self.pacer.clone(), ask());
        let running = rounds.running.clone().filter(|it| it.peek().is_none());
        let Some(running) = running else {
            let round = proof.boxed().shared();
            rounds.running = Some(round.clone());
            return round;
        };

        let all = self.clone();
        let round = async move {
            tokio::select! {
                biased;
                _ = running => {}
                Some(()) = all.overlap::<R>() => {}
            }
            all.advance();
            proof.await
        };
        let round = round.boxed().shared();
        rounds.next = Some(round.clone());
        round
    }

    /// Waits until a round may begin beside the running ones. `None` at once if it may not.
    async fn overlap<R: Runtime>(&self) -> Option<()> {
        let due: Instant = lock(self.pacer.as_ref()?).next_due()?;
        if R::now() < due {
            R::sleep_until(due).await;
        }
        Some(())
    }

    /// Starts the waiting round, which closes it to new readers.
    fn advance(&self) {
        let mut rounds = lock(&self.rounds);
        rounds.running = rounds.next.take();
    }
}

async fn paced<R: Runtime>(
    pacer: Option<Arc<Mutex<RoundPacer>>>,
    proof: BoxFuture<'static, ReadProof>,
) -> ReadProof {
    let Some(pacer) = pacer else {
        return proof.await;
    };

    let began = R::now();
    lock(&pacer).began(began);
    let mut round = PacedRound { pacer, took: None };

    let index = proof.await?;
    round.took = Some(R::now().since(began));
    drop(round);
    Ok(index)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while held")
}

#[cfg(test)]
mod tests {
    use super::{ReadProof, Rounds};
    use futures_util::FutureExt;
    use muster_runtime::tokio::Tokio;
    use std::future::Future;
    use std::pin::{Pin, pin};
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Arc, Mutex};
    use std::task::{Context, Poll, Waker};
    use tokio::sync::oneshot;

    /// A mock leader that counts proofs and completes them on request.
    #[derive(Default)]
    struct Leader {
        begun: Arc<AtomicU64>,
        answers: Arc<Mutex<Vec<oneshot::Sender<u64>>>>,
    }

    impl Leader {
        fn read(&self, rounds: &Arc<Rounds>) -> Pin<Box<dyn Future<Output = ReadProof>>> {
            let (begun, answers) = (self.begun.clone(), self.answers.clone());
            let proof = async move {
                begun.fetch_add(1, Ordering::SeqCst);
                let (tx, rx) = oneshot::channel();
                answers.lock().unwrap().push(tx);
                Ok(rx.await.unwrap())
            };
            Box::pin(rounds.join::<Tokio>(|| proof.boxed()))
        }

        fn answer(&self, index: u64) {
            self.answers.lock().unwrap().remove(0).send(index).unwrap();
        }

        fn begun(&self) -> u64 {
            self.begun.load(Ordering::SeqCst)
        }
    }

    fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn those_who_come_during_a_proof_share_the_next_one() {
        let (leader, rounds) = (Leader::default(), Arc::new(Rounds::default()));
        let mut first = pin!(leader.read(&rounds));
        assert!(poll(first.as_mut()).is_pending());
        let mut late = pin!(leader.read(&rounds));
        let mut later = pin!(leader.read(&rounds));
        assert!(poll(late.as_mut()).is_pending());
        assert!(poll(later.as_mut()).is_pending());
        assert_eq!(leader.begun(), 1, "the second waits for the first");
        leader.answer(7);
        assert_eq!(poll(first.as_mut()), Poll::Ready(Ok(7)));
        assert!(poll(late.as_mut()).is_pending());
        assert!(poll(later.as_mut()).is_pending());
        assert_eq!(leader.begun(), 2, "one for both");
        leader.answer(9);
        assert_eq!(poll(late.as_mut()), Poll::Ready(Ok(9)));
        assert_eq!(poll(later.as_mut()), Poll::Ready(Ok(9)));
    }

    #[test]
    fn a_read_never_rests_on_a_proof_that_began_before_it() {
        let (leader, rounds) = (Leader::default(), Arc::new(Rounds::default()));
        let mut first = pin!(leader.read(&rounds));
        assert!(poll(first.as_mut()).is_pending());
        let mut second = pin!(leader.read(&rounds));
        assert!(poll(second.as_mut()).is_pending());
        leader.answer(1);
        assert!(poll(second.as_mut()).is_pending());
        assert_eq!(leader.begun(), 2);
        // The second round has started, so a third read must not join it.
        let mut third = pin!(leader.read(&rounds));
        assert!(poll(third.as_mut()).is_pending());
        leader.answer(2);
        assert_eq!(poll(second.as_mut()), Poll::Ready(Ok(2)));
        assert!(poll(third.as_mut()).is_pending());
        assert_eq!(leader.begun(), 3);
    }

    #[test]
    fn a_reader_that_goes_away_leaves_its_round_to_the_next() {
        let (leader, rounds) = (Leader::default(), Arc::new(Rounds::default()));
        drop(leader.read(&rounds));
        let mut second = pin!(leader.read(&rounds));
        assert!(poll(second.as_mut()).is_pending());
        assert_eq!(leader.begun(), 1, "it drives the one left behind first");
        leader.answer(1);
        assert!(poll(second.as_mut()).is_pending());
        leader.answer(2);
        assert_eq!(poll(second.as_mut()), Poll::Ready(Ok(2)));
    }

    #[test]
    fn without_a_proof_under_way_a_read_begins_its_own() {
        let (leader, rounds) = (Leader::default(), Arc::new(Rounds::default()));
        for index in 1..4 {
            let mut read = pin!(leader.read(&rounds));
            assert!(poll(read.as_mut()).is_pending());
            assert_eq!(leader.begun(), index);
            leader.answer(index);
            assert_eq!(poll(read.as_mut()), Poll::Ready(Ok(index)));
        }
    }
}
