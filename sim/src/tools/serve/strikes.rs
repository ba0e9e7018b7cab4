//! Injects one aimed fault: chooses the copy and the moment, and heals the fault when it has had its effect.

use super::facts::{ClusterFacts, SessionFact};
use super::stage::ServeStage;
use super::tampering::LostWrites;
use crate::harness::real_agent::leader_state;
use crate::harness::script::{insist, until};
use crate::tools::what_if::{AimedFault, CopyRole};
use hyper::Method;
use muster_checker::Nanos;
use serde_json::Value;
use sim_plan::Plan;
use sim_record::{Crash, Fault, FaultTarget, HostId};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, Topic, now};
use std::ops::Range;
use std::time::Duration;

/// The shortest outage: gossip has declared the node dead by then.
const MIN_OUTAGE: Duration = Duration::from_secs(15);
/// How long a fault waits for a lock to be held, and then for its holder's weak moment.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);
const MOMENT_TIMEOUT: Duration = Duration::from_secs(8);
/// How late a fault may be for that moment.
const MOMENT_LENGTH: Nanos = 60_000_000;
/// How long the loss of responses goes on if no write has come.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

/// An aimed fault that has struck.
#[derive(Debug, Clone)]
pub(super) struct AimedStrike {
    pub fault: AimedFault,
    pub role: CopyRole,
    pub from: Nanos,
    /// `None` while it lasts.
    pub to: Option<Nanos>,
    /// How long it was meant to last.
    pub lasts: Duration,
    /// Its places among the simulator's injected faults. There are none if it leaves the hosts alone.
    pub positions: Range<usize>,
}

/// The copy that a fault strikes, and its session with the most locks.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Prey {
    pub agent: HostId,
    pub session: Option<(String, SessionFact)>,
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

    /// Without a session, all its times are zero.
    pub fn session_fact(&self) -> SessionFact {
        self.session
            .as_ref()
            .map(|(_, fact)| *fact)
            .unwrap_or_default()
    }

    /// An outage after which another copy can hold its locks.
    pub fn outage(&self) -> Duration {
        let session = self.session_fact();
        match session.ttl {
            Some(_) => session.takeover_time().max(MIN_OUTAGE),
            None => MIN_OUTAGE + session.lock_delay,
        }
    }
}

pub(super) struct Striker<'a> {
    pub stage: &'a ServeStage<'a>,
    /// The cluster's hosts.
    pub plan: &'a Plan,
    /// No fault lasts beyond this.
    pub end: Nanos,
}

