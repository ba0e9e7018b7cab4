//! The leader holds lock requests that arrive just before the lock-delay ends.
//!
//! A waiter is woken when the holder's session ends, which is when the lock-delay starts. Many clients configure a
//! delay of 1 ms, retry within it, are refused, and then back off for seconds (5 s in Go's client) while the lock is
//! free.
//!
//! The lock is never granted early: a log entry ends the lock-delay, and a held request is proposed only after that is
//! applied. Among the requests for one lock, the first in the log wins.

use super::Router;
use muster_model::{Instant, Key, SessionId, Table, Topic};
use muster_raft::{Consistency, Raft, View};
use muster_runtime::{Runtime, timeout};
use muster_state::timers::Timer;
use muster_state::{Command, KvCommand};
use std::time::Duration;
use tokio::sync::Semaphore;

/// A request is held if the lock-delay ends within this time. Others are refused at once, as in Consul.
const SOON: Duration = Duration::from_millis(50);
/// Beyond this limit a request is refused at once.
const MAX_HELD: usize = 1_024;

/// Limits the number of held requests.
#[derive(Debug)]
pub struct HeldForLocks(Semaphore);

impl Default for HeldForLocks {
    fn default() -> HeldForLocks {
        HeldForLocks(Semaphore::new(MAX_HELD))
    }
}

/// Waits until no lock in `command` has a lock-delay that is about to end. Cancel safe.
pub(super) async fn wait_for_lock_delays<R: Runtime>(
    router: &Router<R>,
    raft: &Raft<R>,
    command: &Command,
    deadline: Instant,
) {
    let term = raft.leadership().term;
    // A client woken by another server may know of entries that this one has not applied yet.
    let Ok(Ok(view)) = timeout::<R, _>(SOON, raft.read_view(Consistency::Default)).await else {
        return;
    };
    let delays = delays(&view, command);
    let is_soon = |id: &SessionId| {
        router
            .leader()
            .time_left::<R>(term, &view, &Timer::LockDelay(*id))
            .is_some_and(|left| left <= SOON)
    };
    if delays.is_empty() || !delays.iter().all(is_soon) {
        return;
    }
    let Ok(_place) = router.leader().held_for_locks.0.try_acquire() else {
        return;
    };
    let over = async {
        loop {
            let view = raft.view();
            let runs = |id: &SessionId| {
                view.state
                    .timers()
                    .rows()
                    .contains_key(&Timer::LockDelay(*id))
            };
            // Fails at once if the limit on waiters is reached.
            if !delays.iter().any(runs)
                || raft
                    .changed(vec![Topic::Table(Table::Timers)], view.index)
                    .await
                    .is_err()
            {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        // The next leader restarts every lock-delay.
        () = router.leader_changed() => {}
        _ = timeout::<R, _>(deadline.since(R::now()), over) => {}
    }
}

pub(super) fn asks_for_lock(command: &Command) -> bool {
    locks(command).next().is_some()
}

/// The keys that `command` tries to lock.
fn locks(command: &Command) -> impl Iterator<Item = &Key> {
    // A sequential key is new, so it has no lock-delay.
    let is_sequential = matches!(command, Command::Sequence { .. });

    command.kv_writes().filter_map(move |write| match write {
        KvCommand::Lock { key, .. } if !is_sequential => Some(key),
        _ => None,
    })
}

/// The invalidated sessions whose lock-delays block `command`.
fn delays(view: &View, command: &Command) -> Vec<SessionId> {
    locks(command)
        .filter_map(|key| view.state.sessions().delayed(key))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::locks;
    use muster_model::{Key, LockToken, SessionId};
    use muster_state::{Command, Condition, KvCommand, TxnOp};

    #[test]
    fn a_lock_is_asked_for_alone_under_a_fence_or_in_a_transaction() {
        let session = SessionId::from_u128(1);
        let lock = |key: &str| KvCommand::Lock {
            key: Key::from(key),
            value: Vec::new().into(),
            flags: 0,
            session,
        };
        let put = || KvCommand::Put {
            key: Key::from("p"),
            value: Vec::new().into(),
            flags: 0,
            condition: Condition::Always,
        };
        let token = LockToken {
            session,
            key: Key::from("t"),
            create_index: 1,
            lock_index: 1,
        };
        for (command, want) in [
            (Command::Kv(lock("a")), &["a"][..]),
            (
                Command::Fenced {
                    token: token.clone(),
                    then: lock("a"),
                },
                &["a"],
            ),
            (
                Command::Txn(vec![
                    TxnOp::Kv(lock("a")),
                    TxnOp::Kv(put()),
                    TxnOp::Kv(lock("b")),
                ]),
                &["a", "b"],
            ),
            (Command::Kv(put()), &[]),
            (Command::Fenced { token, then: put() }, &[]),
            (Command::Nothing, &[]),
        ] {
            let want: Vec<Key> = want.iter().map(|key| Key::from(*key)).collect();
            assert_eq!(
                locks(&command).cloned().collect::<Vec<_>>(),
                want,
                "{command:?}"
            );
        }
    }
}
