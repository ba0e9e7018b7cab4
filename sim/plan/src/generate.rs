//! Generates a plan from a seed.

use super::{Feature, Job, Op, Plan, Program, ScheduledFault, Step};
use crate::outsiders::OLD_SERVER;
use crate::{FaultKind, Logs, ScenarioOverrides, rare, runbooks};
use serde_json::json;
use sim_record::fault::Strike;
use sim_record::{Fault, HostId, Prng};
use sim_world::LinkConfig;
use std::ops::Range;
use std::time::Duration;

/// The host number of the first client agent.
const FIRST_CLIENT: u16 = 11;
/// The host number of the first user.
const FIRST_USER: u16 = 101;
/// Pause between the start and the first fault.
const SETTLING: Duration = Duration::from_secs(3);

/// The fault phase of a dense plan.
const DENSE_STORM: Duration = Duration::from_secs(13);
/// Its pauses between the faults of one lane, in milliseconds.
const DENSE_PAUSE: Range<u64> = 50..1_200;
const DENSE_LANES: u64 = 3;
const LANES: u64 = 2;
/// Its faults are shortened by up to this factor.
const MAX_DENSE_SPEEDUP: u64 = 4;
/// A cluster needs this long to recover from faults that overlap.
const MIN_AFTERWARDS: Duration = Duration::from_secs(5);
/// The pauses between the faults of a sparse plan, in milliseconds. Time limits apply again after each fault.
const SPARSE_PAUSE: Range<u64> = 7_000..11_000;

/// Kinds that interrupt whatever is in flight. On a fast network that is seldom anything.
const INTERRUPTIONS: &[FaultKind] = &[
    FaultKind::ProcessCrash,
    FaultKind::Stop,
    FaultKind::Leave,
    FaultKind::Transfer,
    FaultKind::Removal,
];

/// How close together the faults of a plan are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Intensity {
    /// Short faults that overlap, in a small and short run. They reach the rare states.
    Dense,
    /// Faults that sometimes overlap.
    Moderate,
    /// One fault at a time, so that the invariants can tell what it explains.
    Sparse,
}

/// The parameters from which a scenario's plans are generated.
#[derive(Debug)]
pub struct FaultProfile {
    /// The length of the fault phase.
    pub lasts: Duration,
    /// How long the workload continues after it.
    pub afterwards: Duration,
    /// The minimum number of client agents.
    pub clients: u16,
    /// The delay between two faults of one lane (a sequence of faults), in milliseconds.
    pub pause: Range<u64>,
    /// The kinds of faults that its invariants tolerate, in groups. Those of the first group are the most likely.
    pub kinds: &'static [&'static [FaultKind]],
    /// The features that its workload supports, beyond the basic ones.
    pub features: &'static [Feature],
    /// The kinds of runbooks that its invariants tolerate.
    pub runbooks: &'static [FaultKind],
    /// The share of its plans that have each of those kinds, in parts per million.
    pub runbook_ppm: u32,
    /// The kinds of clients that its plans may have.
    pub jobs: &'static [&'static str],
    /// Generates the clients, and whatever else is specific to the scenario.
    pub finish: fn(&mut Plan, &ScenarioOverrides),
}

impl FaultProfile {
    /// The [`jobs`](Self::jobs) of the core tier, whose servers write by themselves.
    pub const JOBS_OF_CORE: &'static [&'static str] = &["raft"];

    /// For a user's programs. The pauses are longer than those of `chaos`, because the cluster and the programs each
    /// have their lanes of faults.
    pub const BESIDE_PROGRAMS: FaultProfile = FaultProfile {
        lasts: Duration::ZERO,
        afterwards: Duration::ZERO,
        clients: 0,
        pause: 2_000..10_000,
        kinds: &[],
        features: &[],
        runbooks: &[],
        runbook_ppm: 0,
        jobs: &["rust"],
        finish: |_, _| {},
    };
}

impl Plan {
    /// A second plan whose faults strike only `hosts`. The generator aims at agents, so they stand in as its servers.
    pub fn faults_aimed_at(
        &self,
        hosts: Vec<HostId>,
        profile: &FaultProfile,
        kinds: &'static [FaultKind],
    ) -> Plan {
        let mut second = Plan {
            servers: hosts,
            storm: self.storm,
            ..Plan::empty(self.scenario, Prng::new(self.seed, "hosts", 0).bits())
        };
        second.generate_faults(profile, &ScenarioOverrides::only(kinds));

        for scheduled in &mut second.scheduled_faults {
            scheduled.fault = scheduled.fault.resolved(None);
        }
        second
    }

