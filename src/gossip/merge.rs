//! Merges gossip messages into the member table. Two rules make all members converge, whatever the order of arrival:
//!
//! 1. A higher incarnation wins. Only the member itself raises its incarnation, to refute a claim.
//! 2. At one incarnation the state only moves along the arrows:
//!
//! ```text
//!    Here ───── leave intent ──────▶ Leaving
//!      │                                │
//!   declared dead                  declared dead
//!      ▼                                ▼
//!   Failed ───── leave intent ──────▶ Left
//! ```
//!
//! Example: n3 announces at incarnation 7 that it leaves, then stops. One member receives "leaving" and then "failed",
//! another receives them in reverse: the first goes Here, Leaving, Left, the second Here, Failed, Left. Both report
//! that n3 left gracefully.
//!
//! Suspicion is not part of this lattice: it is transient, and ends in a refutation or a declared death.

use super::frame::LastingCondition;
use super::intents::RecentIntent;
use super::machine::{Gossip, GossipOutput};
use super::member::{EventKind, IdentityConflict, JoinRefusal, MemberEvent, Profile, Versions};
use super::packet::{Alive, Claim, ClaimKind, Rumor};
use super::suspicion::{Confirmation, Suspicion, shortest};
use super::table::{AdmissionError, LeaveIntent, ProbeVerdict, SlotId};
use muster_model::simulation::{if_planted, is_planted};
use muster_model::{Instant, NodeName};
use rand::RngExt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Whether a newly admitted member is broadcast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Announcement {
    Broadcast,
    /// It is one of so many that they must be a pool's established members.
    Skip,
}

impl Gossip {
    /// Handles one gossip message. If it is stale, `from` is sent a correction.
    pub(super) fn handle_rumor(&mut self, now: Instant, rumor: Rumor, from: Option<SocketAddr>) {
        match rumor {
            Rumor::Alive(alive) if !self.admits_rumored(&alive.profile, from) => {}
            Rumor::Alive(alive) => {
                if let Err(refusal) = self.handle_alive(now, alive, from) {
                    self.report(now, &refusal);
                }
            }
            Rumor::Claim(claim) => self.handle_claim(now, claim, from),
            Rumor::Event(event) => self.handle_event(now, event, from),
            Rumor::Question(query) => self.handle_query(now, query),
        }
    }

    /// Handles an alive message. Fails if the member is rejected.
    pub(super) fn handle_alive(
        &mut self,
        now: Instant,
        alive: Alive,
        from: Option<SocketAddr>,
    ) -> Result<(), JoinRefusal> {
        self.merge_alive(now, alive, from, Announcement::Broadcast)
    }

    pub(super) fn merge_alive(
        &mut self,
        now: Instant,
        alive: Alive,
        from: Option<SocketAddr>,
        announcement: Announcement,
    ) -> Result<(), JoinRefusal> {
        let profile = alive.profile.clone();
        match self.table.find(&alive.profile.name) {
            // An echo of our own message, or another node using our name.
            Some(SlotId::SELF) => self.handle_own_alive(now, alive, from),
            Some(id) => {
                self.vet_and_note(&alive.profile)?;
                self.renew(now, id, alive)
            }
            None => {
                self.vet_and_note(&alive.profile)?;
                self.admit(now, alive, announcement)
            }
        }?;

        // Agents without a cluster pass on a server's tags, but no label.
        self.adopt_cluster(profile.cluster());
        self.note_release(&profile);
        Ok(())
    }

    /// [`vet`](Gossip::vet) for a member that wants to be admitted.
    pub(super) fn vet_and_note(&mut self, profile: &Profile) -> Result<(), JoinRefusal> {
        let vetted = self.vet(profile);
        if let Err(JoinRefusal::Conflict(IdentityConflict::Datacenter { .. })) = vetted {
            self.await_datacenter_name(profile);
        }
        vetted
    }

