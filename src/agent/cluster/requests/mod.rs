//! A request's way: answered here if this server may, else passed on once to a server that may.
//!
//! [`Router`] needs Raft (on a server), the directory of servers, the calls to them and access control.

mod detour;
mod kept_lists;
mod lock_delay;
mod majority;
mod read;
mod refusing_servers;
mod renew;
mod route;
mod rpc_rate;
mod shared_answers;
mod unreached_index;
mod write;

pub(crate) use lock_delay::HeldForLocks;
pub(crate) use route::RouteTarget;

use crate::agent::cluster::access::{AccessControl, Authorizer};
use crate::agent::cluster::federation::{Federation, FederationState};
use crate::agent::cluster::leader::LeaderState;
use crate::agent::support::directory::Directory;
use crate::agent::support::leader_wait::LeaderWait;
use crate::agent::support::lifecycle::Lifecycle;
use crate::agent::support::meters::{AgentCount, AgentMeters};
use crate::agent::wire::{self, AgentRequest, AgentResponse, Refusal, Relay};
use crate::config::Config;
use crate::model::Requester;
use crate::raft::Raft;
use crate::rpc::{CallError, CallTimeout, Cause, RpcPool};
use crate::runtime::{Runtime, sleep};
use bytes::Bytes;
use refusing_servers::RefusingServers;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a leader that was replaced may take to answer what it was asked before.
const LAST_WORD: Duration = Duration::from_millis(100);
/// The same for a write, which cannot be sent again. Its answer waits for the election and the successor's first
/// commit: several fsyncs in a row. Beyond this it is waited for as long as the old leader is responsive.
const LAST_WORD_OF_WRITE: Duration = Duration::from_millis(500);

/// A request that fails so soon after a server refused this agent's connection fails of that: attempts are closer.
const RECENT_REFUSAL: Duration = Duration::from_secs(1);

/// One attempt's end.
pub(crate) enum AttemptEnd<T> {
    /// The request has its answer or its refusal.
    Done(Result<T, Refusal>),
    /// Certainly not carried out, and worth another attempt.
    Again,
}

impl<T> AttemptEnd<T> {
    /// Over, with a refusal.
    pub fn refused(refusal: Refusal) -> AttemptEnd<T> {
        AttemptEnd::Done(Err(refusal))
    }
}

/// What may be done again after an attempt whose outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// It changes nothing, so asking again is harmless.
    Always,
    /// The same for a blocking query. It stays with an unresponsive server until the connection ends, because there may
    /// be 100,000 of them.
    WhenLost,
    /// It may have taken effect.
    OnlyIfNotSent,
}

/// Carries requests out, here or through another server.
pub(crate) struct Router<R: Runtime> {
    config: Arc<Config>,
    /// Of a server; a client agent has none.
    raft: Option<Raft<R>>,
    rpc_pool: RpcPool<R>,
    directory: Arc<Directory>,
    /// For requests that are about what a leader keeps in memory, such as renewals.
    leader: Arc<LeaderState>,
    lifecycle: Lifecycle,
    refusing: RefusingServers,
    majority: majority::MajorityWatch,
    detours: detour::Detours,
    access: AccessControl<R>,
    shared: Arc<shared_answers::SharedAnswers>,
    federation: FederationState<R>,
    meters: AgentMeters,
    budget: Mutex<rpc_rate::RpcBudget>,
}

