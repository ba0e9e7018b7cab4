//! Conducts a served run: follows the hosts with the copies, reports what happens, and reaches the verdict.

use super::copies::{self, HostFate, ProgramCopy, RestartPolicy};
use super::drawing::{MAX_BARS, PageAdditions};
use super::facts::ClusterFacts;
use super::faults::{CopyFaults, ServedFault};
use super::gateway::AgentPorts;
use super::judge::ProgramJudge;
use super::tap::HttpExchange;
use super::{ServeEvent, ServeSpec, ServeVerdict, ServedAgent, ServedRun};
use crate::harness::fault::DEATHS;
use crate::harness::nodes::Condition;
use crate::harness::real_agent::TOKEN;
use crate::harness::{Cluster, RealAgent};
use futures_util::FutureExt;
use muster_checker::Nanos;
use muster_model::Index;
use muster_raft::RaftRole;
use muster_state::State;
use sim_record::{HostId, PlanSyntax};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, Topic, now, timeline};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::path::Path;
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

/// What the director shares with the other tasks of a run.
pub(super) struct ServeStage<'a> {
    pub spec: &'a ServeSpec,
    pub cluster: &'a Cluster<RealAgent>,
    pub ports: &'a BTreeMap<HostId, AgentPorts>,
    pub directory: &'a Path,
    pub lag: Cell<Duration>,
    pub copy_faults: RefCell<CopyFaults>,
}

impl ServeStage<'_> {
    /// Whether a fault has killed the whole host, and not only its agent.
    pub fn is_dead(&self, host: HostId) -> bool {
        let alone = &self.copy_faults.borrow().of_agents_alone;
        world::with(|w| {
            w.injected.iter().enumerate().any(|(position, it)| {
                it.to.is_none()
                    && it.hosts.contains(&host)
                    && DEATHS.contains(&it.fault.word())
                    && alone.iter().all(|(other, _)| *other != position)
            })
        })
    }

    fn fate_of(&self, host: HostId) -> HostFate {
        match self.cluster.nodes.condition(host) {
            Condition::Dead if self.is_dead(host) => HostFate::Dead,
            Condition::Frozen | Condition::Suspended => HostFate::Frozen,
            Condition::Running if self.ports[&host].is_open() => HostFate::Up,
            Condition::Running | Condition::Dead => HostFate::WithoutAgent,
        }
    }

    /// When the last fault ended. `None` without any.
    fn last_fault(&self) -> Option<Nanos> {
        let now = now();
        let of_hosts = world::with(|w| w.injected.iter().map(|it| it.to.unwrap_or(now)).max());
        let of_sessions = self
            .copy_faults
            .borrow()
            .destroyed_sessions
            .last()
            .and_then(|it| it.to);
        of_hosts.max(of_sessions)
    }

    fn faults_by_kind(&self) -> BTreeMap<&'static str, u64> {
        let record = self.copy_faults.borrow();
        let mut words =
            world::with(|w| Vec::from_iter(w.injected.iter().map(|it| it.fault.word())));
        for (position, kind) in &record.of_agents_alone {
            words[*position] = kind.word();
        }
        words.extend(
            record
                .destroyed_sessions
                .iter()
                .map(|_| ServedFault::DestroyedSession.word()),
        );

        let mut counts = BTreeMap::new();
        for word in words {
            *counts.entry(word).or_default() += 1;
        }
        counts
    }

    fn dns_queries(&self) -> u64 {
        self.ports.values().map(AgentPorts::dns_queries).sum()
    }

    /// By agent: the name of its copy, or of its unknown clients.
    fn client_names(&self) -> BTreeMap<HostId, String> {
        let agents = self.spec.story.agents.iter();
        let mut names =
            BTreeMap::from_iter(agents.map(|it| (it.host, format!("a client of {}", it.name))));
        names.extend(
            (1..)
                .zip(&self.spec.copies)
                .map(|(number, agent)| (*agent, format!("copy-{number}"))),
        );
        names
    }
}

pub(super) struct Director<'a> {
    stage: &'a ServeStage<'a>,
    spec: &'a ServeSpec,
    exchanges: UnboundedReceiver<HttpExchange>,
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
    run: ServedRun,
    page: PageAdditions,
}

