//! Constraints that a scenario puts on its generated plans.

use crate::FaultKind;

/// Overrides that apply to all seeds of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScenarioOverrides {
    /// The number of servers; `None`: random.
    pub servers: Option<u16>,
    /// The kinds of faults; empty: random.
    pub kinds: &'static [FaultKind],
    /// Kinds that are generated and then omitted, so that the others keep their times.
    pub without: &'static [FaultKind],
    /// The snapshot settings.
    pub logs: Logs,
    /// Whether its plans have only the basic features, and no runbooks.
    pub is_basic: bool,
}

/// The snapshot settings of the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Logs {
    /// Chosen by the seed.
    Drawn,
    /// A snapshot every 500 ms and almost no trailing log, so that a returning server has to install a snapshot.
    Short,
}

impl ScenarioOverrides {
    /// No overrides.
    pub const NONE: ScenarioOverrides = ScenarioOverrides {
        servers: None,
        kinds: &[],
        without: &[],
        logs: Logs::Drawn,
        is_basic: false,
    };

    /// Whether the seed alone chooses the kinds of faults.
    pub fn are_faults_free(&self) -> bool {
        self.kinds.is_empty() && self.without.is_empty()
    }

    /// Only these kinds of faults.
    pub const fn only(kinds: &'static [FaultKind]) -> ScenarioOverrides {
        ScenarioOverrides {
            kinds,
            ..ScenarioOverrides::NONE
        }
    }
}
