//! A periodically run probe: an ordinary check, or one leaf of a check tree.

use super::first_run::FirstRun;
use super::interface::{CheckResult, HealthSetup, RunNumber};
use super::machine::STALL;
use super::streak::Streak;
use muster_model::{CheckDefinition, CheckStatus, Instant, Probe, Thresholds};
use std::sync::Arc;
use std::time::Duration;

/// The default timeout of script checks, as in Consul.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);

/// The default timeout of other checks, as in Consul.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The output of a tree's leaf before its first result.
pub(super) const NOT_RUN: &str = "not run yet";

/// What is run, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RunSpec {
    pub name: String,
    pub probe: Arc<Probe>,
    pub interval: Duration,
    pub timeout: Duration,
    /// How much output the check asks to be kept, in bytes, if it does; see [`HealthSetup::output_limit`].
    pub output_limit: Option<usize>,
    pub thresholds: Thresholds,
}

impl RunSpec {
    /// The run settings of a check. A leaf of `tree` inherits those that it does not set.
    pub fn of(
        check: &CheckDefinition,
        tree: Option<&CheckDefinition>,
        setup: &HealthSetup,
    ) -> RunSpec {
        let interval = match tree {
            Some(tree) if check.interval.is_zero() => tree.interval,
            Some(_) | None => check.interval,
        };
        let thresholds = match tree {
            Some(tree) if check.thresholds == Thresholds::default() => tree.thresholds,
            Some(_) | None => check.thresholds,
        };
        let timeout = check
            .timeout
            .or(tree.and_then(|tree| tree.timeout))
            .filter(|timeout| !timeout.is_zero());
        RunSpec {
            name: if check.name.is_empty() {
                check.id.clone()
            } else {
                check.name.clone()
            },
            probe: Arc::new(check.probe.clone()),
            interval: interval
                .max(setup.shortest_interval)
                .max(Duration::from_nanos(1)),
            timeout: timeout.unwrap_or_else(|| default_timeout(&check.probe)),
            output_limit: check
                .output_limit
                .or(tree.and_then(|tree| tree.output_limit)),
            thresholds,
        }
    }
}

fn default_timeout(probe: &Probe) -> Duration {
    match probe {
        Probe::Script { .. } | Probe::Docker { .. } => PROGRAM_TIMEOUT,
        Probe::Http(_)
        | Probe::Tcp { .. }
        | Probe::Udp { .. }
        | Probe::Grpc { .. }
        | Probe::H2Ping { .. }
        | Probe::Native(_)
        | Probe::Ttl { .. }
        | Probe::Alias { .. }
        | Probe::Tree(_)
        | Probe::Maintenance => TIMEOUT,
    }
}

/// Whether a leaf is waiting or running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LeafPhase {
    /// Waits for its next run.
    Waiting {
        /// When that is due.
        due: Instant,
    },
    /// A run is in progress.
    Running {
        run: RunNumber,
        started: Instant,
        /// When the run after it would be due.
        next: Instant,
    },
}

/// Whether the last failure counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailureBelief {
    None,
    /// It was reported so late that a stall of this agent may have caused it.
    LastFailure,
}

/// The effect of a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResultEffect {
    /// The result became the leaf's status.
    Stands,
    /// The result is below the threshold, or was discounted.
    Held,
}

/// The schedule and status of one probe.
#[derive(Debug, Clone)]
pub(super) struct Leaf {
    pub plan: RunSpec,
    pub phase: LeafPhase,
    pub verdict: CheckResult,
    pub streak: Streak,
    doubt: FailureBelief,
    /// The gap after the next run, if it differs from the interval.
    pause: Option<Duration>,
}

impl Leaf {
    pub fn new(plan: RunSpec, verdict: CheckResult, first: FirstRun) -> Leaf {
        let phase = LeafPhase::Waiting { due: first.due };
        Leaf {
            plan,
            phase,
            verdict,
            streak: Streak::default(),
            doubt: FailureBelief::None,
            pause: Some(first.second),
        }
    }

    /// The run in progress.
    pub fn run(&self) -> Option<RunNumber> {
        match self.phase {
            LeafPhase::Running { run, .. } => Some(run),
            LeafPhase::Waiting { .. } => None,
        }
    }

    /// When the next run is due, unless one is in progress.
    pub fn due(&self) -> Option<Instant> {
        match self.phase {
            LeafPhase::Waiting { due } => Some(due),
            LeafPhase::Running { .. } => None,
        }
    }

    /// When the next run is due, even if one is in progress.
    pub fn next(&self) -> Instant {
        match self.phase {
            LeafPhase::Waiting { due } => due,
            LeafPhase::Running { next, .. } => next,
        }
    }

    /// Begins the run that was due at `due`.
    pub fn start(&mut self, now: Instant, due: Instant, run: RunNumber) {
        let pause = self.pause.take().unwrap_or(self.plan.interval);
        self.phase = LeafPhase::Running {
            run,
            started: now,
            next: due + pause,
        };
    }

    /// Handles the current run's result. The schedule is fixed-rate, so run durations do not accumulate as drift.
    pub fn finish(&mut self, now: Instant, verdict: CheckResult) -> ResultEffect {
        let LeafPhase::Running { started, next, .. } = self.phase else {
            return ResultEffect::Held;
        };
        self.phase = LeafPhase::Waiting {
            due: on_beat(next, self.plan.interval, now),
        };
        let late = now.since(started) > self.plan.timeout + STALL;
        if late && verdict.status == CheckStatus::Critical && self.doubt == FailureBelief::None {
            self.doubt = FailureBelief::LastFailure;
            return ResultEffect::Held;
        }
        self.doubt = FailureBelief::None;
        let before = self.verdict.status;
        let status = match self.streak.count(verdict.status, &self.plan.thresholds) {
            // Failures that would make a passing check warn must not improve a critical one.
            Some(status) if verdict.status == CheckStatus::Critical => status.max(before),
            Some(status) => status,
            // The streak is too short to change the status, but the status is the same anyway.
            None if verdict.status == before => before,
            None if self.is_unheard() && !verdict.output.is_empty() => {
                // Explain in the output why a new check still has its initial status.
                self.verdict.output = format!("{}: {}", awaited(verdict.status), verdict.output);
                return ResultEffect::Stands;
            }
            None => return ResultEffect::Held,
        };
        self.verdict = CheckResult {
            status,
            output: verdict.output,
        };
        ResultEffect::Stands
    }

    fn is_unheard(&self) -> bool {
        self.verdict.output.is_empty() || self.verdict.output == NOT_RUN
    }
}

/// Describes the threshold that a result has not reached yet.
fn awaited(found: CheckStatus) -> &'static str {
    match found {
        CheckStatus::Passing | CheckStatus::Warning => {
            "not yet success_before_passing times in a row"
        }
        CheckStatus::Critical => "not yet failures_before_critical times in a row",
    }
}

/// `at`, or the first multiple of `interval` after it that is later than `now`.
fn on_beat(at: Instant, interval: Duration, now: Instant) -> Instant {
    if at > now {
        return at;
    }
    let interval = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX);
    let missed = now.as_nanos().saturating_sub(at.as_nanos()) / interval;
    Instant::from_nanos(
        at.as_nanos()
            .saturating_add(interval.saturating_mul(missed + 1)),
    )
}
