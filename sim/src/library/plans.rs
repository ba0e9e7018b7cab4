//! The plans of a simulation: its rules, its hosts, and the faults of a seed.

use super::Simulation;
use sim_plan::{FaultKind, FaultProfile, Plan, ScenarioOverrides, agent_config};
use sim_record::{Fault, HostId, PlanSyntax};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

const SCENARIO: &str = "library";
const FIRST_CLIENT: u16 = 11;
/// The host of `setup` and `finally`. The programs' hosts follow it.
pub const TEST_HOST: HostId = HostId(100);
pub const MAX_HOSTS: usize = 100;
const MAX_DURATION: Duration = Duration::from_secs(3600);
/// Leaves room to count beyond the last seed.
pub const MAX_SEED: u64 = i64::MAX as u64;

pub const DEFAULT_FAULTS: &[FaultKind] = {
    use FaultKind::{
        Clock, Delay, Freeze, Loss, OneWay, Partition, PowerLoss, ProcessCrash, Reset,
    };
    &[
        Partition,
        OneWay,
        Loss,
        Delay,
        Reset,
        ProcessCrash,
        PowerLoss,
        Freeze,
        Clock,
    ]
};

/// The kinds that are aimed at a host and need no agent on it.
const OF_ANY_HOST: &[FaultKind] = &[
    FaultKind::Partition,
    FaultKind::OneWay,
    FaultKind::Flapping,
    FaultKind::Clog,
    FaultKind::Swizzle,
    FaultKind::Reset,
    FaultKind::ProcessCrash,
    FaultKind::CrashLoop,
    FaultKind::PowerLoss,
    FaultKind::LateStart,
    FaultKind::Freeze,
    FaultKind::LongFreeze,
    FaultKind::Suspension,
    FaultKind::SlowCpu,
    FaultKind::Descriptors,
    FaultKind::Clock,
    FaultKind::HighDrift,
    FaultKind::DiskFull,
    FaultKind::DiskErrors,
    FaultKind::SlowDisk,
];

const PROFILE: FaultProfile = FaultProfile::BESIDE_PROGRAMS;

/// The agent that a host talks to when its program starts.
pub fn agent_of(plan: &Plan, host: HostId) -> HostId {
    let agents = if plan.clients.is_empty() {
        &plan.servers
    } else {
        &plan.clients
    };
    agents[usize::from(host.0.saturating_sub(TEST_HOST.0 + 1)) % agents.len()]
}

fn within<T: PartialOrd + std::fmt::Debug>(
    what: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), String> {
    let rule = || {
        format!(
            "{what} is {value:?} and must be from {:?} to {:?}",
            range.start(),
            range.end()
        )
    };
    range.contains(&value).then_some(()).ok_or_else(rule)
}

