//! Failure detection (SWIM section 4). Each interval one member is probed: directly, then indirectly and over TCP. If
//! all fail it is suspected.

use super::machine::{Gossip, StreamId};
use super::packet::{ClaimKind, ProbeMessage};
use super::position::CompactCoordinate;
use super::table::SlotId;
use muster_model::Instant;
use rand::seq::SliceRandom;
use std::net::SocketAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbePhase {
    /// Only the direct ping has been sent.
    Direct,
    /// Indirect pings and the TCP fallback are in flight. Each helper owes a nack if the target is silent.
    Indirect {
        asked: u32,
        nacks: u32,
        dialled: StreamId,
    },
}

#[derive(Debug)]
struct ActiveProbe {
    seq: u32,
    target: SlotId,
    phase: ProbePhase,
    sent: Instant,
    /// When indirect probing starts.
    widen_at: Instant,
    /// When the probe fails.
    ends_at: Instant,
}

/// The current probe, if any, and the ping sequence counter.
#[derive(Debug)]
pub(super) struct Prober {
    seq: u32,
    current: Option<ActiveProbe>,
}

impl Prober {
    /// `seq` is arbitrary, so that acks from before a restart do not match.
    pub fn new(seq: u32) -> Prober {
        Prober { seq, current: None }
    }

    pub fn next_seq(&mut self) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        self.seq
    }
}

/// The path on which an ack arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AckPath {
    Udp,
    Tcp,
}

impl Gossip {
    pub(super) fn probe_deadline(&self) -> Option<Instant> {
        match &self.prober.current {
            Some(ActiveProbe {
                phase: ProbePhase::Direct,
                widen_at,
                ..
            }) => Some(*widen_at),
            Some(ActiveProbe {
                phase: ProbePhase::Indirect { .. },
                ends_at,
                ..
            }) => Some(*ends_at),
            None if self.table.live().is_empty() || !self.departure.takes_part() => None,
            None => Some(self.timers.probe),
        }
    }

    pub(super) fn probe_due(&mut self, now: Instant) {
        match &self.prober.current {
            Some(probe) if probe.ends_at <= now => self.fail_probe(now),
            Some(ActiveProbe {
                phase: ProbePhase::Direct,
                widen_at,
                ..
            }) if *widen_at <= now => self.widen_probe(),
            Some(_still_waiting) => {}
            None => {}
        }
        // The timer is idle while there is no member to probe, and a call during that time must not advance it.
        if self.prober.current.is_none() && self.probe_deadline().is_some_and(|at| at <= now) {
            self.begin_probe(now);
        }
    }

    fn begin_probe(&mut self, now: Instant) {
        self.timers.probe = now + self.setup.tuning.probe_interval;
        let rng = &mut self.rng;
        let Some(target) = self.table.next_to_probe(|round| round.shuffle(rng)) else {
            return;
        };
        self.stats.probes += 1;
        let seq = self.prober.next_seq();
        let (widen, end) = (
            self.setup.tuning.probe_timeout,
            self.setup.tuning.probe_interval,
        );
        let (widen_at, ends_at) = (
            now + self.awareness.stretch(widen),
            now + self.awareness.stretch(end.max(widen)),
        );
        self.prober.current = Some(ActiveProbe {
            seq,
            target,
            phase: ProbePhase::Direct,
            sent: now,
            widen_at,
            ends_at,
        });
        let profile = self.table[target].profile.clone();
        // Buddy system (Lifeguard section IV-C): the ping carries the suspicion, so the target refutes in its ack.
        let doubt = self.opinion(&profile.name);
        let ping = ProbeMessage::Ping {
            seq,
            to: profile.name.clone(),
            from: self.setup.name.clone(),
        };
        self.transmit(profile.addr, Some(&ping), doubt.as_ref());
    }

    fn widen_probe(&mut self) {
        let Some(probe) = &self.prober.current else {
            return;
        };
        let (seq, target) = (probe.seq, probe.target);
        let helpers = self.random_live(self.setup.tuning.indirect_checks, Some(target));
        let profile = self.table[target].profile.clone();
        for helper in &helpers {
            let ask = ProbeMessage::AskPing {
                seq,
                to: profile.name.clone(),
                addr: profile.addr,
            };
            self.transmit(self.table[*helper].profile.addr, Some(&ask), None);
        }
        let dialled = self.dial_fallback_ping(seq, &profile);
        if let Some(probe) = &mut self.prober.current {
            probe.phase = ProbePhase::Indirect {
                asked: helpers.len() as u32,
                nacks: 0,
                dialled,
            };
        }
    }

