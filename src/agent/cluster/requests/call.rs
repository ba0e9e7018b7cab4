//! The one path of every request: the rate limits, the hop to another datacenter, and the driver of its [`Route`].

use super::Router;
use super::delegate::{Delegable, RequestSubject};
use crate::wire::policy::RequestPolicy;
use crate::wire::{AgentResponse, Refusal, Relay};
use futures_util::future::BoxFuture;
use muster_model::simulation::if_planted;
use muster_model::{Instant, Machine, Requester};
use muster_raft::{LeaderHint, Raft};
use muster_route::{
    AttemptOutcome, Destination, FailureCause, HoldRestart, Hop, Route, RouteAction, RouteFailure,
    RouteInput, RoutePause, RouteRules, WayToLeader,
};
use muster_runtime::{Runtime, sleep};
use muster_state::State;
use std::net::SocketAddr;
use std::time::Duration;

/// A request that fails this soon after a server rejected our connection reports that rejection as its cause.
const RECENT_REFUSAL: Duration = Duration::from_secs(1);

/// Who has made a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallOrigin {
    /// A client of this agent. Only its requests are charged to the rate limits here.
    Client,
    /// This agent. A busy client could otherwise keep a failed check out of the catalog, or fail a token lookup.
    Agent,
    /// Another agent.
    Peer(Relay),
}

/// Who asks, and in which datacenter.
#[derive(Debug, Clone, Copy)]
pub struct CallContext<'a> {
    /// Whose permissions apply.
    pub requester: &'a Requester,
    /// Where the request comes from.
    pub origin: CallOrigin,
    /// `None` means this agent's.
    pub datacenter: Option<&'a str>,
}

impl<'a> CallContext<'a> {
    /// A request of one of this agent's clients. A `datacenter` of `None` means this agent's.
    pub fn of_client(requester: &'a Requester, datacenter: Option<&'a str>) -> Self {
        CallContext {
            requester,
            origin: CallOrigin::Client,
            datacenter,
        }
    }

    /// This agent's own request, in its datacenter.
    pub fn of_agent(requester: &'a Requester) -> Self {
        CallContext {
            requester,
            origin: CallOrigin::Agent,
            datacenter: None,
        }
    }

    /// A request that another agent has sent, for this datacenter.
    pub fn of_peer(requester: &'a Requester, relay: Relay) -> Self {
        CallContext {
            requester,
            origin: CallOrigin::Peer(relay),
            datacenter: None,
        }
    }

    /// The same context for `datacenter`. `None` means this agent's.
    pub fn in_datacenter(self, datacenter: Option<&'a str>) -> Self {
        CallContext { datacenter, ..self }
    }

    /// The rules for a request of this context that may be held for `hold`.
    pub fn rules(&self, policy: &RequestPolicy, hold: Duration) -> RouteRules {
        let relay = match self.origin {
            CallOrigin::Client | CallOrigin::Agent => None,
            CallOrigin::Peer(relay) => Some(relay),
        };

        RouteRules {
            repeat: policy.repeat,
            changes_state: policy.changes_state,
            relay,
            hold,
            restart: HoldRestart::Never,
        }
    }
}

/// The result of one attempt. [`AttemptOutcome`] says what each means for the request.
pub enum AttemptEnd<T> {
    /// A server has responded.
    Done(Result<T, Refusal>),
    /// The request was not sent, or its receiver did not take it. It had no effect.
    NotTaken,
    /// The error is reported if the leader does not get ready in time.
    NotReady(Refusal),
    /// The destination may have changed while the attempt was prepared. It had no effect.
    Outdated,
    /// The error is reported if the request is not repeated.
    Lost(Refusal),
}

impl<T> AttemptEnd<T> {
    /// An attempt that has ended with this error as its response.
    pub fn refused(refusal: Refusal) -> AttemptEnd<T> {
        AttemptEnd::Done(Err(refusal))
    }

    /// Converts a successful response.
    pub fn and_then<U>(self, convert: impl FnOnce(T) -> Result<U, Refusal>) -> AttemptEnd<U> {
        match self {
            AttemptEnd::Done(result) => AttemptEnd::Done(result.and_then(convert)),
            AttemptEnd::NotTaken => AttemptEnd::NotTaken,
            AttemptEnd::NotReady(refusal) => AttemptEnd::NotReady(refusal),
            AttemptEnd::Outdated => AttemptEnd::Outdated,
            AttemptEnd::Lost(refusal) => AttemptEnd::Lost(refusal),
        }
    }
}

/// A kind of request, as the driver sees it. It makes single attempts, and never decides on another.
///
/// `deadline` is the end of the request's hold timeout.
pub(crate) trait RoutedRequest: Send {
    type Response: Send;

    fn rules(&self) -> RouteRules;

    /// Who can execute the next attempt. It is asked before each, because an election may have changed that.
    fn destination(&mut self) -> Destination;

