//! Kinds of faults, and how each is generated from a seed.

use crate::{Plan, ScheduledFault, rare};
use sim_record::fault::{CloneEnd, Crowd, Encounter, RottingFile, Strike, Traffic};
use sim_record::syntax::words;
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use std::ops::Range;
use std::time::Duration;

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
    "abandoned-recovery" => AbandonedRecovery, "lost-address" => LostAddress,
);

/// Durations in milliseconds: of partitions, of process faults, of degradations, and of instantaneous faults.
const CUT: Range<u64> = 500..8_000;
const DOWN: Range<u64> = 100..6_000;
const SPELL: Range<u64> = 2_000..15_000;
const MOMENT: Range<u64> = 1..2;
/// Long enough for a restart, and for the time that a quorum has to serve a write.
const HEALED_QUORUM: Duration = Duration::from_secs(12);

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

    /// Generates a fault of this kind on the hosts of `plan`, starting at `at`.
    pub fn generate(self, plan: &Plan, at: Duration, rng: &mut Prng) -> Vec<ScheduledFault> {
        if FaultKind::RUNBOOKS.contains(&self) {
            return Vec::from_iter(self.generate_runbook(plan, at, rng));
        }

        let (server, agent) = (*rng.pick(&plan.servers), *rng.pick(&plan.agents()));
        let target = if rng.chance(500_000) {
            FaultTarget::AtLeaderOr(server)
        } else {
            FaultTarget::At(agent)
        };
        let mut dice = FaultGenerator {
            plan,
            at,
            rng,
            server,
            agent,
            target,
        };
        match self {
            FaultKind::Bridge | FaultKind::Ring => dice.unlinked(self),
            FaultKind::Flapping => dice.repeated(Fault::Isolate(target), 100..3_000),
            FaultKind::CrashLoop => {
                dice.repeated(Fault::Crash(FaultTarget::At(agent), Crash::Process), 2..400)
            }
            FaultKind::Swizzle => dice.swizzle(),
            FaultKind::Trap => dice.traps(),
            FaultKind::HealQuorum => dice.healed_quorum(),
            FaultKind::Revert => dice.reverted_disk(),
            FaultKind::Rot => dice.spoiled_files(Fault::Rot),
            FaultKind::ReadErrors => dice.spoiled_files(Fault::BadSector),
            FaultKind::PowerLoss if dice.rng.chance(400_000) => dice.loss_of_unsynced(),
            FaultKind::Reset if dice.rng.chance(500_000) => dice.loss_of_responses(),
            FaultKind::LateStart => {
                vec![ScheduledFault {
                    at: Duration::ZERO,
                    lasts: rng.millis(DOWN),
                    fault: Fault::Crash(FaultTarget::At(agent), Crash::Power),
                }]
            }
            _ => {
                let (lasts, choices) = dice
                    .of_network(self)
                    .or_else(|| dice.of_hosts(self))
                    .expect("each kind has a generator");
                let fault = (!choices.is_empty()).then(|| rng.pick(&choices).clone());
                fault
                    .map(|fault| ScheduledFault {
                        at,
                        lasts: rng.millis(lasts),
                        fault,
                    })
                    .into_iter()
                    .collect()
            }
        }
    }
}

/// The random stream of one fault, and its possible targets.
struct FaultGenerator<'a> {
    plan: &'a Plan,
    at: Duration,
    rng: &'a mut Prng,
    server: HostId,
    agent: HostId,
    target: FaultTarget,
}

/// A range of durations, and the faults to pick one from.
type Choices = Option<(Range<u64>, Vec<Fault>)>;

