//! The order of configuration files, and the values that one of them takes from another.

use super::acl::TOKEN_KEYS;
use super::settings::{SettingValue, Settings};
use super::{ConfigSource, Sources};
use std::collections::BTreeMap;
use std::path::Path;

/// The package's file. It is merged before all other files, also those of directories that were named earlier.
const DEFAULTS_FILE: &str = "+defaults.hcl";

/// The keys of one setting, besides those of the agent's tokens. The first that is set wins, whichever file is later.
const SPELLINGS: &[&[&str]] = &[
    &["acl.default_policy", "acl_default_policy"],
    &["acl.down_policy", "acl_down_policy"],
    &["acl.enable_key_list_policy", "acl_enable_key_list_policy"],
    &["acl.token_ttl", "acl_ttl"],
    &[
        "acl.tokens.initial_management",
        "acl.tokens.master",
        "acl_master_token",
    ],
    &["tls.defaults.ca_file", "ca_file"],
    &["tls.defaults.ca_path", "ca_path"],
    &["tls.defaults.cert_file", "cert_file"],
    &["tls.defaults.key_file", "key_file"],
    &["tls.defaults.verify_incoming", "verify_incoming"],
    &["tls.defaults.verify_outgoing", "verify_outgoing"],
    &[
        "tls.internal_rpc.verify_server_hostname",
        "verify_server_hostname",
    ],
    &["ui_config.content_path", "ui_content_path"],
    &["ui_config.enabled", "ui"],
];

/// Each key's value, and the file that it comes from.
type ValuesInEffect<'a> = BTreeMap<String, (&'a str, SettingValue)>;

impl Sources {
    /// The files in the order in which they are merged.
    pub(super) fn merge_order(&self) -> Vec<&ConfigSource> {
        let is_defaults = |file: &&ConfigSource| Path::new(&file.name).ends_with(DEFAULTS_FILE);
        let (mut files, others): (Vec<_>, Vec<_>) = self.files.iter().partition(is_defaults);
        files.extend(others);
        files
    }

    /// One message for each value that another file replaces. Values may be secret, so they are not shown.
    pub fn overridden_values(&self) -> Vec<String> {
        let mut in_effect = ValuesInEffect::new();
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

        let of_tokens = TOKEN_KEYS.iter().map(|(_, keys)| keys);
        for keys in SPELLINGS.iter().chain(of_tokens) {
            messages.extend(overridden_spellings(keys, &in_effect));
        }
        messages
    }
}

fn overridden_spellings(keys: &[&str], in_effect: &ValuesInEffect<'_>) -> Vec<String> {
    let unset = SettingValue::Text(String::new());
    let mut given = keys
        .iter()
        .filter_map(|key| in_effect.get_key_value(*key))
        .filter(|(_, (_, value))| *value != unset);
    let Some((key, (file, value))) = given.next() else {
        return Vec::new();
    };

    given
        .filter(|(_, (other_file, other_value))| other_file != file && other_value != value)
        .map(|(other_key, (other_file, _))| {
            format!("{key} comes from {file}, which overrides {other_key} in {other_file}")
        })
        .collect()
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
    fn a_newer_key_overrides_its_older_name_in_any_other_file() {
        let old = r#"acl_default_policy = "deny" acl_token = "one" ui = true"#;
        let new = r#"acl { default_policy = "allow" tokens { default = "two" } } ui_config { enabled = true }"#;

        for files in [[("old", old), ("new", new)], [("new", new), ("old", old)]] {
            assert_eq!(
                sources(&files).overridden_values(),
                [
                    "acl.default_policy comes from new, which overrides acl_default_policy in old",
                    "acl.tokens.default comes from new, which overrides acl_token in old",
                ]
            );
        }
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
