//! The `audit` block, with the keys of Consul Enterprise.

use super::error::Problem;
use super::log::LogFileSettings;
use super::reader::SettingsReader;
use super::settings::{SettingValue, Settings};
use super::tree::{ConfigTree, Object};
use muster_model::duration;
use std::collections::BTreeMap;
use std::time::Duration;

const MAX_SINKS: usize = 8;
const DEFAULT_MODE: u32 = 0o600;
const SINK_KEYS: &str = "type, format, path, delivery_guarantee, mode, rotate_bytes, rotate_duration or rotate_max_files";

/// One destination of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditSinkSettings {
    /// `path` and `rotate_*`.
    pub file: LogFileSettings,
    /// `mode`: the permissions of new files.
    pub mode: u32,
}

/// Which requests the audit log has, besides changes, denials and responses with secrets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AuditScope {
    /// `include_reads`.
    pub includes_reads: bool,
    /// `exclude_heartbeats`: updates of TTL checks and renewals of sessions.
    pub excludes_heartbeats: bool,
}

/// The keys of the block, and those of each sink by its name.
fn merged(settings: &Settings) -> (Object, BTreeMap<String, Object>) {
    match settings.at("audit") {
        Some(SettingValue::Open(trees)) => merged_blocks(trees),
        _ => Default::default(),
    }
}

fn merged_blocks(trees: &[ConfigTree]) -> (Object, BTreeMap<String, Object>) {
    let mut block = Object::new();
    let mut named: BTreeMap<String, Object> = BTreeMap::new();

    for (key, value) in trees.iter().flat_map(entries) {
        if key != "sink" {
            block.insert(key, value.clone());
            continue;
        }
        for (name, sink) in entries(value) {
            let fields = entries(sink).map(|(key, value)| (key, value.clone()));
            named.entry(name).or_default().extend(fields);
        }
    }

    (block, named)
}

/// The values of these blocks by their dotted names. A later block replaces each of them.
pub(super) fn single_values(trees: &[ConfigTree]) -> impl Iterator<Item = (String, SettingValue)> {
    let (mut values, named) = merged_blocks(trees);
    for (name, fields) in named {
        for (key, value) in fields {
            values.insert(format!("sink.{name}.{key}"), value);
        }
    }

    let setting = |(key, value)| (format!("audit.{key}"), SettingValue::Open(vec![value]));
    values.into_iter().map(setting)
}

/// `None` for a value that is neither true nor false.
fn switch(block: &Object, key: &str) -> Option<bool> {
    match block.get(key) {
        None => Some(false),
        Some(ConfigTree::Bool(is_on)) => Some(*is_on),
        Some(ConfigTree::Text(text)) => text.parse().ok(),
        Some(_) => None,
    }
}

pub(super) fn scope(settings: &Settings) -> AuditScope {
    let (block, _) = merged(settings);
    AuditScope {
        includes_reads: switch(&block, "include_reads") == Some(true),
        excludes_heartbeats: switch(&block, "exclude_heartbeats") == Some(true),
    }
}

/// Whether the audit log is on, and nothing says whether it has reads. That of Consul Enterprise has them.
pub(super) fn omits_reads_unasked(settings: &Settings) -> bool {
    let (block, _) = merged(settings);
    switch(&block, "enabled") == Some(true) && !block.contains_key("include_reads")
}

/// The sinks; none unless the audit log is enabled.
pub(super) fn sinks(reader: &mut SettingsReader<'_>) -> Vec<AuditSinkSettings> {
    let (mut block, named) = merged(reader.settings);
    if switch(&block, "enabled") == Some(false) {
        return Vec::new();
    }

    for key in ["enabled", "include_reads", "exclude_heartbeats"] {
        let is_valid = switch(&block, key).is_some();
        if let Some(value) = block.remove(key).filter(|_| !is_valid) {
            let problem = Problem::value(&format!("audit.{key}"), value, "must be true or false");
            reader.problems.push(problem);
        }
    }
    for (key, _) in block.iter().filter(|(_, value)| !value.is_blank()) {
        reader.warnings.push(format!(
            "audit.{key} has no effect: the audit log has the requests of the HTTP API and the web UI"
        ));
    }
    if named.is_empty() && !reader.is_part {
        let warning =
            "audit.enabled has no effect without a sink: add sink \"NAME\" { path = \"FILE\" }";
        reader.warnings.push(warning.to_owned());
    }
    if named.len() > MAX_SINKS {
        reader.broken(format!(
            "audit has {} sinks, and can have at most {MAX_SINKS}",
            named.len()
        ));
    }

    let sinks = named
        .iter()
        .map(|(name, fields)| sink(name, fields).map(Some));
    Vec::from_iter(sinks.filter_map(|sink| reader.or(sink, None)))
}

/// The keys and values of a block, or of a list of blocks.
fn entries(tree: &ConfigTree) -> impl Iterator<Item = (String, &ConfigTree)> {
    let blocks = match tree {
        ConfigTree::List(blocks) => blocks.as_slice(),
        block => std::slice::from_ref(block),
    };
    let objects = blocks.iter().filter_map(|block| match block {
        ConfigTree::Object(object) => Some(object),
        _ => None,
    });

    let given = objects
        .flatten()
        .filter(|(_, value)| **value != ConfigTree::Null);
    given.map(|(key, value)| (key.to_ascii_lowercase(), value))
}

