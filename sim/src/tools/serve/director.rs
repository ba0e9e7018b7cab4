//! Conducts a served run: follows the hosts with the copies, reports what happens, and reaches the verdict.

use super::copies::{self, HostFate, ProgramCopy};
use super::gateway::AgentPorts;
use super::misuse::{MisuseDetector, SessionFacts};
use super::tap::HttpExchange;
use super::{PageAdditions, ServeEvent, ServeSpec, ServeVerdict, ServedAgent, ServedRun};
use crate::harness::fault::{DEATHS, is_under};
use crate::harness::nodes::Condition;
use crate::harness::real_agent::TOKEN;
use crate::harness::{Cluster, RealAgent};
use futures_util::FutureExt;
use muster_checker::Nanos;
use muster_checker::page::{Bar, Lane, Shade};
use muster_model::SessionId;
use muster_raft::RaftRole;
use muster_state::State;
use sim_record::{HostId, PlanSyntax};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, Topic, now, timeline};
use std::cell::Cell;
use std::collections::BTreeMap;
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
/// The most requests, and the most lines of output, that are kept for the page.
const MAX_BARS: usize = 200_000;
/// Without a verdict to withhold, a lag is reported at most so often.
const LAG_WARNING_INTERVAL: Nanos = 10_000_000_000;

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
    spec: &'a ServeSpec,
    cluster: &'a Cluster<RealAgent>,
    ports: &'a BTreeMap<HostId, AgentPorts>,
    directory: &'a Path,
    exchanges: UnboundedReceiver<HttpExchange>,
    lag: &'a Cell<Duration>,
    next_lag_warning: Nanos,
    copies: Vec<ProgramCopy>,
    check: Option<ProgramCopy>,
    detector: MisuseDetector,
    /// The last term whose leader was announced.
    term: u64,
    run: ServedRun,
    page: PageAdditions,
}

impl<'a> Director<'a> {
    pub fn new(
        spec: &'a ServeSpec,
        seed: u64,
        cluster: &'a Cluster<RealAgent>,
        ports: &'a BTreeMap<HostId, AgentPorts>,
        directory: &'a Path,
        exchanges: UnboundedReceiver<HttpExchange>,
        lag: &'a Cell<Duration>,
    ) -> Director<'a> {
        Director {
            spec,
            cluster,
            ports,
            directory,
            exchanges,
            lag,
            next_lag_warning: 0,
            copies: Vec::new(),
            check: None,
            detector: MisuseDetector::new(now()),
            term: 0,
            run: ServedRun {
                seed,
                ..ServedRun::default()
            },
            page: PageAdditions {
                begin: now(),
                ..PageAdditions::default()
            },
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
        self.run.notes = self.detector.notes;
        Ok((self.run, self.page))
    }

