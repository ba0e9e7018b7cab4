//! How a seed becomes a plan.

use super::{Job, Op, Plan, Program, Protection, Step, Strike};
use crate::plan::fault_kind::Kind;
use crate::plan::overrides::{Logs, Slant};
use crate::plan::rare;
use crate::record::Who;
use crate::record::fault::Fault;
use crate::record::prng::Draws;
use crate::world::Link;
use serde_json::json;
use std::ops::Range;
use std::time::Duration;

/// First number of client agents' machines.
const FIRST_CLIENT: u8 = 11;
/// First number of users' machines.
const FIRST_USER: u8 = 101;
/// Pause between the start and the first fault.
const SETTLING: Duration = Duration::from_secs(3);

/// What the plans of a scenario with drawn faults are like.
#[derive(Debug)]
pub struct Storm {
    /// How long faults strike.
    pub lasts: Duration,
    /// How long work goes on after that.
    pub afterwards: Duration,
    /// Fewest client agents.
    pub clients: u8,
    /// Pause of a lane between two of its faults, in milliseconds.
    pub pause: Range<u64>,
    /// The kinds of faults that its judges know, in groups. Those of the first group are the most likely.
    pub kinds: &'static [&'static [Kind]],
    /// Its kinds of programs.
    pub jobs: &'static [&'static str],
    /// What the keys of its operations begin with.
    pub prefix: &'static str,
    /// Draws the programs, and whatever else is the scenario's own.
    pub finish: fn(&mut Plan, &Slant),
}

impl Plan {
    /// The plan of `seed`. Without a storm, all but the agents' settings is left to the scenario's script.
    pub fn draw(scenario: &'static str, seed: u64, storm: Option<&Storm>, slant: &Slant) -> Plan {
        let mut plan = Plan::empty(scenario, seed);
        let is_on = |what: &Protection| Draws::new(seed, what.word(), 0).chance(500_000);
        plan.protection = [Protection::GossipKey, Protection::Tls, Protection::Acls].into_iter().filter(is_on).collect();
        plan.draw_logs(slant.logs);
        if let Some(storm) = storm {
            plan.storm = storm.lasts;
            plan.rare = rare::draw(seed);
            plan.draw_nodes(slant.servers, storm.clients);
            plan.draw_faults(storm, slant);
            (storm.finish)(&mut plan, slant);
        }
        plan
    }

    fn draw_logs(&mut self, logs: Logs) {
        let settings = [
            ("raft_snapshot_threshold", [json!(32), json!(200), json!(16_384)], json!(16)),
            ("raft_snapshot_interval", [json!("500ms"), json!("3s"), json!("30s")], json!("500ms")),
            ("raft_trailing_logs", [json!(8), json!(100), json!(10_240)], json!(4)),
        ];
        for (key, drawn, short) in settings {
            let value = if logs == Logs::Short { short } else { Draws::new(self.seed, key, 0).pick(&drawn).clone() };
            self.settings.insert(key.to_owned(), value);
        }
    }

    /// Draws machines, and the latency between them.
    pub fn draw_nodes(&mut self, servers: Option<u8>, fewest_clients: u8) {
        let mut draws = Draws::new(self.seed, "shape", 0);
        self.servers = (1..=servers.unwrap_or(*draws.pick(&[3, 3, 5]))).map(Who).collect();
        self.clients = (0..draws.within(fewest_clients.into()..6) as u8).map(|n| Who(FIRST_CLIENT + n)).collect();
        self.users = (0..draws.within(2..6) as u8).map(|n| Who(FIRST_USER + n)).collect();
        self.latency = Duration::from_micros(100)..Duration::from_micros(draws.within(500..5_000));
    }

    /// Draws a link between each two agents. Half of them are at the limit, since that is where deadlines break.
    pub fn draw_links(&mut self, max_round_trip: Duration, are_narrow: bool) {
        let agents = self.agents();
        for (one, other) in agents.iter().flat_map(|one| agents.iter().filter(move |other| one < other).map(move |other| (*one, *other))) {
            let mut draws = Draws::new(self.seed, "link", u64::from(one.0) << 8 | u64::from(other.0));
            let limit = max_round_trip.as_millis() as u64;
            let round_trip = if draws.chance(500_000) { max_round_trip } else { draws.millis(0..limit.max(1)) };
            let megabits = if are_narrow { *draws.pick(&[1, 1, 2, 5, 10, 100]) } else { 1_000 };
            let link = Link { round_trip, bandwidth: megabits * Link::MIN_BANDWIDTH, queue: draws.millis(50..1_000) };
            self.links.insert((one, other), link);
        }
    }

