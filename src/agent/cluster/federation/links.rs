//! RPCs from a server to the servers of other datacenters.

use crate::cluster::requests::{AttemptEnd, busy, too_large_to_forward};
use crate::wire::policy::RequestPolicy;
use crate::wire::{self, AgentRequest, AgentResponse, RaftPeers, Refusal};
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use muster_model::simulation::{if_planted, is_planted};
use muster_model::{Datacenter, FormatLevel, Instant, Requester, Timestamp};
use muster_route::federation::{DatacenterRoutes, NoRoute, RouteChoice, ServerStanding, WanServer};
use muster_rpc::{CallError, CallTimeout, Cause, Method, RpcLimits, RpcPool};
use muster_runtime::{Runtime, sleep, timeout, watch};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// How much longer a ping waits than the connection's idle timeout, so that it sees the connection drop.
const PING_MARGIN: Duration = Duration::from_millis(30);
/// A slow RPC triggers pings to all servers after at most this long, so that a partition is detected within 3 s.
const MAX_PING_DELAY: Duration = Duration::from_millis(300);
/// How often a blocking query parked at a leaderless server looks for a server with a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Archives that are being fetched from other datacenters at the same time.
const MAX_ARCHIVES: usize = 64;

/// The retry policy of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    /// A quick read: it is also sent to a second server if the first is slow.
    Hedged,
    /// A read that may take long: it goes to another server only if the first fails.
    InTurn,
    /// A write: it is never sent twice.
    Once,
    /// Only this server can answer it.
    Pinned(SocketAddr),
}

pub(super) struct RemoteCall<'a> {
    pub datacenter: &'a str,
    pub requester: &'a Requester,
    /// Builds the request for each attempt.
    pub request: &'a (dyn Fn() -> AgentRequest + Sync),
    pub policy: RequestPolicy,
    pub delivery: Delivery,
    pub until: Instant,
}

/// Why an attempt got no response.
enum CallMiss {
    /// The request had no effect.
    NotTaken(Refusal),
    /// The outcome is unknown.
    Lost(String),
}

/// The routes to other datacenters, with a connection pool for each.
pub struct DatacenterLinks<R: Runtime> {
    routes: Mutex<DatacenterRoutes>,
    own_pool: RpcPool<R>,
    /// `rpc_hold_timeout`.
    hold_timeout: Duration,
    pools: ArcSwap<BTreeMap<String, RpcPool<R>>>,
    /// Signals that a server has failed.
    failures: watch::Sender<()>,
    pings_due: Notify,
    /// Signals that a datacenter is reachable again.
    pub healed: Notify,
    /// The server of each offered archive, by offer ID.
    archives: Mutex<VecDeque<(u64, SocketAddr)>>,
}

impl<R: Runtime> DatacenterLinks<R> {
    pub fn new(own_pool: RpcPool<R>, hold_timeout: Duration) -> DatacenterLinks<R> {
        let (routes, pools, pings_due, healed, archives) = Default::default();
        DatacenterLinks {
            routes,
            own_pool,
            hold_timeout,
            pools,
            failures: watch::channel(()).0,
            pings_due,
            healed,
            archives,
        }
    }

