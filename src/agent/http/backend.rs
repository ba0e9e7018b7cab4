//! The interface between the HTTP server and the agent.

use crate::cluster::archives::SavedSnapshot;
use crate::node::local::NotStored;
use crate::support::log_stream::LogLines;
use crate::support::request_clock::RequestClock;
use crate::wire::{FailoverResult, PoolKind, QueryAnswer, RequestError};
use bytes::Bytes;
use futures_util::Stream;
use muster_acl::Rights;
use muster_api::acl::ReplicationShape;
use muster_api::agent::{AgentSelf, HostShape, MemberShape, Version};
use muster_api::coordinate::DatacenterMap;
use muster_api::event::GossipAnswers;
use muster_api::explain::{Diagnosis, ExplainRequest};
use muster_api::identity::{IdentityOperation, IdentityOutcome, NodeRevocation};
use muster_api::keyring::{KeyringCall, RingReport};
use muster_api::metrics::Metric;
use muster_api::migration::{MigrationOperation, MigrationStatus};
use muster_api::monitor::{Level, Monitor};
use muster_api::operator::{AutopilotState, PeerSelector, RaftConfiguration, ServersHealth};
use muster_api::proxy::ProxyStatus;
use muster_api::upgrade::{UpgradeOperation, UpgradeStatus};
use muster_api::verification::VerificationReport;
use muster_config::{AclSettings, AgentTokenKind, ChangedKeys};
use muster_gossip::{QuestionSpec, UserEvent};
use muster_leader::expiry::RenewalResult;
use muster_model::{Datacenter, Index, MemberTags, NodeName, Requester, Secret, TagEdit};
use muster_node::events::EventRing;
use muster_node::local::{LocalChange, LocalError, LocalView};
use muster_query::{Execution, ListCursor, Query, ReadMode, ReadOptions, Rows};
use muster_route::budget::StateUsage;
use muster_runtime::watch;
use muster_state::acl::AclRestoreReport;
use muster_state::coordinates::Located;
use muster_state::timers::Timer;
use muster_state::{Command, Reply};
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The running agent, as the HTTP server sees it. `dc` is the request's datacenter; `None` is the agent's own.
///
/// A method's future is dropped when the connection is lost, or at the request's deadline. That deadline spares reads,
/// writes, renewals, changes of registrations, saves, gossip queries, verifications and the steps of a migration. Only
/// the backend sees their progress, so it must end them when they stall.
pub trait Backend: Clone + Send + Sync + 'static {
    /// The current ACL settings.
    fn acl(&self) -> Arc<AclSettings>;

    /// The permissions of `requester`, for requests that this agent serves locally.
    fn rights(
        &self,
        requester: &Requester,
    ) -> impl Future<Output = Result<Rights, RequestError>> + Send;

    /// Sets or clears one of the agent's own tokens.
    fn set_agent_token(
        &self,
        kind: AgentTokenKind,
        secret: Option<Secret>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Answers a query. With `min_index` it blocks until the result changes or the wait expires.
    fn read(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> impl Future<Output = Result<QueryAnswer, RequestError>> + Send;

    /// The next page of a list that `read` has returned in part.
    fn read_page(
        &self,
        cursor: ListCursor,
    ) -> impl Future<Output = Result<Rows, RequestError>> + Send;

    /// Where the state's budget comes from, if the leader says.
    fn budget_source(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> impl Future<Output = Option<String>> + Send;

    /// Commits and applies a command. It may still take effect if the future is dropped or fails with
    /// [`RequestError::Unknown`].
    fn write(
        &self,
        requester: &Requester,
        command: Command,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(Index, Reply), RequestError>> + Send;

    /// The same for the HTTP client at `client`, which shares the agent's capacity with others.
    fn write_for(
        &self,
        client: IpAddr,
        requester: &Requester,
        command: Command,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(Index, Reply), RequestError>> + Send;

    /// Restarts the TTL of a session or key, without a log entry.
    fn renew(
        &self,
        requester: &Requester,
        timer: Timer,
        dc: Option<String>,
    ) -> impl Future<Output = Result<RenewalResult, RequestError>> + Send;

    /// The RPC address of the leader, if there is one.
    fn leader(
        &self,
        dc: Option<String>,
    ) -> impl Future<Output = Result<Option<SocketAddr>, RequestError>> + Send;

    /// Whether this server has caught up and votes, or why not. `None` on a client agent.
    fn server_readiness(&self) -> Option<Result<(), String>>;

    /// The cause of a missing leader, if too few servers respond.
    fn explain_no_leader(&self) -> impl Future<Output = Option<String>> + Send;

    /// The RPC addresses of the servers in Raft's configuration; none without a leader.
    fn peers(
        &self,
        dc: Option<String>,
    ) -> impl Future<Output = Result<Vec<SocketAddr>, RequestError>> + Send;

    /// Raft's configuration, from the leader or from any server.
    fn raft_configuration(
        &self,
        requester: &Requester,
        source: AnswerSource,
        dc: Option<String>,
    ) -> impl Future<Output = Result<RaftConfiguration, RequestError>> + Send;

    /// Removes a server from the Raft configuration. Fails with [`PeerSelector::not_found`] if it is not a member.
    fn remove_peer(
        &self,
        requester: &Requester,
        peer: PeerSelector,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Transfers leadership to the server with this ID, or to the most up-to-date one.
    fn transfer_leader(
        &self,
        requester: &Requester,
        to: Option<String>,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Executes an operation on the built-in CA.
    fn manage_identity(
        &self,
        requester: &Requester,
        operation: IdentityOperation,
        dc: Option<String>,
    ) -> impl Future<Output = Result<IdentityOutcome, RequestError>> + Send;

    /// Executes an operation of a live migration.
    fn manage_migration(
        &self,
        requester: &Requester,
        operation: MigrationOperation,
        dc: Option<String>,
    ) -> impl Future<Output = Result<MigrationStatus, RequestError>> + Send;

    /// Has every server check its files, and compares their states.
    fn verify_servers(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> impl Future<Output = Result<VerificationReport, RequestError>> + Send;

    /// The state's size and budget, and its largest tables and prefixes.
    fn state_usage(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> impl Future<Output = Result<StateUsage, RequestError>> + Send;

    /// Shows or finalizes an upgrade.
    fn manage_upgrade(
        &self,
        requester: &Requester,
        operation: UpgradeOperation,
        dc: Option<String>,
    ) -> impl Future<Output = Result<UpgradeStatus, RequestError>> + Send;

    /// Explains the state of a subject, from what `requester` may read.
    fn explain(
        &self,
        requester: &Requester,
        request: ExplainRequest,
    ) -> impl Future<Output = Result<Diagnosis, RequestError>> + Send;

    /// Autopilot's health report.
    fn autopilot_health(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> impl Future<Output = Result<ServersHealth, RequestError>> + Send;

    /// Autopilot's detailed state.
    fn autopilot_state(
        &self,
        requester: &Requester,
        dc: Option<String>,
    ) -> impl Future<Output = Result<AutopilotState, RequestError>> + Send;

    /// An archive with every write acknowledged so far, or in stale mode of any server's state.
    fn save_snapshot(
        &self,
        requester: &Requester,
        mode: ReadMode,
        dc: Option<String>,
    ) -> impl Future<Output = Result<SavedSnapshot, RequestError>> + Send;

    /// Replaces the cluster's state with the archive in `body`. It reports its progress to `clock`.
    fn restore_snapshot(
        &self,
        requester: &Requester,
        body: impl Stream<Item = Result<Bytes, String>> + Send,
        dc: Option<String>,
        revives_tokens: bool,
        clock: &RequestClock,
    ) -> impl Future<Output = Result<Option<AclRestoreReport>, RequestError>> + Send;

    /// The known datacenters, nearest first.
    fn datacenters(&self) -> impl Future<Output = Result<Vec<String>, RequestError>> + Send;

    /// Runs the failover of the prepared query `name`.
    fn fail_over(
        &self,
        name: String,
        execution: Execution,
        options: ReadOptions,
    ) -> impl Future<Output = Result<FailoverResult, RequestError>> + Send;

    /// The status of a datacenter's ACL replication.
    fn acl_replication(
        &self,
        dc: Option<String>,
    ) -> impl Future<Output = Result<ReplicationShape, RequestError>> + Send;

    /// The agent's own proxies, and the external ones that report to it.
    fn proxies(&self) -> Vec<ProxyStatus>;

    /// Records the status of a proxy in another process. Returns `false` at the limit.
    fn report_proxy(&self, status: ProxyStatus) -> bool;

    /// The agent's own datacenter.
    fn datacenter(&self) -> &Datacenter;

    /// The name of the agent's node.
    fn node_name(&self) -> &NodeName;

    /// The agent's current registrations.
    fn local(&self) -> Arc<LocalView>;

    /// Watches the registrations for changes of services. The check results in it may be stale.
    fn watch_local(&self) -> watch::Receiver<Arc<LocalView>>;

    /// Changes the agent's registrations. When this returns, the change is durable and one sync to the catalog was
    /// attempted. It may still take effect if the future is dropped.
    fn change_local(
        &self,
        change: LocalChange,
    ) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// The same, but a change in the safe direction may succeed without being durable. The result then says so.
    fn change_local_or_warn(
        &self,
        change: LocalChange,
    ) -> impl Future<Output = Result<Option<NotStored>, LocalError>> + Send;

    /// If `change` is a removal, applies it to the registrations that wait for the disk and that `rights` allow.
    fn withdraw_pending(&self, change: &LocalChange, rights: &Rights);

    /// Reloads the configuration. After an error, which names the problem, nothing has changed.
    fn reload(&self) -> impl Future<Output = Result<ChangedKeys, RequestError>> + Send;

    /// The member tags set by the operator.
    fn member_tags(&self) -> impl Future<Output = MemberTags> + Send;

    /// Edits the member tags and gossips them. The error names the rule that the edit breaks.
    fn edit_member_tags(
        &self,
        edit: TagEdit,
    ) -> impl Future<Output = Result<MemberTags, String>> + Send;

    /// Fires a user event in the datacenter.
    fn fire(
        &self,
        requester: &Requester,
        event: UserEvent,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Watches the recent user events that matched this agent.
    fn events(&self) -> watch::Receiver<Arc<EventRing>>;

    /// Sends a gossip query to every agent of the datacenter. Returns when enough have responded, or at its timeout.
    fn ask_everybody(
        &self,
        requester: &Requester,
        ask: QuestionSpec,
        dc: Option<String>,
    ) -> impl Future<Output = Result<GossipAnswers, RequestError>> + Send;

    /// Lists or changes the gossip keys of all agents. Returns one report per pool.
    fn keyring(
        &self,
        requester: &Requester,
        call: KeyringCall,
    ) -> impl Future<Output = Result<Vec<RingReport>, RequestError>> + Send;

    /// Sends a node's coordinate to the leader, which commits it with its next batch.
    fn locate(
        &self,
        requester: &Requester,
        located: Located,
        dc: Option<String>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// The WAN coordinates of the servers of all datacenters.
    fn servers_in_wan(
        &self,
    ) -> impl Future<Output = Result<Vec<DatacenterMap>, RequestError>> + Send;

    /// The body of `/v1/agent/self`.
    fn agent_self(&self) -> impl Future<Output = Result<AgentSelf, RequestError>> + Send;

    /// The members of a gossip pool; `None` if this agent is not in it.
    fn members(
        &self,
        pool: PoolKind,
    ) -> impl Future<Output = Result<Option<Vec<MemberShape>>, RequestError>> + Send;

    /// Joins the pool through `address` (`host` or `host:port`).
    fn join(
        &self,
        address: String,
        pool: PoolKind,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Leaves gracefully. The agent stops shortly after this returns.
    fn leave(&self) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Marks a failed member as left.
    fn force_leave(
        &self,
        node: String,
        pool: PoolKind,
        trace: LeaveTrace,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Revokes a node that is being pruned, if it is a server of a `secure` cluster.
    fn revoke_pruned(
        &self,
        requester: &Requester,
        node: &str,
    ) -> impl Future<Output = Result<Option<NodeRevocation>, RequestError>> + Send;

    /// The body of `/v1/agent/host`.
    fn host(&self) -> impl Future<Output = Result<HostShape, RequestError>> + Send;

    /// Subscribes to the agent's log.
    fn monitor(&self, wants: Monitor) -> Result<LogLines, RequestError>;

    /// The current level of the agent's own log.
    fn log_level(&self) -> Level;

    /// Sets the log level until the next reload or restart.
    fn set_log_level(&self, level: Level);

    /// The body of `/v1/agent/version`.
    fn version(&self) -> Version;

    /// All metrics except the HTTP server's own.
    fn metrics(&self) -> Vec<Metric>;
}

/// Which server may report the Raft configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnswerSource {
    /// Only the leader.
    Leader,
    /// Any server (`stale`).
    Any,
}

/// What remains of a member after `force-leave`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaveTrace {
    /// It is listed as left until it is reaped.
    Kept,
    /// Nothing (`prune`).
    Pruned,
}
