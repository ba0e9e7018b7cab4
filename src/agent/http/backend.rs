//! What the HTTP server asks of the agent behind it.

use crate::acl::Rights;
use crate::agent::cluster::archives::SavedSnapshot;
use crate::agent::support::log_stream::LogLines;
use crate::agent::wire::{FailoverResult, PoolKind, QueryAnswer, RequestError};
use crate::api::acl::ReplicationShape;
use crate::api::agent::{AgentSelf, HostShape, MemberShape, Version};
use crate::api::coordinate::DatacenterMap;
use crate::api::event::GossipAnswers;
use crate::api::keyring::{KeyringCall, RingReport};
use crate::api::metrics::Metric;
use crate::api::monitor::{Level, Monitor};
use crate::api::operator::{AutopilotState, PeerSelector, RaftConfiguration, ServersHealth};
use crate::api::proxy::ProxyStatus;
use crate::config::{AclSettings, AgentTokenKind, ChangedKeys};
use crate::gossip::{QuestionSpec, UserEvent};
use crate::logic::events::EventRing;
use crate::logic::expiry::RenewalResult;
use crate::logic::local::{LocalChange, LocalError, LocalView};
use crate::logic::query::{Execution, Query, ReadMode, ReadOptions};
use crate::model::{Datacenter, Index, MemberTags, NodeName, Requester, Secret, TagEdit};
use crate::runtime::watch;
use crate::state::coordinates::Located;
use crate::state::timers::Timer;
use crate::state::{Command, Reply};
use bytes::Bytes;
use futures_util::Stream;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

