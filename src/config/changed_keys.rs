//! Compares configurations to find the keys that a reload changes.

use super::keys;
use super::settings::Settings;

/// The merged settings of a configuration, key by key.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MergedSettings(pub(super) Settings);

/// The dotted names of the keys that differ between two configurations, in alphabetical order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedKeys {
    /// Applied by a reload.
    pub live: Vec<&'static str>,
    /// Effective only after a restart.
    pub at_restart: Vec<&'static str>,
    /// Accepted but without effect.
    pub ignored: Vec<&'static str>,
    /// Warnings about the applied configuration.
    pub warnings: Vec<String>,
}

impl MergedSettings {
    /// What `later` changes.
    pub fn changes(&self, later: &MergedSettings) -> ChangedKeys {
        let mut changes = ChangedKeys::default();
        for key in keys::all().filter(|key| !self.0.agrees(&later.0, key.path)) {
            match key.effect {
                keys::KeyEffect::Live => changes.live.push(key.path),
                keys::KeyEffect::Used => changes.at_restart.push(key.path),
                keys::KeyEffect::NotYet => changes.ignored.push(key.path),
            }
        }
        changes.live.sort_unstable();
        changes.at_restart.sort_unstable();
        changes.ignored.sort_unstable();
        changes
    }

    /// The keys that a reload applies, in alphabetical order.
    pub fn live_keys() -> Vec<&'static str> {
        let mut live: Vec<&str> = keys::all()
            .filter(|key| key.effect == keys::KeyEffect::Live)
            .map(|key| key.path)
            .collect();
        live.sort_unstable();
        live
    }
}

#[cfg(test)]
mod tests {
    use super::{ChangedKeys, MergedSettings};
    use crate::{Config, DefaultsProfile, Host, Sources, load};

    fn of(text: &str) -> Config {
        let sources = Sources {
            profile: DefaultsProfile::Dev,
            fragments: vec![text.to_owned()],
            ..Sources::default()
        };
        load(
            &sources,
            &Host {
                name: "box".to_owned(),
                ..Host::default()
            },
        )
        .unwrap()
    }

    #[test]
    fn what_changed_is_told_by_when_it_takes_effect() {
        let before = of(
            r#"log_level = "info" service { name = "web" port = 1 } ports { http = 1 } ui_dir = "a""#,
        );
        let same = of(
            r#"ports { http = 1 } ui_dir = "b" log_level = "info" service { port = 1 name = "web" }"#,
        );
        assert_eq!(
            before.given.changes(&same.given),
            ChangedKeys {
                ignored: vec!["ui_dir"],
                ..ChangedKeys::default()
            }
        );
        let after = of(
            r#"log_level = "warn" service { name = "web" port = 2 } check { name = "c" ttl = "1s" } retry_max = 3"#,
        );
        let changes = before.given.changes(&after.given);
        assert_eq!(changes.live, ["check", "log_level", "service"]);
        assert_eq!(changes.at_restart, ["ports.http", "retry_max"]);
    }

    #[test]
    fn what_consul_reloads_is_taken_over() {
        let live = MergedSettings::live_keys();
        let of_consul = "log_level service services check checks watches acl.tokens.agent ca_file tls.https.cert_file node_meta \
            http_config.response_headers limits.http_max_conns_per_client limits.rpc_max_conns_per_client dns_config.soa.min_ttl \
            recursors raft_snapshot_interval raft_snapshot_threshold raft_trailing_logs cache.entry_fetch_rate \
            cache.entry_fetch_max_burst discard_check_output check_output_max_size enable_debug telemetry.prefix_filter \
            limits.rpc_rate limits.rpc_max_burst limits.request_limits.mode limits.request_limits.read_rate \
            limits.request_limits.write_rate";
        for key in of_consul.split(' ') {
            assert!(live.contains(&key), "{key}");
        }
        assert!(!live.contains(&"dns_config.prefer_namespace") && !live.contains(&"ports.http"));
    }
}
