//! `check live`: a Jepsen-style test. Clients record a history on a real cluster while a nemesis injects faults.
//!
//! Nothing here is simulated. All clients run on one thread, so they share one clock.
#![allow(
    clippy::disallowed_methods,
    reason = "it lives on the real clock and on real sockets, outside of any run"
)]

mod clients;
mod consul;
mod etcd;
mod http;
mod nemesis;
mod network;
mod servers;

pub use clients::LiveWorkload;
pub use http::{Access, Endpoint};
pub use nemesis::{GivenServer, LiveFault};
pub use network::enter_own_network;
pub use servers::Launch;

use futures_util::future::join_all;
use http::LiveConnection;
use muster_checker::{Action, FaultSpan, Mode, Nanos, Operation, Outcome, Recording, Verb};
use nemesis::Victims;
use servers::Servers;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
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
    /// The number of distinct keys.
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
const TICK: Duration = Duration::from_millis(50);

/// State shared by the clients, the nemesis and the progress display.
struct LiveRun<'a> {
    settings: &'a Settings,
    endpoints: Vec<Endpoint>,
    began: Instant,
    recording: RefCell<Recording>,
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

/// Runs the workload. An error means that no client has started. A later problem comes with the history.
pub fn record(
    settings: &Settings,
    target: Target,
    tell: &dyn Fn(StatusLine<'_>),
) -> Result<(Recording, Option<LiveProblem>), String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| e.to_string())?;
    runtime.block_on(async {
        // Catch signals from here on: dying from one would leave servers paused or running.
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()];
        let mut signals = kinds.map(signal).into_iter().collect::<Result<Vec<_>, _>>().map_err(|e| e.to_string())?;
        let mut interrupted = futures_util::future::select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv())));
        let (endpoints, mut victims) = match target {
            Target::Running(endpoints, processes) => (endpoints, Victims::given(processes)),
            Target::Own(launch) => Servers::start(launch, settings.api).map(|own| (own.endpoints(), Victims::Own(own)))?,
        };
        let (recording, answers, last_failure, is_over) = Default::default();
        let mut run = LiveRun { settings, endpoints, began: Instant::now(), recording, answers, last_failure, is_over, tell };
        tokio::select! {
            biased;
            _ = &mut interrupted => return Err("interrupted before any client began".to_owned()),
            ready = run.wait_for_cluster(&mut victims) => ready?,
        }
        run.began = Instant::now();
        let clients = join_all((0..settings.clients).map(|client| clients::work(&run, client)));
        let (outage, injected, _) =
            tokio::join!(biased; run.oversee(interrupted), nemesis::inject(&run, &mut victims), clients);
        let mut interrupted = futures_util::future::select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv())));
        let problem = tokio::select! {
            biased;
            _ = &mut interrupted => None,
            judged = run.judge_cluster(&mut victims, outage, injected) => judged.err(),
        };
        if !run.last_failure.borrow().is_empty() {
            run.remark(&format!("the last request without an answer: {}", run.last_failure.borrow()));
        }
        if matches!(victims, Victims::Given { .. }) {
            run.remove_keys().await;
        }
        Ok((run.recording.into_inner(), problem))
    })
}

