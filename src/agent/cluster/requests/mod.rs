//! Request routing: a request is served here if this server can, and otherwise forwarded once to a server that can.

mod detour;
mod follower_read;
mod kept_lists;
mod lock_delay;
mod majority;
mod pages;
mod read;
mod rebalance;
mod refusing_servers;
mod renew;
mod request_limits;
mod route;
mod rpc_rate;
mod shared_answers;
mod state_budget;
mod txn_results;
mod unreached_index;
mod write;
mod write_queue;

pub(crate) use lock_delay::HeldForLocks;
pub(crate) use route::RouteTarget;

use crate::cluster::access::{AccessControl, ClusterAcl};
use crate::cluster::federation::{Federation, FederationState};
use crate::cluster::leader::LeaderState;
use crate::cluster::migration::MigratorSlot;
use crate::support::directory::Directory;
use crate::support::leader_wait::LeaderWait;
use crate::support::lifecycle::Lifecycle;
use crate::support::meters::{AgentCount, AgentMeters};
use crate::support::pending_responses::PendingResponses;
use crate::wire::policy::{Repeat, RequestPolicy};
use crate::wire::{self, AgentRequest, AgentResponse, Refusal, Relay};
use bytes::Bytes;
use muster_config::Config;
use muster_logic::admission::WriteTarget;
use muster_model::Requester;
use muster_raft::Raft;
use muster_rpc::{CallError, CallTimeout, Cause, RpcPool};
use muster_runtime::{Runtime, sleep};
use refusing_servers::RefusingServers;
use request_limits::RequestLimiter;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a deposed leader may take to answer a request that it has already received.
const OLD_LEADER_GRACE: Duration = Duration::from_millis(100);
/// The same for a write, which cannot be retried. Its response waits for the election and the new leader's first
/// commit: several fsyncs in a row. After this it is awaited as long as the old leader is responsive.
const OLD_LEADER_WRITE_GRACE: Duration = Duration::from_millis(500);

/// A request that fails this soon after a server rejected our connection reports that rejection as its cause.
const RECENT_REFUSAL: Duration = Duration::from_secs(1);

/// The outcome of one attempt.
pub(crate) enum AttemptEnd<T> {
    /// The request has its final result.
    Done(Result<T, Refusal>),
    /// The request had no effect, and can be retried.
    Again,
}

impl<T> AttemptEnd<T> {
    pub fn refused(refusal: Refusal) -> AttemptEnd<T> {
        AttemptEnd::Done(Err(refusal))
    }
}

/// Serves requests here, or forwards them to another server of this datacenter.
pub(crate) struct Router<R: Runtime> {
    config: Arc<Config>,
    /// `None` on a client agent.
    raft: Option<Raft<R>>,
    rpc_pool: RpcPool<R>,
    directory: Arc<Directory>,
    /// For requests that use the leader's in-memory state, such as session renewals.
    leader: Arc<LeaderState>,
    lifecycle: Lifecycle,
    refusing: RefusingServers,
    majority: majority::MajorityWatch,
    detours: detour::Detours,
    /// A client agent does not rebalance before this time.
    stays_until: Mutex<muster_model::Instant>,
    /// By [`Consistency`](muster_raft::Consistency).
    read_index_queues: [follower_read::ReadIndexQueue; 2],
    access: AccessControl<R>,
    shared: Arc<shared_answers::SharedAnswers>,
    responses: PendingResponses,
    proposal_queue: write_queue::WriteQueue,
    forwarding_queue: write_queue::WriteQueue,
    state_budget: state_budget::StateBudget,
    federation: FederationState<R>,
    migrator: MigratorSlot<R>,
    meters: AgentMeters,
    budget: Mutex<rpc_rate::RpcBudget>,
    request_limiter: RequestLimiter,
}