    /// Checks the pool's admission rules, apart from name conflicts.
    pub(super) fn vet(&self, profile: &Profile) -> Result<(), JoinRefusal> {
        self.vet_pool(profile)?;
        let name = || profile.name.clone();
        if let Some(ours) = &self.setup.datacenter {
            let theirs = profile.tags.get("dc").unwrap_or("");
            if theirs != ours.as_str() {
                return Err(JoinRefusal::Datacenter {
                    name: name(),
                    datacenter: theirs.to_owned(),
                });
            }
        }
        if let Some(conflict) = self.cluster_conflict(profile.cluster(), &profile.name) {
            return Err(conflict.into());
        }
        if Versions::OURS.newest_shared(profile.versions).is_none() {
            return Err(JoinRefusal::Versions {
                name: name(),
                min: profile.versions.min,
                max: profile.versions.max,
            });
        }
        if profile.addr.port() == 0
            || profile.addr.ip().is_unspecified()
            || profile.addr.ip().is_multicast()
        {
            return Err(JoinRefusal::Address {
                name: name(),
                addr: profile.addr,
            });
        }
        // A node ID is unique among live members. A dead holder loses it: the node may have been renamed.
        match profile.id().and_then(|id| {
            self.table
                .find_id(id)
                .map(|holder| (id, &self.table[holder]))
        }) {
            Some((id, holder))
                if holder.profile.name != profile.name && holder.life != ProbeVerdict::Dead =>
            {
                Err(IdentityConflict::Id {
                    id,
                    holder: holder.profile.name.clone(),
                    claimant: name(),
                }
                .into())
            }
            Some(_) | None => Ok(()),
        }
    }

    fn admit(
        &mut self,
        now: Instant,
        alive: Alive,
        announcement: Announcement,
    ) -> Result<(), JoinRefusal> {
        let name = alive.profile.name.clone();
        // A leave or prune may have overtaken the first alive message. Without the intent the member would stay alive.
        let mark = match self.intents.recall(now, &name, alive.incarnation) {
            None => LastingCondition::Here,
            Some(RecentIntent::Leaves) => LastingCondition::Leaving,
            Some(RecentIntent::Pruned) => {
                // One that was only cut off has not heard of it, and is admitted once it has refuted.
                if self.reply_limit.allows(now) {
                    let claim = Claim {
                        kind: ClaimKind::Pruned,
                        about: name,
                        incarnation: alive.incarnation,
                        by: self.setup.name.clone(),
                    };
                    self.transmit(alive.profile.addr, None, Some(&Rumor::Claim(claim)));
                }
                return Ok(());
            }
        };

        if let Some(departed) = self.table.next_to_evict() {
            self.stats.evicted += 1;
            self.forget(now, departed, Vec::new());
        }
        let times = (now, Instant::from_nanos(u64::MAX));
        let id = match self.place(alive.profile, alive.incarnation, mark, times) {
            Ok(id) => id,
            Err(AdmissionError::Full) => {
                self.stats.members_refused += 1;
                return Err(JoinRefusal::Full { name });
            }
            Err(AdmissionError::Collision) => return Err(JoinRefusal::NameHash { name }),
        };

        self.wake_prober(now);
        self.event(id, EventKind::Joined, Vec::new());
        if mark == LastingCondition::Leaving {
            self.event(id, EventKind::Leaving, Vec::new());
        }
        if announcement == Announcement::Broadcast {
            self.broadcast_alive(now, id);
            self.report_recovery(now, id);
        }
        Ok(())
    }

    /// Allocates a slot for an unknown member.
    pub(super) fn place(
        &mut self,
        profile: Arc<Profile>,
        incarnation: u64,
        mark: LastingCondition,
        times: (Instant, Instant),
    ) -> Result<SlotId, AdmissionError> {
        self.rejoin.give_up(profile.addr);

        let rng = &mut self.rng;
        self.table.insert(profile, incarnation, mark, times, |n| {
            rng.random_range(0..n)
        })
    }

