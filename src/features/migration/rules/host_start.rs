//! Decides whether a host's new agent would join Muster's cluster. It is asked while Consul's agent still runs.

use muster_api::migration::ClusterRequirements;
use muster_config::{Config, IdentityMode};
use muster_model::{GossipKey, quote, sha256};
use muster_state::identity::matches_pattern;
use serde_json::Value;

const NEW_ROOT: &str = "The new agent's HTTPS certificate will come from Muster's built-in CA. Programs that verify it must trust \
    that root too before the host moves: see docs/operate/migrate.md#a-new-root-certificate.";
const NEEDS_JOIN_TOKEN: &str = "Muster's cluster is secure. The new agent needs secure = true, and a join_token from \
    'muster join-token create'.";

/// Identifies a gossip key or a root certificate, and reveals neither.
pub fn fingerprint(digest: &[u8; 32]) -> String {
    digest[..8]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Identifies a gossip key without revealing it.
pub fn key_fingerprint(key: &GossipKey) -> String {
    fingerprint(&sha256(key.reveal().as_bytes()))
}

/// What is known about a host.
#[derive(Debug, Clone, Copy)]
pub struct MovingHost<'a> {
    /// Its node name.
    pub node: &'a str,
    /// The new agent's, if the operator has named it.
    pub config: Option<&'a Config>,
    /// The keys in its data directory, primary first.
    pub keyring: &'a [GossipKey],
    /// Whether it has enrolled during an earlier move.
    pub is_enrolled: bool,
    /// Its join token, as `/v1/operator/join-tokens` lists it.
    pub join_token: Option<&'a Value>,
}

/// Why a host's new agent would not join Muster's cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostObstacle {
    /// A setting of the new agent does not fit the cluster.
    #[error("{key} is {}, and must be {}", quote(.found), quote(.wanted))]
    Setting {
        /// The configuration key.
        key: &'static str,
        /// The new agent's value.
        found: String,
        /// The value that the cluster needs.
        wanted: String,
    },
    /// `retry_join` is empty.
    #[error("retry_join is empty: give it Muster's servers")]
    NoJoinAddress,
    /// The new agent needs a join token, and has none.
    #[error("the new agent has no join_token: get one from 'muster join-token create'")]
    NoJoinToken,
    /// The join token can no longer be used. With its status, such as `expired`.
    #[error("join_token is {0}: get a new one from 'muster join-token create'")]
    SpentJoinToken(String),
    /// The join token does not admit a client agent of this name.
    #[error(
        "join_token does not admit a client agent of this name: get one from 'muster join-token create'"
    )]
    UnfitJoinToken,
    /// The join token is unknown, or of another cluster's CA.
    #[error(
        "join_token is unknown, or of another cluster's CA: get one from 'muster join-token create'"
    )]
    ForeignJoinToken,
    /// The new agent needs a certificate, and the servers issue none.
    #[error(
        "Muster's servers issue no certificates: give them Consul's auto_encrypt or auto_config block"
    )]
    NoIssuer,
    /// The host's keyring file overrides `encrypt`, and the cluster uses another key.
    #[error(
        "the gossip keys in serf/local.keyring override encrypt, and Muster's cluster uses another key. Run \
         'muster keyring -install' and then '-use' with the first key of that file. Or rename the file, and keep it for the way back"
    )]
    KeyringDiffers,
    /// The host's keyring file has keys, and the cluster does not encrypt gossip.
    #[error(
        "serf/local.keyring has gossip keys, and Muster's cluster does not encrypt gossip. Give its agents the first key \
         of that file in encrypt. Or rename the file, and keep it for the way back"
    )]
    ClusterIsPlain,
    /// `encrypt` is not the cluster's gossip key.
    #[error(
        "encrypt is not the gossip key of Muster's cluster: give the host the same as its servers"
    )]
    KeyDiffers,
}

