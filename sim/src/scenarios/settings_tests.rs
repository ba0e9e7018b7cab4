//! Every key of the configuration is generated, or is listed here. So a new one cannot stay outside the simulator
//! unnoticed.

use super::ALL;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Keys that no plan sets, by reason. A final `*` matches any end.
#[rustfmt::skip]
const NOT_IN_PLANS: &[(&str, &[&str])] = &[
    ("the harness sets it, by the plan's hosts and features", &[
        "acl.default_policy", "acl.enabled", "acl.tokens.agent", "acl.tokens.dns", "acl.tokens.initial_management",
        "acl.tokens.replication", "auto_config.*", "auto_encrypt.*", "bind_addr", "bootstrap_expect",
        "bootstrap_secret", "ca_file", "cert_file", "client_addr", "data_dir", "datacenter", "encrypt", "join_token",
        "key_file", "node_name", "primary_datacenter", "retry_interval*", "retry_join*", "secure", "server",
        "session_ttl_min", "ui_config.enabled", "verify_incoming", "verify_server_hostname",
    ]),
    ("a scenario with a script sets it", &[
        "acl.down_policy", "acl.token_ttl", "check", "checks", "check_update_interval", "dns_config.max_stale",
        "docker.*", "member_tags", "proxy", "read_replica", "recursors", "service", "services", "watches",
    ]),
    ("it is another spelling of a key above", &[
        "acl_*", "acl.tokens.master", "bootstrap", "ca_path", "non_voting_server", "start_join*", "tls.*", "ui",
        "verify_incoming_*", "verify_outgoing",
    ]),
    ("it chooses a name, an address or a port, and no path of the code that faults can reach", &[
        "addresses.*", "advertise_addr*", "alt_domain", "domain", "locality.*", "node_id", "node_meta", "ports.*",
        "serf_lan", "serf_wan", "tagged_addresses", "tls_cipher_suites", "tls_min_version", "translate_wan_addrs",
        "ui_config.content_path", "ui_config.dashboard_url_templates", "ui_content_path",
    ]),
    ("only the production runtime reads it", &[
        "auto_reload_config", "enable_debug", "enable_syslog", "leave_on_terminate", "log_*", "pid_file",
        "skip_leave_on_interrupt", "syslog_*", "telemetry.*", "unix_sockets.*",
    ]),
    ("it admits or shapes one request at one agent, whatever the cluster's state", &[
        "acl.enable_key_list_policy", "acl.lenient_rules", "acl.tokens.agent_master", "acl.tokens.agent_recovery",
        "acl.tokens.default", "check_output_max_size", "default_query_time", "disable_http_unprintable_char_filter",
        "disable_remote_exec", "dns_config.a_record_limit", "dns_config.disable_compression",
        "dns_config.enable_*", "dns_config.node_ttl", "dns_config.only_passing", "dns_config.response_rate_limit",
        "dns_config.service_ttl", "dns_config.soa.*", "dns_config.srv_weight_factor", "dns_config.udp_answer_limit",
        "enable_agent_tls_for_checks", "enable_local_script_checks", "enable_script_checks", "http_config.allow*",
        "http_config.block_endpoints", "http_config.max_header_bytes", "http_config.response_headers",
        "limits.https_handshake_timeout", "limits.kv_max_value_size", "limits.txn_*", "serf_lan_allowed_cidrs",
        "serf_wan_allowed_cidrs",
    ]),
    ("a gap: it matters under faults, and the invariants assume its default", &[
        "acl.enable_token_*", "acl.tokens.config_file_service_registration", "autopilot.*", "cache.*",
        "disable_coordinates", "disable_keyring_file", "discard_check_output",
        "discovery_max_stale", "dns_config.allow_stale", "dns_config.cache_max_age", "dns_config.recursor_*",
        "dns_config.use_cache", "encrypt_verify_*", "gossip_lan.*", "gossip_wan.*", "http_config.use_cache",
        "limits.http_max_conns_per_client", "limits.rpc_*", "performance.leave_drain_time", "raft_state_repair",
        "reconnect_timeout*", "rejoin_after_leave", "retry_max*", "rpc.enable_streaming", "session_ttl_multiplier",
        "use_streaming_backend",
    ]),
];

/// The keys that have an effect.
fn configuration_keys() -> Vec<String> {
    let table = muster_config::key_reference();
    let rows = table.lines().filter_map(|row| row.strip_prefix("| `"));
    rows.filter_map(|row| Some(row.split_once('`')?.0.to_owned()))
        .collect()
}

fn collect_paths(prefix: &str, settings: &Map<String, Value>, paths: &mut BTreeSet<String>) {
    for (key, value) in settings {
        let path = format!("{prefix}{key}");
        if let Value::Object(block) = value {
            collect_paths(&format!("{path}."), block, paths);
        }
        paths.insert(path);
    }
}

fn matches(pattern: &str, key: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => key.starts_with(prefix),
        None => key == pattern,
    }
}

#[test]
fn every_setting_is_generated_or_listed_with_a_reason() {
    let scenario = ALL.iter().find(|it| it.name == "operator").unwrap();
    let mut generated = BTreeSet::new();
    for plan in (0..120).map(|seed| scenario.plan(seed)) {
        for settings in plan.agent_settings.values().chain([&plan.settings]) {
            collect_paths("", settings, &mut generated);
        }
    }

    let mut keys = configuration_keys();
    keys.retain(|key| !generated.contains(key));
    let patterns = NOT_IN_PLANS.iter().flat_map(|(_, patterns)| *patterns);

    let is_listed = |key: &&String| patterns.clone().any(|pattern| matches(pattern, key));
    let missing: Vec<&String> = keys.iter().filter(|key| !is_listed(key)).collect();
    assert_eq!(missing, [""; 0], "draw them in sim/plan/src/settings.rs");

    let is_needed = |pattern: &&&str| keys.iter().any(|key| matches(pattern, key));
    let outdated: Vec<&str> = patterns.filter(|it| !is_needed(it)).copied().collect();
    assert_eq!(outdated, [""; 0], "they are generated, or are no keys");
}
