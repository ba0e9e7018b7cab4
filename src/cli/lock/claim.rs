//! One session's claim to a lock, from the first attempt to the session's end. Holder, guard and simulator share it.

use super::hold::RETRY;
use super::place::{AcquireResult, HeldPlace, LockPlace};
use super::roster::{ContenderRole, LockRoster};
use crate::cli::client::{QueryParams, path};
use crate::cli::http::HttpAddress;
use crate::cli::remote::{AgentTransport, RemoteAgent, RemoteError};
use crate::model::Instant;
use crate::runtime::{Runtime, sleep};
use std::time::Duration;

/// How long an agent is asked to keep a question open.
pub(super) const WAIT: Duration = Duration::from_secs(15);

/// How waiting with one session ended.
pub(super) enum SessionWaitEnd {
    Ours(HeldPlace),
    TimedOut,
    SessionGone,
    Told,
    Failed(String),
}

/// A session that wants a lock or has it.
pub(super) struct LockClaim<T = HttpAddress> {
    pub(super) place: LockPlace<T>,
    pub(super) roster: LockRoster<T>,
}

impl<T: AgentTransport> LockClaim<T> {
    /// The claim to the lock below `prefix` for `limit` holders.
    pub(super) fn new(agent: RemoteAgent<T>, prefix: &str, limit: u64, value: &str, session: &str) -> Self {
        let place = LockPlace::new(agent.clone(), prefix, limit, value, session);
        LockClaim { place, roster: LockRoster { agent, prefix: prefix.to_owned(), value: value.to_owned(), session: session.to_owned() } }
    }

    /// Tries until the lock is ours or `give_up` has come. `tell` hears what holds us up.
    pub(super) async fn acquire(&self, give_up: Option<Instant>, tell: impl Fn(String)) -> SessionWaitEnd {
        let (mut index, mut is_listed, since) = (None, false, T::Runtime::wall());
        loop {
            let left = give_up.map_or(WAIT, |at| at.since(T::Runtime::boot_time()));
            let attempt = self.place.attempt(index.take(), left.min(WAIT)).await;
            let is_over = give_up.is_some_and(|at| T::Runtime::boot_time() >= at);
            let is_answered = attempt.is_ok();
            match attempt {
                Ok(AcquireResult::Ours(held)) => return SessionWaitEnd::Ours(held),
                Err(RemoteError::SessionGone) => return SessionWaitEnd::SessionGone,
                Err(RemoteError::Lasting(why)) => return SessionWaitEnd::Failed(why),
                _ if is_over => return SessionWaitEnd::TimedOut,
                Ok(AcquireResult::Full(seen)) => index = (seen > 0).then_some(seen),
                Ok(AcquireResult::Delayed) => {
                    tell("The lock's last holder was lost: nobody gets it before its lock-delay is over".to_owned())
                }
                Err(RemoteError::Passing(why)) => tell(format!("Trouble while waiting: {why}")),
            }
            if is_answered && !is_listed {
                // A token that may write the lock's key alone is refused, and is not tried again.
                is_listed = !matches!(self.roster.enter(ContenderRole::Waiter, since).await, Err(RemoteError::Passing(_)));
            }
            if index.is_none() {
                sleep::<T::Runtime>(left.min(spread::<T::Runtime>(RETRY))).await;
            }
        }
    }

    /// Releases the lock if it is ours, trying again for `patience`, and then ends the session. In the other order the
    /// next holder would have to wait for the lock-delay.
    pub(super) async fn give_up(&self, patience: Duration) -> Result<(), RemoteError> {
        let deadline = T::Runtime::boot_time() + patience;
        let mut released = self.place.release().await;
        while matches!(released, Err(RemoteError::Passing(_))) && T::Runtime::boot_time() < deadline {
            sleep::<T::Runtime>(RETRY).await;
            released = self.place.release().await;
        }
        // Should these fail, the session ends with its TTL, and the next contender removes its entry.
        if released.is_ok() {
            let _ = self.roster.leave().await;
        }
        let destroy = format!("/v1/session/destroy/{}", path(&self.roster.session));
        let _ = self.roster.agent.ask("PUT", &destroy, QueryParams::default(), Vec::new()).await;
        released
    }
}

/// `pause` and up to a quarter of it, so that those who wait for the same do not ask at the same time.
fn spread<R: Runtime>(pause: Duration) -> Duration {
    pause + pause.mul_f64((R::random() >> 11) as f64 / (1_u64 << 53) as f64 / 4.0)
}
