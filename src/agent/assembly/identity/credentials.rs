//! What an agent keeps in `identity/` of its data directory.

use crate::agent::wire::enrollment::{ClusterSettings, Enrollment, FoundingRecord};
use crate::api::identity::roots_pem;
use crate::config::{AgentTokenKind, Config, DefaultPolicy, IdentityMode};
use crate::model::{GossipKey, PrivateScalar, TrustBundle, codec};
use crate::runtime::{Disk, replace_file};
use crate::state::identity::BuiltInCa;
use crate::tls::LeafCertificate;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

const DIRECTORY: &str = "identity";
/// One file, so that a key and its certificate change together: the encoded credentials, then their CRC-32.
const FILE: &str = "identity/credentials";
/// The file in the data directory with the trusted roots, for HTTPS clients.
pub const CA_FILE: &str = "identity/ca.pem";
/// The file in the first server's data directory with the management token.
pub const MANAGEMENT_TOKEN_FILE: &str = "identity/management-token";
/// An empty file that repeats [`AgentCredentials::is_secure`], so that the loss of one file opens no agent.
const SECURE_MARK: &str = "identity/secure";
const VERSION: u8 = 1;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct AgentCredentials {
    /// The node's key. It is durable before a join token is bound to it.
    pub key: PrivateScalar,
    /// Whether the node belongs to a `secure` cluster.
    pub is_secure: bool,
    pub certificate: Option<LeafCertificate>,
    pub trust: Option<Arc<TrustBundle>>,
    pub settings: Option<ClusterSettings>,
    /// With it, servers renew their own certificates before they have a quorum, however long they were down.
    pub ca_key: Option<PrivateScalar>,
    pub founding: Option<FoundingRecord>,
}

impl AgentCredentials {
    pub fn new(key: PrivateScalar) -> AgentCredentials {
        AgentCredentials {
            key,
            is_secure: false,
            certificate: None,
            trust: None,
            settings: None,
            ca_key: None,
            founding: None,
        }
    }

    pub async fn load<D: Disk>(disk: &D) -> Result<Option<AgentCredentials>, String> {
        let bytes = match disk.read(FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(unusable)?,
        };
        // The previous process may have died between renaming the file and syncing its directory.
        disk.sync_dir(DIRECTORY).await.map_err(unusable)?;
        let content = bytes
            .split_last_chunk()
            .filter(|(content, sum)| crc32fast::hash(content).to_le_bytes() == **sum);
        let damaged = || {
            format!(
                "data_dir: {FILE} is damaged: restore it, or start this node with an empty data directory"
            )
        };
        codec::decode("agent credentials", VERSION, content.ok_or_else(damaged)?.0)
            .map(Some)
            .map_err(unusable)
    }

    pub async fn save<D: Disk>(&self, disk: &D) -> Result<(), String> {
        let mut bytes = codec::encode(VERSION, self);
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        if let Some(roots) = self
            .trust
            .as_deref()
            .map(roots_pem)
            .filter(|roots| disk.read(CA_FILE).ok().as_deref() != Some(roots.as_bytes()))
        {
            write(disk, CA_FILE, roots.as_bytes()).await?;
        }

        // Also for a file that an earlier release wrote. Some file systems have no modes.
        if self.trust.is_some()
            && let Err(error) = disk.make_public(CA_FILE)
        {
            tracing::debug!(%error, "cannot let other users read {CA_FILE}");
        }

        write(disk, FILE, &bytes).await
    }

    pub fn ca(&self, config: &Config) -> Option<BuiltInCa> {
        Some(BuiltInCa {
            datacenter: config.datacenter.clone(),
            trust: self.trust.clone()?,
            key: self.ca_key.clone()?,
        })
    }

    pub fn root_in_use(&self) -> Option<String> {
        self.certificate
            .as_ref()
            .map(|leaf| &leaf.root)
            .or(self.trust.as_ref().map(|trust| &trust.active.id))
            .cloned()
    }

