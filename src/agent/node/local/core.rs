//! Joins the registry, the check scheduler and anti-entropy. Each operation is one non-blocking step under one lock.

use super::NotStored;
use super::records::file_of;
use super::runs::{MAX_CONNECTIONS, MAX_PROGRAMS, RunStart, RunningChecks};

use muster_acl::Rights;
use muster_config::CheckTuning;
use muster_health::{self as health, CheckId, CheckResult, Checks, RunNumber};
use muster_model::simulation::audit;
use muster_model::simulation::if_planted;
use muster_model::{CheckStatus, Instant, Machine, Secret, Timestamp};
use muster_node::antientropy::{self, AntiEntropy};
use muster_node::local::{
    Effects, FileChange, Local, LocalChange, LocalError, LocalView, RecordFile, RecordFolder,
    TouchedRegistration,
};
use muster_runtime::OpenFiles;
use muster_state::{CatalogCommand, WriteOrder};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;

/// A TTL update that has changed its check's status.
pub struct StatusTurn {
    /// Completes after the attempt to persist it, so that a crash cannot undo an acknowledged update.
    pub kept: Option<oneshot::Receiver<NotStored>>,
    /// Completes after the attempt to sync it to the catalog.
    pub attempted: oneshot::Receiver<()>,
}

/// The time of a step, on both clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct StepTime {
    pub at: Instant,
    pub wall: Timestamp,
}

/// The three state machines and their pending outputs. `T` is the handle of a running check.
pub(super) struct LocalCore<T> {
    pub local: Local,
    checks: Checks,
    sync: AntiEntropy,
    pub runs: RunningChecks<T>,
    /// Check states to persist, the newest of each.
    states: BTreeMap<RecordFile, FileChange>,
    /// Waiters for the next write of these states. `None` once the writer has stopped.
    unkept: Option<Vec<oneshot::Sender<NotStored>>>,
    /// Pending catalog reads and writes.
    requests: Vec<CatalogRequest>,
    /// Services to deregister because they stayed critical.
    given_up: BTreeSet<Arc<str>>,
    /// Waiters for a sync attempt of these registrations.
    awaited: Vec<(Vec<TouchedRegistration>, oneshot::Sender<()>)>,
    /// When the driver next wakes by itself.
    wake_at: Option<Instant>,
    discard_output: bool,
}

/// A request from anti-entropy to the catalog.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum CatalogRequest {
    /// Read everything about this node.
    Fetch(antientropy::FetchId),
    /// Write this, with its registration's token if that has one.
    Write(
        antientropy::WriteId,
        WriteOrder,
        Box<CatalogCommand>,
        Option<Secret>,
    ),
}

/// Starts and cancels check runs for the state machines.
pub(super) trait RunExecutor {
    /// The handle of a run.
    type Held;
    fn begin(&self, start: RunStart) -> Self::Held;
    fn cancel(&self, held: Self::Held);
}

impl<T> LocalCore<T> {
    /// `files` limits how many checks run at once.
    pub fn new(
        local: Local,
        checks: health::HealthSetup,
        sync: antientropy::SyncSetup,
        now: StepTime,
        discard_output: bool,
        files: OpenFiles,
    ) -> LocalCore<T> {
        LocalCore {
            local,
            checks: Checks::new(checks),
            sync: AntiEntropy::new(now.at, sync),
            runs: RunningChecks::new(
                files.at_most(MAX_PROGRAMS, 32),
                files.at_most(MAX_CONNECTIONS, 8),
            ),
            states: BTreeMap::new(),
            unkept: Some(Vec::new()),
            requests: Vec::new(),
            given_up: BTreeSet::new(),
            awaited: Vec::new(),
            wake_at: None,
            discard_output,
        }
    }

    pub fn view(&self) -> &LocalView {
        self.local.view()
    }

    pub fn sync_status(&self) -> antientropy::SyncStatus {
        self.sync.status()
    }

    pub fn sync_obstacles(
        &self,
    ) -> std::collections::BTreeMap<Arc<str>, antientropy::SyncObstacle> {
        self.sync.obstacles()
    }

