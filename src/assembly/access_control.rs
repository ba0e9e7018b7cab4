//! Starts and reconfigures the ACL tasks.

use crate::handle::Agent;
use muster_agent::support::directory::{ACL_POLICY_TAG, SECURE_TAG};
use muster_config::{AclSettings, Config, DefaultPolicy, IdentityMode};
use muster_gossip::Tags;
use muster_runtime::Runtime;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Adds to a server's tags what client agents need to know of its ACLs, if that fits.
pub(super) fn with_acl_tags(tags: Tags, config: &Config) -> Tags {
    let denies = config.acl.enabled && config.acl.default_policy == DefaultPolicy::Deny;
    if !config.server || !denies {
        return tags;
    }

    let mut pairs = tags.as_map().clone();
    pairs.insert(ACL_POLICY_TAG.to_owned(), "deny".to_owned());
    if config.identity.mode == IdentityMode::Secure {
        pairs.insert(SECURE_TAG.to_owned(), "1".to_owned());
    }
    Tags::parse(pairs).unwrap_or(tags)
}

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