    /// The plan of `seed`. Without a profile, only the agents' settings and the buggify points are generated. The
    /// script does the rest.
    pub fn generate(
        scenario: &'static str,
        seed: u64,
        profile: Option<&FaultProfile>,
        overrides: &ScenarioOverrides,
    ) -> Plan {
        let mut plan = Plan::empty(scenario, seed);
        let is_on = |what: &Feature| Prng::new(seed, what.word(), 0).chance(500_000);
        plan.features = Feature::BASIC.into_iter().filter(is_on).collect();
        plan.generate_logs(overrides.logs);
        plan.rare = rare::generate(seed);

        let Some(profile) = profile else {
            return plan;
        };
        plan.storm = profile.lasts;
        plan.afterwards = profile.afterwards;
        plan.generate_nodes(overrides.servers, profile.clients);

        let is_basic = overrides.is_basic || profile.features.is_empty();
        let intensity = if is_basic {
            Intensity::Moderate
        } else {
            Prng::new(seed, "intensity", 0).weighted([
                (3, Intensity::Dense),
                (2, Intensity::Moderate),
                (1, Intensity::Sparse),
            ])
        };
        if !is_basic {
            plan.shrink_to(intensity, overrides.servers, profile.clients);
        }
        plan.generate_lanes(profile, overrides, intensity);

        if is_basic {
            (profile.finish)(&mut plan, overrides);
            return plan;
        }

        // The workload depends on the features, and may still change the hosts that the operator works on.
        let runbooks = runbooks::generate_kinds(seed, profile, overrides);
        plan.generate_features(profile.features, &runbooks);
        (profile.finish)(&mut plan, overrides);

        plan.generate_reading_crowds(overrides, intensity != Intensity::Sparse);
        plan.generate_releases_and_periods(&runbooks);
        plan.generate_backups();
        plan.generate_runbooks(&runbooks, profile.lasts);
        plan.drop_conflicts();
        plan.generate_faults_of_old_cluster(overrides);
        plan.generate_settings();
        plan.generate_lease_reads();
        plan.generate_lan_points();
        plan.generate_full_disk_at_install();
        plan.generate_lagging_followers(profile, overrides);
        plan.generate_quiet_tail(overrides);
        plan.generate_world();
        plan
    }

    /// Few runs install a snapshot, so a drawn trap hardly ever meets one. This one waits for the whole storm.
    fn generate_full_disk_at_install(&mut self) {
        let has_short_log = self.settings["raft_trailing_logs"].as_u64() <= Some(8);
        if !has_short_log || !self.has_fault(|it| matches!(it, Fault::Trap(..))) {
            return;
        }

        let full_for = Prng::new(self.seed, "full-at-install", 0).millis(500..3_000);
        let point = "snapshot-received".into();
        let at = self.scheduled_faults[0].at;
        let trap = ScheduledFault {
            at,
            lasts: self.storm.saturating_sub(at),
            fault: Fault::Trap(self.servers.clone(), point, Strike::NoSpace, full_for),
        };
        self.scheduled_faults.insert(0, trap);
    }

    /// The cost of a run grows with its hosts and its length, and its yield hardly does.
    fn shrink_to(&mut self, intensity: Intensity, servers: Option<u16>, min_clients: u16) {
        if intensity != Intensity::Moderate {
            self.servers.truncate(servers.unwrap_or(3).into());
            self.clients.truncate(usize::from(min_clients).max(1));
        }
        if intensity == Intensity::Dense {
            self.storm = DENSE_STORM;
        }

        // The long ones last until dead members have rejoined, and every time limit applies again.
        let is_long = Prng::new(self.seed, "afterwards", 0).chance(400_000);
        if intensity != Intensity::Moderate || !is_long {
            self.afterwards = self.afterwards.min(MIN_AFTERWARDS.max(self.afterwards / 4));
        }
    }

