//! Requests for a lock that come just before its lock-delay ends: the leader holds them until then.
//!
//! Whoever waits for a lock is woken when the session of its holder ends, and that is when the lock-delay begins. Many
//! programs ask for one of a millisecond, come back within it, are refused, and then pause for seconds (Go's client: 5
//! s) while nobody has the lock.
//!
//! Nothing is given early: a lock-delay ends with an entry of the log, and what was held is proposed only once that is
//! applied. Of those that wait for the same lock the first in the log gets it, and the others hear that it is taken.

use super::Router;
use crate::agent::support::leader_wait::LeaderWait;
use crate::model::{Key, SessionId, Table, Topic};
use crate::raft::{Consistency, Raft, View};
use crate::runtime::{Runtime, timeout};
use crate::state::timers::Timer;
use crate::state::{Command, KvCommand, TxnOp};
use std::time::Duration;
use tokio::sync::Semaphore;

/// A request that comes at most this long before a lock-delay ends is held. Others are refused at once, as in Consul.
const SOON: Duration = Duration::from_millis(50);
/// Requests held at a time; the next is refused as if it had come earlier.
const MAX_HELD: usize = 1_024;

/// The places for requests that are held.
#[derive(Debug)]
pub(crate) struct HeldForLocks(Semaphore);

impl Default for HeldForLocks {
    fn default() -> HeldForLocks {
        HeldForLocks(Semaphore::new(MAX_HELD))
    }
}

impl<R: Runtime> Router<R> {
    /// Returns when no lock that `command` asks for has a lock-delay that is about to end. Dropping the future is all
    /// it takes to give up.
    pub(super) async fn wait_for_lock_delays(&self, raft: &Raft<R>, command: &Command, hold: &LeaderWait) {
        let term = raft.leadership().term;
        // Whoever was woken by another server knows of entries that this one may not have applied yet.
        let Ok(Ok(view)) = timeout::<R, _>(SOON, raft.read_view(Consistency::Default)).await else { return };
        let delays = delays(&view, command);
        let is_soon = |id: &SessionId| self.leader().time_left::<R>(term, &view, &Timer::LockDelay(*id)).is_some_and(|left| left <= SOON);
        if delays.is_empty() || !delays.iter().all(is_soon) {
            return;
        }
        let Ok(_place) = self.leader().held_for_locks.0.try_acquire() else { return };
        let over = async {
            loop {
                let view = raft.view();
                let runs = |id: &SessionId| view.state.timers().rows().contains_key(&Timer::LockDelay(*id));
                // It returns at once if as many wait already as this server lets.
                if !delays.iter().any(runs) || raft.changed(vec![Topic::Table(Table::Timers)], view.index).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            // The next leader gives every lock-delay its whole time again.
            () = self.leader_changed() => {}
            _ = timeout::<R, _>(hold.left::<R>(), over) => {}
        }
    }
}

/// Whether `command` asks for a lock.
pub(super) fn asks_for_lock(command: &Command) -> bool {
    locks(command).next().is_some()
}

/// The keys that `command` is to lock.
fn locks(command: &Command) -> impl Iterator<Item = &Key> {
    let (alone, together) = match command {
        Command::Kv(change) | Command::Fenced { then: change, .. } => (Some(change), &[][..]),
        Command::Txn(operations) => (None, &operations[..]),
        _ => (None, &[][..]),
    };
    let changes = together.iter().filter_map(|operation| if let TxnOp::Kv(change) = operation { Some(change) } else { None });
    alone.into_iter().chain(changes).filter_map(|change| if let KvCommand::Lock { key, .. } = change { Some(key) } else { None })
}

/// The lock-delays that are in the way of `command`, by the sessions that were invalidated.
fn delays(view: &View, command: &Command) -> Vec<SessionId> {
    locks(command).filter_map(|key| view.state.sessions().delayed(key)).collect()
}

#[cfg(test)]
mod tests {
    use super::locks;
    use crate::model::{Key, LockToken, SessionId};
    use crate::state::{Command, Condition, KvCommand, TxnOp};

    #[test]
    fn a_lock_is_asked_for_alone_under_a_fence_or_in_a_transaction() {
        let session = SessionId::from_u128(1);
        let lock = |key: &str| KvCommand::Lock { key: Key::from(key), value: Vec::new().into(), flags: 0, session };
        let put = || KvCommand::Put { key: Key::from("p"), value: Vec::new().into(), flags: 0, condition: Condition::Always };
        let token = LockToken { session, key: Key::from("t"), create_index: 1, lock_index: 1 };
        for (command, want) in [
            (Command::Kv(lock("a")), &["a"][..]),
            (Command::Fenced { token: token.clone(), then: lock("a") }, &["a"]),
            (Command::Txn(vec![TxnOp::Kv(lock("a")), TxnOp::Kv(put()), TxnOp::Kv(lock("b"))]), &["a", "b"]),
            (Command::Kv(put()), &[]),
            (Command::Fenced { token, then: put() }, &[]),
            (Command::Nothing, &[]),
        ] {
            let want: Vec<Key> = want.iter().map(|key| Key::from(*key)).collect();
            assert_eq!(locks(&command).cloned().collect::<Vec<_>>(), want, "{command:?}");
        }
    }
}