impl<R: Runtime> Router<R> {
    /// Of an agent with these parts. `raft` is `None` on a client agent.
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
            meters: AgentMeters::default(),
            budget: Mutex::new(rpc_rate::RpcBudget::new(&config.limits)),
            config,
            raft,
            rpc_pool,
            directory,
            leader,
            lifecycle,
            refusing: RefusingServers::default(),
            majority: Default::default(),
            detours: detour::Detours::new(),
            shared: shared_answers::SharedAnswers::new::<R>(),
            access,
        }
    }

    pub fn access(&self) -> &AccessControl<R> {
        &self.access
    }

    pub fn meters(&self) -> &AgentMeters {
        &self.meters
    }

    pub fn authorizer(&self) -> Authorizer<'_, R> {
        Authorizer::new(self)
    }

    pub fn federation(&self) -> Federation<'_, R> {
        self.federation.with(self)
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

    /// What this server keeps in memory while it leads.
    pub fn leader(&self) -> &LeaderState {
        &self.leader
    }

    /// Completes when the agent begins to stop: waits should end with what they have.
    pub async fn stopping(&self) {
        self.lifecycle.stopping().await;
    }

    /// Completes when this server learns of another leader, or when its Raft has stopped; never on a client agent.
    fn leader_changed(&self) -> impl Future<Output = ()> + Send + 'static {
        let news = self.leader_news();
        async move {
            let _ = news.await;
        }
    }

    /// The same, and says whether there can be further news: none comes from a Raft that has stopped.
    fn leader_news(&self) -> impl Future<Output = bool> + Send + 'static {
        let mut watch = self.raft().map(Raft::watch_leadership);
        // The handle's own receiver has never looked, so its clones would take the leader of long ago for news.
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

    /// The same as [`Router::ask_as`], without a token.
    pub(crate) async fn ask(
        &self,
        to: SocketAddr,
        request: &AgentRequest,
        repeat: Repeat,
        patience: Duration,
    ) -> AttemptEnd<AgentResponse> {
        self.ask_as(&Requester::Anonymous, to, request, repeat, patience).await
    }

    /// Sends `request` to `to` and sorts what came of it.
    pub(crate) async fn ask_as(
        &self,
        requester: &Requester,
        to: SocketAddr,
        request: &AgentRequest,
        repeat: Repeat,
        patience: Duration,
    ) -> AttemptEnd<AgentResponse> {
        match self.call_for(to, requester, request) {
            Ok(call) => self.ask_encoded(to, call, repeat, patience).await,
            Err(refusal) => AttemptEnd::refused(refusal),
        }
    }

    pub(crate) async fn ask_encoded(
        &self,
        to: SocketAddr,
        (method, body): (crate::rpc::Method, Bytes),
        repeat: Repeat,
        patience: Duration,
    ) -> AttemptEnd<AgentResponse> {
        self.meters.count(AgentCount::CallSent);
        let limit = if repeat == Repeat::Always { CallTimeout::WhileResponsive(patience) } else { CallTimeout::WhileAlive(patience) };
        match self.rpc_pool.call_with(to, method, body, limit).await.inspect_err(|_| self.meters.count(AgentCount::CallFailed)) {
            Ok(body) => match wire::decode_response(&body) {
                Ok(AgentResponse::Refused(Refusal::NotLeader(None))) => {
                    // It stops, or knows no leader: others may.
                    self.turn_to_connected(to);
                    AttemptEnd::Again
                }
                Ok(AgentResponse::Refused(Refusal::NotLeader(_))) => AttemptEnd::Again,
                Ok(AgentResponse::Refused(refusal @ (Refusal::NoLeader | Refusal::Unknown(_)))) => {
                    self.distrust(to);
                    AttemptEnd::refused(refusal)
                }
                Ok(AgentResponse::Refused(refusal)) => AttemptEnd::refused(refusal),
                Ok(response) => AttemptEnd::Done(Ok(response)),
                Err(e) => AttemptEnd::refused(Refusal::Unknown(format!("rpc error making call: {e}"))),
            },
            Err(CallError::NotSent(Cause::Busy)) => AttemptEnd::refused(busy(&self.rpc_pool, to)),
            Err(CallError::NotSent(why)) => {
                tracing::debug!(%to, %why, "request not sent");
                match &why {
                    Cause::Hello(why) | Cause::Tls(why) => self.refusing.note(R::now(), to, why),
                    Cause::QueueFull => self.refusing.note(R::now(), to, &queue_full(&self.rpc_pool)),
                    _ => {}
                }
                self.distrust(to);
                AttemptEnd::Again
            }
            Err(CallError::Unknown(why)) => {
                self.distrust(to);
                match repeat {
                    Repeat::Always | Repeat::WhenLost => AttemptEnd::Again,
                    Repeat::OnlyIfNotSent => AttemptEnd::refused(Refusal::Unknown(format!("rpc error making call: {why}"))),
                }
            }
            Err(CallError::Refused(text)) => AttemptEnd::refused(Refusal::Refused(format!("rpc error making call: {text}"))),
        }
    }

    /// Asks the leader, but no longer than it is the leader: one that froze or was cut off would be waited for until
    /// its silence is noticed.
    pub(crate) async fn ask_leader(
        &self,
        requester: &Requester,
        to: SocketAddr,
        request: &AgentRequest,
        repeat: Repeat,
        patience: Duration,
    ) -> AttemptEnd<AgentResponse> {
        let replaced = async {
            self.leader_changed().await;
            // One that hands over in order still answers what it has taken.
            sleep::<R>(if repeat == Repeat::OnlyIfNotSent { LAST_WORD_OF_WRITE } else { LAST_WORD }).await;
            while repeat == Repeat::OnlyIfNotSent && !self.rpc_pool.is_unresponsive(to) {
                sleep::<R>(LAST_WORD).await;
            }
        };
        tokio::select! {
            biased;
            step = self.ask_as(requester, to, request, repeat, patience) => step,
            () = replaced => match repeat {
                Repeat::Always | Repeat::WhenLost => AttemptEnd::Again,
                Repeat::OnlyIfNotSent => {
                    AttemptEnd::refused(Refusal::Unknown("rpc error making call: the leader was replaced before it answered".to_owned()))
                }
            },
        }
    }

    /// Waits a moment after an attempt that led nowhere. The error ends the request. A server that is cut off hands
    /// another agent's request back, because that agent may reach a server that is not.
    pub(crate) async fn hold(&self, hold: &mut LeaderWait, relay: Option<Relay>) -> Result<(), Refusal> {
        if relay.is_some() && self.raft().is_some_and(|raft| *raft.watch_cut_off().borrow()) && self.detours.via().is_none() {
            return Err(Refusal::NotLeader(None));
        }
        let mut stopped = false;
        let news = self.leader_news();
        let goes_on = hold.pause::<R>(async { stopped = !news.await }).await;
        // Another server has to be asked. To try again here would be to try without a pause, for there is always news.
        if stopped {
            return Err(Refusal::NotLeader(None));
        }
        if goes_on {
            return Ok(());
        }
        Err(match self.refusing.within(R::now(), RECENT_REFUSAL) {
            Some(why) => Refusal::Refused(format!("rpc error getting client: failed to get conn: {why}")),
            None => Refusal::NoLeader,
        })
    }
}

/// The refusal of a blocking query for which the server at `to` has no room.
pub(crate) fn busy<R: Runtime>(pool: &RpcPool<R>, to: SocketAddr) -> Refusal {
    Refusal::Full(format!("busy: server {to} holds {} blocking queries of one agent, its limit", pool.max_waiting(to)))
}

fn queue_full<R: Runtime>(pool: &RpcPool<R>) -> String {
    format!(
        "busy: the limit of {} calls or {} MiB that wait for one server is reached",
        pool.limits().calls,
        pool.limits().queue_bytes >> 20
    )
}

/// An answer of a kind that the request cannot have: the peer's bug, not ours to crash on.
pub(crate) fn strange<T>(response: &AgentResponse) -> AttemptEnd<T> {
    AttemptEnd::refused(response.unexpected())
}
