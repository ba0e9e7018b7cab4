//! What `PUT /v1/agent/reload` tells. Consul's answer has no body, so the lists of keys are headers, and a document
//! only for a client that asks for one.

use crate::config::ChangedKeys;
use serde::{Deserialize, Serialize};

/// The body of a request that wants a [`ReloadReport`]. Consul and older releases overlook it.
pub const REPORT_REQUEST: &str = r#"{"Report":true}"#;

/// What is listed as changed when the files of certificates or keys hold something else than before.
pub const CERTIFICATES: &str = "certificates";

/// Proxies refuse a head of more than 4 KiB.
const MAX_WARNING_HEADER: usize = 2_000;

/// What a reload did, by the dotted names of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReloadReport {
    /// Taken over.
    pub changed: Vec<String>,
    /// Not as they were at the start; they take effect at the next.
    pub needs_restart: Vec<String>,
    /// Changed, and without effect in this release.
    pub ignored: Vec<String>,
    /// What was taken over although it may not be what the operator wants.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl ReloadReport {
    /// Whether the body of a request asks for the report. Any other body is overlooked, as Consul does.
    pub fn is_asked_by(body: &[u8]) -> bool {
        serde_json::from_slice::<serde_json::Value>(body).is_ok_and(|request| request["Report"] == true)
    }

    /// The lists that are not empty, as names and values of headers.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let lists = [
            ("x-muster-reload-changed", &self.changed),
            ("x-muster-reload-needs-restart", &self.needs_restart),
            ("x-muster-reload-ignored", &self.ignored),
        ];
        let printable = |letter: char| if (' '..='~').contains(&letter) { letter } else { '?' };
        let warnings = ("x-muster-reload-warnings", self.warnings.join("; ").chars().map(printable).take(MAX_WARNING_HEADER).collect());
        lists.into_iter().map(|(name, keys)| (name, keys.join(", "))).chain([warnings]).filter(|(_, value)| !value.is_empty())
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
