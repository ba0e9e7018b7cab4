//! Kinds of faults, and how a seed draws one of each.

use crate::plan::{Plan, Strike};
use crate::record::Who;
use crate::record::fault::{Aim, Crash, Crowd, Fault, Traffic};
use crate::record::prng::Draws;
use crate::record::syntax::words;
use std::ops::Range;
use std::time::Duration;

/// What `--only` and `--without` choose among. Some kinds are patterns of several [`Fault`]s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// One host, a random side or one link is cut off.
    Partition,
    /// A host is deaf or mute.
    OneWay,
    /// Packets are lost.
    Loss,
    /// Datagrams come twice.
    Duplication,
    /// Datagrams overtake one another.
    Reordering,
    /// The network is slow.
    Delay,
    /// `kill -9`.
    ProcessCrash,
    /// One machine, or all servers, lose power.
    PowerLoss,
    /// A process stands still for seconds.
    Freeze,
    /// Clocks drift, and wall clocks jump, crawl or stand still.
    Clock,
    /// A disk is full.
    DiskFull,
    /// Two groups of servers are cut apart, and one server reaches both.
    Bridge,
    /// Each server reaches only its neighbours.
    Ring,
    /// The leader is cut off with a minority.
    Minority,
    /// A firewall drops UDP, calls between agents, HTTP or new connections.
    Protocol,
    /// A host is cut off again and again.
    Flapping,
    /// Traffic is held, and arrives all at once.
    Clog,
    /// Half of the agents are clogged one by one, and freed in another order.
    Swizzle,
    /// Datagrams come again seconds later.
    Echo,
    /// Bits of datagrams flip.
    Corruption,
    /// Delays with an exponential or a heavy tail.
    Jitter,
    /// Links are narrow.
    Bandwidth,
    /// Connections are reset, at both ends or at one.
    Reset,
    /// A machine is suspended.
    Suspension,
    /// An agent is restarted in order.
    Stop,
    /// A process stands still for up to a minute.
    LongFreeze,
    /// A process gets a small part of the time.
    SlowCpu,
    /// A process is out of file descriptors.
    Descriptors,
    /// An agent starts later than the others.
    LateStart,
    /// An agent dies again and again, also while it starts.
    CrashLoop,
    /// Syncs or writes fail, or the file system is read-only.
    DiskErrors,
    /// Syncs are slow, or do not return.
    SlowDisk,
    /// An operator asks for another leader.
    Transfer,
    /// An operator reloads configuration and certificates.
    Reload,
    /// A clock is 5 % off, the most that leases allow for.
    HighDrift,
    /// Rude clients.
    Crowd,
    /// An agent leaves and joins again.
    Leave,
    /// An agent comes back with an empty disk.
    Wipe,
    /// A client agent comes back under another name.
    Rename,
    /// An operator forces a living agent to leave, or removes a living server.
    Removal,
    /// An operator changes autopilot's settings.
    Autopilot,
}

words!(Kind, "a kind of fault";
    "partition" => Partition, "one-way" => OneWay, "loss" => Loss, "duplication" => Duplication, "reordering" => Reordering,
    "delay" => Delay, "process-crash" => ProcessCrash, "power-loss" => PowerLoss, "freeze" => Freeze, "clock" => Clock,
    "disk-full" => DiskFull, "bridge" => Bridge, "ring" => Ring, "minority" => Minority, "protocol" => Protocol,
    "flapping" => Flapping, "clog" => Clog, "swizzle" => Swizzle, "echo" => Echo, "corruption" => Corruption, "jitter" => Jitter,
    "bandwidth" => Bandwidth, "reset" => Reset, "suspension" => Suspension, "stop" => Stop, "long-freeze" => LongFreeze,
    "slow-cpu" => SlowCpu, "descriptors" => Descriptors, "late-start" => LateStart, "crash-loop" => CrashLoop,
    "disk-errors" => DiskErrors, "slow-disk" => SlowDisk, "transfer" => Transfer, "reload" => Reload, "high-drift" => HighDrift,
    "crowd" => Crowd, "leave" => Leave, "wipe" => Wipe, "rename" => Rename, "removal" => Removal, "autopilot" => Autopilot,
);

