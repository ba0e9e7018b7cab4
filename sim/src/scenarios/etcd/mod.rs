//! etcd's published correctness bugs, each with its counterpart here: a scenario with the faults that exposed it and
//! the invariants that would detect it, or the reason why it cannot happen.

mod record;

pub use record::RECORD;

use crate::scenarios::Scenario;
use sim_plan::{FaultKind, Logs, ScenarioOverrides};

/// A published bug of etcd.
#[derive(Debug, Clone, Copy)]
pub struct Bug {
    /// The etcd issue number.
    pub number: u32,
    /// A description of the bug.
    pub what: &'static str,
    /// How Muster is tested against it.
    pub counterpart: Counterpart,
}

/// How Muster is tested against a bug.
#[derive(Debug, Clone, Copy)]
pub enum Counterpart {
    /// A scenario that would expose the bug in Muster.
    Runs(Runs),
    /// The bug cannot happen in Muster, for this reason.
    None(&'static str),
}

/// A scenario that would expose the same kind of bug.
#[derive(Debug, Clone, Copy)]
pub struct Runs {
    /// The name for `--scenario`.
    pub name: &'static str,
    /// The base scenario.
    pub scenario: &'static str,
    /// The faults and log settings to use.
    pub overrides: ScenarioOverrides,
    /// The invariants that would be violated.
    pub checked_by: &'static [&'static str],
    /// The equivalent situation in Muster.
    pub about: &'static str,
}

impl Runs {
    /// The scenario with these overrides.
    ///
    /// # Panics
    /// If the base scenario does not exist.
    pub fn scenario(&self) -> Scenario {
        let base = Scenario::named(self.scenario).expect("the record names existing scenarios");
        base.under(self.name, self.about, self.overrides)
    }
}

/// The etcd scenario called `name`.
pub fn named(name: &str) -> Option<Scenario> {
    runs()
        .find(|runs| runs.name == name)
        .map(|runs| runs.scenario())
}

/// The scenario called `name`, whether an etcd scenario or any other.
pub fn find(name: &str) -> Option<Scenario> {
    Scenario::named(name).or_else(|| named(name))
}

/// All etcd scenarios, by issue number.
pub fn runs() -> impl Iterator<Item = &'static Runs> {
    RECORD.iter().filter_map(|bug| match &bug.counterpart {
        Counterpart::Runs(runs) => Some(runs),
        Counterpart::None(_) => None,
    })
}

/// These faults, with random servers and log settings.
const fn under(kinds: &'static [FaultKind]) -> ScenarioOverrides {
    ScenarioOverrides::only(kinds)
}

const fn on_short_logs(kinds: &'static [FaultKind]) -> ScenarioOverrides {
    ScenarioOverrides {
        logs: Logs::Short,
        ..ScenarioOverrides::only(kinds)
    }
}

#[cfg(test)]
mod tests {
    use super::{Counterpart, RECORD, find, named, runs};
    use crate::scenarios::ALL;
    use std::collections::BTreeSet;

    #[test]
    fn every_bug_is_named_once_and_says_what_stands_against_it() {
        let numbers: BTreeSet<u32> = RECORD.iter().map(|bug| bug.number).collect();
        assert_eq!(numbers.len(), RECORD.len());
        for bug in RECORD {
            match bug.counterpart {
                Counterpart::Runs(runs) => {
                    assert_eq!(runs.name, format!("etcd-{}", bug.number));
                    assert!(
                        !runs.checked_by.is_empty() && !runs.overrides.kinds.is_empty(),
                        "{}",
                        bug.number
                    );
                }
                Counterpart::None(why) => assert!(why.len() > 20, "{}", bug.number),
            }
        }
    }

    #[test]
    fn every_run_can_be_run_by_its_name_which_no_other_scenario_has() {
        for runs in runs() {
            assert_eq!(named(runs.name).unwrap().overrides, runs.overrides);
            assert_eq!(find(runs.name).unwrap().name, runs.name);
            assert!(ALL.iter().all(|scenario| scenario.name != runs.name));
        }
    }
}