impl LiveRun<'_> {
    fn now(&self) -> Nanos {
        self.began.elapsed().as_nanos() as Nanos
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

    fn key(&self, number: u64) -> Arc<str> {
        format!("{}{number}", self.settings.prefix).into()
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
            self.answers.set((at, self.answers.get().1 + 1));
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
        self.remark(&format!(
            "{:>7.1} s  {fault}",
            self.began.elapsed().as_secs_f64()
        ));
        self.recording.borrow_mut().faults.push(FaultSpan {
            fault,
            from: self.now(),
            to: None,
        });
    }

    /// Probes each permission that the workload needs.
    async fn try_out(
        &self,
        connection: &mut LiveConnection,
        key: &Arc<str>,
    ) -> Result<(), RequestError> {
        let api = self.settings.api;
        api.ask(connection, key, Action::Delete).await?;
        api.ask(
            connection,
            key,
            Action::Get {
                mode: Mode::Consistent,
            },
        )
        .await?;
        if self.settings.workload == LiveWorkload::Locks {
            let (created, _) = api
                .ask(
                    connection,
                    key,
                    Action::on_key(key, [Verb::CreateSession(Default::default())]),
                )
                .await?;
            let id = &created.clauses()[0].key;
            api.ask(connection, id, Action::on_key(id, [Verb::DestroySession]))
                .await?;
        }
        Ok(())
    }

    /// The reasons of the agents that do not serve.
    async fn probe(&self) -> Vec<String> {
        let tries = (0..self.endpoints.len()).map(|to| async move {
            // A probe that times out may still take effect during the run, so no client uses its key.
            let key = format!("{}probe", self.settings.prefix).into();
            let mut connection = self.connect(to);

            let failure = self.try_out(&mut connection, &key).await.err()?;
            Some(format!("{}: {}", connection.name(), failure.reason))
        });
        join_all(tries).await.into_iter().flatten().collect()
    }

    /// After the last fault, every server must run, and the cluster must serve.
    async fn judge_cluster(
        &self,
        victims: &mut Victims,
        outage: Option<String>,
        injected: Result<(), LiveProblem>,
    ) -> Result<(), LiveProblem> {
        injected?;
        victims.all_run()?;

        let agents = self.endpoints.len();
        let needed = match victims {
            Victims::Own(_) => agents,
            // The user has asked for a fault that this cluster cannot survive.
            Victims::Given { killed, .. } if 2 * *killed >= agents => return Ok(()),
            Victims::Given { .. } => 1,
        };
        if let Some(outage) = outage {
            return Err(LiveProblem::Broken(outage));
        }

        let healed = Instant::now();
        loop {
            let problems = self.probe().await;
            victims.all_run()?;

            if agents - problems.len() >= needed {
                let serving = agents - problems.len();
                self.remark(&format!(
                    "{serving} of {agents} agents serve after the last fault"
                ));
                return Ok(());
            }
            if healed.elapsed() > FORMS_WITHIN {
                let reason = format!(
                    "the cluster does not serve {FORMS_WITHIN:?} after the last fault: {}",
                    problems[0]
                );
                return Err(LiveProblem::Broken(reason));
            }

            (self.tell)(StatusLine::Progress("waiting for the cluster to serve"));
            sleep(4 * TICK).await;
        }
    }

    /// Waits until every agent of a new cluster serves. In a running cluster, one must serve at once.
    async fn wait_for_cluster(&self, victims: &mut Victims) -> Result<(), String> {
        loop {
            let problems = self.probe().await;
            let Victims::Own(servers) = victims else {
                if problems.len() == self.endpoints.len() {
                    let advice = "Check --http, and --etcd if it is etcd. HTTPS may need --ca-file, --client-cert and --client-key. \
                                  --token has to write the keys of --prefix, and for locks sessions.";
                    return Err(format!(
                        "the cluster does not serve:\n  {}\n{advice}",
                        problems.join("\n  ")
                    ));
                }
                problems.iter().for_each(|problem| {
                    self.remark(&format!("going on although one does not serve: {problem}"))
                });
                return Ok(());
            };
            servers.all_run()?;
            match problems.first() {
                None => return Ok(()),
                Some(problem) if self.began.elapsed() > FORMS_WITHIN => {
                    return Err(format!("the servers formed no cluster: {problem}"));
                }
                Some(_) => sleep(4 * TICK).await,
            }
        }
    }

    /// Shows the progress, and ends the run. Returns the outage that has ended it early, if any.
    async fn oversee(&self, mut interrupted: impl Future + Unpin) -> Option<String> {
        let mut outage = None;
        while !self.is_over.get() && self.began.elapsed() < self.settings.duration {
            let ((answered_at, answers), operations) = (
                self.answers.get(),
                self.recording.borrow().history.operations.len(),
            );
            let (passed, all) = (
                self.began.elapsed().as_secs(),
                self.settings.duration.as_secs(),
            );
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

    async fn remove_keys(&self) {
        for to in 0..self.endpoints.len() {
            let (mut connection, mut left) = (self.connect(to), 0..u64::from(self.settings.keys));
            while !left.is_empty()
                && self
                    .settings
                    .api
                    .ask(&mut connection, &self.key(left.start), Action::Delete)
                    .await
                    .is_ok()
            {
                left.start += 1;
            }
            if left.is_empty() {
                return;
            }
        }
        self.remark(&format!(
            "the keys below {} could not be removed; delete them when the cluster serves",
            self.settings.prefix
        ));
    }
}