    /// Applies a requested change. The caller must already have written its files, except check states.
    ///
    /// Returns the registrations that may now be out of sync.
    pub fn change(
        &mut self,
        now: StepTime,
        change: LocalChange,
        executor: &impl RunExecutor<Held = T>,
    ) -> Result<Vec<TouchedRegistration>, LocalError> {
        let effects = self.local.apply(now.wall, self.without_output(change))?;
        let touched = effects.touched.clone();
        self.carry_out(now, effects, executor);
        Ok(touched)
    }

    /// Executes the effects of a change of the registry.
    pub fn carry_out(
        &mut self,
        now: StepTime,
        effects: Effects,
        executor: &impl RunExecutor<Held = T>,
    ) {
        let mut touched = Vec::new();
        let mut inputs = VecDeque::new();
        self.take(effects, &mut inputs, &mut touched);
        while let Some(mut input) = inputs.pop_front() {
            if let health::HealthInput::Forget(check) = &input {
                self.runs.forget(check);
            }
            self.refresh_verdict(&mut input);
            self.checks.handle(now.at, input);
            self.drain_checks(now, executor, &mut inputs, &mut touched);
        }
        audit("check statuses", || self.check_statuses());

        if !touched.is_empty() {
            self.tell(
                now,
                antientropy::SyncInput::Local {
                    view: self.local.view().clone(),
                    touched,
                },
            );
        }
    }

    /// The registry owns a check's status. An input that was queued before a `Watch` may have changed it since.
    fn refresh_verdict(&self, input: &mut health::HealthInput) {
        if_planted!("status-of-two-owners" => return);

        if let health::HealthInput::Watch {
            definition,
            verdict,
        } = input
            && let Some(check) = self.local.view().any_check(&definition.id)
        {
            verdict.status = check.status;
            verdict.output.clone_from(&check.output);
        }
    }

    /// Panics if the health machine would take a change of a status for none.
    fn check_statuses(&self) {
        for (id, check) in self.local.view().all_checks() {
            let watched = self.checks.status_of(id);
            assert!(
                watched.is_none_or(|it| it == check.status),
                "check {id} has two statuses"
            );
        }
    }

    /// Records the result of a run.
    pub fn done(
        &mut self,
        now: StepTime,
        check: CheckId,
        run: RunNumber,
        found: CheckResult,
        executor: &impl RunExecutor<Held = T>,
    ) {
        // Both machines ignore a run that was cancelled meanwhile.
        self.runs.done(now.at, run, |start| executor.begin(start));
        let verdict = self.kept(found);
        self.feed(
            now,
            health::HealthInput::Done {
                check,
                run,
                verdict,
            },
            executor,
        );
    }

    /// See [`Local::alias_tokens`].
    pub fn alias_tokens(&self) -> BTreeSet<Option<Secret>> {
        self.local.alias_tokens()
    }

    /// See [`Local::authorize_aliases`].
    pub fn authorize_aliases(
        &mut self,
        has_acls: bool,
        rights: imbl::OrdMap<Option<Secret>, Rights>,
    ) -> Effects {
        self.local.authorize_aliases(has_acls, rights)
    }

    /// Records the status of an alias check's target.
    pub fn targeted(
        &mut self,
        now: StepTime,
        check: CheckId,
        found: CheckResult,
        executor: &impl RunExecutor<Held = T>,
    ) {
        let verdict = self.kept(found);
        self.feed(
            now,
            health::HealthInput::Target { check, verdict },
            executor,
        );
    }

    fn feed(
        &mut self,
        now: StepTime,
        input: health::HealthInput,
        executor: &impl RunExecutor<Held = T>,
    ) {
        let effects = Effects {
            health: vec![input],
            ..Effects::default()
        };
        self.carry_out(now, effects, executor);
    }

    /// Handles all expired timers.
    pub fn turn(&mut self, now: StepTime, executor: &impl RunExecutor<Held = T>) {
        let (mut inputs, mut touched) = (VecDeque::new(), Vec::new());
        self.checks.handle_timeout(now.at);
        self.drain_checks(now, executor, &mut inputs, &mut touched);
        let effects = Effects {
            health: inputs.into(),
            touched,
            ..Effects::default()
        };
        self.carry_out(now, effects, executor);
        self.sync.handle_timeout(now.at);
        self.drain_sync(now);
    }

    /// Feeds an input to anti-entropy.
    pub fn tell(&mut self, now: StepTime, input: antientropy::SyncInput) {
        self.sync.handle(now.at, input);
        self.drain_sync(now);
    }

