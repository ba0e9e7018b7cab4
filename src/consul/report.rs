//! What an import takes, leaves out and refuses.

use serde::{Deserialize, Serialize};

/// Further reasons are counted in one line.
const MAX_LINES: usize = 100;

/// What an import does with rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ImportAction {
    /// They are imported.
    Taken,
    /// The import succeeds without them.
    LeftOut,
    /// They fail the whole import.
    Refused,
}

/// Rows that are treated alike.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImportLine {
    /// What happens to them.
    pub action: ImportAction,
    /// Their kind, such as `keys`.
    pub rows: String,
    /// Their number.
    pub count: u64,
    /// Why they are not taken.
    pub reason: String,
}

/// The account of one import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportReport(pub Vec<ImportLine>);

impl ImportReport {
    /// Counts `count` rows of the kind `rows`, which got `action` for `reason`.
    pub fn add(&mut self, action: ImportAction, rows: &str, count: usize, reason: &str) {
        let reason = if self.0.len() >= MAX_LINES && action == ImportAction::Refused {
            "further reasons"
        } else {
            reason
        };
        match self
            .0
            .iter_mut()
            .find(|line| (line.action, &*line.rows, &*line.reason) == (action, rows, reason))
        {
            Some(line) => line.count += count as u64,
            None if count == 0 => {}
            None => self.0.push(ImportLine {
                action,
                rows: rows.to_owned(),
                count: count as u64,
                reason: reason.to_owned(),
            }),
        }
    }

    /// The lines with `action`, as text.
    pub fn texts(&self, action: ImportAction) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .filter(move |line| line.action == action)
            .map(|line| format!("{} ({}): {}", line.rows, line.count, line.reason))
    }

    /// Fails if any rows are refused.
    ///
    /// # Errors
    /// The first reasons.
    pub fn check(&self) -> Result<(), String> {
        match self
            .texts(ImportAction::Refused)
            .take(3)
            .collect::<Vec<_>>()
            .join("; ")
        {
            none if none.is_empty() => Ok(()),
            why => Err(format!(
                "cannot import Consul's {why}. Nothing was changed; 'muster snapshot inspect' lists every reason"
            )),
        }
    }
}
