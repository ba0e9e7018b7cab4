//! Cross-datacenter requests. A client agent sends them to a local server, which forwards them.

use super::Federation;
use super::links::{DatacenterLinks, Delivery, RemoteCall};
use crate::cluster::requests::{AttemptEnd, CallContext, RoutedRequest, Router};
use crate::support::meters::AgentCount;
use crate::wire::policy::WAN_SLACK;
use crate::wire::{
    self, AgentRequest, AgentResponse, Answered, FederationRequest, FromResponse, Refusal, Relay,
};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_config::AgentTokenKind;
use muster_model::simulation::if_planted;
use muster_model::{Instant, Requester};
use muster_query::{Query, ReadOptions};
use muster_route::federation::KnownDatacenter;
use muster_route::{Destination, HoldRestart, Hop, Repeat, RouteRules};
use muster_runtime::Runtime;
use std::net::SocketAddr;
use std::time::Duration;

/// A client agent's request for another datacenter. Its server forwards it.
struct CallThroughServer<'a, R: Runtime> {
    router: &'a Router<R>,
    datacenter: &'a str,
    context: CallContext<'a>,
    request: AgentRequest,
    timeout: Duration,
}

impl<R: Runtime> RoutedRequest for CallThroughServer<'_, R> {
    type Response = AgentResponse;

    fn rules(&self) -> RouteRules {
        self.context.rules(
            &self.request.policy(),
            self.router.config().rpc_hold_timeout,
        )
    }

    fn destination(&mut self) -> Destination {
        Destination::Leader(self.router.way_to_leader())
    }

    async fn serve(&mut self, _: Instant) -> AttemptEnd<AgentResponse> {
        unreachable!("a client agent is never the leader")
    }

    async fn send(&mut self, hop: Hop, _: Instant) -> AttemptEnd<AgentResponse> {
        let router = self.router;
        let body =
            wire::encode_for_datacenter(self.datacenter, self.context.requester, &self.request);
        let call = (wire::AGENT_FOR_DATACENTER, body);
        router
            .ask_encoded(hop.addr, call, &self.request.policy(), self.timeout)
            .await
    }
}

/// A server's request for another datacenter. Its servers reject it while they have no leader, so it is held here.
struct CallOverWan<'a, R: Runtime> {
    links: &'a DatacenterLinks<R>,
    call: &'a RemoteCall<'a>,
    rules: RouteRules,
}

impl<R: Runtime> RoutedRequest for CallOverWan<'_, R> {
    type Response = (SocketAddr, AgentResponse);

    fn rules(&self) -> RouteRules {
        self.rules
    }

    fn destination(&mut self) -> Destination {
        Destination::OtherDatacenter
    }

    async fn serve(&mut self, _: Instant) -> AttemptEnd<Self::Response> {
        self.links.attempt_round(self.call).await
    }

    async fn send(&mut self, _: Hop, _: Instant) -> AttemptEnd<Self::Response> {
        unreachable!("the links choose the server")
    }
}

