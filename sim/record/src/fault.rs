//! The faults that can be injected, and the record of one that was.

use crate::syntax::{Line, words};
use crate::{HostId, PlanSyntax, Runbook};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The host that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTarget {
    /// One host.
    At(HostId),
    /// The leader at the time of injection, or this host if there is none.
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

/// A fault that can be injected and healed. Rates are in parts per million.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// Partitions the host from all others.
    Isolate(FaultTarget),
    /// Partitions these hosts from the rest.
    Split(Vec<HostId>),
    /// A split with the first host and these others on one side.
    Minority(FaultTarget, Vec<HostId>),
    /// The host can send, but not receive.
    Deafen(FaultTarget),
    /// The host can receive, but not send.
    Mute(FaultTarget),
    /// Cuts the link between two hosts; all others reach both.
    Unlink(HostId, HostId),
    /// A firewall drops one kind of traffic to and from the host.
    Block(FaultTarget, Traffic),
    /// Holds the host's inbound traffic, and delivers it all when healed.
    ClogIn(FaultTarget),
    /// Holds the host's outbound traffic in the same way.
    ClogOut(FaultTarget),
    /// Holds the traffic from the first host to the second in the same way.
    ClogLink(HostId, FaultTarget),
    /// Packet loss.
    Loss(u32),
    /// A share of the datagrams arrives twice.
    Duplicate(u32),
    /// A share of the datagrams arrives again seconds later.
    Echo(u32),
    /// A share of the datagrams is reordered.
    Reorder(u32),
    /// A share of gossip's datagrams has a bit flipped.
    Corrupt(u32),
    /// Sets the one-way latency to this range.
    Slow(Range<Duration>),
    /// An exponential delay with this mean is added.
    Jitter(Duration),
    /// A heavy-tailed delay of up to this long is added.
    HeavyTail(Duration),
    /// Limits each link to this many bytes per second. A long queue drops datagrams.
    Bandwidth(u32),
    /// The host's connections are reset at both ends, which loses the bytes in flight.
    Reset(FaultTarget),
    /// Resets the host's connections at its own end only, as when a NAT forgets them.
    HalfOpen(FaultTarget),
    /// The node crashes, and restarts when healed.
    Crash(FaultTarget, Crash),
    /// These hosts lose power at once, and restart when healed.
    Blackout(Vec<HostId>),
    /// The agent shuts down gracefully, and restarts.
    Stop(FaultTarget),
    /// The agent leaves the cluster, and restarts.
    Leave(FaultTarget),
    /// The agent crashes and restarts with an empty disk: same name, new ID. Without a leader it keeps its disk.
    Wipe(FaultTarget),
    /// The agent crashes and restarts with its disk under another name.
    Rename(HostId),
    /// The process is paused, like SIGSTOP.
    Freeze(FaultTarget),
    /// The process is throttled by this factor, as under a CPU quota.
    SlowCpu(FaultTarget, u32),
    /// The process can open no connection and create no file.
    NoDescriptors(FaultTarget),
    /// The host is suspended, and wakes: nothing reaches it meanwhile, and its monotonic clock stops.
    Suspend(FaultTarget),
    /// The host's clocks run fast (negative: slow).
    Drift(HostId, i64),
    /// The host's wall clock is set forward or back by milliseconds; it stays so.
    WallStep(FaultTarget, i64),
    /// Skews only the wall clock's rate: -12 smears a leap second, -1,000,000 stops the clock.
    WallRate(FaultTarget, i64),
    /// The host's disk has this many bytes left.
    FillDisk(FaultTarget, u64),
    /// A share of the host's syncs fails, and their data never reaches the disk.
    SyncErrors(FaultTarget, u32),
    /// A share of the host's disk writes fails.
    WriteErrors(FaultTarget, u32),
    /// The host's file system is read-only.
    ReadOnly(FaultTarget),
    /// The host's syncs take up to this long.
    SlowDisk(FaultTarget, Duration),
    /// The host's syncs hang.
    StallDisk(FaultTarget),
    /// Every file operation of the host hangs, and with it the task that called it.
    HangDisk(FaultTarget),
    /// An operator requests a leadership transfer through this agent.
    TransferLeader(HostId),
    /// An operator reloads the agent's configuration. With TLS, this rotates its certificate.
    Reload(FaultTarget),
    /// An operator force-leaves the first agent through the second.
    ForceLeave(HostId, HostId),
    /// An operator removes the first server from the Raft configuration through the second agent.
    RemovePeer(HostId, HostId),
    /// An operator sets autopilot's server stabilization time through this agent.
    Autopilot(HostId, Duration),
    /// This many abusive clients load an agent.
    Crowd(u32, Crowd, FaultTarget),
    /// A share of the TCP segments between agents has a bit flipped.
    FlipBits(u32),
    /// A copy of the host's disk is put aside, as by a snapshot of its volume.
    CopyDisk(HostId),
    /// The host loses power, and restarts from the last copy of its disk.
    RevertDisk(HostId),
    /// A bit of a file flips. The number selects the place.
    Rot(FaultTarget, RottingFile, u32),
    /// A sector of a file cannot be read until it is overwritten. The number selects the place.
    BadSector(FaultTarget, RottingFile, u32),
    /// With the next write of a key, the server's state gains a key that is in no log.
    AlterState(FaultTarget),
    /// A copy of the host runs at another address.
    CloneHost(HostId, CloneEnd),
    /// A second cluster with the same datacenter name and secrets comes into contact with this agent.
    Meet(HostId, Encounter),
    /// One RPC connection of the host carries nothing, while its others work. The number selects it.
    StallConnection(FaultTarget, u32),
    /// The first of these hosts to reach a point in the product's code is struck there, for this long.
    Trap(Vec<HostId>, Arc<str>, Strike, Duration),
    /// The faults of one quorum end, and all others last. The quorum must serve writes. The number selects it.
    HealQuorum(u32),
    /// An operator follows a runbook, and abandons it when this fault ends. Its restarts are faults of their own.
    Runbook(Runbook),
    /// The server is stopped, and starts with a `peers.json` that lists these servers, whatever that costs.
    PeersFile(HostId, Vec<HostId>),
    /// Like [`RevertDisk`](Fault::RevertDisk), even if that loses acknowledged writes.
    ForceRevert(HostId),
    /// The host's advertised address is on none of its interfaces. Gossip fails, and its own RPCs still work.
    LoseAddress(FaultTarget),
    /// Like [`ForceLeave`](Fault::ForceLeave), with `-prune`.
    Prune(HostId, HostId),
    /// The server restarts as a read replica, and as a voter again when healed.
    Demote(HostId),
    /// A share of the host's writes, renames and syncs fails for lack of space, as on a thin volume.
    SpaceErrors(FaultTarget, u32),
    /// A share of the host's opens and reads fails although the medium is sound, and so do its child processes.
    AccessErrors(FaultTarget, u32),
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
    "hang-disk" => HangDisk(target), "flip-bits" => FlipBits(share "ppm"), "copy-disk" => CopyDisk(host), "revert-disk" => RevertDisk(host),
    "rot" => Rot(target, file "place", place), "bad-sector" => BadSector(target, file "place", place),
    "alter-state" => AlterState(target), "clone" => CloneHost(host "until", end), "meet" => Meet(host "by", encounter),
    "stall-connection" => StallConnection(target, choice), "heal-quorum" => HealQuorum(choice),
    "trap" => Trap(hosts "at", point "then", strike "for", lasts), "runbook" => Runbook(runbook),
    "peers-file" => PeersFile(host "lists", listed), "force-revert" => ForceRevert(host),
    "lose-address" => LoseAddress(target), "prune" => Prune(host "via", via), "demote" => Demote(host),
    "space-errors" => SpaceErrors(target, share "ppm"), "access-errors" => AccessErrors(target, share "ppm"),
);
words!(Crash, "a kind of crash"; "process" => Process, "power" => Power);
words!(Traffic, "a kind of traffic"; "udp" => Udp, "syn" => Syn, "port" => Port(port), "larger-than" => LargerThan(bytes));

