//! The faults of a served cluster: those of its file, or those that its seed draws.
//!
//! A seed draws two kinds of lanes. The cluster's are those of any plan: they last seconds, and prefer Raft's leader.
//! The application's lane strikes the copy that holds a lock, for long enough that another can take over.

use super::ServeSpec;
use super::facts::{ClusterFacts, SessionFact};
use crate::harness::real_agent::leader_state;
use crate::harness::script::{insist, until};
use crate::harness::{Cluster, RealAgent};
use crate::tools::what_if;
use hyper::Method;
use muster_checker::{FaultSpan, Nanos};
use serde_json::Value;
use sim_plan::{FaultKind, FaultProfile, Plan, ScenarioOverrides};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, Topic, now};
use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

/// A kind of fault that a seed can draw.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServedFault {
    OfHosts(FaultKind),
    /// An agent is killed, and its copy keeps running.
    AgentCrash,
    /// The same, and the agent returns with an empty data directory.
    EmptyAgent,
    /// An operator destroys a session.
    DestroyedSession,
}

impl ServedFault {
    pub const ALL: [ServedFault; 13] = {
        use ServedFault::OfHosts;
        [
            OfHosts(FaultKind::Partition),
            OfHosts(FaultKind::OneWay),
            OfHosts(FaultKind::Loss),
            OfHosts(FaultKind::Delay),
            OfHosts(FaultKind::Reset),
            OfHosts(FaultKind::ProcessCrash),
            OfHosts(FaultKind::PowerLoss),
            OfHosts(FaultKind::Stop),
            OfHosts(FaultKind::Freeze),
            OfHosts(FaultKind::LongFreeze),
            ServedFault::AgentCrash,
            ServedFault::EmptyAgent,
            ServedFault::DestroyedSession,
        ]
    };

    pub fn word(self) -> &'static str {
        match self {
            ServedFault::OfHosts(kind) => kind.word(),
            ServedFault::AgentCrash => "agent-crash",
            ServedFault::EmptyAgent => "empty-agent",
            ServedFault::DestroyedSession => "destroyed-session",
        }
    }

    /// A long freeze of servers would leave them without a quorum most of the time.
    fn of_cluster(self) -> Option<FaultKind> {
        match self {
            ServedFault::OfHosts(kind) if kind != FaultKind::LongFreeze => Some(kind),
            _ => None,
        }
    }

    fn strikes_copies(self) -> bool {
        use FaultKind::{Partition, ProcessCrash};
        self.of_cluster()
            .is_none_or(|kind| matches!(kind, Partition | ProcessCrash))
    }
}

/// The last quarter of a run has no faults, or at most this much.
const MAX_QUIET_TIME: Duration = Duration::from_secs(30);
/// In milliseconds: the pause before a fault of the application's lane, and the length of a short one.
const PAUSE: Range<u64> = 3_000..8_000;
const SHORT: Range<u64> = 3_000..8_000;
/// In milliseconds: how long an outage outlasts a session and its lock-delay, so that a successor gets to work.
const TAKEOVER_MARGIN: Range<u64> = 4_000..10_000;
/// The shortest outage: gossip has declared the node dead by then.
const MIN_OUTAGE: Duration = Duration::from_secs(15);
/// How long a fault waits for a lock to be held, if a program has a session.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);

/// What the simulator's own record of faults does not say.
#[derive(Debug, Default)]
pub(super) struct CopyFaults {
    /// The crashes that spare the copy, by their positions among the injected faults, and their kinds.
    pub of_agents_alone: Vec<(usize, ServedFault)>,
    pub destroyed_sessions: Vec<FaultSpan>,
}

/// Injects and heals all faults, starting after the warm-up. `hosts` is the cluster's plan.
pub(super) async fn inject(
    spec: &ServeSpec,
    hosts: &Plan,
    cluster: &Cluster<RealAgent>,
    record: &RefCell<CopyFaults>,
) {
    KernelWait::after(spec.warm_up).await;
    let Some(kinds) = &spec.drawn_faults else {
        return what_if::inject(&spec.story, cluster).await;
    };

    let plan = generate(hosts, kinds, spec.duration);
    let lane = ApplicationLane {
        spec,
        plan: &plan,
        cluster,
        record,
        end: now() + plan.storm.as_nanos() as Nanos,
    };
    tokio::join!(biased; cluster.inject_faults(&plan), lane.run(kinds));
}