impl<'a, R: Runtime> Federation<'a, R> {
    /// Sends `request` to a server of `datacenter`. Only a client agent may name its own datacenter.
    pub fn ask_datacenter<T: FromResponse>(
        self,
        datacenter: &'a str,
        context: CallContext<'a>,
        request: AgentRequest,
    ) -> BoxFuture<'a, Result<T, Refusal>> {
        Box::pin(
            self.forward(datacenter, context, request)
                .map(|response| T::from_response(response?)),
        )
    }

    async fn forward(
        self,
        datacenter: &str,
        context: CallContext<'_>,
        request: AgentRequest,
    ) -> Result<AgentResponse, Refusal> {
        let router = self.router;
        router.meters().count(AgentCount::CallToDatacenter);

        let policy = request.policy();
        let timeout = policy.deadline.remote(router.config().rpc_hold_timeout);

        if router.raft().is_none() {
            // Longer than its server's timeout, so that this agent receives that server's error.
            let timeout = timeout + WAN_SLACK;
            return router
                .drive(&mut CallThroughServer {
                    router,
                    datacenter,
                    context,
                    request,
                    timeout,
                })
                .await;
        }

        let call = RemoteCall {
            datacenter,
            requester: self.abroad(context.requester),
            request: &|| request.clone(),
            policy,
            delivery: self.delivery_of(&request),
            until: R::now() + timeout,
        };
        let (server, response) = self.call_remote(context, &call).await?;

        if !policy.accepts(&response) {
            return Err(response.unexpected());
        }
        if let AgentResponse::Snapshot(offer) = &response {
            self.links().note_archive(offer.id, server);
        }
        Ok(response)
    }

    /// Executes `call`, and returns the server that has answered.
    async fn call_remote(
        self,
        context: CallContext<'_>,
        call: &RemoteCall<'_>,
    ) -> Result<(SocketAddr, AgentResponse), Refusal> {
        let mut rules = context.rules(&call.policy, self.router.config().rpc_hold_timeout);
        if call.delivery == Delivery::InTurn {
            rules.restart = HoldRestart::IfParkedUntil(call.until);
        }

        let links = self.links();
        self.router
            .drive(&mut CallOverWan { links, call, rules })
            .await
    }

    fn delivery_of(&self, request: &AgentRequest) -> Delivery {
        if_planted!("hedged-operation" => if matches!(request, AgentRequest::Operate { .. }) {
            return Delivery::Hedged;
        });

        if let AgentRequest::SnapshotPart { id, .. } = request
            && let Some(server) = self.links().server_of_archive(*id)
        {
            return Delivery::Pinned(server);
        }

        match request.policy().repeat {
            Repeat::Hedged => Delivery::Hedged,
            Repeat::InTurn | Repeat::WhenLost => Delivery::InTurn,
            Repeat::ByOrigin | Repeat::OnlyIfNotSent => Delivery::Once,
        }
    }

    /// The identity to send to another datacenter. Local and recovery tokens never leave this one.
    fn abroad<'b>(&self, requester: &'b Requester) -> &'b Requester {
        let (Requester::Token(secret), Some(raft)) = (requester, self.router.raft()) else {
            return &Requester::Anonymous;
        };
        let is_local = raft
            .view()
            .state
            .acl()
            .token_of(secret)
            .is_some_and(|token| token.spec.local);
        let is_recovery = self
            .router
            .access()
            .settings()
            .tokens
            .get(&AgentTokenKind::Recovery)
            == Some(secret);
        if is_local || is_recovery {
            &Requester::Anonymous
        } else {
            requester
        }
    }

    /// Forwards a read from this server to another datacenter.
    pub async fn read_elsewhere(
        &self,
        datacenter: &str,
        query: &Query,
        options: &ReadOptions,
    ) -> Result<Answered, Refusal> {
        self.router.meters().count(AgentCount::CallToDatacenter);
        let (config, requester) = (self.router.config(), self.abroad(&options.requester));
        let context = CallContext::of_agent(requester);
        let (wait_ends, mut min_index) = (
            R::now() + self.router.reads().plain_wait(options),
            options.min_index,
        );
        loop {
            let request = &move || {
                // A blocking query that moves to another server keeps its deadline.
                let wait = Some(wait_ends.since(R::now()).max(ReadOptions::MIN_WAIT));
                let (query, options) = (
                    query.clone(),
                    ReadOptions {
                        mode: options.mode,
                        min_index,
                        wait,
                        ..ReadOptions::default()
                    },
                );
                match min_index > 0 {
                    true => AgentRequest::ReadOrOffer {
                        query,
                        options,
                        relay: Relay::Client,
                    },
                    false => AgentRequest::Read {
                        query,
                        options,
                        relay: Relay::Client,
                    },
                }
            };
            let attempt = request();
            let policy = attempt.policy();
            let timeout = policy.deadline.remote(config.rpc_hold_timeout);
            let delivery = self.delivery_of(&attempt);
            drop(attempt);

            let wait = match min_index {
                0 => Duration::ZERO,
                _ => self.router.reads().max_wait(options),
            };
            let call = RemoteCall {
                datacenter,
                requester,
                request,
                policy,
                delivery,
                until: R::now() + timeout + wait,
            };
            let (server, offer) = match self.call_remote(context, &call).await? {
                (server, AgentResponse::Offered(offer)) if min_index > 0 => (server, offer),
                (_, response) => return response.into_answered(),
            };
            let number = offer.number;
            let fetch = RemoteCall {
                request: &move || AgentRequest::OfferedRows(number),
                delivery: Delivery::Pinned(server),
                ..call
            };
            if let Some(whole) = Box::pin(self.router.answers().fetch_offer(offer, async {
                Some(self.call_remote(context, &fetch).await.ok()?.1)
            }))
            .await
            {
                return Ok(whole);
            }
            min_index = 0;
        }
    }

    /// The other datacenters, nearest first.
    pub async fn other_datacenters(&self) -> Result<Vec<KnownDatacenter>, Refusal> {
        if self.router.raft().is_some() {
            return Ok(self.links().routes().nearest_first());
        }

        let own = self.router.config().datacenter.as_str();
        let context = CallContext::of_agent(&Requester::Anonymous);
        self.ask_datacenter(own, context, FederationRequest::Datacenters.into())
            .await
    }

    /// Whether rows from `datacenter` are shown with their `wan` addresses.
    pub fn translates_from(&self, datacenter: Option<&str>) -> bool {
        self.router.config().federation.translate_addresses
            && self.router.other_datacenter(datacenter).is_some()
    }
}
