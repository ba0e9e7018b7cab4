//! What a scenario asks of its runs beyond what their seeds draw.

use crate::plan::fault_kind::FaultKind;

/// A slant, the same in all runs of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScenarioOverrides {
    /// How many servers there are; `None`: as drawn.
    pub servers: Option<u8>,
    /// The kinds of faults; none: as drawn.
    pub kinds: &'static [FaultKind],
    /// Kinds that are drawn, and then left out.
    pub without: &'static [FaultKind],
    /// How servers handle their logs.
    pub logs: Logs,
}

/// How servers handle their logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Logs {
    /// As the seed has drawn it.
    Drawn,
    /// A snapshot every half a second as long as anything happens, and next to no entries behind it: a server that
    /// comes back has to be sent one, and remembers nothing of what was before.
    Short,
}

impl ScenarioOverrides {
    /// All as drawn.
    pub const NONE: ScenarioOverrides = ScenarioOverrides { servers: None, kinds: &[], without: &[], logs: Logs::Drawn };

    /// Only these kinds of faults.
    pub const fn only(kinds: &'static [FaultKind]) -> ScenarioOverrides {
        ScenarioOverrides { kinds, ..ScenarioOverrides::NONE }
    }
}