impl<'a> Director<'a> {
    pub fn new(
        stage: &'a ServeStage<'a>,
        seed: u64,
        exchanges: UnboundedReceiver<HttpExchange>,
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
            run: ServedRun {
                seed,
                checked: vec![
                    "exit codes",
                    "unfenced writes",
                    "leaked sessions",
                    "backoff",
                    "renewals",
                ],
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
        match self.conduct(broken_port).await {
            Ok(()) => {}
            Err(EarlyEnd::Verdict(verdict, reason)) => {
                (self.run.verdict, self.run.reason) = (verdict, reason)
            }
            Err(EarlyEnd::Error(error)) => return Err(error),
        }

        self.run.seconds = self.seconds();
        self.run.notes = self.judge.notes;
        self.run.dns_queries = self.stage.dns_queries();
        self.run.faults_by_kind = self.stage.faults_by_kind();
        self.run.faults = self.run.faults_by_kind.values().sum::<u64>() as usize;
        self.page
            .draw_faults(&self.stage.copy_faults.borrow().destroyed_sessions);
        Ok((self.run, self.page))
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
            !it.copies.is_empty() && are_done(it) || broken_port.get().is_some()
        };
        self.tick_until(spec.warm_up + spec.duration, is_over)
            .await?;
        if let Some(error) = broken_port.get() {
            return Err(EarlyEnd::Error(error.clone()));
        }

        if !are_done(self) && self.fatal_note().is_none() {
            self.await_recovery().await?;
        }
        self.judged_until = Some(now());
        self.has_evidence |= self.stage.dns_queries() > 0;

        if let Some(check) = &spec.check {
            self.run_check(check).await?;
        }

        self.copies.iter_mut().for_each(ProgramCopy::terminate);
        if !self.tick_until(STOP_TIMEOUT, are_done).await? {
            self.say(format!(
                "killing the copies that still run {STOP_TIMEOUT:?} after SIGTERM"
            ));
        }

        self.conclude()
    }

    /// Lets the copies run on while something is wrong with them that may still pass.
    async fn await_recovery(&mut self) -> Result<(), EarlyEnd> {
        let within = self
            .spec
            .recover_within
            .unwrap_or(self.judge.recovery_time());
        let mut is_announced = false;
        self.run.checked.push("recovery");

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
            format!("check has not ended after {CHECK_TIMEOUT:?}"),
            now(),
        ))
    }

    /// The first note that fails the run: its reason, and its time.
    fn fatal_note(&self) -> Option<(String, Nanos)> {
        let mut notes = self.judge.notes.iter();
        let note = notes.find(|note| self.spec.fail_on.contains(&note.code))?;
        Some((format!("{} by {}", note.code.code(), note.client), note.at))
    }

    fn conclude(&mut self) -> Result<(), EarlyEnd> {
        let has_patterns = self.spec.leader_patterns.is_some();
        if has_patterns {
            self.run.checked.push("two leaders in the output");
        }

        if let Some((reason, at)) = self.fatal_note() {
            return Err(self.fail(reason, at));
        }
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
        while let Ok(exchange) = self.exchanges.try_recv() {
            self.run.requests += 1;
            self.run.failed_requests += u64::from(exchange.met_outage());
            self.has_evidence |= self.judged_until.is_none_or(|until| exchange.from <= until);

            self.draw_request(&exchange);
            if self.judged_until.is_none() {
                self.judge.observe(&exchange);
            }
        }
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
            let news = copy.follow(fates[&copy.agent])?;
            for line in &news.output {
                self.judge.read(now(), copy.agent, line);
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
        let Some((reason, output)) =
            programs.find_map(|it| Some((it.failure.clone()?, it.tail.clone())))
        else {
            return Ok(());
        };
        self.run.output = output.into();
        Err(self.fail(reason, now()))
    }

    fn follow_fates(&mut self, fates: &BTreeMap<HostId, HostFate>) {
        let mut frozen = BTreeSet::new();
        for (&host, fate) in fates {
            match fate {
                HostFate::Dead => self.judge.forget(now(), host),
                HostFate::Frozen | HostFate::WithoutAgent => self.judge.excuse(host),
                HostFate::Up => {}
            }
            if *fate == HostFate::Frozen {
                frozen.insert(host);
            }
        }

        if self.judged_until.is_none() {
            self.judge.check_leaders(now(), &frozen);
        }
    }

    fn fail(&mut self, reason: String, at: Nanos) -> EarlyEnd {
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