    pub fn routes(&self) -> MutexGuard<'_, DatacenterRoutes> {
        self.routes.lock().expect("no panic while held")
    }

    pub fn learn(&self, members: &[WanServer], known: &BTreeMap<Datacenter, Option<Timestamp>>) {
        // A write is preceded by its own ping, and a probe would cost a read one more round trip.
        let (before, limits) = (
            self.pools.load(),
            RpcLimits {
                unprobed: Duration::MAX,
                reply: self.own_pool.limits().reply,
                ..RpcLimits::default()
            },
        );
        let pool = |name: &Datacenter| {
            before
                .get(name.as_str())
                .cloned()
                .unwrap_or_else(|| self.own_pool.to_datacenter(name.clone(), limits.clone()))
        };
        self.pools.store(Arc::new(
            known
                .keys()
                .map(|name| (name.to_string(), pool(name)))
                .collect(),
        ));
        self.routes().learn(R::wall(), members, known);
        self.pings_due.notify_one();
    }

    /// Tries each server of the datacenter as far as the call's [`Delivery`] allows, and returns the one that answered.
    pub(super) async fn attempt_round(
        &self,
        call: &RemoteCall<'_>,
    ) -> AttemptEnd<(SocketAddr, AgentResponse)> {
        let mut lost = None;
        let result = self.try_servers(call, &mut lost).await;

        match (result, lost.filter(|_| call.policy.changes_state)) {
            (Err(Refusal::NotLeader(_)), None) => AttemptEnd::NotTaken,
            (Err(Refusal::NotLeader(_)), Some(why)) => AttemptEnd::Lost(unknown_outcome(&why)),
            (Err(_), Some(why)) => AttemptEnd::refused(unknown_outcome(&why)),
            (result, _) => AttemptEnd::Done(result),
        }
    }

    /// Sets `lost` to the reason if a server may have executed the call without answering.
    async fn try_servers(
        &self,
        call: &RemoteCall<'_>,
        lost: &mut Option<String>,
    ) -> Result<(SocketAddr, AgentResponse), Refusal> {
        if_planted!("repeated-remote-writes" => return self.ask_until_answered(call, Vec::new(), lost).await);
        if call.delivery != Delivery::Once {
            return self.ask_until_answered(call, Vec::new(), lost).await;
        }
        let (mut tried, mut last) = (Vec::new(), Refusal::NoLeader);
        loop {
            let mut server = self
                .choose(call, &tried)
                .map_err(|why| no_route(call.datacenter, why, last.clone()))?;
            if !server.is_fresh {
                let ping = RemoteCall {
                    requester: &Requester::Anonymous,
                    request: &|| AgentRequest::Peers,
                    delivery: Delivery::Hedged,
                    ..*call
                };
                let (addr, _) =
                    Box::pin(self.ask_until_answered(&ping, tried.clone(), &mut None)).await?;
                let chosen = self
                    .routes()
                    .choose(R::now(), call.datacenter, |other| other == addr);
                server = chosen.map_err(|why| no_route(call.datacenter, why, Refusal::NoLeader))?;
            }
            tried.push(server.addr);
            last = match self.attempt(call, server).await {
                Ok((_, AgentResponse::Refused(refusal))) => return Err(refusal),
                Ok(answered) => return Ok(answered),
                Err(CallMiss::NotTaken(refusal)) => more_hopeful(last, refusal),
                Err(CallMiss::Lost(why)) => return Err(unknown_outcome(&why)),
            };
        }
    }

    async fn ask_until_answered(
        &self,
        call: &RemoteCall<'_>,
        mut tried: Vec<SocketAddr>,
        lost: &mut Option<String>,
    ) -> Result<(SocketAddr, AgentResponse), Refusal> {
        let (mut attempts, mut last, mut began) =
            (FuturesUnordered::new(), Refusal::NoLeader, R::now());
        loop {
            let mut hedge_after = None;
            match self.choose(call, &tried) {
                Ok(server) if attempts.is_empty() || self.routes().take_hedge(call.datacenter) => {
                    tried.push(server.addr);
                    attempts.push(self.attempt(call, server));
                    hedge_after =
                        Some(server.slow_after).filter(|_| call.delivery == Delivery::Hedged);
                    if_planted!("no-second-server" => hedge_after = None);
                }
                Err(why) if attempts.is_empty() => {
                    return Err(no_route(call.datacenter, why, last));
                }
                Ok(_) | Err(_) => {}
            }
            let ended = match hedge_after {
                Some(after) => timeout::<R, _>(after, attempts.next()).await.ok().flatten(),
                None => attempts.next().await,
            };
            last = match ended {
                Some(Ok((_, AgentResponse::Refused(refusal @ Refusal::Full(_)))))
                    if call.policy.passes_over =>
                {
                    more_hopeful(last, refusal)
                }
                Some(Ok((_, AgentResponse::Refused(refusal)))) => return Err(refusal),
                Some(Ok(answered)) => return Ok(answered),
                Some(Err(CallMiss::NotTaken(refusal))) => more_hopeful(last, refusal),
                Some(Err(CallMiss::Lost(why))) => {
                    *lost = Some(why.clone());
                    more_hopeful(last, Refusal::Full(why))
                }
                None => last,
            };
            if R::now() >= call.until && attempts.is_empty() {
                return Err(last);
            }
            // One blocking query may see every server restart in turn.
            if attempts.is_empty()
                && R::now().since(std::mem::replace(&mut began, R::now()))
                    > RpcLimits::default().dial + PING_MARGIN
            {
                tried.drain(..tried.len() - 1);
            }
        }
    }

    fn choose(&self, call: &RemoteCall<'_>, tried: &[SocketAddr]) -> Result<RouteChoice, NoRoute> {
        let fits = |addr| {
            !tried.contains(&addr)
                && !matches!(call.delivery, Delivery::Pinned(only) if only != addr)
        };
        self.routes().choose(R::now(), call.datacenter, fits)
    }

    /// Sends `call` to one server, and waits until it answers or has failed.
    async fn attempt(
        &self,
        call: &RemoteCall<'_>,
        server: RouteChoice,
    ) -> Result<(SocketAddr, AgentResponse), CallMiss> {
        let (datacenter, addr, sent) = (call.datacenter, server.addr, R::now());
        let (method, body) = encode(call, server.format).map_err(CallMiss::NotTaken)?;
        let found_failed = async {
            let mut failures = self.failures.subscribe();
            // The servers behind a partition fail together. An RPC that has just moved to the next one must learn of
            // that before it counts as slow.
            let has_failed =
                || self.routes().has_failed(datacenter, addr) && !is_planted("late-failure-news");
            let fails = async { while failures.changed().await.is_ok() && !has_failed() {} };
            if timeout::<R, _>(server.slow_after.min(MAX_PING_DELAY), fails)
                .await
                .is_ok()
                && call.delivery != Delivery::Once
            {
                return;
            }
            self.routes().ping_all(datacenter, Duration::ZERO);
            self.pings_due.notify_one();
            R::sleep_until(sent + server.slow_after).await;
            self.routes().slow(sent, datacenter, addr);
            if call.delivery == Delivery::Once {
                // Only its own connection can tell whether the write was sent.
                std::future::pending::<()>().await;
            }
            // A server that has left the pool may still answer.
            while !self.routes().has_failed(datacenter, addr) && failures.changed().await.is_ok() {}
        };
        let reply = tokio::select! {
            biased;
            reply = self.send(datacenter, addr, method, body, CallTimeout::WhileAlive(call.until.since(sent).max(self.hold_timeout))) => reply,
            () = found_failed => Err(CallError::Unknown(Cause::Silent)),
            () = self.left_behind(datacenter, addr, call.delivery == Delivery::InTurn) => return Err(CallMiss::NotTaken(Refusal::NotLeader(None))),
        };
        let text = |why: &dyn std::fmt::Display| {
            format!("rpc error making call: server {addr} of datacenter {datacenter}: {why}")
        };
        match reply.map(|body| wire::decode_response(&body)) {
            Ok(Ok(AgentResponse::Refused(Refusal::NotLeader(_)))) => {
                Err(CallMiss::NotTaken(Refusal::NotLeader(None)))
            }
            Ok(Ok(response)) => Ok((addr, response)),
            Ok(Err(why)) => Err(CallMiss::Lost(text(&why))),
            Err(error) if error.is_after_effect() && call.delivery == Delivery::Once => {
                Err(CallMiss::Lost(text(&error)))
            }
            Err(CallError::NotSent(Cause::TooLong { length, limit })) => Ok((
                addr,
                AgentResponse::Refused(too_large_to_forward(length, limit)),
            )),
            Err(CallError::Refused(why)) => {
                Ok((addr, AgentResponse::Refused(Refusal::Refused(text(&why)))))
            }
            Err(CallError::NotSent(Cause::Busy)) => {
                Err(CallMiss::NotTaken(busy(&self.own_pool, addr)))
            }
            // Held like an RPC to a leaderless datacenter, until the server answers or the connection drops.
            Err(CallError::NotSent(Cause::Silent))
                if !self.routes().has_failed(datacenter, addr) =>
            {
                Err(CallMiss::NotTaken(Refusal::NotLeader(None)))
            }
            Err(CallError::NotSent(why)) => Err(CallMiss::NotTaken(Refusal::Full(text(&why)))),
            Err(CallError::Unknown(why)) => Err(CallMiss::Lost(text(&why))),
        }
    }

    /// Marks the server at `addr` in the routes while it has no leader. Completes if `may_move` is set and another
    /// server has one.
    async fn left_behind(&self, datacenter: &str, addr: SocketAddr, may_move: bool) {
        let Some(pool) = self.pools.load().get(datacenter).cloned() else {
            return std::future::pending().await;
        };
        let mut statuses = pool.watch_statuses();
        loop {
            while !pool.is_cut_off(addr) {
                let _ = statuses.changed().await;
            }
            let has_alternative = self.routes().leaderless(datacenter, addr);
            self.pings_due.notify_one();
            if has_alternative && may_move {
                return;
            }
            sleep::<R>(POLL_INTERVAL).await;
        }
    }

    /// Sends one RPC and records the server's health in the routes.
    async fn send(
        &self,
        datacenter: &str,
        addr: SocketAddr,
        method: Method,
        body: Bytes,
        limit: CallTimeout,
    ) -> Result<Bytes, CallError> {
        let pool = self
            .pools
            .load()
            .get(datacenter)
            .cloned()
            .ok_or(CallError::NotSent(Cause::Closed))?;
        let reply = pool.call_with(addr, method, body, limit).await;
        match &reply {
            Ok(_) | Err(CallError::Refused(_)) => {
                if self.routes().answered(R::now(), datacenter, addr) {
                    tracing::info!(datacenter, "a datacenter is reachable again");
                    self.healed.notify_one();
                }
            }
            // The connection is alive. A ping, for example, may be queued behind a large response.
            Err(
                CallError::Unknown(Cause::Patience)
                | CallError::NotSent(Cause::TooLong { .. } | Cause::QueueFull | Cause::Busy),
            ) => {}
            Err(CallError::NotSent(Cause::Silent)) if pool.is_unresponsive(addr) => {}
            Err(CallError::NotSent(why) | CallError::Unknown(why)) => {
                if self
                    .routes()
                    .failed((R::now(), R::wall()), datacenter, addr, &why.to_string())
                {
                    tracing::warn!(datacenter, server = %addr, %why, "RPC failed to server in DC");
                    self.failures.send(());
                    self.pings_due.notify_one();
                }
            }
        }
        reply
    }

    /// Sends the pings that the routes schedule, until the agent stops.
    pub async fn keep_pinging(&self) {
        let mut pings = FuturesUnordered::new();
        loop {
            pings.extend(
                self.routes()
                    .take_due_pings(R::now())
                    .into_iter()
                    .map(|server| self.ping(server)),
            );
            let next = self.routes().next_ping();
            tokio::select! {
                biased;
                Some(()) = pings.next() => {}
                () = self.pings_due.notified() => {}
                () = async { R::sleep_until(next.unwrap_or_default()).await }, if next.is_some() => {}
            }
        }
    }

    async fn ping(&self, server: WanServer) {
        let (sent, body) = (R::now(), wire::encode_request(&wire::AgentRequest::Peers));
        let limit = CallTimeout::Fixed(RpcLimits::default().silence + PING_MARGIN);
        let reply = self
            .send(
                server.datacenter.as_str(),
                server.addr,
                wire::AGENT,
                body,
                limit,
            )
            .await;
        let standing = reply.ok().map(|body| match wire::decode_response(&body) {
            Ok(AgentResponse::Peers(RaftPeers {
                leader: Some(leader),
                ..
            })) if leader.id == server.id => ServerStanding::Leads,
            Ok(AgentResponse::Peers(RaftPeers {
                leader: Some(_), ..
            })) => ServerStanding::Follows,
            _ => ServerStanding::Leaderless,
        });
        self.routes().pinged(R::now(), sent, &server, standing);
    }

    pub(super) fn note_archive(&self, id: u64, server: SocketAddr) {
        let mut archives = self.archives.lock().expect("no panic while held");
        archives.push_front((id, server));
        archives.truncate(MAX_ARCHIVES);
    }

    pub(super) fn server_of_archive(&self, id: u64) -> Option<SocketAddr> {
        self.archives
            .lock()
            .expect("no panic while held")
            .iter()
            .find(|(known, _)| *known == id)
            .map(|(_, server)| *server)
    }
}

