//! The kinds that consist of several faults, whose order and timing matter.

use super::FaultKind;
use super::generator::{CUT, DOWN, FaultGenerator, MOMENT, SPELL};
use crate::{ScheduledFault, rare};
use sim_record::fault::{RottingFile, Strike, Traffic};
use sim_record::{Crash, Fault, FaultTarget, HostId};
use std::ops::Range;
use std::time::Duration;

/// Long enough for a restart, and for the time that a quorum has to serve a write.
const HEALED_QUORUM: Duration = Duration::from_secs(12);

/// A partition in which gossip on each side declares the other side dead, in milliseconds.
const LONG_CUT: Range<u64> = 12_000..35_000;
const GOSSIP_PORT: u16 = 8301;
const INSTANT: Duration = Duration::from_millis(1);

fn scheduled(at: Duration, lasts: Duration, fault: Fault) -> ScheduledFault {
    ScheduledFault { at, lasts, fault }
}

impl FaultGenerator<'_> {
    /// A bridge or a ring. A ring of three would cut nothing, so it is left open.
    pub(super) fn unlinked(&mut self, kind: FaultKind) -> Vec<ScheduledFault> {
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

    pub(super) fn repeated(&mut self, fault: Fault, phase: Range<u64>) -> Vec<ScheduledFault> {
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
    pub(super) fn loss_of_unsynced(&mut self) -> Vec<ScheduledFault> {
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

    /// The servers' volumes share their storage, so they all hang at once. Few other faults outlast the timeouts of a
    /// request and leave its leader in place.
    pub(super) fn stalled_storage(&mut self) -> Vec<ScheduledFault> {
        let lasts = self.rng.millis(3_000..15_000);
        let hang = |host: &_| scheduled(self.at, lasts, Fault::HangDisk(FaultTarget::At(*host)));
        self.plan.servers.iter().map(hang).collect()
    }

    /// A response is in flight for a millisecond, so a reset rarely finds one to lose. Here they are held first.
    pub(super) fn loss_of_responses(&mut self) -> Vec<ScheduledFault> {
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
    pub(super) fn reverted_disk(&mut self) -> Vec<ScheduledFault> {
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
    pub(super) fn spoiled_files(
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
        // Logs that are equal then lose the same entry.
        let common_place = self.rng.chance(500_000).then(|| self.number(0..1_000_000));

        let mut faults = Vec::new();
        for target in hosts.into_iter().map(FaultTarget::At) {
            if is_at_rest {
                faults.push(ScheduledFault {
                    at: self.at,
                    lasts: self.rng.millis(DOWN),
                    fault: Fault::Crash(target, *self.rng.pick(&[Crash::Process, Crash::Power])),
                });
            }

            let place = common_place.unwrap_or_else(|| self.number(0..1_000_000));
            faults.push(ScheduledFault {
                at: self.at + Duration::from_millis(DOWN.start / 2),
                lasts: self.rng.millis(MOMENT),
                fault: spoil(target, file, place),
            });
        }
        faults
    }

    /// Servers hold the same data, so their disks fill up together, and no leader can hand its trouble on.
    pub(super) fn full_disks(&mut self) -> Vec<ScheduledFault> {
        let lasts = self.rng.millis(SPELL);
        let fill = |host: &HostId| ScheduledFault {
            at: self.at,
            lasts,
            fault: Fault::FillDisk(FaultTarget::At(*host), 0),
        };
        self.plan.servers.iter().map(fill).collect()
    }

    /// Several at once, since most points are seldom reached.
    pub(super) fn traps(&mut self) -> Vec<ScheduledFault> {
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
    pub(super) fn healed_quorum(&mut self) -> Vec<ScheduledFault> {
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

    pub(super) fn swizzle(&mut self) -> Vec<ScheduledFault> {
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

    /// If the server leads, its first followers are ready to campaign when it loses the rest of its quorum. Only their
    /// promise not to vote then protects its lease.
    pub(super) fn lost_followers(&mut self) -> Vec<ScheduledFault> {
        let leader = self.server;
        let mut followers = self.shuffled(self.plan.servers.clone());
        followers.retain(|host| *host != leader);
        let (first, last) = followers.split_at(followers.len() / 2);

        let head_start = self.rng.millis(500..1_500);
        let lasts = self.rng.millis(1_200..2_500);
        let lost = self.at + head_start;

        let mut faults = Vec::new();
        for &host in first {
            faults.push(scheduled(
                self.at,
                head_start + lasts,
                Fault::Unlink(leader, host),
            ));
        }

        let are_replies_late = self.rng.chance(350_000);
        let restarts = !are_replies_late && self.rng.chance(700_000);
        for &host in last {
            if are_replies_late {
                let replies = Fault::ClogLink(host, FaultTarget::At(leader));
                let appends = Fault::ClogLink(leader, FaultTarget::At(host));
                let in_flight = self.rng.millis(50..200);

                faults.push(scheduled(lost, self.rng.millis(450..900), replies));
                faults.push(scheduled(lost + in_flight, lasts - in_flight, appends));
            } else {
                faults.push(scheduled(lost, lasts, Fault::Unlink(leader, host)));
            }
            if restarts {
                let restart = Fault::Crash(FaultTarget::At(host), Crash::Process);
                faults.push(scheduled(lost, INSTANT, restart));
            }
        }
        faults
    }

    /// Its gossip takes everyone for dead, while its log has caught up or has never fallen behind. So it may lead.
    pub(super) fn comeback(&mut self) -> Vec<ScheduledFault> {
        let absence = self.rng.millis(LONG_CUT);
        let died = self.at + absence + self.rng.millis(300..3_000);
        let leader = FaultTarget::AtLeaderOr(self.server);

        let server = *self.rng.pick(&[leader, FaultTarget::At(self.server)]);
        let cuts = if self.rng.chance(500_000) {
            vec![Fault::Isolate(server)]
        } else {
            let gossip = [Traffic::Udp, Traffic::Port(GOSSIP_PORT)];
            gossip.map(|it| Fault::Block(server, it)).to_vec()
        };

        let death = scheduled(
            died,
            self.rng.millis(DOWN),
            Fault::Crash(leader, Crash::Process),
        );
        let cuts = cuts.into_iter().map(|cut| scheduled(self.at, absence, cut));
        cuts.chain([death]).collect()
    }

    /// The trap also waits for the change by which the server returns.
    pub(super) fn interrupted_change(&mut self) -> Vec<ScheduledFault> {
        let point = *self.rng.pick(&[
            "membership-change",
            "joint-configuration",
            "joint-configuration",
        ]);
        let strike = *self.rng.pick(&Strike::ALL);
        let lasts = self.rng.millis(500..6_000);
        let trap = Fault::Trap(self.plan.servers.clone(), point.into(), strike, lasts);

        vec![
            scheduled(self.at, lasts + Duration::from_millis(500), trap),
            scheduled(
                self.at + INSTANT,
                INSTANT,
                Fault::RemovePeer(self.server, self.server),
            ),
        ]
    }

    /// The agent misses its own removal, and must be admitted when it returns.
    pub(super) fn pruned_while_cut_off(&mut self) -> Vec<ScheduledFault> {
        let absence = self.rng.millis(LONG_CUT);
        let pruned = self.at + absence - self.rng.millis(1_000..4_000);

        vec![
            scheduled(
                self.at,
                absence,
                Fault::Isolate(FaultTarget::At(self.agent)),
            ),
            scheduled(pruned, INSTANT, Fault::Prune(self.agent, self.server)),
        ]
    }
}
