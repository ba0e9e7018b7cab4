//! Cross-datacenter requests. A client agent sends them to a local server, which forwards them.

use super::Federation;
use super::links::{Delivery, RemoteCall};
use crate::cluster::requests::AttemptEnd;
use crate::support::leader_wait::LeaderWait;
use crate::support::meters::AgentCount;
use crate::wire::policy::{Repeat, WAN_SLACK};
use crate::wire::{
    self, AgentRequest, AgentResponse, Answered, FederationRequest, FederationResponse, Operation,
    RaftPeers, Refusal, Relay,
};
use futures_util::future::BoxFuture;
use muster_config::AgentTokenKind;
use muster_logic::federation::KnownDatacenter;
use muster_logic::query::{Query, ReadOptions};
use muster_model::simulation::if_planted;
use muster_model::{FormatLevel, Index, Requester};
use muster_runtime::Runtime;
use muster_state::{Command, Reply};
use std::time::Duration;

impl<R: Runtime> Federation<'_, R> {
    /// The datacenter that a request names, unless it is this one.
    pub fn other_datacenter<'a>(&self, dc: Option<&'a str>) -> Option<&'a str> {
        dc.filter(|dc| *dc != self.router.config().datacenter.as_str())
    }

    /// Sends `request` to a server of `datacenter`. Only a client agent may name its own datacenter.
    pub fn ask_datacenter<'a>(
        &'a self,
        datacenter: &'a str,
        requester: &'a Requester,
        request: AgentRequest,
    ) -> BoxFuture<'a, Result<AgentResponse, Refusal>> {
        Box::pin(async move {
            self.router.meters().count(AgentCount::CallToDatacenter);
            let policy = request.policy();
            let timeout = policy
                .deadline
                .remote(self.router.config().rpc_hold_timeout);

            if self.router.raft().is_none() {
                // Longer than its server's timeout, so that this agent receives that server's error.
                let response = self
                    .ask_through_server(datacenter, requester, &request, timeout + WAN_SLACK)
                    .await;

                if matches!(
                    response,
                    Err(Refusal::Full(_)) | Ok(AgentResponse::Refused(Refusal::Full(_)))
                ) {
                    self.router.postpone_rebalancing();
                }
                return response;
            }

            let delivery = self.delivery_of(&request);
            let (requester, request) = (self.abroad(requester), &|_| request.clone());
            let (server, response) = self
                .links()
                .call(&RemoteCall {
                    datacenter,
                    requester,
                    request,
                    delivery,
                    until: R::now() + timeout,
                })
                .await?;

            if !policy.accepts(&response) {
                return Err(response.unexpected());
            }
            if let AgentResponse::Snapshot(offer) = &response {
                self.links().note_archive(offer.id, server);
            }
            Ok(response)
        })
    }

    async fn ask_through_server(
        &self,
        datacenter: &str,
        requester: &Requester,
        request: &AgentRequest,
        timeout: Duration,
    ) -> Result<AgentResponse, Refusal> {
        let mut hold = LeaderWait::new::<R>(self.router.config().rpc_hold_timeout);
        loop {
            let server = self.router.directory().to_ask().ok_or(Refusal::NoServers)?;
            if server.format < FormatLevel::FEDERATION {
                return Err(Refusal::NoPath);
            }

            let layout = self.router.rpc_pool().layout_of(server.addr);
            let call = (
                wire::AGENT_FOR_DATACENTER,
                wire::encode_for_datacenter(layout, datacenter, requester, request),
            );
            match self
                .router
                .ask_encoded(server.addr, call, &request.policy(), timeout)
                .await
            {
                AttemptEnd::Done(done) => return done,
                AttemptEnd::Again => self.router.hold(&mut hold, None).await?,
            }
        }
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
            Repeat::OnlyIfNotSent => Delivery::Once,
        }
    }

    /// The identity to send to another datacenter. Local and recovery tokens never leave this one.
    fn abroad<'a>(&self, requester: &'a Requester) -> &'a Requester {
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
        let (wait_ends, mut min_index) = (
            R::now() + self.router.plain_wait(options),
            options.min_index,
        );
        loop {
            let request = &move |format| {
                // A blocking query that moves to another server keeps its deadline.
                let wait = Some(wait_ends.since(R::now()).max(ReadOptions::MIN_WAIT));
                let (query, options) = (
                    query.readable_at(|| format),
                    ReadOptions {
                        mode: options.mode,
                        min_index,
                        wait,
                        ..ReadOptions::default()
                    },
                );
                match min_index > 0 && format >= FormatLevel::SHARED_ANSWERS {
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
            let attempt = request(FormatLevel::FIRST);
            let timeout = attempt.policy().deadline.remote(config.rpc_hold_timeout);
            let delivery = self.delivery_of(&attempt);
            drop(attempt);

            let wait = match min_index {
                0 => Duration::ZERO,
                _ => self.router.max_wait(options),
            };
            let call = RemoteCall {
                datacenter,
                requester,
                request,
                delivery,
                until: R::now() + timeout + wait,
            };
            let (server, offer) = match self.links().call(&call).await? {
                (server, AgentResponse::Offered(offer)) if min_index > 0 => (server, offer),
                (_, response) => return response.into_answered(),
            };
            let number = offer.number;
            let fetch = RemoteCall {
                request: &move |_| AgentRequest::OfferedRows(number),
                delivery: Delivery::Pinned(server),
                ..call
            };
            if let Some(whole) = Box::pin(self.router.fetch_offer(offer, async {
                Some(self.links().call(&fetch).await.ok()?.1)
            }))
            .await
            {
                return Ok(whole);
            }
            min_index = 0;
        }
    }

    /// Writes in the datacenter `dc`.
    pub async fn write_in(
        &self,
        dc: Option<&str>,
        requester: &Requester,
        command: Command,
    ) -> Result<(Index, Reply), Refusal> {
        match self.other_datacenter(dc) {
            Some(datacenter) => self.write_elsewhere(datacenter, requester, command).await,
            None => self.router.write(requester, command, None).await,
        }
    }

    pub(super) async fn write_elsewhere(
        &self,
        datacenter: &str,
        requester: &Requester,
        command: Command,
    ) -> Result<(Index, Reply), Refusal> {
        match self
            .ask_datacenter(
                datacenter,
                requester,
                AgentRequest::Write {
                    command,
                    relay: Relay::Client,
                },
            )
            .await?
        {
            AgentResponse::Written { index, reply } => Ok((index, reply)),
            other => Err(other.unexpected()),
        }
    }

    /// Sends an operator request to the leader of the datacenter `dc`.
    pub async fn operate_in(
        &self,
        dc: Option<&str>,
        requester: &Requester,
        operation: Operation,
    ) -> Result<AgentResponse, Refusal> {
        match self.other_datacenter(dc) {
            Some(datacenter) => {
                self.ask_datacenter(
                    datacenter,
                    requester,
                    AgentRequest::Operate {
                        operation,
                        relay: Relay::Client,
                    },
                )
                .await
            }
            None => self.router.operate(requester, operation, None).await,
        }
    }

    /// The Raft peers of the datacenter `dc`, from any of its servers.
    pub async fn peers_in(&self, dc: Option<&str>) -> Result<RaftPeers, Refusal> {
        let Some(datacenter) = self.other_datacenter(dc) else {
            return self.router.peers_anywhere().await;
        };
        match self
            .ask_datacenter(datacenter, &Requester::Anonymous, AgentRequest::Peers)
            .await?
        {
            AgentResponse::Peers(peers) => Ok(peers),
            other => Err(other.unexpected()),
        }
    }

    /// The other datacenters, nearest first.
    pub async fn other_datacenters(&self) -> Result<Vec<KnownDatacenter>, Refusal> {
        if self.router.raft().is_some() {
            return Ok(self.links().routes().nearest_first());
        }
        match self
            .ask_datacenter(
                self.router.config().datacenter.as_str(),
                &Requester::Anonymous,
                FederationRequest::Datacenters.into(),
            )
            .await
        {
            Ok(AgentResponse::Federation(FederationResponse::Datacenters(known))) => Ok(known),
            Ok(other) => Err(other.unexpected()),
            // An older server has no federation.
            Err(Refusal::NoPath) => Ok(Vec::new()),
            Err(refusal) => Err(refusal),
        }
    }
}
