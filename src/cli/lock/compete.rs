//! Waiting for a lock.

use super::LockPlan;
use super::abandoned::LockHandoff;
use crate::http::HttpAddress;
use crate::remote::RemoteError;
use crate::supervise::{BoottimeTimer, GuardedCommand, Notices, SignalNotice, now, pause};
use muster_client::lock::claim::{LockClaim, SessionWaitEnd};
use muster_client::lock::place::HeldPlace;
use muster_client::lock::session::{EndBehavior, LockSession, node_and_address};
use muster_client::lock::terms::RETRY;
use muster_model::Instant;
use muster_runtime::tokio::Tokio;
use muster_runtime::{sleep, timeout};
use rustix::process::Signal;
use std::time::Duration;

/// How long the lookup of the default value may hold up the first attempt.
const LOOKUP: Duration = Duration::from_secs(5);

pub(super) enum WaitEnd {
    /// The lock was acquired.
    Won(Box<AcquiredLock>),
    /// Gave up, for this reason.
    Left(String),
}

pub(super) struct AcquiredLock {
    pub(super) session: LockSession<HttpAddress>,
    pub(super) claim: LockClaim<HttpAddress>,
    pub(super) held: HeldPlace,
}

/// Waits for the lock, replacing the session if it is lost. Only creating the first session must succeed immediately:
/// an agent that never responds is most likely the wrong one.
pub(super) async fn compete(
    plan: &LockPlan,
    guarded: &mut GuardedCommand,
    notices: &mut Notices,
) -> Result<WaitEnd, String> {
    let give_up = plan.timeout.map(|timeout| now() + timeout);
    let mut created = create(plan).await;
    loop {
        let session = match created {
            Ok(session) => session,
            Err(error) => return Ok(WaitEnd::Left(format!("Lock acquisition failed: {error}"))),
        };
        plan.tell(format_args!(
            "Attempting lock acquisition with session {}",
            session.id
        ));
        guarded.entrust(Some(LockHandoff::of(plan, &session.id)));
        let claim = LockClaim::new(
            plan.agent.clone(),
            &plan.prefix,
            plan.limit,
            &value(plan, &session).await,
            &session.id,
        );
        let why = match heat(plan, &session, &claim, give_up, notices).await? {
            SessionWaitEnd::Ours(held) => {
                return Ok(WaitEnd::Won(Box::new(AcquiredLock {
                    session,
                    claim,
                    held,
                })));
            }
            SessionWaitEnd::SessionGone => {
                plan.tell("The session was lost while waiting, making another");
                created = create_again(plan, give_up).await;
                continue;
            }
            SessionWaitEnd::TimedOut => "Lock acquisition timed out".to_owned(),
            SessionWaitEnd::Interrupted => "Shutdown triggered during lock acquisition".to_owned(),
            SessionWaitEnd::Failed(why) => format!("Lock acquisition failed: {why}"),
        };
        // We may hold the lock without knowing it. Releasing it first spares others the lock-delay.
        let _ = claim.give_up(Duration::ZERO).await;
        return Ok(WaitEnd::Left(why));
    }
}

/// The value to store in the lock's key.
async fn value(plan: &LockPlan, session: &LockSession<HttpAddress>) -> String {
    if let Some(value) = &plan.value {
        return value.clone();
    }
    // The session is not renewed during this lookup.
    let found = timeout::<Tokio, _>(
        LOOKUP.min(plan.terms.renewal()),
        node_and_address(&plan.agent, &session.id),
    )
    .await;
    found.ok().flatten().unwrap_or_else(|| plan.name.clone())
}

async fn create(plan: &LockPlan) -> Result<LockSession<HttpAddress>, RemoteError> {
    LockSession::create(
        plan.agent.clone(),
        &plan.name,
        EndBehavior::of(plan.limit),
        plan.terms,
    )
    .await
}

async fn create_again(
    plan: &LockPlan,
    give_up: Option<Instant>,
) -> Result<LockSession<HttpAddress>, RemoteError> {
    loop {
        match create(plan).await {
            Err(RemoteError::Passing(why)) if give_up.is_none_or(|at| now() < at) => {
                plan.tell(format_args!("No session yet: {why}"));
                sleep::<Tokio>(RETRY).await;
            }
            created => return created,
        }
    }
}

async fn heat(
    plan: &LockPlan,
    session: &LockSession<HttpAddress>,
    claim: &LockClaim<HttpAddress>,
    give_up: Option<Instant>,
    notices: &mut Notices,
) -> Result<SessionWaitEnd, String> {
    tokio::select! {
        biased;
        () = interrupted(notices) => Ok(SessionWaitEnd::Interrupted),
        gone = keep_alive(session) => gone.map(|()| SessionWaitEnd::SessionGone).map_err(|e| format!("Error setting an alarm: {e}")),
        heat = claim.acquire(give_up, |text| plan.tell(text)) => Ok(heat),
    }
}

/// Returns when a signal asks us to exit.
async fn interrupted(notices: &mut Notices) {
    loop {
        match notices.next().await {
            SignalNotice::End(_) => return,
            // There is no command yet to forward these to, so they end us.
            SignalNotice::Forward(signal) if [Signal::HUP, Signal::QUIT].contains(&signal) => {
                return;
            }
            SignalNotice::Forward(_) => {}
            SignalNotice::Pause => pause(),
        }
    }
}

/// Renews the session until it is gone.
async fn keep_alive(session: &LockSession<HttpAddress>) -> std::io::Result<()> {
    let alarm = BoottimeTimer::new()?;
    let mut next = session.due();
    loop {
        alarm.at(next).await?;
        next = match session.renew().await {
            Ok(_) => session.due(),
            Err(RemoteError::SessionGone) => return Ok(()),
            Err(RemoteError::Passing(_) | RemoteError::Lasting(_)) => now() + RETRY,
        };
    }
}
