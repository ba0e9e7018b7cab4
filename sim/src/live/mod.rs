//! `check live`: a Jepsen-style test. Clients record a history on a real cluster while a nemesis injects faults.
//!
//! Nothing here is simulated. All clients run on one thread, so they share one clock.
#![allow(
    clippy::disallowed_methods,
    reason = "it lives on the real clock and on real sockets, outside of any run"
)]

mod clients;
mod consul;
mod discovery;
mod etcd;
mod generations;
mod http;
mod nemesis;
mod network;
mod readiness;
mod servers;
mod sweeps;

pub use clients::LiveWorkload;
pub(crate) use discovery::{DiscoveryBounds, DiscoveryReport, DiscoverySettings};
pub use http::{Access, Endpoint};
pub use nemesis::{GivenServer, LiveFault};
pub use network::enter_own_network;
pub use servers::Launch;

use discovery::DiscoveryRun;
use futures_util::future::{join_all, select_all};
use generations::KeyGenerations;
use http::LiveConnection;
use muster_checker::{Action, FaultSpan, Nanos, Operation, Outcome, Recording};
use nemesis::Victims;
use servers::Servers;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

/// The API that a cluster speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Api {
    /// Consul's HTTP API.
    Consul,
    /// The JSON gateway of etcd 3.
    Etcd,
}

impl Api {
    /// Sends one request. The returned action includes a transaction's reads.
    async fn ask(
        self,
        connection: &mut LiveConnection,
        key: &Arc<str>,
        action: Action,
    ) -> Result<(Action, LiveResponse), RequestError> {
        match self {
            Api::Consul => consul::ask(connection, key, action).await,
            Api::Etcd => etcd::ask(connection, key, &action)
                .await
                .map(|answer| (action, answer)),
        }
    }
}

enum LiveResponse {
    /// Whether a write or a transaction took effect.
    Took(bool),
    /// The entry and headers that a read returned.
    Found(Option<muster_checker::Found>, muster_checker::Headers),
}

#[derive(Debug)]
struct RequestError {
    /// Whether the request may have taken effect despite the error.
    is_unknown: bool,
    reason: String,
}

impl RequestError {
    fn unknown(reason: impl ToString) -> RequestError {
        RequestError {
            is_unknown: true,
            reason: reason.to_string(),
        }
    }

    fn failed(reason: impl ToString) -> RequestError {
        RequestError {
            is_unknown: false,
            reason: reason.to_string(),
        }
    }
}

/// What went wrong in a check, apart from its history.
#[derive(Debug, thiserror::Error)]
pub enum LiveProblem {
    /// A server has exited by itself, or the cluster does not serve.
    #[error("{0}")]
    Broken(String),
    /// A fault could not be injected or healed.
    #[error("the nemesis could not do its work: {0}")]
    NoFault(String),
}

/// The cluster to check.
pub enum Target {
    /// An existing cluster. The nemesis may signal only these processes.
    Running(Vec<Endpoint>, Vec<GivenServer>),
    /// A cluster that is started for this check, and removed afterwards.
    Own(Launch),
}

/// The parameters of a check.
pub struct Settings {
    /// The API that the cluster speaks.
    pub api: Api,
    /// Credentials and timeout.
    pub access: Access,
    /// The mix of operations.
    pub workload: LiveWorkload,
    /// The number of concurrent clients.
    pub clients: u32,
    /// The prefix of all keys, with a slash at its end.
    pub prefix: String,
    /// The number of keys that are in use at a time.
    pub keys: u32,
    /// The rate limit in requests per second, over all clients.
    pub rate: u32,
    /// The duration of the workload.
    pub duration: Duration,
    /// The faults that the nemesis injects in turn.
    pub faults: Vec<LiveFault>,
    /// Seeds the operations and the choice of victims, but not the timing.
    pub seed: u64,
}

/// The search over a longer history does not fit in memory.
const MAX_OPERATIONS: usize = 3_000_000;
/// The cluster is considered down after this long without a response.
const GONE_AFTER: Duration = Duration::from_secs(30);
/// How long a new or healed cluster may take to serve.
const FORMS_WITHIN: Duration = Duration::from_secs(60);
const INTERRUPTED: &str = "interrupted before any client began";
const TICK: Duration = Duration::from_millis(50);

/// State shared by the clients, the nemesis and the progress display.
struct LiveRun<'a> {
    settings: &'a Settings,
    endpoints: Vec<Endpoint>,
    /// When the clients started.
    began: Cell<Instant>,
    recording: RefCell<Recording>,
    generations: RefCell<KeyGenerations>,
    /// The size of what was recorded apart from the history, in operations.
    evidence: Cell<usize>,
    were_all_killed: Cell<bool>,
    /// The time of the last response, and the number of responses.
    answers: Cell<(Nanos, u64)>,
    last_failure: RefCell<String>,
    is_over: Cell<bool>,
    tell: &'a dyn Fn(StatusLine<'_>),
}

