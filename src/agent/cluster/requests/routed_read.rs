//! A read on its way: linearizable from the leader or an up-to-date follower, or `stale` from any server.
//!
//! Every blocking query keeps these futures in memory, so everything off the fast path is boxed.

use super::pages::note_hop;
use super::read::{ViewProof, consistency_of};
use super::rpc::lost;
use super::{
    AttemptEnd, CallContext, CallOrigin, ClientRequest, RequestSubject, RoutedRequest, Router,
};
use crate::support::meters::AgentCount;
use crate::wire::policy::{self, RequestPolicy};
use crate::wire::{AgentRequest, AgentResponse, Answered, Refusal, Relay};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_api::read::{ReadMode, ReadOptions};
use muster_model::Instant;
use muster_model::simulation::is_planted;
use muster_query::subscriptions::{ConfirmationRequest, ViewConfirmation};
use muster_query::{Query, ReadSource};
use muster_raft::Raft;
use muster_route::{Destination, HoldRestart, Hop, RouteRules};
use muster_runtime::Runtime;
use std::time::Duration;

/// Where the current attempt gets its rows.
#[derive(Debug, Clone, Copy)]
enum ReadMethod {
    Leader,
    /// This follower's state, once it has applied the leader's read index.
    Follower,
    /// This server's state, which is so old.
    Stale(Duration),
    /// Another server's state. This one has no leader, so its own would never change.
    Detour,
}

/// The view that a reader holds, which spares sending it the rows.
pub(crate) enum ReadersView<'a> {
    /// This client agent's. Its server is asked to confirm it.
    Own(ConfirmationRequest),
    /// A client agent's.
    OfPeer(&'a ConfirmView<'a>),
}

/// Confirms a client agent's view against this server's newest state, if it can.
type ConfirmView<'a> = dyn Fn() -> BoxFuture<'a, Option<ViewConfirmation>> + Sync + 'a;

pub(super) struct RoutedRead<'a, R: Runtime> {
    router: &'a Router<R>,
    query: &'a Query,
    origin: CallOrigin,
    asked: &'a ReadOptions,
    /// The options of later attempts, if they differ from those that were `asked`.
    revised: Option<Box<ReadOptions>>,
    began: Instant,
    /// A follower tries once, and then forwards the read.
    may_follow: bool,
    method: ReadMethod,
    view: Option<&'a ReadersView<'a>>,
}

impl<'a, R: Runtime> RoutedRead<'a, R> {
    pub fn new(
        router: &'a Router<R>,
        query: &'a Query,
        options: &'a ReadOptions,
        origin: CallOrigin,
    ) -> Self {
        RoutedRead {
            router,
            query,
            origin,
            asked: options,
            revised: None,
            began: R::now(),
            may_follow: origin != CallOrigin::Peer(Relay::Server) && !query.is_for_leader(),
            method: ReadMethod::Leader,
            view: None,
        }
    }

    pub fn with_view(self, view: &'a ReadersView<'a>) -> Self {
        RoutedRead {
            view: Some(view),
            ..self
        }
    }

    fn options(&self) -> &ReadOptions {
        self.revised.as_deref().unwrap_or(self.asked)
    }

    fn revise(&mut self) -> &mut ReadOptions {
        self.revised
            .get_or_insert_with(|| Box::new(self.asked.clone()))
    }

    /// The method of a server. `None` while it can neither answer nor forward the read.
    fn choose_method(&mut self, raft: &Raft<R>) -> Option<ReadMethod> {
        let router = self.router;
        let mode = self.options().mode;

        let source = match mode {
            ReadMode::Stale { .. } if raft.is_quarantined() => ReadSource::LeaderInstead,
            ReadMode::Stale { .. } if router.detours.is_catching_up(raft) => {
                ReadSource::LeaderInstead
            }
            ReadMode::Stale { .. } => {
                ReadSource::choose(mode, router.reads().reader_role(), raft.last_contact())
            }
            ReadMode::Default | ReadMode::Consistent => ReadSource::Leader,
        };

        match source {
            // A restarted server that is cut off from its leader would never catch up.
            ReadSource::NobodyYet if router.detours.via().is_some() => {
                self.revise().mode = ReadMode::Default;
            }
            ReadSource::NobodyYet => return None,
            ReadSource::OwnState { last_contact } => return Some(ReadMethod::Stale(last_contact)),
            // The leader would serve a stale read without confirming its leadership.
            ReadSource::LeaderInstead => self.revise().mode = ReadMode::Default,
            ReadSource::Leader | ReadSource::AnyServer => {}
        }

        if self.may_follow && router.reads().reads_as_follower(raft) {
            self.may_follow = false;
            return Some(ReadMethod::Follower);
        }
        Some(ReadMethod::Leader)
    }

