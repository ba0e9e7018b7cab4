//! Requests that travel as one [`AgentRequest`] and need no care of their own, such as an operator's.

use super::{AttemptEnd, CallContext, ClientRequest, RequestSubject, RoutedRequest, Router};
use crate::wire::policy::RequestPolicy;
use crate::wire::{AgentRequest, AgentResponse, FromResponse, Refusal};
use futures_util::future::BoxFuture;
use muster_model::Instant;
use muster_route::{Destination, Hop, RouteRules};
use muster_runtime::Runtime;
use std::net::SocketAddr;
use std::time::Duration;

/// Makes one attempt on this agent.
type ServeHere<'a> = &'a (dyn Fn() -> BoxFuture<'a, AttemptEnd<AgentResponse>> + Sync);

/// Who executes an [`AgentCall`] in this datacenter.
#[derive(Clone, Copy)]
pub enum CallTarget<'a> {
    /// The leader. The function runs if that is this agent.
    Leader(ServeHere<'a>),
    /// The request is not held, because its callers ask whether the servers are there.
    AnyServer(ServeHere<'a>),
    /// This agent, by running the function.
    ThisAgent(ServeHere<'a>),
    /// Only the server at this address, which holds the rest of a list or a snapshot.
    Holder(SocketAddr),
}

/// An [`AgentRequest`] on its way.
pub struct AgentCall<'a, R: Runtime> {
    /// This agent's request path.
    pub router: &'a Router<R>,
    /// Who asks, and in which datacenter.
    pub context: CallContext<'a>,
    /// What is sent if another agent executes the call.
    pub request: AgentRequest,
    /// Who executes it.
    pub target: CallTarget<'a>,
}

impl<R: Runtime> AgentCall<'_, R> {
    /// Executes the request, and returns the value of its response.
    pub async fn run<T: FromResponse>(self) -> Result<T, Refusal> {
        T::from_response(Box::pin(self.router.call(self)).await?)
    }
}

impl<R: Runtime> RoutedRequest for AgentCall<'_, R> {
    type Response = AgentResponse;

    fn rules(&self) -> RouteRules {
        let hold = match self.target {
            CallTarget::AnyServer(_) => Duration::ZERO,
            CallTarget::Leader(_) | CallTarget::ThisAgent(_) | CallTarget::Holder(_) => {
                self.router.config.rpc_hold_timeout
            }
        };
        self.context.rules(&self.policy(), hold)
    }

    fn destination(&mut self) -> Destination {
        match self.target {
            CallTarget::Leader(_) => Destination::Leader(self.router.way_to_leader()),
            CallTarget::AnyServer(_) => self.router.any_server(),
            CallTarget::ThisAgent(_) => Destination::ThisAgent,
            CallTarget::Holder(addr) => Destination::Holder(addr),
        }
    }

    async fn serve(&mut self, _: Instant) -> AttemptEnd<AgentResponse> {
        match self.target {
            CallTarget::Leader(serve)
            | CallTarget::AnyServer(serve)
            | CallTarget::ThisAgent(serve) => serve().await,
            CallTarget::Holder(_) => unreachable!("a holder is another server"),
        }
    }

    async fn send(&mut self, hop: Hop, _: Instant) -> AttemptEnd<AgentResponse> {
        if let AgentRequest::Operate { relay, .. } = &mut self.request {
            *relay = hop.relay;
        }
        self.router
            .ask_as(self.context.requester, hop.addr, &self.request)
            .await
    }
}

impl<R: Runtime> ClientRequest for AgentCall<'_, R> {
    fn context(&self) -> CallContext<'_> {
        self.context
    }

    fn policy(&self) -> RequestPolicy {
        self.request.policy()
    }

    fn is_exempt_from_rpc_rate(&self) -> bool {
        matches!(self.target, CallTarget::ThisAgent(_))
    }

    fn subject(&self) -> Option<RequestSubject<'_>> {
        match &self.request {
            AgentRequest::Operate { operation, .. } => Some(RequestSubject::Operation(operation)),
            _ => None,
        }
    }

    fn value_of(response: AgentResponse) -> Result<AgentResponse, Refusal> {
        Ok(response)
    }

    fn send_to_datacenter<'a>(
        self,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<AgentResponse, Refusal>>
    where
        Self: 'a,
    {
        self.router
            .federation()
            .ask_datacenter(datacenter, self.context, self.request)
    }
}