impl Fault {
    /// The same fault, with a leader target resolved to a host.
    pub fn resolved(&self, leader: Option<HostId>) -> Fault {
        let host = |word: &str| match (word.strip_prefix(LEADER_OR), leader) {
            (Some(_), Some(leader)) => leader.words(),
            (other, _) => other.unwrap_or(word).to_owned(),
        };
        Fault::from_words(
            &self
                .words()
                .split(' ')
                .map(host)
                .collect::<Vec<_>>()
                .join(" "),
        )
        .expect("a host is a target")
    }

    /// The hosts that it hits, given the current `leader`. Empty if it affects the whole network.
    pub fn hosts(&self, leader: Option<HostId>) -> Vec<HostId> {
        match self {
            Fault::TransferLeader(via) => vec![leader.unwrap_or(*via)],
            Fault::ForceLeave(host, _)
            | Fault::Prune(host, _)
            | Fault::RemovePeer(host, _)
            | Fault::PeersFile(host, _) => {
                vec![*host]
            }
            _ => self.resolved(leader).named_hosts(),
        }
    }

    /// Whether the fault suspends any invariant. Clock faults, duplicated or reordered datagrams and reloads do not.
    pub fn harms(&self) -> bool {
        let of_clocks = matches!(
            self,
            Fault::Drift(..) | Fault::WallStep(..) | Fault::WallRate(..)
        );
        !of_clocks
            && !matches!(
                self,
                Fault::Duplicate(_)
                    | Fault::Echo(_)
                    | Fault::Reorder(_)
                    | Fault::Reload(_)
                    | Fault::Autopilot(..)
                    | Fault::CopyDisk(_)
                    | Fault::Trap(..)
                    | Fault::HealQuorum(_)
                    | Fault::Runbook(_)
            )
    }

