//! Handles RPCs from other agents.

use crate::handle::Agent;
use crate::maintenance;
use bytes::Bytes;
use futures_util::TryFutureExt;
use muster_agent::cluster::requests::{CallContext, CallOrigin};
use muster_agent::support::meters::AgentCount;
use muster_agent::support::pending_responses::PendingResponses;
use muster_agent::wire::{
    self, AgentRequest, AgentResponse, Answered, CallAccess, Refusal, Relay, liveness,
};
use muster_model::Requester;
use muster_query::ReadOptions;
use muster_raft::method;
use muster_route::admission::WriteSource;
use muster_route::response_budget::ResultTooLarge;
use muster_rpc::{Caller, Handler, Method, PeerRole, ServerStatus, room_for_reply};
use muster_runtime::contain_with_disk;
use muster_runtime::panics::{RequestPanic, contain};
use muster_runtime::{Executor, Runtime, watch};
use muster_tls::PublicPoint;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The error for a client agent that sends a Raft RPC.
const SERVERS_ONLY: &str = "only servers take part in Raft";

impl<R: Runtime> Handler for Agent<R> {
    fn handle(
        &self,
        caller: Caller,
        method: Method,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, String>> + Send {
        contain(self.dispatch_rpc(caller, method, body))
            .unwrap_or_else(move |panic| reply_to_panic(method, panic))
    }

    async fn enroll(
        &self,
        peer: SocketAddr,
        key: PublicPoint,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let agent = self.clone();
        let enrolling = async move {
            agent
                .identity_keeper()
                .answer_enrollment(peer, key, body)
                .await
        };
        let enrolled = contain_with_disk::<R, _>(enrolling).await;
        enrolled.map_err(|panic| panic.to_string())?
    }

    fn executor_of(&self, asked: Method) -> Executor {
        match method::is_raft(asked) {
            true => Executor::Control,
            false => Executor::Main,
        }
    }

    fn has_server_at(&self, address: IpAddr) -> bool {
        let servers = self.router().directory().all();
        servers.iter().any(|server| server.addr.ip() == address)
    }

    fn check_source(&self, source: IpAddr) -> Result<(), String> {
        let mut pools = std::iter::once(self.lan()).chain(self.wan());
        let is_member = |ip| pools.any(|pool| pool.member_list().has_address(ip));
        self.0.rpc_sources.check(source, is_member, R::now)
    }

    fn status(&self) -> watch::Receiver<ServerStatus> {
        self.0.status.subscribe()
    }
}

/// The response to a request about the claim of a bootstrap, which is on disk.
async fn claimed<R: Runtime>(
    decision: impl Future<Output = bool> + Send + 'static,
) -> Result<AgentResponse, Refusal> {
    let decided = contain_with_disk::<R, _>(decision).await;
    decided
        .map(AgentResponse::Claimed)
        .map_err(|panic| Refusal::Unknown(panic.to_string()))
}

/// An `Err` would tell the caller that its request had no effect, and a write may have had one.
fn reply_to_panic(method: Method, panic: RequestPanic) -> Result<Bytes, String> {
    match method {
        wire::AGENT
        | wire::AGENT_WITH_TOKEN
        | wire::AGENT_IN_PAGES
        | wire::AGENT_FOR_DATACENTER => {
            let refusal = Refusal::Unknown(format!("rpc error making call: {panic}"));
            Ok(wire::encode_response(&AgentResponse::Refused(refusal)))
        }
        _ => Err(panic.to_string()),
    }
}

impl<R: Runtime> Agent<R> {
    async fn dispatch_rpc(
        &self,
        caller: Caller,
        asked: Method,
        body: Bytes,
    ) -> Result<Bytes, String> {
        match asked {
            wire::AGENT
            | wire::AGENT_WITH_TOKEN
            | wire::AGENT_IN_PAGES
            | wire::AGENT_FOR_DATACENTER => {
                let meters = self.router().meters();
                meters.count(AgentCount::CallServed);
                let decoded = match asked {
                    wire::AGENT => wire::decode_request(&body)
                        .map(|request| (None, Requester::Anonymous, request)),
                    wire::AGENT_WITH_TOKEN | wire::AGENT_IN_PAGES => wire::decode_with_token(&body)
                        .map(|(requester, request)| (None, requester, request)),
                    _ => wire::decode_for_datacenter(&body)
                        .map(|(dc, requester, request)| (Some(dc), requester, request)),
                };
                let (dc, requester, request) = decoded
                    .inspect_err(|_| meters.count(AgentCount::CallRefused))
                    .map_err(|e| e.to_string())?;
                if (request.access() == CallAccess::Servers || requester == Requester::Server)
                    && caller.role != PeerRole::Server
                {
                    meters.count(AgentCount::CallRefused);
                    return Err(SERVERS_ONLY.to_owned());
                }
                let policy = request.policy();
                let rate_class = policy.rate_class.filter(|_| requester != Requester::Server);
                if let Err(refusal) = self
                    .router()
                    .request_limiter()
                    .charge(self.raft(), rate_class)
                {
                    return Ok(wire::encode_response(&AgentResponse::Refused(refusal)));
                }
                let changes = policy.changes_state;
                // Counted before shutdown is checked, so that the write is either awaited or refused.
                let _under_way = changes.then(|| self.0.changes.begin());
                // A draining server would answer a blocking query at once, and its client would ask again at once.
                let blocks = matches!(
                    &request,
                    AgentRequest::Read { options, .. } | AgentRequest::ReadOrOffer { options, .. } if options.min_index > 0
                );
                if (changes || blocks) && self.0.lifecycle.is_draining() {
                    return Ok(wire::encode_response(&AgentResponse::Refused(
                        Refusal::NotLeader(None),
                    )));
                }
                let admitted = blocks.then(|| match rate_class {
                    Some(_) => self.0.connection_room.admit_peer_query(body.len()),
                    // What has no rate limit keeps tokens and certificates current.
                    None => Ok(self.0.connection_room.charge_peer_query(body.len())),
                });
                let _charge = match admitted.transpose() {
                    Ok(charge) => charge,
                    Err(refusal) => {
                        return Ok(wire::encode_response(&AgentResponse::Refused(refusal)));
                    }
                };

                let response = match self.router().other_datacenter(dc.as_deref()) {
                    Some(datacenter) => {
                        let context = CallContext::of_peer(&requester, Relay::Client);
                        self.router()
                            .federation()
                            .ask_datacenter(datacenter, context, request)
                            .await
                    }
                    None => {
                        let takes_pages = asked == wire::AGENT_IN_PAGES;
                        self.respond(caller, requester, request, takes_pages).await
                    }
                };
                let response = response.unwrap_or_else(AgentResponse::Refused);
                encode_for::<R>(self.router().responses(), caller, response).await
            }
            wire::SERVER_VITALS => self.explainer().answer_vitals_rpc(body).await,
            liveness::HEARTBEAT => Box::pin(self.answer_heartbeat(&body)).await,
            liveness::FAILED_MEMBERS if caller.role == PeerRole::Server => {
                self.answer_failed_members(&body)
            }
            wire::MEMORY_LIMIT => Ok(R::memory_limit()
                .into_iter()
                .flat_map(u64::to_le_bytes)
                .collect()),
            wire::LEADER_CLOCK => {
                let leading = self.raft().filter(|raft| raft.leadership().is_us());
                let clock = leading.map(|_| R::wall().as_unix_nanos());
                Ok(clock.into_iter().flat_map(u64::to_le_bytes).collect())
            }
            wire::DISTANT_SERVER => Ok(self
                .router()
                .quorum()
                .distant_server()
                .unwrap_or_default()
                .into()),
            _ if method::is_raft(asked) && caller.role != PeerRole::Server => {
                Err(SERVERS_ONLY.to_owned())
            }
            _ if method::is_raft(asked) => match self.raft() {
                Some(raft) => raft.handle_rpc(asked, body).await,
                None => Err("not a server".to_owned()),
            },
            Method(number) => Err(format!("method {number} is unknown to this release")),
        }
    }
}

/// Encodes `response` for `caller`, or else the reason why it is too large.
async fn encode_for<R: Runtime>(
    responses: &PendingResponses,
    caller: Caller,
    response: AgentResponse,
) -> Result<Bytes, String> {
    room_for_reply().await;
    if let Some(length) = response.length_up_to(wire::LARGE_RESPONSE_BYTES) {
        return Ok(wire::encode_measured_response(&response, length));
    }

    let has_had_effect = matches!(response, AgentResponse::Written { .. });
    let refusal = match Box::pin(encode_large::<R>(responses, caller, response)).await {
        Ok(reply) => return Ok(reply),
        Err(refusal) if has_had_effect => refusal.after_effect(),
        Err(refusal) => refusal,
    };
    Ok(wire::encode_response(&AgentResponse::Refused(refusal)))
}

/// Measures `response`, waits for that much room in the budget, and only then encodes it.
async fn encode_large<R: Runtime>(
    responses: &PendingResponses,
    caller: Caller,
    response: AgentResponse,
) -> Result<Bytes, Refusal> {
    let stopping = |error: std::io::Error| Refusal::Full(error.to_string());
    let max_bytes = responses.max_reply_bytes();
    let response = Arc::new(response);

    let measured = response.clone();
    let measuring = R::spawn_blocking(move || measured.length_up_to(max_bytes));
    let length = measuring.await.map_err(stopping)?;
    let length = length.ok_or(ResultTooLarge { max_bytes })?;

    let reserving = responses.reserve_reply::<R>(caller.address.ip(), length, response.rows());
    let room = reserving.await?;

    let encode = move || room.fill(wire::encode_measured_response(&response, length));
    R::spawn_blocking(encode).await.map_err(stopping)
}

impl<R: Runtime> Agent<R> {
    /// Cuts a large list to its first page, if the caller takes pages.
    async fn first_page(
        &self,
        caller: Caller,
        answered: Answered,
        options: &ReadOptions,
        takes_offer: bool,
    ) -> Result<Answered, Refusal> {
        if !options.takes_pages {
            return Ok(answered);
        }

        let pages = self.router().pages();
        Box::pin(pages.first_page(caller.address.ip(), answered, takes_offer)).await
    }

