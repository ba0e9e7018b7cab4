//! The health state machine: inputs, outputs and timers.

use super::entry::{CheckEntry, CheckKind, CheckRuns, CriticalSince, TtlDeadline};
use super::first_run::{FirstRun, FirstRuns, shared_moment};
use super::interface::{CheckId, CheckResult, HealthInput, HealthOutput, HealthSetup, RunNumber};
use super::leaf::{Leaf, LeafPhase, ResultEffect, RunSpec};
use super::output::capped;
use super::timers::{CheckNumber, CheckTimers, TimerKind};
use muster_model::simulation::is_planted;
use muster_model::{
    CheckDefinition, CheckStatus, Deadline, Instant, Machine, Probe, VerdictSource,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// A timer handled later than this indicates a stall of this agent.
pub const STALL: Duration = Duration::from_secs(1);

/// Extra time for a TTL that expired during a stall, so that queued heartbeats can arrive.
pub const GRACE: Duration = Duration::from_secs(1);

/// Consul's minimum for `deregister_critical_service_after`.
pub const MIN_DEREGISTER_AFTER: Duration = Duration::from_secs(60);

/// How often deregistration is requested again while the service remains (Consul's reap interval).
pub const GIVE_UP_LOOK: Duration = Duration::from_secs(30);

/// The checks of one agent. The caller limits their number; each step is O(log n).
#[derive(Debug)]
pub struct Checks {
    setup: HealthSetup,
    rng: ChaCha8Rng,
    first_runs: FirstRuns,
    names: BTreeMap<CheckId, CheckNumber>,
    entries: BTreeMap<CheckNumber, CheckEntry>,
    timers: CheckTimers,
    next_ordinal: u64,
    next_run: u64,
    outputs: VecDeque<HealthOutput>,
}

impl Checks {
    /// No checks yet.
    pub fn new(setup: HealthSetup) -> Checks {
        Checks {
            setup,
            rng: ChaCha8Rng::seed_from_u64(setup.seed),
            first_runs: FirstRuns::default(),
            names: BTreeMap::new(),
            entries: BTreeMap::new(),
            timers: CheckTimers::default(),
            next_ordinal: 0,
            next_run: 0,
            outputs: VecDeque::new(),
        }
    }

    /// The number of tracked checks.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// A check's current result; `None` if it is not tracked.
    pub fn verdict(&self, check: &str) -> Option<&CheckResult> {
        Some(&self.entries[self.names.get(check)?].verdict)
    }

    /// The remaining TTL of a check, for persisting across restarts; `None` if it has expired or is not a TTL check.
    pub fn left(&self, now: Instant, check: &str) -> Option<Duration> {
        match &self.entries[self.names.get(check)?].kind {
            CheckKind::Ttl(ttl) => ttl.expires.map(|expires| expires.since(now)),
            CheckKind::Told | CheckKind::Runs(_) => None,
        }
    }

    /// The status against which a check's next result is compared.
    pub fn status_of(&self, check: &str) -> Option<CheckStatus> {
        Some(self.entries[self.names.get(check)?].verdict.status)
    }

    fn watch(&mut self, now: Instant, definition: Arc<CheckDefinition>, verdict: CheckResult) {
        let id: CheckId = definition.id.as_str().into();
        let ordinal = self.names.get(&id).copied().unwrap_or_else(|| {
            self.next_ordinal += 1;
            CheckNumber(self.next_ordinal)
        });
        let old = self.entries.remove(&ordinal);
        for (at, part) in old.iter().flat_map(CheckEntry::timers) {
            self.timers.remove(at, ordinal, part);
        }
        let (before, since) = match old {
            Some(old) => (Some(old.kind), old.critical.map(|critical| critical.since)),
            None => (None, None),
        };
        let kind = self.kind(now, &definition, &verdict, before);
        let mut entry = CheckEntry {
            id: id.clone(),
            definition,
            verdict,
            kind,
            critical: None,
        };
        if entry.verdict.status == CheckStatus::Critical {
            let since = since.unwrap_or(now);
            entry.critical = Some(CriticalSince {
                since,
                look: entry
                    .deregister_after()
                    .map(|deregister_after| (since + deregister_after).max(now)),
            });
        }
        for (at, part) in entry.timers() {
            self.timers.add(at, ordinal, part);
        }
        self.names.insert(id, ordinal);
        self.entries.insert(ordinal, entry);
    }

    fn kind(
        &mut self,
        now: Instant,
        check: &CheckDefinition,
        verdict: &CheckResult,
        before: Option<CheckKind>,
    ) -> CheckKind {
        let before = match before {
            Some(CheckKind::Runs(runs)) => Some(runs),
            Some(CheckKind::Ttl(_) | CheckKind::Told) | None => None,
        };
        match check.probe.source() {
            VerdictSource::News { ttl } => {
                self.cancel(before);
                let expires = now + ttl;
                CheckKind::Ttl(TtlDeadline {
                    ttl,
                    expires: Some(expires),
                    look: Some(expires),
                })
            }
            VerdictSource::Others => {
                self.cancel(before);
                CheckKind::Told
            }
            VerdictSource::Program | VerdictSource::Network | VerdictSource::Parts(_) => {
                CheckKind::Runs(self.runs(now, check, verdict, before))
            }
        }
    }

    fn runs(
        &mut self,
        now: Instant,
        check: &CheckDefinition,
        verdict: &CheckResult,
        before: Option<CheckRuns>,
    ) -> CheckRuns {
        // A check that is re-registered repeatedly must still get to run.
        let latest = before
            .as_ref()
            .and_then(|before| before.leaves.iter().map(Leaf::next).min());
        let (queue, checks) = (self.first_runs, self.entries.len());
        let is_vouched_for = check
            .initial
            .as_ref()
            .is_some_and(|status| *status != CheckStatus::Critical);
        let first_run = |plan: &RunSpec| {
            let first = match is_vouched_for {
                true => FirstRun::within(now, plan.interval, &mut self.rng),
                false => self.first_runs.place(now, plan.interval, &mut self.rng),
            };
            FirstRun {
                due: latest.map_or(first.due, |latest| first.due.min(latest.max(now))),
                ..first
            }
            .shared(plan.interval, checks)
        };
        let mut runs = CheckRuns::new(check, &self.setup, verdict, first_run);
        match before {
            Some(mut before) if before.is_like(&runs) => {
                // It is not new, so it needs no slot in the queue.
                self.first_runs = queue;
                if before
                    .verdict()
                    .is_some_and(|made| made.status != verdict.status)
                {
                    before
                        .leaves
                        .iter_mut()
                        .for_each(|leaf| leaf.verdict.status = verdict.status);
                }
                before
            }
            before => {
                if let (Some(before), [leaf]) = (&before, runs.leaves.as_mut_slice())
                    && let [counted] = before.leaves.as_slice()
                {
                    leaf.streak = counted.streak;
                }
                self.cancel(before);
                runs
            }
        }
    }

    fn cancel(&mut self, runs: Option<CheckRuns>) {
        let under_way = runs
            .iter()
            .flat_map(|runs| &runs.leaves)
            .filter_map(Leaf::run);
        self.outputs.extend(under_way.map(HealthOutput::Cancel));
    }

    fn forget(&mut self, id: &CheckId) {
        let Some(ordinal) = self.names.remove(id) else {
            return;
        };
        let entry = self
            .entries
            .remove(&ordinal)
            .expect("every name has a check");
        for (at, part) in entry.timers() {
            self.timers.remove(at, ordinal, part);
        }
        self.outputs.extend(entry.runs().map(HealthOutput::Cancel));
    }

    fn done(&mut self, now: Instant, id: &CheckId, run: RunNumber, found: CheckResult) {
        let Some(&ordinal) = self.names.get(id) else {
            return;
        };
        let entry = self
            .entries
            .get_mut(&ordinal)
            .expect("every name has a check");
        let CheckKind::Runs(runs) = &mut entry.kind else {
            return;
        };
        let Some(number) = runs.leaf_of(run) else {
            return;
        };
        let leaf = &mut runs.leaves[number];
        let outcome = leaf.finish(now, found);
        self.timers
            .add(leaf.next(), ordinal, TimerKind::Run(number));
        if outcome == ResultEffect::Stands
            && let Some(verdict) = runs.verdict()
        {
            self.settle(now, ordinal, verdict);
        }
    }

    fn heartbeat(&mut self, now: Instant, id: &CheckId, verdict: CheckResult) {
        let Some(&ordinal) = self.names.get(id) else {
            return;
        };
        let entry = self
            .entries
            .get_mut(&ordinal)
            .expect("every name has a check");
        let CheckKind::Ttl(ttl) = &mut entry.kind else {
            return;
        };
        let expires = now + ttl.ttl;
        ttl.expires = Some(expires);
        if ttl.look.is_none() {
            ttl.look = Some(expires);
            self.timers.add(expires, ordinal, TimerKind::Expiry);
        }
        let limit = self.setup.output_limit_of(entry.definition.output_limit);
        self.settle(
            now,
            ordinal,
            CheckResult {
                output: capped(verdict.output, limit),
                ..verdict
            },
        );
    }

    fn target(&mut self, now: Instant, id: &CheckId, verdict: CheckResult) {
        let Some(&ordinal) = self.names.get(id) else {
            return;
        };
        if matches!(self.entries[&ordinal].definition.probe, Probe::Alias { .. }) {
            self.settle(now, ordinal, verdict);
        }
    }

    /// Sets a check's result.
    fn settle(&mut self, now: Instant, ordinal: CheckNumber, verdict: CheckResult) {
        let entry = self
            .entries
            .get_mut(&ordinal)
            .expect("a check that is looked after");
        if entry.verdict == verdict {
            return;
        }
        match (entry.critical, verdict.status) {
            (None, CheckStatus::Critical) => {
                let look = entry
                    .deregister_after()
                    .map(|deregister_after| now + deregister_after);
                entry.critical = Some(CriticalSince { since: now, look });
                if let Some(look) = look {
                    self.timers.add(look, ordinal, TimerKind::GiveUp);
                }
            }
            (Some(critical), CheckStatus::Passing | CheckStatus::Warning) => {
                entry.critical = None;
                if let Some(look) = critical.look {
                    self.timers.remove(look, ordinal, TimerKind::GiveUp);
                }
            }
            (Some(_), CheckStatus::Critical)
            | (None, CheckStatus::Passing | CheckStatus::Warning) => {}
        }
        entry.verdict = verdict.clone();
        let check = entry.id.clone();
        self.outputs
            .push_back(HealthOutput::Changed { check, verdict });
    }

    fn run_is_due(&mut self, now: Instant, ordinal: CheckNumber, number: usize) {
        let checks = self.entries.len();
        let entry = self
            .entries
            .get_mut(&ordinal)
            .expect("what is due belongs to a check");
        let CheckKind::Runs(runs) = &mut entry.kind else {
            unreachable!("only what is run has runs due")
        };
        let leaf = &mut runs.leaves[number];
        let due = leaf.next();
        let late = now.since(due);
        if late > STALL {
            let spread = late.min(leaf.plan.interval);
            let due = now + spread.mul_f64(self.rng.random_range(0.0..1.0));
            let due =
                shared_moment(due, leaf.plan.interval, checks).max(now + Duration::from_nanos(1));
            leaf.phase = LeafPhase::Waiting { due };
            self.timers.add(due, ordinal, TimerKind::Run(number));
            return;
        }
        self.next_run += 1;
        let run = RunNumber(self.next_run);
        leaf.start(now, due, run);
        let plan = &leaf.plan;
        self.outputs.push_back(HealthOutput::Start {
            check: entry.id.clone(),
            run,
            probe: plan.probe.clone(),
            timeout: plan.timeout,
            output_limit: self.setup.output_limit_of(plan.output_limit),
        });
    }

    fn look_at_ttl(&mut self, now: Instant, ordinal: CheckNumber) {
        let entry = self
            .entries
            .get_mut(&ordinal)
            .expect("what is due belongs to a check");
        let CheckKind::Ttl(ttl) = &mut entry.kind else {
            unreachable!("only a TTL runs out")
        };
        let expires = ttl.expires.expect("what is looked at has not run out");
        let again = match now.since(expires) {
            _ if expires > now => Some(expires),
            late if late > STALL && !is_planted("hasty-ttl") => Some(now + GRACE),
            _ => None,
        };
        (ttl.expires, ttl.look) = (again, again);
        match again {
            Some(again) => self.timers.add(again, ordinal, TimerKind::Expiry),
            None => {
                let expired = entry.expired_result();
                self.settle(now, ordinal, expired);
            }
        }
    }

    fn look_at_critical(&mut self, now: Instant, ordinal: CheckNumber) {
        let entry = self
            .entries
            .get_mut(&ordinal)
            .expect("what is due belongs to a check");
        let deregister_after = entry
            .deregister_after()
            .expect("only a service that may be given up is looked at");
        let critical = entry
            .critical
            .as_mut()
            .expect("only what is critical is looked at");
        let late = now.since(critical.look.expect("a look was due"));
        if late > STALL {
            critical.since = now;
        }
        let ripe = critical.since + deregister_after;
        let again = if ripe > now { ripe } else { now + GIVE_UP_LOOK };
        critical.look = Some(again);
        self.timers.add(again, ordinal, TimerKind::GiveUp);
        if ripe <= now {
            let service = entry.definition.service_id.as_str().into();
            self.outputs.push_back(HealthOutput::GiveUp {
                check: entry.id.clone(),
                service,
            });
        }
    }
}

impl Machine for Checks {
    type Input = HealthInput;
    type Output = HealthOutput;

    fn handle(&mut self, now: Instant, input: HealthInput) {
        assert!(self.outputs.is_empty(), "outputs were not drained");
        match input {
            HealthInput::Watch {
                definition,
                verdict,
            } => self.watch(now, definition, verdict),
            HealthInput::Forget(id) => self.forget(&id),
            HealthInput::Done {
                check,
                run,
                verdict,
            } => self.done(now, &check, run, verdict),
            HealthInput::Heartbeat { check, verdict } => self.heartbeat(now, &check, verdict),
            HealthInput::OutputLimit(limit) => self.setup.output_limit = limit,
            HealthInput::Target { check, verdict } => self.target(now, &check, verdict),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        while let Some((ordinal, part)) = self.timers.pop(now) {
            match part {
                TimerKind::Run(number) => self.run_is_due(now, ordinal, number),
                TimerKind::Expiry => self.look_at_ttl(now, ordinal),
                TimerKind::GiveUp => self.look_at_critical(now, ordinal),
            }
        }
    }

    fn poll_output(&mut self) -> Option<HealthOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        self.timers
            .first()
            .map(|(at, reason)| Deadline { at, reason })
    }

    fn check_invariants(&self) {
        assert_eq!(
            self.names.len(),
            self.entries.len(),
            "every name has a check, every check a name"
        );
        let mut due = BTreeSet::new();
        let mut runs = BTreeSet::new();
        for (ordinal, entry) in &self.entries {
            assert_eq!(
                self.names.get(&entry.id),
                Some(ordinal),
                "a check is found by its name"
            );
            assert_eq!(
                entry.critical.is_some(),
                entry.verdict.status == CheckStatus::Critical,
                "what is critical is known to be"
            );
            due.extend(entry.timers().map(|(at, part)| (at, *ordinal, part)));
            for run in entry.runs() {
                assert!(
                    run.0 <= self.next_run && runs.insert(run),
                    "a run is under way once"
                );
            }
        }
        assert!(
            due.iter().eq(self.timers.iter()),
            "what checks wait for is what falls due"
        );
    }
}
