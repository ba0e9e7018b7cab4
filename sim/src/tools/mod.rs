//! Tools on top of the scenarios: parallel runs, shrinking, explanations, regression plans and measurements.

pub mod explain;
pub(crate) mod fault_names;
pub mod mass_restart;
pub mod parallel;
pub mod regressions;
pub(crate) mod search;
pub(crate) mod serve;
pub mod shrink;
pub mod what_if;
