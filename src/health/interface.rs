//! The inputs and outputs of the health state machine.

use muster_model::{CheckDefinition, CheckStatus, Probe};
use std::sync::Arc;
use std::time::Duration;

/// A check's id, unique on the agent.
pub type CheckId = Arc<str>;

/// Identifies one run of one check. Numbers increase and are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunNumber(pub u64);

/// The status and output of a check, from a run or an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckResult {
    /// Passing, warning or critical.
    pub status: CheckStatus,
    /// A run's output is already within its limit; a heartbeat's is truncated by the state machine.
    pub output: String,
}

/// The configuration of the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealthSetup {
    /// Shorter intervals are raised to this (Consul: 1 s).
    pub shortest_interval: Duration,
    /// Maximum output stored per check, in bytes (`check_output_max_size`); a check may ask for less.
    pub output_limit: usize,
    /// The seed of all its randomness.
    pub seed: u64,
}

impl HealthSetup {
    /// Consul's defaults.
    pub const fn consul(seed: u64) -> HealthSetup {
        HealthSetup {
            shortest_interval: Duration::from_secs(1),
            output_limit: 4096,
            seed,
        }
    }

    /// The output limit of a check that requests `own`. The smaller limit wins, as in Consul.
    pub(super) fn output_limit_of(&self, own: Option<usize>) -> usize {
        own.map_or(self.output_limit, |own| own.min(self.output_limit))
    }
}

/// An input of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HealthInput {
    /// Starts tracking a check. One with the same ID is replaced and takes the status given here, but keeps its streak
    /// and the time since it turned critical. If probe, timeout and interval are unchanged, its schedule is
    /// undisturbed. Otherwise the current run is cancelled, and the next is due no later than it would have been.
    Watch {
        /// The check's definition.
        definition: Arc<CheckDefinition>,
        /// The status before the first result: from the definition, or restored after a restart.
        verdict: CheckResult,
    },
    /// Forgets a check; its run is cancelled.
    Forget(CheckId),
    /// A run has finished. Ignored if that run is no longer in progress.
    Done {
        /// The check that ran.
        check: CheckId,
        /// The run that ended.
        run: RunNumber,
        /// The run's result.
        verdict: CheckResult,
    },
    /// Updates a TTL check. Ignored for other kinds.
    Heartbeat {
        /// The TTL check that its service reports to.
        check: CheckId,
        /// The reported status and output.
        verdict: CheckResult,
    },
    /// Sets the output limit of all checks, in bytes, from their next result on (`check_output_max_size` after a
    /// reload).
    OutputLimit(usize),
    /// Reports the status of an alias check's target. Ignored for other kinds.
    Target {
        /// Which alias check.
        check: CheckId,
        /// The target's status.
        verdict: CheckResult,
    },
}

/// An output of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HealthOutput {
    /// Run a check and report [`HealthInput::Done`]. The driver stops a run after `timeout` and reports that as its
    /// kind of check does. A tree has at most one run in progress per leaf; any other check has one.
    Start {
        /// The check to run.
        check: CheckId,
        /// Which run.
        run: RunNumber,
        /// The probe to run. Never a passive one (`Ttl`, `Alias`, `Maintenance`) or a tree.
        probe: Arc<Probe>,
        /// The run's timeout.
        timeout: Duration,
        /// Maximum output to keep, in bytes.
        output_limit: usize,
    },
    /// Stop a run and report nothing.
    Cancel(RunNumber),
    /// A check's status or output changed. Never repeats the same result.
    Changed {
        /// The check whose status or output changed.
        check: CheckId,
        /// The new status and output.
        verdict: CheckResult,
    },
    /// A check has been critical for too long: deregister its service. Repeated every 30 s while that lasts.
    GiveUp {
        /// The check that was critical for too long.
        check: CheckId,
        /// The service's id.
        service: Arc<str>,
    },
}