    fn renew(&mut self, now: Instant, id: SlotId, alive: Alive) -> Result<(), JoinRefusal> {
        let slot = &self.table[id];
        let dead = slot.life == ProbeVerdict::Dead;
        if !slot.profile.same_place(&alive.profile) && !self.may_take_over(now, id, &alive) {
            let (name, holder, claimant) = (
                alive.profile.name.clone(),
                slot.profile.addr,
                alive.profile.addr,
            );
            self.contest(now, id, alive);
            return Err(IdentityConflict::Name {
                name,
                holder,
                claimant,
            }
            .into());
        }
        // Stale. But a member that we consider dead may be alive and unaware: notify it, so that it refutes.
        if alive.incarnation <= slot.incarnation {
            self.learn_recovery(id, &alive);
            if dead {
                self.contradict(now, &alive.profile);
            }
            return Ok(());
        }
        let old = slot.mark();
        // Keep an equal profile: the table, events and broadcasts share one allocation.
        let changed = *slot.profile != *alive.profile;
        let profile = if changed {
            alive.profile
        } else {
            slot.profile.clone()
        };
        self.revive(now, id, alive.incarnation, profile);
        match old {
            LastingCondition::Failed | LastingCondition::Left => {
                self.event(id, EventKind::Joined, Vec::new())
            }
            LastingCondition::Leaving => self.event(id, EventKind::Updated, Vec::new()),
            LastingCondition::Here if changed => self.event(id, EventKind::Updated, Vec::new()),
            LastingCondition::Here => {}
        }
        if_planted!("untold-return" => if dead { return Ok(()) });
        self.broadcast_alive(now, id);
        self.report_recovery(now, id);
        Ok(())
    }

    /// Whether another process may take the name: the holder has left, is proven dead ([`super::claimants`]), has been
    /// failed long enough, or is the same node ID at a new address with a higher incarnation and no longer answers
    /// at the old one ([`super::clones`]).
    pub(super) fn may_take_over(&self, now: Instant, id: SlotId, alive: &Alive) -> bool {
        let slot = &self.table[id];
        let same_node = alive
            .profile
            .id()
            .is_some_and(|node| slot.profile.id() == Some(node));
        match slot.mark() {
            LastingCondition::Left => true,
            LastingCondition::Failed => {
                let known_dead =
                    self.claimants
                        .outlived(&alive.profile, slot.profile.addr, slot.since);
                same_node
                    || known_dead
                    || now.since(slot.since) >= self.setup.tuning.dead_node_reclaim
            }
            LastingCondition::Here | LastingCondition::Leaving => {
                if_planted!("unasked-original" => return same_node);
                let has_moved =
                    self.claimants
                        .outlived(&alive.profile, slot.profile.addr, slot.since);
                same_node && alive.incarnation > slot.incarnation && has_moved
            }
        }
    }

    fn revive(&mut self, now: Instant, id: SlotId, incarnation: u64, profile: Arc<Profile>) {
        self.unfile(id);
        self.rejoin.give_up(profile.addr);
        let rng = &mut self.rng;
        self.table.change(
            id,
            |n| rng.random_range(0..n),
            |slot| {
                if slot.mark() != LastingCondition::Here {
                    slot.since = now;
                }
                if slot.life == ProbeVerdict::Dead {
                    slot.returned = Some(now);
                }
                slot.profile = profile;
                slot.incarnation = incarnation;
                slot.life = ProbeVerdict::Alive;
                slot.intent = LeaveIntent::Stay;
                slot.suspicion = None;
                slot.expires = Instant::from_nanos(u64::MAX);
            },
        );
        self.recent.retain(|(_, recent)| *recent != id);
        self.wake_prober(now);
    }

    /// Handles an outdated alive message for a dead member: sends it our claim, so that it refutes if it is alive.
    pub(super) fn contradict(&mut self, now: Instant, profile: &Profile) {
        if self.reply_limit.allows(now)
            && let Some(opinion) = self.opinion(&profile.name)
        {
            self.transmit(profile.addr, None, Some(&opinion));
        }
    }

