//! Loads configuration sources and merges them in order.

use super::error::{ConfigError, Problem};
use super::flags::{self, Flag};
use super::host::Host;
use super::keys::{self, KeyLookup};
use super::registration::unknown_statuses;
use super::settings::{Settings, negative_durations};
use super::tree::{ConfigTree, Object};
use super::{Config, hcl};
use muster_model::ServiceDefinition;
use std::path::PathBuf;

/// The format of a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceFormat {
    /// JSON (RFC 8259).
    Json,
    /// HCL 1.
    Hcl,
}

impl SourceFormat {
    /// Infers the format from a file's extension.
    pub fn of_file(name: &str) -> Option<SourceFormat> {
        match name.rsplit_once('.')?.1 {
            "json" => Some(SourceFormat::Json),
            "hcl" => Some(SourceFormat::Hcl),
            _ => None,
        }
    }

    /// `-config-format`'s value.
    pub fn parse(text: &str) -> Result<SourceFormat, ConfigError> {
        match text {
            "json" => Ok(SourceFormat::Json),
            "hcl" => Ok(SourceFormat::Hcl),
            other => {
                let problem = Problem::value(
                    "-config-format",
                    format!("{other:?}"),
                    "must be either 'hcl' or 'json'",
                );
                Err(ConfigError {
                    source: None,
                    problems: vec![problem],
                })
            }
        }
    }
}

/// One text: a file or fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSource {
    /// The file's path, for errors.
    pub name: String,
    /// JSON or HCL.
    pub format: SourceFormat,
    /// The content.
    pub text: String,
}

impl ConfigSource {
    /// The services defined in this file. The rest of the file must be valid too.
    ///
    /// # Errors
    /// All problems in the file.
    pub fn services(&self) -> Result<Vec<ServiceDefinition>, ConfigError> {
        let settings = self.settings(&mut Vec::new())?;
        Ok(["service", "services"]
            .into_iter()
            .flat_map(|path| settings.services(path))
            .map(|placed| placed.definition.clone())
            .collect())
    }

    /// Whether this is the body of `PUT /v1/agent/service/register`, whose fields would get the hints for agents' keys.
    pub fn is_request_body(&self) -> bool {
        self.tree().is_ok_and(|(tree, _)| {
            let has = |name: &str| tree.keys().any(|key| key.eq_ignore_ascii_case(name));
            has("name") && !has("service") && !has("services")
        })
    }

    /// Whether this is another program's file: it has keys, but none of ours. Vault's shares some, such as `ui`, and is
    /// known by its blocks.
    pub fn is_foreign(&self) -> bool {
        let Ok((tree, _)) = self.tree() else {
            return false;
        };

        let is_unknown =
            |name: &String| matches!(keys::find(&name.to_ascii_lowercase()), KeyLookup::Nothing);
        let is_vaults = ["listener", "storage"]
            .iter()
            .any(|block| tree.contains_key(*block));
        is_vaults || !tree.is_empty() && tree.keys().all(is_unknown)
    }

    /// The parsed text, and warnings about its syntax.
    pub(super) fn tree(&self) -> Result<(Object, Vec<String>), String> {
        match self.format {
            SourceFormat::Json => Ok((ConfigTree::from_json(&self.text)?, Vec::new())),
            SourceFormat::Hcl => hcl::parse_leniently(&self.text),
        }
    }

    fn settings(&self, warnings: &mut Vec<String>) -> Result<Settings, ConfigError> {
        let refused = |error| ConfigError {
            source: Some(self.name.clone()),
            problems: vec![Problem::Syntax(error)],
        };
        let (tree, typos) = self.tree().map_err(refused)?;
        let remarks = typos
            .into_iter()
            .chain(unknown_statuses(&tree))
            .chain(negative_durations(&tree, ""));
        warnings.extend(remarks.map(|remark| format!("{}: {remark}", self.name)));
        Settings::read(&self.name, &tree)
    }
}

/// The defaults that the sources override.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DefaultsProfile {
    /// A regular agent.
    #[default]
    Production,
    /// `-dev`: a single disposable server on loopback.
    Dev,
    /// Files validated without the agent's command line. Without `data_dir` they count as a partial configuration, and
    /// missing settings are not errors.
    Files,
}

/// How a message of [`Sources::skipped`] begins if names or subdirectories are the reason.
pub const UNREAD_FILES: &str = "not read in";

/// All sources of an agent's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sources {
    /// The defaults to start from.
    pub profile: DefaultsProfile,
    /// Files in the order given; those of a directory in lexical order.
    pub files: Vec<ConfigSource>,
    /// Flags that stand for keys, with their values, in the order given.
    pub flags: Vec<(&'static Flag, String)>,
    /// `-hcl` fragments, in the order given.
    pub fragments: Vec<String>,
    /// One message per directory about the entries that were skipped, and why.
    pub skipped: Vec<String>,
    /// The files and directories that were named, which `auto_reload_config` watches.
    pub paths: Vec<PathBuf>,
}

/// What `-dev` changes.
const DEV: &str = r#"
    server = true
    bind_addr = "127.0.0.1"
    enable_debug = true
    log_level = "DEBUG"
    performance { raft_multiplier = 1 }
"#;

/// Merges and validates all sources in Consul's order: defaults, `-dev`, list flags, files, other flags, fragments. A
/// later source replaces scalars, appends to lists and merges maps.
///
/// # Errors
/// All problems of the first source that fails to parse, or else all rules that the merged configuration breaks.
pub fn load(sources: &Sources, host: &Host) -> Result<Config, ConfigError> {
    let (mut settings, mut warnings) = (Settings::default(), sources.skipped.clone());
    if sources.profile == DefaultsProfile::Dev {
        settings.merge(
            ConfigSource {
                name: "-dev".to_owned(),
                format: SourceFormat::Hcl,
                text: DEV.to_owned(),
            }
            .settings(&mut warnings)?,
        );
    }
    settings.merge(flagged(sources, Flag::is_list)?);
    for file in sources.merge_order() {
        settings.merge(file.settings(&mut warnings)?);
    }
    settings.merge(flagged(sources, |flag| !flag.is_list())?);
    for text in &sources.fragments {
        settings.merge(
            ConfigSource {
                name: "-hcl".to_owned(),
                format: SourceFormat::Hcl,
                text: text.clone(),
            }
            .settings(&mut warnings)?,
        );
    }
    let config = super::assemble::config(&settings, host, sources.profile)?;
    let auto_reload = config.auto_reload.as_ref().map(|_| sources.paths.clone());
    Ok(Config {
        warnings: [warnings, config.warnings].concat(),
        auto_reload,
        ..config
    })
}

fn flagged(sources: &Sources, chosen: fn(&Flag) -> bool) -> Result<Settings, ConfigError> {
    let (mut settings, mut problems) = (Settings::default(), Vec::new());
    for (flag, value) in sources.flags.iter().filter(|(flag, _)| chosen(flag)) {
        if let Err(problem) = settings.set(flag.key(), value) {
            problems.push(problem);
        }
    }
    if problems.is_empty() {
        Ok(settings)
    } else {
        Err(ConfigError {
            source: Some(flags::SOURCE.to_owned()),
            problems,
        })
    }
}
