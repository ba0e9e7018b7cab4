//! Members told of in a sync. A peer's word that a member we reach is dead starts a suspicion, no more: it may only
//! have been cut off.

use super::frame::{LastingCondition, MemberRow};
use super::machine::Gossip;
use super::member::{EventKind, JoinRefusal};
use super::packet::{Alive, Claim, ClaimKind};
use super::table::{Liveness, SlotId};
use crate::model::{Instant, NodeName};
use std::time::Duration;

impl Gossip {
    /// One member as `peer` knows it.
    pub(super) fn handle_row(&mut self, now: Instant, row: MemberRow, peer: &NodeName) -> Result<(), JoinRefusal> {
        match self.table.find(&row.profile.name) {
            None => self.learn(now, row, peer),
            Some(SlotId::SELF) if self.is_predecessor(&row) => {
                // Where we were let in already its last word counts until ours is newer.
                if row.incarnation >= self.table.own().incarnation && self.departure.takes_part() {
                    self.refute(now, row.incarnation);
                }
                Ok(())
            }
            Some(SlotId::SELF) => {
                let alive = Alive { profile: row.profile.clone(), incarnation: row.incarnation };
                self.handle_own_alive(now, alive, None)?;
                if let Some(claim) = claim_of(&row, peer) {
                    self.handle_own_claim(now, &claim, None);
                }
                Ok(())
            }
            Some(id) => self.merge_row(now, id, row, peer),
        }
    }

    /// Whether this is the dead node that had our name before us.
    fn is_predecessor(&self, row: &MemberRow) -> bool {
        let own = &self.table.own().profile;
        matches!(row.mark, LastingCondition::Failed | LastingCondition::Left)
            && !own.same_place(&row.profile)
            && own.id() != row.profile.id()
    }

    fn merge_row(&mut self, now: Instant, id: SlotId, row: MemberRow, peer: &NodeName) -> Result<(), JoinRefusal> {
        let slot = &self.table[id];
        let both_dead = slot.life == Liveness::Dead && matches!(row.mark, LastingCondition::Failed | LastingCondition::Left);
        // Who speaks for itself under a name that is taken must hear so, however young it is.
        let own_word = row.profile.name == *peer;
        if (row.incarnation >= slot.incarnation || own_word) && !both_dead {
            self.handle_alive(now, Alive { profile: row.profile.clone(), incarnation: row.incarnation }, None)?;
        }
        if let Some(claim) = claim_of(&row, peer) {
            // Of the dead, a peer's word is enough; of the living, it is a suspicion.
            let kind = if claim.kind == ClaimKind::Failed && !both_dead { ClaimKind::Suspect } else { claim.kind };
            self.apply_claim(now, id, kind, claim.incarnation, peer);
        }
        Ok(())
    }

    /// Somebody unknown. The dead are learned too, as long as they are worth remembering, so that all tables agree.
    fn learn(&mut self, now: Instant, row: MemberRow, peer: &NodeName) -> Result<(), JoinRefusal> {
        let name = row.profile.name.clone();
        let kind = match row.mark {
            LastingCondition::Here | LastingCondition::Leaving => {
                let claim = claim_of(&row, peer);
                self.handle_alive(now, Alive { profile: row.profile, incarnation: row.incarnation }, None)?;
                if let Some(claim) = claim {
                    self.handle_claim(now, claim, None);
                }
                return Ok(());
            }
            LastingCondition::Failed => EventKind::Failed,
            LastingCondition::Left => EventKind::Left,
        };
        self.vet(&row.profile)?;
        let memory = self.memory().of(row.mark);
        let age = Duration::from_secs(u64::from(row.age));
        // Close to the end we may just have forgotten it ourselves: learning it again would have it die twice.
        let too_old = age >= memory.mul_f64(0.9);
        if too_old || self.intents.recall(now, &name, row.incarnation) == Some(super::intents::RecentIntent::Pruned) {
            return Ok(());
        }
        if let Some(id) = self.place(row.profile, row.incarnation, row.mark, (now, now + (memory - age))) {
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
    Some(Claim { kind, about: row.profile.name.clone(), incarnation: row.incarnation, by: peer.clone() })
}