    /// Whether its effect outlasts it, until the agent has found and repaired the damage.
    pub fn leaves_damage(&self) -> bool {
        matches!(
            self,
            Fault::RevertDisk(_) | Fault::Rot(..) | Fault::BadSector(..) | Fault::AlterState(_)
        )
    }

    /// Whether it brings hosts that the plan does not name.
    pub fn brings_outsiders(&self) -> bool {
        matches!(self, Fault::CloneHost(..) | Fault::Meet(..))
    }

    /// Whether an affected server stops being a voter.
    pub fn removes_voter(&self) -> bool {
        if let Fault::Runbook(runbook) = self {
            return runbook.changes_members();
        }

        matches!(
            self,
            Fault::Wipe(_)
                | Fault::Leave(_)
                | Fault::ForceLeave(..)
                | Fault::Prune(..)
                | Fault::Demote(_)
                | Fault::RemovePeer(..)
                | Fault::Rename(_)
        )
    }
}

/// A fault that was injected, with its hosts and its time span. [`Impairment`](super::Impairment)s say what it did.
#[derive(Debug, Clone, PartialEq)]
pub struct InjectedFault {
    /// The injected fault.
    pub fault: Fault,
    /// The hosts that it hit. Empty if it affected the whole network.
    pub hosts: Vec<HostId>,
    /// When it began, in virtual time.
    pub from: u64,
    /// When it was healed; `None` while it is active.
    pub to: Option<u64>,
}

impl InjectedFault {
    /// Whether it affects `host`. A partition affects the hosts on both sides.
    pub fn concerns(&self, host: HostId) -> bool {
        self.hosts.is_empty()
            || self.hosts.contains(&host)
            || matches!(self.fault, Fault::Split(_) | Fault::Minority(..))
    }

    /// Whether an agent was shutting down between `from` and `to`, which ends its blocking queries at once.
    pub fn stops(&self, from: u64, to: u64) -> bool {
        match self.fault {
            Fault::Stop(_) | Fault::Leave(_) => self.disturbs(from, to),
            // The agent shuts down by itself, whenever it learns of its revocation.
            Fault::Runbook(Runbook::Revoke(_) | Runbook::Compromise(_)) => self.from <= to,
            _ => false,
        }
    }

    /// Whether it was active and harmful at some time between `from` and `to`.
    pub fn disturbs(&self, from: u64, to: u64) -> bool {
        self.fault.harms() && self.from <= to && self.to.is_none_or(|end| end >= from)
    }
}

/// How a node dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Crash {
    /// The process is killed. Its kernel closes its sockets, and its unsynced writes stay in the page cache.
    Process,
    /// The host loses power. Peers are not notified, and unsynced writes are lost, kept or torn.
    Power,
}

/// What a trap does to the host that springs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strike {
    /// `kill -9`.
    Kill,
    /// It loses power.
    PowerLoss,
    /// Its process is paused.
    Freeze,
    /// It is partitioned from all others.
    Isolate,
    /// Its connections are reset.
    Reset,
    /// Half of its changes to its disk fail for lack of space.
    NoSpace,
}

words!(Strike, "a strike";
    "kill" => Kill, "power-loss" => PowerLoss, "freeze" => Freeze, "isolate" => Isolate, "reset" => Reset,
    "no-space" => NoSpace,
);

impl Strike {
    /// Every kind.
    pub const ALL: [Strike; 6] = [
        Strike::Kill,
        Strike::PowerLoss,
        Strike::Freeze,
        Strike::Isolate,
        Strike::Reset,
        Strike::NoSpace,
    ];

