//! Starts and reconfigures the ACL tasks.

use crate::agent::assembly::handle::Agent;
use crate::config::AclSettings;
use crate::runtime::Runtime;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl<R: Runtime> Agent<R> {
    /// Starts the ACL tasks the first time that ACLs are enabled.
    pub(crate) fn start_access_control(&self) {
        let access = self.router().access();
        if !access.is_enabled() {
            if self
                .raft()
                .is_some_and(|raft| raft.view().state.acl().is_bootstrapped())
            {
                tracing::warn!(
                    "this cluster has ACL tokens, but acl.enabled is not set here: this server allows everything"
                );
            }
        } else if !access.has_tasks.swap(true, Ordering::Relaxed) {
            let (confirming, leading) = (self.0.router.clone(), self.0.router.clone());
            self.keep(async move { confirming.cluster_acl().keep_confirmed().await });
            self.keep(async move {
                let (cluster_acl, federation) = (leading.cluster_acl(), leading.federation());
                tokio::join!(cluster_acl.manage_tokens(), federation.replicate_acls());
            });
        }
    }

    /// Applies the ACL settings of a reloaded configuration.
    pub(crate) async fn reload_access_control(&self, new: &AclSettings) {
        let access = self.router().access();
        let old = Arc::clone(&access.settings());
        access.configure(new).await;
        self.start_access_control();
        if **access.settings() != *old {
            tracing::info!(
                enabled = new.enabled,
                default_policy = new.default_policy.as_str(),
                "the ACL settings changed"
            );
            self.local().sync_soon();
        }
    }
}