    pub(super) fn handle_claim(&mut self, now: Instant, claim: Claim, from: Option<SocketAddr>) {
        match self.table.find(&claim.about) {
            Some(SlotId::SELF) => self.handle_own_claim(now, &claim, from),
            Some(id) => {
                let slot = &self.table[id];
                // The sender missed the refutation of this failure, so send that to it directly.
                let outlived = claim.kind == ClaimKind::Failed
                    && claim.incarnation < slot.incarnation
                    && slot.life == ProbeVerdict::Alive;
                match from {
                    Some(from) if outlived => self.correct(now, id, from),
                    Some(_) | None => {
                        self.apply_claim(now, id, claim.kind, claim.incarnation, &claim.by)
                    }
                }
            }
            None => match claim.kind {
                // Unknown member. Only intents are remembered, since its first alive message may still be in flight.
                ClaimKind::Suspect | ClaimKind::Failed => {}
                ClaimKind::Leaving | ClaimKind::Left => self.intents.remember(
                    now,
                    &claim.about,
                    claim.incarnation,
                    RecentIntent::Leaves,
                ),
                ClaimKind::Pruned => self.intents.remember(
                    now,
                    &claim.about,
                    claim.incarnation,
                    RecentIntent::Pruned,
                ),
            },
        }
    }

    /// Applies a claim about a known remote member.
    pub(super) fn apply_claim(
        &mut self,
        now: Instant,
        id: SlotId,
        kind: ClaimKind,
        incarnation: u64,
        by: &NodeName,
    ) {
        let slot = &self.table[id];
        if incarnation < slot.incarnation {
            return;
        }
        let kind = self.credible(now, kind, by);
        if self.table[id].life == ProbeVerdict::Dead && incarnation > self.table[id].incarnation {
            if_planted!("ignored-second-death" => if matches!(kind, ClaimKind::Failed) { return });
            match kind {
                // A suspicion implies that the member was alive at that incarnation: we missed its return. Marking it
                // dead there would spread a false failure. Its refutation, or the next sync, revives it.
                ClaimKind::Suspect if !is_planted("missed-return") => return,
                ClaimKind::Suspect | ClaimKind::Failed | ClaimKind::Left | ClaimKind::Pruned => {
                    self.raise(now, id, incarnation, by)
                }
                // `intend` adopts the incarnation.
                ClaimKind::Leaving => {}
            }
        }
        // Rule 2. A member already at or past the claimed state is unchanged.
        match (kind, self.table[id].life) {
            (ClaimKind::Suspect, ProbeVerdict::Alive | ProbeVerdict::Suspect) => {
                self.suspect(now, id, incarnation, by)
            }
            (ClaimKind::Suspect | ClaimKind::Failed, ProbeVerdict::Dead) => {}
            (ClaimKind::Failed, ProbeVerdict::Alive | ProbeVerdict::Suspect) => self.mark_dead(
                now,
                id,
                incarnation,
                self.table[id].intent,
                vec![by.clone()],
            ),
            (ClaimKind::Leaving, _) => self.intend(now, id, incarnation, by),
            (ClaimKind::Left, ProbeVerdict::Alive | ProbeVerdict::Suspect) => self.mark_dead(
                now,
                id,
                incarnation,
                LeaveIntent::Leave,
                self.witness(id, by),
            ),
            (ClaimKind::Left, ProbeVerdict::Dead) => self.intend(now, id, incarnation, by),
            (ClaimKind::Pruned, _) => {
                self.intend(now, id, incarnation, by);
                if self.setup.datacenter.is_none() {
                    self.expel_from_wan(now, id, by);
                }
                self.prune(now, id, by);
            }
        }
    }

