//! The RPC client, with one connection per peer.

use super::conn::{self, PoolSide};
use super::counters::{CounterValues, count};
use super::guard::ClusterGuard;
use super::queue::{Call, CallOrder, PeerCondition, Queue};
use super::source::SourceAddress;
use super::{CallError, Cause, Hello, Method, PeerRole, RpcLimits};
use bytes::Bytes;
use muster_model::Datacenter;
use muster_model::Instant;
use muster_model::memory::MemoryOwner;
use muster_runtime::Incidents;
use muster_runtime::{Executor, Runtime, timeout, watch};
use muster_tls::AgentTls;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A call's timeout policy. The duration is the time that the peer needs to handle it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallTimeout {
    /// A hard limit, including connecting and transfer.
    Fixed(Duration),
    /// Extended while large frames are moving, and by up to [`RpcLimits::overtime`] while the peer sends keepalives.
    WhileAlive(Duration),
    /// The same, but it fails as soon as the peer is [unresponsive](RpcLimits::unresponsive). For calls that are cheap
    /// to retry elsewhere.
    WhileResponsive(Duration),
}

/// A pool of RPC connections. Clones share them, and they close with the last clone.
pub struct RpcPool<R> {
    shared: Arc<SharedPool>,
    runtime: PhantomData<R>,
}

struct SharedPool {
    side: Arc<PoolSide>,
    /// Drives the connections, whichever task has opened them.
    executor: Executor,
    /// The newest connection to each peer, with its [`AgentTls`] generation. Closed ones are removed when a peer is
    /// added.
    connections: Mutex<BTreeMap<SocketAddr, (u64, Arc<Queue>)>>,
}

impl Drop for SharedPool {
    fn drop(&mut self) {
        let connections = std::mem::take(self.connections.get_mut().expect("no panic while held"));
        for (_, queue) in connections.values() {
            queue.end(&Cause::Closed);
        }
    }
}

impl<R> Clone for RpcPool<R> {
    fn clone(&self) -> RpcPool<R> {
        RpcPool {
            shared: self.shared.clone(),
            runtime: PhantomData,
        }
    }
}

impl<R: Runtime> RpcPool<R> {
    /// An empty pool that identifies itself as `hello` and uses `tls`.
    pub fn new(hello: Hello, limits: RpcLimits, tls: Arc<AgentTls>) -> RpcPool<R> {
        RpcPool::anonymous(hello, limits, tls, SourceAddress::default())
    }

    /// The same, dialing from `source`.
    pub fn anonymous(
        hello: Hello,
        limits: RpcLimits,
        tls: Arc<AgentTls>,
        source: SourceAddress,
    ) -> RpcPool<R> {
        let guard = ClusterGuard::anonymous(Incidents::new::<R>());
        RpcPool::guarded(hello, limits, tls, source, Arc::new(guard))
    }

    /// The same, with the credentials of `guard`.
    pub fn guarded(
        hello: Hello,
        limits: RpcLimits,
        tls: Arc<AgentTls>,
        source: SourceAddress,
        guard: Arc<ClusterGuard>,
    ) -> RpcPool<R> {
        let (counters, round_trips) = Default::default();
        let side = PoolSide {
            guard,
            hello,
            limits,
            tls,
            source,
            counters,
            round_trips,
            statuses: watch::channel(()).0,
        };
        RpcPool::on(Arc::new(side), Executor::Main)
    }

    /// The guard that keeps other clusters out.
    pub fn guard(&self) -> &Arc<ClusterGuard> {
        &self.shared.side.guard
    }

    fn on(side: Arc<PoolSide>, executor: Executor) -> RpcPool<R> {
        RpcPool {
            shared: Arc::new(SharedPool {
                side,
                executor,
                connections: Mutex::default(),
            }),
            runtime: PhantomData,
        }
    }

    /// A pool with separate connections, whose calls never queue behind this one's. They share their counters.
    pub fn sibling(&self, executor: Executor) -> RpcPool<R> {
        RpcPool::on(self.shared.side.clone(), executor)
    }

