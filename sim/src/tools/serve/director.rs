//! Conducts a served run: follows the hosts with the copies, reports what happens, and reaches the verdict.

use super::copies::{self, HostFate, ProgramCopy, RestartPolicy};
use super::drawing::{MAX_BARS, PageAdditions};
use super::facts::ClusterFacts;
use super::hazards::{RunExposure, quiet_time_after_any_fault};
use super::judge::ProgramJudge;
use super::locks::LockStanding;
use super::notes::MisuseNote;
use super::regression::{HostRoles, Regression};
use super::stage::{ProgramOutlook, ServeStage};
use super::tap::{HttpExchange, TapEvent};
use super::{FailureKind, ServeEvent, ServeSpec, ServeVerdict, ServedAgent, ServedRun};
use crate::harness::nodes::Condition;
use crate::harness::real_agent::TOKEN;
use futures_util::FutureExt;
use muster_checker::Nanos;
use muster_model::Index;
use muster_raft::RaftRole;
use muster_state::State;
use sim_record::{HostId, PlanSyntax};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, Topic, now, timeline};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::sync::OnceLock;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;

/// How soon a copy follows its host, and the resolution of the times of its output.
const TICK: Duration = Duration::from_millis(10);
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
/// A copy that takes longer after SIGTERM is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two looks at the servers' state, for each session, lock and instance. It keeps a large state from
/// slowing the run down.
const PAUSE_PER_FACT: Nanos = 50_000;
/// Without a verdict to withhold, a lag is reported at most so often.
const LAG_WARNING_INTERVAL: Nanos = 10_000_000_000;

const NO_REQUEST: &str = "the program sent no request to a simulated agent. If its client library ignores \
    CONSUL_HTTP_ADDR, pass it $MUSTER_SIM_HOST and $MUSTER_SIM_HTTP_PORT. A script must keep its program in the \
    foreground";
const NO_LEADER: &str = "no line of the output matched --leader-begins";

const NO_TAKEOVER: &str = "no former holder ran beside its successor, so two leaders were not ruled out. \
    Raise --for, or use `check client`";
/// No run lasts this long: its faults set its end.
const MAX_RUN_TIME: Duration = Duration::from_secs(86_400);

/// Why a run stops before its end.
enum EarlyEnd {
    Verdict(ServeVerdict, String),
    Error(String),
}

impl From<io::Error> for EarlyEnd {
    fn from(error: io::Error) -> EarlyEnd {
        EarlyEnd::Error(format!("cannot run the command, or write its log: {error}"))
    }
}

pub(super) struct Director<'a> {
    stage: &'a ServeStage<'a>,
    spec: &'a ServeSpec,
    exchanges: UnboundedReceiver<TapEvent>,
    next_lag_warning: Nanos,
    copies: Vec<ProgramCopy>,
    check: Option<ProgramCopy>,
    judge: ProgramJudge,
    /// When the judging ended. Later requests may be those of the check, or of a shutdown.
    judged_until: Option<Nanos>,
    /// Whether the copies have sent any request before that.
    has_evidence: bool,
    /// The log index of the state that the judge knows, and when it may look again.
    seen_index: Index,
    next_look: Nanos,
    /// The last term whose leader was announced.
    term: u64,
    roles: HostRoles,
    run: ServedRun,
    page: PageAdditions,
}

