//! Translates the faults of a scenario file, which name zones, into the simulator's faults.

use super::file::WhatIf;
use crate::harness::fault::ActiveFault;
use crate::harness::{Cluster, RealAgent};
use crate::tools::fault_names;
use sim_record::syntax::Line;
use sim_record::{Crash, Fault, FaultTarget, HostId};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, NetworkConfig, now, timeline};
use std::ops::Range;
use std::time::Duration;

/// Target names that are not zones.
pub const GROUPS: [&str; 4] = ["leader", "servers", "clients", "all"];
const VERBS: &str = "partition, unlink, deafen, mute, clog-out, reset, half-open, process-crash, power-loss, \
    stop, freeze, stall-disk, slow-disk, slow-cpu, loss or delay";

#[derive(Debug, Clone, PartialEq)]
enum WhatIfTarget {
    /// The leader at that moment.
    Leader,
    /// These hosts. A zone includes the host of its clients.
    Machines(Vec<HostId>),
}

#[derive(Debug, Clone, PartialEq)]
enum WhatIfFault {
    Cut,
    Unlink(WhatIfTarget),
    Deafen,
    Mute,
    ClogOut,
    StallDisk,
    Reset,
    HalfOpen,
    Crash(Crash),
    Restart,
    Freeze,
    SlowDisk(Duration),
    SlowCpu(u32),
    /// Parts per million of the packets to and from the target are lost.
    Loss(u32),
    /// Extra latency to and from the target.
    Delay(Duration),
}

/// A fault and its time.
#[derive(Debug, Clone, PartialEq)]
pub struct WhatIfEvent {
    pub(crate) during: Range<Duration>,
    /// The words of the file.
    pub(crate) what: String,
    kind: WhatIfFault,
    target: WhatIfTarget,
}

impl WhatIfEvent {
    /// Reads words such as `cut b` or `slow-disk leader 500ms`.
    pub fn parse(
        during: Range<Duration>,
        what: &str,
        story: &WhatIf,
    ) -> Result<WhatIfEvent, String> {
        story.check_span(&during)?;

        let mut line = Line::new(what);
        let (verb, target) = (line.word("a fault")?, read_target(&mut line, story));
        let kind = match fault_names::among(verb, &["partition", "process-crash", "stop", "freeze"])
        {
            "partition" => WhatIfFault::Cut,
            "unlink" => WhatIfFault::Unlink(read_target(&mut line, story)?),
            "deafen" => WhatIfFault::Deafen,
            "mute" => WhatIfFault::Mute,
            "clog-out" => WhatIfFault::ClogOut,
            "reset" => WhatIfFault::Reset,
            "half-open" => WhatIfFault::HalfOpen,
            "process-crash" => WhatIfFault::Crash(Crash::Process),
            "power-loss" => WhatIfFault::Crash(Crash::Power),
            "stop" => WhatIfFault::Restart,
            "freeze" => WhatIfFault::Freeze,
            "stall-disk" => WhatIfFault::StallDisk,
            "slow-disk" => WhatIfFault::SlowDisk(line.read()?),
            "slow-cpu" => WhatIfFault::SlowCpu(
                Some(line.read()?)
                    .filter(|it| (2..=100).contains(it))
                    .ok_or("slow-cpu must be 2 to 100 times")?,
            ),
            "loss" => {
                let word = line.word("a share such as 5%")?;
                let percent = word
                    .strip_suffix('%')
                    .and_then(|it| it.parse::<f64>().ok())
                    .filter(|it| (0.0..100.0).contains(it));
                WhatIfFault::Loss(
                    (percent.ok_or_else(|| {
                        format!("{word:?} must be a share below 100%, such as 5%")
                    })? * 1e4) as u32,
                )
            }
            "delay" => WhatIfFault::Delay(line.read()?),
            other => return Err(format!("{other:?} must be {VERBS}")),
        };
        let target = target?;
        line.end().map(|()| WhatIfEvent {
            during,
            what: what.to_owned(),
            kind,
            target,
        })
    }

    /// The host that it names, if that is only one.
    pub(crate) fn only_host(&self) -> Option<HostId> {
        match self.target.hosts(None)[..] {
            [host] => Some(host),
            _ => None,
        }
    }

    /// The simulator faults that apply this event to `hosts`.
    fn faults(&self, hosts: &[HostId], story: &WhatIf, leader: Option<HostId>) -> Vec<Fault> {
        let agents = story
            .agents
            .iter()
            .filter(|agent| hosts.contains(&agent.host));
        let each = |fault: &dyn Fn(FaultTarget) -> Fault| {
            agents
                .clone()
                .map(|agent| fault(FaultTarget::At(agent.host)))
                .collect()
        };
        match &self.kind {
            _ if hosts.is_empty() => Vec::new(),
            WhatIfFault::Cut => vec![Fault::Split(hosts.to_vec())],
            WhatIfFault::Unlink(others) => {
                let pairs = others.hosts(leader).into_iter().flat_map(|other| hosts.iter().map(move |host| (*host, other)));
                pairs.filter(|(host, other)| host != other).map(|(host, other)| Fault::Unlink(host, other)).collect()
            }
            WhatIfFault::Deafen => each(&Fault::Deafen),
            WhatIfFault::Mute => each(&Fault::Mute),
            WhatIfFault::ClogOut => each(&Fault::ClogOut),
            WhatIfFault::StallDisk => each(&Fault::StallDisk),
            WhatIfFault::Reset => each(&Fault::Reset),
            WhatIfFault::HalfOpen => each(&Fault::HalfOpen),
            WhatIfFault::Crash(how) => each(&|target| Fault::Crash(target, *how)),
            WhatIfFault::Restart => {
                agents.map(|it| if it.config.leave_on_terminate { Fault::Leave } else { Fault::Stop }(FaultTarget::At(it.host))).collect()
            }
            WhatIfFault::Freeze => each(&Fault::Freeze),
            WhatIfFault::SlowDisk(longest) => each(&|target| Fault::SlowDisk(target, *longest)),
            WhatIfFault::SlowCpu(times) => each(&|target| Fault::SlowCpu(target, *times)),
            // These only record the fault: `lay_links` configures each link.
            WhatIfFault::Loss(share) => vec![Fault::Loss(*share)],
            WhatIfFault::Delay(more) => vec![Fault::Slow(*more..*more)],
        }
    }
}

