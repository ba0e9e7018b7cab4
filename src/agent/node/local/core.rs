//! The registry, the machine of checks and anti-entropy, joined. Everything here happens in one step, under one lock,
//! and waits for nothing.

use super::records::file_of;
use super::runs::{MAX_CONNECTIONS, MAX_PROGRAMS, RunStart, RunningChecks};
use crate::acl::Denial;
use crate::acl::Rights;
use crate::config::CheckTuning;
use crate::health::{self, CheckId, CheckResult, Checks, RunNumber};
use crate::logic::antientropy::{self, AntiEntropy};
use crate::logic::local::{Effects, FileChange, Local, LocalChange, LocalError, LocalView, RecordFile, RecordFolder, TouchedRegistration};
use crate::model::{CheckStatus, Instant, Machine, Secret, Timestamp};
use crate::runtime::OpenFiles;
use crate::state::{CatalogCommand, WriteOrder};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;

/// The time of a step, on both clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct StepTime {
    pub at: Instant,
    pub wall: Timestamp,
}

/// The three machines and what they have decided. `T` is what a run under way is held by.
pub(super) struct LocalCore<T> {
    pub local: Local,
    checks: Checks,
    sync: AntiEntropy,
    pub runs: RunningChecks<T>,
    /// Check states to be written, the newest of each.
    states: BTreeMap<RecordFile, FileChange>,
    /// Who waits until these are on disk, or that was tried; `None` once nobody writes them any more until the end.
    unkept: Option<Vec<oneshot::Sender<()>>>,
    /// What is to be asked of, or written to, the catalog.
    requests: Vec<CatalogRequest>,
    /// Services to be deregistered because they stayed critical.
    given_up: BTreeSet<Arc<str>>,
    /// Who waits until the catalog was told of something, or that was tried.
    awaited: Vec<(Vec<TouchedRegistration>, oneshot::Sender<()>)>,
    /// When the driver looks again without being woken.
    wake_at: Option<Instant>,
    discard_output: bool,
}

/// Something anti-entropy wants of the catalog.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum CatalogRequest {
    /// To know everything about the node.
    Fetch(antientropy::FetchId),
    /// To have this written, with the token of its registration if that has one.
    Write(antientropy::WriteId, WriteOrder, Box<CatalogCommand>, Option<Secret>),
}

/// How the machines make runs begin and end.
pub(super) trait RunExecutor {
    /// What a run under way is held by.
    type Held;
    /// A run begins.
    fn begin(&self, start: RunStart) -> Self::Held;
    /// A run is not wanted any more.
    fn cancel(&self, held: Self::Held);
}

impl<T> LocalCore<T> {
    /// The machines as they begin. `files` bounds how many checks run at once.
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
            runs: RunningChecks::new(files.at_most(MAX_PROGRAMS, 32), files.at_most(MAX_CONNECTIONS, 8)),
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

    /// How far the catalog follows.
    pub fn sync_status(&self) -> antientropy::SyncStatus {
        self.sync.status()
    }

    /// Makes a change that was asked for. Its files, but for states, are the caller's to write, before.
    ///
    /// What the catalog may have wrong now.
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

    /// Carries out what a change of the registry asks for.
    pub fn carry_out(&mut self, now: StepTime, effects: Effects, executor: &impl RunExecutor<Held = T>) {
        let mut touched = Vec::new();
        let mut inputs = VecDeque::new();
        self.take(effects, &mut inputs, &mut touched);
        while let Some(input) = inputs.pop_front() {
            if let health::HealthInput::Forget(check) = &input {
                self.runs.forget(check);
            }
            self.checks.handle(now.at, input);
            self.drain_checks(now, executor, &mut inputs, &mut touched);
        }
        if !touched.is_empty() {
            self.tell(now, antientropy::SyncInput::Local { view: self.local.view().clone(), touched });
        }
    }

    /// A run is over.
    pub fn done(&mut self, now: StepTime, check: CheckId, run: RunNumber, found: CheckResult, executor: &impl RunExecutor<Held = T>) {
        // One that was cancelled meanwhile is known no more, here or there.
        self.runs.done(now.at, run, |start| executor.begin(start));
        let verdict = self.kept(found);
        self.feed(now, health::HealthInput::Done { check, run, verdict }, executor);
    }