/// The plan of the cluster's lanes.
fn generate(hosts: &Plan, kinds: &[ServedFault], duration: Duration) -> Plan {
    let storm = duration - MAX_QUIET_TIME.min(duration / 4);
    let profile = FaultProfile {
        lasts: storm,
        ..FaultProfile::BESIDE_PROGRAMS
    };
    let mut plan = Plan {
        storm,
        ..hosts.clone()
    };

    // No kinds would mean any.
    let of_cluster = Vec::from_iter(kinds.iter().filter_map(|kind| kind.of_cluster()));
    if !of_cluster.is_empty() {
        plan.generate_faults(&profile, &ScenarioOverrides::only(of_cluster.leak()));
    }

    plan.scheduled_faults
        .retain(|it| !matches!(it.fault, Fault::Unlink(one, other) if one == other));
    plan
}

/// The copy that a fault strikes, and its session with the most locks.
#[derive(Debug, PartialEq, Eq)]
struct Prey {
    agent: HostId,
    session: Option<(String, SessionFact)>,
}

impl Prey {
    /// The copy with the most locks, or else one with a session, or else `fallback`.
    fn choose(facts: &ClusterFacts, agents: &[HostId], fallback: HostId) -> Prey {
        let rank = |(id, session): &(&String, &SessionFact)| {
            let locks = facts.locks.values().filter(|lock| lock.session == **id);
            (locks.count(), session.agent == Some(fallback))
        };
        let of_copies = facts
            .sessions
            .iter()
            .filter(|(_, it)| it.agent.is_some_and(|agent| agents.contains(&agent)));
        let best = of_copies.max_by_key(rank);

        Prey {
            agent: best
                .and_then(|(_, session)| session.agent)
                .unwrap_or(fallback),
            session: best.map(|(id, session)| (id.clone(), *session)),
        }
    }

    /// An outage after which another copy can hold its locks.
    fn outage(&self, rng: &mut Prng) -> Duration {
        let takeover = self
            .session
            .as_ref()
            .map_or(MIN_OUTAGE, |(_, session)| match session.ttl {
                Some(_) => session.takeover_time(),
                None => MIN_OUTAGE + session.lock_delay,
            });
        takeover.max(MIN_OUTAGE) + rng.millis(TAKEOVER_MARGIN)
    }
}

struct ApplicationLane<'a> {
    spec: &'a ServeSpec,
    plan: &'a Plan,
    cluster: &'a Cluster<RealAgent>,
    record: &'a RefCell<CopyFaults>,
    /// No fault lasts beyond this.
    end: Nanos,
}

