//! TTL renewals. The leader moves a deadline in memory, without a log entry.

use super::{AttemptEnd, RouteTarget, Router, unexpected_response};
use crate::support::leader_wait::LeaderWait;
use crate::wire::{AgentRequest, AgentResponse, Refusal, Relay};
use muster_logic::access::authorize_renewal;
use muster_logic::expiry::{Renewal, RenewalResult};
use muster_model::Requester;
use muster_raft::{Consistency, Raft, Retry, View};
use muster_runtime::Runtime;
use muster_state::timers::Timer;
use std::net::SocketAddr;

impl<R: Runtime> Router<R> {
    /// Restarts the TTL of a session or key. After an error the outcome is unknown.
    ///
    /// A new leader restarts every TTL, so a renewal survives a change of leader.
    pub(crate) async fn renew(
        &self,
        requester: &Requester,
        timer: &Timer,
        relay: Option<Relay>,
    ) -> Result<RenewalResult, Refusal> {
        let mut hold = LeaderWait::new::<R>(self.config().rpc_hold_timeout);
        loop {
            let sent = R::now();
            let step = match self.route_to_leader(relay)? {
                RouteTarget::Here(raft) => self.renew_here(requester, raft, timer, &mut hold).await,
                RouteTarget::There { addr, relay } => {
                    Box::pin(self.renew_there(requester, addr, relay, timer, &hold)).await
                }
                RouteTarget::Nobody => AttemptEnd::Again,
            };
            if let AttemptEnd::Done(done) = step {
                return done;
            }

            if self.raft().is_none() {
                hold.restart_once_if_parked::<R>(sent, self.config().rpc_hold_timeout);
            }
            self.hold(&mut hold, relay).await?;
        }
    }

    async fn renew_there(
        &self,
        requester: &Requester,
        addr: SocketAddr,
        relay: Relay,
        timer: &Timer,
        hold: &LeaderWait,
    ) -> AttemptEnd<RenewalResult> {
        let request = AgentRequest::Renew {
            timer: timer.clone(),
            relay,
        };
        let timeout = self.rpc_timeout(relay, hold);
        let asked = match relay {
            Relay::Client => {
                self.unless_abandoned(addr, self.ask_within(requester, addr, &request, timeout))
                    .await
            }
            Relay::Server => self.ask_leader(requester, addr, &request, timeout).await,
        };
        match asked {
            AttemptEnd::Done(Ok(AgentResponse::Renewed(renewed))) => AttemptEnd::Done(Ok(renewed)),
            AttemptEnd::Done(Ok(other)) => unexpected_response(&other),
            AttemptEnd::Done(Err(refusal)) => AttemptEnd::Done(Err(refusal)),
            AttemptEnd::Again => AttemptEnd::Again,
        }
    }

    async fn renew_here(
        &self,
        requester: &Requester,
        raft: &Raft<R>,
        timer: &Timer,
        hold: &mut LeaderWait,
    ) -> AttemptEnd<RenewalResult> {
        let term = raft.leadership().term;
        match raft
            .read_view_within(self.quorum_timeout(hold), Consistency::Default)
            .await
        {
            Ok(Ok(view)) if view.state.is_following() => {
                self.forward_renewal(requester, timer, hold).await
            }
            Ok(Ok(view)) => {
                // A new leader starts its timers only after its first commit, which may have used up the hold.
                hold.restart_once::<R>(self.config().rpc_hold_timeout);

                if let Err(refusal) = self.cluster_acl().look_up(requester).await {
                    return AttemptEnd::refused(refusal);
                }
                match self
                    .access()
                    .rights_in(&view.state, requester)
                    .and_then(|rights| authorize_renewal(timer, &view.state, &rights))
                {
                    Ok(()) => {
                        raft.observe_renewal(timer);
                        self.renew_in(term, &view, timer)
                    }
                    Err(denial) => AttemptEnd::refused(denial.into()),
                }
            }
            Ok(Err(e)) => match e.retry() {
                Retry::At(_) | Retry::Soon => AttemptEnd::Again,
                Retry::Never => AttemptEnd::refused(Refusal::Refused(e.to_string())),
            },
            Err(_) => AttemptEnd::Again,
        }
    }

    /// Renews a timer in a linearizable view.
    fn renew_in(&self, term: u64, view: &View, timer: &Timer) -> AttemptEnd<RenewalResult> {
        let renewed = match timer {
            Timer::Session(id) => view
                .state
                .sessions()
                .get(*id)
                .cloned()
                .map(RenewalResult::Session),
            Timer::Key(key) => view
                .state
                .kv()
                .get(key)
                .filter(|entry| entry.ttl().is_some())
                .map(|_| RenewalResult::Key),
            // A lock-delay cannot be renewed.
            Timer::LockDelay(_) => None,
        };
        let Some(renewed) = renewed else {
            return AttemptEnd::Done(Ok(RenewalResult::Gone));
        };
        if !view.state.timers().rows().contains_key(timer) {
            // A session without a TTL.
            return AttemptEnd::Done(Ok(renewed));
        }
        match self.leader().renew_timer::<R>(term, view, timer) {
            Some(Renewal::Renewed) => AttemptEnd::Done(Ok(renewed)),
            Some(Renewal::Undecided | Renewal::NoTimer) | None => AttemptEnd::Again,
        }
    }
}
