//! Merges rows received by push/pull. A peer's report that a live member is dead only starts a suspicion: the peer may
//! have been partitioned.

use super::frame::{LastingCondition, MemberRow};
use super::machine::Gossip;
use super::member::{EventKind, JoinRefusal};
use super::merge::Announcement;
use super::packet::{Alive, Claim, ClaimKind};
use super::table::{ProbeVerdict, SlotId};
use muster_model::{Instant, NodeName};
use std::time::Duration;

/// A frame with more rows is a bulk transfer, as to an agent that joins. Broadcasting them would tell a large pool what
/// it knows, for minutes. If two large pools merge, the syncs that follow a change spread the rows.
const MAX_ANNOUNCED_ROWS: usize = 256;

impl Gossip {
    /// Merges a frame of rows received from `peer`.
    pub(super) fn handle_rows(&mut self, now: Instant, rows: Vec<MemberRow>, peer: &NodeName) {
        let announcement = if rows.len() > MAX_ANNOUNCED_ROWS {
            Announcement::Skip
        } else {
            Announcement::Broadcast
        };

        let is_vouched_for = self.is_supported_peer(peer, &rows);
        for row in rows {
            if row.mark.is_live() && !is_vouched_for && self.vet_release(&row.profile).is_err() {
                continue;
            }
            if let Err(refusal) = self.handle_row(now, row, peer, announcement) {
                self.report(now, &refusal);
            }
        }
    }

    /// Merges one row received from `peer`.
    pub(super) fn handle_row(
        &mut self,
        now: Instant,
        row: MemberRow,
        peer: &NodeName,
        announcement: Announcement,
    ) -> Result<(), JoinRefusal> {
        match self.table.find(&row.profile.name) {
            None => self.learn(now, row, peer, announcement),
            Some(SlotId::SELF) if self.is_predecessor(&row) => {
                // A peer that already knows us keeps its row until we announce a newer incarnation.
                if row.incarnation >= self.table.own().incarnation && self.departure.takes_part() {
                    self.refute(now, row.incarnation);
                }
                Ok(())
            }
            Some(SlotId::SELF) => {
                let alive = Alive {
                    profile: row.profile.clone(),
                    incarnation: row.incarnation,
                };
                self.handle_own_alive(now, alive, None)?;
                if let Some(claim) = claim_of(&row, peer) {
                    self.handle_own_claim(now, &claim, None);
                }
                Ok(())
            }
            Some(id) => self.merge_row(now, id, row, peer),
        }
    }

    /// Whether the row describes a dead node that previously had our name.
    fn is_predecessor(&self, row: &MemberRow) -> bool {
        let own = &self.table.own().profile;
        matches!(row.mark, LastingCondition::Failed | LastingCondition::Left)
            && !own.same_place(&row.profile)
            && own.id() != row.profile.id()
    }

    fn merge_row(
        &mut self,
        now: Instant,
        id: SlotId,
        row: MemberRow,
        peer: &NodeName,
    ) -> Result<(), JoinRefusal> {
        let slot = &self.table[id];
        let both_dead = slot.life == ProbeVerdict::Dead
            && matches!(row.mark, LastingCondition::Failed | LastingCondition::Left);
        // A peer that itself uses a taken name must be notified, whatever its incarnation.
        let own_word = row.profile.name == *peer;
        if (row.incarnation >= slot.incarnation || own_word) && !both_dead {
            self.handle_alive(
                now,
                Alive {
                    profile: row.profile.clone(),
                    incarnation: row.incarnation,
                },
                None,
            )?;
        }
        if let Some(claim) = claim_of(&row, peer) {
            // A peer's report is enough for a member that is already dead. For a live one it is only a suspicion.
            let kind = if claim.kind == ClaimKind::Failed && !both_dead {
                ClaimKind::Suspect
            } else {
                claim.kind
            };
            self.apply_claim(now, id, kind, claim.incarnation, peer);
        }
        Ok(())
    }

    /// Adds an unknown member. Dead ones are added too unless they are about to expire, so that all tables converge.
    fn learn(
        &mut self,
        now: Instant,
        row: MemberRow,
        peer: &NodeName,
        announcement: Announcement,
    ) -> Result<(), JoinRefusal> {
        let name = row.profile.name.clone();
        let kind = match row.mark {
            LastingCondition::Here | LastingCondition::Leaving => {
                let claim = claim_of(&row, peer);
                let alive = Alive {
                    profile: row.profile,
                    incarnation: row.incarnation,
                };
                self.merge_alive(now, alive, None, announcement)?;
                if let Some(claim) = claim {
                    self.handle_claim(now, claim, None);
                }
                return Ok(());
            }
            LastingCondition::Failed => EventKind::Failed,
            LastingCondition::Left => EventKind::Left,
        };
        self.vet_and_note(&row.profile)?;
        let memory = self.memory().of(row.mark);
        let age = Duration::from_secs(u64::from(row.age));
        // Near expiry we may have just reaped it, and adding it again would report its death twice.
        let too_old = age >= memory.mul_f64(0.9);
        if too_old
            || self.intents.recall(now, &name, row.incarnation)
                == Some(super::intents::RecentIntent::Pruned)
        {
            return Ok(());
        }

        // A full table does without it.
        if let Ok(id) = self.place(
            row.profile,
            row.incarnation,
            row.mark,
            (now, now + (memory - age)),
        ) {
            self.event(id, kind, vec![peer.clone()]);
        }
        Ok(())
    }
}

fn claim_of(row: &MemberRow, peer: &NodeName) -> Option<Claim> {
    let kind = match row.mark {
        LastingCondition::Here => return None,
        LastingCondition::Leaving => ClaimKind::Leaving,
        LastingCondition::Failed => ClaimKind::Failed,
        LastingCondition::Left => ClaimKind::Left,
    };
    Some(Claim {
        kind,
        about: row.profile.name.clone(),
        incarnation: row.incarnation,
        by: peer.clone(),
    })
}