    /// A pruned server does not wait to fail: a rebuilt one at its name and address would answer its probes for ever.
    /// If it is alive, it refutes the claim and is admitted again.
    fn expel_from_wan(&mut self, now: Instant, id: SlotId, by: &NodeName) {
        let profile = self.table[id].profile.clone();
        self.await_datacenter_name(&profile);
        if self.table[id].life == ProbeVerdict::Dead {
            return;
        }

        let incarnation = self.table[id].incarnation;
        self.mark_dead(now, id, incarnation, LeaveIntent::Leave, vec![by.clone()]);
        let claim = Claim {
            kind: ClaimKind::Pruned,
            about: profile.name.clone(),
            incarnation,
            by: by.clone(),
        };
        self.transmit(profile.addr, None, Some(&Rumor::Claim(claim)));
    }

    /// Downgrades a failure claim to a suspicion if the accuser is itself suspected or dead: it may just be isolated.
    /// So it does if the accuser has just returned, because a suspicion from its isolation may expire before the
    /// refutation reaches it.
    fn credible(&self, now: Instant, kind: ClaimKind, by: &NodeName) -> ClaimKind {
        if_planted!("trusted-suspect" => return kind);
        let tuning = &self.setup.tuning;
        let is_recent = |at| {
            let members = self.table.alive_count();
            now.since(at) < shortest(tuning.suspicion_mult, members, tuning.probe_interval)
        };

        let accuser = self.table.find(by).map(|id| &self.table[id]);
        let doubted = accuser
            .is_some_and(|it| it.life != ProbeVerdict::Alive || it.returned.is_some_and(is_recent));
        match kind {
            ClaimKind::Failed if doubted => ClaimKind::Suspect,
            ClaimKind::Failed
            | ClaimKind::Suspect
            | ClaimKind::Leaving
            | ClaimKind::Left
            | ClaimKind::Pruned => kind,
        }
    }

    /// Records a death at a later incarnation. Only an even later alive message revives the member.
    fn raise(&mut self, now: Instant, id: SlotId, incarnation: u64, by: &NodeName) {
        self.table
            .change(id, |n| n, |slot| slot.incarnation = incarnation);
        let kind = if self.table[id].intent == LeaveIntent::Leave {
            ClaimKind::Left
        } else {
            ClaimKind::Failed
        };
        let about = self.table[id].profile.name.clone();
        self.broadcast_claim(
            now,
            Claim {
                kind,
                about,
                incarnation,
                by: by.clone(),
            },
        );
    }

    fn suspect(&mut self, now: Instant, id: SlotId, incarnation: u64, by: &NodeName) {
        let slot = &self.table[id];
        let mut update = Confirmation::Fresh;
        let suspicion = match &slot.suspicion {
            // Each distinct accuser shortens the timeout (Lifeguard section IV-B).
            Some(running) if incarnation == slot.incarnation => {
                let mut running = running.clone();
                update = running.confirm(now, by);
                running
            }
            Some(_) | None => {
                self.stats.suspicions += 1;
                Box::new(self.new_suspicion(now, by))
            }
        };
        if update == Confirmation::Known {
            return;
        }
        self.unfile(id);
        self.suspicions.insert((suspicion.deadline(), id));
        self.table.change(
            id,
            |n| n,
            |slot| {
                // A higher incarnation voids the leave intent of the previous one.
                if incarnation > slot.incarnation {
                    slot.intent = LeaveIntent::Stay;
                }
                slot.incarnation = incarnation;
                slot.life = ProbeVerdict::Suspect;
                slot.suspicion = Some(suspicion);
            },
        );
        let about = self.table[id].profile.name.clone();
        self.broadcast_claim(
            now,
            Claim {
                kind: ClaimKind::Suspect,
                about,
                incarnation,
                by: by.clone(),
            },
        );
    }