    /// See [`Local::alias_tokens`].
    pub fn alias_tokens(&self) -> BTreeSet<Option<Secret>> {
        self.local.alias_tokens()
    }

    /// See [`Local::authorize_aliases`].
    pub fn authorize_aliases(&mut self, has_acls: bool, rights: imbl::OrdMap<Option<Secret>, Rights>) -> Effects {
        self.local.authorize_aliases(has_acls, rights)
    }

    /// An alias check's target stands so.
    pub fn targeted(&mut self, now: StepTime, check: CheckId, found: CheckResult, executor: &impl RunExecutor<Held = T>) {
        let verdict = self.kept(found);
        self.feed(now, health::HealthInput::Target { check, verdict }, executor);
    }

    fn feed(&mut self, now: StepTime, input: health::HealthInput, executor: &impl RunExecutor<Held = T>) {
        let effects = Effects { health: vec![input], ..Effects::default() };
        self.carry_out(now, effects, executor);
    }

    /// Does what has fallen due.
    pub fn turn(&mut self, now: StepTime, executor: &impl RunExecutor<Held = T>) {
        let (mut inputs, mut touched) = (VecDeque::new(), Vec::new());
        self.checks.handle_timeout(now.at);
        self.drain_checks(now, executor, &mut inputs, &mut touched);
        let effects = Effects { health: inputs.into(), touched, ..Effects::default() };
        self.carry_out(now, effects, executor);
        self.sync.handle_timeout(now.at);
        self.drain_sync(now);
    }

    /// Tells anti-entropy something.
    pub fn tell(&mut self, now: StepTime, input: antientropy::SyncInput) {
        self.sync.handle(now.at, input);
        self.drain_sync(now);
    }

    /// Completes when the catalog was told of all this, or that was tried.
    pub fn attempted(&mut self, touched: Vec<TouchedRegistration>) -> oneshot::Receiver<()> {
        let (over, waiting) = oneshot::channel();
        self.awaited.push((touched, over));
        self.release_waiting();
        waiting
    }

    fn release_waiting(&mut self) {
        let sync = &self.sync;
        // Dropping the sender wakes whoever waits; one that has gone is dropped with it.
        self.awaited.retain(|(touched, over)| !over.is_closed() && !touched.iter().all(|touched| sync.is_attempted(touched)));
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
                health::HealthOutput::Start { check, run, probe, timeout, output_limit } => {
                    self.runs.start(now.at, RunStart { check, run, probe, timeout, output_limit }, |start| executor.begin(start));
                }
                health::HealthOutput::Cancel(run) => {
                    if let Some(held) = self.runs.cancel(now.at, run, |start| executor.begin(start)) {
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
                antientropy::SyncOutput::Fetch(fetch) => self.requests.push(CatalogRequest::Fetch(fetch)),
                antientropy::SyncOutput::Write { write, order, command, token } => {
                    self.requests.push(CatalogRequest::Write(write, order, Box::new(command), Secret::given(&token)));
                }
                antientropy::SyncOutput::TakeTags { service, tags } => {
                    self.local.take_tags(&service, tags);
                    retagged = true;
                }
                antientropy::SyncOutput::Refused { subject, reason } if Denial::is_text_of(&reason) => {
                    tracing::warn!(%subject, reason, "registration blocked by ACLs: it needs a token that may write it (docs/acl.md)");
                }
                antientropy::SyncOutput::Refused { subject, reason } => {
                    tracing::warn!(%subject, reason, "the catalog refuses what is registered here");
                }
            }
        }
        self.release_waiting();
        if retagged {
            self.tell(now, antientropy::SyncInput::Local { view: self.local.view().clone(), touched: Vec::new() });
        }
    }

    fn take(&mut self, effects: Effects, inputs: &mut VecDeque<health::HealthInput>, touched: &mut Vec<TouchedRegistration>) {
        let states = effects.files.into_iter().filter(|change| file_of(change).folder == RecordFolder::States);
        self.states.extend(states.map(|change| (file_of(&change).clone(), change)));
        inputs.extend(effects.health);
        touched.extend(effects.touched);
    }

    fn without_output(&self, change: LocalChange) -> LocalChange {
        match change {
            LocalChange::Heartbeat { id, status, .. } if self.discard_output => {
                LocalChange::Heartbeat { id, status, output: String::new() }
            }
            change => change,
        }
    }

