//! The time line of a story, told in zones and carried out as the simulator's faults.

use super::file::Story;
use crate::harness::cluster::Cluster;
use crate::harness::fault::InForce;
use crate::harness::real_agent::WholeAgent;
use crate::record::Who;
use crate::record::fault::{Aim, Crash, Fault};
use crate::record::syntax::Line;
use crate::world::runtime::KernelWait;
use crate::world::{self, Climate, now};
use std::ops::Range;
use std::time::Duration;

/// The words for several agents that are not zones.
pub const GROUPS: [&str; 4] = ["leader", "servers", "clients", "all"];
const VERBS: &str = "cut, unlink, crash, power-loss, restart, freeze, slow-disk, slow-cpu, loss or delay";

/// Whom a fault strikes.
#[derive(Debug, Clone, PartialEq)]
enum Target {
    /// Whoever leads at that moment.
    Leader,
    /// These machines. A zone has that of its programs among them.
    Machines(Vec<Who>),
}

#[derive(Debug, Clone, PartialEq)]
enum Deed {
    Cut,
    Unlink(Target),
    Crash(Crash),
    Restart,
    Freeze,
    SlowDisk(Duration),
    SlowCpu(u32),
    /// Parts per million of the packets to and from the target are lost.
    Loss(u32),
    /// This is added to the latency to and from the target.
    Delay(Duration),
}

/// A fault and its time.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    during: Range<Duration>,
    deed: Deed,
    target: Target,
}

impl Event {
    /// Reads words such as `cut b` or `slow-disk leader 500ms`.
    pub fn parse(during: Range<Duration>, what: &str, story: &Story) -> Result<Event, String> {
        if during.is_empty() || during.end > story.duration {
            return Err("a fault must last longer than 0s, and be over within the duration".to_owned());
        }
        let mut line = Line::new(what);
        let (verb, target) = (line.word("a fault")?, read_target(&mut line, story));
        let deed = match verb {
            "cut" => Deed::Cut,
            "unlink" => Deed::Unlink(read_target(&mut line, story)?),
            "crash" => Deed::Crash(Crash::Process),
            "power-loss" => Deed::Crash(Crash::Power),
            "restart" => Deed::Restart,
            "freeze" => Deed::Freeze,
            "slow-disk" => Deed::SlowDisk(line.read()?),
            "slow-cpu" => Deed::SlowCpu(Some(line.read()?).filter(|it| (2..=100).contains(it)).ok_or("slow-cpu must be 2 to 100 times")?),
            "loss" => {
                let word = line.word("a share such as 5%")?;
                let percent = word.strip_suffix('%').and_then(|it| it.parse::<f64>().ok()).filter(|it| (0.0..100.0).contains(it));
                Deed::Loss((percent.ok_or_else(|| format!("{word:?} must be a share below 100%, such as 5%"))? * 1e4) as u32)
            }
            "delay" => Deed::Delay(line.read()?),
            other => return Err(format!("{other:?} must be {VERBS}")),
        };
        let target = target?;
        line.end().map(|()| Event { during, deed, target })
    }

    /// The simulator's faults that make it happen to `hosts`.
    fn faults(&self, hosts: &[Who], story: &Story, leader: Option<Who>) -> Vec<Fault> {
        let agents = story.agents.iter().filter(|agent| hosts.contains(&agent.who));
        let each = |fault: &dyn Fn(Aim) -> Fault| agents.clone().map(|agent| fault(Aim::At(agent.who))).collect();
        match &self.deed {
            _ if hosts.is_empty() => Vec::new(),
            Deed::Cut => vec![Fault::Split(hosts.to_vec())],
            Deed::Unlink(others) => {
                let pairs = others.hosts(leader).into_iter().flat_map(|other| hosts.iter().map(move |who| (*who, other)));
                pairs.filter(|(who, other)| who != other).map(|(who, other)| Fault::Unlink(who, other)).collect()
            }
            Deed::Crash(how) => each(&|aim| Fault::Crash(aim, *how)),
            Deed::Restart => {
                agents.map(|it| if it.config.leave_on_terminate { Fault::Leave } else { Fault::Stop }(Aim::At(it.who))).collect()
            }
            Deed::Freeze => each(&Fault::Freeze),
            Deed::SlowDisk(longest) => each(&|aim| Fault::SlowDisk(aim, *longest)),
            Deed::SlowCpu(times) => each(&|aim| Fault::SlowCpu(aim, *times)),
            // These only put it on record: `lay_links` gives each link its own climate.
            Deed::Loss(share) => vec![Fault::Loss(*share)],
            Deed::Delay(more) => vec![Fault::Slow(*more..*more)],
        }
    }
}

