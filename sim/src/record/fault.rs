//! The faults that can be injected, and the record of one that was.

use crate::record::HostId;
use crate::record::syntax::{Line, PlanSyntax, words};
use std::ops::Range;
use std::time::Duration;

/// Whom a fault strikes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTarget {
    /// One host.
    At(HostId),
    /// Whoever leads when it strikes; this host if nobody does.
    AtLeaderOr(HostId),
}

const LEADER_OR: &str = "leader-or-";

impl PlanSyntax for FaultTarget {
    fn words(&self) -> String {
        match self {
            FaultTarget::At(host) => host.words(),
            FaultTarget::AtLeaderOr(host) => format!("{LEADER_OR}{host}"),
        }
    }

    fn read(line: &mut Line<'_>) -> Result<FaultTarget, String> {
        let word = line.word("a node")?;
        let target = match word.strip_prefix(LEADER_OR) {
            Some(other) => line.part(other).map(FaultTarget::AtLeaderOr),
            None => line.part(word).map(FaultTarget::At),
        };
        target.map_err(|_| format!("{word:?} must be a node such as n3, or {LEADER_OR}n3"))
    }
}

/// One fault. Shares are in parts per million. Each has an end.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// Nothing gets from or to the host.
    Isolate(FaultTarget),
    /// The hosts reach one another, and the others one another, and no one of these any of those.
    Split(Vec<HostId>),
    /// A split with the first host and these others on one side.
    Minority(FaultTarget, Vec<HostId>),
    /// What others send does not reach the host; what it sends gets through.
    Deafen(FaultTarget),
    /// What the host sends does not get through; it hears all.
    Mute(FaultTarget),
    /// Two hosts do not reach each other; everyone else reaches both.
    Unlink(HostId, HostId),
    /// One kind of traffic gets neither from nor to the host.
    Block(FaultTarget, Traffic),
    /// What is sent to the host is held, and arrives all at once in the end.
    ClogIn(FaultTarget),
    /// The same for what it sends.
    ClogOut(FaultTarget),
    /// The same for what the first host sends to the second.
    ClogLink(HostId, FaultTarget),
    /// A share of what is sent is lost.
    Loss(u32),
    /// A share of the datagrams arrives twice.
    Duplicate(u32),
    /// A share of the datagrams arrives again seconds later.
    Echo(u32),
    /// A share of the datagrams is overtaken.
    Reorder(u32),
    /// A share of gossip's datagrams has a bit flipped.
    Corrupt(u32),
    /// The network takes this long one way.
    Slow(Range<Duration>),
    /// An exponential delay with this mean is added.
    Jitter(Duration),
    /// A delay is added that is mostly tiny, and seldom up to this long.
    HeavyTail(Duration),
    /// Each link carries so many bytes a second, and drops datagrams when its queue is long.
    Bandwidth(u32),
    /// The host's connections are reset at both ends, with whatever is under way.
    Reset(FaultTarget),
    /// They are reset at its own end only, as when a NAT forgets them.
    HalfOpen(FaultTarget),
    /// The node dies and comes back.
    Crash(FaultTarget, Crash),
    /// All of these lose power at once, and come back.
    Blackout(Vec<HostId>),
    /// The agent is stopped in order, and started again.
    Stop(FaultTarget),
    /// It leaves the cluster, and is started again.
    Leave(FaultTarget),
    /// It dies and comes back with an empty disk: the same name, a new ID. Without a leader it keeps its disk.
    Wipe(FaultTarget),
    /// It dies and comes back with its disk under another name.
    Rename(HostId),
    /// The node stands still, and goes on.
    Freeze(FaultTarget),
    /// The process gets one part in so many of the time, as under a quota.
    SlowCpu(FaultTarget, u32),
    /// The process can open no connection and create no file.
    NoDescriptors(FaultTarget),
    /// The machine is suspended, and wakes: nothing reaches it meanwhile, and its monotonic clock stands still.
    Suspend(FaultTarget),
    /// The host's clocks run fast (negative: slow).
    Drift(HostId, i64),
    /// The host's wall clock is set forward or back by milliseconds; it stays so.
    WallStep(FaultTarget, i64),
    /// Its wall clock alone runs fast or slow: -12 smears a leap second, -1,000,000 stands still.
    WallRate(FaultTarget, i64),
    /// The host's disk has this many bytes left.
    FillDisk(FaultTarget, u64),
    /// A share of its syncs fails, and what they covered never gets to the disk.
    SyncErrors(FaultTarget, u32),
    /// A share of its writes fails.
    WriteErrors(FaultTarget, u32),
    /// Its file system is read-only.
    ReadOnly(FaultTarget),
    /// Its syncs take up to this long.
    SlowDisk(FaultTarget, Duration),
    /// None of its syncs returns.
    StallDisk(FaultTarget),
    /// An operator asks this agent for another leader.
    TransferLeader(HostId),
    /// An operator has it read its configuration again. With TLS it finds another certificate.
    Reload(FaultTarget),
    /// An operator forces the first to leave, through the second.
    ForceLeave(HostId, HostId),
    /// An operator takes the first out of Raft's configuration, through the second.
    RemovePeer(HostId, HostId),
    /// An operator sets, through this agent, how long autopilot lets a new server prove itself.
    Autopilot(HostId, Duration),
    /// So many rude clients fall upon an agent.
    Crowd(u32, Crowd, FaultTarget),
}