/// The running agent, as the HTTP server sees it. `dc` is the datacenter a request names; `None` is the agent's own.
///
/// A call is cancelled by dropping its future: the client went away.
pub trait Backend: Clone + Send + Sync + 'static {
    /// The ACL settings in force.
    fn acl(&self) -> Arc<AclSettings>;

    /// What `requester` may do with what this agent answers alone.
    fn rights(&self, requester: &Requester) -> impl Future<Output = Result<Rights, RequestError>> + Send;

    /// Sets or clears one of the agent's own tokens.
    fn set_agent_token(&self, kind: AgentTokenKind, secret: Option<Secret>) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Answers a query. With `min_index` it waits for news, but no longer than the options and the server's bounds
    /// allow.
    fn read(&self, query: Query, options: ReadOptions) -> impl Future<Output = Result<QueryAnswer, RequestError>> + Send;

    /// Has a command committed and applied. A future that was dropped or failed with [`RequestError::Unknown`] may
    /// still have its effect.
    fn write(
        &self,
        requester: &Requester,
        command: Command,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(Index, Reply), RequestError>> + Send;

    /// Has a session, or a key with a TTL, live anew from now on, without a write to the log.
    fn renew(
        &self,
        requester: &Requester,
        timer: Timer,
        dc: Option<String>,
    ) -> impl Future<Output = Result<RenewalResult, RequestError>> + Send;

    /// The RPC address of the leader, if there is one.
    fn leader(&self, dc: Option<String>) -> impl Future<Output = Result<Option<SocketAddr>, RequestError>> + Send;

    /// Why there is no leader, if it is because too few servers answer.
    fn explain_no_leader(&self) -> impl Future<Output = Option<String>> + Send;

    /// The RPC addresses of the servers in Raft's configuration; none without a leader.
    fn peers(&self, dc: Option<String>) -> impl Future<Output = Result<Vec<SocketAddr>, RequestError>> + Send;

    /// Raft's configuration, from the leader or from any server.
    fn raft_configuration(
        &self,
        requester: &Requester,
        source: AnswerSource,
        dc: Option<String>,
    ) -> impl Future<Output = Result<RaftConfiguration, RequestError>> + Send;

    /// Removes a server from Raft's configuration; [`PeerSelector::not_found`] is the refusal when it is not in there.
    fn remove_peer(
        &self,
        requester: &Requester,
        peer: PeerSelector,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Hands leadership to the server with this id, or to the one that is furthest.
    fn transfer_leader(
        &self,
        requester: &Requester,
        to: Option<String>,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// How autopilot finds the servers.
    fn autopilot_health(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> impl Future<Output = Result<ServersHealth, RequestError>> + Send;

    /// The same in more detail.
    fn autopilot_state(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> impl Future<Output = Result<AutopilotState, RequestError>> + Send;

    /// An archive of everything acknowledged before, or of what a server happens to have.
    fn save_snapshot(
        &self,
        requester: &Requester,
        mode: ReadMode,
        dc: Option<String>,
    ) -> impl Future<Output = Result<SavedSnapshot, RequestError>> + Send;

    /// Puts the state of the archive that `body` brings in the place of the cluster's.
    fn restore_snapshot(
        &self,
        requester: &Requester,
        body: impl Stream<Item = Result<Bytes, String>> + Send,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// The known datacenters, nearest first.
    fn datacenters(&self) -> impl Future<Output = Result<Vec<String>, RequestError>> + Send;

    /// Asks the datacenters on which the prepared query `name` falls back.
    fn fail_over(
        &self,
        name: String,
        execution: Execution,
        options: ReadOptions,
    ) -> impl Future<Output = Result<FailoverResult, RequestError>> + Send;

    /// How far a datacenter has copied the primary's ACLs.
    fn acl_replication(&self, dc: Option<String>) -> impl Future<Output = Result<ReplicationShape, RequestError>> + Send;

    /// The agent's proxies, and those that report to it.
    fn proxies(&self) -> Vec<ProxyStatus>;

    /// Notes the status of a proxy in another process; `false` if there is no room.
    fn report_proxy(&self, status: ProxyStatus) -> bool;

    /// The agent's own datacenter.
    fn datacenter(&self) -> &Datacenter;

    /// The name of the agent's node.
    fn node_name(&self) -> &NodeName;

    /// The agent's registrations as they stand.
    fn local(&self) -> Arc<LocalView> {
        self.watch_local().borrow().clone()
    }

    /// The same, for who wants to wait until a service among them changes; the checks in it may be older.
    fn watch_local(&self) -> watch::Receiver<Arc<LocalView>>;

    /// Changes the agent's registrations. What is to be kept is on disk when this returns, and the catalog was told
    /// once if that could be done. A call that was dropped may still have its effect.
    fn change_local(&self, change: LocalChange) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// Reads the configuration again and goes by it from now on; the error names what is wrong, and everything stays as
    /// it was.
    fn reload(&self) -> impl Future<Output = Result<ChangedKeys, RequestError>> + Send;

    /// The tags that the operator gave to this agent.
    fn member_tags(&self) -> impl Future<Output = MemberTags> + Send;

    /// Changes them and tells the pool; the error names the rule that the edit breaks.
    fn edit_member_tags(&self, edit: TagEdit) -> impl Future<Output = Result<MemberTags, String>> + Send;

    /// Fires an event at every agent of the datacenter.
    fn fire(&self, requester: &Requester, event: UserEvent, dc: Option<String>) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// The events that concerned this agent, now and whenever there is a new one.
    fn events(&self) -> watch::Receiver<Arc<EventRing>>;

    /// Asks every agent of the datacenter, and returns when enough have answered or the patience is over.
    fn ask_everybody(
        &self,
        requester: &Requester,
        ask: QuestionSpec,
        dc: Option<String>,
    ) -> impl Future<Output = Result<GossipAnswers, RequestError>> + Send;

    /// Asks for the gossip keys of all agents, or changes them; one report for each pool.
    fn keyring(&self, requester: &Requester, call: KeyringCall) -> impl Future<Output = Result<Vec<RingReport>, RequestError>> + Send;

    /// Has it noted where a node lies, with the leader's next batch.
    fn locate(&self, requester: &Requester, located: Located, dc: Option<String>) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Where the servers of all datacenters lie in the WAN.
    fn servers_in_wan(&self) -> impl Future<Output = Result<Vec<DatacenterMap>, RequestError>> + Send;

    /// What the agent says of itself.
    fn agent_self(&self) -> impl Future<Output = Result<AgentSelf, RequestError>> + Send;

    /// The members of a gossip pool; `None` if this agent is not in it.
    fn members(&self, pool: PoolKind) -> impl Future<Output = Result<Option<Vec<MemberShape>>, RequestError>> + Send;

    /// Joins the pool that `address` (`host` or `host:port`) is in.
    fn join(&self, address: String, pool: PoolKind) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Leaves gracefully; returns when that is done. The agent ends some time after.
    fn leave(&self) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Declares a failed member to have left.
    fn force_leave(&self, node: String, pool: PoolKind, trace: LeaveTrace) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// The machine this agent runs on.
    fn host(&self) -> impl Future<Output = Result<HostShape, RequestError>> + Send;

    /// The agent's log from now on.
    fn monitor(&self, wants: Monitor) -> Result<LogLines, RequestError>;

    /// The level of the agent's own log.
    fn log_level(&self) -> Level;

    /// Changes it until the next reload or start.
    fn set_log_level(&self, level: Level);

    /// The agent's version.
    fn version(&self) -> Version;

    /// Numbers of everything but the HTTP server.
    fn metrics(&self) -> Vec<Metric>;
}

/// Where an answer about the servers may come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnswerSource {
    /// The leader.
    Leader,
    /// Any server (`stale`).
    Any,
}

/// What stays of a member that was made to leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaveTrace {
    /// It is listed as left until it is reaped.
    Kept,
    /// Nothing (`prune`).
    Pruned,
}
