//! Warns of registered services whose checks prove little.

use muster_node::local::{LocalView, lint};
use std::collections::BTreeSet;

/// The most services that one agent process warns about.
const MAX_ENTRIES: usize = 256;

/// The services already warned about. They are keyed by name, because clients re-register often, each time with a new
/// ID.
#[derive(Default)]
pub(super) struct LintLog(BTreeSet<String>);

impl LintLog {
    /// Logs what `muster services lint` would report for the instance `id`, once per `name`.
    pub(super) fn warn(&mut self, id: &str, name: String, view: &LocalView) {
        if self.0.len() >= MAX_ENTRIES || self.0.contains(&name) {
            return;
        }
        // Checks that were registered separately count too.
        let checks = view
            .checks
            .values()
            .filter(|check| check.definition.service_id == id);
        let Some(finding) = lint(checks.map(|check| &*check.definition)) else {
            return;
        };
        tracing::warn!(service = id, "{finding}");
        self.0.insert(name);
        if self.0.len() == MAX_ENTRIES {
            tracing::warn!(
                "{MAX_ENTRIES} services had weak checks; no more are logged, `muster services lint` lists them all"
            );
        }
    }
}