    /// A pool for another datacenter's servers, to which this agent acts as a client agent.
    pub fn to_datacenter(&self, datacenter: Datacenter, limits: RpcLimits) -> RpcPool<R> {
        let side = &self.shared.side;
        let source = if datacenter == side.hello.datacenter {
            side.source
        } else {
            side.source.for_wan()
        };

        RpcPool::guarded(
            Hello {
                role: PeerRole::Client,
                datacenter,
                node: side.hello.node.clone(),
            },
            limits,
            side.tls.clone(),
            source,
            Arc::new(ClusterGuard::anonymous(side.guard.incidents().clone())),
        )
    }

    /// Calls `method` at `to` and waits up to `time_limit` for the reply, including the time to connect.
    ///
    /// A small call overtakes large ones, and calls may be handled and answered in any order. Dropping the future
    /// cancels the call.
    ///
    /// # Errors
    /// [`CallError::NotSent`] is safe to retry, [`CallError::Unknown`] is not, and [`CallError::Refused`] is the
    /// handler's error.
    pub async fn call(
        &self,
        to: SocketAddr,
        method: Method,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, CallError> {
        self.call_with(to, method, body, CallTimeout::Fixed(time_limit))
            .await
    }

    /// [`call`](RpcPool::call) with any kind of timeout.
    pub async fn call_with(
        &self,
        to: SocketAddr,
        method: Method,
        body: Bytes,
        limit: CallTimeout,
    ) -> Result<Bytes, CallError> {
        self.exchange(to, method, body, limit, CallOrder::Any).await
    }

    /// [`call`](RpcPool::call) for a pipeline: on one connection, the peer starts these calls in the order in which
    /// they were first polled.
    pub async fn call_in_order(
        &self,
        to: SocketAddr,
        method: Method,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, CallError> {
        let limit = CallTimeout::Fixed(time_limit);
        self.exchange(to, method, body, limit, CallOrder::Sequential)
            .await
    }

    async fn exchange(
        &self,
        to: SocketAddr,
        method: Method,
        body: Bytes,
        limit: CallTimeout,
        order: CallOrder,
    ) -> Result<Bytes, CallError> {
        let (CallTimeout::Fixed(time_limit)
        | CallTimeout::WhileAlive(time_limit)
        | CallTimeout::WhileResponsive(time_limit)) = limit;
        let limits = &self.shared.side.limits;
        let max_bytes = limits.max_request(self.shared.side.hello.role);
        if body.len() > max_bytes {
            return Err(CallError::NotSent(Cause::TooLong {
                length: body.len(),
                limit: max_bytes,
            }));
        }
        let until = R::now() + time_limit;
        let mut call = loop {
            let (queue, is_new) = self.connection(to);
            let begun = queue.begin(limits, method, body.clone(), order, (limit, until));
            // Only after queueing: a dial that fails before that would be retried without limit.
            if is_new {
                self.start_connection(queue, to);
            }
            // A connection may close between lookup and use. The next iteration opens a new one.
            if let Some(call) = begun? {
                break call;
            }
        };
        drop(body);
        let (mut wait, mut overtime) = (Some(time_limit), Some(limits.overtime));
        while let Some(time) = wait {
            if let Ok(reply) = timeout::<R, _>(time, call.reply()).await {
                return reply;
            }
            wait = self
                .extension(&call, &mut overtime)
                .filter(|_| limit != CallTimeout::Fixed(time_limit));
        }
        count(&self.shared.side.counters.abandoned);
        Err(call.expire())
    }

    /// Dials `to` unless there is a connection, so that a later call need not wait for that.
    pub fn connect(&self, to: SocketAddr) {
        if let (queue, true) = self.connection(to) {
            self.start_connection(queue, to);
        }
    }

    fn start_connection(&self, queue: Arc<Queue>, to: SocketAddr) {
        let connection = conn::run::<R>(queue, self.shared.side.clone(), to);
        drop(R::spawn_on(self.shared.executor, connection));
    }

    /// Fails the calls that wait for the dial to `to`, as not sent.
    pub fn abandon_dial(&self, to: SocketAddr) {
        let queue = self
            .shared
            .connections
            .lock()
            .expect("no panic while held")
            .get(&to)
            .map(|(_, queue)| queue.clone());
        queue.inspect(|queue| {
            queue.fail_unless_connected(&Cause::Dial("no reply in time".to_owned()))
        });
    }

    fn extension(&self, call: &Call, overtime: &mut Option<Duration>) -> Option<Duration> {
        let peer = call.peer();
        if peer.is_transferring {
            Some(self.shared.side.limits.silence)
        } else {
            overtime.take().filter(|_| peer.is_connected)
        }
    }

    /// Whether a call to `peer` would need no dial.
    pub fn is_connected(&self, peer: SocketAddr) -> bool {
        self.condition(peer).is_connected
    }

    /// Whether `peer` owes a reply, and has been silent for [`RpcLimits::unresponsive`].
    pub fn is_unresponsive(&self, peer: SocketAddr) -> bool {
        self.condition(peer).is_unresponsive
    }

    /// When `peer` last acknowledged a chunk of a large request on the present connection.
    pub fn last_chunk_acknowledged(&self, peer: SocketAddr) -> Option<Instant> {
        self.condition(peer).chunk_acknowledged
    }

    /// Whether `peer` is connected and has reported that it has no leader.
    pub fn is_cut_off(&self, peer: SocketAddr) -> bool {
        self.condition(peer).is_cut_off
    }

    /// All peers for which [`is_cut_off`](RpcPool::is_cut_off) holds.
    pub fn cut_off_peers(&self) -> BTreeSet<SocketAddr> {
        let connections = self.shared.connections.lock().expect("no panic while held");
        let cut_off = connections
            .iter()
            .filter(|(_, (_, queue))| queue.peer().is_cut_off);
        cut_off.map(|(peer, _)| *peer).collect()
    }

    /// Signals when a peer reports that it has lost or regained its leader.
    pub fn watch_statuses(&self) -> watch::Receiver<()> {
        self.shared.side.statuses.subscribe()
    }

    /// The round trip to `peer`, if the last few that were measured were all above 100 ms, and recent.
    pub fn long_round_trip(&self, peer: SocketAddr) -> Option<Duration> {
        self.shared.side.round_trips().long(peer, R::now())
    }

    fn condition(&self, peer: SocketAddr) -> PeerCondition {
        self.shared
            .connections
            .lock()
            .expect("no panic while held")
            .get(&peer)
            .map(|(_, queue)| queue.peer())
            .unwrap_or_default()
    }

    /// The pool's limits and timeouts.
    pub fn limits(&self) -> &RpcLimits {
        &self.shared.side.limits
    }

    /// A snapshot of the pool's counters.
    pub fn tally(&self) -> CounterValues {
        self.shared.side.counters.tally()
    }

    /// The queue for a peer, and whether its connection has yet to be started.
    fn connection(&self, to: SocketAddr) -> (Arc<Queue>, bool) {
        let mut connections = self.shared.connections.lock().expect("no panic while held");
        let generation = self.shared.side.tls.outgoing_generation();
        match connections.get(&to) {
            Some((secured, queue)) if !queue.has_ended() && *secured == generation => {
                (queue.clone(), false)
            }
            // A connection with the old TLS settings finishes its calls, and closes when it is idle.
            Some(_) | None => {
                connections.retain(|_, (_, queue)| !queue.has_ended());
                let owner = match self.shared.executor {
                    Executor::Control => MemoryOwner::Raft,
                    Executor::Main => MemoryOwner::Queues,
                };
                let queue = Arc::new(Queue::new(R::ledger().charge(owner, 0)));
                connections.insert(to, (generation, queue.clone()));
                (queue, true)
            }
        }
    }
}