/// A message for the terminal.
pub enum StatusLine<'a> {
    /// An event.
    Remark(&'a str),
    /// A progress update.
    Progress(&'a str),
}

/// What a check has found.
pub(crate) struct LiveOutcome {
    pub recording: Recording,
    pub problem: Option<LiveProblem>,
    /// How many keys were read at the end, because all servers had been killed.
    pub keys_read: Option<usize>,
    /// The verdict of the workload `discovery`.
    pub discovery: Option<DiscoveryReport>,
}

/// Runs the workload, which is `discovery` if that has settings. An error means that no client has started. A later
/// problem comes with the history.
pub(crate) fn record(
    settings: &Settings,
    mut discovery: Option<DiscoverySettings>,
    target: Target,
    tell: &dyn Fn(StatusLine<'_>),
) -> Result<LiveOutcome, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| e.to_string())?;

    runtime.block_on(async {
        // Catch signals from here on: dying from one would leave servers paused or running.
        let kinds = [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
            SignalKind::quit(),
        ];
        let signals: Result<Vec<_>, _> = kinds.map(signal).into_iter().collect();
        let mut signals = signals.map_err(|e| e.to_string())?;

        let (endpoints, mut victims) = match target {
            Target::Running(endpoints, processes) => (endpoints, Victims::given(processes)),
            Target::Own(launch) => {
                let servers = Servers::start(launch, settings.api)?;
                if let Some(discovery) = &mut discovery {
                    discovery.dns = servers.dns_endpoints();
                }
                (servers.endpoints(), Victims::Own(servers))
            }
        };

        let run = LiveRun::new(settings, endpoints, tell);
        let serving = unless_interrupted(&mut signals, run.wait_for_cluster(&mut victims))
            .await
            .ok_or(INTERRUPTED)??;
        let discovery = discovery
            .as_ref()
            .map(|it| DiscoveryRun::new(&run, it, serving));

        let outcome = run
            .conduct(discovery.as_ref(), &mut victims, &mut signals)
            .await;
        if matches!(victims, Victims::Given { .. }) {
            if let Some(discovery) = &discovery {
                discovery.deregister().await;
            }
            sweeps::remove_keys(&run).await;
        }
        outcome
    })
}

/// Resolves at the next of these signals.
async fn interruption(signals: &mut [Signal]) {
    select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
}

async fn unless_interrupted<T>(signals: &mut [Signal], work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = interruption(signals) => None,
        result = work => Some(result),
    }
}

fn nanos_of(time: Duration) -> Nanos {
    time.as_nanos() as Nanos
}