impl WhatIfTarget {
    fn hosts(&self, leader: Option<HostId>) -> Vec<HostId> {
        match self {
            WhatIfTarget::Leader => leader.into_iter().collect(),
            WhatIfTarget::Machines(all) => all.clone(),
        }
    }
}

fn read_target(line: &mut Line<'_>, story: &WhatIf) -> Result<WhatIfTarget, String> {
    let word = line.word("a zone or an agent")?;
    if word == "leader" {
        return Ok(WhatIfTarget::Leader);
    }
    let of_name = |name: &str| {
        let is_meant = |it: &&super::file::PlacedAgent| {
            it.name == name
                || ["all", if it.is_server { "servers" } else { "clients" }].contains(&name)
        };
        let agents = || {
            story
                .agents
                .iter()
                .filter(is_meant)
                .map(|agent| agent.host)
                .collect()
        };
        let machines: Vec<HostId> = story
            .zone(name)
            .map_or_else(|_| agents(), |zone| story.machines(zone).collect());
        let (zones, agent, groups) = (
            story.zones.join(", "),
            &story.agents[0].name,
            GROUPS.join(", "),
        );
        Some(machines).filter(|it| !it.is_empty()).ok_or(format!(
            "{name:?} must be a zone ({zones}), an agent such as {agent}, or one of {groups}"
        ))
    };
    let mut machines = word
        .split(',')
        .map(of_name)
        .collect::<Result<Vec<_>, _>>()?
        .concat();
    machines.sort();
    machines.dedup();
    Ok(WhatIfTarget::Machines(machines))
}

/// An active event, the hosts that it hit, and its faults.
pub struct ActiveEvent<'a>(&'a WhatIfEvent, Vec<HostId>, Vec<ActiveFault>);

/// Sets the latency of every link, plus the loss and delay of the active events.
pub fn lay_links(story: &WhatIf, running: &[ActiveEvent<'_>]) {
    let machines = || {
        (0..story.zones.len()).flat_map(|zone| story.machines(zone).map(move |host| (zone, host)))
    };
    let config = |(from_zone, from): (usize, HostId), (to_zone, to): (usize, HostId)| {
        let mut config = NetworkConfig {
            latency: story
                .links
                .get(&(from_zone, to_zone))
                .unwrap_or(&story.within_zone)
                .clone(),
            ..NetworkConfig::default()
        };
        for ActiveEvent(event, ..) in running
            .iter()
            .filter(|ActiveEvent(_, hosts, _)| hosts.contains(&from) || hosts.contains(&to))
        {
            match event.kind {
                WhatIfFault::Loss(share) => config.loss = config.loss.max(share),
                WhatIfFault::Delay(more) => {
                    config.latency = config.latency.start + more..config.latency.end + more
                }
                _ => {}
            }
        }
        ((from, to), config)
    };
    let ways = machines()
        .flat_map(|from| machines().map(move |to| config(from, to)))
        .collect();
    world::with(|w| w.network.wan_configs = ways);
}

/// Injects and heals the story's faults, starting now.
pub async fn inject(story: &WhatIf, cluster: &Cluster<RealAgent>) {
    let (start, mut running, mut leader) = (now(), Vec::<ActiveEvent<'_>>::new(), None);
    let mut moments: Vec<Duration> = story
        .events
        .iter()
        .flat_map(|event| [event.during.start, event.during.end])
        .collect();
    moments.sort();
    moments.dedup();
    for moment in moments {
        KernelWait::after(moment.saturating_sub(Duration::from_nanos(now() - start))).await;
        // While there is no leader, target the last one.
        leader = cluster.leader().or(leader);
        for ActiveEvent(.., faults) in
            running.extract_if(.., |ActiveEvent(event, ..)| event.during.end == moment)
        {
            faults
                .into_iter()
                .for_each(|fault| cluster.faults.heal(fault));
        }
        for event in story
            .events
            .iter()
            .filter(|event| event.during.start == moment)
        {
            let hosts = event.target.hosts(leader);
            let inject = |fault: &Fault| {
                let active = cluster.faults.inject(fault, leader);
                timeline::aim_last_fault(&hosts);
                active
            };
            let faults = event
                .faults(&hosts, story, leader)
                .iter()
                .map(inject)
                .collect();
            running.push(ActiveEvent(event, hosts, faults));
        }
        lay_links(story, &running);
    }
}
