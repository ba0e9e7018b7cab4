//! The table of keys as a part of `docs/reference/configuration.md`.

use super::{ConfigKey, KeyEffect, ValueType, all};
use crate::Flag;
use std::fmt::Write;

/// The keys with an effect, as a Markdown table.
pub fn key_reference() -> String {
    let mut keys: Vec<&ConfigKey> = all().collect();
    keys.sort_by_key(|key| key.path);
    let mut text =
        "| key | type | default | reload | meaning |\n|---|---|---|---|---|\n".to_owned();
    for key in keys {
        let (reload, about) = match key.effect {
            KeyEffect::Live => ("yes", key.about.to_owned()),
            KeyEffect::Used => ("", key.about.to_owned()),
            KeyEffect::NotYet => continue,
        };
        let flag = Flag::all().iter().find(|flag| flag.key().path == key.path);
        let flag = flag
            .map(|flag| format!(" (`-{}`)", flag.name))
            .unwrap_or_default();
        let default = if key.default.is_empty() {
            String::new()
        } else {
            format!("`{}`", key.default)
        };
        _ = writeln!(
            text,
            "| `{}`{flag} | {} | {default} | {reload} | {about} |",
            key.path,
            type_name(key.kind)
        );
    }
    text
}

fn type_name(kind: ValueType) -> &'static str {
    match kind {
        ValueType::Bool => "boolean",
        ValueType::Int => "integer",
        ValueType::Float => "number",
        ValueType::Text => "string",
        ValueType::Span => "duration",
        ValueType::Texts => "list of strings",
        ValueType::TextMap => "map of strings",
        ValueType::Services
        | ValueType::Checks
        | ValueType::Watches
        | ValueType::Proxies
        | ValueType::Open => "blocks",
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyEffect, ValueType, all};
    use crate::MergedSettings;
    use crate::tests::parse;

    /// Enables the features that some keys depend on.
    const BASE: &str =
        r#"server = true log_file = "/l" enable_syslog = true backup { dir = "/b" }"#;

    #[test]
    fn setting_a_key_to_its_documented_default_changes_nothing() {
        let of = |text: &str| {
            let mut config = parse(text).unwrap();
            // Only a stated value loosens the cluster's ACL mode.
            config.acl.stated_loose = [false; 3];
            config.given = MergedSettings::default();
            config
        };
        for key in all().filter(|key| !key.default.is_empty()) {
            let is_text = matches!(key.kind, ValueType::Text | ValueType::Span);
            let value = if is_text {
                format!("{:?}", key.default)
            } else {
                key.default.to_owned()
            };
            let setting = format!(
                "{} = {value} {}",
                key.path.replace('.', " { "),
                "}".repeat(key.path.matches('.').count())
            );
            let base = if BASE.contains(&format!("{} =", key.path)) {
                ""
            } else {
                BASE
            };
            assert!(of(&format!("{base}\n{setting}")) == of(base), "{setting}");
        }
    }

    #[test]
    fn every_key_with_an_effect_says_what_it_means() {
        for key in all().filter(|key| matches!(key.effect, KeyEffect::Used | KeyEffect::Live)) {
            assert!(
                !key.about.is_empty() && !key.about.contains('|'),
                "{}",
                key.path
            );
        }
    }
}