impl Target {
    fn hosts(&self, leader: Option<Who>) -> Vec<Who> {
        match self {
            Target::Leader => leader.into_iter().collect(),
            Target::Machines(all) => all.clone(),
        }
    }
}

fn read_target(line: &mut Line<'_>, story: &Story) -> Result<Target, String> {
    let word = line.word("a zone or an agent")?;
    if word == "leader" {
        return Ok(Target::Leader);
    }
    let of_name = |name: &str| {
        let is_meant =
            |it: &&super::file::Placed| it.name == name || ["all", if it.is_server { "servers" } else { "clients" }].contains(&name);
        let agents = || story.agents.iter().filter(is_meant).map(|agent| agent.who).collect();
        let machines: Vec<Who> = story.zone(name).map_or_else(|_| agents(), |zone| story.machines(zone).collect());
        let (zones, agent, groups) = (story.zones.join(", "), &story.agents[0].name, GROUPS.join(", "));
        Some(machines)
            .filter(|it| !it.is_empty())
            .ok_or(format!("{name:?} must be a zone ({zones}), an agent such as {agent}, or one of {groups}"))
    };
    let mut machines = word.split(',').map(of_name).collect::<Result<Vec<_>, _>>()?.concat();
    machines.sort();
    machines.dedup();
    Ok(Target::Machines(machines))
}

/// An event in force, the machines that it struck, and its faults.
pub struct Running<'a>(&'a Event, Vec<Who>, Vec<InForce>);

/// Gives every way between two machines its latency, and the loss and delay of the events in force.
pub fn lay_links(story: &Story, running: &[Running<'_>]) {
    let machines = || (0..story.zones.len()).flat_map(|zone| story.machines(zone).map(move |who| (zone, who)));
    let climate = |(from_zone, from): (usize, Who), (to_zone, to): (usize, Who)| {
        let mut climate =
            Climate { latency: story.links.get(&(from_zone, to_zone)).unwrap_or(&story.within_zone).clone(), ..Climate::default() };
        for Running(event, ..) in running.iter().filter(|Running(_, hosts, _)| hosts.contains(&from) || hosts.contains(&to)) {
            match event.deed {
                Deed::Loss(share) => climate.loss = climate.loss.max(share),
                Deed::Delay(more) => climate.latency = climate.latency.start + more..climate.latency.end + more,
                _ => {}
            }
        }
        ((from, to), climate)
    };
    let ways = machines().flat_map(|from| machines().map(move |to| climate(from, to))).collect();
    world::with(|w| w.weather.long_ways = ways);
}

/// Lets the events of the story begin and end. Its time line begins now.
pub async fn strike(story: &Story, cluster: &Cluster<WholeAgent>) {
    let (start, mut running, mut leader) = (now(), Vec::<Running<'_>>::new(), None);
    let mut moments: Vec<Duration> = story.events.iter().flat_map(|event| [event.during.start, event.during.end]).collect();
    moments.sort();
    moments.dedup();
    for moment in moments {
        KernelWait::after(moment.saturating_sub(Duration::from_nanos(now() - start))).await;
        // While nobody leads, the last leader is meant.
        leader = cluster.leader().or(leader);
        for Running(.., faults) in running.extract_if(.., |Running(event, ..)| event.during.end == moment) {
            faults.into_iter().for_each(|fault| cluster.faults.heal(fault));
        }
        for event in story.events.iter().filter(|event| event.during.start == moment) {
            let hosts = event.target.hosts(leader);
            let faults = event.faults(&hosts, story, leader).iter().map(|fault| cluster.faults.strike(fault, leader)).collect();
            running.push(Running(event, hosts, faults));
        }
        lay_links(story, &running);
    }
}