    /// Adds the buggify points that need a fast network, if the plan has one.
    pub fn generate_lan_points(&mut self) {
        if self.links.is_empty() {
            self.rare.extend(rare::generate_for_lan(self.seed));
        }
    }

    /// Most migrations leave a cluster that has faults of its own.
    fn generate_faults_of_old_cluster(&mut self, overrides: &ScenarioOverrides) {
        const KINDS: &[FaultKind] = &[
            FaultKind::Reset,
            FaultKind::Reset,
            FaultKind::OneWay,
            FaultKind::Freeze,
            FaultKind::ProcessCrash,
        ];
        const PROFILE: FaultProfile = FaultProfile {
            lasts: Duration::MAX,
            pause: 300..3_000,
            ..FaultProfile::BESIDE_PROGRAMS
        };

        let is_drawn = Prng::new(self.seed, "old-cluster", 0).chance(600_000);
        if self.has(Feature::Migration) && overrides.are_faults_free() && is_drawn {
            let mut old = Plan {
                servers: vec![OLD_SERVER],
                storm: self.storm,
                ..Plan::empty(self.scenario, Prng::new(self.seed, "old-cluster", 1).bits())
            };
            old.generate_lanes(
                &PROFILE,
                &ScenarioOverrides::only(KINDS),
                Intensity::Moderate,
            );

            let resolved = |it: ScheduledFault| ScheduledFault {
                fault: it.fault.resolved(None),
                ..it
            };
            self.scheduled_faults
                .extend(old.scheduled_faults.into_iter().map(resolved));
            self.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
        }
    }

    /// Whether the plan was generated small and short, with faults close together.
    pub fn is_dense(&self, profile: &FaultProfile) -> bool {
        self.storm < profile.lasts
    }

    fn generate_logs(&mut self, logs: Logs) {
        let settings = [
            (
                "raft_snapshot_threshold",
                [json!(32), json!(200), json!(16_384)],
                json!(16),
            ),
            (
                "raft_snapshot_interval",
                [json!("500ms"), json!("3s"), json!("30s")],
                json!("500ms"),
            ),
            (
                "raft_trailing_logs",
                [json!(8), json!(100), json!(10_240)],
                json!(4),
            ),
        ];
        for (key, drawn, short) in settings {
            let value = if logs == Logs::Short {
                short
            } else {
                Prng::new(self.seed, key, 0).pick(&drawn).clone()
            };
            self.settings.insert(key.to_owned(), value);
        }
    }

    /// Generates hosts, and the latency between them.
    pub fn generate_nodes(&mut self, servers: Option<u16>, min_clients: u16) {
        let mut rng = Prng::new(self.seed, "shape", 0);
        self.servers = (1..=servers.unwrap_or(*rng.pick(&[3, 3, 5])))
            .map(HostId)
            .collect();
        self.clients = (0..rng.within(min_clients.into()..6) as u16)
            .map(|n| HostId(FIRST_CLIENT + n))
            .collect();
        self.users = (0..rng.within(2..6) as u16)
            .map(|n| HostId(FIRST_USER + n))
            .collect();
        self.latency = Duration::from_micros(100)..Duration::from_micros(rng.within(500..5_000));
    }

    /// Generates a link for each pair of agents. Half of them are at the limit, since that is where deadlines break.
    pub fn generate_links(&mut self, max_round_trip: Duration, are_narrow: bool) {
        let agents = self.agents();
        for (one, other) in agents.iter().flat_map(|one| {
            agents
                .iter()
                .filter(move |other| one < other)
                .map(move |other| (*one, *other))
        }) {
            let mut rng = Prng::new(
                self.seed,
                "link",
                u64::from(one.0) << 8 | u64::from(other.0),
            );
            let limit = max_round_trip.as_millis() as u64;
            let round_trip = if rng.chance(500_000) {
                max_round_trip
            } else {
                rng.millis(0..limit.max(1))
            };
            let megabits = if are_narrow {
                *rng.pick(&[1, 1, 2, 5, 10, 100])
            } else {
                1_000
            };
            let link = LinkConfig {
                round_trip,
                bandwidth: megabits * LinkConfig::MIN_BANDWIDTH,
                queue: rng.millis(50..1_000),
            };
            self.links.insert((one, other), link);
        }
    }