impl ApplicationLane<'_> {
    async fn run(&self, kinds: &[ServedFault]) {
        let kinds = Vec::from_iter(kinds.iter().copied().filter(|kind| kind.strikes_copies()));
        let agents = if self.spec.copies.is_empty() {
            &self.plan.clients
        } else {
            &self.spec.copies
        };
        if kinds.is_empty() || agents.is_empty() {
            return;
        }

        // A short run has room for one long fault. So consecutive seeds begin with each kind in turn.
        let mut kind = kinds[(self.plan.seed % kinds.len() as u64) as usize];
        for number in 0.. {
            let mut rng = Prng::new(self.plan.seed, "application", number);
            KernelWait::after(rng.millis(PAUSE).min(self.time_left() / 2)).await;

            let has_settled =
                |facts: ClusterFacts| facts.sessions.is_empty() || !facts.locks.is_empty();
            until(HOLDER_TIMEOUT.min(self.time_left() / 2), || {
                self.facts().is_some_and(has_settled)
            })
            .await;
            if self.time_left() < Duration::from_millis(SHORT.start) {
                return;
            }

            let prey = Prey::choose(&self.facts().unwrap_or_default(), agents, *rng.pick(agents));
            self.strike(kind, &prey, &mut rng).await;
            kind = *rng.pick(&kinds);
        }
    }

    fn time_left(&self) -> Duration {
        Duration::from_nanos(self.end.saturating_sub(now()))
    }

    fn facts(&self) -> Option<ClusterFacts> {
        let state = leader_state(self.cluster)?;
        Some(ClusterFacts::of(&state, |node| self.spec.agent_named(node)))
    }

    async fn strike(&self, kind: ServedFault, prey: &Prey, rng: &mut Prng) {
        let target = FaultTarget::At(prey.agent);
        let outage = prey.outage(rng);
        let short = rng.millis(SHORT);

        let (fault, lasts) = match kind {
            ServedFault::OfHosts(FaultKind::Partition) => (Fault::Isolate(target), outage),
            ServedFault::OfHosts(FaultKind::LongFreeze) => (Fault::Freeze(target), outage),
            ServedFault::OfHosts(_) => (Fault::Crash(target, Crash::Process), short),
            ServedFault::AgentCrash => (
                Fault::Crash(target, Crash::Process),
                *rng.pick(&[short, outage]),
            ),
            ServedFault::EmptyAgent => (Fault::Wipe(target), short),
            ServedFault::DestroyedSession => return self.destroy_session(prey).await,
        };

        let position = world::with(|w| w.injected.len());
        let active = self.cluster.faults.inject(
            &fault,
            self.cluster.leader().or(self.plan.servers.first().copied()),
        );
        if !matches!(kind, ServedFault::OfHosts(_)) {
            self.record
                .borrow_mut()
                .of_agents_alone
                .push((position, kind));
            say(format!(
                "only the agent of {} is down, and its clients keep running",
                prey.agent
            ));
        }

        let session = prey
            .session
            .as_ref()
            .map(|(_, session)| *session)
            .unwrap_or_default();
        let shortest = session.ttl.unwrap_or_default() + session.lock_delay;
        if lasts == outage && self.plan.storm < shortest + Duration::from_millis(PAUSE.end) {
            say(format!(
                "the run is too short to outlast the TTL and the lock-delay of {shortest:?}: raise --for"
            ));
        }

        KernelWait::after(lasts.min(self.time_left())).await;
        self.cluster.faults.heal(active);
    }

    async fn destroy_session(&self, prey: &Prey) {
        let Some((id, session)) = &prey.session else {
            return;
        };

        let from = now();
        let server = self.cluster.leader().unwrap_or(self.plan.servers[0]);
        let path = format!("/v1/session/destroy/{id}");
        let destruction = insist(server, Method::PUT, &path, &Value::Null);
        let is_destroyed = tokio::select! {
            biased;
            result = destruction => result.is_ok(),
            () = KernelWait::after(self.time_left()) => false,
        };
        if !is_destroyed {
            return;
        }

        let fault = format!("destroy session {id}");
        say(format!("fault: {fault} of {}", prey.agent));
        let to = Some(now());
        self.record
            .borrow_mut()
            .destroyed_sessions
            .push(FaultSpan { fault, from, to });

        // The next fault should meet the successor.
        KernelWait::after(session.lock_delay.min(self.time_left())).await;
    }
}

fn say(text: String) {
    world::with(|w| w.note(Topic::Fault, text));
}

#[cfg(test)]
mod tests {
    use super::{
        ClusterFacts, Duration, FaultKind, HostId, Plan, Prey, Prng, ServedFault, SessionFact,
        generate,
    };
    use crate::tools::serve::facts::LockFact;

    #[test]
    fn a_seed_repeats_the_faults_of_the_cluster_and_leaves_time_to_recover() {
        let plan = |seed, kinds: &[ServedFault]| {
            let hosts = Plan {
                servers: (1..=3).map(HostId).collect(),
                clients: (4..=6).map(HostId).collect(),
                ..Plan::empty("play", seed)
            };
            generate(&hosts, kinds, Duration::from_secs(60)).scheduled_faults
        };

        for seed in 0..20 {
            let faults = plan(seed, &ServedFault::ALL);
            assert_eq!(faults, plan(seed, &ServedFault::ALL));
            assert_ne!(faults, plan(seed + 1, &ServedFault::ALL));
            assert!(
                faults
                    .iter()
                    .all(|it| it.at + it.lasts <= Duration::from_secs(45))
            );

            assert_eq!(
                plan(seed, &[ServedFault::OfHosts(FaultKind::LongFreeze)]),
                []
            );
        }
    }

    #[test]
    fn an_outage_strikes_the_holder_and_outlasts_its_session_and_lock_delay() {
        let agents = [4, 5, 6].map(HostId);
        let session = |agent: HostId| {
            let fact = SessionFact {
                agent: Some(agent),
                ttl: Some(Duration::from_secs(15)),
                lock_delay: Duration::from_secs(15),
            };
            (agent.to_string(), fact)
        };
        let lock = LockFact {
            session: agents[1].to_string(),
            generation: Default::default(),
        };
        let facts = ClusterFacts {
            sessions: agents.map(session).into(),
            locks: [("leader".to_owned(), lock)].into(),
            ..ClusterFacts::default()
        };

        let prey = Prey::choose(&facts, &agents, agents[0]);
        assert_eq!(prey.agent, agents[1]);
        assert!(prey.outage(&mut Prng::new(0, "test", 0)) > Duration::from_secs(45));
        assert_eq!(
            Prey::choose(&ClusterFacts::default(), &agents, agents[2]).agent,
            agents[2]
        );
    }
}
