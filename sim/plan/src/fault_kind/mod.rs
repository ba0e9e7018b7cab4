//! Kinds of faults, and the groups that scenarios draw them from.

mod generator;
mod patterns;

use sim_record::syntax::words;

/// The kinds of faults that a seed draws from, as in `--only` and `--without`. Some are patterns of several faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// One host, a random group or one link is partitioned.
    Partition,
    /// A host can only send, or only receive.
    OneWay,
    /// Packets are lost.
    Loss,
    /// Datagrams are duplicated.
    Duplication,
    /// Datagrams are reordered.
    Reordering,
    /// The network is slow.
    Delay,
    /// `kill -9`.
    ProcessCrash,
    /// One host, or all servers, lose power.
    PowerLoss,
    /// A process is paused for seconds.
    Freeze,
    /// Clocks drift, and wall clocks jump, crawl or stand still.
    Clock,
    /// A disk is full.
    DiskFull,
    /// Two groups of servers are partitioned, and one server reaches both.
    Bridge,
    /// Each server reaches only its neighbours.
    Ring,
    /// The leader is partitioned with a minority.
    Minority,
    /// A firewall drops UDP, RPC, HTTP or new connections.
    Protocol,
    /// A host is partitioned repeatedly.
    Flapping,
    /// Traffic is held, and arrives all at once.
    Clog,
    /// Half of the agents are clogged one by one, and freed in another order.
    Swizzle,
    /// Datagrams are redelivered seconds later.
    Echo,
    /// Bits of datagrams flip.
    Corruption,
    /// Delays with an exponential or a heavy tail.
    Jitter,
    /// Links have limited bandwidth.
    Bandwidth,
    /// Connections are reset, at both ends or at one.
    Reset,
    /// A host is suspended.
    Suspension,
    /// An agent shuts down gracefully and restarts.
    Stop,
    /// A process is paused for up to a minute.
    LongFreeze,
    /// A process is throttled to a fraction of a CPU.
    SlowCpu,
    /// A process is out of file descriptors.
    Descriptors,
    /// An agent starts later than the others.
    LateStart,
    /// An agent crashes repeatedly, also during startup.
    CrashLoop,
    /// Syncs or writes fail, or the file system is read-only.
    DiskErrors,
    /// Syncs are slow, or do not return.
    SlowDisk,
    /// An operator transfers leadership.
    Transfer,
    /// An operator reloads configuration and certificates.
    Reload,
    /// A clock is 5 % off, the most that leases allow for.
    HighDrift,
    /// Abusive clients.
    Crowd,
    /// An agent leaves and joins again.
    Leave,
    /// An agent restarts with an empty disk.
    Wipe,
    /// A client agent restarts under another name.
    Rename,
    /// An operator force-leaves a live agent, or removes a live server.
    Removal,
    /// An operator changes autopilot's settings.
    Autopilot,
    /// Bits flip in TCP streams between agents.
    StreamCorruption,
    /// A disk returns to an earlier copy.
    Revert,
    /// A bit of a file flips.
    Rot,
    /// A sector of a file cannot be read.
    ReadErrors,
    /// A server's state differs from the others'.
    Divergence,
    /// A copy of a host runs beside the original.
    Clone,
    /// A second cluster with the same datacenter name comes within reach.
    SecondCluster,
    /// One connection between two agents carries nothing, while the others work.
    StalledConnection,
    /// A host's large packets are dropped, and its small ones arrive.
    BlackHole,
    /// An agent is killed, frozen or cut off just as it reaches a point in its code.
    Trap,
    /// One quorum is healed while the other servers keep their faults.
    HealQuorum,
    /// An operator replaces a server that is lost.
    ServerReplacement,
    /// An operator recovers from a lost majority by `peers.json`.
    PeersRecovery,
    /// An operator rotates the gossip key.
    KeyRotation,
    /// An operator rotates the built-in CA.
    CaRotation,
    /// An operator revokes a node.
    Revocation,
    /// An operator upgrades from the previous release, rolls back, or finalizes.
    Upgrade,
    /// An operator makes or aborts the switch of a migration.
    Migration,
    /// The whole cluster is powered off for days.
    Downtime,
    /// An operator replaces the cluster's secrets while an agent is down.
    Absence,
    /// An operator recovers from the theft of an agent.
    Compromise,
    /// One server gets a `peers.json` by mistake.
    NeedlessRecovery,
    /// An operator gives up one recovery for another, and its server boots later.
    AbandonedRecovery,
    /// A host loses the address that its agent advertises.
    LostAddress,
    /// A server loses its links to the others in two steps. The last may restart, or reply late.
    LostFollowers,
    /// A server's gossip is cut off for long, and then the leader dies.
    Comeback,
    /// An operator removes a server, and a fault strikes in the middle of that change of the voters.
    InterruptedChange,
    /// An operator prunes an agent while it is partitioned.
    Prune,
    /// A server runs as a read replica for a while.
    Demotion,
}

