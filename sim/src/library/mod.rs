//! The library: a user's programs on simulated hosts beside a cluster.

mod context;
pub mod dns;
mod environment;
mod failure;
pub mod fs;
pub mod http;
pub mod net;
mod plans;
pub mod program;
mod run;
mod search;
pub mod time;

pub use failure::FailedRun;

use environment::Environment;
use program::Result;
use serde_json::Value;
use sim_plan::FaultKind;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Starts a user's program.
type Launcher = Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Result>>> + Send + Sync>;

fn launcher<F: Future<Output = Result> + 'static>(
    program: impl Fn() -> F + Send + Sync + 'static,
) -> Launcher {
    Arc::new(move || Box::pin(program()))
}

/// A host with a user's program.
#[derive(Clone)]
struct ProgramHost {
    name: String,
    launcher: Launcher,
    /// Whether faults are drawn for it.
    is_struck: bool,
}

/// A test of your programs beside a Muster cluster, under faults that each seed draws.
///
/// Each seed starts afresh, and goes through these phases:
///
/// 1. The cluster forms, and [`setup`](Self::setup) runs.
/// 2. The programs start. [Faults](Self::faults) strike them and the cluster until the [`duration`](Self::duration)
///    is over.
/// 3. All faults are healed. Once the cluster is whole, the programs get the time of [`recovery`](Self::recovery).
/// 4. [`finally`](Self::finally) runs.
///
/// A seed fails as soon as any of your code panics, or a program returns an error.
///
/// ```no_run
/// use sim::{FaultKind, Simulation, json};
///
/// async fn worker() -> sim::Result {
///     sim::log(format!("{} talks to {}", sim::name(), sim::agent()));
///     Ok(())
/// }
///
/// Simulation::new()
///     .client_agents(2)
///     .config("dns_config", json!({"service_ttl": {"*": "5s"}}))
///     .hosts("worker", 2, worker)
///     .faults([FaultKind::Partition, FaultKind::PowerLoss])
///     .seeds(0..100)
///     .run();
/// ```
#[derive(Clone)]
#[must_use = "a simulation does nothing until `run` is called"]
pub struct Simulation {
    servers: usize,
    client_agents: usize,
    config: serde_json::Map<String, Value>,
    hosts: Vec<ProgramHost>,
    setup: Vec<Launcher>,
    finally: Vec<Launcher>,
    /// Static, as the generator of plans needs them.
    faults: &'static [FaultKind],
    faults_of_hosts: &'static [FaultKind],
    duration: Duration,
    recovery: Duration,
    seeds: Range<u64>,
    plan: Option<PathBuf>,
    shrink_timeout: Duration,
    stall_timeout: Duration,
}

impl Default for Simulation {
    fn default() -> Simulation {
        Simulation::new()
    }
}

impl Simulation {
    /// Three servers, the default faults for 30 s, and the seeds `0..10`.
    pub fn new() -> Simulation {
        Simulation {
            servers: 3,
            client_agents: 0,
            config: serde_json::Map::new(),
            hosts: Vec::new(),
            setup: Vec::new(),
            finally: Vec::new(),
            faults: plans::DEFAULT_FAULTS,
            faults_of_hosts: plans::of_hosts(plans::DEFAULT_FAULTS),
            duration: Duration::from_secs(30),
            recovery: Duration::from_secs(10),
            seeds: 0..10,
            plan: None,
            shrink_timeout: Duration::from_secs(30),
            stall_timeout: Duration::from_secs(30),
        }
    }

    /// The number of servers, from 1 to 7; by default 3. Their names are `n1`, `n2` and so on.
    pub fn servers(self, servers: usize) -> Simulation {
        Simulation { servers, ..self }
    }

    /// The number of client agents, at most 50; by default none. Their names are `n11`, `n12` and so on.
    ///
    /// Hosts are assigned in turn to the client agents, or to the servers if there are none.
    pub fn client_agents(self, client_agents: usize) -> Simulation {
        Simulation {
            client_agents,
            ..self
        }
    }

    /// Sets a top-level key of every agent's configuration.
    pub fn config(mut self, key: &str, value: impl Into<Value>) -> Simulation {
        self.config.insert(key.to_owned(), value.into());
        self
    }

    /// Adds a host that runs `program`, and restarts it after each crash or power loss.
    ///
    /// When the program returns `Ok`, the tasks that it has spawned continue. Other programs reach the host by its
    /// name, which consists of lower-case letters, digits, `-` and `_`.
    pub fn host<F>(
        mut self,
        name: &str,
        program: impl Fn() -> F + Send + Sync + 'static,
    ) -> Simulation
    where
        F: Future<Output = Result> + 'static,
    {
        self.hosts.push(ProgramHost {
            name: name.to_owned(),
            launcher: launcher(program),
            is_struck: true,
        });
        self
    }