impl<'a> LiveRun<'a> {
    fn new(
        settings: &'a Settings,
        endpoints: Vec<Endpoint>,
        tell: &'a dyn Fn(StatusLine<'_>),
    ) -> LiveRun<'a> {
        LiveRun {
            settings,
            endpoints,
            began: Cell::new(Instant::now()),
            recording: RefCell::default(),
            generations: RefCell::new(KeyGenerations::new(settings.clients)),
            evidence: Cell::new(0),
            were_all_killed: Cell::new(false),
            answers: Cell::default(),
            last_failure: RefCell::default(),
            is_over: Cell::new(false),
            tell,
        }
    }

    /// Runs the clients and the nemesis, and then looks whether the cluster has survived.
    async fn conduct(
        &self,
        discovery: Option<&DiscoveryRun<'_>>,
        victims: &mut Victims,
        signals: &mut [Signal],
    ) -> Result<LiveOutcome, String> {
        if let Some(discovery) = discovery {
            let registered = unless_interrupted(signals, discovery.register()).await;
            registered.ok_or(INTERRUPTED)?.map_err(|e| e.to_string())?;
        }

        self.began.set(Instant::now());
        let clients = async {
            match discovery {
                Some(discovery) => discovery.work().await,
                None => {
                    join_all((0..self.settings.clients).map(|client| clients::work(self, client)))
                        .await;
                }
            }
        };
        let recovery = discovery.map_or(Duration::ZERO, DiscoveryRun::recovery_time);
        let overseen = self.oversee(Box::pin(interruption(signals)));
        let (outage, injected, ()) =
            tokio::join!(biased; overseen, nemesis::inject(self, victims, recovery), clients);

        let aftermath = async {
            self.judge_cluster(victims, outage, injected).await?;
            if !self.were_all_killed.get() {
                return Ok(None);
            }

            let last = self.generations.borrow().current();
            sweeps::read_keys(self, 0..=last).await.map(Some)
        };
        let (keys_read, problem) = match unless_interrupted(signals, aftermath).await {
            Some(Ok(keys_read)) => (keys_read, None),
            Some(Err(problem)) => (None, Some(problem)),
            None => (None, None),
        };

        let last_failure = self.last_failure.take();
        if !last_failure.is_empty() {
            self.remark(&format!(
                "the last request without an answer: {last_failure}"
            ));
        }
        Ok(LiveOutcome {
            recording: self.recording.take(),
            problem,
            keys_read,
            discovery: discovery.map(DiscoveryRun::judge),
        })
    }

    fn elapsed(&self) -> Duration {
        self.began.get().elapsed()
    }

    fn now(&self) -> Nanos {
        nanos_of(self.elapsed())
    }

    fn remark(&self, text: &str) {
        (self.tell)(StatusLine::Remark(text));
    }

    fn connect(&self, to: usize) -> LiveConnection {
        LiveConnection::new(
            self.endpoints[to % self.endpoints.len()].clone(),
            self.settings.access.clone(),
        )
    }

    fn generation_prefix(&self, generation: u32) -> String {
        format!("{}{generation}/", self.settings.prefix)
    }

    fn key(&self, generation: u32, number: u32) -> Arc<str> {
        format!("{}{number}", self.generation_prefix(generation)).into()
    }

    /// Notes a response that needed a leader.
    fn count_response(&self, at: Nanos) {
        self.answers.set((at, self.answers.get().1 + 1));
    }

    fn count_evidence(&self, operations: usize) {
        self.evidence.set(self.evidence.get() + operations);
    }

    /// Resolves when the run is over.
    async fn ended(&self) {
        while self.pause(TICK).await {}
    }

    /// Sleeps, but not past the end of the run. Returns whether the run continues.
    async fn pause(&self, time: Duration) -> bool {
        let until = Instant::now() + time;
        while !self.is_over.get() && Instant::now() < until {
            sleep(TICK.min(until - Instant::now())).await;
        }
        !self.is_over.get()
    }

    /// Sends a request, records it, and returns the recorded operation.
    async fn perform(
        &self,
        client: u32,
        connection: &mut LiveConnection,
        key: Arc<str>,
        action: Action,
    ) -> Operation {
        let invoked = self.now();
        let answered = self
            .settings
            .api
            .ask(connection, &key, action.clone())
            .await;
        let at = self.now();
        let (action, outcome) = match answered {
            Ok((action, LiveResponse::Took(took))) => (action, Outcome::Wrote { at, took }),
            Ok((action, LiveResponse::Found(found, headers))) => {
                (action, Outcome::Read { at, found, headers })
            }
            Err(RequestError { is_unknown, reason }) => {
                self.last_failure
                    .replace(format!("{}: {reason}", connection.name()));
                let outcome = if is_unknown && action.writes() {
                    Outcome::Unknown
                } else {
                    Outcome::Failed
                };
                (action, outcome)
            }
        };
        let key = action
            .clauses()
            .first()
            .map_or(key, |first| first.key.clone());
        let operation = Operation {
            client,
            asked: connection.name(),
            key,
            action,
            invoked,
            outcome,
        };
        if operation.returned().is_some() && operation.is_linearizable() {
            self.count_response(at);
        }
        let Recording {
            history, abandoned, ..
        } = &mut *self.recording.borrow_mut();
        abandoned.extend(
            operation
                .returned()
                .is_none()
                .then_some((history.operations.len(), at)),
        );
        history.operations.push(operation.clone());
        operation
    }

    fn begin_fault(&self, fault: String) {
        self.remark(&format!("{:>7.1} s  {fault}", self.elapsed().as_secs_f64()));
        self.recording.borrow_mut().faults.push(FaultSpan {
            fault,
            from: self.now(),
            to: None,
        });
    }

    fn end_fault(&self) {
        let mut recording = self.recording.borrow_mut();
        recording.faults.last_mut().expect("it was begun").to = Some(self.now());
    }

    /// Shows the progress, and ends the run. Returns the outage that has ended it early, if any.
    async fn oversee(&self, mut interrupted: impl Future + Unpin) -> Option<String> {
        let mut outage = None;
        while !self.is_over.get() && self.elapsed() < self.settings.duration {
            let ((answered_at, answers), operations) = (
                self.answers.get(),
                self.recording.borrow().history.operations.len() + self.evidence.get(),
            );
            let (passed, all) = (self.elapsed().as_secs(), self.settings.duration.as_secs());
            (self.tell)(StatusLine::Progress(&format!(
                "{passed} of {all} s, {operations} requests, {answers} responses to check"
            )));
            let reason = tokio::select! {
                biased;
                _ = &mut interrupted => "interrupted".to_owned(),
                () = sleep(TICK) => match () {
                    () if operations > MAX_OPERATIONS => format!("{MAX_OPERATIONS} requests are the most; lower --rate for a longer run"),
                    () if self.now() - answered_at < GONE_AFTER.as_nanos() as Nanos => continue,
                    () => outage.insert(self.outage()).clone(),
                },
            };
            self.remark(&format!("{reason}: checking the history so far"));
            break;
        }
        self.is_over.set(true);
        outage
    }

    fn outage(&self) -> String {
        format!(
            "the cluster has not served for {GONE_AFTER:?} ({})",
            self.last_failure.borrow()
        )
    }
}