    async fn forward(&self, hop: Hop, deadline: Instant) -> AttemptEnd<Answered> {
        let router = self.router;
        let mut options = self.options().clone();

        // Only blocking queries wake many at once. For other reads an offer would just add a round trip.
        let mut takes_offer = options.min_index > 0;
        let confirmation = match self.view {
            Some(ReadersView::Own(request)) => Some(*request),
            _ => None,
        };

        loop {
            let offer = match self
                .ask(hop, &options, (takes_offer, confirmation), deadline)
                .await
            {
                AttemptEnd::Done(Ok(AgentResponse::Offered(offer))) if takes_offer => offer,
                end => {
                    return end.and_then(|response| {
                        let mut answered = response.into_answered()?;
                        note_hop(&mut answered.answer.rows, hop.addr);
                        Ok(answered)
                    });
                }
            };

            let request = AgentRequest::OfferedRows(offer.number);
            let fetch = async move {
                match router.ask(hop.addr, &request).await {
                    AttemptEnd::Done(Ok(rows)) => Some(rows),
                    _ => None,
                }
            };
            if let Some(whole) = Box::pin(router.answers().fetch_offer(offer, fetch)).await {
                return AttemptEnd::Done(Ok(whole));
            }

            // The wait is over, and only the rows are missing.
            takes_offer = false;
            options.min_index = 0;
        }
    }

    async fn ask(
        &self,
        hop: Hop,
        options: &ReadOptions,
        (takes_offer, confirmation): (bool, Option<ConfirmationRequest>),
        deadline: Instant,
    ) -> AttemptEnd<AgentResponse> {
        let router = self.router;
        let Hop { addr, relay } = hop;
        let timeout = router.rpc_timeout(relay, deadline) + router.reads().max_wait(self.options());

        let query = self.query.clone();
        let request = Box::new(if let Some(request) = confirmation {
            AgentRequest::ReadOrConfirm {
                query,
                options: options.clone(),
                request,
            }
        } else if takes_offer {
            AgentRequest::ReadOrOffer {
                query,
                options: options.clone(),
                relay,
            }
        } else {
            AgentRequest::Read {
                query,
                options: options.clone(),
                relay,
            }
        });

        if relay == Relay::Server && options.min_index == 0 {
            return Box::pin(router.ask_leader(&options.requester, addr, &request, timeout)).await;
        }
        // A blocking query stays at a deposed leader, which also receives changes or else returns the query.
        router
            .unless_abandoned(
                addr,
                router.ask_within(&options.requester, addr, &request, timeout),
            )
            .await
    }

    /// Proves this server's state as the read requires, and then confirms the reader's view against it. `None` if the
    /// read needs its rows after all.
    async fn confirm_here(
        &self,
        confirm: &ConfirmView<'_>,
        deadline: Instant,
    ) -> Option<AttemptEnd<Answered>> {
        // This query has no rows, and fails for the same reasons as any other.
        let mut answered = match self.answer_here(&Query::LastChange, deadline).await {
            AttemptEnd::Done(Ok(answered)) => answered,
            failed => return Some(failed),
        };

        let confirmation = confirm().await?;
        answered.answer.marks = confirmation.marks;
        answered.confirmed_updates = Some(confirmation.updates);
        Some(AttemptEnd::Done(Ok(answered)))
    }

    async fn answer_here(&self, query: &Query, deadline: Instant) -> AttemptEnd<Answered> {
        let reads = self.router.reads();
        let raft = self.router.raft().expect("only a server has the state");
        let options = self.options();

        match self.method {
            ReadMethod::Leader | ReadMethod::Detour => {
                reads.read_proven(raft, query, options, deadline).await
            }
            ReadMethod::Stale(last_contact) => {
                reads.read_stale(raft, query, options, last_contact).await
            }
            ReadMethod::Follower => {
                if !reads.has_caught_up(consistency_of(options.mode)).await {
                    return AttemptEnd::Outdated;
                }
                self.router.meters.count(AgentCount::FollowerRead);
                reads
                    .read_current(raft, raft.view(), ViewProof::OfFollower, query, options)
                    .await
            }
        }
    }

    /// Forwards a stale read that this server's own state cannot answer yet.
    async fn forward_instead(&self, hop: Hop, deadline: Instant) -> AttemptEnd<Answered> {
        let end = self.forward(hop, deadline).await;
        self.note_relayed(&end);
        end
    }

    fn note_relayed(&self, end: &AttemptEnd<Answered>) {
        if let AttemptEnd::Done(Ok(answered)) = end
            && let Some(index) = answered.raft_index()
        {
            self.router.detours.note_relayed(index);
        }
    }

