//! Generates a fault of each kind from a seed.

use super::FaultKind;
use crate::{Plan, ScheduledFault};
use sim_record::fault::{CloneEnd, Crowd, Encounter, Traffic};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use std::ops::Range;
use std::time::Duration;

/// Durations in milliseconds: of partitions, of process faults, of degradations, and of instantaneous faults.
pub(super) const CUT: Range<u64> = 500..8_000;
pub(super) const DOWN: Range<u64> = 100..6_000;
pub(super) const SPELL: Range<u64> = 2_000..15_000;
pub(super) const MOMENT: Range<u64> = 1..2;

#[doc(hidden)]
impl FaultKind {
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
            FaultKind::LostFollowers => dice.lost_followers(),
            FaultKind::Comeback => dice.comeback(),
            FaultKind::InterruptedChange => dice.interrupted_change(),
            FaultKind::Prune => dice.pruned_while_cut_off(),
            FaultKind::Revert => dice.reverted_disk(),
            FaultKind::Rot => dice.spoiled_files(Fault::Rot),
            FaultKind::ReadErrors => dice.spoiled_files(Fault::BadSector),
            FaultKind::PowerLoss if dice.rng.chance(400_000) => dice.loss_of_unsynced(),
            FaultKind::SlowDisk if dice.rng.chance(400_000) => dice.stalled_storage(),
            FaultKind::DiskFull if dice.rng.chance(200_000) => dice.full_disks(),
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
pub(super) struct FaultGenerator<'a> {
    pub plan: &'a Plan,
    pub at: Duration,
    pub rng: &'a mut Prng,
    pub server: HostId,
    pub agent: HostId,
    pub target: FaultTarget,
}

/// A range of durations, and the faults to pick one from.
type Choices = Option<(Range<u64>, Vec<Fault>)>;

impl FaultGenerator<'_> {
    pub(super) fn number(&mut self, range: Range<u64>) -> u32 {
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
            FaultKind::Demotion => (SPELL, vec![Fault::Demote(server)]),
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
                    Fault::SpaceErrors(target, self.number(10_000..500_000)),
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
                        Fault::AccessErrors(target, share),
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

    pub(super) fn shuffled(&mut self, mut hosts: Vec<HostId>) -> Vec<HostId> {
        hosts.sort_by_cached_key(|_| self.rng.bits());
        hosts
    }

    /// A random non-empty proper subset of the agents.
    pub(super) fn side(&mut self) -> Vec<HostId> {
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
}
