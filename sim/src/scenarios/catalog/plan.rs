//! A plan, regrouped for the clients of the `catalog` scenario.

use sim_invariants::catalog::observed::{Instance, InstanceOp};
use sim_plan::catalog::{EndpointBehavior, Probe, Staleness, Subject};
use sim_plan::{Job, Op, Plan, Program, Step, Workload};
use sim_record::HostId;
use std::sync::Arc;
use std::time::Duration;

/// The services of a run.
pub const SERVICES: [&str; 3] = ["web", "db", "cache"];
/// First port of the endpoints of HTTP checks.
pub const FIRST_PORT: u16 = 9_000;

/// An action with its time.
#[derive(Debug, Clone, PartialEq)]
pub struct Timed<T> {
    /// The time since the start of the fault phase.
    pub at: Duration,
    /// The action to perform.
    pub what: T,
}

/// A period in which a service sends no heartbeats.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SilentSpan {
    /// When the heartbeats stop.
    pub from: Duration,
    /// When they resume.
    pub to: Duration,
}

/// A client that reads the catalog.
#[derive(Debug, Clone, PartialEq)]
pub struct Watcher {
    /// The number of its client.
    pub number: u32,
    /// The host that it runs on.
    pub machine: HostId,
    /// The agent that it always queries.
    pub asked: HostId,
    /// The query that it repeats.
    pub subject: Subject,
    /// The consistency mode of its reads.
    pub staleness: Staleness,
    /// The wait of its blocking queries; `None` if it polls.
    pub wait: Option<Duration>,
}

/// A direct write to the catalog, bypassing the agents.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum CatalogBypass {
    /// Removes an agent's instance.
    Wipe(usize),
    /// Writes an external node of that number, with an instance and a check that passes or not.
    External(u8, bool),
    /// Removes an external node.
    Gone(u8),
}

/// The workload of a plan, grouped by role.
#[derive(Debug, Clone)]
pub struct CatalogPlan {
    /// The cluster and its faults.
    pub base: Arc<Plan>,
    /// All instances that are ever registered on agents.
    pub instances: Vec<Instance>,
    /// The number and host of each instance's client.
    pub machines: Vec<(u32, HostId)>,
    /// Behaviour changes of endpoints, each with its instance.
    pub behavior_changes: Vec<Timed<(usize, EndpointBehavior)>>,
    /// The pauses in heartbeats, by instance.
    pub silences: Vec<Vec<SilentSpan>>,
    /// The operations by instance, each list in order of time.
    pub orders: Vec<Vec<Timed<InstanceOp>>>,
    /// Direct writes, each with the agent that forwards it.
    pub meddlings: Vec<Timed<(HostId, CatalogBypass)>>,
    /// The clients that read the catalog.
    pub watchers: Vec<Watcher>,
    /// DNS clients: number, host, and the agent that it queries.
    pub resolvers: Vec<(u32, HostId, HostId)>,
    /// When the workload ends.
    pub until: Duration,
}

impl CatalogPlan {
    /// Regroups the clients of `base`.
    pub fn of(base: &Arc<Plan>) -> CatalogPlan {
        let (
            instances,
            machines,
            behavior_changes,
            silences,
            orders,
            meddlings,
            watchers,
            resolvers,
        ) = Default::default();
        let until = base.workload_end();
        let mut plan = CatalogPlan {
            base: base.clone(),
            instances,
            machines,
            behavior_changes,
            silences,
            orders,
            meddlings,
            watchers,
            resolvers,
            until,
        };
        let all = base.programs.iter();
        let programs = all.filter(|it| it.job.workload() == Workload::Catalog);
        for Program {
            number,
            machine,
            job,
            steps,
        } in programs.cloned()
        {
            match job {
                Job::Instance(id, service, agent, probe) => {
                    plan.instances.push(Instance {
                        agent,
                        id,
                        service,
                        probe,
                    });
                    plan.machines.push((number, machine));
                    plan.silences.push(Vec::new());
                    plan.orders.push(Vec::new());
                }
                Job::Watcher(subject, asked, staleness, wait) => {
                    plan.watchers.push(Watcher {
                        number,
                        machine,
                        asked,
                        subject,
                        staleness,
                        wait: (!wait.is_zero()).then_some(wait),
                    });
                }
                Job::Resolver(asked) => plan.resolvers.push((number, machine, asked)),
                _ => {}
            }
            steps.into_iter().for_each(|step| plan.add(step));
        }
        plan.behavior_changes.sort_by_key(|turn| turn.at);
        plan.meddlings.sort_by_key(|meddling| meddling.at);
        plan
    }

    /// An operation of the meddler, or of the instance that was added last.
    fn add(&mut self, Step { at, agent, op }: Step) {
        let number = self.instances.len().saturating_sub(1);
        let mut order = |what| self.orders[number].push(Timed { at, what });
        let mut meddle = |what| {
            self.meddlings.push(Timed {
                at,
                what: (agent, what),
            })
        };
        match op {
            Op::Register(tag) => order(InstanceOp::Register(tag)),
            Op::Deregister => order(InstanceOp::Deregister),
            Op::MaintenanceOn => order(InstanceOp::MaintenanceOn),
            Op::MaintenanceOff => order(InstanceOp::MaintenanceOff),
            Op::RemoveFromCatalog => meddle(CatalogBypass::Wipe(number)),
            Op::ExternalPassing(node) => meddle(CatalogBypass::External(node, true)),
            Op::ExternalCritical(node) => meddle(CatalogBypass::External(node, false)),
            Op::ExternalGone(node) => meddle(CatalogBypass::Gone(node)),
            Op::Fail(behavior, lasts) => {
                let end = (at + lasts).min(self.until);
                match self.instances[number].probe {
                    Probe::Ttl(_) => self.silences[number].push(SilentSpan { from: at, to: end }),
                    Probe::Http { .. } | Probe::TunedHttp { .. } => self.behavior_changes.extend([
                        Timed {
                            at,
                            what: (number, behavior),
                        },
                        Timed {
                            at: end,
                            what: (number, EndpointBehavior::Well),
                        },
                    ]),
                }
            }
            _ => unreachable!("plans are checked for the operations of their programs"),
        }
    }
}
