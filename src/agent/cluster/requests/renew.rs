//! TTL renewals. The leader moves a deadline in memory, without a log entry.

use super::{AttemptEnd, CallContext, ClientRequest, RequestSubject, RoutedRequest, Router};
use crate::wire::policy::{self, RequestPolicy};
use crate::wire::{AgentRequest, AgentResponse, FromResponse, Refusal, Relay};
use futures_util::future::BoxFuture;
use muster_leader::expiry::{Renewal, RenewalResult};
use muster_model::Instant;
use muster_query::access::authorize_renewal;
use muster_raft::{Consistency, Retry, View};
use muster_route::{Destination, HoldRestart, Hop, RouteRules};
use muster_runtime::Runtime;
use muster_state::timers::Timer;

pub(super) struct RoutedRenewal<'a, R: Runtime> {
    pub router: &'a Router<R>,
    pub context: CallContext<'a>,
    pub timer: &'a Timer,
}

impl<R: Runtime> RoutedRequest for RoutedRenewal<'_, R> {
    type Response = RenewalResult;

    fn rules(&self) -> RouteRules {
        let mut rules = self
            .context
            .rules(&self.policy(), self.router.config.rpc_hold_timeout);
        if self.router.raft().is_none() {
            rules.restart = HoldRestart::OnceIfParked;
        }
        rules
    }

    fn destination(&mut self) -> Destination {
        Destination::Leader(self.router.way_to_leader())
    }

    async fn serve(&mut self, deadline: Instant) -> AttemptEnd<RenewalResult> {
        let router = self.router;
        let raft = router.raft().expect("the leader is a server");
        let term = raft.leadership().term;

        let view = match raft
            .read_view_within(router.quorum_timeout(deadline), Consistency::Default)
            .await
        {
            Ok(Ok(view)) => view,
            Ok(Err(error)) if error.retry() == Retry::Never => {
                return AttemptEnd::refused(Refusal::Refused(error.to_string()));
            }
            Ok(Err(_)) | Err(_) => return AttemptEnd::NotTaken,
        };
        if router.is_delegated(&view.state, RequestSubject::Renewal(self.timer)) {
            return AttemptEnd::Outdated;
        }
        if let Err(refusal) = self.authorize(&view).await {
            return AttemptEnd::refused(refusal);
        }

        raft.observe_renewal(self.timer);
        self.renew_in(term, &view)
    }

    async fn send(&mut self, hop: Hop, deadline: Instant) -> AttemptEnd<RenewalResult> {
        let router = self.router;
        let requester = self.context.requester;
        let request = self.request(hop.relay);
        let timeout = router.rpc_timeout(hop.relay, deadline);

        let end = match hop.relay {
            Relay::Client => {
                let asking = router.ask_within(requester, hop.addr, &request, timeout);
                Box::pin(router.unless_abandoned(hop.addr, asking)).await
            }
            Relay::Server => {
                Box::pin(router.ask_leader(requester, hop.addr, &request, timeout)).await
            }
        };
        end.and_then(RenewalResult::from_response)
    }
}

impl<R: Runtime> ClientRequest for RoutedRenewal<'_, R> {
    fn context(&self) -> CallContext<'_> {
        self.context
    }

    fn policy(&self) -> RequestPolicy {
        policy::of_renewal()
    }

    /// A busy neighbour could otherwise cost a client its locks.
    fn is_exempt_from_rpc_rate(&self) -> bool {
        true
    }

    fn subject(&self) -> Option<RequestSubject<'_>> {
        Some(RequestSubject::Renewal(self.timer))
    }

    fn value_of(response: AgentResponse) -> Result<RenewalResult, Refusal> {
        RenewalResult::from_response(response)
    }

    fn send_to_datacenter<'a>(
        self,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<RenewalResult, Refusal>>
    where
        Self: 'a,
    {
        self.router.federation().ask_datacenter(
            datacenter,
            self.context,
            self.request(Relay::Client),
        )
    }
}

impl<R: Runtime> RoutedRenewal<'_, R> {
    fn request(&self, relay: Relay) -> AgentRequest {
        AgentRequest::Renew {
            timer: self.timer.clone(),
            relay,
        }
    }

    async fn authorize(&self, view: &View) -> Result<(), Refusal> {
        let requester = self.context.requester;
        self.router.cluster_acl().look_up(requester).await?;

        let rights = self.router.access().rights_in(&view.state, requester)?;
        Ok(authorize_renewal(self.timer, &view.state, &rights)?)
    }

    /// Renews a timer in a linearizable view.
    fn renew_in(&self, term: u64, view: &View) -> AttemptEnd<RenewalResult> {
        let timer = self.timer;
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
        match self.router.leader().renew_timer::<R>(term, view, timer) {
            Some(Renewal::Renewed) => AttemptEnd::Done(Ok(renewed)),
            // A new leader starts its timers only after its first commit.
            Some(Renewal::Undecided | Renewal::NoTimer) | None => {
                AttemptEnd::NotReady(Refusal::NoLeader)
            }
        }
    }
}