    async fn conduct(&mut self, broken_port: &OnceLock<String>) -> Result<(), EarlyEnd> {
        let spec = self.spec;
        if let Some(error) = broken_port.get() {
            return Err(EarlyEnd::Error(error.clone()));
        }
        self.announce_agents();

        for (number, agent) in (1..).zip(&spec.copies) {
            let copy = self.program(format!("copy-{number}"), number, *agent, &spec.command)?;
            self.page
                .names
                .insert(Lane::Client(number), copy.name.clone());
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

        if let Some(check) = &spec.check {
            let command = ["sh", "-c", check].map(str::to_owned);
            self.check = Some(self.program("check".to_owned(), 0, spec.copies[0], &command)?);

            if !self
                .tick_until(CHECK_TIMEOUT, |it| {
                    it.check.iter().all(ProgramCopy::is_done)
                })
                .await?
            {
                return Err(self.fail(
                    format!("check has not ended after {CHECK_TIMEOUT:?}"),
                    now(),
                ));
            }
        }

        self.copies.iter_mut().for_each(ProgramCopy::terminate);
        if !self.tick_until(STOP_TIMEOUT, are_done).await? {
            self.say(format!(
                "killing the copies that still run {STOP_TIMEOUT:?} after SIGTERM"
            ));
        }

        let fatal = self
            .detector
            .notes
            .iter()
            .find(|it| spec.fail_on.contains(&it.code));
        match fatal.map(|note| (format!("{} by {}", note.code.code(), note.client), note.at)) {
            Some((reason, at)) => Err(self.fail(reason, at)),
            None => Ok(()),
        }
    }

    fn program(
        &self,
        name: String,
        number: u32,
        agent: HostId,
        command: &[String],
    ) -> io::Result<ProgramCopy> {
        let mut environment =
            copies::environment(&self.ports[&agent], self.run.seed, self.directory);
        environment.push(("MUSTER_SIM_COPY", number.to_string()));
        ProgramCopy::new(name, agent, command, environment, self.directory)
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

        let state = self.follow_servers();
        self.announce_faults();
        self.follow_requests(state.as_ref());
        self.follow_copies()
    }

    fn check_pace(&mut self) -> Result<(), EarlyEnd> {
        let lag = self.lag.take();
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

    /// Records the servers' roles, and returns the newest state that one has.
    fn follow_servers(&mut self) -> Option<State> {
        let mut views = Vec::new();

        for (host, agent) in self.cluster.agents() {
            let Some(raft) = agent.0.raft() else {
                continue;
            };
            views.push(raft.view());
            if self.cluster.nodes.condition(host) != Condition::Running {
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
            .map(|view| view.state.clone())
    }

    fn announce_faults(&self) {
        let name = |word: &str| {
            HostId::from_words(word).map_or_else(|_| word.to_owned(), |host| self.name_of(host))
        };
        let names = |list: &str| Vec::from_iter(list.split(',').map(name)).join(",");

        for entry in world::with(|w| std::mem::take(&mut w.journal)) {
            if matches!(entry.topic, Topic::Fault | Topic::Cluster) {
                self.say(Vec::from_iter(entry.text.split(' ').map(names)).join(" "));
            }
        }
    }

    fn follow_requests(&mut self, state: Option<&State>) {
        let known = self.detector.notes.len();
        if let Some(state) = state {
            self.detector.check_locks(now(), state);
        }

        let no_state = State::default();
        while let Ok(exchange) = self.exchanges.try_recv() {
            self.run.requests += 1;
            self.run.failed_requests +=
                u64::from(exchange.status.is_none_or(|status| status >= 500));

            self.draw_request(&exchange);
            if self.check.is_none() {
                self.detector.observe(&exchange, state.unwrap_or(&no_state));
            }
        }

        for place in known..self.detector.notes.len() {
            let agent = self.detector.notes[place].agent;
            let copy = self.copies.iter().find(|copy| copy.agent == agent);
            let client = copy.map_or_else(
                || format!("a client of {}", self.name_of(agent)),
                |it| it.name.clone(),
            );

            let note = &mut self.detector.notes[place];
            note.client = client;
            let (lane, at) = (Lane::Node(format!("{} output", note.client)), note.at);
            let text = format!("{}: {}", note.code.code(), note.summary);
            self.page.bars.push(Bar {
                lane,
                asked: None,
                from: at,
                to: Some(at),
                shade: Shade::Involved,
                text,
            });
            (self.spec.announce)(ServeEvent::Note(note.clone()));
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
        let mut fates = BTreeMap::new();
        for &host in self.ports.keys() {
            let fate = self.fate_of(host);
            match fate {
                HostFate::Dead => self.detector.forget(host),
                HostFate::Frozen | HostFate::WithoutAgent => self.detector.excuse(host),
                HostFate::Up => {}
            }
            fates.insert(host, fate);
        }

        let seconds = self.seconds();
        let mut failure = None;
        let copies = self
            .copies
            .iter_mut()
            .map(|copy| (fates[&copy.agent], copy));
        for (fate, copy) in copies.chain(self.check.iter_mut().map(|check| (HostFate::Up, check))) {
            for line in copy.follow(fate)? {
                let text = format!("{} | {line}", copy.name);
                (self.spec.announce)(ServeEvent::Line { seconds, text });

                if self.page.bars.len() < MAX_BARS {
                    let (lane, from) = (Lane::Node(format!("{} output", copy.name)), now());
                    self.page.bars.push(Bar {
                        lane,
                        asked: None,
                        from,
                        to: Some(from),
                        shade: Shade::Unjudged,
                        text: line,
                    });
                }
            }
            failure = failure.or_else(|| Some((copy.failure.clone()?, copy.tail.clone())));
        }

        let Some((reason, output)) = failure else {
            return Ok(());
        };
        self.run.output = output.into();
        Err(self.fail(reason, now()))
    }

    fn fate_of(&self, host: HostId) -> HostFate {
        match self.cluster.nodes.condition(host) {
            Condition::Dead if is_under(host, DEATHS) => HostFate::Dead,
            Condition::Frozen | Condition::Suspended => HostFate::Frozen,
            Condition::Running if self.ports[&host].is_open() => HostFate::Up,
            Condition::Running | Condition::Dead => HostFate::WithoutAgent,
        }
    }

    fn fail(&mut self, reason: String, at: Nanos) -> EarlyEnd {
        self.page.violation = Some(at);
        EarlyEnd::Verdict(ServeVerdict::Failed, reason)
    }

    fn announce_agents(&self) {
        let agents = self.spec.story.agents.iter().map(|agent| ServedAgent {
            name: agent.name.clone(),
            http: self.ports[&agent.host].http,
            dns: self.ports[&agent.host].dns,
        });
        let token = world::with(|w| w.with_acls).then_some(TOKEN);

        world::with(|w| w.journal.clear());
        (self.spec.announce)(ServeEvent::Ready {
            agents: agents.collect(),
            token,
        });
    }

    fn say(&self, text: String) {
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

impl SessionFacts for State {
    fn holds(&self, session: &str, key: &str) -> bool {
        let holder = self
            .kv()
            .get(key.as_bytes())
            .and_then(|entry| entry.session());
        holder.is_some() && holder == SessionId::parse(session).ok()
    }

    fn ttl(&self, session: &str) -> Option<Duration> {
        let session = self.sessions().get(SessionId::parse(session).ok()?)?;
        session.spec.ttl.as_ref().map(|ttl| ttl.length)
    }
}