impl MovingHost<'_> {
    /// What would keep the new agent from starting or joining.
    pub fn obstacles(&self, cluster: &ClusterRequirements) -> Vec<HostObstacle> {
        let mut found = Vec::from_iter(self.gossip_obstacle(cluster));
        let Some(config) = self.config else {
            return found;
        };

        let mode = config.identity.mode;
        let is_secure = mode == IdentityMode::Secure;
        let mut settings = vec![
            (
                "node_name",
                config.node_name.to_string(),
                self.node.to_owned(),
            ),
            (
                "datacenter",
                config.datacenter.to_string(),
                cluster.datacenter.clone(),
            ),
            ("server", config.server.to_string(), false.to_string()),
        ];
        // A secure cluster also admits agents by auto_config.
        if is_secure || mode != IdentityMode::AutoConfig {
            settings.push(("secure", is_secure.to_string(), cluster.secure.to_string()));
        }
        for (key, own, wanted) in settings {
            if !own.eq_ignore_ascii_case(&wanted) {
                found.push(HostObstacle::Setting {
                    key,
                    found: own,
                    wanted,
                });
            }
        }

        let has_peers = !config.retry_join.is_empty() || !config.start_join.is_empty();
        if !has_peers && mode != IdentityMode::AutoConfig {
            found.push(HostObstacle::NoJoinAddress);
        }
        found.extend(self.enrollment_obstacle(config, cluster));
        found
    }

    /// What the operator must know before the move.
    pub fn warnings(&self, cluster: &ClusterRequirements) -> Vec<&'static str> {
        let gets_new_root = match self.config {
            Some(config) => {
                config.identity.mode != IdentityMode::Files
                    && config.tls.https.identity.is_none()
                    && !config.listen.https.is_empty()
            }
            None => cluster.secure || cluster.consul_issues_certificates,
        };

        let mut warnings = Vec::new();
        if cluster.secure && self.config.is_none() {
            warnings.push(NEEDS_JOIN_TOKEN);
        }
        if gets_new_root {
            warnings.push(NEW_ROOT);
        }
        warnings
    }

    fn enrollment_obstacle(
        &self,
        config: &Config,
        cluster: &ClusterRequirements,
    ) -> Option<HostObstacle> {
        match (config.identity.mode, &config.identity.join_token) {
            (IdentityMode::Files, _) => None,
            (IdentityMode::Secure, _) if self.is_enrolled || !cluster.secure => None,
            (IdentityMode::Secure, None) => Some(HostObstacle::NoJoinToken),
            (IdentityMode::Secure, Some(token)) => {
                let is_known = cluster.roots.contains(&fingerprint(&token.pin));
                match self.join_token.filter(|_| is_known) {
                    Some(listed) => self.join_token_obstacle(listed),
                    None => Some(HostObstacle::ForeignJoinToken),
                }
            }
            _ => (!cluster.issues_certificates).then_some(HostObstacle::NoIssuer),
        }
    }

    fn join_token_obstacle(&self, listed: &Value) -> Option<HostObstacle> {
        let status = listed["Status"].as_str().unwrap_or_default();
        if !matches!(status, "unused" | "active") {
            return Some(HostObstacle::SpentJoinToken(status.to_owned()));
        }

        let pattern = listed["NamePattern"].as_str().unwrap_or_default();
        let is_for_name = pattern.is_empty() || matches_pattern(pattern, self.node);
        (listed["Role"] != "client" || !is_for_name).then_some(HostObstacle::UnfitJoinToken)
    }

    /// Each side encrypts with its primary key, which the other must have.
    fn gossip_obstacle(&self, cluster: &ClusterRequirements) -> Option<HostObstacle> {
        let enrolls = |config: &Config| {
            matches!(
                config.identity.mode,
                IdentityMode::Secure | IdentityMode::AutoConfig
            )
        };
        if cluster.secure || self.config.is_some_and(enrolls) {
            return None;
        }

        let encryption = self.config.map(|config| &config.encryption);
        let uses_file = !self.keyring.is_empty() && encryption.is_none_or(|it| it.keyring_file);
        let own = if uses_file {
            Vec::from_iter(self.keyring.iter().map(key_fingerprint))
        } else {
            Vec::from_iter(encryption?.key.iter().map(key_fingerprint))
        };

        let fits = match (own.first(), cluster.gossip_keys.first()) {
            (Some(ours), Some(theirs)) => {
                cluster.gossip_keys.contains(ours) && own.contains(theirs)
            }
            (None, None) => true,
            (None, Some(_)) => cluster.allows_plaintext_gossip,
            (Some(_), None) => {
                encryption.is_some_and(|it| !it.verify_incoming && !it.verify_outgoing)
            }
        };
        match (fits, uses_file) {
            (true, _) => None,
            (false, true) if cluster.gossip_keys.is_empty() => Some(HostObstacle::ClusterIsPlain),
            (false, true) => Some(HostObstacle::KeyringDiffers),
            (false, false) => Some(HostObstacle::KeyDiffers),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::tests::config;

    fn key(byte: u8) -> GossipKey {
        GossipKey::of(&[byte; 32]).unwrap()
    }

    fn cluster(keys: &[u8]) -> ClusterRequirements {
        ClusterRequirements {
            datacenter: "dc1".to_owned(),
            gossip_keys: keys.iter().map(|it| key_fingerprint(&key(*it))).collect(),
            ..ClusterRequirements::default()
        }
    }

    fn host<'a>(config: Option<&'a Config>, keyring: &'a [GossipKey]) -> MovingHost<'a> {
        MovingHost {
            node: "web-1",
            config,
            keyring,
            is_enrolled: false,
            join_token: None,
        }
    }

    #[test]
    fn the_keyring_file_decides_and_both_primary_keys_must_be_known() {
        let config = config(&format!(
            r#"retry_join = ["a"] encrypt = "{}""#,
            key(1).reveal()
        ));
        let obstacle = |config, keyring: &[u8], keys: &[u8]| {
            let keyring = Vec::from_iter(keyring.iter().map(|it| key(*it)));
            host(config, &keyring).obstacles(&cluster(keys)).pop()
        };

        assert_eq!(obstacle(Some(&config), &[], &[1]), None);
        assert_eq!(
            obstacle(Some(&config), &[], &[2]),
            Some(HostObstacle::KeyDiffers)
        );
        assert_eq!(
            obstacle(Some(&config), &[2], &[1]),
            Some(HostObstacle::KeyringDiffers)
        );
        assert_eq!(
            obstacle(None, &[2], &[1, 2]),
            Some(HostObstacle::KeyringDiffers)
        );
        assert_eq!(obstacle(None, &[2, 1], &[1, 2]), None);
        assert_eq!(
            obstacle(None, &[2], &[]),
            Some(HostObstacle::ClusterIsPlain)
        );
        assert_eq!(obstacle(None, &[], &[1]), None, "encrypt is unknown");
    }

    #[test]
    fn a_secure_cluster_needs_a_secure_agent_with_a_join_token() {
        let secure = ClusterRequirements {
            secure: true,
            ..cluster(&[1])
        };
        let obstacles = |text: &str| host(Some(&config(text)), &[key(2)]).obstacles(&secure);

        assert!(matches!(
            obstacles(r#"retry_join = ["a"]"#)[..],
            [HostObstacle::Setting { key: "secure", .. }]
        ));
        assert_eq!(
            obstacles("secure = true"),
            [HostObstacle::NoJoinAddress, HostObstacle::NoJoinToken]
        );
        assert_eq!(
            host(None, &[]).warnings(&secure),
            [NEEDS_JOIN_TOKEN, NEW_ROOT]
        );
    }

    #[test]
    fn a_join_token_must_still_admit_this_client() {
        let obstacle = |status: &str, role: &str, pattern: &str| {
            let listed =
                serde_json::json!({"Status": status, "Role": role, "NamePattern": pattern});
            host(None, &[]).join_token_obstacle(&listed)
        };

        assert_eq!(obstacle("active", "client", "web-*"), None);
        assert_eq!(
            obstacle("expired", "client", ""),
            Some(HostObstacle::SpentJoinToken("expired".to_owned()))
        );
        assert_eq!(
            obstacle("unused", "server", ""),
            Some(HostObstacle::UnfitJoinToken)
        );
        assert_eq!(
            obstacle("unused", "client", "db-*"),
            Some(HostObstacle::UnfitJoinToken)
        );
    }

    #[test]
    fn auto_encrypt_needs_an_issuer_and_brings_a_new_root() {
        let config = config(
            r#"retry_join = ["a"] ca_file = "ca" auto_encrypt { tls = true } ports { https = 8501 }"#,
        );
        let host = host(Some(&config), &[]);

        assert_eq!(host.obstacles(&cluster(&[])), [HostObstacle::NoIssuer]);
        assert_eq!(host.warnings(&cluster(&[])), [NEW_ROOT]);
    }
}