impl FaultGenerator<'_> {
    fn number(&mut self, range: Range<u64>) -> u32 {
        self.rng.within(range) as u32
    }

    fn signed(&mut self, max: u64) -> i64 {
        self.rng.below(2 * max) as i64 - max as i64
    }

    fn of_network(&mut self, kind: FaultKind) -> Choices {
        let FaultGenerator {
            server,
            agent,
            target,
            ..
        } = *self;
        Some(match kind {
            FaultKind::Partition => {
                // Only a link between two servers carries heartbeats and votes.
                let peers = if self.plan.servers.len() > 1 && self.rng.chance(600_000) {
                    self.plan.servers.clone()
                } else {
                    self.plan.agents()
                };
                let other = self
                    .shuffled(peers)
                    .into_iter()
                    .find(|host| *host != server)
                    .unwrap_or(server);
                (
                    CUT,
                    vec![
                        Fault::Isolate(target),
                        Fault::Isolate(target),
                        Fault::Split(self.side()),
                        Fault::Unlink(server, other),
                    ],
                )
            }
            FaultKind::Minority => {
                let servers = self
                    .shuffled(self.plan.servers.clone())
                    .into_iter()
                    .take(self.plan.servers.len().saturating_sub(3) / 2);
                (
                    CUT,
                    vec![Fault::Minority(
                        FaultTarget::AtLeaderOr(server),
                        servers.chain(self.plan.clients.first().copied()).collect(),
                    )],
                )
            }
            FaultKind::OneWay => (CUT, vec![Fault::Deafen(target), Fault::Mute(target)]),
            FaultKind::Protocol => {
                let all = [
                    Traffic::Udp,
                    Traffic::Syn,
                    Traffic::Port(8300),
                    Traffic::Port(8300),
                    Traffic::Port(8500),
                ];
                (
                    CUT,
                    all.map(|traffic| Fault::Block(target, traffic)).to_vec(),
                )
            }
            FaultKind::Clog => (
                CUT,
                vec![
                    Fault::ClogIn(target),
                    Fault::ClogOut(target),
                    Fault::ClogLink(agent, FaultTarget::AtLeaderOr(server)),
                ],
            ),
            FaultKind::StalledConnection => (
                SPELL,
                vec![Fault::StallConnection(target, self.number(0..100))],
            ),
            FaultKind::BlackHole => {
                let bytes = *self.rng.pick(&[200, 576, 1_280]);
                (CUT, vec![Fault::Block(target, Traffic::LargerThan(bytes))])
            }
            FaultKind::LostAddress => (SPELL, vec![Fault::LoseAddress(target)]),
            FaultKind::Loss => (SPELL, vec![Fault::Loss(self.number(5_000..300_000))]),
            FaultKind::Duplication => (SPELL, vec![Fault::Duplicate(self.number(5_000..500_000))]),
            FaultKind::Echo => (SPELL, vec![Fault::Echo(self.number(5_000..500_000))]),
            FaultKind::Reordering => (SPELL, vec![Fault::Reorder(self.number(5_000..300_000))]),
            FaultKind::Corruption => (SPELL, vec![Fault::Corrupt(self.number(5_000..200_000))]),
            FaultKind::StreamCorruption => (CUT, vec![Fault::FlipBits(self.number(1_000..50_000))]),
            FaultKind::SecondCluster => (
                MOMENT,
                vec![
                    Fault::Meet(agent, Encounter::TheirJoin),
                    Fault::Meet(server, Encounter::OurJoin),
                    Fault::Meet(agent, Encounter::ClientJoin),
                    Fault::Meet(server, Encounter::RetryJoin),
                    Fault::Meet(server, Encounter::ReusedAddress),
                ],
            ),
            FaultKind::Delay => {
                let from = self.rng.millis(5..60);
                (CUT, vec![Fault::Slow(from..from + self.rng.millis(5..150))])
            }
            FaultKind::Jitter => (
                CUT,
                vec![
                    Fault::Jitter(self.rng.millis(2..60)),
                    Fault::HeavyTail(self.rng.millis(200..1_500)),
                ],
            ),
            FaultKind::Bandwidth => (SPELL, vec![Fault::Bandwidth(self.number(20_000..500_000))]),
            FaultKind::Reset => (MOMENT, vec![Fault::Reset(target), Fault::HalfOpen(target)]),
            _ => return None,
        })
    }

    fn of_hosts(&mut self, kind: FaultKind) -> Choices {
        let FaultGenerator {
            server,
            agent,
            target,
            ..
        } = *self;
        Some(match kind {
            FaultKind::ProcessCrash => (DOWN, vec![Fault::Crash(target, Crash::Process)]),
            FaultKind::PowerLoss if self.rng.chance(150_000) => {
                (DOWN, vec![Fault::Blackout(self.plan.servers.clone())])
            }
            FaultKind::PowerLoss => (DOWN, vec![Fault::Crash(target, Crash::Power)]),
            FaultKind::Stop => (DOWN, vec![Fault::Stop(target)]),
            FaultKind::Leave => (SPELL, vec![Fault::Leave(target)]),
            FaultKind::Wipe => (DOWN, vec![Fault::Wipe(target)]),
            FaultKind::Rename => (
                DOWN,
                self.plan
                    .clients
                    .iter()
                    .copied()
                    .map(Fault::Rename)
                    .collect(),
            ),
            FaultKind::Freeze => (100..5_000, vec![Fault::Freeze(target)]),
            FaultKind::LongFreeze => (5_000..60_000, vec![Fault::Freeze(target)]),
            FaultKind::Suspension => (100..5_000, vec![Fault::Suspend(target)]),
            FaultKind::SlowCpu => (SPELL, vec![Fault::SlowCpu(target, self.number(2..101))]),
            FaultKind::Descriptors => (CUT, vec![Fault::NoDescriptors(target)]),
            FaultKind::Clock if self.rng.chance(200_000) => (
                SPELL,
                vec![
                    Fault::WallRate(target, -12),
                    Fault::WallRate(target, -1_000_000),
                ],
            ),
            FaultKind::Clock => (
                SPELL,
                vec![
                    Fault::Drift(agent, self.signed(30_000)),
                    Fault::WallStep(target, self.signed(3_600_000)),
                ],
            ),
            FaultKind::HighDrift => (
                SPELL,
                vec![Fault::Drift(server, 50_000), Fault::Drift(server, -50_000)],
            ),
            FaultKind::DiskFull => (
                SPELL,
                vec![
                    Fault::FillDisk(target, 0),
                    Fault::FillDisk(target, self.rng.below(64 * 1024)),
                ],
            ),
            FaultKind::DiskErrors => {
                let share = self.number(10_000..300_000);
                (
                    DOWN,
                    vec![
                        Fault::SyncErrors(target, share),
                        Fault::WriteErrors(target, share),
                        Fault::ReadOnly(target),
                    ],
                )
            }
            FaultKind::SlowDisk if self.rng.chance(400_000) => (
                1_000..30_000,
                vec![Fault::StallDisk(target), Fault::HangDisk(target)],
            ),
            FaultKind::SlowDisk => (
                SPELL,
                vec![Fault::SlowDisk(target, self.rng.millis(20..1_000))],
            ),
            FaultKind::Divergence => (
                CUT,
                vec![
                    Fault::AlterState(FaultTarget::At(server)),
                    Fault::AlterState(FaultTarget::AtLeaderOr(server)),
                ],
            ),
            FaultKind::Clone => (
                SPELL,
                vec![
                    Fault::CloneHost(agent, CloneEnd::Crash),
                    Fault::CloneHost(agent, CloneEnd::Leave),
                ],
            ),
            FaultKind::Transfer => (MOMENT, vec![Fault::TransferLeader(agent)]),
            FaultKind::Reload => (MOMENT, vec![Fault::Reload(target)]),
            FaultKind::Removal => (
                MOMENT,
                vec![
                    Fault::ForceLeave(agent, server),
                    Fault::RemovePeer(server, agent),
                ],
            ),
            FaultKind::Autopilot => (
                MOMENT,
                vec![Fault::Autopilot(agent, self.rng.millis(1_000..15_000))],
            ),
            FaultKind::Crowd => (
                500..3_000,
                Crowd::ALL
                    .map(|crowd| Fault::Crowd(self.number(1..crowd.max_generated()), crowd, target))
                    .to_vec(),
            ),
            _ => return None,
        })
    }

    fn shuffled(&mut self, mut hosts: Vec<HostId>) -> Vec<HostId> {
        hosts.sort_by_cached_key(|_| self.rng.bits());
        hosts
    }

    /// A random non-empty proper subset of the agents.
    fn side(&mut self) -> Vec<HostId> {
        let agents = self.plan.agents();
        let side: Vec<HostId> = agents
            .iter()
            .copied()
            .filter(|_| self.rng.chance(500_000))
            .collect();
        if side.is_empty() || side.len() == agents.len() {
            vec![self.agent]
        } else {
            side
        }
    }

    /// A bridge or a ring. A ring of three would cut nothing, so it is left open.
    fn unlinked(&mut self, kind: FaultKind) -> Vec<ScheduledFault> {
        let (servers, lasts) = (
            self.shuffled(self.plan.servers.clone()),
            self.rng.millis(CUT),
        );
        let count = servers.len();
        let is_cut = |(a, b): &(usize, usize)| match kind {
            FaultKind::Ring if count > 3 => b - a > 1 && b - a < count - 1,
            _ => *a < count / 2 && *b > count / 2,
        };
        let pairs = (0..count)
            .flat_map(|b| (0..b).map(move |a| (a, b)))
            .filter(is_cut);
        pairs
            .map(|(a, b)| ScheduledFault {
                at: self.at,
                lasts,
                fault: Fault::Unlink(servers[a], servers[b]),
            })
            .collect()
    }

    fn repeated(&mut self, fault: Fault, phase: Range<u64>) -> Vec<ScheduledFault> {
        let times = self.rng.within(3..8);
        let once = |_| {
            let scheduled = ScheduledFault {
                at: self.at,
                lasts: self.rng.millis(phase.clone()),
                fault: fault.clone(),
            };
            self.at += scheduled.lasts + self.rng.millis(phase.clone());
            scheduled
        };
        (0..times).map(once).collect()
    }

    /// A sync takes a few milliseconds, so a power loss rarely finds anything to tear. Here the disk stalls first.
    fn loss_of_unsynced(&mut self) -> Vec<ScheduledFault> {
        let (at, hangs) = (self.at, self.rng.millis(100..1_500));
        let stall = ScheduledFault {
            at,
            lasts: hangs + Duration::from_millis(1),
            fault: Fault::StallDisk(self.target),
        };
        vec![
            stall,
            ScheduledFault {
                at: at + hangs,
                lasts: self.rng.millis(DOWN),
                fault: Fault::Crash(self.target, Crash::Power),
            },
        ]
    }

    /// A response is in flight for a millisecond, so a reset rarely finds one to lose. Here they are held first.
    fn loss_of_responses(&mut self) -> Vec<ScheduledFault> {
        let (at, held) = (self.at, self.rng.millis(20..400));
        let clog = ScheduledFault {
            at,
            lasts: held + Duration::from_millis(1),
            fault: Fault::ClogOut(self.target),
        };
        let reset = ScheduledFault {
            at: at + held,
            lasts: self.rng.millis(MOMENT),
            fault: Fault::Reset(self.target),
        };
        vec![clog, reset]
    }

    /// A disk is copied, and some time later returns to that copy.
    fn reverted_disk(&mut self) -> Vec<ScheduledFault> {
        let host = *self.rng.pick(&[self.server, self.agent]);
        vec![
            ScheduledFault {
                at: self.at,
                lasts: self.rng.millis(MOMENT),
                fault: Fault::CopyDisk(host),
            },
            ScheduledFault {
                at: self.at + self.rng.millis(CUT),
                lasts: self.rng.millis(DOWN),
                fault: Fault::RevertDisk(host),
            },
        ]
    }

    /// Damages one agent, or every server in a place of its own. Half of the time they are down meanwhile.
    fn spoiled_files(
        &mut self,
        spoil: fn(FaultTarget, RottingFile, u32) -> Fault,
    ) -> Vec<ScheduledFault> {
        let file = self.rng.weighted([
            (3, RottingFile::Log),
            (2, RottingFile::Snapshot),
            (2, RottingFile::Other),
        ]);
        let hosts = match file {
            RottingFile::Other => vec![self.agent],
            _ if self.rng.chance(250_000) => self.shuffled(self.plan.servers.clone()),
            _ => vec![self.server],
        };
        let is_at_rest = self.rng.chance(500_000);

        let mut faults = Vec::new();
        for target in hosts.into_iter().map(FaultTarget::At) {
            if is_at_rest {
                faults.push(ScheduledFault {
                    at: self.at,
                    lasts: self.rng.millis(DOWN),
                    fault: Fault::Crash(target, *self.rng.pick(&[Crash::Process, Crash::Power])),
                });
            }
            faults.push(ScheduledFault {
                at: self.at + Duration::from_millis(DOWN.start / 2),
                lasts: self.rng.millis(MOMENT),
                fault: spoil(target, file, self.number(0..1_000_000)),
            });
        }
        faults
    }

    /// Several at once, since most points are seldom reached.
    fn traps(&mut self) -> Vec<ScheduledFault> {
        let lasts = self.rng.millis(CUT);
        let mut hosts = self.plan.servers.clone();
        if !hosts.contains(&self.agent) {
            hosts.push(self.agent);
        }

        let trap = |_| {
            let point = *self.rng.pick(rare::WINDOWS);
            let strike = *self.rng.pick(&Strike::ALL);
            let fault = Fault::Trap(hosts.clone(), point.into(), strike, self.rng.millis(DOWN));
            ScheduledFault {
                at: self.at,
                lasts,
                fault,
            }
        };
        (0..3).map(trap).collect()
    }

    /// A fault of one server comes first, so that at least this one lasts.
    fn healed_quorum(&mut self) -> Vec<ScheduledFault> {
        let target = FaultTarget::AtLeaderOr(self.server);
        let faults = [
            Fault::Deafen(target),
            Fault::Mute(target),
            Fault::ClogOut(target),
            Fault::Block(target, Traffic::Syn),
            Fault::StallDisk(target),
            Fault::HangDisk(target),
            Fault::FillDisk(target, 0),
            Fault::NoDescriptors(target),
            Fault::SlowCpu(target, 100),
        ];
        let delay = self.rng.millis(1..2_000);

        vec![
            ScheduledFault {
                at: self.at,
                lasts: delay * 2,
                fault: self.rng.pick(&faults).clone(),
            },
            ScheduledFault {
                at: self.at + delay,
                lasts: HEALED_QUORUM,
                fault: Fault::HealQuorum(self.number(0..100)),
            },
        ]
    }

    fn swizzle(&mut self) -> Vec<ScheduledFault> {
        let side = self.side();
        let clog = |host| {
            let (from, to) = (self.rng.millis(0..3_000), self.rng.millis(3_000..6_000));
            [Fault::ClogIn, Fault::ClogOut].map(|way| ScheduledFault {
                at: self.at + from,
                lasts: to - from,
                fault: way(FaultTarget::At(host)),
            })
        };
        side.into_iter().flat_map(clog).collect()
    }
}