    /// The fault that strikes `host`.
    pub fn at(self, host: HostId) -> Fault {
        let target = FaultTarget::At(host);
        match self {
            Strike::Kill => Fault::Crash(target, Crash::Process),
            Strike::PowerLoss => Fault::Crash(target, Crash::Power),
            Strike::Freeze => Fault::Freeze(target),
            Strike::Isolate => Fault::Isolate(target),
            Strike::Reset => Fault::Reset(target),
            Strike::NoSpace => Fault::SpaceErrors(target, 500_000),
        }
    }
}

/// A class of files in a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RottingFile {
    /// The segments of Raft's log.
    Log,
    /// Raft's snapshots.
    Snapshot,
    /// All other files.
    Other,
}

words!(RottingFile, "a kind of file"; "log" => Log, "snapshot" => Snapshot, "other" => Other);

/// How the clone of a host goes away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloneEnd {
    /// It loses power.
    Crash,
    /// It announces that its node leaves the cluster.
    Leave,
}

words!(CloneEnd, "the end of a clone"; "crash" => Crash, "leave" => Leave);

/// How two clusters come into contact. The last three move a client agent from its cluster to the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encounter {
    /// An operator tells a server of the second cluster to join ours.
    TheirJoin,
    /// An operator tells a server of ours to join the second cluster.
    OurJoin,
    /// An operator tells the client agent to join.
    ClientJoin,
    /// The client agent restarts with another `retry_join`.
    RetryJoin,
    /// The client agent dies, and a new one gets its address.
    ReusedAddress,
}

words!(Encounter, "a kind of encounter";
    "their-join" => TheirJoin, "our-join" => OurJoin, "client-join" => ClientJoin, "retry-join" => RetryJoin,
    "reused-address" => ReusedAddress,
);

/// A class of traffic that a firewall can block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// All datagrams.
    Udp,
    /// New connections.
    Syn,
    /// Connections to this port, old and new.
    Port(u16),
    /// Packets with more bytes than this, as on a path whose MTU is too low and that sends no ICMP.
    LargerThan(u16),
}

/// The behaviour of abusive clients. All start at once and repeat every second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crowd {
    /// Watches one service, which the first client keeps changing.
    Watchers,
    /// Registers and deregisters an instance.
    Churn,
    /// Creates a session, and never renews it.
    Sessions,
    /// Opens a new connection, and asks for the leader.
    Reconnects,
    /// Sends a DNS query.
    Dns,
    /// Writes a value of the maximum size, and deletes it.
    HugeValues,
    /// Requests more than the socket buffers hold, and reads slowly.
    SlowReaders,
    /// Requests more than the socket buffers hold, and never reads.
    DeafReaders,
    /// Writes large values without a pause, while the links behind its agent carry 1 MB/s.
    Flood,
    /// Watches one prefix with a token that may read only its own folder. The first client keeps changing the keys.
    Tokens,
    /// Watches a list of the catalog with a filter of its own. The first client keeps changing the instances.
    Filters,
}

words!(Crowd, "a kind of crowd";
    "watchers" => Watchers, "churn" => Churn, "sessions" => Sessions, "reconnects" => Reconnects, "dns" => Dns,
    "huge-values" => HugeValues, "slow-readers" => SlowReaders, "deaf-readers" => DeafReaders, "flood" => Flood,
    "tokens" => Tokens, "filters" => Filters,
);

impl Crowd {
    /// All kinds.
    pub const ALL: [Crowd; 11] = [
        Crowd::Watchers,
        Crowd::Churn,
        Crowd::Sessions,
        Crowd::Reconnects,
        Crowd::Dns,
        Crowd::HugeValues,
        Crowd::SlowReaders,
        Crowd::DeafReaders,
        Crowd::Flood,
        Crowd::Tokens,
        Crowd::Filters,
    ];

    /// Whether each of its clients wants another result of the same long list.
    pub fn reads_long_lists(self) -> bool {
        matches!(self, Crowd::Tokens | Crowd::Filters)
    }

    /// Generated crowds are smaller than this, so that runs stay short. A plan file may name a larger one.
    pub fn max_generated(self) -> u64 {
        match self {
            Crowd::HugeValues | Crowd::SlowReaders | Crowd::DeafReaders => 3,
            Crowd::Tokens | Crowd::Filters => 32,
            Crowd::Churn | Crowd::Sessions | Crowd::Flood => 40,
            Crowd::Watchers | Crowd::Reconnects | Crowd::Dns => 300,
        }
    }
}