    /// Executes the request on this agent.
    fn serve(
        &mut self,
        deadline: Instant,
    ) -> impl Future<Output = AttemptEnd<Self::Response>> + Send;

    /// Sends the request to another server.
    fn send(
        &mut self,
        hop: Hop,
        deadline: Instant,
    ) -> impl Future<Output = AttemptEnd<Self::Response>> + Send;

    /// Called when an attempt has failed, or none can begin.
    fn note_failure(&mut self) {}

    /// Called before each pause.
    fn prepare_retry(&mut self) {}
}

/// A request that a client can make, in any datacenter.
pub(crate) trait ClientRequest: RoutedRequest + Sized {
    fn context(&self) -> CallContext<'_>;

    fn policy(&self) -> RequestPolicy;

    /// Whether `limits.rpc_rate` spares the request within this datacenter.
    fn is_exempt_from_rpc_rate(&self) -> bool {
        false
    }

    /// What the request must wait for before its first attempt in this datacenter.
    fn precondition(&self) -> Option<BoxFuture<'_, Result<(), Refusal>>> {
        None
    }

    /// What the [`Delegate`](super::Delegate) is asked about.
    fn subject(&self) -> Option<RequestSubject<'_>> {
        None
    }

    /// The value in the delegate's response. Only a request with a subject gets one.
    fn value_of(response: AgentResponse) -> Result<Self::Response, Refusal> {
        Err(response.unexpected())
    }

    /// Executes the request in another datacenter.
    fn send_to_datacenter<'a>(
        self,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<Self::Response, Refusal>>
    where
        Self: 'a;
}

impl<R: Runtime> Router<R> {
    /// Executes `request` wherever it belongs. An error's [outcome](Refusal::outcome) says whether it may have had an
    /// effect.
    pub(crate) async fn call<Q: ClientRequest>(&self, request: Q) -> Result<Q::Response, Refusal> {
        let context = request.context();
        let other_datacenter = self.other_datacenter(context.datacenter).map(str::to_owned);

        if context.origin == CallOrigin::Client {
            self.request_limiter
                .charge(self.raft(), request.policy().rate_class)?;
            if other_datacenter.is_some() || !request.is_exempt_from_rpc_rate() {
                self.charge_rpc_rate()?;
            }
        }

        if let Some(datacenter) = other_datacenter {
            let response = request.send_to_datacenter(&datacenter).await;
            if matches!(response, Err(Refusal::Full(_))) {
                self.failover().postpone_rebalancing();
            }
            return response;
        }

        if let Some(precondition) = request.precondition() {
            precondition.await?;
        }
        self.drive(&mut Delegable {
            router: self,
            request,
            is_claimed: false,
        })
        .await
    }

    /// Carries out the actions of a [`Route`] until the request has ended.
    pub(crate) async fn drive<Q: RoutedRequest>(
        &self,
        request: &mut Q,
    ) -> Result<Q::Response, Refusal> {
        let rules = request.rules();
        let is_forwarded = rules.relay.is_some();
        let mut route = Route::new(R::now(), rules);
        let mut last_error = None;
        let mut input = RouteInput::Next(request.destination());

        loop {
            let now = R::now();
            if is_forwarded {
                route.handle(now, RouteInput::Stranded(self.is_stranded()));
            }
            route.handle(now, input);

            let end = match route.poll_output().expect("each input yields an action") {
                RouteAction::ServeHere => request.serve(route.deadline()).await,
                RouteAction::Send(hop) => request.send(hop, route.deadline()).await,
                RouteAction::Wait(pause) => {
                    request.note_failure();
                    request.prepare_retry();
                    let is_running = Box::pin(self.pause(pause)).await;
                    input = if is_running {
                        RouteInput::Next(request.destination())
                    } else {
                        RouteInput::RaftStopped
                    };
                    continue;
                }
                RouteAction::Reroute => {
                    input = RouteInput::Next(request.destination());
                    continue;
                }
                RouteAction::Fail(failure) => return Err(self.refusal_for(failure, last_error)),
            };

            let (outcome, error) = match end {
                AttemptEnd::Done(Ok(response)) => return Ok(response),
                AttemptEnd::Done(Err(refusal)) => {
                    (AttemptOutcome::Refused(refusal.class()), Some(refusal))
                }
                AttemptEnd::Lost(refusal) => (AttemptOutcome::Lost, Some(refusal)),
                AttemptEnd::NotTaken => (AttemptOutcome::NotTaken, None),
                AttemptEnd::NotReady(refusal) => (AttemptOutcome::NotReady, Some(refusal)),
                AttemptEnd::Outdated => (AttemptOutcome::Outdated, None),
            };
            if outcome != AttemptOutcome::Outdated {
                request.note_failure();
            }
            last_error = error.map(Box::new).or(last_error);
            input = RouteInput::Ended(outcome);
        }
    }

