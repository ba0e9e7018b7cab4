//! A plan, sorted as the programs of the catalog need it.

use crate::invariants::catalog::observed::{Instance, InstanceOp};
use crate::plan::catalog::{EndpointBehavior, Probe, Staleness, Subject};
use crate::plan::{Job, Op, Plan, Program, Step};
use crate::record::HostId;
use std::sync::Arc;
use std::time::Duration;

/// The services of a run.
pub const SERVICES: [&str; 3] = ["web", "db", "cache"];
/// First port of the endpoints that HTTP checks ask.
pub const FIRST_PORT: u16 = 9_000;

/// Something that happens at a time, counted from the start of the storm.
#[derive(Debug, Clone, PartialEq)]
pub struct Timed<T> {
    /// The time since the start of the storm.
    pub at: Duration,
    /// What is done then.
    pub what: T,
}

/// A service says nothing of itself for a while.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SilentSpan {
    /// When it falls silent.
    pub from: Duration,
    /// When it speaks again.
    pub to: Duration,
}

/// A program that looks at the catalog.
#[derive(Debug, Clone, PartialEq)]
pub struct Watcher {
    /// The number of its program.
    pub number: u32,
    /// Its machine.
    pub machine: HostId,
    /// The agent it asks, always.
    pub asked: HostId,
    /// What it asks.
    pub subject: Subject,
    /// How old the answers may be that it asks for.
    pub staleness: Staleness,
    /// How long each of its blocking queries waits; `None`: it looks again and again instead.
    pub wait: Option<Duration>,
}

/// What somebody does to the catalog past the agents.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Meddling {
    /// Takes an agent's instance out.
    Wipe(usize),
    /// Writes an external node of that number, with an instance and a check that passes or not.
    External(u8, bool),
    /// Takes an external node out.
    Gone(u8),
}

/// A run, decided.
#[derive(Debug, Clone)]
pub struct CatalogPlan {
    /// The cluster and its faults.
    pub base: Arc<Plan>,
    /// All instances that are ever registered on agents.
    pub instances: Vec<Instance>,
    /// Where the program runs that gives the orders, by instance.
    pub machines: Vec<HostId>,
    /// How their endpoints answer from when on, by instance.
    pub behavior_changes: Vec<Timed<(usize, EndpointBehavior)>>,
    /// When services with a TTL are silent, by instance.
    pub silences: Vec<Vec<SilentSpan>>,
    /// What is ordered, by instance, each list in the order of time.
    pub orders: Vec<Vec<Timed<InstanceOp>>>,
    /// What is done past the agents, and through which one.
    pub meddlings: Vec<Timed<(HostId, Meddling)>>,
    /// Who looks on.
    pub watchers: Vec<Watcher>,
    /// Who finds instances by DNS: a program, its machine, and the agent it asks, always.
    pub resolvers: Vec<(u32, HostId, HostId)>,
    /// When work ends.
    pub until: Duration,
}

impl CatalogPlan {
    /// Sorts the programs of `base`.
    pub fn of(base: &Arc<Plan>) -> CatalogPlan {
        let (instances, machines, behavior_changes, silences, orders, meddlings, watchers, resolvers) = Default::default();
        let until = base.storm + super::PROFILE.afterwards;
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
        for Program { number, machine, job, steps } in base.programs.iter().cloned() {
            match job {
                Job::Instance(id, service, agent, probe) => {
                    plan.instances.push(Instance { agent, id, service, probe });
                    plan.machines.push(machine);
                    plan.silences.push(Vec::new());
                    plan.orders.push(Vec::new());
                }
                Job::Watcher(subject, asked, staleness, wait) => {
                    plan.watchers.push(Watcher { number, machine, asked, subject, staleness, wait: (!wait.is_zero()).then_some(wait) });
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
        let mut meddle = |what| self.meddlings.push(Timed { at, what: (agent, what) });
        match op {
            Op::Register(tag) => order(InstanceOp::Register(tag)),
            Op::Deregister => order(InstanceOp::Deregister),
            Op::MaintenanceOn => order(InstanceOp::MaintenanceOn),
            Op::MaintenanceOff => order(InstanceOp::MaintenanceOff),
            Op::RemoveFromCatalog => meddle(Meddling::Wipe(number)),
            Op::ExternalPassing(node) => meddle(Meddling::External(node, true)),
            Op::ExternalCritical(node) => meddle(Meddling::External(node, false)),
            Op::ExternalGone(node) => meddle(Meddling::Gone(node)),
            Op::Fail(behavior, lasts) => {
                let end = (at + lasts).min(self.until);
                match self.instances[number].probe {
                    Probe::Ttl(_) => self.silences[number].push(SilentSpan { from: at, to: end }),
                    Probe::Http { .. } => self
                        .behavior_changes
                        .extend([Timed { at, what: (number, behavior) }, Timed { at: end, what: (number, EndpointBehavior::Well) }]),
                }
            }
            _ => unreachable!("plans are checked for the operations of their programs"),
        }
    }
}
