//! The environment variables and paths of Bitnami's Consul image, which starts a server without any command.

use super::launch::config_files;
use super::variables::LOCAL;
use super::volumes::{self, Volumes};
use crate::files::read_file;
use muster_model::decode_text;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The image's default command, which Compose files repeat.
pub(super) const START_SCRIPT: &str = "/opt/bitnami/scripts/consul/run.sh";
pub(super) const CONFIG_DIR: &str = "/opt/bitnami/consul/conf";
const VOLUME: &str = "/bitnami";
const DATA_DIR: &str = "/bitnami/consul";
/// Scripts that Bitnami's image runs before the agent.
const SCRIPTS_DIR: &str = "/docker-entrypoint-initdb.d";
/// A mounted file of this name replaces the image's default configuration.
const MAIN_FILE: &str = "consul.json";
/// The largest file that a `NAME_FILE` variable may name.
const MAX_VALUE_FILE_BYTES: u64 = 64 * 1024;

const MODE: &str = "CONSUL_AGENT_MODE";
const ENCRYPTION: &str = "CONSUL_GOSSIP_ENCRYPTION";
const ENCRYPTION_KEY: &str = "CONSUL_GOSSIP_ENCRYPTION_KEY";

/// The variables that it shares with Consul's image. Only their suffix `_FILE` is Bitnami's.
const SHARED: [&str; 2] = [LOCAL[0], "CONSUL_BIND_INTERFACE"];

/// How a variable's text becomes a configuration value.
#[derive(Debug, Clone, Copy)]
enum ValueKind {
    Text,
    /// Addresses, separated by commas.
    List,
    Count,
    Port,
    Bool,
    /// `server` or `client`.
    Mode,
}

/// Variable, configuration key and type. Of two variables for one key, the later one wins.
const VARIABLES: &[(&str, &str, ValueKind)] = &[
    ("CONSUL_SERVER_MODE", "server", ValueKind::Mode),
    (MODE, "server", ValueKind::Mode),
    (
        "CONSUL_BOOTSTRAP_EXPECT",
        "bootstrap_expect",
        ValueKind::Count,
    ),
    ("CONSUL_RETRY_JOIN", "retry_join", ValueKind::List),
    ("CONSUL_RETRY_JOIN_ADDRESS", "retry_join", ValueKind::List),
    (
        "CONSUL_RETRY_JOIN_WAN_ADDRESS",
        "retry_join_wan",
        ValueKind::List,
    ),
    ("CONSUL_NODE_NAME", "node_name", ValueKind::Text),
    ("CONSUL_DATACENTER", "datacenter", ValueKind::Text),
    ("CONSUL_DOMAIN", "domain", ValueKind::Text),
    ("CONSUL_BIND_ADDR", "bind_addr", ValueKind::Text),
    ("CONSUL_SERF_LAN_ADDRESS", "serf_lan", ValueKind::Text),
    ("CONSUL_CLIENT_LAN_ADDRESS", "client_addr", ValueKind::Text),
    ("CONSUL_RPC_PORT_NUMBER", "ports.server", ValueKind::Port),
    (
        "CONSUL_SERF_LAN_PORT_NUMBER",
        "ports.serf_lan",
        ValueKind::Port,
    ),
    ("CONSUL_HTTP_PORT_NUMBER", "ports.http", ValueKind::Port),
    ("CONSUL_HTTPS_PORT_NUMBER", "ports.https", ValueKind::Port),
    ("CONSUL_DNS_PORT_NUMBER", "ports.dns", ValueKind::Port),
    ("CONSUL_UI", "ui_config.enabled", ValueKind::Bool),
    ("CONSUL_ENABLE_UI", "ui_config.enabled", ValueKind::Bool),
    (
        "CONSUL_RAFT_MULTIPLIER",
        "performance.raft_multiplier",
        ValueKind::Count,
    ),
    (
        "CONSUL_DISABLE_KEYRING_FILE",
        "disable_keyring_file",
        ValueKind::Bool,
    ),
    (
        "CONSUL_DISABLE_HOST_NODE_ID",
        "disable_host_node_id",
        ValueKind::Bool,
    ),
    (ENCRYPTION_KEY, "encrypt", ValueKind::Text),
];