    /// Returns `false` if Raft has stopped. A retry would then spin, because a stopped Raft always reports a change.
    async fn pause(&self, pause: RoutePause) -> bool {
        if_planted!("spinning-hold" => return true);

        let length = pause.with_jitter(R::random());
        tokio::select! {
            biased;
            is_running = self.leader_update(), if pause.ends_with_election => is_running,
            () = sleep::<R>(length) => true,
        }
    }

    fn refusal_for(&self, failure: RouteFailure, last_error: Option<Box<Refusal>>) -> Refusal {
        let refusal = match failure.cause {
            FailureCause::LastError => *last_error.expect("an attempt has ended with an error"),
            FailureCause::NoServers => Refusal::NoServers,
            FailureCause::NoLeader => match self.refusing.within(R::now(), RECENT_REFUSAL) {
                Some(why) => Refusal::Refused(format!(
                    "rpc error getting client: failed to get conn: {why}"
                )),
                None => Refusal::NoLeader,
            },
            FailureCause::NoRemoteLeader => Refusal::NoLeader,
            FailureCause::NotLeader => {
                Refusal::NotLeader(self.raft().and_then(|raft| raft.leadership().leader))
            }
            FailureCause::HandedBack => Refusal::NotLeader(None),
            FailureCause::Unresponsive(addr) => Refusal::Full(format!(
                "the server {addr}, which has the rest of the response, does not respond"
            )),
        };

        if failure.may_have_had_effect {
            refusal.in_doubt()
        } else {
            refusal
        }
    }

    /// Whether the delegate executes `subject` in `state`. A request that waits for a newer state must ask again.
    pub(super) fn is_delegated(&self, state: &State, subject: RequestSubject<'_>) -> bool {
        self.delegate
            .as_ref()
            .is_some_and(|delegate| delegate.claims(state, subject))
    }

    pub(super) fn is_delegated_now(&self, subject: RequestSubject<'_>) -> bool {
        self.raft()
            .is_some_and(|raft| self.is_delegated(&raft.view().state, subject))
    }

    /// The datacenter that a request names, unless it is this one.
    pub fn other_datacenter<'a>(&self, datacenter: Option<&'a str>) -> Option<&'a str> {
        datacenter.filter(|name| *name != self.config.datacenter.as_str())
    }

    /// What this agent knows of the way to the leader.
    pub fn way_to_leader(&self) -> WayToLeader {
        let Some(raft) = self.raft() else {
            let server = self.directory.to_ask().map(|server| server.addr);
            return WayToLeader::ClientAgent { server };
        };
        // A deposed leader whose disk hangs cannot store its successor's term, and so still believes that it leads.
        if raft.leadership().is_us() && self.detours.via().is_none() {
            return WayToLeader::Leader;
        }

        let leader = self
            .known_leader(raft)
            .map(|leader| self.address_of(leader));
        let is_usable = |addr| self.rpc_pool.is_connected(addr) && !self.rpc_pool.is_cut_off(addr);
        WayToLeader::of_follower(leader, self.detours.via(), is_usable)
    }

    /// The destination of a request that any server can execute. A client agent's current server comes first.
    pub(crate) fn any_server(&self) -> Destination {
        let own_id = self.raft().map(Raft::id);
        let current = self
            .directory
            .to_ask()
            .filter(|server| Some(server.id) != own_id)
            .map(|server| server.addr);

        let servers = self.directory.all();
        let others = servers
            .iter()
            .filter(|server| {
                server.is_alive() && Some(server.id) != own_id && Some(server.addr) != current
            })
            .map(|server| server.addr);

        Destination::AnyServer {
            is_server: own_id.is_some(),
            others: current.into_iter().chain(others).collect(),
        }
    }

    fn is_stranded(&self) -> bool {
        self.raft()
            .is_some_and(|raft| *raft.watch_cut_off().borrow())
            && self.detours.via().is_none()
    }

    /// The leader, if this server has heard from it recently. Without a quorum no new leader is elected, and a
    /// partitioned one still believes that it leads, so a silent leader counts as unknown.
    pub fn known_leader(&self, raft: &Raft<R>) -> Option<LeaderHint> {
        raft.leadership()
            .leader
            .filter(|_| self.is_recent(raft.leader_silence()))
    }

    /// Whether this server has a leader and is caught up, so that its state counts as current.
    pub(crate) fn keeps_up(&self, raft: &Raft<R>) -> bool {
        raft.leadership().leader.is_some() && self.is_recent(raft.last_contact())
    }

    fn is_recent(&self, age: Option<Duration>) -> bool {
        age.is_some_and(|age| age <= self.config.raft.election_timeout().1 * 2)
    }

    /// The leader's address according to gossip. It may have restarted with another than the Raft configuration has.
    pub(super) fn address_of(&self, leader: LeaderHint) -> SocketAddr {
        self.directory
            .find(leader.id)
            .map_or(leader.addr, |server| server.addr)
    }
}