impl<R: Runtime> Router<R> {
    pub fn new(
        config: Arc<Config>,
        raft: Option<Raft<R>>,
        (rpc_pool, directory): (RpcPool<R>, Arc<Directory>),
        access: AccessControl<R>,
        leader: Arc<LeaderState>,
        lifecycle: Lifecycle,
    ) -> Router<R> {
        Router {
            federation: FederationState::new(rpc_pool.clone(), config.rpc_hold_timeout),
            migrator: MigratorSlot::default(),
            meters: AgentMeters::default(),
            state_budget: state_budget::StateBudget::new(config.limits.state),
            budget: Mutex::new(rpc_rate::RpcBudget::new(&config.limits)),
            request_limiter: RequestLimiter::new(&config.limits.request_limits),
            config,
            raft,
            rpc_pool,
            directory,
            leader,
            lifecycle,
            refusing: RefusingServers::default(),
            majority: Default::default(),
            detours: detour::Detours::new(),
            stays_until: Mutex::default(),
            read_index_queues: Default::default(),
            shared: shared_answers::SharedAnswers::new::<R>(),
            responses: PendingResponses::new::<R>(),
            proposal_queue: write_queue::WriteQueue::new::<R>(WriteTarget::Log),
            forwarding_queue: write_queue::WriteQueue::new::<R>(WriteTarget::Peer),
            access,
        }
    }

    pub fn access(&self) -> &AccessControl<R> {
        &self.access
    }

    pub fn meters(&self) -> &AgentMeters {
        &self.meters
    }

    pub fn responses(&self) -> &PendingResponses {
        &self.responses
    }

