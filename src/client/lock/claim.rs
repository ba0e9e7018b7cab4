//! One session's claim to a lock, from the first attempt to the session's end. Holder, guard and simulator share it.

use super::place::{AcquireResult, HeldPlace, LockPlace};
use super::roster::{ContenderRole, LockRoster};
use super::terms::RETRY;
use crate::remote::{AgentTransport, RemoteAgent, RemoteError};
use crate::target::{QueryParams, path};
use muster_model::Instant;
use muster_runtime::{Runtime, sleep};
use std::time::Duration;

/// The wait time of blocking queries.
pub const WAIT: Duration = Duration::from_secs(15);

/// How long a guard retries: enough for a leader election or an agent restart.
const GUARD_TIMEOUT: Duration = Duration::from_secs(15);

/// How waiting with one session ended.
pub enum SessionWaitEnd {
    /// The session holds the lock.
    Ours(HeldPlace),
    /// The deadline has passed.
    TimedOut,
    /// The session no longer exists.
    SessionGone,
    /// The process was told to stop.
    Interrupted,
    /// An error that retrying will not help with.
    Failed(String),
}

/// A session that holds a lock or waits for it.
pub struct LockClaim<T> {
    /// The mutex or semaphore.
    pub place: LockPlace<T>,
    /// Where the session lists itself as a holder or a waiter.
    pub roster: LockRoster<T>,
}

impl<T: AgentTransport> LockClaim<T> {
    /// The claim to the lock below `prefix` for `limit` holders.
    pub fn new(
        agent: RemoteAgent<T>,
        prefix: &str,
        limit: u64,
        value: &str,
        session: &str,
    ) -> Self {
        let place = LockPlace::new(agent.clone(), prefix, limit, value, session);
        LockClaim {
            place,
            roster: LockRoster {
                agent,
                prefix: prefix.to_owned(),
                value: value.to_owned(),
                session: session.to_owned(),
            },
        }
    }

    /// Retries until the lock is acquired or `give_up` is reached. `tell` receives the reasons for waiting.
    pub async fn acquire(&self, give_up: Option<Instant>, tell: impl Fn(String)) -> SessionWaitEnd {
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
                Ok(AcquireResult::Delayed) => tell(
                    "The lock's last holder was lost: waiting for the lock-delay to expire"
                        .to_owned(),
                ),
                Err(RemoteError::Passing(why)) => tell(format!("Trouble while waiting: {why}")),
            }
            if is_answered && !is_listed {
                // A token that may write only the lock's key is denied here; do not retry.
                is_listed = !matches!(
                    self.roster.enter(ContenderRole::Waiter, since).await,
                    Err(RemoteError::Passing(_))
                );
            }
            if index.is_none() {
                sleep::<T::Runtime>(left.min(spread::<T::Runtime>(RETRY))).await;
            }
        }
    }

    /// Releases the lock if held, retrying for `timeout`, then destroys the session. The reverse order would make the
    /// next holder wait for the lock-delay.
    pub async fn give_up(&self, timeout: Duration) -> Result<(), RemoteError> {
        let deadline = T::Runtime::boot_time() + timeout;
        let mut released = self.place.release().await;
        while matches!(released, Err(RemoteError::Passing(_))) && T::Runtime::boot_time() < deadline
        {
            sleep::<T::Runtime>(RETRY).await;
            released = self.place.release().await;
        }
        // If these fail, the session expires by its TTL and the next contender removes its entry.
        if released.is_ok() {
            let _ = self.roster.leave().await;
        }
        let _ = self.destroy_session().await;
        released
    }

    pub(super) async fn destroy_session(&self) -> Result<(), RemoteError> {
        let target = format!("/v1/session/destroy/{}", path(&self.roster.session));
        let agent = &self.roster.agent;
        agent
            .ask("PUT", &target, QueryParams::default(), Vec::new())
            .await?;
        Ok(())
    }
}

/// Releases `session`'s hold on the lock. Does nothing if another session holds it by now.
pub async fn release_abandoned<T: AgentTransport>(
    agent: RemoteAgent<T>,
    prefix: &str,
    limit: u64,
    session: &str,
) -> Result<(), RemoteError> {
    match LockClaim::new(agent, prefix, limit, "", session)
        .give_up(GUARD_TIMEOUT)
        .await
    {
        Err(RemoteError::SessionGone) => Ok(()),
        released => released,
    }
}

/// Adds up to 25 % of jitter to `pause`, so that waiters do not retry in lockstep.
fn spread<R: Runtime>(pause: Duration) -> Duration {
    pause + pause.mul_f64((R::random() >> 11) as f64 / (1_u64 << 53) as f64 / 4.0)
}
