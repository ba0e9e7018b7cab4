//! Graceful leave: broadcast the intent, so that a crash from then on counts as a leave; broadcast the departure; then
//! wait for both to propagate.

use super::machine::{Gossip, GossipOutput};
use super::member::EventKind;
use super::packet::{Claim, ClaimKind};
use super::table::{LeaveIntent, ProbeVerdict, SlotId};
use muster_model::Instant;
use std::time::Duration;

/// Time limit for the retransmissions of each leave message (Serf's broadcast timeout).
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);

/// Stage of a graceful leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LeaveProgress {
    /// Not leaving.
    Member,
    /// Broadcasting the intent.
    Announcing { until: Instant },
    /// Broadcasting the departure.
    Going { until: Instant },
    /// Waiting for propagation.
    Settling { until: Instant },
    /// Done: the agent may stop.
    Gone,
}

impl LeaveProgress {
    /// Whether the node still probes, syncs and refutes.
    pub fn takes_part(self) -> bool {
        self == LeaveProgress::Member
    }

    /// Whether the node has broadcast its departure.
    pub fn has_left(self) -> bool {
        !matches!(
            self,
            LeaveProgress::Member | LeaveProgress::Announcing { .. }
        )
    }

    pub fn deadline(self) -> Option<Instant> {
        match self {
            LeaveProgress::Member | LeaveProgress::Gone => None,
            LeaveProgress::Announcing { until }
            | LeaveProgress::Going { until }
            | LeaveProgress::Settling { until } => Some(until),
        }
    }

    pub fn postpone(&mut self, stall: Duration) {
        match self {
            LeaveProgress::Member | LeaveProgress::Gone => {}
            LeaveProgress::Announcing { until }
            | LeaveProgress::Going { until }
            | LeaveProgress::Settling { until } => *until += stall,
        }
    }
}

impl Gossip {
    pub(super) fn leave(&mut self, now: Instant) {
        match self.departure {
            LeaveProgress::Member => {}
            LeaveProgress::Announcing { .. }
            | LeaveProgress::Going { .. }
            | LeaveProgress::Settling { .. } => return,
            LeaveProgress::Gone => return self.output(GossipOutput::Departed),
        }
        self.abandon_probe(now);
        self.table
            .change(SlotId::SELF, |n| n, |slot| slot.intent = LeaveIntent::Leave);
        self.event(SlotId::SELF, EventKind::Leaving, Vec::new());
        self.departure = LeaveProgress::Announcing {
            until: now + BROADCAST_TIMEOUT,
        };
        self.announce(now, ClaimKind::Leaving);
    }

    fn announce(&mut self, now: Instant, kind: ClaimKind) {
        let own = self.table.own();
        let (about, incarnation) = (own.profile.name.clone(), own.incarnation);
        self.broadcast_claim(
            now,
            Claim {
                kind,
                by: about.clone(),
                about,
                incarnation,
            },
        );
    }

    /// Advances to the next stage once the broadcast has finished or timed out.
    pub(super) fn departure_due(&mut self, now: Instant) {
        while self.depart_further(now) == Moved::On {}
    }

    fn depart_further(&mut self, now: Instant) -> Moved {
        let reported = !self.broadcasts.holds(self.table.own().name_hash);
        let alone = self.table.live().is_empty();
        match self.departure {
            LeaveProgress::Announcing { until } if reported || alone || until <= now => {
                self.departure = LeaveProgress::Going {
                    until: now + BROADCAST_TIMEOUT,
                };
                self.table
                    .change(SlotId::SELF, |n| n, |slot| slot.life = ProbeVerdict::Dead);
                self.event(SlotId::SELF, EventKind::Left, Vec::new());
                self.announce(now, ClaimKind::Left);
            }
            LeaveProgress::Going { .. } if alone => {
                self.departure = LeaveProgress::Settling { until: now }
            }
            LeaveProgress::Going { until } if reported || until <= now => {
                self.departure = LeaveProgress::Settling {
                    until: now + self.setup.leave_propagation,
                };
            }
            LeaveProgress::Settling { until } if until <= now => {
                self.departure = LeaveProgress::Gone;
                self.output(GossipOutput::Departed);
            }
            LeaveProgress::Member
            | LeaveProgress::Announcing { .. }
            | LeaveProgress::Going { .. }
            | LeaveProgress::Settling { .. }
            | LeaveProgress::Gone => {
                return Moved::Not;
            }
        }
        Moved::On
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moved {
    On,
    Not,
}