    /// Takes `trust` with the key of its active root, unless a newer bundle is known.
    pub fn follow(&mut self, trust: Arc<TrustBundle>, ca_key: Option<PrivateScalar>) {
        if trust.supersedes(self.trust.as_deref()) || self.trust.as_ref() == Some(&trust) {
            (self.trust, self.ca_key) = (Some(trust), ca_key);
        }
    }

    pub fn accept(&mut self, enrollment: Enrollment) {
        self.follow(enrollment.trust, enrollment.ca_key);
        (self.certificate, self.settings) = (Some(enrollment.certificate), enrollment.settings);
    }

    pub fn configure(&self, config: &mut Config) {
        config.identity.root_in_use = self.root_in_use();
        if let Some(founding) = &self.founding {
            config.acl.initial_management = Some(founding.management_token.clone());
        }
        let (mode, Some(settings)) = (config.identity.mode, &self.settings) else {
            return;
        };
        let kinds = [AgentTokenKind::Agent]
            .into_iter()
            .chain((mode == IdentityMode::Secure).then_some(AgentTokenKind::Dns));
        for (kind, token) in kinds.filter_map(|kind| Some((kind, settings.agent_token.clone()?))) {
            config.acl.tokens.entry(kind).or_insert(token);
        }
        if mode == IdentityMode::AutoConfig {
            settings.configure(config);
        }
    }
}

impl ClusterSettings {
    pub(super) fn keys(&self) -> Vec<GossipKey> {
        self.gossip_keys
            .iter()
            .filter_map(|text| GossipKey::parse(text.reveal()).ok())
            .collect()
    }

    /// Local settings win, except that none makes the agent more open than its servers.
    fn configure(&self, config: &mut Config) {
        config.tls.verify_server_hostname |= self.verify_server_hostname;
        config.federation.primary = config
            .federation
            .primary
            .take()
            .or(self.primary_datacenter.clone());
        if config.encryption.key.is_none() {
            (
                config.encryption.verify_incoming,
                config.encryption.verify_outgoing,
            ) = self.verifies_gossip;
        }
        // A client agent that has left remembers no members.
        if config.retry_join.is_empty() || !config.server {
            let others: Vec<String> = self
                .join
                .iter()
                .map(ToString::to_string)
                .filter(|one| !config.retry_join.contains(one))
                .collect();
            config.retry_join.extend(others);
        }
        if let Some((default_policy, down_policy, token_ttl)) = self.acl {
            if !std::mem::replace(&mut config.acl.enabled, true) {
                (config.acl.down_policy, config.acl.token_ttl) = (down_policy, token_ttl);
            }
            if default_policy == DefaultPolicy::Deny {
                config.acl.default_policy = default_policy;
            }
        }
    }
}

pub(super) fn is_marked_secure<D: Disk>(disk: &D) -> Result<bool, String> {
    let names = disk
        .list(DIRECTORY)
        .map_err(|error| format!("data_dir: cannot list {DIRECTORY}: {error}"))?;

    Ok(names
        .iter()
        .any(|name| format!("{DIRECTORY}/{name}") == SECURE_MARK))
}

pub(super) async fn mark_secure<D: Disk>(disk: &D) -> Result<(), String> {
    if is_marked_secure(disk)? {
        return Ok(());
    }
    write(disk, SECURE_MARK, &[]).await
}

/// Replaces a file of this directory durably. Only the agent's user can read it.
pub(super) async fn write<D: Disk>(disk: &D, name: &str, bytes: &[u8]) -> Result<(), String> {
    let written = async {
        disk.create_dir(DIRECTORY)?;
        disk.sync_dir("").await?;
        replace_file(disk, name, bytes).await
    };
    written
        .await
        .map_err(|error| format!("data_dir: cannot write {name}: {error}"))
}

fn unusable(error: impl std::fmt::Display) -> String {
    format!("data_dir: cannot read {FILE}: {error}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_value_that_is_written_reads_back() {
        crate::model::codec::samples::every_value_comes_back::<super::AgentCredentials>(
            "agent credentials",
        );
    }
}