    fn fail_probe(&mut self, now: Instant) {
        let Some(probe) = self.take_probe(now) else {
            return;
        };
        self.stats.probes_failed += 1;
        match probe.phase {
            // A missing nack suggests a local problem (Lifeguard section IV-A).
            ProbePhase::Indirect {
                asked,
                nacks,
                dialled,
            } => {
                self.awareness.worsen(if asked == 0 {
                    1
                } else {
                    asked - nacks.min(asked)
                });
                self.abandon_stream(dialled, "the probe is over");
            }
            ProbePhase::Direct => self.awareness.worsen(1),
        }
        let (incarnation, accuser) = (
            self.table[probe.target].incarnation,
            self.setup.name.clone(),
        );
        self.apply_claim(now, probe.target, ClaimKind::Suspect, incarnation, &accuser);
    }

    /// Ends the probe without a verdict.
    pub(super) fn abandon_probe(&mut self, now: Instant) {
        if let Some(ActiveProbe {
            phase: ProbePhase::Indirect { dialled, .. },
            ..
        }) = self.take_probe(now)
        {
            self.abandon_stream(dialled, "the probe is over");
        }
    }

    fn take_probe(&mut self, now: Instant) -> Option<ActiveProbe> {
        self.timers.probe = self.timers.probe.max(now);
        self.prober.current.take()
    }

    pub(super) fn answer(&mut self, now: Instant, from: SocketAddr, head: ProbeMessage) {
        match head {
            ProbeMessage::Ping {
                seq,
                to,
                from: pinger,
            } if to == self.setup.name => {
                let doubt = self.opinion(&pinger);
                let position = CompactCoordinate::from(&self.vivaldi.own());
                self.transmit(
                    from,
                    Some(&ProbeMessage::AckAt { seq, position }),
                    doubt.as_ref(),
                );
            }
            // The ping is for a previous owner of this address, so it must go unanswered.
            ProbeMessage::Ping { .. } => self.stats.refused += 1,
            ProbeMessage::Ack { seq } => self.handle_ack(now, seq, AckPath::Udp),
            ProbeMessage::AckAt { seq, position } => {
                if let Some(ActiveProbe { target, sent, .. }) = self
                    .prober
                    .current
                    .as_ref()
                    .filter(|probe| probe.seq == seq)
                {
                    let (target, rtt) = (*target, now.since(*sent));
                    self.learn_position(target, &position, rtt);
                }
                self.handle_ack(now, seq, AckPath::Udp);
            }
            ProbeMessage::Say(saying) => self.handle_query_reply(saying),
            ProbeMessage::Pass { to, saying } => self.relay_query_reply(&to, saying),
            ProbeMessage::Ask { to, age, question } => {
                self.handle_direct_query(now, &to, age, question)
            }
            ProbeMessage::Nack { seq } => self.handle_nack(seq),
            ProbeMessage::AskPing { seq, to, addr } => self.relay_ping(now, from, seq, to, addr),
        }
    }

    pub(super) fn handle_ack(&mut self, now: Instant, seq: u32, way: AckPath) {
        if self
            .prober
            .current
            .as_ref()
            .is_none_or(|probe| probe.seq != seq)
        {
            return self.relay_ack(seq);
        }
        match self.take_probe(now) {
            None => {}
            Some(probe) => {
                match way {
                    AckPath::Udp => self.awareness.recover(),
                    AckPath::Tcp => self.stats.probes_only_tcp += 1,
                }
                if let ProbePhase::Indirect { dialled, .. } = probe.phase {
                    self.abandon_stream(dialled, "the probe is over");
                }
            }
        }
    }

    fn handle_nack(&mut self, seq: u32) {
        if let Some(ActiveProbe {
            seq: ours,
            phase: ProbePhase::Indirect { nacks, asked, .. },
            ..
        }) = &mut self.prober.current
            && *ours == seq
        {
            *nacks = (*nacks + 1).min(*asked);
        }
    }

    /// Cancels the probe of a member that was removed from the table.
    pub(super) fn forget_probe_of(&mut self, now: Instant, target: SlotId) {
        if self
            .prober
            .current
            .as_ref()
            .is_some_and(|probe| probe.target == target)
        {
            self.abandon_probe(now);
        }
    }
}
