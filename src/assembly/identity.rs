//! Connects [`IdentityKeeper`] to the other parts, and starts its tasks.

use super::handle::{Agent, ShutdownMode};
use futures_util::future::BoxFuture;
use muster_agent::identity::{AgentIdentity, IdentityBackend, IdentityKeeper};
use muster_api::identity::NewJoinToken;
use muster_config::{Config, IdentityMode};
use muster_runtime::Runtime;
use std::net::SocketAddr;
use std::sync::Arc;

impl<R: Runtime> Agent<R> {
    /// The join tokens for the operator, on the first server of a `secure` cluster that has not formed yet.
    pub fn invitations(&self) -> &[NewJoinToken] {
        self.0
            .identity
            .as_ref()
            .map_or(&[], |identity| &identity.invitations)
    }

    /// Starts the tasks that this agent's settings need.
    pub(super) fn start_identity(&self) {
        if let Some(raft) = self.raft().filter(|_| self.config().identity.creates_ca) {
            let (agent, raft) = (self.clone(), raft.clone());
            self.keep(async move {
                agent.identity_keeper().establish_ca(&raft).await;
                agent.router().ca_admin().lead_identities(&raft).await;
            });
        }
        let Some(identity) = self.0.identity.clone() else {
            return;
        };
        if self.config().identity.mode != IdentityMode::Files {
            let (agent, identity) = (self.clone(), identity.clone());
            self.keep(async move { agent.identity_keeper().keep_certificate(&identity).await });
        }
        let agent = self.clone();
        self.keep(async move { agent.identity_keeper().follow_trust(&identity).await });
    }

    pub(super) fn identity_keeper(&self) -> IdentityKeeper<'_, R> {
        IdentityKeeper {
            identity: self.0.identity.as_deref(),
            config: self.config(),
            node_id: self.node_id(),
            shell: &self.0.hooks.shell,
            lifecycle: &self.0.lifecycle,
            tls: &self.0.tls,
            lan: self.lan(),
            wan: self.wan(),
            router: self.router(),
            bootstrap: &self.0.bootstrap,
            subscriptions: self.subscriptions(),
            local: self.local(),
            backend: self,
        }
    }
}

impl<R: Runtime> IdentityBackend<R> for Agent<R> {
    fn holds_log(&self) -> BoxFuture<'_, bool> {
        Box::pin(Agent::holds_log(self))
    }

    fn knows_server_with_log(&self) -> bool {
        Agent::knows_server_with_log(self)
    }

    fn remembered_servers(&self) -> Vec<SocketAddr> {
        self.0.cluster_choice.servers()
    }

    fn join_lan<'a>(&'a self, hosts: &'a [String]) -> BoxFuture<'a, Result<usize, String>> {
        Box::pin(async move { Agent::join_lan(self, hosts).await.map_err(|error| error.0) })
    }

    fn announce_root(&self) -> BoxFuture<'_, ()> {
        Box::pin(Agent::announce_root(self))
    }

    fn reconfigure_acl<'a>(&'a self, identity: &'a AgentIdentity<R>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let _no_reload = self.0.reloads.lock().await;
            let before = self.0.reloaded.load_full();

            let mut config = Config::clone(&before);
            identity.configure(&mut config);
            if config.acl == before.acl {
                return;
            }

            let is_switched = config.acl.enabled != before.acl.enabled;
            self.reload_access_control(&config.acl).await;
            self.0.reloaded.store(Arc::new(config));
            if is_switched {
                self.announce_cluster().await;
            }
        })
    }

    fn leave_and_stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shutdown(ShutdownMode::Leave))
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shutdown(ShutdownMode::Vanish))
    }
}