/// How long faults last, in milliseconds: of links, of processes, of conditions, and what takes no time.
const CUT: Range<u64> = 500..8_000;
const DOWN: Range<u64> = 100..6_000;
const SPELL: Range<u64> = 2_000..15_000;
const MOMENT: Range<u64> = 1..2;

impl Kind {
    /// What happens to every cluster.
    pub const COMMON: &[Kind] = &[
        Kind::Partition,
        Kind::OneWay,
        Kind::Loss,
        Kind::Duplication,
        Kind::Reordering,
        Kind::Delay,
        Kind::ProcessCrash,
        Kind::PowerLoss,
        Kind::Freeze,
        Kind::Clock,
        Kind::DiskFull,
    ];
    /// What happens more seldom.
    pub const SELDOM: &[Kind] = &[
        Kind::Bridge,
        Kind::Ring,
        Kind::Minority,
        Kind::Protocol,
        Kind::Flapping,
        Kind::Clog,
        Kind::Swizzle,
        Kind::Echo,
        Kind::Corruption,
        Kind::Jitter,
        Kind::Bandwidth,
        Kind::Reset,
        Kind::Suspension,
        Kind::Stop,
        Kind::LongFreeze,
        Kind::SlowCpu,
        Kind::Descriptors,
        Kind::LateStart,
        Kind::CrashLoop,
        Kind::DiskErrors,
        Kind::SlowDisk,
        Kind::Transfer,
        Kind::Reload,
    ];
    /// What only the judges of keys can bear: the others measure times, or account for all that is in the state.
    pub const ROUGH: &[Kind] = &[Kind::HighDrift, Kind::Crowd];
    /// What changes who belongs to the cluster.
    pub const MEMBERSHIP: &[Kind] = &[Kind::Leave, Kind::Wipe, Kind::Rename, Kind::Removal, Kind::Autopilot];

    /// A fault of this kind among the machines of `plan`, which begins `at`.
    pub fn draw(self, plan: &Plan, at: Duration, draws: &mut Draws) -> Vec<Strike> {
        let (server, agent) = (*draws.pick(&plan.servers), *draws.pick(&plan.agents()));
        let aim = if draws.chance(500_000) { Aim::AtLeaderOr(server) } else { Aim::At(agent) };
        let mut dice = Dice { plan, at, draws, server, agent, aim };
        match self {
            Kind::Bridge | Kind::Ring => dice.unlinked(self),
            Kind::Flapping => dice.repeated(Fault::Isolate(aim), 100..3_000),
            Kind::CrashLoop => dice.repeated(Fault::Crash(Aim::At(agent), Crash::Process), 2..400),
            Kind::Swizzle => dice.swizzle(),
            Kind::PowerLoss if dice.draws.chance(400_000) => dice.loss_of_unsynced(),
            Kind::LateStart => {
                vec![Strike { at: Duration::ZERO, lasts: draws.millis(DOWN), fault: Fault::Crash(Aim::At(agent), Crash::Power) }]
            }
            _ => {
                let (lasts, choices) = dice.of_network(self).or_else(|| dice.of_hosts(self)).expect("each kind is drawn somewhere");
                let fault = (!choices.is_empty()).then(|| draws.pick(&choices).clone());
                fault.map(|fault| Strike { at, lasts: draws.millis(lasts), fault }).into_iter().collect()
            }
        }
    }
}

/// The draws of one fault, and whom it may strike.
struct Dice<'a> {
    plan: &'a Plan,
    at: Duration,
    draws: &'a mut Draws,
    server: Who,
    agent: Who,
    aim: Aim,
}

/// How long it may last, and the faults to pick one from.
type Choices = Option<(Range<u64>, Vec<Fault>)>;

