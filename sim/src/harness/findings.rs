//! What a scenario found out about its run.

use crate::record::Violation;
use crate::world::now;
use std::collections::BTreeMap;

/// What a scenario found out about its run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// What was found wrong. Empty: nothing.
    pub violations: Vec<Violation>,
    /// What was counted: requests acknowledged, read, unknown, ...
    pub counts: BTreeMap<&'static str, u64>,
}

impl Findings {
    /// Of a script about the one promise `id`, which ends with the number of cases that it has tried, or with what
    /// went wrong.
    pub fn of_script(id: &'static str, ending: Result<u64, String>) -> Findings {
        match ending {
            Ok(cases) => Findings { violations: Vec::new(), counts: BTreeMap::from([("cases", cases)]) },
            Err(message) => Findings { violations: vec![Violation { id, message, at: now() }], counts: BTreeMap::new() },
        }
    }
}
