//! What an agent keeps in `identity/` of its data directory.

use crate::wire::enrollment::{ClusterSettings, Enrollment, FoundingRecord};
use muster_api::identity::roots_pem;
use muster_config::{AclSettings, AgentTokenKind, Config, DefaultPolicy, IdentityMode};
use muster_model::BuiltInCa;
use muster_model::{GossipKey, PrivateScalar, Secret, TrustBundle, codec, sha256};
use muster_runtime::{Disk, replace_file};
use muster_tls::LeafCertificate;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

const DIRECTORY: &str = "identity";
/// One file, so that a key and its certificate change together.
const FILE: &str = "identity/credentials";
/// A `secure` node proves who it is by its key alone, so no peer could replace that file.
const COPY: &str = "identity/credentials.copy";
/// The file in the data directory with the trusted roots, for HTTPS clients.
pub const CA_FILE: &str = "identity/ca.pem";
/// The file in the first server's data directory with the management token.
pub const MANAGEMENT_TOKEN_FILE: &str = "identity/management-token";
/// The commands that start the other agents, which the first server writes for its operator.
pub const JOIN_COMMANDS_FILE: &str = "identity/join-commands";
/// An empty file that repeats `AgentCredentials::is_secure`, so that removing `identity/` opens no agent.
pub const SECURE_MARK: &str = "secure";
const BESIDE_CONSUL_MARK: &str = "identity/beside-consul";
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

    /// Reads the credentials, and repairs what is missing or damaged of their files.
    pub async fn load<D: Disk>(disk: &D) -> Result<Option<AgentCredentials>, String> {
        let original = read_checked::<AgentCredentials, D>(disk, FILE);
        let copy = read_checked::<AgentCredentials, D>(disk, COPY)
            .ok()
            .flatten();

        let is_intact = matches!(original, Ok(Some(_)));
        let credentials = match (original, copy.clone()) {
            (Ok(Some(original)), _) => original,
            (_, Some(copy)) => {
                tracing::warn!("{FILE} is missing or damaged: restoring it from {COPY}");
                copy
            }
            (Ok(None), None) => return Ok(None),
            (Err(why), None) => return Err(why),
        };

        // The previous process may have died between renaming a file and syncing its directory.
        disk.sync_dir(DIRECTORY)
            .await
            .map_err(|error| unusable(FILE, error))?;

        let lacks_copy = credentials.is_secure && copy.as_ref() != Some(&credentials);
        if (!is_intact || lacks_copy || credentials.outdated_roots(disk).is_some())
            && let Err(why) = credentials.save(disk).await
        {
            tracing::warn!(why, "cannot repair the agent's credentials");
        }
        Ok(Some(credentials))
    }

    pub async fn save<D: Disk>(&self, disk: &D) -> Result<(), String> {
        if let Some(roots) = self.outdated_roots(disk) {
            write(disk, CA_FILE, roots.as_bytes()).await?;
        }

        // Also for a file that an earlier release wrote. Some file systems have no modes.
        if self.trust.is_some()
            && let Err(error) = disk.make_public(CA_FILE)
        {
            tracing::debug!(%error, "cannot let other users read {CA_FILE}");
        }

        // The copy first, so that it is never the older one.
        if self.is_secure {
            write_checked(disk, COPY, self).await?;
        }
        write_checked(disk, FILE, self).await
    }

    /// What the file with the roots must hold, unless it does.
    fn outdated_roots<D: Disk>(&self, disk: &D) -> Option<String> {
        let roots = roots_pem(self.trust.as_deref()?);
        let is_current = disk.read(CA_FILE).is_ok_and(|it| it == roots.as_bytes());
        (!is_current).then_some(roots)
    }

    pub fn agent_token(&self) -> Option<&Secret> {
        self.settings.as_ref()?.agent_token.as_ref()
    }

    /// Whether the root with this hash is the active one or a previous one.
    pub fn knows_root(&self, pin: &[u8; 32]) -> bool {
        let mut roots = self.trust.iter().flat_map(|trust| trust.roots());
        roots.any(|root| sha256(&root.certificate) == *pin)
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

    /// Takes the result of a renewal.
    pub fn accept(&mut self, enrollment: Enrollment) {
        let mut settings = enrollment.settings;
        if let (Some(new), Some(old)) = (&mut settings, &self.settings)
            && new.join.is_empty()
        {
            new.join.clone_from(&old.join);
            new.gossip_keys.clone_from(&old.gossip_keys);
        }

        self.follow(enrollment.trust, enrollment.ca_key);
        self.certificate = Some(enrollment.certificate);
        self.settings = settings;
    }

    /// The credentials of a new enrollment, which owe nothing to earlier ones.
    pub fn enrolled(
        key: PrivateScalar,
        mode: IdentityMode,
        enrollment: Enrollment,
    ) -> AgentCredentials {
        AgentCredentials {
            key,
            is_secure: mode == IdentityMode::Secure,
            certificate: Some(enrollment.certificate),
            trust: Some(enrollment.trust),
            settings: enrollment.settings,
            ca_key: enrollment.ca_key,
            founding: enrollment.founding,
        }
    }

    /// Adds to `config` what the servers have sent, in place of what an earlier call has added.
    pub fn configure(&self, config: &mut Config) {
        let local = config
            .identity
            .local_acl
            .get_or_insert_with(|| Box::new(config.acl.clone()));
        config.acl = AclSettings::clone(local);
        config.identity.root_in_use = self.root_in_use();

        if let Some(founding) = &self.founding {
            config.acl.initial_management = Some(founding.management_token.clone());
        }
        let Some(settings) = &self.settings else {
            return;
        };

        let mode = config.identity.mode;
        if let Some(token) = &settings.agent_token {
            let tokens = &mut config.acl.tokens;
            tokens
                .entry(AgentTokenKind::Agent)
                .or_insert_with(|| token.clone());
            if mode == IdentityMode::Secure {
                tokens
                    .entry(AgentTokenKind::Dns)
                    .or_insert_with(|| token.clone());
            }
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

fn has_file<D: Disk>(disk: &D, name: &str) -> Result<bool, String> {
    match disk.read(name) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(unusable(name, error)),
    }
}

pub(super) fn is_marked_secure<D: Disk>(disk: &D) -> Result<bool, String> {
    has_file(disk, SECURE_MARK)
}

/// Whether the agent has had a certificate. In a directory of release 0.3.0, only this outlasts the credentials.
pub(super) fn has_roots<D: Disk>(disk: &D) -> Result<bool, String> {
    has_file(disk, CA_FILE)
}

pub(super) async fn mark_secure<D: Disk>(disk: &D) -> Result<(), String> {
    if is_marked_secure(disk)? {
        return Ok(());
    }
    write(disk, SECURE_MARK, &[]).await
}

/// Whether this agent has enrolled in the directory of a Consul agent.
pub(super) fn is_beside_consul<D: Disk>(disk: &D) -> Result<bool, String> {
    has_file(disk, BESIDE_CONSUL_MARK)
}

pub(super) async fn mark_beside_consul<D: Disk>(disk: &D) -> Result<(), String> {
    write(disk, BESIDE_CONSUL_MARK, &[]).await
}

/// Reads what [`write_checked`] wrote. `None` if the file is missing.
pub(super) fn read_checked<T: DeserializeOwned, D: Disk>(
    disk: &D,
    name: &str,
) -> Result<Option<T>, String> {
    let bytes = match disk.read(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| unusable(name, error))?,
    };

    let parts = bytes.split_last_chunk();
    let Some((content, _)) =
        parts.filter(|(content, sum)| crc32fast::hash(content).to_le_bytes() == **sum)
    else {
        return Err(format!(
            "data_dir: {name} is damaged: restore it, or remove it and start this node with a new -join-token"
        ));
    };

    let value = codec::decode("agent credentials", VERSION, content);
    value.map(Some).map_err(|error| unusable(name, error))
}

/// Writes the encoded `value`, then its CRC-32.
pub(super) async fn write_checked<D: Disk>(
    disk: &D,
    name: &str,
    value: &impl Serialize,
) -> Result<(), String> {
    let mut bytes = codec::encode(VERSION, value);
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    write(disk, name, &bytes).await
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

fn unusable(name: &str, error: impl std::fmt::Display) -> String {
    format!("data_dir: cannot read {name}: {error}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<super::AgentCredentials>(
            "agent credentials",
        );
    }
}