impl Striker<'_> {
    pub fn time_left(&self) -> Duration {
        Duration::from_nanos(self.end.saturating_sub(now()))
    }

    /// The agents of the copies. Without a command, any client agent may have one.
    pub fn agents(&self) -> &[HostId] {
        match &self.stage.spec.copies[..] {
            [] => &self.plan.clients,
            copies => copies,
        }
    }

    /// Waits until a lock is held and `fault` would hurt its holder most, and returns the holder.
    pub async fn aim(&self, fault: AimedFault, fallback: HostId) -> Prey {
        let outlook = || self.stage.outlook.get();
        let is_held = || {
            self.facts()
                .is_some_and(|it| it.sessions.is_empty() || !it.locks.is_empty())
        };
        until(HOLDER_TIMEOUT.min(self.time_left() / 2), is_held).await;

        let destroys = matches!(
            fault,
            AimedFault::DestroyedSession | AimedFault::LostAcquire
        );
        let is_now = |at: Nanos| (at..at + MOMENT_LENGTH).contains(&now());
        let is_weak = || match outlook().blind_moment.filter(|_| destroys) {
            Some(moment) => is_now(moment),
            None => !outlook().has_rhythm || outlook().weak_moment.is_some_and(is_now),
        };
        until(MOMENT_TIMEOUT.min(self.time_left() / 4), is_weak).await;

        self.prey(
            outlook()
                .busiest
                .filter(|it| self.agents().contains(it))
                .unwrap_or(fallback),
        )
    }

    pub fn prey(&self, fallback: HostId) -> Prey {
        Prey::choose(&self.facts().unwrap_or_default(), self.agents(), fallback)
    }

    /// Strikes `prey`, or every copy. Returns when the fault is over.
    pub async fn strike(&self, fault: AimedFault, role: CopyRole, prey: &Prey, lasts: Duration) {
        let lasts = lasts.min(self.time_left());
        let facts = self.facts().unwrap_or_default();
        let all = self
            .agents()
            .iter()
            .map(|&agent| Prey::choose(&facts, &[agent], agent));
        let all =
            Vec::from_iter(all.filter(|it| role == CopyRole::Copies || it.agent == prey.agent));

        let of_host: fn(FaultTarget) -> Fault = match fault {
            AimedFault::Partition => Fault::Isolate,
            AimedFault::Freeze => Fault::Freeze,
            AimedFault::ProcessCrash | AimedFault::AgentCrash => {
                |it| Fault::Crash(it, Crash::Process)
            }
            AimedFault::PowerLoss => |it| Fault::Crash(it, Crash::Power),
            AimedFault::Stop => Fault::Stop,
            AimedFault::EmptyAgent => Fault::Wipe,
            AimedFault::DestroyedSession => return self.destroy_sessions(role, &all).await,
            AimedFault::LostResponse => return self.lose_responses(lasts).await,
            AimedFault::LostAcquire => return self.lose_acquire(prey, lasts).await,
            AimedFault::IndexReset => return self.reset_indexes(lasts).await,
        };

        let faults = &self.stage.cluster.faults;
        let leader = Some(self.server());
        let number = self.record(fault, role, lasts, all.len());
        let active = Vec::from_iter(
            all.iter()
                .map(|it| faults.inject(&of_host(FaultTarget::At(it.agent)), leader)),
        );
        if !fault.is_of_hosts() {
            for Prey { agent, .. } in &all {
                say(format!(
                    "only the agent of {agent} is down, and its clients keep running"
                ));
            }
        }
        KernelWait::after(lasts).await;

        // A lock that changes hands is often free, and the former holder is to return while it is not.
        if lasts >= prey.outage() && self.stage.outlook.get().has_rhythm {
            let is_held = || self.facts().is_some_and(|it| !it.locks.is_empty());
            until(HOLDER_TIMEOUT.min(self.time_left()), is_held).await;
        }

        active.into_iter().for_each(|fault| faults.heal(fault));
        self.end_record(number);
    }

    async fn destroy_sessions(&self, role: CopyRole, all: &[Prey]) {
        let mut is_any_destroyed = false;
        for prey in all {
            is_any_destroyed |= self.destroy_session(prey).await;
        }

        if is_any_destroyed {
            self.end_record(self.record(AimedFault::DestroyedSession, role, Duration::ZERO, 0));
        }
    }

    /// Returns whether it had one.
    async fn destroy_session(&self, prey: &Prey) -> bool {
        let Some((id, _)) = &prey.session else {
            return false;
        };

        let path = format!("/v1/session/destroy/{id}");
        let destruction = insist(self.server(), Method::PUT, &path, &Value::Null);
        let is_destroyed = tokio::select! {
            biased;
            result = destruction => result.is_ok(),
            () = KernelWait::after(self.time_left().min(HOLDER_TIMEOUT * 6)) => false,
        };

        if is_destroyed {
            say(format!("fault: destroy session {id} of {}", prey.agent));
        }
        is_destroyed
    }

    async fn lose_responses(&self, lasts: Duration) {
        let number = self.record(AimedFault::LostResponse, CopyRole::Copies, lasts, 0);
        say("fault: one write of each kind loses its response".to_owned());

        let lost = || self.stage.taps.tampering().lost_responses;
        let before = lost();
        self.stage
            .taps
            .tampering()
            .set_losing(Some(LostWrites::OneOfEachKind));
        KernelWait::after(lasts).await;
        until(WRITE_TIMEOUT.min(self.time_left()), || lost() > before).await;

        self.stage.taps.tampering().set_losing(None);
        self.end_record(number);
    }

    async fn lose_acquire(&self, prey: &Prey, lasts: Duration) {
        let Some((session, _)) = &prey.session else {
            return;
        };
        let number = self.record(AimedFault::LostAcquire, CopyRole::Holder, lasts, 0);
        say("fault: the next acquire that is granted loses its response".to_owned());

        // Without a lock-delay, a successor may be granted the lock before the operator has a response.
        let lost = || self.stage.taps.tampering().lost_responses;
        let before = lost();
        self.stage
            .taps
            .tampering()
            .set_losing(Some(LostWrites::NextAcquire(session.clone())));
        self.destroy_session(prey).await;
        until(lasts.min(self.time_left()), || lost() > before).await;

        self.stage.taps.tampering().set_losing(None);
        self.end_record(number);
    }

    async fn reset_indexes(&self, lasts: Duration) {
        let number = self.record(AimedFault::IndexReset, CopyRole::Copies, lasts, 0);
        say("fault: the index of each blocking query jumps ahead, and goes backwards".to_owned());

        self.stage.taps.tampering().set_raising(true);
        KernelWait::after(lasts).await;

        self.stage.taps.tampering().set_raising(false);
        self.end_record(number);
    }

    /// Records a strike whose faults of `hosts` are about to be injected. Returns its number.
    fn record(&self, fault: AimedFault, role: CopyRole, lasts: Duration, hosts: usize) -> usize {
        let first = world::with(|w| w.injected.len());
        let mut strikes = self.stage.strikes.borrow_mut();

        strikes.push(AimedStrike {
            fault,
            role,
            from: now(),
            to: None,
            lasts,
            positions: first..first + hosts,
        });
        strikes.len() - 1
    }

    fn end_record(&self, number: usize) {
        self.stage.strikes.borrow_mut()[number].to = Some(now());
    }

    fn server(&self) -> HostId {
        self.stage.cluster.leader().unwrap_or(self.plan.servers[0])
    }

    fn facts(&self) -> Option<ClusterFacts> {
        let state = leader_state(self.stage.cluster)?;
        Some(ClusterFacts::of(&state, |node| {
            self.stage.spec.agent_named(node)
        }))
    }
}

pub(super) fn say(text: String) {
    world::with(|w| w.note(Topic::Fault, text));
}

#[cfg(test)]
mod tests {
    use super::{ClusterFacts, Duration, HostId, Prey, SessionFact};
    use crate::tools::serve::facts::LockFact;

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
        assert_eq!(prey.outage(), Duration::from_secs(45));
        assert_eq!(
            Prey::choose(&ClusterFacts::default(), &agents, agents[2]).agent,
            agents[2]
        );
    }
}
