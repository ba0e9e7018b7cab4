//! The agents of a run: starts them, restarts them when they exit, and gives access to them.

use crate::harness::Nodes;
use crate::harness::fault::{Faults, damage, last_copies, outsiders};
use crate::harness::operator::{self, provisioning};
use crate::harness::run::current_plan;
use muster_assembly::ShutdownMode;
use muster_runtime::Runtime;
use sim_invariants::leftovers;
use sim_plan::Plan;
use sim_record::{HostId, PlanSyntax};
use sim_world::runtime::Sim;
use sim_world::{self as world, NetworkConfig, Topic};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Server or client agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A Raft peer.
    Server,
    /// An agent that forwards requests to servers.
    Client,
}

/// The identity of an agent to start.
#[derive(Debug, Clone)]
pub struct Member {
    /// The host that it runs on.
    pub host: HostId,
    /// Server or client.
    pub role: Role,
    /// Hosts of all servers.
    pub servers: Vec<HostId>,
    /// Receives the host and process number when the process exits by itself.
    exits: mpsc::UnboundedSender<(HostId, u64)>,
}

impl Member {
    /// Ends the agent's process, as `exit` would.
    pub fn exit(&self, why: &str) {
        world::record(sim_record::trace::Entry::with(
            "agent",
            0,
            0,
            why.as_bytes(),
        ));
        let process = world::with(|w| {
            w.note(Topic::Cluster, format!("{} {why}", self.host));
            w.host(self.host).process
        });
        // The receiver is gone once the run is over.
        let _ = self.exits.send((self.host, process));
    }
}

/// An agent that can be simulated.
pub trait Agent: Clone + Send + Sync + 'static {
    /// A startup failure.
    type Error: Display;

    /// Starts the agent. Must be called on the host of `member`.
    fn start(member: Member) -> impl Future<Output = Result<Self, Self::Error>>;

    /// Completes when the agent exits by itself. It is then restarted after a delay, as by a service manager.
    fn stopped(&self) -> impl Future<Output = ()>;

    /// Shuts the agent down gracefully.
    fn stop(&self, mode: ShutdownMode) -> impl Future<Output = ()>;

    /// The current term if this agent is the leader; otherwise `None`.
    fn leads(&self) -> Option<u64>;
}

/// How long an agent may take to leave, to drain its connections and to stop.
const STOPS_WITHIN: Duration = Duration::from_secs(45);

/// The running agents, each with its process number.
type RunningAgents<A> = Arc<Mutex<BTreeMap<HostId, (u64, A)>>>;

/// Creates the task that runs next to a host's agent.
pub type Sidecar = Arc<dyn Fn(HostId) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// The hosts, agents and fault injector of a run.
pub struct Cluster<A> {
    /// All hosts.
    pub nodes: Arc<Nodes>,
    /// The fault injector.
    pub faults: Faults,
    running: RunningAgents<A>,
}

impl<A: Agent> Cluster<A> {
    /// Powers on every host of `plan` and starts the agents.
    pub fn start(plan: &Plan) -> Cluster<A> {
        Cluster::launch(plan, None)
    }

    /// Like [`start`](Self::start), with a sidecar next to each agent that lives and dies with its process.
    pub fn start_with(plan: &Plan, sidecar: Sidecar) -> Cluster<A> {
        Cluster::launch(plan, Some(sidecar))
    }