    /// Completes after a sync attempt for all of `touched`.
    pub fn attempted(&mut self, touched: Vec<TouchedRegistration>) -> oneshot::Receiver<()> {
        let (over, waiting) = oneshot::channel();
        self.awaited.push((touched, over));
        self.release_waiting();
        waiting
    }

    fn release_waiting(&mut self) {
        let sync = &self.sync;
        // Dropping the sender wakes its waiter. Senders without a waiter are dropped too.
        self.awaited.retain(|(touched, over)| {
            !over.is_closed() && !touched.iter().all(|touched| sync.is_attempted(touched))
        });
    }

    fn drain_checks(
        &mut self,
        now: StepTime,
        executor: &impl RunExecutor<Held = T>,
        inputs: &mut VecDeque<health::HealthInput>,
        touched: &mut Vec<TouchedRegistration>,
    ) {
        while let Some(output) = self.checks.poll_output() {
            match output {
                health::HealthOutput::Start {
                    check,
                    run,
                    probe,
                    timeout,
                    output_limit,
                } => {
                    self.runs.start(
                        now.at,
                        RunStart {
                            check,
                            run,
                            probe,
                            timeout,
                            output_limit,
                        },
                        |start| executor.begin(start),
                    );
                }
                health::HealthOutput::Cancel(run) => {
                    if let Some(held) = self.runs.cancel(now.at, run, |start| executor.begin(start))
                    {
                        executor.cancel(held);
                    }
                }
                health::HealthOutput::Changed { check, verdict } => {
                    let effects = self.local.settle(now.wall, &check, verdict);
                    self.take(effects, inputs, touched);
                }
                health::HealthOutput::GiveUp { service, .. } => drop(self.given_up.insert(service)),
            }
        }
    }

    fn drain_sync(&mut self, now: StepTime) {
        let mut retagged = false;
        while let Some(output) = self.sync.poll_output() {
            match output {
                antientropy::SyncOutput::Fetch(fetch) => {
                    self.requests.push(CatalogRequest::Fetch(fetch))
                }
                antientropy::SyncOutput::Write {
                    write,
                    order,
                    command,
                    token,
                } => {
                    self.requests.push(CatalogRequest::Write(
                        write,
                        order,
                        Box::new(command),
                        Secret::given(&token),
                    ));
                }
                antientropy::SyncOutput::TakeTags { service, tags } => {
                    self.local.take_tags(&service, tags);
                    retagged = true;
                }
                antientropy::SyncOutput::Refused {
                    subject,
                    reason,
                    is_denied: true,
                } => {
                    tracing::warn!(%subject, reason, "registration blocked by ACLs: it needs a token that may write it (docs/secure/acl.md)");
                }
                antientropy::SyncOutput::Refused {
                    subject,
                    reason,
                    is_denied: false,
                } => {
                    tracing::warn!(%subject, reason, "anti-entropy: the catalog rejects a local registration");
                }
            }
        }
        self.release_waiting();
        if retagged {
            self.tell(
                now,
                antientropy::SyncInput::Local {
                    view: self.local.view().clone(),
                    touched: Vec::new(),
                },
            );
        }
    }

    fn take(
        &mut self,
        effects: Effects,
        inputs: &mut VecDeque<health::HealthInput>,
        touched: &mut Vec<TouchedRegistration>,
    ) {
        let states = effects
            .files
            .into_iter()
            .filter(|change| file_of(change).folder == RecordFolder::States);
        self.states
            .extend(states.map(|change| (file_of(&change).clone(), change)));
        inputs.extend(effects.health);
        touched.extend(effects.touched);
    }

    fn without_output(&self, change: LocalChange) -> LocalChange {
        match change {
            LocalChange::Heartbeat { id, status, .. } if self.discard_output => {
                LocalChange::Heartbeat {
                    id,
                    status,
                    output: String::new(),
                }
            }
            change => change,
        }
    }

    fn kept(&self, verdict: CheckResult) -> CheckResult {
        if self.discard_output {
            CheckResult {
                output: String::new(),
                ..verdict
            }
        } else {
            verdict
        }
    }