    /// Draws for each agent apart the settings on which a safety argument or a deadline rests.
    pub fn draw_agent_settings(&mut self) {
        for who in self.agents() {
            let mut draws = Draws::new(self.seed, "agent-settings", who.0.into());
            let performance = json!({"raft_multiplier": draws.pick(&[1, 5, 6, 10]), "rpc_hold_timeout": draws.pick(&["7s", "7s", "9s"])});
            let max_query_time = json!(draws.pick(&["10m", "10m", "30s"]));
            let settings = [("performance".to_owned(), performance), ("max_query_time".to_owned(), max_query_time)];
            self.agent_settings.insert(who, settings.into_iter().collect());
        }
    }

    /// Two lanes of faults, each with pauses, so that some overlap and the cluster breathes now and then.
    fn draw_faults(&mut self, storm: &Storm, slant: &Slant) {
        let kinds = if slant.kinds.is_empty() { draw_kinds(self.seed, storm.kinds) } else { slant.kinds.to_vec() };
        if kinds.contains(&Kind::Clock) && !slant.without.contains(&Kind::Clock) {
            // Up to 1 % fast or slow: inside the 5 % that leases allow for.
            let drift = |who: Who| (who, Draws::new(self.seed, "drift", who.0.into()).below(20_000) as i64 - 10_000);
            self.drifts = self.agents().into_iter().chain(self.users.iter().copied()).map(drift).collect();
        }
        for lane in (0..2).filter(|_| !kinds.is_empty()) {
            let lane = Draws::new(self.seed, "faults", lane);
            let (mut at, mut number) = (SETTLING + lane.of(0).millis(0..2_000), 0);
            while at < self.storm {
                number += 1;
                let mut draws = lane.of(number);
                let kind = *draws.pick(&kinds);
                let strikes = kind.draw(self, at, &mut draws);
                at = strikes.iter().map(|strike| strike.at + strike.lasts).fold(at, Duration::max) + draws.millis(storm.pause.clone());
                // What is left out keeps its place in the lane, so that the other faults stay where they were.
                for strike in strikes.into_iter().filter(|strike| strike.at < storm.lasts && !slant.without.contains(&kind)) {
                    self.add_if_survivable(Strike { lasts: strike.lasts.min(self.storm - strike.at), ..strike });
                }
            }
        }
        self.strikes.sort_by_key(|strike| strike.at);
    }

    /// A cluster that loses one server's disk, and another server's disk or vote, may lose its majority for good.
    fn add_if_survivable(&mut self, strike: Strike) {
        let takes_server = |fault: &Fault| fault.takes_a_seat() && fault.hosts(None).iter().any(|who| self.servers.contains(who));
        let wipes = |fault: &Fault| matches!(fault, Fault::Wipe(_));
        let clashes = |other: &Strike| takes_server(&other.fault) && (wipes(&other.fault) || wipes(&strike.fault));
        if !takes_server(&strike.fault) || !self.strikes.iter().any(clashes) {
            self.strikes.push(strike);
        }
    }

    /// Adds a program under the next number.
    pub fn add_program(&mut self, job: Job, steps: Vec<Step>) {
        let (number, machine) = (self.programs.len() as u32 + 1, self.users[self.programs.len() % self.users.len()]);
        self.programs.push(Program { number, machine, job, steps });
    }

    /// Adds a program whose operations `op` draws one by one.
    pub fn draw_program(&mut self, job: Job, stints: &Stints, mut op: impl FnMut(&mut Draws) -> Op) {
        let (agents, all) = (self.agents(), Draws::new(self.seed, "operations", self.programs.len() as u64));
        let (mut steps, mut at, mut agent, mut moves_at) = (Vec::new(), Duration::ZERO, agents[0], Duration::ZERO);
        loop {
            let mut draws = all.of(steps.len() as u64);
            at += draws.millis(stints.think.clone());
            if at >= stints.until {
                return self.add_program(job, steps);
            }
            if at >= moves_at {
                (agent, moves_at) = (*draws.pick(&agents), at + draws.millis(200..4_000));
            }
            steps.push(Step { at, agent, op: op(&mut draws) });
        }
    }
}

/// The pace of a program that stays with one agent for a few seconds, and then goes to another.
#[derive(Debug, Clone)]
pub struct Stints {
    /// Time between two operations, in milliseconds.
    pub think: Range<u64>,
    /// When it stops.
    pub until: Duration,
}

/// One seed in ten is without faults, and one in ten has one kind. The others have a random part of the kinds, since
/// faults hide one another (swarm testing).
fn draw_kinds(seed: u64, groups: &[&[Kind]]) -> Vec<Kind> {
    let (mut draws, all) = (Draws::new(seed, "kinds", 0), groups.concat());
    let is_on = |kind: &Kind| Draws::new(seed, kind.word(), 0).chance(if groups[0].contains(kind) { 500_000 } else { 150_000 });
    match draws.below(10) {
        0 => Vec::new(),
        1 if !all.is_empty() => vec![*draws.pick(&all)],
        _ => all.into_iter().filter(is_on).collect(),
    }
}
