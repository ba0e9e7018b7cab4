//! Where a process spends its processor time.

use std::collections::BTreeMap;
use std::time::Duration;

/// What looks at the threads of a process found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CpuSamples {
    /// The names of the functions on a stack, the innermost first, and how often that stack was found.
    pub stacks: BTreeMap<Vec<String>, u64>,
    /// The processor time that one look stands for.
    pub period: Duration,
    /// For how long the process was watched.
    pub length: Duration,
}
