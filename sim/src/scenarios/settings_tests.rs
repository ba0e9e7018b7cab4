//! Every key of the configuration is generated, or is listed here. So a new one cannot stay outside the simulator
//! unnoticed.

use super::{ALL, Scenario, prepare_world};
use crate::harness::run::simulate;
use futures_util::FutureExt;
use serde_json::{Map, Value};
use sim_plan::Plan;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Keys that no seed generates, by reason. A final `*` matches any end.
#[rustfmt::skip]
const NOT_IN_PLANS: &[(&str, &[&str])] = &[
    ("the harness sets it, by the plan's hosts and features", &[
        "auto_config.*", "auto_encrypt.*", "bind_addr", "bootstrap_secret", "ca_file", "cert_file", "client_addr",
        "data_dir", "encrypt", "join_token", "key_file", "node_name", "performance.read_lease", "retry_interval*",
        "secure", "session_ttl_min",
        "ui_config.enabled", "verify_incoming", "verify_server_hostname",
    ]),
    ("it is another spelling of a key that is generated or listed", &[
        "acl_*", "acl.tokens.master", "bootstrap", "ca_path", "check", "non_voting_server", "service", "start_join*",
        "tls.*", "ui", "verify_incoming_*", "verify_outgoing",
    ]),
    ("it chooses a name, an address or a port, and no path of the code that faults can reach", &[
        "addresses.*", "advertise_addr*", "alt_domain", "docker.dns", "docker.use_ip_from_label", "domain",
        "node_id", "ports.*", "serf_lan", "serf_wan", "tagged_addresses", "tls_cipher_suites",
        "tls_min_version", "ui_config.content_path", "ui_config.dashboard_url_templates", "ui_content_path",
    ]),
    ("only the production runtime reads it", &[
        "auto_reload_config", "enable_debug", "enable_syslog", "leave_on_terminate", "log_*", "pid_file",
        "skip_leave_on_interrupt", "syslog_*", "telemetry.*", "unix_sockets.*",
    ]),
    ("it admits or shapes one request at one agent, whatever the cluster's state", &[
        "acl.enable_key_list_policy", "acl.lenient_rules", "acl.tokens.agent_master", "acl.tokens.agent_recovery",
        "acl.tokens.default", "check_output_max_size", "default_query_time", "disable_http_unprintable_char_filter",
        "disable_remote_exec", "dns_config.a_record_limit", "dns_config.allow_recursion_from", "dns_config.disable_compression", "dns_config.enable_*",
        "dns_config.response_rate_limit", "dns_config.soa.*", "dns_config.udp_answer_limit",
        "enable_agent_tls_for_checks", "enable_local_script_checks", "http_config.allow*",
        "http_config.block_endpoints", "http_config.max_header_bytes", "http_config.response_headers",
        "limits.https_handshake_timeout", "limits.kv_max_value_size", "limits.txn_*", "serf_lan_allowed_cidrs",
        "serf_wan_allowed_cidrs",
    ]),
    ("it has no effect but a warning", &["acl.enable_token_replication"]),
    ("it chooses where one agent finds a token or a recursor, which is the same under every fault", &[
        "acl.enable_token_persistence", "acl.tokens.config_file_service_registration", "dns_config.recursor_*",
        "docker.token",
    ]),
    ("it makes an agent exit, or send gossip in plaintext, and plans draw both", &["encrypt_verify_*", "retry_max*"]),
];

/// The scenarios that need more than agents and clients, such as an engine, upstreams or handlers. Each configures
/// those itself, and has its own model of them under faults: C14, D1, P1 and D4.
const WITH_OWN_SETTINGS: [&str; 4] = ["agents", "containers", "proxy", "recursors"];

/// What a scenario has configured by the time that its agents start.
fn configured_by(plan: Plan) -> Vec<Map<String, Value>> {
    let run = Scenario::find(plan.scenario).unwrap().run;
    let plan = Arc::new(plan);

    let simulated = simulate(plan.seed, None, move || async move {
        prepare_world(&plan);
        _ = run(plan).now_or_never();
        sim_world::with(|w| w.settings.values().cloned().collect())
    });
    simulated.value.unwrap()
}

/// The keys that have an effect.
fn configuration_keys() -> BTreeSet<String> {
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

/// Those of `names` that no pattern of `reasons` matches.
pub(super) fn unlisted(names: &BTreeSet<String>, reasons: &[(&str, &[&str])]) -> Vec<String> {
    let patterns = reasons.iter().flat_map(|(_, patterns)| *patterns);
    let is_listed = |name: &&String| patterns.clone().any(|pattern| matches(pattern, name));
    names
        .iter()
        .filter(|name| !is_listed(name))
        .cloned()
        .collect()
}

/// Asserts that `reasons` lists exactly these `names`.
pub(super) fn assert_listed(names: &BTreeSet<String>, reasons: &[(&str, &[&str])], advice: &str) {
    assert_eq!(unlisted(names, reasons), [""; 0], "{advice}");

    let patterns = reasons.iter().flat_map(|(_, patterns)| *patterns);
    let is_needed = |pattern: &&&str| names.iter().any(|name| matches(pattern, name));
    let outdated: Vec<&str> = patterns.filter(|it| !is_needed(it)).copied().collect();
    assert_eq!(outdated, [""; 0], "these reasons are outdated");
}

#[test]
fn every_setting_is_generated_or_listed_with_a_reason() {
    let scenarios = ALL
        .iter()
        .filter(|it| ["chaos", "operator", "tokens"].contains(&it.name));
    let mut generated = BTreeSet::new();
    for plan in scenarios.flat_map(|scenario| (0..120).map(|seed| scenario.plan(seed))) {
        for settings in plan.agent_settings.values().chain([&plan.settings]) {
            collect_paths("", settings, &mut generated);
        }
    }
    for name in WITH_OWN_SETTINGS {
        let scenario = Scenario::find(name).unwrap();
        for settings in (0..24).flat_map(|seed| configured_by(scenario.plan(seed))) {
            collect_paths("", &settings, &mut generated);
        }
    }

    let others = &configuration_keys() - &generated;
    assert_listed(
        &others,
        NOT_IN_PLANS,
        "draw them in sim/plan/src/settings.rs",
    );
}
