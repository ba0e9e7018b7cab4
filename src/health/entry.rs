//! The per-check state of the health state machine.

use super::first_run::FirstRun;
use super::interface::{CheckId, CheckResult, HealthSetup, RunNumber};
use super::leaf::{Leaf, NOT_RUN, RunSpec};
use super::machine::MIN_DEREGISTER_AFTER;
use super::output::expired;
use super::timers::TimerKind;
use super::tree::{TreeShape, spoken};
use muster_model::{CheckDefinition, CheckStatus, Instant, VerdictSource};
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct CheckEntry {
    pub id: CheckId,
    pub definition: Arc<CheckDefinition>,
    pub verdict: CheckResult,
    pub kind: CheckKind,
    pub critical: Option<CriticalSince>,
}

/// What determines a check's status.
#[derive(Debug)]
pub(super) enum CheckKind {
    /// Heartbeats from the service, due before each deadline.
    Ttl(TtlDeadline),
    /// Set externally: an alias, or the agent itself.
    Told,
    /// A check that is run.
    Runs(CheckRuns),
}

/// A TTL check's deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TtlDeadline {
    pub ttl: Duration,
    /// When it turns critical; `None` once it has.
    pub expires: Option<Instant>,
    /// When the timer fires. A heartbeat only moves `expires`, and the timer re-arms when it fires, so frequent
    /// heartbeats are cheap.
    pub look: Option<Instant>,
}

/// The probes of a check.
#[derive(Debug)]
pub(super) struct CheckRuns {
    pub shape: TreeShape,
    pub leaves: Vec<Leaf>,
}

/// A critical check whose service is deregistered if it stays critical.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CriticalSince {
    pub since: Instant,
    /// When to evaluate that next; `None` if the service is never deregistered.
    pub look: Option<Instant>,
}

impl CheckEntry {
    /// All of its pending timers.
    pub fn timers(&self) -> impl Iterator<Item = (Instant, TimerKind)> {
        let leaves = match &self.kind {
            CheckKind::Runs(runs) => runs.leaves.as_slice(),
            CheckKind::Ttl(_) | CheckKind::Told => &[],
        };
        let runs = leaves
            .iter()
            .enumerate()
            .filter_map(|(number, leaf)| Some((leaf.due()?, TimerKind::Run(number))));
        let look = match &self.kind {
            CheckKind::Ttl(ttl) => ttl.look,
            CheckKind::Runs(_) | CheckKind::Told => None,
        };
        let give_up = self.critical.and_then(|critical| critical.look);
        runs.chain(look.map(|at| (at, TimerKind::Expiry)))
            .chain(give_up.map(|at| (at, TimerKind::GiveUp)))
    }

    /// The runs in progress.
    pub fn runs(&self) -> impl Iterator<Item = RunNumber> {
        let leaves = match &self.kind {
            CheckKind::Runs(runs) => runs.leaves.as_slice(),
            CheckKind::Ttl(_) | CheckKind::Told => &[],
        };
        leaves.iter().filter_map(Leaf::run)
    }

    /// How long the service may stay critical, if that is limited.
    pub fn deregister_after(&self) -> Option<Duration> {
        let after = self
            .definition
            .deregister_after
            .filter(|after| !after.is_zero() && !self.definition.service_id.is_empty())?;
        Some(after.max(MIN_DEREGISTER_AFTER))
    }

    /// The check's result once its TTL has expired.
    pub fn expired_result(&self) -> CheckResult {
        CheckResult {
            status: CheckStatus::Critical,
            output: expired(&self.verdict.output),
        }
    }
}

impl CheckRuns {
    /// Builds a check's probes; `first_run` schedules each one's first run.
    pub fn new(
        check: &CheckDefinition,
        setup: &HealthSetup,
        verdict: &CheckResult,
        mut first_run: impl FnMut(&RunSpec) -> FirstRun,
    ) -> CheckRuns {
        let mut checks = Vec::new();
        let (shape, tree) = match check.probe.source() {
            VerdictSource::Parts(tree) => (TreeShape::of(tree, &mut checks), Some(check)),
            VerdictSource::News { .. }
            | VerdictSource::Others
            | VerdictSource::Program
            | VerdictSource::Network => {
                checks.push(check);
                (TreeShape::Leaf(0), None)
            }
        };
        let leaf = |leaf: &CheckDefinition| {
            let plan = RunSpec::of(leaf, tree, setup);
            let first_run = first_run(&plan);
            let before = match tree {
                Some(_) => CheckResult {
                    status: verdict.status,
                    output: NOT_RUN.to_owned(),
                },
                None => verdict.clone(),
            };
            Leaf::new(plan, before, first_run)
        };
        CheckRuns {
            shape,
            leaves: checks.into_iter().map(leaf).collect(),
        }
    }

    /// Whether both run the same probes with the same settings.
    pub fn is_like(&self, other: &CheckRuns) -> bool {
        self.shape == other.shape
            && self.leaves.len() == other.leaves.len()
            && self
                .leaves
                .iter()
                .zip(&other.leaves)
                .all(|(a, b)| a.plan == b.plan)
    }

    /// The leaf whose run this is.
    pub fn leaf_of(&self, run: RunNumber) -> Option<usize> {
        self.leaves.iter().position(|leaf| leaf.run() == Some(run))
    }

    /// The status derived from the leaves; `None` if there are none.
    pub fn verdict(&self) -> Option<CheckResult> {
        let decider = self
            .shape
            .decider(&|leaf| self.leaves[leaf].verdict.status)?;
        let leaf = &self.leaves[decider];
        Some(match self.shape {
            TreeShape::Leaf(_) => leaf.verdict.clone(),
            TreeShape::All(_) | TreeShape::Any(_) => spoken(&leaf.plan.name, &leaf.verdict),
        })
    }
}
