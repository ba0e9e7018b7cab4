//! Lets concurrent reads share a request to the servers, without weakening their consistency.
//!
//! A read joins the *round* of its key that has not begun yet. So it never uses a response that was asked for before it
//! arrived.

use muster_model::simulation::{reached, takes_rare_turn};
use muster_runtime::{Runtime, sleep, timeout};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a round waits for the previous one to end. Beyond that they overlap, so that a slow link or an election
/// does not make a read wait twice.
const MAX_GATHER_TIME: Duration = Duration::from_millis(5);

/// The rounds that have readers, by key.
pub(super) struct SharedRounds<K, V>(Mutex<BTreeMap<K, KeyRounds<V>>>);

struct KeyRounds<V> {
    /// The round that new reads join.
    open: Option<Arc<SharedRound<V>>>,
    /// The round that has begun last.
    last: Option<Arc<SharedRound<V>>>,
    readers: usize,
}

struct SharedRound<V> {
    result: OnceLock<V>,
    /// Held by the reader that makes the request. If that is dropped, the next one takes over.
    turn: tokio::sync::Mutex<()>,
    ended: Notify,
}

/// A reader's place in the table.
struct RoundMember<'a, K: Ord, V> {
    rounds: &'a SharedRounds<K, V>,
    key: &'a K,
}

impl<K, V> Default for SharedRounds<K, V> {
    fn default() -> SharedRounds<K, V> {
        SharedRounds(Mutex::default())
    }
}

impl<K: Ord + Clone, V: Clone> SharedRounds<K, V> {
    /// The result of a `request` for `key` that has begun after this call, and whether it was this caller's own.
    pub async fn join<R: Runtime>(&self, key: &K, request: impl Future<Output = V>) -> (V, bool) {
        let (member, round, previous) = self.enter(key);

        let _turn = round.turn.lock().await;
        if let Some(result) = round.result.get() {
            reached("shared-confirmation", true);
            return (result.clone(), false);
        }

        if let Some(previous) = previous {
            let mut ended = pin!(previous.ended.notified());
            ended.as_mut().enable();
            if previous.result.get().is_none() {
                _ = timeout::<R, _>(MAX_GATHER_TIME, ended).await;
            }
        }

        member.close(&round);
        let result = request.await;
        // Simulates a response that is slow to arrive, so that writes and further reads overtake it.
        if takes_rare_turn("late-confirmation", 2) {
            Box::pin(sleep::<R>(Duration::from_millis(40))).await;
        }

        round.result.get_or_init(|| result.clone());
        round.ended.notify_waiters();
        (result, true)
    }

    /// Returns the open round, and the one before it.
    fn enter<'a>(
        &'a self,
        key: &'a K,
    ) -> (
        RoundMember<'a, K, V>,
        Arc<SharedRound<V>>,
        Option<Arc<SharedRound<V>>>,
    ) {
        let mut table = self.table();
        if !table.contains_key(key) {
            table.insert(
                key.clone(),
                KeyRounds {
                    open: None,
                    last: None,
                    readers: 0,
                },
            );
        }
        let rounds = table.get_mut(key).expect("it was just inserted");

        rounds.readers += 1;
        let open = rounds.open.get_or_insert_with(|| {
            Arc::new(SharedRound {
                result: OnceLock::new(),
                turn: ().into(),
                ended: Notify::new(),
            })
        });
        (
            RoundMember { rounds: self, key },
            open.clone(),
            rounds.last.clone(),
        )
    }
}

impl<K, V> SharedRounds<K, V> {
    fn table(&self) -> MutexGuard<'_, BTreeMap<K, KeyRounds<V>>> {
        self.0.lock().expect("no panic while held")
    }
}

impl<K: Ord, V> RoundMember<'_, K, V> {
    /// Sends later reads to the next round.
    fn close(&self, round: &Arc<SharedRound<V>>) {
        let mut table = self.rounds.table();
        let rounds = table
            .get_mut(self.key)
            .expect("a key stays while it has readers");

        if let Some(closed) = rounds.open.take_if(|open| Arc::ptr_eq(open, round)) {
            rounds.last = Some(closed);
        }
    }
}

impl<K: Ord, V> Drop for RoundMember<'_, K, V> {
    fn drop(&mut self) {
        let mut table = self.rounds.table();
        let rounds = table
            .get_mut(self.key)
            .expect("a key stays while it has readers");

        rounds.readers -= 1;
        if rounds.readers == 0 {
            table.remove(self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SharedRounds;
    use futures_util::FutureExt;
    use muster_runtime::{Runtime, tokio::Tokio};
    use std::future::{pending, ready};
    use tokio::sync::oneshot;

    #[test]
    fn reads_that_arrive_during_a_request_share_the_next_one() {
        Tokio::block_on(async {
            let rounds = SharedRounds::<u8, &str>::default();
            let (respond, response) = oneshot::channel();
            let mut first = Box::pin(rounds.join::<Tokio>(&1, response.map(Result::unwrap)));
            let mut second = Box::pin(rounds.join::<Tokio>(&1, ready("second")));
            let mut third = Box::pin(rounds.join::<Tokio>(&1, ready("third")));
            assert_eq!((&mut first).now_or_never(), None);
            assert_eq!((&mut second).now_or_never(), None);
            assert_eq!((&mut third).now_or_never(), None);

            respond.send("first").unwrap();
            assert_eq!(
                [first.await, second.await, third.await],
                [("first", true), ("second", true), ("second", false)]
            );
            assert!(rounds.table().is_empty());
        });
    }

    #[test]
    fn neither_a_request_that_hangs_nor_a_reader_that_leaves_stops_the_others() {
        Tokio::block_on(async {
            let rounds = SharedRounds::<u8, &str>::default();
            let mut hanging = Box::pin(rounds.join::<Tokio>(&1, pending()));
            let mut leaving = Box::pin(rounds.join::<Tokio>(&1, pending()));
            let mut last = Box::pin(rounds.join::<Tokio>(&1, ready("last")));
            assert_eq!((&mut hanging).now_or_never(), None);
            assert_eq!((&mut leaving).now_or_never(), None);
            assert_eq!((&mut last).now_or_never(), None);

            drop(leaving);
            assert_eq!(last.await, ("last", true));
        });
    }
}
