//! Tracks how recently the leader confirmed this agent's view of ACL tokens.
//!
//! Heartbeats are not enough: a server that was down receives them long before it has applied the revocations that it
//! missed. So each server asks the leader for its index three times a second, and waits until it has applied that
//! index. Client agents learn from their subscription whether their server is confirmed.

use super::ClusterAcl;
use crate::cluster::requests::CallOrigin;
use crate::wire::Refusal;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_model::Instant;
use muster_query::{Query, ReadOptions};
use muster_runtime::{Runtime, sleep, timeout};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// How long a confirmation is valid. This makes a revocation take effect within a second.
pub(crate) const CONFIRMED_FOR: Duration = Duration::from_millis(900);
/// A leader that takes longer to answer counts as unreachable.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(300);
/// How long a client agent distrusts its subscription after a process stall. By then it has read the backlog or found
/// the connection dead.
const AFTER_STALL: Duration = Duration::from_secs(3);

const _: () = assert!(
    PAUSE.as_nanos() + LEADER_TIMEOUT.as_nanos() < CONFIRMED_FOR.as_nanos(),
    "no request waits to find the leader away"
);

/// Times are those of [`Runtime::boot_time`] in nanoseconds; 0 is never.
#[derive(Debug, Default)]
pub struct LeaderConfirmation {
    /// This server has applied every write acknowledged before this time.
    confirmed: AtomicU64,
    /// The last ACL write through this agent, which its clients expect to take effect at once.
    written: AtomicU64,
    /// When this client agent was last known to be running.
    awake: AtomicU64,
    /// Until when updates may still be in flight on the subscription.
    lags_until: AtomicU64,
    /// Whether the last confirmation failed. Requests with known tokens then do not wait for the leader.
    away: AtomicBool,
}

impl LeaderConfirmation {
    /// When this server's state was last known to be current.
    pub fn confirmed(&self) -> Option<Instant> {
        Some(self.confirmed.load(Ordering::Acquire))
            .filter(|at| *at > 0)
            .map(Instant::from_nanos)
    }

    /// Whether a confirmation requested at `asked` is still valid.
    pub fn counts(&self, asked: Instant, now: Instant) -> bool {
        now.since(asked) < CONFIRMED_FOR && asked.as_nanos() >= self.written.load(Ordering::Relaxed)
    }

    /// Whether a healthy-looking subscription may be behind: after an ACL write through this agent, or a process stall.
    pub fn subscription_may_lag(&self, now: Instant) -> bool {
        self.has_stalled(now) || now.as_nanos() < self.lags_until.load(Ordering::Relaxed)
    }

    fn has_stalled(&self, now: Instant) -> bool {
        now.since(Instant::from_nanos(self.awake.load(Ordering::Acquire))) >= CONFIRMED_FOR
    }

    fn note_awake(&self, now: Instant) {
        if self.has_stalled(now) {
            self.lags_until
                .fetch_max((now + AFTER_STALL).as_nanos(), Ordering::Relaxed);
        }
        self.awake.store(now.as_nanos(), Ordering::Release);
    }

    pub fn note_write(&self, now: Instant) {
        self.written.fetch_max(now.as_nanos(), Ordering::Relaxed);
        self.lags_until
            .fetch_max((now + CONFIRMED_FOR).as_nanos(), Ordering::Relaxed);
    }

    pub fn is_away(&self) -> bool {
        self.away.load(Ordering::Relaxed)
    }
}

impl<R: Runtime> ClusterAcl<'_, R> {
    /// Records whether the leader is unreachable, and signals a change.
    pub fn set_leader_away(&self, away: bool) {
        if self
            .router
            .access()
            .confirmation
            .away
            .swap(away, Ordering::Relaxed)
            != away
        {
            self.router.access().news.send(());
        }
    }

    /// Fetches the leader's index. A server then waits until it has applied that index.
    pub fn confirm(&self) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            let asked = R::boot_time();
            let newest = self
                .router
                .read(
                    &Query::LastChange,
                    &ReadOptions::default(),
                    CallOrigin::Agent,
                )
                .await?
                .answer
                .marks
                .index;
            if let Some(raft) = self.router.raft() {
                let caught_up = timeout::<R, _>(
                    self.router.config().rpc_hold_timeout,
                    raft.caught_up(newest),
                )
                .await;
                caught_up.ok().and_then(Result::ok).ok_or_else(|| {
                    Refusal::Refused("this server is too far behind the leader".to_owned())
                })?;

                // The caller is about to answer from this server's state.
                if raft.is_quarantined() {
                    return Err(Refusal::NotLeader(None));
                }
            }
            self.router
                .access()
                .confirmation
                .confirmed
                .fetch_max(asked.as_nanos(), Ordering::Release);
            Ok(())
        }
        .boxed()
    }

    /// Confirms in a loop: always on a server, and on a client agent while the leader is unreachable.
    pub async fn keep_confirmed(&self) {
        let (access, mut news) = (self.router.access(), self.router.access().news());
        while news.wait_for(|()| access.is_enabled()).await.is_ok() {
            if self.router.raft().is_none() && !access.confirmation.is_away() {
                access.confirmation.note_awake(R::boot_time());
                sleep::<R>(CONFIRMED_FOR * 2 / 3).await;
                continue;
            }
            let mut attempt = self.confirm();
            let in_time = timeout::<R, _>(LEADER_TIMEOUT, &mut attempt).await;
            self.set_leader_away(!matches!(in_time, Ok(Ok(()))));
            // A late confirmation expires soon, so the next attempt follows at once.
            if in_time.is_ok() || attempt.await.is_err() {
                sleep::<R>(PAUSE).await;
            }
        }
    }

    /// The age of the last confirmation, if it is too old to trust a token.
    pub fn unconfirmed_for(&self) -> Option<Duration> {
        let confirmation = self
            .router
            .access()
            .is_enabled()
            .then_some(&self.router.access().confirmation)?;
        let age = R::boot_time().since(confirmation.confirmed().unwrap_or_default());
        (confirmation.is_away() || age >= CONFIRMED_FOR).then_some(age.max(CONFIRMED_FOR))
    }
}