    /// Generates, per agent, the settings that a safety argument or a deadline depends on.
    pub fn generate_agent_settings(&mut self) {
        for host in self.agents() {
            let mut rng = Prng::new(self.seed, "agent-settings", host.0.into());
            let performance = json!({"raft_multiplier": rng.pick(&[1, 5, 6, 10]), "rpc_hold_timeout": rng.pick(&["7s", "7s", "9s"])});
            let max_query_time = json!(rng.pick(&["10m", "10m", "30s"]));
            let settings = [
                ("performance".to_owned(), performance),
                ("max_query_time".to_owned(), max_query_time),
            ];
            self.agent_settings
                .entry(host)
                .or_default()
                .extend(settings);
        }
    }

    /// Independent lanes of faults with pauses, so that some faults overlap and the cluster sometimes recovers.
    pub fn generate_faults(&mut self, profile: &FaultProfile, overrides: &ScenarioOverrides) {
        let intensity = if self.is_dense(profile) {
            Intensity::Dense
        } else {
            Intensity::Moderate
        };
        self.generate_lanes(profile, overrides, intensity);
    }

    /// One lane of faults, with pauses in which the cluster recovers.
    pub fn generate_sparse_faults(
        &mut self,
        profile: &FaultProfile,
        overrides: &ScenarioOverrides,
    ) {
        self.generate_lanes(profile, overrides, Intensity::Sparse);
    }

    fn generate_lanes(
        &mut self,
        profile: &FaultProfile,
        overrides: &ScenarioOverrides,
        intensity: Intensity,
    ) {
        let is_dense = intensity == Intensity::Dense;
        let mut kinds = if overrides.kinds.is_empty() {
            generate_kinds(self.seed, profile.kinds, is_dense)
        } else {
            overrides.kinds.to_vec()
        };
        kinds.retain(|kind| !FaultKind::RUNBOOKS.contains(kind));

        if kinds.contains(&FaultKind::Clock) && !overrides.without.contains(&FaultKind::Clock) {
            // Up to 1 % fast or slow: inside the 5 % that leases allow for.
            let drift = |host: HostId| {
                (
                    host,
                    Prng::new(self.seed, "drift", host.0.into()).below(20_000) as i64 - 10_000,
                )
            };
            self.drifts = self
                .agents()
                .into_iter()
                .chain(self.users.iter().copied())
                .map(drift)
                .collect();
        }

        let (lanes, pause) = match intensity {
            Intensity::Dense => (DENSE_LANES, &DENSE_PAUSE),
            Intensity::Moderate => (LANES, &profile.pause),
            Intensity::Sparse => (1, &SPARSE_PAUSE),
        };
        let may_slow_down = overrides.kinds.is_empty()
            && !overrides.without.contains(&FaultKind::Delay)
            && profile.kinds.concat().contains(&FaultKind::Delay);

        for lane in (0..lanes).filter(|_| !kinds.is_empty()) {
            let lane = Prng::new(self.seed, "faults", lane);
            let (mut at, mut number) = (SETTLING + lane.of(0).millis(0..2_000), 0);
            while at < self.storm {
                number += 1;
                let mut rng = lane.of(number);
                let kind = *rng.pick(&kinds);
                let mut scheduled_faults = kind.generate(self, at, &mut rng);
                if is_dense {
                    let speedup = rng.within(1..MAX_DENSE_SPEEDUP + 1) as u32;
                    speed_up(&mut scheduled_faults, at, speedup);
                }
                let slowdown = slowdown_around(at, &mut rng);
                let is_slowed = INTERRUPTIONS.contains(&kind) && rng.chance(400_000);

                at = scheduled_faults
                    .iter()
                    .map(|scheduled| scheduled.at + scheduled.lasts)
                    .fold(at, Duration::max)
                    + rng.millis(pause.clone());

                if is_slowed && may_slow_down {
                    scheduled_faults.push(slowdown);
                }

                let end = profile.lasts.min(self.storm);
                // An omitted fault keeps its slot in the lane, so that the other faults keep their times.
                for scheduled in scheduled_faults
                    .into_iter()
                    .filter(|scheduled| scheduled.at < end && !overrides.without.contains(&kind))
                {
                    self.add_if_survivable(ScheduledFault {
                        lasts: scheduled.lasts.min(self.storm - scheduled.at),
                        ..scheduled
                    });
                }
            }
        }
        self.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
        self.keep_originals_answering();
    }