/// Encodes `call` for a server that announces `format`.
fn encode(call: &RemoteCall<'_>, format: FormatLevel) -> Result<(Method, Bytes), Refusal> {
    let request = (call.request)();
    if request.needs() > format {
        let (needed, datacenter) = (request.needs(), call.datacenter);
        return Err(Refusal::Refused(format!(
            "this takes format level {needed}: upgrade the servers of datacenter {datacenter} first"
        )));
    }
    Ok(match call.requester {
        Requester::Token(_) => (
            wire::AGENT_WITH_TOKEN,
            wire::encode_with_token(call.requester, &request),
        ),
        Requester::Anonymous | Requester::Server => (wire::AGENT, wire::encode_request(&request)),
    })
}

fn unknown_outcome(why: &str) -> Refusal {
    Refusal::UnknownRemote(format!(
        "{why}; the outcome is unknown, it may still take effect"
    ))
}

/// Prefers "no leader" over other errors: an election may end soon, so the request is worth holding.
fn more_hopeful(earlier: Refusal, later: Refusal) -> Refusal {
    if matches!(earlier, Refusal::NotLeader(_)) {
        earlier
    } else {
        later
    }
}

/// `last` is the error from the last server tried.
fn no_route(datacenter: &str, why: NoRoute, last: Refusal) -> Refusal {
    Refusal::Full(match why {
        NoRoute::Unknown => return Refusal::NoPath,
        NoRoute::AllTried => return last,
        NoRoute::Down(since, why) => {
            format!(
                "Remote DC has no server currently reachable: {datacenter} has not answered since {} ({why})",
                since.rfc3339()
            )
        }
        NoRoute::TwoClusters => format!(
            "two clusters call themselves datacenter {datacenter}: stop one, and remove its servers with `muster force-leave -wan -prune`"
        ),
    })
}