    fn kept(&self, verdict: CheckResult) -> CheckResult {
        if self.discard_output { CheckResult { output: String::new(), ..verdict } } else { verdict }
    }

    /// Takes what a check was told. If that turns the check, what completes when its new state is on disk, or that was
    /// tried: whoever was answered must not be forgotten by a crash.
    pub fn heartbeat(
        &mut self,
        now: StepTime,
        heartbeat: LocalChange,
        executor: &impl RunExecutor<Held = T>,
    ) -> Result<Option<oneshot::Receiver<()>>, LocalError> {
        let LocalChange::Heartbeat { id, .. } = &heartbeat else { return self.change(now, heartbeat, executor).map(|_| None) };
        let id = id.clone();
        let before = self.status(&id);
        self.change(now, heartbeat, executor)?;
        let turned = self.status(&id) != before;
        let waiting = self.unkept.as_mut().filter(|_| turned);
        Ok(waiting.map(|waiting| {
            let (kept, written) = oneshot::channel();
            // A disk that hangs must not gather those who have given up.
            waiting.retain(|other| !other.is_closed());
            waiting.push(kept);
            written
        }))
    }

    fn status(&self, check: &str) -> Option<CheckStatus> {
        self.view().checks.get(check).map(|check| check.status)
    }

    /// Who is to be told when what [`LocalCore::take_states`] gave at the same time is on disk, or that was tried: by
    /// dropping this.
    pub fn take_unkept(&mut self) -> Vec<oneshot::Sender<()>> {
        self.unkept.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Nobody writes states any more before [`LocalCore::rest`] is: who waits is told, and nobody else begins to.
    pub fn stop_keeping(&mut self) {
        self.unkept = None;
    }

    /// What is to be written of check states, in this order and once; last that the agent lives, if there are any.
    pub fn take_states(&mut self, now: StepTime) -> Vec<FileChange> {
        let mut states = std::mem::take(&mut self.states);
        let life = self.local.sign_of_life(now.wall);
        if let Some(life) = &life {
            // An older one that could not be written.
            states.remove(file_of(life));
        }
        states.into_values().chain(life).collect()
    }

    /// These could not be written: what is not known better meanwhile is to be, before the next sign of life.
    pub fn put_back_states(&mut self, changes: Vec<FileChange>) {
        for change in changes {
            self.states.entry(file_of(&change).clone()).or_insert(change);
        }
    }

    /// Whether check states are to be written.
    pub fn has_states(&self) -> bool {
        !self.states.is_empty()
    }

    /// What is kept of outputs, from the next run or heartbeat of each check on.
    pub fn keep_output(&mut self, now: StepTime, tuning: &CheckTuning, executor: &impl RunExecutor<Held = T>) {
        self.discard_output = tuning.discard_output;
        self.feed(now, health::HealthInput::OutputLimit(tuning.output_max_size), executor);
    }

    /// What is wanted of the catalog, once.
    pub fn take_requests(&mut self) -> Vec<CatalogRequest> {
        std::mem::take(&mut self.requests)
    }

    /// The services that stayed critical for too long, once.
    pub fn take_given_up(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.given_up)
    }

    /// Everything that is to be kept of check states before a stop.
    pub fn rest(&mut self, now: StepTime) -> Vec<FileChange> {
        let effects = self.local.rest(now.wall, |check| self.checks.left(now.at, check));
        self.states.clear();
        effects.files
    }

    /// Whether the driver must be woken: there is something for it to do, or something falls due before it looks by
    /// itself.
    pub fn needs_driver(&self) -> bool {
        let idle = self.requests.is_empty() && self.given_up.is_empty();
        !idle || self.next_due().is_some_and(|due| self.wake_at.is_none_or(|wake_at| due < wake_at))
    }

    /// The driver looks again at this time, or when it is woken.
    pub fn set_alarm(&mut self) -> Option<Instant> {
        self.wake_at = self.next_due();
        self.wake_at
    }

    fn next_due(&self) -> Option<Instant> {
        let dues = [self.checks.poll_timeout(), self.sync.poll_timeout()];
        dues.into_iter().flatten().map(|deadline| deadline.at).min()
    }
}

#[cfg(test)]
mod tests;