/// Reads an environment variable that is set and not empty.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The variables that only Bitnami's image has.
pub(super) fn variable_names() -> impl Iterator<Item = String> {
    let names = VARIABLES.iter().map(|(name, ..)| *name).chain([ENCRYPTION]);
    names
        .flat_map(|name| [name.to_owned(), format!("{name}_FILE")])
        .chain(SHARED.map(|name| format!("{name}_FILE")))
}

/// The values of the variables that it shares with Consul's image, also of those that are given as files.
///
/// # Errors
/// Such a file cannot be read.
pub(super) fn shared_variables(
    var: Environment<'_>,
) -> Result<BTreeMap<&'static str, String>, String> {
    let mut values = BTreeMap::new();
    for name in SHARED {
        values.extend(read(var, name)?.map(|value| (name, value)));
    }
    Ok(values)
}

/// The variables and paths of Bitnami's image that this container was given.
pub(super) fn inputs(var: Environment<'_>, volumes: &Volumes) -> Vec<String> {
    let mut found = Vec::from_iter(variable_names().filter(|name| var(name).is_some()));

    if has_volume(volumes) {
        found.push(VOLUME.to_owned());
    }
    if !config_files(Path::new(CONFIG_DIR)).is_empty() {
        found.push(CONFIG_DIR.to_owned());
    }
    found
}

pub(super) fn has_volume(volumes: &Volumes) -> bool {
    volumes.is_mounted(VOLUME)
        || volumes.is_mounted(DATA_DIR)
        || volumes::has_state(Path::new(DATA_DIR))
}

/// The configuration that Bitnami's image would run with, as dotted keys and values.
///
/// # Errors
/// A variable is invalid, or the container has start scripts.
pub(super) fn settings(
    var: Environment<'_>,
    volumes: &Volumes,
) -> Result<Vec<(&'static str, Value)>, String> {
    if let Some(script) = start_script() {
        return Err(format!(
            "{} would not be run: this image runs no scripts from {SCRIPTS_DIR}. Run it from another container, and remove the mount",
            script.display()
        ));
    }

    let has_main_file = Path::new(CONFIG_DIR).join(MAIN_FILE).exists();
    let mut settings = settings_of(var, has_main_file)?;
    if has_volume(volumes) {
        settings.push(("data_dir", json!(DATA_DIR)));
    }
    Ok(settings)
}

fn start_script() -> Option<PathBuf> {
    let entries = fs::read_dir(SCRIPTS_DIR).ok()?;
    let mut paths = entries.flatten().map(|entry| entry.path());
    paths.find(|path| path.extension().is_some_and(|it| it == "sh"))
}

fn settings_of(
    var: Environment<'_>,
    has_main_file: bool,
) -> Result<Vec<(&'static str, Value)>, String> {
    let mut settings = BTreeMap::new();
    for (name, key, kind) in VARIABLES {
        if let Some(text) = read(var, name)? {
            settings.insert(*key, parse(name, &text, *kind)?);
        }
    }

    let encryption = read(var, ENCRYPTION)?.map(|text| parse(ENCRYPTION, &text, ValueKind::Bool));
    match encryption.transpose()? {
        Some(Value::Bool(false)) => drop(settings.remove("encrypt")),
        Some(_) if !settings.contains_key("encrypt") => {
            return Err(format!(
                "{ENCRYPTION} needs {ENCRYPTION_KEY}: give all agents the same key, from 'muster keygen'"
            ));
        }
        Some(_) | None => {}
    }

    // Bitnami's templates pass the wildcard, which must not override `bind_addr`.
    if settings.get("serf_lan").is_some_and(|it| it == "0.0.0.0") {
        settings.remove("serf_lan");
    }

    let is_server = *settings.entry("server").or_insert(json!(true)) == true;
    if !is_server {
        // Compose files share these among all their agents.
        settings.remove("bootstrap_expect");
        settings.remove("retry_join_wan");
    }
    if !has_main_file {
        settings.entry("ui_config.enabled").or_insert(json!(true));
    }
    if !has_main_file && is_server {
        settings.entry("bootstrap_expect").or_insert(json!(1));
    }

    Ok(settings.into_iter().collect())
}