    fn new_suspicion(&self, now: Instant, by: &NodeName) -> Suspicion {
        let tuning = &self.setup.tuning;
        let members = self.table.alive_count();
        let min = shortest(tuning.suspicion_mult, members, tuning.probe_interval);
        let max = min * tuning.suspicion_max_mult.max(1);
        // Lifeguard's K (section IV-B): two intervals pass before the first confirmations can arrive.
        let expected = tuning.suspicion_mult.saturating_sub(2) as usize;
        Suspicion::new(now, by.clone(), min, max, expected, members)
    }

    /// Marks a member as failed, or as left if it announced a leave.
    pub(super) fn mark_dead(
        &mut self,
        now: Instant,
        id: SlotId,
        incarnation: u64,
        intent: LeaveIntent,
        by: Vec<NodeName>,
    ) {
        self.unfile(id);
        let memory = self.memory();
        self.table.change(
            id,
            |n| n,
            |slot| {
                slot.incarnation = incarnation;
                slot.intent = intent;
                slot.life = ProbeVerdict::Dead;
                slot.suspicion = None;
                slot.since = now;
                slot.expires = now + memory.of(slot.mark());
            },
        );
        self.forget_probe_of(now, id);
        // Dead members get no regular gossip, but one that is still alive must learn of the claim to refute it.
        self.keep_gossiping_to(now, id);
        self.claimants.recheck(now, &self.table[id].profile.name);
        let about = self.table[id].profile.name.clone();
        let (event, kind) = match intent {
            LeaveIntent::Stay => (EventKind::Failed, ClaimKind::Failed),
            LeaveIntent::Leave => (EventKind::Left, ClaimKind::Left),
        };
        let speaker = by.first().unwrap_or(&about).clone();
        self.event(id, event, by);
        self.broadcast_claim(
            now,
            Claim {
                kind,
                about,
                incarnation,
                by: speaker,
            },
        );
    }

    /// Applies a leave intent: a live member becomes leaving, a dead one left.
    fn intend(&mut self, now: Instant, id: SlotId, incarnation: u64, by: &NodeName) {
        let slot = &self.table[id];
        if slot.intent == LeaveIntent::Leave && incarnation == slot.incarnation {
            return;
        }
        let memory = self.memory();
        self.table.change(
            id,
            |n| n,
            |slot| {
                slot.incarnation = incarnation;
                slot.intent = LeaveIntent::Leave;
                slot.since = now;
                if slot.life == ProbeVerdict::Dead {
                    slot.expires = now + memory.left;
                }
            },
        );
        let about = self.table[id].profile.name.clone();
        let event = if self.table[id].life == ProbeVerdict::Dead {
            EventKind::Left
        } else {
            EventKind::Leaving
        };
        self.event(id, event, self.witness(id, by));
        self.broadcast_claim(
            now,
            Claim {
                kind: ClaimKind::Leaving,
                about,
                incarnation,
                by: by.clone(),
            },
        );
    }

    fn prune(&mut self, now: Instant, id: SlotId, by: &NodeName) {
        let (about, incarnation) = (
            self.table[id].profile.name.clone(),
            self.table[id].incarnation,
        );
        // Otherwise the next sync with a member that missed the prune would bring the row back.
        self.intents
            .remember(now, &about, incarnation, RecentIntent::Pruned);
        self.broadcast_claim(
            now,
            Claim {
                kind: ClaimKind::Pruned,
                about,
                incarnation,
                by: by.clone(),
            },
        );
        if self.table[id].life == ProbeVerdict::Dead {
            self.forget(now, id, vec![by.clone()]);
        }
    }

    /// Drops a dead member from the table.
    pub(super) fn forget(&mut self, now: Instant, id: SlotId, by: Vec<NodeName>) {
        self.recent.retain(|(_, recent)| *recent != id);
        self.forget_probe_of(now, id);
        self.forget_position(id);
        let member = self.table[id].member();
        self.tolerated.remove(member.name());
        self.table.remove(id);
        self.output(GossipOutput::Event(MemberEvent {
            kind: EventKind::Reaped,
            member,
            by,
        }));
    }

