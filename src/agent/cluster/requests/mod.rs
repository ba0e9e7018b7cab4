//! The request path. `Router::call` takes every request to the server that can execute it.
//!
//! `read`, `write`, `renew` and `agent_call` are the kinds of request. `leader_write` has the leader's stages.

mod agent_call;
mod call;
mod delegate;
mod detour;
mod follower_read;
mod leader_write;
mod lock_delay;
mod majority;
mod pages;
mod read;
mod rebalance;
mod refusing_servers;
mod renew;
mod request_limits;
mod routed_read;
mod rpc;
mod rpc_rate;
mod shared_answers;
mod state_budget;
mod txn_results;
mod unreached_index;
mod write;
mod write_queue;

pub use agent_call::AgentCall;
pub use agent_call::CallTarget;
pub use call::AttemptEnd;
pub use call::CallContext;
pub use call::CallOrigin;
pub(crate) use call::ClientRequest;
pub(crate) use call::RoutedRequest;
pub use delegate::Delegate;
pub use delegate::RequestSubject;
pub(crate) use lock_delay::HeldForLocks;
pub(crate) use routed_read::ReadersView;
pub(crate) use rpc::{busy, too_large_to_forward};

use crate::cluster::access::{AccessControl, ClusterAcl};
use crate::cluster::federation::{Federation, FederationState};
use crate::cluster::identity::CaAdmin;
use crate::cluster::leader::LeaderState;
use crate::cluster::operations::Operations;
use crate::reads::Results;
use crate::support::directory::Directory;
use crate::support::lifecycle::Lifecycle;
use crate::support::meters::{AgentCount, AgentMeters};
use crate::support::pending_responses::PendingResponses;
use crate::support::request_clock::{RequestClock, SupervisedWait};
use crate::wire::{Answered, Refusal};
use muster_config::{Config, Limits};
use muster_leader::expiry::RenewalResult;
use muster_model::{Index, Instant, Requester};
use muster_query::{Query, ReadOptions};
use muster_raft::Raft;
use muster_route::admission::{WriteSource, WriteTarget};
use muster_rpc::RpcPool;
use muster_runtime::Runtime;
use muster_state::timers::Timer;
use muster_state::{Command, Reply, RestoreCommand};
use refusing_servers::RefusingServers;
use request_limits::RequestLimiter;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Declares a view of the [`Router`] that has the methods of one subject.
macro_rules! router_part {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        pub struct $name<'a, R: Runtime> {
            pub(in crate::cluster) router: &'a Router<R>,
        }

        impl<R: Runtime> Copy for $name<'_, R> {}

        impl<R: Runtime> Clone for $name<'_, R> {
            fn clone(&self) -> Self {
                *self
            }
        }
    };
}
pub(super) use router_part;

/// Serves requests here, or forwards them to another server of this datacenter.
pub struct Router<R: Runtime> {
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
    stays_until: Mutex<Instant>,
    /// By [`Consistency`](muster_raft::Consistency).
    read_index_queues: [follower_read::ReadIndexQueue; 2],
    access: AccessControl<R>,
    results: Results,
    responses: PendingResponses,
    proposal_queue: write_queue::WriteQueue,
    forwarding_queue: write_queue::WriteQueue,
    state_budget: state_budget::StateBudget,
    pub(super) federation: FederationState<R>,
    delegate: Option<Arc<dyn Delegate<R>>>,
    meters: AgentMeters,
    rpc_budget: Mutex<rpc_rate::RpcBudget>,
    request_limiter: RequestLimiter,
}

impl<R: Runtime> Router<R> {
    /// A router without a delegate. `raft` is `None` on a client agent.
    pub fn new(
        config: Arc<Config>,
        raft: Option<Raft<R>>,
        (rpc_pool, directory): (RpcPool<R>, Arc<Directory>),
        access: AccessControl<R>,
        leader: Arc<LeaderState>,
        lifecycle: Lifecycle,
    ) -> Router<R> {
        let responses = PendingResponses::new::<R>();
        Router {
            federation: FederationState::new(rpc_pool.clone(), config.rpc_hold_timeout),
            delegate: None,
            meters: AgentMeters::default(),
            state_budget: state_budget::StateBudget::new(config.limits.state),
            rpc_budget: Mutex::new(rpc_rate::RpcBudget::new(&config.limits)),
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
            results: Results::new::<R>(responses.max_bytes()),
            responses,
            proposal_queue: write_queue::WriteQueue::new::<R>(WriteTarget::Log),
            forwarding_queue: write_queue::WriteQueue::new::<R>(WriteTarget::Peer),
            access,
        }
    }

    /// Lets `delegate` take requests over from this cluster.
    pub fn with_delegate(self, delegate: Arc<dyn Delegate<R>>) -> Router<R> {
        Router {
            delegate: Some(delegate),
            ..self
        }
    }

