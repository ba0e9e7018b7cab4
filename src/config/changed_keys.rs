//! What was given in all sources together, kept to see later what another reading changes.

use super::keys;
use super::settings::Settings;

/// The merged settings of a configuration, key by key.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MergedSettings(pub(super) Settings);

/// Keys that two readings of a configuration do not agree on, by their dotted names, in alphabetical order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedKeys {
    /// Those that a running agent takes over.
    pub live: Vec<&'static str>,
    /// Those that have an effect when the agent is started again.
    pub at_restart: Vec<&'static str>,
}

impl MergedSettings {
    /// What `later` changes. Keys without effect are left out.
    pub fn changes(&self, later: &MergedSettings) -> ChangedKeys {
        let mut changes = ChangedKeys::default();
        for key in keys::all().filter(|key| !self.0.agrees(&later.0, key.path)) {
            match key.effect {
                keys::KeyEffect::Live => changes.live.push(key.path),
                keys::KeyEffect::Used | keys::KeyEffect::Unprotected(_) => changes.at_restart.push(key.path),
                keys::KeyEffect::NotYet => {}
            }
        }
        changes.live.sort_unstable();
        changes.at_restart.sort_unstable();
        changes
    }

    /// The keys that a running agent takes over when it reads its configuration again, in alphabetical order.
    pub fn live_keys() -> Vec<&'static str> {
        let mut live: Vec<&str> = keys::all().filter(|key| key.effect == keys::KeyEffect::Live).map(|key| key.path).collect();
        live.sort_unstable();
        live
    }
}

#[cfg(test)]
mod tests {
    use super::{ChangedKeys, MergedSettings};
    use crate::config::{Config, DefaultsProfile, Host, Sources, load};

    fn of(text: &str) -> Config {
        let sources = Sources { profile: DefaultsProfile::Dev, fragments: vec![text.to_owned()], ..Sources::default() };
        load(&sources, &Host { name: "box".to_owned(), ..Host::default() }).unwrap()
    }

    #[test]
    fn what_changed_is_told_by_when_it_takes_effect() {
        let before = of(r#"log_level = "info" service { name = "web" port = 1 } ports { http = 1 } ui = true"#);
        let same = of(r#"ports { http = 1 } ui = false log_level = "info" service { port = 1 name = "web" }"#);
        assert_eq!(before.given.changes(&same.given), ChangedKeys::default(), "ui has no effect");
        let after = of(r#"log_level = "warn" service { name = "web" port = 2 } check { name = "c" ttl = "1s" } retry_max = 3"#);
        let changes = before.given.changes(&after.given);
        assert_eq!(changes.live, ["check", "log_level", "service"]);
        assert_eq!(changes.at_restart, ["ports.http", "retry_max"]);
        let (dns, others): (Vec<&str>, Vec<&str>) = MergedSettings::live_keys().into_iter().partition(|key| key.starts_with("dns_config."));
        let is_of_tls = |key: &&str| ["ca_", "cert_", "key_", "tls", "verify_"].iter().any(|start| key.starts_with(start));
        let (tls, others): (Vec<&str>, Vec<&str>) = others.into_iter().partition(is_of_tls);
        assert!(tls.contains(&"verify_incoming") && tls.contains(&"tls.https.cert_file"));
        let (acl, others): (Vec<&str>, Vec<&str>) = others.into_iter().partition(|key| key.starts_with("acl"));
        assert!(acl.contains(&"acl.enabled") && acl.contains(&"acl_token"));
        assert_eq!(
            others,
            [
                "check",
                "check_output_max_size",
                "checks",
                "discard_check_output",
                "log_level",
                "member_tags",
                "proxy",
                "recursors",
                "service",
                "services",
                "watches"
            ]
        );
        assert!(dns.contains(&"dns_config.soa.min_ttl") && !dns.contains(&"dns_config.prefer_namespace"));
    }
}
