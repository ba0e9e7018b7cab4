//! Starts and reconfigures the ACL tasks.

use crate::handle::Agent;
use muster_agent::support::directory::SECURE_TAG;
use muster_config::{AclSettings, AclSwitch, Config, IdentityMode};
use muster_gossip::Tags;
use muster_join::acl_mode::{ACL_MODE_TAG, ACL_POLICY_TAG, AclAnnouncement};
use muster_runtime::Runtime;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Adds to a server's tags what other agents need to know of its ACLs, as far as it fits.
pub(super) fn with_acl_tags(
    mut tags: Tags,
    config: &Config,
    announcement: AclAnnouncement,
) -> Tags {
    if !config.server {
        return tags;
    }

    let denies = config.acl.mode().is_strict(AclSwitch::Deny);
    let is_secure = config.identity.mode == IdentityMode::Secure;
    let added = [
        (ACL_MODE_TAG, announcement.tag()),
        (ACL_POLICY_TAG, denies.then(|| "deny".to_owned())),
        (SECURE_TAG, is_secure.then(|| "1".to_owned())),
    ];

    for (key, value) in added {
        let mut pairs = tags.as_map().clone();
        pairs.extend(value.map(|value| (key.to_owned(), value)));
        tags = Tags::parse(pairs).unwrap_or(tags);
    }
    tags
}

impl<R: Runtime> Agent<R> {
    /// Starts the ACL tasks the first time that ACLs are enabled.
    pub(crate) fn start_access_control(&self) {
        let access = self.router().access();
        if access.settings().enabled && !access.has_tasks.swap(true, Ordering::Relaxed) {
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