words!(Fault, "a fault";
    "isolate" => Isolate(target), "split" => Split(side), "minority" => Minority(target "with", others), "deafen" => Deafen(target),
    "mute" => Mute(target), "unlink" => Unlink(one, other), "block" => Block(target, traffic), "clog-in" => ClogIn(target),
    "clog-out" => ClogOut(target), "clog-link" => ClogLink(from "to", to), "loss" => Loss(share "ppm"),
    "duplicate" => Duplicate(share "ppm"), "echo" => Echo(share "ppm"), "reorder" => Reorder(share "ppm"),
    "corrupt" => Corrupt(share "ppm"), "delay" => Slow(latency), "jitter" => Jitter(mean), "heavy-tail" => HeavyTail(longest),
    "bandwidth" => Bandwidth(rate "bytes/s"), "reset" => Reset(target), "half-open" => HalfOpen(target), "crash" => Crash(target, how),
    "blackout" => Blackout(all), "stop" => Stop(target), "leave" => Leave(target), "wipe" => Wipe(target), "rename" => Rename(host),
    "freeze" => Freeze(target), "slow-cpu" => SlowCpu(target, factor "times"), "no-descriptors" => NoDescriptors(target),
    "suspend" => Suspend(target), "drift" => Drift(host, rate "ppm"), "wall-step" => WallStep(target, step "ms"),
    "wall-rate" => WallRate(target, rate "ppm"), "fill-disk" => FillDisk(target, left "bytes-left"),
    "sync-errors" => SyncErrors(target, share "ppm"), "write-errors" => WriteErrors(target, share "ppm"), "read-only" => ReadOnly(target),
    "slow-disk" => SlowDisk(target, longest), "stall-disk" => StallDisk(target), "transfer-leader" => TransferLeader(via),
    "reload" => Reload(target), "force-leave" => ForceLeave(host "via", via), "remove-peer" => RemovePeer(host "via", via),
    "autopilot" => Autopilot(via, time "stabilization"), "crowd" => Crowd(size, crowd "at", target),
);
words!(Crash, "a kind of crash"; "process" => Process, "power" => Power);
words!(Traffic, "a kind of traffic"; "udp" => Udp, "syn" => Syn, "port" => Port(port));

impl Fault {
    /// The same fault, aimed at the very host that it strikes while `leader` leads.
    pub fn resolved(&self, leader: Option<HostId>) -> Fault {
        let host = |word: &str| match (word.strip_prefix(LEADER_OR), leader) {
            (Some(_), Some(leader)) => leader.words(),
            (other, _) => other.unwrap_or(word).to_owned(),
        };
        Fault::from_words(&self.words().split(' ').map(host).collect::<Vec<_>>().join(" ")).expect("a host is a target")
    }