    pub(crate) fn launch(plan: &Plan, sidecar: Option<Sidecar>) -> Cluster<A> {
        let nodes = Arc::new(Nodes::default());
        let running = RunningAgents::default();
        let (exits, exited) = mpsc::unbounded_channel();
        drop(Sim::spawn(start_again(nodes.clone(), exited)));
        if current_plan().is_scripted() {
            crate::harness::script::note(format!(
                "servers {}, client agents {}",
                plan.servers.words(),
                plan.clients.words()
            ));
        }
        world::with(|w| w.network.links = plan.links.clone());
        world::with(|w| w.has_backups = plan.settings.contains_key("backup"));
        for (host, settings) in &plan.agent_settings {
            settings.iter().for_each(|(key, value)| {
                crate::harness::script::configure(*host, key, value.clone())
            });
        }
        world::with(|w| {
            w.seen
                .with(|it| it.read_replicas.extend(plan.read_replicas()))
        });
        let own = plan.agents().into_iter().map(|host| {
            let role = if plan.all_servers().contains(&host) {
                Role::Server
            } else {
                Role::Client
            };
            (host, role, plan.servers.clone())
        });
        for (host, role, servers) in own.chain(outsiders::agents(plan)) {
            let member = Member {
                host,
                role,
                servers,
                exits: exits.clone(),
            };
            let (running, sidecar, all) = (running.clone(), sidecar.clone(), nodes.clone());
            nodes.add(host, move || {
                let (program, member, running, all) = (
                    sidecar.as_ref().map(|sidecar| sidecar(host)),
                    member.clone(),
                    running.clone(),
                    all.clone(),
                );
                async move {
                    drop(program.map(Sim::spawn));
                    live::<A>(member, running, all.signals(host)).await;
                }
            });
            world::with(|w| w.host(host).is_agent = true);
        }
        outsiders::prepare(&nodes, plan);
        for host in &plan.users {
            nodes.add_idle(*host);
        }
        for (host, ppm) in &plan.drifts {
            nodes.drift(*host, *ppm);
        }
        let faults = Faults::new(
            nodes.clone(),
            NetworkConfig {
                latency: plan.latency.clone(),
                ..NetworkConfig::healthy()
            },
        );
        provisioning::start(&faults);

        Cluster {
            nodes,
            faults,
            running,
        }
    }

    /// The agent on `host`, if it is running and has finished startup.
    pub fn agent(&self, host: HostId) -> Option<A> {
        self.agents().remove(&host)
    }

    /// Every agent that is running and has finished startup.
    pub fn agents(&self) -> BTreeMap<HostId, A> {
        let running = self.running.lock().expect("no panic while held");
        let alive = |host: &HostId, process: u64| world::with(|w| w.host(*host).process == process);
        running
            .iter()
            .filter(|(host, (process, _))| alive(host, *process))
            .map(|(host, (_, agent))| (*host, agent.clone()))
            .collect()
    }

    /// The leader of the highest term.
    pub fn leader(&self) -> Option<HostId> {
        let is_local = |host: &HostId| world::with(|w| !w.seen_elsewhere.contains_key(host));
        let leaders = self
            .agents()
            .into_iter()
            .filter(|(host, _)| is_local(host))
            .filter_map(|(host, agent)| Some((agent.leads()?, host)));
        leaders.max().map(|(_, host)| host)
    }

    /// Injects and heals the faults of `plan` on schedule. Returns after the last has ended, and the operator has
    /// finished its runbooks.
    pub async fn inject_faults(&self, plan: &Plan) {
        self.faults.follow(plan, &|| self.leader()).await;
        last_copies::restore_if_lost(&self.nodes, plan).await;
        operator::finish(&self.faults).await;

        // A shutdown in progress counts as a fault that has not ended.
        let is_stopping = |w: &mut world::World| w.hosts.values().any(|host| host.is_stopping);
        if !crate::harness::script::until(STOPS_WITHIN, || !world::with(is_stopping)).await {
            world::with(|w| {
                w.fail(
                    "R12-liveness",
                    format!("an agent has not stopped {STOPS_WITHIN:?} after the last fault"),
                )
            });
        }
        world::with(|w| {
            w.seen
                .with(|record| record.injected = Some(w.injected.clone()))
        });
    }
}

async fn start_again(nodes: Arc<Nodes>, mut exited: mpsc::UnboundedReceiver<(HostId, u64)>) {
    while let Some((host, process)) = exited.recv().await {
        let nodes = nodes.clone();
        drop(Sim::spawn(async move { nodes.exited(host, process).await }));
    }
}

async fn live<A: Agent>(
    member: Member,
    running: RunningAgents<A>,
    signal: oneshot::Receiver<ShutdownMode>,
) {
    let host = member.host;
    let agent = match A::start(member.clone()).await {
        Ok(agent) => agent,
        Err(e) => {
            damage::restore_named_files(host, &e.to_string());
            return member.exit(&format!("did not start: {e}"));
        }
    };
    let process = world::with(|w| {
        w.host(host).has_started = true;
        w.note_impairments();
        w.host(host).process
    });
    running
        .lock()
        .expect("no panic while held")
        .insert(host, (process, agent.clone()));
    tokio::select! {
        biased;
        Ok(mode) = signal => {
            world::with(|w| {
                w.host(host).is_stopping = true;
                w.note_impairments();
            });
            agent.stop(mode).await;
            leftovers::check(host).await;
        }
        () = agent.stopped() => {}
    }
    member.exit("has stopped");
}
