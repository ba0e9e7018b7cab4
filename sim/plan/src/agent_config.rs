//! Loads the configuration of a simulated agent.

use muster_config::{
    self as config, Config, ConfigError, ConfigSource, Host, HostAddress, SourceFormat, Sources,
};
use serde_json::{Map, Value, json};
use sim_record::HostId;

/// Whether an agent would accept these settings of a plan.
pub fn check_settings(settings: &Map<String, Value>, is_server: bool) -> Result<(), String> {
    let mut text = json!({"data_dir": "/data", "server": is_server});
    settings
        .iter()
        .for_each(|(key, value)| text[key] = value.clone());
    load(HostId(1), &text)
        .map(drop)
        .map_err(|e| format!("agents refuse this setting: {e}"))
}

/// Loads `text` as the only configuration file on the host.
pub fn load(host: HostId, text: &Value) -> Result<Config, ConfigError> {
    let file = ConfigSource {
        name: "agent.json".to_owned(),
        format: SourceFormat::Json,
        text: text.to_string(),
    };
    config::load(
        &Sources {
            files: vec![file],
            ..Sources::default()
        },
        &host_of(host),
    )
}

/// The name and interfaces that an agent detects on its simulated host.
pub fn host_of(host: HostId) -> Host {
    let addresses = vec![HostAddress {
        interface: "eth0".to_owned(),
        ip: host.ip(),
        prefix: if host.ip().is_ipv6() { 64 } else { 24 },
        is_up: true,
        on_default_route: true,
        interface_flags: None,
    }];
    Host {
        name: host.to_string(),
        addresses,
        ..Host::default()
    }
}
