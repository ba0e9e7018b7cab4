//! What only the servers know, as plain data for the judges of a served run.

use muster_model::Index;
use muster_state::State;
use muster_state::sessions::MAX_LOCK_DELAY;
use sim_record::HostId;
use std::collections::BTreeMap;
use std::time::Duration;

const MAINTENANCE_PREFIX: &str = "_service_maintenance:";

/// A live session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SessionFact {
    /// `None` for a node without an agent.
    pub agent: Option<HostId>,
    pub ttl: Option<Duration>,
    pub lock_delay: Duration,
}

impl SessionFact {
    /// How long its locks stay unavailable after its client has fallen silent.
    pub fn takeover_time(&self) -> Duration {
        2 * self.ttl.unwrap_or_default() + self.lock_delay
    }
}

/// A lock that is held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LockFact {
    pub session: String,
    /// The key's create index and lock index. Together they change with every acquisition.
    pub generation: (Index, u64),
}

/// The sessions, locks and instances at one moment.
#[derive(Debug, Default)]
pub(super) struct ClusterFacts {
    /// No result has a higher index.
    pub index: Index,
    pub sessions: BTreeMap<String, SessionFact>,
    /// By key.
    pub locks: BTreeMap<String, LockFact>,
    /// By agent and ID: the first critical check of the instance, if any. Maintenance does not count.
    pub instances: BTreeMap<(HostId, String), Option<String>>,
}

impl ClusterFacts {
    /// `agent_of` finds an agent by its node's name.
    pub fn of(state: &State, agent_of: impl Fn(&str) -> Option<HostId>) -> ClusterFacts {
        let mut facts = ClusterFacts {
            index: state.last_change(),
            ..ClusterFacts::default()
        };

        for session in state.sessions().iter() {
            let id = session.id.to_string();
            let ttl = session.spec.ttl.as_ref().map(|ttl| ttl.length);
            let fact = SessionFact {
                agent: agent_of(session.spec.node.as_str()),
                ttl: ttl.filter(|ttl| !ttl.is_zero()),
                lock_delay: session.spec.lock_delay.min(MAX_LOCK_DELAY),
            };

            for key in state.sessions().held_by(session.id) {
                let Some(entry) = state.kv().get(key) else {
                    continue;
                };
                let lock = LockFact {
                    session: id.clone(),
                    generation: (entry.create_index, entry.lock_index()),
                };
                facts
                    .locks
                    .insert(String::from_utf8_lossy(key).into_owned(), lock);
            }
            facts.sessions.insert(id, fact);
        }

        let services = state.services().iter();
        for service in services.filter(|service| &**service.name() != "consul") {
            let Some(agent) = agent_of(service.node().as_str()) else {
                continue;
            };
            let critical = state.checks().on(service.folded_node()).find(|check| {
                check.service_id() == service.id()
                    && check.status().is_critical()
                    && !check.id().starts_with(MAINTENANCE_PREFIX)
            });

            let instance = (agent, service.id().to_owned());
            facts
                .instances
                .insert(instance, critical.map(|check| check.id().to_owned()));
        }
        facts
    }

    /// The agent at which the holder of a lock runs.
    pub fn holder_of(&self, lock: &LockFact) -> Option<HostId> {
        self.sessions.get(&lock.session)?.agent
    }

    /// The number of sessions, locks and instances.
    pub fn size(&self) -> usize {
        self.sessions.len() + self.locks.len() + self.instances.len()
    }
}
