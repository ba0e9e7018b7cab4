//! What the built-in CA needs of a running agent.

use super::AgentIdentity;
use crate::cluster::bootstrap::Bootstrap;
use crate::cluster::requests::Router;
use crate::gossip::GossipPool;
use crate::node::local::LocalAgent;
use crate::node::subscriptions::Subscriptions;
use crate::support::lifecycle::Lifecycle;
use futures_util::future::BoxFuture;
use muster_config::Config;
use muster_model::NodeId;
use muster_runtime::Runtime;
use muster_tls::AgentTls;
use std::net::SocketAddr;

/// Keeps a running agent's credentials current, and on a server issues those of others.
///
/// It borrows its handles, so that the way back to the agent is no reference cycle.
pub struct IdentityKeeper<'a, R: Runtime> {
    /// `None` unless the agent gets or issues certificates. A server can create the CA all the same.
    pub identity: Option<&'a AgentIdentity<R>>,
    /// This agent's configuration.
    pub config: &'a Config,
    /// This agent's node ID.
    pub node_id: NodeId,
    /// Runs the command lines of auto-join.
    pub shell: &'a str,
    /// Tells when the agent is stopping.
    pub lifecycle: &'a Lifecycle,
    /// The TLS settings, which get each new certificate and root.
    pub tls: &'a AgentTls,
    /// The gossip pool of this datacenter.
    pub lan: &'a GossipPool<R>,
    /// The WAN pool, if this agent is in one.
    pub wan: Option<&'a GossipPool<R>>,
    /// This agent's request path.
    pub router: &'a Router<R>,
    /// This agent's part in the cluster's bootstrap.
    pub bootstrap: &'a Bootstrap<R>,
    /// The subscriptions that this agent holds or serves.
    pub subscriptions: &'a Subscriptions<R>,
    /// This agent's own node and its registrations.
    pub local: &'a LocalAgent<R>,
    /// What only the whole agent knows or can do.
    pub backend: &'a dyn IdentityBackend<R>,
}

/// What only the whole agent knows or can do: membership, reloads and shutdown.
pub trait IdentityBackend<R: Runtime>: Sync {
    /// Whether this is a server that a Raft log binds to its cluster.
    fn holds_log(&self) -> BoxFuture<'_, bool>;

    /// Whether gossip shows a server that may hold a Raft log.
    fn knows_server_with_log(&self) -> bool;

    /// The gossip addresses of the cluster's servers, as last seen.
    fn remembered_servers(&self) -> Vec<SocketAddr>;

    /// Joins `hosts` as an operator would, and returns how many it has reached.
    fn join_lan<'a>(&'a self, hosts: &'a [String]) -> BoxFuture<'a, Result<usize, String>>;

    /// Tells the leader of a CA rotation which root this agent uses.
    fn announce_root(&self) -> BoxFuture<'_, ()>;

    /// Applies the ACL settings in the current credentials.
    fn reconfigure_acl<'a>(&'a self, identity: &'a AgentIdentity<R>) -> BoxFuture<'a, ()>;

    /// Shuts the agent down after a graceful leave.
    fn leave_and_stop(&self) -> BoxFuture<'_, ()>;

    /// Shuts the agent down without a leave.
    fn stop(&self) -> BoxFuture<'_, ()>;
}