impl Simulation {
    pub(super) fn validate(&self) -> Result<(), String> {
        within("`servers`", self.servers, 1..=7)?;
        within("`client_agents`", self.client_agents, 0..=50)?;
        within("`duration`", self.duration, Duration::ZERO..=MAX_DURATION)?;
        within("`recovery`", self.recovery, Duration::ZERO..=MAX_DURATION)?;
        within(
            "`stall_timeout`",
            self.stall_timeout,
            Duration::from_secs(1)..=24 * MAX_DURATION,
        )?;
        if self.seeds.is_empty() || self.seeds.end > MAX_SEED {
            return Err(format!(
                "`seeds` is {:?} and must be a range that is not empty and ends by {MAX_SEED}",
                self.seeds
            ));
        }
        if self.hosts.len() > MAX_HOSTS || self.hosts.is_empty() && self.finally.is_empty() {
            return Err(format!(
                "a simulation must have a `host` or `finally`, and at most {MAX_HOSTS} hosts"
            ));
        }
        if let Some(kind) = self.faults.iter().find(|kind| {
            [
                FaultKind::MEMBERSHIP,
                FaultKind::DAMAGE,
                FaultKind::OUTSIDERS,
                FaultKind::RUNBOOKS,
            ]
            .concat()
            .contains(kind)
                || **kind == FaultKind::Crowd
        }) {
            return Err(format!(
                "`faults` has {kind:?}, which only the simulator's own scenarios generate"
            ));
        }
        let mut taken = BTreeSet::from(["test", "localhost"]);
        for name in self.hosts.iter().map(|host| host.name.as_str()) {
            let is_plain = name
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c));
            if !is_plain || !name.starts_with(|c: char| c.is_ascii_lowercase()) || name.len() > 63 {
                return Err(format!(
                    "the host name {name:?} must be a lower-case letter and up to 62 more, or digits, - and _"
                ));
            }
            if HostId::from_words(name).is_ok() || !taken.insert(name) {
                return Err(format!(
                    "the host name {name:?} must be unique, and not test, localhost or a node's such as n1"
                ));
            }
        }
        agent_config::check_settings(&self.config, false)
            .map_err(|rule| format!("`config`: {rule}"))
    }

    /// The hosts of the programs, in their order.
    pub(super) fn host_ids(&self) -> impl Iterator<Item = HostId> {
        (TEST_HOST.0 + 1..).map(HostId).take(self.hosts.len())
    }

    /// The names of all hosts without an agent.
    pub(super) fn names(&self) -> BTreeMap<HostId, String> {
        self.host_ids()
            .zip(self.hosts.iter().map(|host| host.name.clone()))
            .chain([(TEST_HOST, "test".to_owned())])
            .collect()
    }

    pub(super) fn generate(&self, seed: u64) -> Plan {
        let mut plan = Plan {
            servers: (1..).map(HostId).take(self.servers).collect(),
            clients: (FIRST_CLIENT..)
                .map(HostId)
                .take(self.client_agents)
                .collect(),
            settings: self.config.clone(),
            storm: self.duration,
            ..Plan::empty(SCENARIO, seed)
        };
        let profile = FaultProfile {
            lasts: self.duration,
            ..PROFILE
        };
        plan.generate_faults(&profile, &ScenarioOverrides::only(self.faults));
        plan.scheduled_faults.retain(
            |scheduled| !matches!(scheduled.fault, Fault::Unlink(one, other) if one == other),
        );
        plan.users = self.names().into_keys().collect();
        self.strike_hosts(&mut plan, &profile);
        plan
    }

    fn strike_hosts(&self, plan: &mut Plan, profile: &FaultProfile) {
        let servers: Vec<HostId> = self
            .host_ids()
            .zip(&self.hosts)
            .filter(|(_, host)| host.is_struck)
            .map(|(id, _)| id)
            .collect();
        if servers.is_empty() {
            return;
        }
        let second = plan.faults_aimed_at(servers, profile, self.faults_of_hosts);
        for mut scheduled in second.scheduled_faults {
            scheduled.fault = match scheduled.fault {
                Fault::Unlink(host, same) if host == same => {
                    Fault::Unlink(host, agent_of(plan, host))
                }
                fault => fault,
            };
            plan.scheduled_faults.push(scheduled);
        }
        plan.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
        plan.drifts.extend(second.drifts);
    }

    pub(super) fn load(&self, file: &Path) -> Result<Plan, String> {
        let plan = Plan::load(file, |name| match name {
            SCENARIO => Ok((SCENARIO, Some(&PROFILE))),
            _ => Err(format!("the scenario is {name:?} and must be {SCENARIO}")),
        })?;
        let (file, users) = (file.display(), Vec::from_iter(self.names().into_keys()));
        if plan.users != users {
            let legend = Vec::from_iter(
                self.names()
                    .iter()
                    .map(|(host, name)| format!("{host} is {name}")),
            )
            .join(", ");
            let (found, needed) = (plan.users.words(), users.words());
            return Err(format!(
                "{file}: `users` is {found} and must be {needed}, the hosts of this test. Renumber its faults too: {legend}"
            ));
        }
        if plan.planted.is_some() || !plan.rare.is_empty() || !plan.features.is_empty() {
            return Err(format!(
                "{file}: `plant`, `rare` and `features` are only for the simulator's own scenarios"
            ));
        }
        Ok(plan)
    }
}

/// Those of `kinds` that can strike a program's host.
pub fn of_hosts(kinds: &[FaultKind]) -> &'static [FaultKind] {
    Vec::from_iter(
        kinds
            .iter()
            .copied()
            .filter(|kind| OF_ANY_HOST.contains(kind)),
    )
    .leak()
}

#[cfg(test)]
mod tests {
    use super::{HostId, PROFILE, Plan, SCENARIO, Simulation};
    use sim_plan::FaultKind;
    use std::collections::BTreeSet;

    fn three_hosts() -> Simulation {
        Simulation::new()
            .hosts("worker", 2, || async { Ok(()) })
            .reliable_host("monitor", || async { Ok(()) })
    }

    #[test]
    fn the_default_faults_strike_agents_and_programs_but_no_reliable_host() {
        let plans: Vec<Plan> = (0..50).map(|seed| three_hosts().generate(seed)).collect();
        let struck = |host: u16| -> BTreeSet<&str> {
            let faults = plans
                .iter()
                .flat_map(|plan| &plan.scheduled_faults)
                .map(|scheduled| &scheduled.fault);
            faults
                .filter(|fault| fault.hosts(None).contains(&HostId(host)))
                .map(|fault| fault.word())
                .collect()
        };
        for host in [1, 101, 102] {
            assert!(
                struck(host).is_superset(
                    &[
                        "crash",
                        "blackout",
                        "freeze",
                        "isolate",
                        "drift",
                        "wall-step"
                    ]
                    .into()
                ),
                "n{host}"
            );
        }
        assert!(struck(100).is_empty() && struck(103).is_empty());
        assert!(plans.iter().all(|plan| plan.drifts.len() == 5));
    }

    #[test]
    fn every_generated_plan_is_read_back_as_it_was() {
        let all = [
            FaultKind::COMMON,
            FaultKind::SELDOM,
            &[FaultKind::HighDrift],
        ]
        .concat();
        for seed in 0..100 {
            let plan = three_hosts()
                .servers(1 + seed as usize % 5)
                .client_agents(seed as usize % 2)
                .faults(all.clone())
                .generate(seed);
            assert_eq!(
                Plan::parse(&plan.to_string(), |_| Ok((SCENARIO, Some(&PROFILE)))),
                Ok(plan)
            );
        }
    }
}
