//! Which keys can hold a secret. Every key that takes text is in one of these lists.
//!
//! `tests/process/leaks/` plants a secret in each key that is not public, and searches for it.

use super::{ConfigKey, ValueType, all};

/// What may be shown of a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Secrecy {
    /// Nothing.
    Secret,
    /// It is an address, whose credentials are masked.
    Address,
    /// All of it.
    Public,
}

#[rustfmt::skip]
const SECRET: &[&str] = &[
    "acl.tokens.agent", "acl.tokens.agent_master", "acl.tokens.agent_recovery",
    "acl.tokens.config_file_service_registration", "acl.tokens.default", "acl.tokens.dns",
    "acl.tokens.initial_management", "acl.tokens.managed_service_provider", "acl.tokens.master",
    "acl.tokens.replication", "acl_agent_master_token", "acl_agent_token", "acl_master_token",
    "acl_replication_token", "acl_token", "auto_config.intro_token", "backup.ship_command", "bootstrap_secret",
    "check", "checks", "cloud", "config_entries", "connect", "docker.token", "encrypt", "join_token", "proxy",
    "service", "services", "snapshot_agent", "telemetry.circonus_api_token", "telemetry.circonus_api_url",
    "telemetry.circonus_submission_url", "ui_config.metrics_provider_options_json", "ui_config.metrics_proxy",
    "watches",
];

#[rustfmt::skip]
const ADDRESSES: &[&str] = &[
    "auto_config.authorization.static.jwks_url", "auto_config.authorization.static.oidc_discovery_url",
    "auto_config.server_addresses", "retry_join", "retry_join_wan",
];

#[rustfmt::skip]
const PUBLIC: &[&str] = &[
    "acl.default_policy", "acl.down_policy", "acl_datacenter", "acl_default_policy", "acl_down_policy",
    "addresses.dns", "addresses.grpc", "addresses.grpc_tls", "addresses.http", "addresses.https", "advertise_addr",
    "advertise_addr_ipv4", "advertise_addr_ipv6", "advertise_addr_wan", "advertise_addr_wan_ipv4",
    "advertise_addr_wan_ipv6", "alt_domain", "audit", "auto_config.authorization.static.bound_audiences",
    "auto_config.authorization.static.bound_issuer", "auto_config.authorization.static.claim_assertions",
    "auto_config.authorization.static.claim_mappings", "auto_config.authorization.static.jwks_ca_cert",
    "auto_config.authorization.static.jwt_supported_algs",
    "auto_config.authorization.static.jwt_validation_pub_keys",
    "auto_config.authorization.static.list_claim_mappings",
    "auto_config.authorization.static.oidc_discovery_ca_cert", "auto_config.dns_sans",
    "auto_config.intro_token_file", "auto_config.ip_sans", "auto_encrypt.dns_san", "auto_encrypt.ip_san",
    "autopilot.redundancy_zone_tag", "autopilot.upgrade_version_tag", "backup.dir", "bind_addr", "build_date",
    "ca_file", "ca_path", "cert_file", "client_addr", "consul", "data_dir", "datacenter",
    "default_intention_policy", "dns_config.allow_recursion_from", "dns_config.prefer",
    "dns_config.recursor_strategy", "dns_config.service_ttl", "docker.deregister", "docker.ip", "docker.socket",
    "docker.tags", "docker.use_ip_from_label", "domain", "experiments", "http_config.allow_write_http_from",
    "http_config.allowed_hosts", "http_config.block_endpoints", "http_config.response_headers", "key_file",
    "license_path", "limits.request_limits.mode", "locality.region", "locality.zone", "log_file", "log_level",
    "member_tags", "node_id", "node_meta", "node_name", "partition", "peering", "pid_file", "primary_datacenter",
    "primary_gateways", "raft_boltdb", "raft_logstore", "recursors", "reporting", "revision", "segment", "segments",
    "serf_lan", "serf_lan_allowed_cidrs", "serf_wan", "serf_wan_allowed_cidrs", "server_name", "start_join",
    "start_join_wan", "syslog_facility", "syslog_socket", "tagged_addresses", "telemetry.certificate",
    "telemetry.circonus_api_app", "telemetry.circonus_broker_id", "telemetry.circonus_broker_select_tag",
    "telemetry.circonus_check_display_name", "telemetry.circonus_check_force_metric_activation",
    "telemetry.circonus_check_id", "telemetry.circonus_check_instance_id", "telemetry.circonus_check_search_tag",
    "telemetry.circonus_check_tags", "telemetry.circonus_submission_interval", "telemetry.dogstatsd_addr",
    "telemetry.dogstatsd_tags", "telemetry.metrics_prefix", "telemetry.prefix_filter", "telemetry.statsd_address",
    "telemetry.statsite_address", "tls.defaults.ca_file", "tls.defaults.ca_path", "tls.defaults.cert_file",
    "tls.defaults.key_file", "tls.defaults.tls_cipher_suites", "tls.defaults.tls_min_version", "tls.grpc.ca_file",
    "tls.grpc.ca_path", "tls.grpc.cert_file", "tls.grpc.key_file", "tls.grpc.tls_cipher_suites",
    "tls.grpc.tls_min_version", "tls.https.ca_file", "tls.https.ca_path", "tls.https.cert_file",
    "tls.https.key_file", "tls.https.tls_cipher_suites", "tls.https.tls_min_version", "tls.internal_rpc.ca_file",
    "tls.internal_rpc.ca_path", "tls.internal_rpc.cert_file", "tls.internal_rpc.key_file",
    "tls.internal_rpc.tls_cipher_suites", "tls.internal_rpc.tls_min_version", "tls_cipher_suites",
    "tls_min_version", "ui_config.content_path", "ui_config.dashboard_url_templates", "ui_config.dir",
    "ui_config.metrics_provider", "ui_config.metrics_provider_files", "ui_content_path", "ui_dir",
    "feature_gates", "tls.defaults.tls_ecdh_curves", "tls.grpc.tls_ecdh_curves", "tls.https.tls_ecdh_curves",
    "tls.internal_rpc.tls_ecdh_curves", "token_dirs",
    "unix_sockets.group", "unix_sockets.mode", "unix_sockets.user", "version", "version_metadata",
    "version_prerelease", "xds",
];

