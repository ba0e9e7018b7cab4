//! The result of a scenario.

use sim_record::Violation;
use sim_record::judgements::judged;
use sim_world::now;
use std::collections::BTreeMap;

/// Violations and counters. The `Debug` text is hashed into the trace, so renaming a field changes every hash.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Empty if the run passed.
    pub violations: Vec<Violation>,
    /// Counters for the report, such as acknowledged or unknown requests.
    pub counts: BTreeMap<&'static str, u64>,
}

impl Findings {
    /// Adds the findings of another workload of the same run.
    pub(crate) fn merge(&mut self, other: Findings) {
        self.violations.extend(other.violations);
        for (name, count) in other.counts {
            let sum = self.counts.entry(name).or_default();
            *sum = sum.saturating_add(count);
        }
    }

    /// The result of a script that tests the one invariant `id`: the number of cases tried, or a failure message.
    pub fn of_script(id: &'static str, ending: Result<u64, String>) -> Findings {
        judged(id, ending.as_ref().map_or(1, |cases| *cases as usize));

        match ending {
            Ok(cases) => Findings {
                violations: Vec::new(),
                counts: BTreeMap::from([("cases", cases)]),
            },
            Err(message) => Findings {
                violations: vec![Violation {
                    id,
                    message,
                    at: now(),
                }],
                counts: BTreeMap::new(),
            },
        }
    }
}