    pub fn cluster_acl(&self) -> ClusterAcl<'_, R> {
        ClusterAcl::new(self)
    }

    pub fn federation(&self) -> Federation<'_, R> {
        self.federation.with(self)
    }

    pub fn migrator(&self) -> &MigratorSlot<R> {
        &self.migrator
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    pub fn raft(&self) -> Option<&Raft<R>> {
        self.raft.as_ref()
    }

    pub fn rpc_pool(&self) -> &RpcPool<R> {
        &self.rpc_pool
    }

    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    pub fn leader(&self) -> &LeaderState {
        &self.leader
    }

    /// Completes when shutdown begins. Blocking queries should then return their current result.
    pub async fn stopping(&self) {
        self.lifecycle.stopping().await;
    }

    /// Completes when the leader changes or Raft stops. Never completes on a client agent.
    fn leader_changed(&self) -> impl Future<Output = ()> + Send + 'static {
        let update = self.leader_update();
        async move {
            let _ = update.await;
        }
    }

    /// Like [`Router::leader_changed`], and returns `false` if Raft has stopped.
    fn leader_update(&self) -> impl Future<Output = bool> + Send + 'static {
        let mut watch = self.raft().map(Raft::watch_leadership);
        // The handle's own receiver is never read, so a clone would report an old change as new.
        if let Some(watch) = &mut watch {
            drop(watch.borrow_and_update());
        }
        async move {
            match watch {
                Some(mut watch) => watch.changed().await.is_ok(),
                None => std::future::pending().await,
            }
        }
    }

    /// [`Router::ask_as`] without a token.
    pub(crate) async fn ask(
        &self,
        to: SocketAddr,
        request: &AgentRequest,
    ) -> AttemptEnd<AgentResponse> {
        self.ask_as(&Requester::Anonymous, to, request).await
    }

    /// Sends `request` to `to` with the timeout of its policy, and classifies the outcome.
    pub(crate) async fn ask_as(
        &self,
        requester: &Requester,
        to: SocketAddr,
        request: &AgentRequest,
    ) -> AttemptEnd<AgentResponse> {
        self.ask_within(requester, to, request, self.timeout_of(request))
            .await
    }

    fn timeout_of(&self, request: &AgentRequest) -> Duration {
        request
            .policy()
            .deadline
            .local(self.config.rpc_hold_timeout)
    }

    /// [`Router::ask_as`] for a held request, whose `timeout` depends on what is left of its hold and its wait.
    pub(crate) async fn ask_within(
        &self,
        requester: &Requester,
        to: SocketAddr,
        request: &AgentRequest,
        timeout: Duration,
    ) -> AttemptEnd<AgentResponse> {
        match self.call_for(to, requester, request) {
            Ok(_) if self.lacks_format_of(to, request) => AttemptEnd::Again,
            Ok(call) => self.ask_encoded(to, call, &request.policy(), timeout).await,
            Err(refusal) => AttemptEnd::refused(refusal),
        }
    }

    pub(crate) async fn ask_encoded(
        &self,
        to: SocketAddr,
        (method, body): (muster_rpc::Method, Bytes),
        policy: &RequestPolicy,
        timeout: Duration,
    ) -> AttemptEnd<AgentResponse> {
        self.meters.count(AgentCount::CallSent);
        let is_once = policy.repeat == Repeat::OnlyIfNotSent;
        let limit = match policy.repeat {
            Repeat::Hedged | Repeat::InTurn => CallTimeout::WhileResponsive(timeout),
            Repeat::WhenLost | Repeat::OnlyIfNotSent => CallTimeout::WhileAlive(timeout),
        };

        let on_cancel = detour::SearchOnCancel::arm(self, to);
        let outcome = self.rpc_pool.call_with(to, method, body, limit).await;
        on_cancel.disarm();

        if outcome.is_err() {
            self.meters.count(AgentCount::CallFailed);
        }
        match outcome {
            Ok(body) => match decode::<R>(body).await {
                Ok(AgentResponse::Refused(Refusal::NotLeader(None))) => {
                    // It is shutting down or has no leader. Another server may do better.
                    self.turn_to_connected(to);
                    AttemptEnd::Again
                }
                Ok(AgentResponse::Refused(Refusal::NotLeader(_))) => AttemptEnd::Again,
                Ok(AgentResponse::Refused(refusal @ (Refusal::NoLeader | Refusal::Unknown(_)))) => {
                    // Trouble in another datacenter is no reason to leave a server. The next one would
                    // have to find out again which datacenters are down.
                    if method != wire::AGENT_FOR_DATACENTER {
                        self.distrust(to);
                    }
                    AttemptEnd::refused(refusal)
                }
                Ok(AgentResponse::Refused(refusal)) => AttemptEnd::refused(refusal),
                Ok(response) if !policy.accepts(&response) => unexpected_response(&response),
                Ok(response) => AttemptEnd::Done(Ok(response)),
                Err(e) => {
                    AttemptEnd::refused(Refusal::Unknown(format!("rpc error making call: {e}")))
                }
            },
            Err(CallError::NotSent(Cause::Busy)) => AttemptEnd::refused(busy(&self.rpc_pool, to)),
            Err(CallError::NotSent(Cause::TooLong { length, limit })) => {
                AttemptEnd::refused(too_large_to_forward(length, limit))
            }
            Err(CallError::NotSent(why)) => {
                tracing::debug!(%to, %why, "request not sent");
                match &why {
                    Cause::Hello(why) | Cause::Tls(why) => self.refusing.note(R::now(), to, why),
                    Cause::QueueFull => {
                        self.refusing
                            .note(R::now(), to, &queue_full(&self.rpc_pool))
                    }
                    _ => {}
                }
                self.distrust(to);
                AttemptEnd::Again
            }
            Err(CallError::Unknown(why)) => {
                self.distrust(to);
                if is_once {
                    AttemptEnd::refused(Refusal::Unknown(format!("rpc error making call: {why}")))
                } else {
                    AttemptEnd::Again
                }
            }
            Err(error) if error.is_after_effect() && is_once => {
                AttemptEnd::refused(Refusal::Refused(error.to_string()).after_effect())
            }
            Err(CallError::Refused(text)) => {
                AttemptEnd::refused(Refusal::Refused(format!("rpc error making call: {text}")))
            }
        }
    }

    /// Sends to the leader, and gives up when the leader changes. A frozen or partitioned one would otherwise be
    /// awaited until the connection times out.
    pub(crate) async fn ask_leader(
        &self,
        requester: &Requester,
        to: SocketAddr,
        request: &AgentRequest,
        timeout: Duration,
    ) -> AttemptEnd<AgentResponse> {
        let is_once = request.policy().repeat == Repeat::OnlyIfNotSent;
        let replaced = async {
            self.leader_changed().await;
            // After a leadership transfer the old leader still answers the requests it has accepted.
            sleep::<R>(if is_once {
                OLD_LEADER_WRITE_GRACE
            } else {
                OLD_LEADER_GRACE
            })
            .await;
            while is_once && !self.rpc_pool.is_unresponsive(to) {
                sleep::<R>(OLD_LEADER_GRACE).await;
            }
        };
        tokio::select! {
            biased;
            step = self.ask_within(requester, to, request, timeout) => step,
            () = replaced => if is_once {
                let why = "rpc error making call: the leader was replaced before it answered";
                AttemptEnd::refused(Refusal::Unknown(why.to_owned()))
            } else {
                AttemptEnd::Again
            },
        }
    }

    /// Backs off after a failed attempt. An error ends the request. A leaderless server returns a forwarded request at
    /// once, because the sender may reach a server that has a leader.
    pub(crate) async fn hold(
        &self,
        hold: &mut LeaderWait,
        relay: Option<Relay>,
    ) -> Result<(), Refusal> {
        if relay.is_some()
            && self
                .raft()
                .is_some_and(|raft| *raft.watch_cut_off().borrow())
            && self.detours.via().is_none()
        {
            return Err(Refusal::NotLeader(None));
        }
        let mut stopped = false;
        let update = self.leader_update();
        let goes_on = hold.pause::<R>(async { stopped = !update.await }).await;
        // Another server must take over. Retrying here would spin, because a stopped Raft always reports a change.
        if stopped {
            return Err(Refusal::NotLeader(None));
        }
        if goes_on {
            return Ok(());
        }
        Err(match self.refusing.within(R::now(), RECENT_REFUSAL) {
            Some(why) => Refusal::Refused(format!(
                "rpc error getting client: failed to get conn: {why}"
            )),
            None => Refusal::NoLeader,
        })
    }
}

