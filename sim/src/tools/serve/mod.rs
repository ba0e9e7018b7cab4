//! `serve`: a simulated cluster behind real ports, for programs that know nothing of the simulator.
//!
//! Simulated time follows real time. A seed repeats the faults, but not the timing of the programs, so these runs are
//! not deterministic. They judge the programs, and record nothing for Muster's own invariants.

mod copies;
mod director;
mod drawing;
mod facts;
mod faults;
mod framing;
mod gateway;
mod habits;
mod hazards;
mod judge;
#[cfg(test)]
mod judge_tests;
mod leaders;
mod locks;
mod monitor;
mod notes;
mod queue;
mod reactor;
mod recovery;
mod regression;
mod requests;
mod retries;
mod semaphores;
mod settling;
mod shrinking;
mod stage;
mod strikes;
mod supervisor;
mod tampering;
mod tap;
mod watches;
mod wishes;
mod work;
mod writers;

pub(crate) use copies::RestartPolicy;
pub(crate) use faults::{FaultSource, ServedFault};
pub(crate) use gateway::DNS_PORT_OFFSET;
pub(crate) use hazards::{HAZARDS, HazardOutcome};
pub(crate) use leaders::LeaderPatterns;
pub(crate) use notes::{Misuse, MisuseNote};
pub(crate) use queue::RunQueue;
pub(crate) use regression::Regression;
pub(crate) use shrinking::{FaultShrinker, SHRINKING_TRIES};
pub(crate) use supervisor::{SUPERVISE, supervise};

use super::what_if::{self, WhatIf};
use crate::harness::cluster::Sidecar;
use crate::harness::run::{ViewOptions, simulate_with};
use crate::harness::script::configure;
use crate::harness::{Cluster, RealAgent};
use director::Director;
use drawing::PageAdditions;
use futures_util::future::join_all;
use gateway::AgentPorts;
use hazards::RunExposure;
use muster_checker::Nanos;
use muster_checker::page::Page;
use muster_model::simulation::switches;
use rustix::time::ClockId;
use serde::Serialize;
use serde_json::json;
use sim_record::{HostId, use_loopback};
use sim_world::{self as world, now, timeline};
use stage::ServeStage;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tampering::Tampering;
use tap::TapLink;
use tokio::sync::mpsc::unbounded_channel;

/// The cluster forms ahead of real time. Its wall clocks begin this far behind, so that they need not be set back.
const WALL_CLOCK_HEADROOM: Nanos = 10_000_000_000;

/// What to serve, and what to run against it.
#[derive(Clone)]
pub(crate) struct ServeSpec {
    pub story: Arc<WhatIf>,
    pub faults: FaultSource,
    /// How long the copies run at least before `duration` begins.
    pub warm_up: Duration,
    pub duration: Duration,
    /// The program and its arguments. Empty if the user starts the clients.
    pub command: Vec<String>,
    /// The client agent of each copy.
    pub copies: Vec<HostId>,
    /// A shell command whose exit code is part of the verdict.
    pub check: Option<String>,
    /// How long a failing check is retried.
    pub check_within: Duration,
    pub restart: RestartPolicy,
    pub leader_patterns: Option<LeaderPatterns>,
    /// How long the copies may take to recover. `None` to derive it from their sessions.
    pub recover_within: Option<Duration>,
    /// The notes that fail a run.
    pub fail_on: Vec<Misuse>,
    /// Whether only the first failure counts, and not how the copies shut down.
    pub stops_at_failure: bool,
    /// The first agent's HTTP port. `None` for any free ports.
    pub first_port: Option<u16>,
    /// A run that falls further behind real time has no verdict.
    pub max_lag: Duration,
    /// Called for what happens, as it happens.
    pub announce: Arc<dyn Fn(ServeEvent) + Send + Sync>,
    /// False after Ctrl-C.
    pub should_continue: fn() -> bool,
}

impl ServeSpec {
    fn agent_named(&self, name: &str) -> Option<HostId> {
        let mut agents = self.story.agents.iter();
        Some(
            agents
                .find(|agent| agent.name.eq_ignore_ascii_case(name))?
                .host,
        )
    }
}

/// Something that happens during a run.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(crate) enum ServeEvent {
    /// The cluster has formed. With ACLs there is a management token.
    Ready {
        agents: Vec<ServedAgent>,
        token: Option<&'static str>,
    },
    /// A fault, an election, or a line of a copy's output.
    Line {
        seconds: f64,
        text: String,
    },
    Note(MisuseNote),
    /// A run under one hazard takes about this long at most.
    Forecast {
        seconds: u64,
    },
}

/// An agent's name and real addresses.
#[derive(Debug, Serialize)]
pub(crate) struct ServedAgent {
    pub name: String,
    pub http: SocketAddr,
    pub dns: SocketAddr,
}

/// The judgement of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ServeVerdict {
    #[default]
    Passed,
    Failed,
    /// The host did not keep pace with real time, or the program gave no evidence.
    Undecided,
    Interrupted,
}

/// What has failed a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    Note(Misuse),
    /// That of a copy, or of the check.
    Exit,
}