    async fn wait_by_detour(&self, hop: Hop, deadline: Instant) -> AttemptEnd<Answered> {
        let detours = &self.router.detours;
        let end = tokio::select! {
            biased;
            end = self.forward(hop, deadline) => end,
            () = detours.other_than(Some(hop.addr)) => lost("the detour has changed"),
        };

        self.note_relayed(&end);
        end
    }
}

impl<R: Runtime> RoutedRequest for RoutedRead<'_, R> {
    type Response = Answered;

    fn rules(&self) -> RouteRules {
        let router = self.router;
        let mut rules = self
            .context()
            .rules(&self.policy(), router.config.rpc_hold_timeout);

        if self.asked.min_index > 0 {
            let wait = router
                .reads()
                .plain_wait(self.asked)
                .saturating_sub(ReadOptions::MIN_WAIT);
            rules.restart = HoldRestart::WhileBlocking(self.began + wait);
        } else if router.raft().is_none() {
            rules.restart = HoldRestart::OnceIfParked;
        }
        rules
    }

    fn destination(&mut self) -> Destination {
        let router = self.router;
        if let Some(raft) = router.raft() {
            let Some(method) = self.choose_method(raft) else {
                return Destination::Nobody;
            };
            self.method = method;
        }

        if let ReadMethod::Stale(_) = self.method
            && self.asked.min_index > 0
            && let Some(via) = router.detours.via()
        {
            self.method = ReadMethod::Detour;
            return Destination::Detour(via);
        }
        match self.method {
            ReadMethod::Leader => Destination::Leader(router.way_to_leader()),
            ReadMethod::Follower | ReadMethod::Stale(_) | ReadMethod::Detour => {
                Destination::ThisAgent
            }
        }
    }

    async fn serve(&mut self, deadline: Instant) -> AttemptEnd<Answered> {
        if let Some(ReadersView::OfPeer(confirm)) = self.view
            && let Some(end) = Box::pin(self.confirm_here(*confirm, deadline)).await
        {
            return end;
        }
        let end = self.answer_here(self.query, deadline).await;

        // Only the result tells whether a prepared query follows a lock. A stale one could name a former holder.
        if let (ReadMethod::Stale(_), AttemptEnd::Done(Ok(answered))) = (self.method, &end)
            && answered.answer.rows.followed_lock().is_some()
            && !is_planted("stale-lock-holder")
        {
            self.revise().mode = ReadMode::Default;
            return AttemptEnd::Outdated;
        }
        end
    }

    async fn send(&mut self, hop: Hop, deadline: Instant) -> AttemptEnd<Answered> {
        if let ReadMethod::Detour = self.method {
            return Box::pin(self.wait_by_detour(hop, deadline)).await;
        }
        if self.options().mode != self.asked.mode {
            return Box::pin(self.forward_instead(hop, deadline)).await;
        }

        Box::pin(self.forward(hop, deadline)).await
    }

    /// A blocking query keeps the end of its wait.
    fn prepare_retry(&mut self) {
        self.method = ReadMethod::Leader;
        if self.asked.min_index > 0 {
            let wait = self
                .router
                .reads()
                .plain_wait(self.asked)
                .saturating_sub(R::now().since(self.began));
            self.revise().wait = Some(wait.max(ReadOptions::MIN_WAIT));
        }
    }
}

impl<R: Runtime> ClientRequest for RoutedRead<'_, R> {
    fn context(&self) -> CallContext<'_> {
        CallContext {
            requester: &self.asked.requester,
            origin: self.origin,
            datacenter: self.asked.dc.as_deref(),
        }
    }

    fn policy(&self) -> RequestPolicy {
        policy::of_read(self.query, self.asked)
    }

    fn precondition(&self) -> Option<BoxFuture<'_, Result<(), Refusal>>> {
        let router = self.router;
        let raft = router.raft()?;

        let needs_acls = router
            .cluster_acl()
            .awaits_first_token(raft, &self.asked.requester);
        needs_acls.then(|| async move { router.cluster_acl().acls_ready(raft).await }.boxed())
    }

    fn subject(&self) -> Option<RequestSubject<'_>> {
        Some(RequestSubject::Read(self.query, self.options()))
    }

    fn value_of(response: AgentResponse) -> Result<Answered, Refusal> {
        response.into_answered()
    }

    fn send_to_datacenter<'a>(
        mut self,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<Answered, Refusal>>
    where
        Self: 'a,
    {
        let router = self.router;

        Box::pin(async move {
            // The options name the datacenter, so a client agent sends the read to its server as usual.
            if router.raft().is_none() {
                return router.drive(&mut self).await;
            }

            match router
                .federation()
                .read_elsewhere(datacenter, self.query, self.asked)
                .await
            {
                Err(_) if is_planted("own-answer-for-another") => {
                    self.revise().dc = None;
                    Box::pin(router.drive(&mut self)).await
                }
                answered => answered,
            }
        })
    }
}
