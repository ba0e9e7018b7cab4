//! The order of configuration files, and the values that one of them takes from another.

use super::settings::{SettingValue, Settings};
use super::{ConfigSource, Sources};
use std::collections::BTreeMap;
use std::path::Path;

/// The package's file. It is merged before all other files, also those of directories that were named earlier.
const DEFAULTS_FILE: &str = "+defaults.hcl";

impl Sources {
    /// The files in the order in which they are merged.
    pub(super) fn merge_order(&self) -> Vec<&ConfigSource> {
        let is_defaults = |file: &&ConfigSource| Path::new(&file.name).ends_with(DEFAULTS_FILE);
        let (mut files, others): (Vec<_>, Vec<_>) = self.files.iter().partition(is_defaults);
        files.extend(others);
        files
    }

    /// One message for each value that a later file replaces by another. Values may be secret, so they are not shown.
    #[doc(hidden)]
    pub fn overridden_values(&self) -> Vec<String> {
        let mut in_effect: BTreeMap<String, (&str, SettingValue)> = BTreeMap::new();
        let mut messages = Vec::new();

        for file in self.merge_order() {
            let Ok((tree, _)) = file.tree() else { continue };
            let (settings, _) = Settings::read_valid(&file.name, &tree);

            for (key, value) in settings.into_single_values() {
                if let Some((earlier, replaced)) = in_effect.get(&key)
                    && *replaced != value
                {
                    messages.push(format!(
                        "{key} comes from {}, which overrides the value in {earlier}",
                        file.name
                    ));
                }
                in_effect.insert(key, (&file.name, value));
            }
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use crate::{ConfigSource, Host, SourceFormat, Sources, load};

    fn sources(files: &[(&str, &str)]) -> Sources {
        let source = |(name, text): &(&str, &str)| ConfigSource {
            name: (*name).to_owned(),
            format: SourceFormat::Hcl,
            text: (*text).to_owned(),
        };
        Sources {
            files: files.iter().map(source).collect(),
            ..Sources::default()
        }
    }

    #[test]
    fn a_replaced_value_is_named_with_both_files_and_never_shown() {
        let shared = r#"server = true retry_join = ["x"]"#;
        let first = format!(
            r#"{shared} acl {{ tokens {{ agent = "one" }} }} node_meta {{ a = "1" b = "1" }}"#
        );
        let second = format!(
            r#"{shared} acl {{ tokens {{ agent = "two" }} }} node_meta {{ b = "2" c = "2" }}"#
        );
        let files = [
            ("a.hcl", &*first),
            ("b.hcl", &*second),
            ("c.hcl", r#"retry_join = ["y"]"#),
        ];

        assert_eq!(
            sources(&files).overridden_values(),
            [
                "acl.tokens.agent comes from b.hcl, which overrides the value in a.hcl",
                "node_meta.b comes from b.hcl, which overrides the value in a.hcl",
            ]
        );
    }

    #[test]
    fn a_file_that_turns_the_audit_log_off_is_named() {
        let files = [
            (
                "a.hcl",
                r#"audit { enabled = true sink "a" { path = "/a" } }"#,
            ),
            (
                "b.hcl",
                r#"audit { enabled = false sink "b" { path = "/b" } }"#,
            ),
        ];
        assert_eq!(
            sources(&files).overridden_values(),
            ["audit.enabled comes from b.hcl, which overrides the value in a.hcl"]
        );
    }

    #[test]
    fn the_packages_file_loses_to_a_file_that_was_named_before_it() {
        let sources = sources(&[
            (
                "/etc/consul.d/consul.hcl",
                r#"data_dir = "/own" bind_addr = "127.0.0.1" node_name = "a""#,
            ),
            ("/etc/muster.d/+defaults.hcl", r#"data_dir = "/packaged""#),
        ]);

        let config = load(&sources, &Host::default()).unwrap();
        assert_eq!(config.data_dir, Some("/own".into()));
        assert!(sources.overridden_values()[0].starts_with("data_dir comes from /etc/consul.d/"));
    }
}
