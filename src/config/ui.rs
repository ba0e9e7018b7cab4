//! `ui_config`, and its older spellings.

use super::load::DefaultsProfile;
use super::reader::SettingsReader;

/// The settings of the web UI.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UiSettings {
    /// `content_path`, with a slash at each end.
    pub content_path: String,
    /// `dashboard_url_templates.service`: an HTTP or HTTPS URL with placeholders.
    pub service_dashboard: Option<String>,
}

/// An unusable value is a warning: earlier releases accepted any, and an upgraded agent must start.
pub(super) fn ui(reader: &mut SettingsReader<'_>, profile: DefaultsProfile) -> Option<UiSettings> {
    if !reader.switch(
        "ui_config.enabled",
        reader.switch("ui", profile == DefaultsProfile::Dev),
    ) {
        return None;
    }
    let given = ["ui_config.content_path", "ui_content_path"]
        .map(|key| reader.settings.text(key).filter(|path| !path.is_empty()));
    let given = given
        .into_iter()
        .flatten()
        .next()
        .unwrap_or("ui")
        .to_owned();
    let mut path = given.trim_matches('/');
    let is_plain = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if !path.split('/').all(is_plain) || matches!(path.split('/').next(), Some("v1" | "debug")) {
        let rule = "must be a path of letters, digits, - and _ outside /v1/ and /debug/";
        reader.warnings.push(format!(
            "ui_config.content_path {given:?} {rule}; using /ui/"
        ));
        path = "ui";
    }
    let mut service_dashboard = None;
    for (name, url) in reader.settings.map("ui_config.dashboard_url_templates") {
        if name == "service" && (url.starts_with("https://") || url.starts_with("http://")) {
            service_dashboard = Some(url);
        } else if !url.is_empty() {
            let rule =
                "the only template is \"service\", and it must begin with http:// or https://";
            reader.warnings.push(format!(
                "ui_config.dashboard_url_templates.{name} is ignored: {rule}"
            ));
        }
    }
    Some(UiSettings {
        content_path: format!("/{path}/"),
        service_dashboard,
    })
}

#[cfg(test)]
mod tests {
    use crate::tests::parse;

    #[test]
    fn both_spellings_work_and_unusable_values_are_warnings() {
        let path = |text: &str| parse(text).unwrap().http.ui.map(|ui| ui.content_path);
        assert_eq!(
            [path(""), path("ui = true ui_config { enabled = false }")],
            [None, None]
        );
        assert_eq!(
            path(r#"ui = true ui_content_path = "a/b""#).unwrap(),
            "/a/b/"
        );
        for bad in [
            r#"content_path = "/v1/x""#,
            r#"content_path = "/""#,
            r#"dashboard_url_templates { service = "javascript:1" }"#,
        ] {
            let config = parse(&format!("ui_config {{ enabled = true {bad} }}")).unwrap();
            assert!(
                config
                    .warnings
                    .iter()
                    .any(|warning| warning.starts_with("ui_config.")),
                "{bad}"
            );
            assert_eq!(config.http.ui, parse("ui = true").unwrap().http.ui);
        }
    }
}