impl Dice<'_> {
    fn number(&mut self, range: Range<u64>) -> u32 {
        self.draws.within(range) as u32
    }

    fn signed(&mut self, most: u64) -> i64 {
        self.draws.below(2 * most) as i64 - most as i64
    }

    fn of_network(&mut self, kind: Kind) -> Choices {
        let Dice { server, agent, aim, .. } = *self;
        Some(match kind {
            Kind::Partition => {
                let other = self.shuffled(self.plan.agents()).into_iter().find(|who| *who != server).unwrap_or(server);
                (CUT, vec![Fault::Isolate(aim), Fault::Isolate(aim), Fault::Split(self.side()), Fault::Unlink(server, other)])
            }
            Kind::Minority => {
                let servers = self.shuffled(self.plan.servers.clone()).into_iter().take(self.plan.servers.len().saturating_sub(3) / 2);
                (CUT, vec![Fault::Minority(Aim::AtLeaderOr(server), servers.chain(self.plan.clients.first().copied()).collect())])
            }
            Kind::OneWay => (CUT, vec![Fault::Deafen(aim), Fault::Mute(aim)]),
            Kind::Protocol => {
                let all = [Traffic::Udp, Traffic::Syn, Traffic::Port(8300), Traffic::Port(8300), Traffic::Port(8500)];
                (CUT, all.map(|traffic| Fault::Block(aim, traffic)).to_vec())
            }
            Kind::Clog => (CUT, vec![Fault::ClogIn(aim), Fault::ClogOut(aim), Fault::ClogLink(agent, Aim::AtLeaderOr(server))]),
            Kind::Loss => (SPELL, vec![Fault::Loss(self.number(5_000..300_000))]),
            Kind::Duplication => (SPELL, vec![Fault::Duplicate(self.number(5_000..500_000))]),
            Kind::Echo => (SPELL, vec![Fault::Echo(self.number(5_000..500_000))]),
            Kind::Reordering => (SPELL, vec![Fault::Reorder(self.number(5_000..300_000))]),
            Kind::Corruption => (SPELL, vec![Fault::Corrupt(self.number(5_000..200_000))]),
            Kind::Delay => {
                let from = self.draws.millis(5..60);
                (CUT, vec![Fault::Slow(from..from + self.draws.millis(5..150))])
            }
            Kind::Jitter => (CUT, vec![Fault::Jitter(self.draws.millis(2..60)), Fault::HeavyTail(self.draws.millis(200..1_500))]),
            Kind::Bandwidth => (SPELL, vec![Fault::Bandwidth(self.number(20_000..500_000))]),
            Kind::Reset => (MOMENT, vec![Fault::Reset(aim), Fault::HalfOpen(aim)]),
            _ => return None,
        })
    }

    fn of_hosts(&mut self, kind: Kind) -> Choices {
        let Dice { server, agent, aim, .. } = *self;
        Some(match kind {
            Kind::ProcessCrash => (DOWN, vec![Fault::Crash(aim, Crash::Process)]),
            Kind::PowerLoss if self.draws.chance(150_000) => (DOWN, vec![Fault::Blackout(self.plan.servers.clone())]),
            Kind::PowerLoss => (DOWN, vec![Fault::Crash(aim, Crash::Power)]),
            Kind::Stop => (DOWN, vec![Fault::Stop(aim)]),
            Kind::Leave => (SPELL, vec![Fault::Leave(aim)]),
            Kind::Wipe => (DOWN, vec![Fault::Wipe(aim)]),
            Kind::Rename => (DOWN, self.plan.clients.iter().copied().map(Fault::Rename).collect()),
            Kind::Freeze => (100..5_000, vec![Fault::Freeze(aim)]),
            Kind::LongFreeze => (5_000..60_000, vec![Fault::Freeze(aim)]),
            Kind::Suspension => (100..5_000, vec![Fault::Suspend(aim)]),
            Kind::SlowCpu => (SPELL, vec![Fault::SlowCpu(aim, self.number(2..101))]),
            Kind::Descriptors => (CUT, vec![Fault::NoDescriptors(aim)]),
            Kind::Clock if self.draws.chance(200_000) => (SPELL, vec![Fault::WallRate(aim, -12), Fault::WallRate(aim, -1_000_000)]),
            Kind::Clock => (SPELL, vec![Fault::Drift(agent, self.signed(30_000)), Fault::WallStep(aim, self.signed(3_600_000))]),
            Kind::HighDrift => (SPELL, vec![Fault::Drift(server, 50_000), Fault::Drift(server, -50_000)]),
            Kind::DiskFull => (SPELL, vec![Fault::FillDisk(aim, 0), Fault::FillDisk(aim, self.draws.below(64 * 1024))]),
            Kind::DiskErrors => {
                let share = self.number(10_000..300_000);
                (DOWN, vec![Fault::SyncErrors(aim, share), Fault::WriteErrors(aim, share), Fault::ReadOnly(aim)])
            }
            Kind::SlowDisk if self.draws.chance(300_000) => (1_000..30_000, vec![Fault::StallDisk(aim)]),
            Kind::SlowDisk => (SPELL, vec![Fault::SlowDisk(aim, self.draws.millis(20..1_000))]),
            Kind::Transfer => (MOMENT, vec![Fault::TransferLeader(agent)]),
            Kind::Reload => (MOMENT, vec![Fault::Reload(aim)]),
            Kind::Removal => (MOMENT, vec![Fault::ForceLeave(agent, server), Fault::RemovePeer(server, agent)]),
            Kind::Autopilot => (MOMENT, vec![Fault::Autopilot(agent, self.draws.millis(1_000..15_000))]),
            Kind::Crowd => (500..3_000, Crowd::ALL.map(|crowd| Fault::Crowd(self.number(1..crowd.most_drawn()), crowd, aim)).to_vec()),
            _ => return None,
        })
    }

    fn shuffled(&mut self, mut hosts: Vec<Who>) -> Vec<Who> {
        hosts.sort_by_cached_key(|_| self.draws.bits());
        hosts
    }

    /// A random part of the agents, neither none nor all of them.
    fn side(&mut self) -> Vec<Who> {
        let agents = self.plan.agents();
        let side: Vec<Who> = agents.iter().copied().filter(|_| self.draws.chance(500_000)).collect();
        if side.is_empty() || side.len() == agents.len() { vec![self.agent] } else { side }
    }

    /// A bridge or a ring. A ring of three would cut nothing, so it is left open.
    fn unlinked(&mut self, kind: Kind) -> Vec<Strike> {
        let (servers, lasts) = (self.shuffled(self.plan.servers.clone()), self.draws.millis(CUT));
        let count = servers.len();
        let is_cut = |(a, b): &(usize, usize)| match kind {
            Kind::Ring if count > 3 => b - a > 1 && b - a < count - 1,
            _ => *a < count / 2 && *b > count / 2,
        };
        let pairs = (0..count).flat_map(|b| (0..b).map(move |a| (a, b))).filter(is_cut);
        pairs.map(|(a, b)| Strike { at: self.at, lasts, fault: Fault::Unlink(servers[a], servers[b]) }).collect()
    }

    fn repeated(&mut self, fault: Fault, phase: Range<u64>) -> Vec<Strike> {
        let times = self.draws.within(3..8);
        let once = |_| {
            let strike = Strike { at: self.at, lasts: self.draws.millis(phase.clone()), fault: fault.clone() };
            self.at += strike.lasts + self.draws.millis(phase.clone());
            strike
        };
        (0..times).map(once).collect()
    }

    /// A sync takes a few milliseconds, so a power loss seldom finds anything to tear. Here the disk hangs before it.
    fn loss_of_unsynced(&mut self) -> Vec<Strike> {
        let (at, hangs) = (self.at, self.draws.millis(100..1_500));
        let stall = Strike { at, lasts: hangs + Duration::from_millis(1), fault: Fault::StallDisk(self.aim) };
        vec![stall, Strike { at: at + hangs, lasts: self.draws.millis(DOWN), fault: Fault::Crash(self.aim, Crash::Power) }]
    }

    fn swizzle(&mut self) -> Vec<Strike> {
        let side = self.side();
        let clog = |who| {
            let (from, to) = (self.draws.millis(0..3_000), self.draws.millis(3_000..6_000));
            [Fault::ClogIn, Fault::ClogOut].map(|way| Strike { at: self.at + from, lasts: to - from, fault: way(Aim::At(who)) })
        };
        side.into_iter().flat_map(clog).collect()
    }
}
