//! The result of `PUT /v1/agent/reload`. Consul's response has no body, so the key lists are sent as headers, and as
//! JSON only on request.

use muster_config::ChangedKeys;
use serde::{Deserialize, Serialize};

/// The body of a request that wants a [`ReloadReport`]. Consul ignores it.
pub const REPORT_REQUEST: &str = r#"{"Report":true}"#;

/// Listed as changed when the content of a certificate or key file has changed.
pub const CERTIFICATES: &str = "certificates";

/// HTTP proxies reject more than 4 KiB of headers.
const MAX_WARNING_HEADER: usize = 2_000;

/// What a reload did, by the dotted names of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReloadReport {
    /// Changed and applied.
    pub changed: Vec<String>,
    /// Changed since startup; these take effect after a restart.
    pub needs_restart: Vec<String>,
    /// Changed, and without effect in this release.
    pub ignored: Vec<String>,
    /// Warnings about the applied configuration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl ReloadReport {
    /// Whether the body of a request asks for the report. Any other body is ignored, as Consul does.
    pub fn is_asked_by(body: &[u8]) -> bool {
        serde_json::from_slice::<serde_json::Value>(body)
            .is_ok_and(|request| request["Report"] == true)
    }

    /// The lists that are not empty, as names and values of headers.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let lists = [
            ("x-muster-reload-changed", &self.changed),
            ("x-muster-reload-needs-restart", &self.needs_restart),
            ("x-muster-reload-ignored", &self.ignored),
        ];
        let printable = |letter: char| {
            if (' '..='~').contains(&letter) {
                letter
            } else {
                '?'
            }
        };
        let warnings = (
            "x-muster-reload-warnings",
            self.warnings
                .join("; ")
                .chars()
                .map(printable)
                .take(MAX_WARNING_HEADER)
                .collect(),
        );
        lists
            .into_iter()
            .map(|(name, keys)| (name, keys.join(", ")))
            .chain([warnings])
            .filter(|(_, value)| !value.is_empty())
    }
}

impl From<ChangedKeys> for ReloadReport {
    fn from(changes: ChangedKeys) -> ReloadReport {
        let owned = |keys: Vec<&str>| keys.into_iter().map(str::to_owned).collect();
        ReloadReport {
            changed: owned(changes.live),
            needs_restart: owned(changes.at_restart),
            ignored: owned(changes.ignored),
            warnings: changes.warnings,
        }
    }
}