    /// Records a TTL update. Returns what its response waits for if it changes the status.
    pub fn heartbeat(
        &mut self,
        now: StepTime,
        heartbeat: LocalChange,
        executor: &impl RunExecutor<Held = T>,
    ) -> Result<Option<StatusTurn>, LocalError> {
        let LocalChange::Heartbeat { id, .. } = &heartbeat else {
            return self.change(now, heartbeat, executor).map(|_| None);
        };
        let id = id.clone();

        let before = self.status(&id);
        self.change(now, heartbeat, executor)?;
        if self.status(&id) == before {
            return Ok(None);
        }

        // A tag check has no stored status, and no row of its own.
        if let Some(check) = self.view().tag_checks.get(id.as_str()) {
            let service = TouchedRegistration::Service(check.definition.service_id.as_str().into());
            return Ok(Some(StatusTurn {
                kept: None,
                attempted: self.attempted(vec![service]),
            }));
        }

        let kept = self.unkept.as_mut().map(|waiting| {
            let (kept, written) = oneshot::channel();
            // A hung disk must not accumulate waiters that have given up.
            waiting.retain(|other| !other.is_closed());
            waiting.push(kept);
            written
        });
        let attempted = self.attempted(vec![TouchedRegistration::Check(id.into())]);
        Ok(Some(StatusTurn { kept, attempted }))
    }

    fn status(&self, check: &str) -> Option<CheckStatus> {
        self.view().any_check(check).map(|check| check.status)
    }

    /// The waiters for the states that [`LocalCore::take_states`] returned in the same step. Drop them after the write.
    pub fn take_unkept(&mut self) -> Vec<oneshot::Sender<NotStored>> {
        self.unkept.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Marks the state writer as stopped until [`LocalCore::rest`]. Current waiters are released, and no new ones wait.
    pub fn stop_keeping(&mut self) {
        self.unkept = None;
    }

    /// Takes the check states to persist, in order. If there are any, the liveness record comes last.
    pub fn take_states(&mut self, now: StepTime) -> Vec<FileChange> {
        let mut states = std::mem::take(&mut self.states);
        let life = self.local.sign_of_life(now.wall);
        if let Some(life) = &life {
            // An older record whose write failed.
            states.remove(file_of(life));
        }
        states.into_values().chain(life).collect()
    }

    /// Requeues failed writes that have not been superseded, ahead of the next liveness record.
    pub fn put_back_states(&mut self, changes: Vec<FileChange>) {
        for change in changes {
            self.states
                .entry(file_of(&change).clone())
                .or_insert(change);
        }
    }

    pub fn has_states(&self) -> bool {
        !self.states.is_empty()
    }

    /// Sets the output limit, effective from each check's next run or TTL update.
    pub fn keep_output(
        &mut self,
        now: StepTime,
        tuning: &CheckTuning,
        executor: &impl RunExecutor<Held = T>,
    ) {
        self.discard_output = tuning.discard_output;
        self.feed(
            now,
            health::HealthInput::OutputLimit(tuning.output_max_size),
            executor,
        );
    }

    pub fn take_requests(&mut self) -> Vec<CatalogRequest> {
        std::mem::take(&mut self.requests)
    }

    /// Takes the services that stayed critical for too long.
    pub fn take_given_up(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.given_up)
    }

    /// All check states to persist at shutdown.
    pub fn rest(&mut self, now: StepTime) -> Vec<FileChange> {
        let effects = self
            .local
            .rest(now.wall, |check| self.checks.left(now.at, check));
        self.states.clear();
        effects.files
    }

    /// Whether the driver has work, or a timer that expires before its next wake-up.
    pub fn needs_driver(&self) -> bool {
        let idle = self.requests.is_empty() && self.given_up.is_empty();
        !idle
            || self
                .next_due()
                .is_some_and(|due| self.wake_at.is_none_or(|wake_at| due < wake_at))
    }

    /// Records and returns the driver's next wake-up.
    pub fn set_alarm(&mut self) -> Option<Instant> {
        self.wake_at = self.next_due();
        self.wake_at
    }

    fn next_due(&self) -> Option<Instant> {
        audit("registry", || self.local.check_invariants());
        audit("checks", || self.checks.check_invariants());
        audit("anti-entropy", || self.sync.check_invariants());
        let dues = [self.checks.poll_timeout(), self.sync.poll_timeout()];
        dues.into_iter().flatten().map(|deadline| deadline.at).min()
    }
}

#[cfg(test)]
mod tests;