    /// Adds `count` [hosts](Self::host) with the same program, named `{name}-1`, `{name}-2` and so on.
    pub fn hosts<F>(
        mut self,
        name: &str,
        count: usize,
        program: impl Fn() -> F + Send + Sync + 'static,
    ) -> Simulation
    where
        F: Future<Output = Result> + 'static,
    {
        let launcher = launcher(program);
        // One too many is enough for `run` to refuse them.
        let numbers = 1..=count.min(plans::MAX_HOSTS + 1);
        self.hosts.extend(numbers.map(|number| ProgramHost {
            name: format!("{name}-{number}"),
            launcher: launcher.clone(),
            is_struck: true,
        }));
        self
    }

    /// Adds a [host](Self::host) that no fault is aimed at: for a monitor of your invariant, or a stand-in for a
    /// database. Its requests still suffer from the faults of the network and of other hosts.
    pub fn reliable_host<F>(
        mut self,
        name: &str,
        program: impl Fn() -> F + Send + Sync + 'static,
    ) -> Simulation
    where
        F: Future<Output = Result> + 'static,
    {
        self.hosts.push(ProgramHost {
            name: name.to_owned(),
            launcher: launcher(program),
            is_struck: false,
        });
        self
    }

    /// Runs `step` on the host `test` when the cluster has formed, before any program or fault. It may take 2 minutes
    /// of simulated time. Several steps run in order.
    pub fn setup<F>(mut self, step: impl Fn() -> F + Send + Sync + 'static) -> Simulation
    where
        F: Future<Output = Result> + 'static,
    {
        self.setup.push(launcher(step));
        self
    }

    /// Runs `check` on the host `test` after the [`recovery`](Self::recovery), while the programs still run. It may
    /// take 2 minutes of simulated time. Several checks run in order.
    pub fn finally<F>(mut self, check: impl Fn() -> F + Send + Sync + 'static) -> Simulation
    where
        F: Future<Output = Result> + 'static,
    {
        self.finally.push(launcher(check));
        self
    }

    /// The kinds of faults to draw; `[]` for none. By default `Partition`, `OneWay`, `Loss`, `Delay`, `Reset`,
    /// `ProcessCrash`, `PowerLoss`, `Freeze` and `Clock`.
    ///
    /// `Crowd`, runbooks, damage and changes of the members, such as `Leave`, are only for the simulator's own
    /// scenarios.
    pub fn faults(self, kinds: impl IntoIterator<Item = FaultKind>) -> Simulation {
        let faults = Vec::from_iter(kinds).leak();
        Simulation {
            faults_of_hosts: plans::of_hosts(faults),
            faults,
            ..self
        }
    }

    /// The simulated time at which the last fault is healed; by default 30 s, at most an hour. The first fault comes
    /// after 3 to 5 s.
    pub fn duration(self, duration: Duration) -> Simulation {
        Simulation { duration, ..self }
    }

    /// How long the programs run beside a healed cluster before [`finally`](Self::finally); by default 10 s, at most
    /// an hour.
    pub fn recovery(self, recovery: Duration) -> Simulation {
        Simulation { recovery, ..self }
    }

    /// The seeds to run, in parallel; by default `0..10`. The environment variables `MUSTER_SIM_SEEDS` (`500` or
    /// `100..200`) and `MUSTER_SIM_SEED` replace them.
    pub fn seeds(self, seeds: Range<u64>) -> Simulation {
        Simulation { seeds, ..self }
    }

    /// Runs a plan file instead of seeds: one that a failure has left, or faults that you wrote down. The file decides
    /// the agents, their configuration, the faults and the duration. `MUSTER_SIM_PLAN` replaces it.
    pub fn plan(self, file: impl Into<PathBuf>) -> Simulation {
        Simulation {
            plan: Some(file.into()),
            ..self
        }
    }

    /// The real time after which a failure is not shrunk further; by default 30 s. Zero turns shrinking off.
    pub fn shrink_timeout(self, shrink_timeout: Duration) -> Simulation {
        Simulation {
            shrink_timeout,
            ..self
        }
    }

    /// The real time for which simulated time may stand still before the seed fails; by default 30 s. Raise it to stop
    /// in a debugger.
    pub fn stall_timeout(self, stall_timeout: Duration) -> Simulation {
        Simulation {
            stall_timeout,
            ..self
        }
    }

    /// Runs the seeds.
    ///
    /// # Panics
    /// With the report of the lowest seed that fails, or if a setting is invalid.
    #[track_caller]
    pub fn run(&self) {
        if let Err(failed) = self.try_run() {
            panic!("{failed}");
        }
    }

    /// Like [`run`](Self::run), but returns the failure: for a test which shows that a bug is found.
    ///
    /// # Panics
    /// If a setting, an environment variable or a plan file is invalid, so that this does not pass for a bug found.
    #[track_caller]
    pub fn try_run(&self) -> std::result::Result<(), FailedRun> {
        match self
            .validate()
            .and_then(|()| Environment::read())
            .and_then(|environment| search::search(self, &environment))
        {
            Ok(failed) => failed.map_or(Ok(()), Err),
            Err(rule) => panic!("invalid simulation: {rule}"),
        }
    }
}
