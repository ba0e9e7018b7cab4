//! What the tasks of a served run share: the cluster, its ports, the faults so far and what is known of the program.

use super::ServeSpec;
use super::copies::HostFate;
use super::gateway::AgentPorts;
use super::strikes::AimedStrike;
use super::tap::TapLink;
use crate::harness::fault::DEATHS;
use crate::harness::nodes::Condition;
use crate::harness::{Cluster, RealAgent};
use muster_checker::{FaultSpan, Nanos};
use sim_record::HostId;
use sim_world::{self as world, now};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// What the judge tells those who inject the faults.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ProgramOutlook {
    pub has_settled: bool,
    /// Whether holders write or take turns, and when the present one is about to.
    pub has_rhythm: bool,
    pub weak_moment: Option<Nanos>,
    /// When the holder has just renewed its session.
    pub blind_moment: Option<Nanos>,
    pub busiest: Option<HostId>,
    pub takeover_time: Duration,
    pub recovery_time: Duration,
}

pub(super) struct ServeStage<'a> {
    pub spec: &'a ServeSpec,
    pub cluster: &'a Cluster<RealAgent>,
    pub ports: &'a BTreeMap<HostId, AgentPorts>,
    pub taps: &'a TapLink,
    pub directory: &'a Path,
    /// When the copies start, when the faults may, and when the judging of recovery does.
    pub begin: Nanos,
    pub faults_begin: Cell<Option<Nanos>>,
    pub end: Cell<Option<Nanos>>,
    pub lag: Cell<Duration>,
    pub outlook: Cell<ProgramOutlook>,
    pub strikes: RefCell<Vec<AimedStrike>>,
}

impl ServeStage<'_> {
    pub fn end_after(&self, time: Duration) {
        self.end.set(Some(now() + time.as_nanos() as Nanos));
    }

    /// Whether a fault has killed the whole host, and not only its agent.
    pub fn is_dead(&self, host: HostId) -> bool {
        let strikes = self.strikes.borrow();
        let spares_copy = |position| {
            strikes
                .iter()
                .any(|it| it.positions.contains(&position) && !it.fault.is_of_hosts())
        };

        world::with(|w| {
            w.injected.iter().enumerate().any(|(position, it)| {
                it.to.is_none()
                    && it.hosts.contains(&host)
                    && DEATHS.contains(&it.fault.word())
                    && !spares_copy(position)
            })
        })
    }

    /// Whether a fault affects the host now.
    pub fn is_struck(&self, host: HostId) -> bool {
        world::with(|w| {
            w.injected
                .iter()
                .any(|it| it.to.is_none() && it.concerns(host))
        })
    }

    pub fn fate_of(&self, host: HostId) -> HostFate {
        match self.cluster.nodes.condition(host) {
            Condition::Dead if self.is_dead(host) => HostFate::Dead,
            Condition::Frozen | Condition::Suspended => HostFate::Frozen,
            Condition::Running if self.ports[&host].is_open() => HostFate::Up,
            Condition::Running | Condition::Dead => HostFate::WithoutAgent,
        }
    }

    /// When the last fault ended. `None` without any.
    pub fn last_fault(&self) -> Option<Nanos> {
        let now = now();
        let of_hosts = world::with(|w| w.injected.iter().map(|it| it.to.unwrap_or(now)).max());
        let aimed = self
            .strikes
            .borrow()
            .iter()
            .map(|it| it.to.unwrap_or(now))
            .max();
        of_hosts.max(aimed)
    }

    pub fn faults_by_kind(&self) -> BTreeMap<&'static str, u64> {
        let mut words =
            world::with(|w| Vec::from_iter(w.injected.iter().map(|it| it.fault.word())));

        for strike in self
            .strikes
            .borrow()
            .iter()
            .filter(|it| !it.fault.is_of_hosts())
        {
            words[strike.positions.clone()].fill(strike.fault.word());
            if strike.positions.is_empty() {
                words.push(strike.fault.word());
            }
        }

        let mut counts = BTreeMap::new();
        for word in words {
            *counts.entry(word).or_default() += 1;
        }
        counts
    }

    /// The faults that the simulator's own record lacks.
    pub fn faults_without_hosts(&self) -> Vec<FaultSpan> {
        let span = |strike: &AimedStrike| FaultSpan {
            fault: format!("{} {}", strike.fault.word(), strike.role.word()),
            from: strike.from,
            to: strike.to,
        };
        self.strikes
            .borrow()
            .iter()
            .filter(|it| it.positions.is_empty())
            .map(span)
            .collect()
    }

    pub fn dns_queries(&self) -> u64 {
        self.ports.values().map(AgentPorts::dns_queries).sum()
    }

    /// By agent: the name of its copy, or of its unknown clients.
    pub fn client_names(&self) -> BTreeMap<HostId, String> {
        let agents = self.spec.story.agents.iter();
        let mut names =
            BTreeMap::from_iter(agents.map(|it| (it.host, format!("a client of {}", it.name))));
        names.extend(
            (1..)
                .zip(&self.spec.copies)
                .map(|(number, agent)| (*agent, format!("copy-{number}"))),
        );
        names
    }
}