/// A variable's value. `NAME_FILE` names a file that holds it, and wins.
fn read(var: Environment<'_>, name: &str) -> Result<Option<String>, String> {
    let Some(path) = var(&format!("{name}_FILE")) else {
        return Ok(var(name));
    };

    let failed =
        |error: &dyn std::fmt::Display| format!("cannot read {name}_FILE={path:?}: {error}");
    let bytes = read_file(&path, MAX_VALUE_FILE_BYTES).map_err(|error| failed(&error))?;
    let text = decode_text(bytes).map_err(|error| failed(&error))?;
    match text.trim() {
        "" => Err(failed(&"the file is empty")),
        text => Ok(Some(text.to_owned())),
    }
}

fn parse(name: &str, text: &str, kind: ValueKind) -> Result<Value, String> {
    let text = text.trim();
    let refused = |rule: &str| format!("{name}={text:?} must be {rule}");

    match kind {
        ValueKind::Text => Ok(json!(text)),
        // The values of an auto-join entry may hold commas.
        ValueKind::List if text.contains('=') => Ok(json!([text])),
        ValueKind::List => Ok(text
            .split(',')
            .map(|it| it.trim_matches([' ', '"']))
            .collect()),
        ValueKind::Count => text
            .parse::<u32>()
            .map(Value::from)
            .map_err(|_| refused("a whole number")),
        ValueKind::Port => text
            .parse::<u16>()
            .map(Value::from)
            .or_else(|_| match text {
                "-1" => Ok(json!(-1)),
                _ => Err(refused("a port")),
            }),
        ValueKind::Bool => match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "1" => Ok(json!(true)),
            "false" | "no" | "0" => Ok(json!(false)),
            _ => Err(refused("true or false")),
        },
        ValueKind::Mode => match text {
            "server" => Ok(json!(true)),
            "client" => Ok(json!(false)),
            _ => Err(refused("server or client")),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::settings_of;
    use serde_json::{Value, json};

    fn settings(variables: &str) -> Result<Value, String> {
        let var = |name: &str| {
            let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(key, _)| format!("CONSUL_{key}") == name)?;
            Some(value.to_owned())
        };
        Ok(settings_of(&var, false)?.into_iter().collect())
    }

    #[test]
    fn without_variables_it_is_a_single_server() {
        let expected = json!({"server": true, "bootstrap_expect": 1, "ui_config.enabled": true});
        assert_eq!(settings(""), Ok(expected));
    }

    #[test]
    fn variables_become_keys() {
        let given = "BOOTSTRAP_EXPECT=3 RETRY_JOIN=old RETRY_JOIN_ADDRESS=a,b ENABLE_UI=false HTTP_PORT_NUMBER=80";
        let expected = json!({
            "server": true, "bootstrap_expect": 3, "retry_join": ["a", "b"], "ui_config.enabled": false, "ports.http": 80,
        });
        assert_eq!(settings(given), Ok(expected));
    }

    #[test]
    fn a_client_agent_does_not_bootstrap() {
        let expected = json!({"server": false, "ui_config.enabled": true});
        assert_eq!(
            settings("AGENT_MODE=client BOOTSTRAP_EXPECT=3"),
            Ok(expected)
        );
    }

    #[test]
    fn a_gossip_key_counts_unless_encryption_is_turned_off() {
        let key =
            |more| settings(&format!("GOSSIP_ENCRYPTION_KEY=k {more}")).unwrap()["encrypt"].take();

        assert_eq!(key(""), "k");
        assert_eq!(key("GOSSIP_ENCRYPTION=yes"), "k");
        assert_eq!(key("GOSSIP_ENCRYPTION=no"), Value::Null);
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        for (given, named) in [
            ("AGENT_MODE=both", "CONSUL_AGENT_MODE=\"both\" must be"),
            (
                "BOOTSTRAP_EXPECT=three",
                "CONSUL_BOOTSTRAP_EXPECT=\"three\" must be",
            ),
            (
                "DNS_PORT_NUMBER=65536",
                "CONSUL_DNS_PORT_NUMBER=\"65536\" must be",
            ),
            (
                "GOSSIP_ENCRYPTION=yes",
                "needs CONSUL_GOSSIP_ENCRYPTION_KEY",
            ),
            (
                "NODE_NAME_FILE=/dev/null",
                "CONSUL_NODE_NAME_FILE=\"/dev/null\": the file is empty",
            ),
            ("NODE_NAME_FILE=/dev/zero", "at most 65536 bytes"),
        ] {
            let why = settings(given).unwrap_err();
            assert!(why.contains(named), "{why}");
        }
    }
}