    /// Answers `query` in the datacenter of `options`.
    pub fn read<'a>(
        &'a self,
        query: &'a Query,
        options: &'a ReadOptions,
        origin: CallOrigin,
    ) -> impl Future<Output = Result<Answered, Refusal>> + Send + 'a {
        self.call(routed_read::RoutedRead::new(self, query, options, origin))
    }

    /// Like [`Router::read`], for a reader that holds a view of the rows. The answer may just confirm that view.
    pub(crate) fn read_or_confirm<'a>(
        &'a self,
        query: &'a Query,
        options: &'a ReadOptions,
        origin: CallOrigin,
        view: &'a ReadersView<'a>,
    ) -> impl Future<Output = Result<Answered, Refusal>> + Send + 'a {
        self.call(routed_read::RoutedRead::new(self, query, options, origin).with_view(view))
    }

    /// Commits this agent's own `command` through the leader.
    pub(crate) fn write<'a>(
        &'a self,
        requester: &'a Requester,
        command: Command,
    ) -> impl Future<Output = Result<(Index, Reply), Refusal>> + Send + 'a {
        self.write_for(CallContext::of_agent(requester), WriteSource::Own, command)
    }

    /// Commits `command` through the leader. Each `source` gets its share of the log.
    pub fn write_for<'a>(
        &'a self,
        context: CallContext<'a>,
        source: WriteSource,
        command: Command,
    ) -> impl Future<Output = Result<(Index, Reply), Refusal>> + Send + 'a {
        self.call(write::RoutedWrite::new(self, context, source, command))
    }

    /// Commits a step of a restore. Like any write, its first attempt may take as long as the log moves. Its
    /// repetitions count towards the deadline of `clock`, and so does a step for another datacenter.
    pub(crate) fn write_restore_step<'a>(
        &'a self,
        context: CallContext<'a>,
        step: RestoreCommand,
        clock: &'a RequestClock,
    ) -> impl Future<Output = Result<(Index, Reply), Refusal>> + Send + 'a {
        let write =
            write::RoutedWrite::new(self, context, WriteSource::Own, Command::Restore(step));
        self.call(match self.other_datacenter(context.datacenter) {
            None => write.supervised_by(SupervisedWait::begin(clock)),
            Some(_) => write,
        })
    }

    /// Restarts the TTL of a session or key. A new leader restarts every TTL, so a renewal survives a change of leader.
    pub fn renew<'a>(
        &'a self,
        context: CallContext<'a>,
        timer: &'a Timer,
    ) -> impl Future<Output = Result<RenewalResult, Refusal>> + Send + 'a {
        self.call(renew::RoutedRenewal {
            router: self,
            context,
            timer,
        })
    }

    /// Runs operations, such as an operator's, on the leader.
    pub fn operations(&self) -> Operations<'_, R> {
        Operations { router: self }
    }

    /// Administers the built-in CA.
    pub fn ca_admin(&self) -> CaAdmin<'_, R> {
        CaAdmin { router: self }
    }

    /// Answers reads and blocking queries from this server's state.
    pub fn reads(&self) -> read::Reads<'_, R> {
        read::Reads { router: self }
    }

    /// Shares answers between identical queries.
    pub fn answers(&self) -> shared_answers::Answers<'_, R> {
        shared_answers::Answers { router: self }
    }

    /// Transfers large lists of keys in pages.
    pub fn pages(&self) -> pages::Pages<'_, R> {
        pages::Pages { router: self }
    }

    /// Routes around a server that has no leader while another server has one.
    pub fn failover(&self) -> detour::ServerFailover<'_, R> {
        detour::ServerFailover { router: self }
    }

    /// Explains a missing leader by counting the voters that respond.
    pub fn quorum(&self) -> majority::QuorumWatch<'_, R> {
        majority::QuorumWatch { router: self }
    }

    /// Enforces the state's budget on the leader.
    pub fn budget(&self) -> state_budget::BudgetKeeper<'_, R> {
        state_budget::BudgetKeeper { router: self }
    }

    /// The rate limits on a server's reads and writes.
    pub fn request_limiter(&self) -> &RequestLimiter {
        &self.request_limiter
    }

    /// This agent's local ACL state.
    pub fn access(&self) -> &AccessControl<R> {
        &self.access
    }

    /// This agent's own counters and timers.
    pub fn meters(&self) -> &AgentMeters {
        &self.meters
    }

    /// The lists and forms that this agent keeps.
    pub fn results(&self) -> &Results {
        &self.results
    }

    /// The large responses that this agent is still sending.
    pub fn responses(&self) -> &PendingResponses {
        &self.responses
    }

    /// Resolves tokens and authorizes requests.
    pub fn cluster_acl(&self) -> ClusterAcl<'_, R> {
        ClusterAcl::new(self)
    }

    /// Sends and serves requests between datacenters.
    pub fn federation(&self) -> Federation<'_, R> {
        Federation { router: self }
    }

    /// The configuration that the agent started with.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// This server's Raft node; `None` on a client agent.
    pub fn raft(&self) -> Option<&Raft<R>> {
        self.raft.as_ref()
    }

    /// The connections to this datacenter's servers.
    pub fn rpc_pool(&self) -> &RpcPool<R> {
        &self.rpc_pool
    }

    /// The known servers of this datacenter.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The in-memory state that this agent has as the leader.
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

    /// How long an attempt at the leader waits for a quorum: until the request's `deadline`, so that retries do not
    /// extend it. The last one still gets an election timeout.
    pub fn quorum_timeout(&self, deadline: Instant) -> Duration {
        deadline
            .since(R::now())
            .max(self.config.raft.election_timeout().1)
    }

    /// Charges one request of a client to `limits.rpc_rate`. `Router::call` does that, so only what makes many calls
    /// for one request needs it.
    pub fn charge_rpc_rate(&self) -> Result<(), Refusal> {
        if self.raft.is_some()
            || self
                .rpc_budget
                .lock()
                .expect("no panic while held")
                .admits(R::now())
        {
            return Ok(());
        }
        self.meters.count(AgentCount::CallOverRate);
        Err(Refusal::RateLimited)
    }

    /// Applies `limits.rpc_rate` and `limits.rpc_max_burst`, and refills the bucket.
    pub fn limit_rpc_rate(&self, limits: &Limits) {
        *self.rpc_budget.lock().expect("no panic while held") = rpc_rate::RpcBudget::new(limits);
    }
}
