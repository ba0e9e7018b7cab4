//! CPU profiles.

use std::collections::BTreeMap;
use std::time::Duration;

/// The samples of one CPU profile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CpuSamples {
    /// Each sampled stack, as function names from the innermost, with its count.
    pub stacks: BTreeMap<Vec<String>, u64>,
    /// The CPU time that one sample represents.
    pub period: Duration,
    /// The duration of the profile.
    pub length: Duration,
}