async fn decode<R: Runtime>(body: Bytes) -> Result<AgentResponse, String> {
    let is_large = body.len() > wire::LARGE_RESPONSE_BYTES;
    let decode = move || wire::decode_response(&body).map_err(|error| error.to_string());
    if !is_large {
        return decode();
    }

    let decoded = Box::pin(R::spawn_blocking(decode)).await;
    decoded.map_err(|error| error.to_string())?
}

/// The error for a blocking query beyond the limit of the server at `to`.
pub(crate) fn busy<R: Runtime>(pool: &RpcPool<R>, to: SocketAddr) -> Refusal {
    Refusal::Full(format!(
        "busy: server {to} holds {} blocking queries of one agent, its limit",
        pool.max_waiting(to)
    ))
}

pub(crate) fn too_large_to_forward(length: usize, limit: usize) -> Refusal {
    Refusal::TooLarge(format!(
        "the request takes {length} bytes, and this agent can forward at most {limit}: split it, or send it to the \
         leader of its datacenter"
    ))
}

fn queue_full<R: Runtime>(pool: &RpcPool<R>) -> String {
    format!(
        "busy: the limit of {} calls or {} MiB that wait for one server is reached",
        pool.limits().calls,
        pool.limits().queue_bytes >> 20
    )
}

/// A response of the wrong kind is the peer's bug, so it must not panic this agent.
pub(crate) fn unexpected_response<T>(response: &AgentResponse) -> AttemptEnd<T> {
    AttemptEnd::refused(response.unexpected())
}