    /// A cluster that loses one server's disk, and another server's disk or vote, may lose its quorum for good.
    pub(super) fn add_if_survivable(&mut self, scheduled: ScheduledFault) {
        let takes_server = |fault: &Fault| {
            fault.removes_voter()
                && fault
                    .hosts(None)
                    .iter()
                    .any(|host| self.servers.contains(host))
        };
        let wipes = |fault: &Fault| matches!(fault, Fault::Wipe(_));
        let clashes = |other: &ScheduledFault| {
            takes_server(&other.fault) && (wipes(&other.fault) || wipes(&scheduled.fault))
        };
        if !takes_server(&scheduled.fault) || !self.scheduled_faults.iter().any(clashes) {
            self.scheduled_faults.push(scheduled);
        }
    }

    /// Adds a client under the next number.
    pub fn add_program(&mut self, job: Job, steps: Vec<Step>) {
        let (number, machine) = (
            self.programs.len() as u32 + 1,
            self.users[self.programs.len() % self.users.len()],
        );
        self.programs.push(Program {
            number,
            machine,
            job,
            steps,
        });
    }

    /// Adds a client whose operations `op` generates one by one.
    pub fn generate_program(
        &mut self,
        job: Job,
        pacing: &Pacing,
        mut op: impl FnMut(&mut Prng) -> Op,
    ) {
        let (agents, all) = (
            self.agents(),
            Prng::new(self.seed, "operations", self.programs.len() as u64),
        );
        let (mut steps, mut at, mut agent, mut moves_at) =
            (Vec::new(), Duration::ZERO, agents[0], Duration::ZERO);
        loop {
            let mut rng = all.of(steps.len() as u64);
            at += rng.millis(pacing.think.clone());
            if at >= pacing.until {
                return self.add_program(job, steps);
            }
            if at >= moves_at {
                (agent, moves_at) = (*rng.pick(&agents), at + rng.millis(200..4_000));
            }
            steps.push(Step {
                at,
                agent,
                op: op(&mut rng),
            });
        }
    }
}

/// The pacing of a client that switches agents every few seconds.
#[derive(Debug, Clone)]
pub struct Pacing {
    /// Time between two operations, in milliseconds.
    pub think: Range<u64>,
    /// When the client stops.
    pub until: Duration,
}

/// A slow network from just before `at` to just after it, which keeps requests in flight for longer.
fn slowdown_around(at: Duration, rng: &mut Prng) -> ScheduledFault {
    let (before, latency) = (rng.millis(200..600), rng.millis(20..120));
    ScheduledFault {
        at: at - before,
        lasts: before + rng.millis(100..600),
        fault: Fault::Slow(latency..latency * 3 / 2),
    }
}

/// Shrinks a pattern of faults that begins at `start`, and keeps its order.
fn speed_up(pattern: &mut [ScheduledFault], start: Duration, factor: u32) {
    let shrunk = |span: Duration| {
        let micros = span.as_micros() as u64 / u64::from(factor);
        Duration::from_micros(micros)
    };

    for scheduled in pattern.iter_mut().filter(|it| it.at >= start) {
        scheduled.at = start + shrunk(scheduled.at - start);
        scheduled.lasts = shrunk(scheduled.lasts);
    }
}

/// One plan in ten has one kind, and one in ten has none unless it is dense. The others have a random subset of the
/// kinds, since faults mask one another (swarm testing).
fn generate_kinds(seed: u64, groups: &[&[FaultKind]], is_dense: bool) -> Vec<FaultKind> {
    let (mut rng, all) = (Prng::new(seed, "kinds", 0), groups.concat());
    let seldom = if is_dense { 400_000 } else { 150_000 };
    let is_on = |kind: &FaultKind| {
        let is_frequent = groups[0].contains(kind)
            || FaultKind::AIMED.contains(kind)
            || [FaultKind::Stop, FaultKind::Reset].contains(kind);
        Prng::new(seed, kind.word(), 0).chance(if is_frequent { 500_000 } else { seldom })
    };
    match rng.below(10) {
        0 if !is_dense => Vec::new(),
        0 | 1 if !all.is_empty() => vec![*rng.pick(&all)],
        _ => all.into_iter().filter(is_on).collect(),
    }
}
