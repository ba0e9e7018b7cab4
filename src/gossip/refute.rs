//! Messages about the local node, and their refutation. Only a node itself raises its incarnation.

use super::frame::LastingCondition;
use super::join_failure::SyncRefusal;
use super::machine::{Gossip, GossipOutput, Prune};
use super::member::{EventKind, IdentityConflict, JoinRefusal, Profile, Tags};
use super::packet::{Alive, Claim, ClaimKind, MAX_INCARNATION};
use super::table::SlotId;
use muster_model::simulation::if_planted;
use muster_model::{Instant, NodeName};
use std::net::SocketAddr;
use std::sync::Arc;

impl Gossip {
    /// Refutes a claim about the local node, unless it is leaving. The sender gets a direct reply, even if the claim is
    /// stale.
    pub(super) fn handle_own_claim(
        &mut self,
        now: Instant,
        claim: &Claim,
        from: Option<SocketAddr>,
    ) {
        if !self.departure.takes_part() {
            return;
        }
        if claim.incarnation >= self.table.own().incarnation {
            match claim.kind {
                ClaimKind::Suspect | ClaimKind::Failed => self.awareness.worsen(1),
                ClaimKind::Leaving | ClaimKind::Left | ClaimKind::Pruned => {}
            }
            self.refute(now, claim.incarnation);
        }
        if let Some(from) = from {
            self.correct(now, SlotId::SELF, from);
        }
    }

    /// Handles an alive message with our name: an echo, a message from before a restart, or a name conflict.
    pub(super) fn handle_own_alive(
        &mut self,
        now: Instant,
        alive: Alive,
        from: Option<SocketAddr>,
    ) -> Result<(), JoinRefusal> {
        let slot = self.table.own();
        let (profile, own) = (slot.profile.clone(), slot.incarnation);
        if !self.departure.takes_part() {
            return Ok(());
        }
        if !profile.same_place(&alive.profile) {
            let same_node = profile
                .id()
                .is_some_and(|id| alive.profile.id() == Some(id));
            let (name, holder, claimant) = (profile.name.clone(), profile.addr, alive.profile.addr);
            if same_node {
                self.look_for_original(now, &alive.profile);
            }
            // Refute our own old address once. A live duplicate with our ID must not start an endless incarnation race.
            if same_node
                && alive.incarnation >= own
                && self
                    .rejoin
                    .may_outdo(now, self.setup.tuning.dead_node_reclaim)
            {
                self.refute(now, alive.incarnation);
            }
            return Err(IdentityConflict::Name {
                name,
                holder,
                claimant,
            }
            .into());
        }
        if alive.incarnation > own || (alive.incarnation == own && *profile != *alive.profile) {
            self.refute(now, alive.incarnation);
        } else if alive.incarnation < own
            && let Some(from) = from
        {
            self.correct(now, SlotId::SELF, from);
        }
        Ok(())
    }

    /// Broadcasts an alive message with an incarnation above `incarnation`.
    pub(super) fn refute(&mut self, now: Instant, incarnation: u64) {
        // It can still send from its new address, which does not make the advertised one reachable.
        if !self.has_address {
            return;
        }

        self.stats.refutations += 1;
        self.repeat_own_suspicions(now);
        self.speak(now, incarnation, self.table.own().profile.clone());
    }

    pub(super) fn set_has_address(&mut self, now: Instant, has_address: bool) {
        let has_returned = has_address && !self.has_address;
        self.has_address = has_address;

        if has_returned && self.departure.takes_part() {
            self.refute(now, self.table.own().incarnation);
        }
    }

    fn speak(&mut self, now: Instant, above: u64, profile: Arc<Profile>) {
        if !self.has_address {
            return self
                .table
                .change(SlotId::SELF, |n| n, |slot| slot.profile = profile);
        }

        let change = |slot: &mut super::table::MemberSlot| {
            // At the maximum we can no longer refute, but our messages must stay decodable.
            slot.incarnation = (slot.incarnation.max(above) + 1).min(MAX_INCARNATION);
            slot.profile = profile;
        };
        self.table.change(SlotId::SELF, |n| n, change);
        if_planted!("untold-return" => return);
        self.broadcast_alive(now, SlotId::SELF);
    }

    pub(super) fn set_tags(&mut self, now: Instant, tags: Tags) {
        let own = self.table.own();
        if own.profile.tags == tags || own.mark() != LastingCondition::Here {
            return;
        }
        let (incarnation, profile) = (
            own.incarnation,
            Profile {
                tags,
                ..Profile::clone(&own.profile)
            },
        );
        self.speak(now, incarnation, profile.into());
        self.event(SlotId::SELF, EventKind::Updated, Vec::new());
    }

    /// Marks a member as left at an operator's request. If it is alive, it refutes.
    pub(super) fn force_leave(&mut self, now: Instant, name: &NodeName, prune: Prune) {
        let Some(id) = self.table.find(name).filter(|id| *id != SlotId::SELF) else {
            return;
        };
        let kind = match prune {
            Prune::Keep => ClaimKind::Leaving,
            Prune::Forget => ClaimKind::Pruned,
        };
        let (incarnation, by) = (self.table[id].incarnation, self.setup.name.clone());
        if kind == ClaimKind::Leaving && self.table[id].mark() == LastingCondition::Left {
            return;
        }
        self.apply_claim(now, id, kind, incarnation, &by);
    }

    /// Words a rejection from the joiner's point of view, in which this member is the one in the wrong datacenter.
    pub(super) fn refusal_for_joiner(&self, refusal: JoinRefusal) -> SyncRefusal {
        let reworded = match (refusal, &self.setup.datacenter) {
            (JoinRefusal::Datacenter { .. }, Some(ours)) => JoinRefusal::Datacenter {
                name: self.setup.name.clone(),
                datacenter: ours.to_string(),
            },
            (refusal, _) => refusal,
        };
        SyncRefusal::from(&reworded)
    }

    /// Reports a rejection, rate-limited.
    pub(super) fn report(&mut self, now: Instant, refusal: &JoinRefusal) {
        self.stats.refused += 1;
        if let JoinRefusal::Conflict(conflict) = refusal
            && self.reply_limit.allows(now)
        {
            self.output(GossipOutput::Conflict(conflict.clone()));
        }
    }
}