fn sink(name: &str, fields: &Object) -> Result<AuditSinkSettings, Problem> {
    let mut sink = AuditSinkSettings {
        file: LogFileSettings {
            path: Default::default(),
            rotate_bytes: None,
            rotate_after: Duration::from_hours(24),
            kept_files: None,
        },
        mode: DEFAULT_MODE,
    };

    for (key, value) in fields {
        let wrong = |rule: &str| Problem::value(&format!("audit.sink.{name}.{key}"), value, rule);
        let text = match value {
            ConfigTree::Text(text) => text.clone(),
            other => other.to_string(),
        };
        let only = |word: &str| {
            let is_allowed = text.is_empty() || text == word;
            is_allowed
                .then_some(())
                .ok_or_else(|| wrong(&format!("must be {word}")))
        };
        let number = || {
            text.parse::<i64>()
                .map_err(|_| wrong("must be a whole number"))
        };

        match key.as_str() {
            "name" => {}
            "type" => only("file")?,
            "format" => only("json")?,
            "delivery_guarantee" => only("best-effort")?,
            "path" if matches!(value, ConfigTree::Text(_)) && !text.ends_with('/') => {
                sink.file.path = text.into();
            }
            "path" => return Err(wrong("must be the name of a file")),
            "mode" => {
                let mode = u32::from_str_radix(&text, 8).ok();
                let mode =
                    mode.filter(|mode| *mode <= 0o777 && matches!(value, ConfigTree::Text(_)));
                sink.mode = mode.ok_or_else(|| {
                    wrong("must be octal permissions in quotes, such as \"0600\"")
                })?;
            }
            "rotate_bytes" => {
                sink.file.rotate_bytes = u64::try_from(number()?).ok().filter(|bytes| *bytes > 0);
            }
            "rotate_max_files" => {
                let count = Some(number()?).filter(|count| *count != 0);
                sink.file.kept_files = count.map(|count| usize::try_from(count).unwrap_or(0));
            }
            "rotate_duration" => {
                let age = duration::parse_with_days(&text)
                    .map_err(|_| wrong("must be a duration, such as \"24h\""))?;
                sink.file.rotate_after = if age.is_zero() { Duration::MAX } else { age };
            }
            _ => return Err(wrong(&format!("is unknown: a sink has {SINK_KEYS}"))),
        }
    }

    if sink.file.path.as_os_str().is_empty() {
        return Err(Problem::Rule(format!("audit.sink.{name} needs a path")));
    }
    Ok(sink)
}

#[cfg(test)]
mod tests {
    use crate::tests::parse;

    fn audit(sink: &str) -> String {
        format!(r#"audit {{ enabled = true sink "My sink" {{ {sink} }} }}"#)
    }

    #[test]
    fn a_sink_is_read_as_consul_writes_it() {
        let text = audit(
            r#"type = "file" format = "json" path = "/a/audit.json" delivery_guarantee = "best-effort"
            rotate_duration = "1h" rotate_max_files = 15 rotate_bytes = 1000 mode = "0640""#,
        );
        let config = parse(&text).unwrap();
        let [sink] = &config.audit[..] else {
            panic!("{:?}", config.audit)
        };

        assert_eq!(sink.mode, 0o640);
        assert_eq!(
            (sink.file.rotate_bytes, sink.file.kept_files),
            (Some(1_000), Some(15))
        );
        assert!(config.ignored_keys.is_empty() && config.warnings.is_empty());
        assert!(
            parse(&text.replace("true", "false"))
                .unwrap()
                .audit
                .is_empty()
        );
    }

    #[test]
    fn reads_and_heartbeats_are_chosen_in_the_block() {
        let text = audit(r#"path = "/a""#);
        assert_eq!(
            parse(&text).unwrap().audit_scope,
            super::AuditScope::default()
        );

        let chosen = text.replace(
            "true",
            "true include_reads = true exclude_heartbeats = true",
        );
        let config = parse(&chosen).unwrap();
        assert!(config.audit_scope.includes_reads && config.audit_scope.excludes_heartbeats);
        assert!(config.warnings.is_empty(), "{:?}", config.warnings);

        let error = parse(&text.replace("true", "true include_reads = 7")).unwrap_err();
        assert!(error.to_string().contains("audit.include_reads"), "{error}");
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        for (sink, named) in [
            (r#"type = "file""#, "needs a path"),
            (r#"path = "/a" type = "socket""#, "sink.my sink.type"),
            (
                r#"path = "/a" delivery_guarantee = "enforced""#,
                "must be best-effort",
            ),
            (r#"path = "/a" mode = "9""#, "octal"),
            (r#"path = "/a" rotate_duration = 5"#, "must be a duration"),
            (r#"path = "/a" rotate = 5"#, "is unknown"),
        ] {
            let error = parse(&audit(sink)).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