/// `None` if no list has it.
fn secrecy_of(key: &ConfigKey) -> Option<Secrecy> {
    use ValueType::{Bool, Float, Int, Span};

    match key.path {
        path if SECRET.contains(&path) => Some(Secrecy::Secret),
        path if ADDRESSES.contains(&path) => Some(Secrecy::Address),
        path if PUBLIC.contains(&path) => Some(Secrecy::Public),
        _ => matches!(key.kind, Bool | Int | Float | Span).then_some(Secrecy::Public),
    }
}

/// Every key by its dotted name. One that no list has counts as secret.
pub fn key_secrecy() -> impl Iterator<Item = (&'static str, Secrecy)> {
    all().map(|key| (key.path, secrecy_of(key).unwrap_or(Secrecy::Secret)))
}

/// For the dotted name of a key, or of a block. A block is secret unless all of its keys are public.
pub(crate) fn secrecy_at(path: &str) -> Secrecy {
    let is_inside = |key: &str| {
        key.strip_prefix(path)
            .is_some_and(|rest| rest.starts_with('.'))
    };
    let found = key_secrecy().find_map(|(key, secrecy)| match secrecy {
        _ if key == path => Some(secrecy),
        Secrecy::Secret | Secrecy::Address if is_inside(key) => Some(Secrecy::Secret),
        Secrecy::Secret | Secrecy::Address | Secrecy::Public => None,
    });
    found.unwrap_or(Secrecy::Public)
}

#[cfg(test)]
mod tests {
    use super::{ADDRESSES, PUBLIC, SECRET, all, secrecy_of};

    #[test]
    fn every_key_says_whether_it_is_secret() {
        let missing = all().filter(|key| secrecy_of(key).is_none());
        let missing = Vec::from_iter(missing.map(|key| key.path));
        assert!(
            missing.is_empty(),
            "add {missing:?} to a list in src/config/keys/secrecy.rs"
        );
    }

    #[test]
    fn the_lists_have_only_keys_and_each_once() {
        let listed = [SECRET, ADDRESSES, PUBLIC].concat();
        for path in &listed {
            assert!(all().any(|key| key.path == *path), "{path} is no key");
            assert_eq!(listed.iter().filter(|it| *it == path).count(), 1, "{path}");
        }
    }
}