words!(FaultKind, "a kind of fault";
    "partition" => Partition, "one-way" => OneWay, "loss" => Loss, "duplication" => Duplication, "reordering" => Reordering,
    "delay" => Delay, "process-crash" => ProcessCrash, "power-loss" => PowerLoss, "freeze" => Freeze, "clock" => Clock,
    "disk-full" => DiskFull, "bridge" => Bridge, "ring" => Ring, "minority" => Minority, "protocol" => Protocol,
    "flapping" => Flapping, "clog" => Clog, "swizzle" => Swizzle, "echo" => Echo, "corruption" => Corruption, "jitter" => Jitter,
    "bandwidth" => Bandwidth, "reset" => Reset, "suspension" => Suspension, "stop" => Stop, "long-freeze" => LongFreeze,
    "slow-cpu" => SlowCpu, "descriptors" => Descriptors, "late-start" => LateStart, "crash-loop" => CrashLoop,
    "disk-errors" => DiskErrors, "slow-disk" => SlowDisk, "transfer" => Transfer, "reload" => Reload, "high-drift" => HighDrift,
    "crowd" => Crowd, "leave" => Leave, "wipe" => Wipe, "rename" => Rename, "removal" => Removal, "autopilot" => Autopilot,
    "stream-corruption" => StreamCorruption, "revert" => Revert, "rot" => Rot, "read-errors" => ReadErrors,
    "divergence" => Divergence, "clone" => Clone, "second-cluster" => SecondCluster,
    "stalled-connection" => StalledConnection, "black-hole" => BlackHole, "trap" => Trap, "heal-quorum" => HealQuorum,
    "server-replacement" => ServerReplacement, "peers-recovery" => PeersRecovery,
    "needless-recovery" => NeedlessRecovery, "key-rotation" => KeyRotation,
    "ca-rotation" => CaRotation, "revocation" => Revocation, "upgrade" => Upgrade, "migration" => Migration,
    "downtime" => Downtime, "absence" => Absence, "compromise" => Compromise,
    "abandoned-recovery" => AbandonedRecovery, "lost-address" => LostAddress, "lost-followers" => LostFollowers,
    "comeback" => Comeback, "interrupted-change" => InterruptedChange, "prune" => Prune, "demotion" => Demotion,
);

#[doc(hidden)]
impl FaultKind {
    /// Faults that every cluster sees.
    pub const COMMON: &[FaultKind] = &[
        FaultKind::Partition,
        FaultKind::OneWay,
        FaultKind::Loss,
        FaultKind::Duplication,
        FaultKind::Reordering,
        FaultKind::Delay,
        FaultKind::ProcessCrash,
        FaultKind::PowerLoss,
        FaultKind::Freeze,
        FaultKind::Clock,
        FaultKind::DiskFull,
    ];
    /// Less frequent faults.
    pub const SELDOM: &[FaultKind] = &[
        FaultKind::Bridge,
        FaultKind::Ring,
        FaultKind::Minority,
        FaultKind::Protocol,
        FaultKind::Flapping,
        FaultKind::Clog,
        FaultKind::Swizzle,
        FaultKind::Echo,
        FaultKind::Corruption,
        FaultKind::Jitter,
        FaultKind::Bandwidth,
        FaultKind::Reset,
        FaultKind::Suspension,
        FaultKind::Stop,
        FaultKind::LongFreeze,
        FaultKind::SlowCpu,
        FaultKind::Descriptors,
        FaultKind::LateStart,
        FaultKind::CrashLoop,
        FaultKind::DiskErrors,
        FaultKind::SlowDisk,
        FaultKind::Transfer,
        FaultKind::Reload,
        FaultKind::StalledConnection,
        FaultKind::BlackHole,
        FaultKind::LostAddress,
        FaultKind::LostFollowers,
        FaultKind::Comeback,
    ];
    /// Faults that depend on the state of the run.
    pub const AIMED: &[FaultKind] = &[FaultKind::Trap, FaultKind::HealQuorum];
    /// Faults that only the KV invariants tolerate: the others measure time, or account for the whole state.
    pub const ROUGH: &[FaultKind] = &[FaultKind::HighDrift, FaultKind::Crowd];
    /// Faults that change the cluster's membership.
    pub const MEMBERSHIP: &[FaultKind] = &[
        FaultKind::Leave,
        FaultKind::Wipe,
        FaultKind::Rename,
        FaultKind::Removal,
        FaultKind::Autopilot,
        FaultKind::InterruptedChange,
        FaultKind::Prune,
        FaultKind::Demotion,
    ];
    /// Faults that damage data on the wire, on a disk or in memory.
    pub const DAMAGE: &[FaultKind] = &[
        FaultKind::StreamCorruption,
        FaultKind::Revert,
        FaultKind::Rot,
        FaultKind::ReadErrors,
        FaultKind::Divergence,
    ];
    /// Faults that bring agents which do not belong to the cluster.
    pub const OUTSIDERS: &[FaultKind] = &[FaultKind::Clone, FaultKind::SecondCluster];
    /// The operator's runbooks. They have lanes of their own, beside the faults.
    pub const RUNBOOKS: &[FaultKind] = &[
        FaultKind::ServerReplacement,
        FaultKind::PeersRecovery,
        FaultKind::KeyRotation,
        FaultKind::CaRotation,
        FaultKind::Revocation,
        FaultKind::Upgrade,
        FaultKind::Migration,
        FaultKind::Downtime,
        FaultKind::Absence,
        FaultKind::Compromise,
        FaultKind::NeedlessRecovery,
        FaultKind::AbandonedRecovery,
    ];
    /// Those after which every agent still has its disk, as the invariants of registrations assume.
    pub const MAINTENANCE: &[FaultKind] = &[
        FaultKind::KeyRotation,
        FaultKind::CaRotation,
        FaultKind::Upgrade,
        FaultKind::Downtime,
    ];
    /// Those, and the recovery from lost servers.
    pub const MAINTENANCE_AND_RECOVERY: &[FaultKind] = &[
        FaultKind::ServerReplacement,
        FaultKind::PeersRecovery,
        FaultKind::KeyRotation,
        FaultKind::CaRotation,
        FaultKind::Upgrade,
        FaultKind::Downtime,
    ];
}