    pub(super) fn suspicions_due(&mut self, now: Instant) {
        while let Some((deadline, id)) = self.suspicions.first().copied()
            && deadline <= now
        {
            let slot = &self.table[id];
            let accusers = slot
                .suspicion
                .as_ref()
                .map_or_else(Vec::new, |suspicion| suspicion.accusers().to_vec());
            let (incarnation, intent) = (slot.incarnation, slot.intent);
            self.stats.declared_failed += 1;
            self.mark_dead(now, id, incarnation, intent, accusers);
        }
    }

    /// Cuts a running suspicion to the minimum timeout, since confirmations could add nothing.
    pub(super) fn hasten_suspicion(&mut self, now: Instant, id: SlotId) {
        self.unfile(id);
        let hasten = |slot: &mut super::table::MemberSlot| {
            if let Some(suspicion) = &mut slot.suspicion {
                suspicion.hasten(now);
            }
        };
        self.table.change(id, |n| n, hasten);
        if let Some(suspicion) = &self.table[id].suspicion {
            self.suspicions.insert((suspicion.deadline(), id));
        }
    }

    pub(super) fn postpone_suspicions(&mut self, now: Instant, stall: Duration) {
        // After a local stall, refutations may still be unread, so no member is declared dead yet.
        for (_, id) in std::mem::take(&mut self.suspicions) {
            let postpone = |slot: &mut super::table::MemberSlot| {
                if let Some(suspicion) = &mut slot.suspicion {
                    suspicion.postpone(now, stall);
                }
            };
            self.table.change(id, |n| n, postpone);
            let deadline = self.table[id]
                .suspicion
                .as_ref()
                .expect("a filed suspicion runs")
                .deadline();
            self.suspicions.insert((deadline, id));
        }
    }

    /// Repeats the suspicions that only this member holds, and leaves time to refute them.
    ///
    /// Others have lost contact with this member, so they may never have heard them. Once it is alive again they would
    /// believe its verdict.
    pub(super) fn repeat_own_suspicions(&mut self, now: Instant) {
        let tuning = &self.setup.tuning;
        let members = self.table.alive_count();
        let earliest = now + shortest(tuning.suspicion_mult, members, tuning.probe_interval);
        let own_name = self.setup.name.clone();

        for (deadline, id) in self.suspicions.clone() {
            let slot = &self.table[id];
            let mut suspicion = slot.suspicion.clone().expect("a filed suspicion runs");
            if suspicion.accusers() != std::slice::from_ref(&own_name) {
                continue;
            }

            let claim = Claim {
                kind: ClaimKind::Suspect,
                about: slot.profile.name.clone(),
                incarnation: slot.incarnation,
                by: own_name.clone(),
            };
            suspicion.postpone(now, earliest.max(deadline).since(deadline));

            self.unfile(id);
            self.suspicions.insert((suspicion.deadline(), id));
            self.table
                .change(id, |n| n, |slot| slot.suspicion = Some(suspicion));
            self.broadcast_claim(now, claim);
        }
    }

    pub(super) fn unfile(&mut self, id: SlotId) {
        if let Some(suspicion) = &self.table[id].suspicion {
            self.suspicions.remove(&(suspicion.deadline(), id));
        }
    }

    /// The originator of a claim, unless that is the member itself.
    fn witness(&self, id: SlotId, by: &NodeName) -> Vec<NodeName> {
        if self.table[id].profile.name == *by {
            Vec::new()
        } else {
            vec![by.clone()]
        }
    }

    fn wake_prober(&mut self, now: Instant) {
        if self.table.live().len() == 1 {
            self.timers.probe = self.timers.probe.max(now);
        }
    }

    pub(super) fn event(&mut self, id: SlotId, kind: EventKind, by: Vec<NodeName>) {
        let member = self.table[id].member();
        self.output(GossipOutput::Event(MemberEvent { kind, member, by }));
    }
}