impl<'a> Director<'a> {
    pub fn new(
        stage: &'a ServeStage<'a>,
        seed: u64,
        exchanges: UnboundedReceiver<TapEvent>,
    ) -> Director<'a> {
        Director {
            stage,
            spec: stage.spec,
            exchanges,
            next_lag_warning: 0,
            copies: Vec::new(),
            check: None,
            judge: ProgramJudge::new(
                now(),
                stage.client_names(),
                stage.spec.leader_patterns.clone(),
            ),
            judged_until: None,
            has_evidence: false,
            seen_index: 0,
            next_look: 0,
            term: 0,
            roles: HostRoles::default(),
            run: ServedRun {
                seed,
                checked: vec!["exit codes"],
                ..ServedRun::default()
            },
            page: PageAdditions::new(now(), stage.client_names()),
        }
    }

    /// `broken_port` is set when an agent's ports cannot be bound.
    pub async fn run(
        mut self,
        broken_port: &OnceLock<String>,
    ) -> Result<(ServedRun, PageAdditions), String> {
        let mut ended = self.conduct(broken_port).await;

        // A stall within the last tick shows only at the next, and may be why a copy has exited.
        if self.run.failure == Some(FailureKind::Exit) {
            KernelWait::after(TICK).await;
            if let Err(lagged) = self.check_pace() {
                self.forget_failure();
                self.run.has_lagged = true;
                ended = Err(lagged);
            }
        }

        match ended {
            Ok(()) => {}
            Err(EarlyEnd::Verdict(verdict, reason)) => {
                (self.run.verdict, self.run.reason) = (verdict, reason)
            }
            Err(EarlyEnd::Error(error)) => return Err(error),
        }

        self.add_evidence();
        self.run.seconds = self.seconds();
        self.run.dns_queries = self.stage.dns_queries();
        self.run.faults_by_kind = self.stage.faults_by_kind();
        self.run.faults = self.run.faults_by_kind.values().sum::<u64>() as usize;
        self.run.notes = self.judge.notes;

        self.page.draw_faults(&self.stage.faults_without_hosts());
        Ok((self.run, self.page))
    }

    /// Says what the run has shown, what it could not, and how to repeat its failure.
    fn add_evidence(&mut self) {
        let tampering = self.stage.taps.tampering();
        let exposure = RunExposure {
            strikes: self.stage.strikes.borrow().len(),
            lost_responses: tampering.lost_responses,
            lowered_indexes: tampering.lowered_indexes,
            has_contention: self.judge.locks.is_contended(),
            has_takeover: self.judge.locks.was_taken_over(),
        };
        self.run.exposure = exposure;

        self.run.checked.extend(self.judge.checked());
        if exposure.lowered_indexes > 0 {
            self.run.checked.push("indexes that go backwards");
        }

        if !self.spec.stops_at_failure
            && exposure.has_contention
            && !self.judge.locks.has_had_rivals()
        {
            self.run.caveats.push(NO_TAKEOVER.to_owned());
        }
        for copy in self
            .copies
            .iter()
            .filter(|it| it.restart != self.spec.restart)
        {
            self.run.caveats.push(format!(
                "{} exited with an error when it may have lost its lock, and was restarted",
                copy.name
            ));
        }

        if let Some(failed) = self.page.violation {
            let quiet = quiet_time_after_any_fault(self.judge.takeover_time());
            self.run.regression = Some(Regression::of(self.stage, &self.roles, failed, quiet));
        }
    }

    async fn conduct(&mut self, broken_port: &OnceLock<String>) -> Result<(), EarlyEnd> {
        let spec = self.spec;
        if let Some(error) = broken_port.get() {
            return Err(EarlyEnd::Error(error.clone()));
        }
        self.announce_agents();

        for (number, agent) in (1..).zip(&spec.copies) {
            let mut copy = self.program(format!("copy-{number}"), number, *agent, &spec.command)?;
            copy.restart = spec.restart;
            self.page.name_copy(number, &copy.name);
            self.copies.push(copy);
        }
        let are_done = |it: &Director<'_>| it.copies.iter().all(ProgramCopy::is_done);
        let is_over = |it: &Director<'_>| {
            let is_due = it.stage.end.get().is_some_and(|end| now() >= end);
            let has_failed = spec.stops_at_failure && it.fatal_note().is_some();
            is_due
                || has_failed
                || !it.copies.is_empty() && are_done(it)
                || broken_port.get().is_some()
        };
        self.tick_until(MAX_RUN_TIME, is_over).await?;
        if let Some(error) = broken_port.get() {
            return Err(EarlyEnd::Error(error.clone()));
        }

        let known = self.judge.notes.len();
        self.judge.conclude(now());
        self.announce_notes(known);

        if !are_done(self) && self.fatal_note().is_none() {
            self.await_recovery().await?;
        }
        self.judged_until = Some(now());
        self.run.caveats = self.judge.caveats();
        self.has_evidence |= self.stage.dns_queries() > 0;

        let is_decided = spec.stops_at_failure && self.fatal_note().is_some();
        if let Some(check) = spec.check.as_ref().filter(|_| !is_decided) {
            self.run_check(check).await?;
        }

        self.copies.iter_mut().for_each(ProgramCopy::terminate);
        match self.tick_until(STOP_TIMEOUT, are_done).await {
            Ok(true) => {}
            Ok(false) => self.say(format!(
                "killing the copies that still run {STOP_TIMEOUT:?} after SIGTERM"
            )),
            // How a program shuts down says nothing about a hazard.
            Err(EarlyEnd::Verdict(..)) if spec.stops_at_failure => self.forget_failure(),
            Err(end) => return Err(end),
        }

        self.conclude()
    }

    fn forget_failure(&mut self) {
        self.page.violation = None;
        self.run.failure = None;
        self.run.has_lagged = false;
        self.run.last_failed_request = None;
        self.run.output.clear();
    }

    /// Lets the copies run on while something is wrong with them that may still pass.
    async fn await_recovery(&mut self) -> Result<(), EarlyEnd> {
        let within = self.recovery_time();
        let mut is_announced = false;
        if self.stage.last_fault().is_some() {
            self.run.checked.push("recovery");
        }

        loop {
            let known = self.judge.notes.len();
            let last_fault = self.stage.last_fault().unwrap_or(self.page.begin);
            let pending = self.judge.check_recovery(now(), last_fault, within);
            self.announce_notes(known);

            let Some(symptom) = pending.first().filter(|_| self.fatal_note().is_none()) else {
                return Ok(());
            };
            if !std::mem::replace(&mut is_announced, true) {
                self.say(format!(
                    "waiting up to {within:.0?} for the recovery of {symptom}"
                ));
            }

            next_tick().await;
            self.tick()?;
        }
    }

    async fn run_check(&mut self, script: &str) -> Result<(), EarlyEnd> {
        let command = ["sh", "-c", script].map(str::to_owned);
        let mut check = self.program("check".to_owned(), 0, self.spec.copies[0], &command)?;
        check.restart = RestartPolicy::OnFailure;
        self.check = Some(check);
        self.run.checked.push("--check");

        let has_passed = |it: &Director<'_>| it.check.iter().all(ProgramCopy::is_done);
        self.tick_until(self.spec.check_within, has_passed).await?;

        // The attempt that runs at the deadline, or follows it, is the last.
        if let Some(check) = &mut self.check {
            check.restart = RestartPolicy::No;
        }
        if self.tick_until(CHECK_TIMEOUT, has_passed).await? {
            return Ok(());
        }
        Err(self.fail(
            FailureKind::Exit,
            format!("check has not ended after {CHECK_TIMEOUT:?}"),
            now(),
        ))
    }

    /// The first note that fails the run.
    fn fatal_note(&self) -> Option<&MisuseNote> {
        let mut notes = self.judge.notes.iter();
        notes.find(|note| self.spec.fail_on.contains(&note.code))
    }

    fn conclude(&mut self) -> Result<(), EarlyEnd> {
        if let Some(note) = self.fatal_note() {
            let reason = format!("{} by {}", note.code.code(), note.client);
            return Err(self.fail(FailureKind::Note(note.code), reason, note.at));
        }

        let has_patterns = self.spec.leader_patterns.is_some();
        let reason = if !self.copies.is_empty() && !self.has_evidence {
            NO_REQUEST
        } else if has_patterns && !self.judge.leaders.has_seen_claim {
            NO_LEADER
        } else {
            return Ok(());
        };
        Err(EarlyEnd::Verdict(
            ServeVerdict::Undecided,
            reason.to_owned(),
        ))
    }

    fn program(
        &self,
        name: String,
        number: u32,
        agent: HostId,
        command: &[String],
    ) -> io::Result<ProgramCopy> {
        let mut environment = copies::environment(
            &self.stage.ports[&agent],
            self.run.seed,
            self.stage.directory,
        );
        environment.push(("MUSTER_SIM_COPY", number.to_string()));
        ProgramCopy::new(name, agent, command, environment, self.stage.directory)
    }

    /// Returns whether `is_over` before the timeout.
    async fn tick_until(
        &mut self,
        timeout: Duration,
        is_over: impl Fn(&Director<'_>) -> bool,
    ) -> Result<bool, EarlyEnd> {
        let end = now() + timeout.as_nanos() as Nanos;

        while !is_over(self) {
            if now() >= end {
                return Ok(false);
            }
            next_tick().await;
            self.tick()?;
        }
        Ok(true)
    }

    fn tick(&mut self) -> Result<(), EarlyEnd> {
        if !(self.spec.should_continue)() {
            return Err(EarlyEnd::Verdict(
                ServeVerdict::Interrupted,
                "interrupted".to_owned(),
            ));
        }

        // First, because a program may fail for the lag alone.
        self.check_pace()?;

        let known = self.judge.notes.len();
        let newest = self.follow_servers();
        self.announce_faults();
        if now() >= self.next_look || self.judged_until.is_some() {
            self.follow_state(newest);
            self.follow_requests();
            self.update_outlook();
        }

        let followed = self.follow_copies();
        self.announce_notes(known);
        followed
    }

    fn check_pace(&mut self) -> Result<(), EarlyEnd> {
        let lag = self.stage.lag.take();
        if lag <= self.spec.max_lag {
            return Ok(());
        }

        let reason = format!(
            "the simulation fell {} ms behind real time: lower --jobs or the load, read the output faster, or raise --max-lag",
            lag.as_millis()
        );
        if !self.copies.is_empty() {
            self.run.has_lagged = true;
            return Err(EarlyEnd::Verdict(ServeVerdict::Undecided, reason));
        }

        if now() >= self.next_lag_warning {
            self.next_lag_warning = now() + LAG_WARNING_INTERVAL;
            self.say(reason.clone());
        }
        (self.run.verdict, self.run.reason) = (ServeVerdict::Undecided, reason);
        Ok(())
    }

    /// Records the servers' roles, and returns the newest state that one has, with its log index.
    fn follow_servers(&mut self) -> Option<(Index, State)> {
        let mut views = Vec::new();

        for (host, agent) in self.stage.cluster.agents() {
            let Some(raft) = agent.0.raft() else {
                continue;
            };
            views.push(raft.view());
            if self.stage.cluster.nodes.condition(host) != Condition::Running {
                continue;
            }

            let leadership = *raft.watch_leadership().borrow();
            world::with(|w| timeline::role(w, host, leadership.role, leadership.term));
            if leadership.role == RaftRole::Leader && leadership.term > self.term {
                self.term = leadership.term;
                self.say(format!("{} leads term {}", self.name_of(host), self.term));
            }
        }
        views
            .into_iter()
            .max_by_key(|view| view.log)
            .map(|view| (view.log, view.state.clone()))
    }

    fn announce_faults(&mut self) {
        let name = |word: &str| {
            HostId::from_words(word).map_or_else(|_| word.to_owned(), |host| self.name_of(host))
        };
        let names = |list: &str| Vec::from_iter(list.split(',').map(name)).join(",");

        let journal = world::with(|w| std::mem::take(&mut w.journal));
        let entries = journal
            .iter()
            .filter(|entry| matches!(entry.topic, Topic::Fault | Topic::Cluster));
        let lines = Vec::from_iter(
            entries.map(|entry| Vec::from_iter(entry.text.split(' ').map(names)).join(" ")),
        );
        for line in lines {
            self.say(line);
        }
    }

    /// Announces the notes after the first `known`.
    fn announce_notes(&mut self, known: usize) {
        for note in &self.judge.notes[known..] {
            self.page.draw_note(note);
            (self.spec.announce)(ServeEvent::Note(note.clone()));
        }
    }

    fn follow_state(&mut self, newest: Option<(Index, State)>) {
        // A server that has restarted is behind what the others had applied.
        let changed = newest
            .filter(|(index, _)| *index > self.seen_index)
            .map(|(index, state)| {
                self.seen_index = index;
                ClusterFacts::of(&state, |node| self.spec.agent_named(node))
            });

        self.judge.follow_cluster(now(), changed);
        self.page
            .draw_state(now(), &self.judge.facts, &self.judge.leaders.claims);
        self.next_look = now() + self.judge.facts.size() as Nanos * PAUSE_PER_FACT;
    }

    fn follow_requests(&mut self) {
        while let Ok(event) = self.exchanges.try_recv() {
            let exchange = match event {
                TapEvent::Ended(exchange) => exchange,
                TapEvent::Waiting(query) => {
                    if self.judged_until.is_none() {
                        self.judge.observe_waiting(&query);
                    }
                    continue;
                }
            };

            self.run.requests += 1;
            self.run.failed_requests += u64::from(exchange.met_outage());
            self.has_evidence |= self.judged_until.is_none_or(|until| exchange.from <= until);

            self.draw_request(&exchange);
            if self.judged_until.is_none() {
                self.judge.observe(&exchange);
            }
        }
    }

    fn update_outlook(&mut self) {
        let mut has_settled = self.stage.outlook.get().has_settled;
        if !has_settled {
            for (&agent, _) in self
                .stage
                .ports
                .iter()
                .filter(|(_, it)| it.dns_queries() > 0)
            {
                self.judge.start.observe_dns(now(), agent);
            }

            let running = self.copies.iter().filter(|it| !it.is_done());
            has_settled = self
                .judge
                .has_settled(now(), &Vec::from_iter(running.map(|it| it.agent)));
        }

        let locks = &self.judge.locks;
        self.stage.outlook.set(ProgramOutlook {
            has_settled,
            has_rhythm: locks.has_rhythm(),
            weak_moment: locks.weak_moment(),
            blind_moment: locks.blind_moment(),
            busiest: self.judge.busiest(),
            takeover_time: self.judge.takeover_time(),
            recovery_time: self.recovery_time(),
        });

        let holder = self
            .spec
            .copies
            .iter()
            .copied()
            .find(|it| locks.standing(*it) == LockStanding::Leader);
        self.roles
            .follow(now(), self.stage.cluster.leader(), holder);
    }

    fn recovery_time(&self) -> Duration {
        self.spec
            .recover_within
            .unwrap_or(self.judge.recovery_time())
    }

    fn draw_request(&self, exchange: &HttpExchange) {
        let copy = self
            .spec
            .copies
            .iter()
            .position(|agent| *agent == exchange.agent);
        if let Some(copy) = copy.filter(|_| self.run.requests <= MAX_BARS as u64) {
            let (client, hosts) = (Some(copy as u32 + 1), (exchange.agent, exchange.agent));
            world::with(|w| {
                timeline::request_of(
                    w,
                    client,
                    hosts,
                    exchange.from,
                    exchange.status,
                    exchange.summary(),
                )
            });
        }
    }

    fn follow_copies(&mut self) -> Result<(), EarlyEnd> {
        let fates = BTreeMap::from_iter(
            self.stage
                .ports
                .keys()
                .map(|&host| (host, self.stage.fate_of(host))),
        );
        let mut lines = Vec::new();

        for copy in &mut self.copies {
            copy.may_have_lost_lock = self.judge.may_have_lost_lock(now(), copy.agent);
            let news = copy.follow(fates[&copy.agent])?;

            for line in news.output.iter().filter(|_| self.judged_until.is_none()) {
                self.judge.read(now(), copy.agent, line);
            }
            if news.has_retired && self.judged_until.is_none() {
                self.judge.retire(now(), copy.agent);
            }
            if news.has_crashed {
                self.judge.count_exit(now(), copy.agent);
            }
            if !copy.has_process() {
                self.judge.forget(now(), copy.agent);
            }
            lines.extend(news.lines_of(&copy.name));
        }
        if let Some(check) = &mut self.check {
            lines.extend(check.follow(HostFate::Up)?.lines_of(&check.name));
        }
        for line in lines {
            self.say(line);
        }

        self.follow_fates(&fates);

        let mut programs = self.copies.iter().chain(&self.check);
        let Some((program, reason)) = programs.find_map(|it| Some((it, it.failure.clone()?)))
        else {
            return Ok(());
        };

        self.run.output = program.tail.clone().into();
        self.run.last_failed_request = self.judge.last_failure(program.agent);
        Err(self.fail(FailureKind::Exit, reason, now()))
    }

    fn follow_fates(&mut self, fates: &BTreeMap<HostId, HostFate>) {
        let mut frozen = BTreeSet::new();
        for (&host, fate) in fates {
            match fate {
                HostFate::Dead => self.judge.forget(now(), host),
                HostFate::Frozen => self.judge.excuse(host),
                HostFate::WithoutAgent => self.judge.refuse(now(), host),
                HostFate::Up => {}
            }
            if self.stage.is_struck(host) {
                self.judge.strike(now(), host);
            }
            if *fate == HostFate::Frozen {
                frozen.insert(host);
            }
        }

        if self.judged_until.is_none() {
            self.judge.check_leaders(now(), &frozen);
        }
    }

    fn fail(&mut self, kind: FailureKind, reason: String, at: Nanos) -> EarlyEnd {
        self.run.failure = Some(kind);
        self.page.violation = Some(at);
        EarlyEnd::Verdict(ServeVerdict::Failed, reason)
    }

    fn announce_agents(&self) {
        let agents = self.spec.story.agents.iter().map(|agent| ServedAgent {
            name: agent.name.clone(),
            http: self.stage.ports[&agent.host].http,
            dns: self.stage.ports[&agent.host].dns,
        });
        let token = world::with(|w| w.with_acls).then_some(TOKEN);

        world::with(|w| w.journal.clear());
        (self.spec.announce)(ServeEvent::Ready {
            agents: agents.collect(),
            token,
        });
    }

    fn say(&mut self, text: String) {
        self.page.log(now(), &text);
        (self.spec.announce)(ServeEvent::Line {
            seconds: self.seconds(),
            text,
        });
    }

    fn seconds(&self) -> f64 {
        (now() - self.page.begin) as f64 / 1e9
    }

    fn name_of(&self, host: HostId) -> String {
        let story = &self.spec.story;
        let agent = story.agents.iter().find(|agent| agent.host == host);
        let zone = (0..story.zones.len()).find(|zone| super::WhatIf::programs_of(*zone) == host);

        match (agent, zone) {
            (Some(agent), _) => agent.name.clone(),
            (None, Some(zone)) => format!("{}-programs", story.zones[zone]),
            (None, None) => host.to_string(),
        }
    }
}

/// Waits for [`TICK`], or until this task has injected a fault.
async fn next_tick() {
    let injected = || world::with(|w| w.injected.len());
    let before = injected();
    let mut tick = KernelWait::after(TICK);

    poll_fn(|cx| {
        if injected() == before {
            tick.poll_unpin(cx)
        } else {
            Poll::Ready(())
        }
    })
    .await;
}