/// The result of one seed.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ServedRun {
    pub seed: u64,
    pub verdict: ServeVerdict,
    /// Why it has not passed.
    pub reason: String,
    /// The last output of the program that has failed.
    pub output: Vec<String>,
    /// The last of its requests that had failed.
    pub last_failed_request: Option<String>,
    pub seconds: f64,
    pub faults: usize,
    pub faults_by_kind: BTreeMap<&'static str, u64>,
    pub requests: u64,
    pub dns_queries: u64,
    pub failed_requests: u64,
    pub notes: Vec<MisuseNote>,
    /// The laws for which the run has given an occasion.
    pub checked: Vec<&'static str>,
    /// Where its evidence is ambiguous or missing.
    pub caveats: Vec<String>,
    #[serde(skip)]
    pub has_lagged: bool,
    #[serde(skip)]
    pub exposure: RunExposure,
    #[serde(skip)]
    pub failure: Option<FailureKind>,
    #[serde(skip)]
    pub regression: Option<Regression>,
    #[serde(skip)]
    pub page: Option<Page>,
}

/// Serves one seed. The copies get `directory` for their files. An error says why the run could not take place.
pub(crate) fn run_seed(
    spec: &Arc<ServeSpec>,
    seed: u64,
    directory: &Path,
) -> Result<ServedRun, String> {
    let options = ViewOptions {
        timeline: !spec.command.is_empty(),
        ..ViewOptions::default()
    };
    let (spec, directory) = (spec.clone(), directory.to_owned());

    let simulated = simulate_with(seed, options, move || async move {
        reactor::begin().map_err(|error| format!("cannot create an epoll instance: {error}"))?;
        let served = serve(&spec, seed, directory).await;
        reactor::end();
        served
    });
    let (mut run, additions) = simulated
        .value
        .map_err(|panic| format!("the simulator has failed: {panic}"))??;

    let footprint = &simulated.footprint;
    let page = timeline::page(
        footprint.timeline.as_ref(),
        &footprint.injected,
        String::new(),
        String::new(),
        None,
    );
    run.page = page.map(|page| additions.add_to(page, footprint.lasted.as_nanos() as Nanos));
    Ok(run)
}

async fn serve(
    spec: &ServeSpec,
    seed: u64,
    directory: PathBuf,
) -> Result<(ServedRun, PageAdditions), String> {
    let _monitors = monitor::install();
    use_loopback();
    world::with(|w| w.real_dial = Some(gateway::DIAL));
    switches(|run| run.refusal_of_probe = Some(gateway::refusal_of));

    let mut ports = BTreeMap::new();
    for (place, agent) in (0..).zip(&spec.story.agents) {
        ports.insert(
            agent.host,
            AgentPorts::reserve(spec.first_port.map(|first| first + place))?,
        );
        configure(agent.host, "ui_config", json!({"enabled": true}));
    }
    let ports = Arc::new(ports);

    // The director empties it at every tick, and simulated time cannot pass a tick, so it holds one tick's exchanges.
    let (events, finished) = unbounded_channel();
    let taps = TapLink::new(events, Tampering::new(faults::resets_indexes(spec)));
    let broken_port = Arc::new(OnceLock::new());
    let shared = (ports.clone(), taps.clone(), broken_port.clone());
    let sidecar: Sidecar = Arc::new(move |host| {
        let (ports, taps, broken_port) = shared.clone();
        Box::pin(async move {
            if let Err(error) = gateway::serve(host, &ports[&host], taps).await {
                let AgentPorts { http, dns, .. } = &ports[&host];
                broken_port.get_or_init(|| format!("cannot listen on {http} and {dns}: {error}"));
            }
        })
    });

    let (plan, cluster) = what_if::start_cluster(&spec.story, seed, Some(sidecar));
    if spec.faults == FaultSource::File {
        what_if::lay_links(&spec.story, &[]);
    }
    set_wall_clocks(&cluster, WALL_CLOCK_HEADROOM);
    what_if::await_members(&cluster, &plan).await?;
    set_wall_clocks(&cluster, 0);

    let stage = &ServeStage {
        spec,
        cluster: &cluster,
        ports: &ports,
        taps: &taps,
        directory: &directory,
        begin: now(),
        faults_begin: Default::default(),
        end: Default::default(),
        lag: Default::default(),
        outlook: Default::default(),
        strikes: Default::default(),
    };
    let director = Director::new(stage, seed, finished);

    let stand_ins = spec
        .copies
        .iter()
        .map(|&host| gateway::stand_in(host, &ports[&host], &taps, move || !stage.is_dead(host)));
    let faults = async {
        let injection = faults::inject(stage, &plan);
        tokio::join!(biased; injection, join_all(stand_ins));
        std::future::pending().await
    };

    // In this order and in one task, the director stops a copy before any task of its dead agent closes a socket.
    tokio::select! {
        biased;
        never = faults => never,
        result = director.run(&broken_port) => result,
        error = reactor::keep_pace(&stage.lag) => Err(format!("cannot wait for sockets: {error}")),
    }
}

/// Sets the wall clocks of all hosts to the real time, less `behind`.
fn set_wall_clocks(cluster: &Cluster<RealAgent>, behind: Nanos) {
    let real = reactor::real_time(ClockId::Realtime) - behind;

    for host in cluster.nodes.everyone() {
        let now = now();
        let simulated = world::with(|w| w.host(host).clock.wall(now));
        cluster
            .nodes
            .step_wall(host, real as i64 - simulated as i64);
    }
}