    /// The hosts it strikes while `leader` leads; empty if it is the network of all.
    pub fn hosts(&self, leader: Option<HostId>) -> Vec<HostId> {
        match self {
            Fault::TransferLeader(via) => vec![leader.unwrap_or(*via)],
            Fault::ForceLeave(host, _) | Fault::RemovePeer(host, _) => vec![*host],
            _ => self.resolved(leader).named_hosts(),
        }
    }

    /// Whether it excuses anything. Wrong clocks, datagrams that come twice or late, and a reload excuse nothing.
    pub fn harms(&self) -> bool {
        let of_clocks = matches!(self, Fault::Drift(..) | Fault::WallStep(..) | Fault::WallRate(..));
        !of_clocks && !matches!(self, Fault::Duplicate(_) | Fault::Echo(_) | Fault::Reorder(_) | Fault::Reload(_) | Fault::Autopilot(..))
    }

    /// Whether a server that it strikes has to earn its vote again.
    pub fn removes_voter(&self) -> bool {
        matches!(self, Fault::Wipe(_) | Fault::Leave(_) | Fault::ForceLeave(..) | Fault::RemovePeer(..) | Fault::Rename(_))
    }
}

/// A fault that struck, and whom: what judges excuse.
#[derive(Debug, Clone, PartialEq)]
pub struct InjectedFault {
    /// What it was.
    pub fault: Fault,
    /// The hosts it struck. Empty: the network of all.
    pub hosts: Vec<HostId>,
    /// When it began, in the world's time.
    pub from: u64,
    /// When it was healed; `None` while it is in force.
    pub to: Option<u64>,
}

impl InjectedFault {
    /// Whether an agent was stopping in order between `from` and `to`. It answers its blocking queries at once then.
    pub fn stops(&self, from: u64, to: u64) -> bool {
        matches!(self.fault, Fault::Stop(_) | Fault::Leave(_)) && self.disturbs(from, to)
    }

    /// Whether it did harm at some time between `from` and `to`.
    pub fn disturbs(&self, from: u64, to: u64) -> bool {
        self.fault.harms() && self.from <= to && self.to.is_none_or(|end| end >= from)
    }
}

/// How a node dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Crash {
    /// The process is killed. Its kernel closes its sockets, and what it wrote stays on its way to the disk.
    Process,
    /// The machine loses power. Nobody hears of it, and what was not synced is lost, kept or torn.
    Power,
}

/// What a firewall can tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// All datagrams.
    Udp,
    /// New connections.
    Syn,
    /// Connections to this port, old and new.
    Port(u16),
}

/// What each member of a crowd does, all at the same moment and then every second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crowd {
    /// Watches the one service that the first of them changes.
    Watchers,
    /// Registers and deregisters an instance.
    Churn,
    /// Creates a session, and never renews it.
    Sessions,
    /// Connects anew, and asks for the leader.
    Reconnects,
    /// Asks DNS.
    Dns,
    /// Writes the largest value there may be, and deletes it.
    HugeValues,
    /// Asks for more than a socket holds, and reads it slowly.
    SlowReaders,
    /// Asks for as much, and reads nothing.
    DeafReaders,
}

words!(Crowd, "a kind of crowd";
    "watchers" => Watchers, "churn" => Churn, "sessions" => Sessions, "reconnects" => Reconnects, "dns" => Dns,
    "huge-values" => HugeValues, "slow-readers" => SlowReaders, "deaf-readers" => DeafReaders,
);

impl Crowd {
    /// All kinds.
    pub const ALL: [Crowd; 8] = [
        Crowd::Watchers,
        Crowd::Churn,
        Crowd::Sessions,
        Crowd::Reconnects,
        Crowd::Dns,
        Crowd::HugeValues,
        Crowd::SlowReaders,
        Crowd::DeafReaders,
    ];

    /// A drawn crowd is smaller than this, so that runs stay short. A plan may name a larger one.
    pub(crate) fn max_generated(self) -> u64 {
        match self {
            Crowd::HugeValues | Crowd::SlowReaders | Crowd::DeafReaders => 3,
            Crowd::Churn | Crowd::Sessions => 40,
            Crowd::Watchers | Crowd::Reconnects | Crowd::Dns => 300,
        }
    }
}