    async fn respond(
        &self,
        caller: Caller,
        requester: Requester,
        request: AgentRequest,
        takes_pages: bool,
    ) -> Result<AgentResponse, Refusal> {
        let router = self.router();
        if let CallAccess::Needs(permission, name) = request.access() {
            self.subscriptions()
                .rights(&requester)
                .await?
                .require(permission, name)?;
        }

        let takes_offer = matches!(request, AgentRequest::ReadOrOffer { .. });
        match request {
            AgentRequest::Read {
                query,
                options,
                relay,
            }
            | AgentRequest::ReadOrOffer {
                query,
                options,
                relay,
            } => {
                let options = ReadOptions {
                    requester,
                    takes_pages,
                    ..options
                };
                let answered = router
                    .read(&query, &options, CallOrigin::Peer(relay))
                    .await?;

                let answered = self
                    .first_page(caller, answered, &options, takes_offer)
                    .await?;
                if takes_offer {
                    return Box::pin(router.answers().offer(answered)).await;
                }
                Ok(answered.into())
            }
            AgentRequest::ReadOrConfirm {
                query,
                options,
                request,
            } => {
                let options = ReadOptions {
                    requester,
                    takes_pages,
                    min_index: 0,
                    ..options
                };
                let confirming = self
                    .subscriptions()
                    .read_or_confirm(&query, &options, request);
                let answered = Box::pin(confirming).await?;

                Ok(self
                    .first_page(caller, answered, &options, false)
                    .await?
                    .into())
            }
            AgentRequest::ListPage(cursor) => Box::pin(router.pages().page_for_peer(cursor))
                .await
                .map(AgentResponse::ListPage),
            AgentRequest::Federation(request) => {
                Box::pin(self.respond_for_federation(&requester, request))
                    .await
                    .map(AgentResponse::Federation)
            }
            AgentRequest::ReadIndex(request) => router.reads().grant_read_index(request).await,
            AgentRequest::OfferedRows(number) => router.answers().offered_rows(number),
            AgentRequest::Write { command, relay } => {
                let source = WriteSource::Agent(caller.address.ip());
                let addressee = maintenance::addressee(&command);
                let (index, reply) = router
                    .write_for(CallContext::of_peer(&requester, relay), source, command)
                    .await?;
                self.pass_on_maintenance_request(addressee, &reply);
                Ok(AgentResponse::Written { index, reply })
            }
            AgentRequest::Renew { timer, relay } => router
                .renew(CallContext::of_peer(&requester, relay), &timer)
                .await
                .map(AgentResponse::Renewed),
            AgentRequest::Operate { operation, relay } => {
                router
                    .operations()
                    .operate(CallContext::of_peer(&requester, relay), operation)
                    .await
            }
            AgentRequest::Subscribe(ask) | AgentRequest::SubscribeSharing(ask) => Ok(
                AgentResponse::Subscription(self.subscriptions().publish(ask).await),
            ),
            AgentRequest::ChangeSubscription(ask) => {
                Ok(self.subscriptions().change_subscription(ask).await)
            }
            AgentRequest::WanCoordinates => Ok(AgentResponse::WanCoordinates(
                self.servers_in_wan_here().await,
            )),
            AgentRequest::SaveSnapshot { mode } => {
                Box::pin(self.0.archives.offer_snapshot(mode)).await
            }
            AgentRequest::SnapshotPart { id, offset } => {
                self.0.archives.snapshot_part(id, offset).await
            }
            AgentRequest::Peers => Ok(AgentResponse::Peers(router.operations().peers_here())),
            AgentRequest::ClaimStands { servers } => {
                let agent = self.clone();
                claimed::<R>(async move { agent.0.bootstrap.claim_stands(&servers).await }).await
            }
            AgentRequest::Claim { by, servers } => {
                let agent = self.clone();
                claimed::<R>(async move { agent.0.bootstrap.grant_claim(by, &servers).await }).await
            }
        }
    }
}
