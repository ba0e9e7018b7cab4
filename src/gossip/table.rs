//! The member table. Lookup by name fingerprint, round-robin probing and bucket fingerprints all work without a scan.

use super::frame::{Digest, LastingCondition, MemberRow};
use super::hash::{fingerprint, mix};
use super::member::{Doubt, Member, MemberStatus, Profile, Versions};
use super::suspicion::Suspicion;
use muster_model::{Instant, NodeId, NodeName, codec};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Maximum members, so that all digests fit in one frame. Departed members make room, and then nodes are refused.
pub const MAX_MEMBERS: usize = 32_768;

/// Buckets a sync compares before it compares members.
pub const BUCKETS: usize = 64;

const BUCKET_SHIFT: u32 = 64 - BUCKETS.trailing_zeros();

/// Index of a member's slot, valid until the member is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SlotId(u32);

impl SlotId {
    /// The local node's slot.
    pub const SELF: SlotId = SlotId(0);

    fn at(self) -> usize {
        self.0 as usize
    }
}

/// The failure detector's verdict on a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeVerdict {
    Alive,
    Suspect,
    Dead,
}

/// Whether a member has announced a leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LeaveIntent {
    Stay,
    Leave,
}

/// How long dead members are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Retention {
    pub failed: Duration,
    pub left: Duration,
}

impl Retention {
    pub fn of(self, mark: LastingCondition) -> Duration {
        match mark {
            LastingCondition::Failed => self.failed,
            LastingCondition::Left => self.left,
            LastingCondition::Here | LastingCondition::Leaving => Duration::MAX,
        }
    }
}

#[derive(Debug)]
pub(super) struct MemberSlot {
    pub profile: Arc<Profile>,
    pub name_hash: u64,
    profile_hash: u32,
    pub incarnation: u64,
    pub life: ProbeVerdict,
    pub intent: LeaveIntent,
    /// When `life` or `intent` last changed here.
    pub since: Instant,
    /// When it last came back after being dead here.
    pub returned: Option<Instant>,
    /// When the member is reaped, if dead.
    pub expires: Instant,
    pub suspicion: Option<Box<Suspicion>>,
    /// Index in `live` or `gone`. Unused for the local node.
    place: u32,
}

impl MemberSlot {
    pub fn mark(&self) -> LastingCondition {
        match (self.life, self.intent) {
            (ProbeVerdict::Alive | ProbeVerdict::Suspect, LeaveIntent::Stay) => {
                LastingCondition::Here
            }
            (ProbeVerdict::Alive | ProbeVerdict::Suspect, LeaveIntent::Leave) => {
                LastingCondition::Leaving
            }
            (ProbeVerdict::Dead, LeaveIntent::Stay) => LastingCondition::Failed,
            (ProbeVerdict::Dead, LeaveIntent::Leave) => LastingCondition::Left,
        }
    }

    pub fn digest(&self) -> Digest {
        Digest {
            name: self.name_hash,
            incarnation: self.incarnation,
            mark: self.mark(),
            profile: self.profile_hash,
        }
    }

    pub fn row(&self, now: Instant, memory: Retention) -> MemberRow {
        let mark = self.mark();
        let age = memory
            .of(mark)
            .saturating_sub(self.expires.since(now))
            .as_secs();
        let age = if self.life == ProbeVerdict::Dead {
            u32::try_from(age).unwrap_or(u32::MAX)
        } else {
            0
        };
        MemberRow {
            profile: self.profile.clone(),
            incarnation: self.incarnation,
            mark,
            age,
        }
    }

    pub fn member(&self) -> Member {
        let status = match self.mark() {
            LastingCondition::Here => MemberStatus::Alive,
            LastingCondition::Leaving => MemberStatus::Leaving,
            LastingCondition::Failed => MemberStatus::Failed,
            LastingCondition::Left => MemberStatus::Left,
        };
        let doubt = if self.life == ProbeVerdict::Suspect {
            Doubt::Suspected
        } else {
            Doubt::Trusted
        };
        Member {
            profile: self.profile.clone(),
            status,
            doubt,
            incarnation: self.incarnation,
        }
    }

    /// Whether the member may still be running and does not support checksummed datagrams.
    fn is_older(&self) -> bool {
        self.profile.versions.max < Versions::CHECKSUMS && self.mark() != LastingCondition::Left
    }

    /// Its place in the order of eviction. A dead server has none: forgetting it would remove it from Raft.
    fn eviction_rank(&self, id: SlotId) -> Option<EvictionRank> {
        let is_evictable =
            id != SlotId::SELF && self.life == ProbeVerdict::Dead && !self.profile.is_server();
        is_evictable.then_some((self.intent == LeaveIntent::Stay, self.expires, id))
    }

    fn sum(&self) -> u64 {
        let mark = self.mark() as u64;
        mix(self.name_hash
            ^ mix(self.incarnation.wrapping_mul(4).wrapping_add(mark))
            ^ mix(u64::from(self.profile_hash)))
    }
}

/// Members that have left go before failed ones, which may return. Of each kind the oldest goes first.
type EvictionRank = (bool, Instant, SlotId);

/// Fingerprint of a name, as digests carry it.
pub(super) fn name_hash(name: &NodeName) -> u64 {
    fingerprint(name.as_str().as_bytes())
}

pub(super) fn profile_hash(profile: &Profile) -> u32 {
    let mut bytes = Vec::with_capacity(256);
    codec::encode_compact_into(&mut bytes, 0, profile);
    fingerprint(&bytes) as u32
}

fn bucket_of(name_hash: u64) -> usize {
    (name_hash >> BUCKET_SHIFT) as usize
}

/// Why a member could not be inserted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdmissionError {
    /// [`MAX_MEMBERS`] are known.
    Full,
    /// Its name fingerprint collides with another member's.
    Collision,
}

/// All known members. The local node is [`SlotId::SELF`] and is in neither `live` nor `gone`.
#[derive(Debug)]
pub(super) struct MemberTable {
    slots: Vec<Option<MemberSlot>>,
    free: Vec<SlotId>,
    by_name: BTreeMap<u64, SlotId>,
    by_id: BTreeMap<NodeId, SlotId>,
    /// Remote members that are not dead, in the order of the current probe round.
    live: Vec<SlotId>,
    /// Position of the probe round in `live`.
    cursor: usize,
    /// Dead remote members.
    gone: Vec<SlotId>,
    /// How many of `gone` have failed; the rest has left.
    failed: usize,
    evictable: BTreeSet<EvictionRank>,
    /// The members that have changed since [`MemberTable::take_changed`]. `None` until that is first called.
    changed: Option<BTreeSet<NodeName>>,
    /// How many members would drop a datagram with a checksum.
    older: usize,
    /// How many would drop one with a label.
    unlabelled: usize,
    sums: [u64; BUCKETS],
    revision: u64,
    lasting: u64,
}

impl MemberTable {
    pub fn new(own: Profile, incarnation: u64, now: Instant) -> MemberTable {
        let slot = MemberSlot {
            name_hash: name_hash(&own.name),
            profile_hash: profile_hash(&own),
            profile: own.into(),
            incarnation,
            life: ProbeVerdict::Alive,
            intent: LeaveIntent::Stay,
            since: now,
            expires: Instant::from_nanos(u64::MAX),
            returned: None,
            suspicion: None,
            place: 0,
        };
        let mut sums = [0; BUCKETS];
        sums[bucket_of(slot.name_hash)] = slot.sum();
        let by_id = slot
            .profile
            .id()
            .map(|id| (id, SlotId::SELF))
            .into_iter()
            .collect();
        let by_name = BTreeMap::from([(slot.name_hash, SlotId::SELF)]);
        let (slots, free, live, gone) = (vec![Some(slot)], Vec::new(), Vec::new(), Vec::new());
        MemberTable {
            slots,
            free,
            by_name,
            by_id,
            live,
            cursor: 0,
            gone,
            failed: 0,
            evictable: BTreeSet::new(),
            changed: None,
            older: 0,
            unlabelled: 0,
            sums,
            revision: 0,
            lasting: 0,
        }
    }

    pub fn own(&self) -> &MemberSlot {
        &self[SlotId::SELF]
    }

    pub fn find(&self, name: &NodeName) -> Option<SlotId> {
        let id = *self.by_name.get(&name_hash(name))?;
        (self[id].profile.name == *name).then_some(id)
    }

    pub fn find_hash(&self, name_hash: u64) -> Option<SlotId> {
        self.by_name.get(&name_hash).copied()
    }

    pub fn find_id(&self, id: NodeId) -> Option<SlotId> {
        self.by_id.get(&id).copied()
    }

    /// All members, including the local node, by name fingerprint.
    pub fn iter(&self) -> impl Iterator<Item = &MemberSlot> {
        self.by_name.values().map(|id| &self[*id])
    }

    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn live(&self) -> &[SlotId] {
        &self.live
    }

    pub fn gone(&self) -> &[SlotId] {
        &self.gone
    }

    /// Members alive, suspected or leaving, including the local node.
    pub fn alive_count(&self) -> usize {
        self.live.len() + usize::from(self.own().life != ProbeVerdict::Dead)
    }

    pub fn failed_count(&self) -> usize {
        self.failed
    }

    /// The departed member that must be forgotten before another can be inserted, if the table is full.
    pub fn next_to_evict(&self) -> Option<SlotId> {
        let (_, _, id) = self.evictable.first()?;
        (self.len() >= MAX_MEMBERS).then_some(*id)
    }

    /// The names of the members that were inserted, changed or removed since the last call. `None` at the first.
    pub fn take_changed(&mut self) -> Option<BTreeSet<NodeName>> {
        self.changed.replace(BTreeSet::new())
    }

    fn note_change(&mut self, name: &NodeName) {
        self.revision += 1;
        if let Some(changed) = &mut self.changed {
            changed.insert(name.clone());
        }
    }

    /// The member at `addr`, preferably one that is not dead. It scans the table.
    pub fn find_addr(&self, addr: SocketAddr) -> Option<&MemberSlot> {
        self.iter()
            .filter(|slot| slot.profile.addr == addr)
            .max_by_key(|slot| slot.life != ProbeVerdict::Dead)
    }

    /// Whether the agent at `addr` reads labels. An unknown one is taken to, if all members do.
    pub fn reads_labels_at(&self, addr: SocketAddr) -> bool {
        self.unlabelled == 0
            || self
                .find_addr(addr)
                .is_some_and(|slot| slot.profile.versions.reads_labels())
    }

    pub fn all_read_checksums(&self) -> bool {
        self.older == 0
    }

    /// Changes whenever any [`Member`] does.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Changes whenever the digests do.
    pub fn lasting(&self) -> u64 {
        self.lasting
    }

    pub fn sums(&self) -> &[u64; BUCKETS] {
        &self.sums
    }

    /// Fingerprint of everything in the digests.
    pub fn root(&self) -> u64 {
        self.sums.iter().fold(self.len() as u64, |root, sum| {
            mix(root ^ *sum).wrapping_add(1)
        })
    }

    /// The members of one bucket, by name fingerprint.
    pub fn bucket(&self, bucket: usize) -> impl Iterator<Item = &MemberSlot> {
        self.by_name
            .range(bucket_range(bucket))
            .map(|(_, id)| &self[*id])
    }

    /// Adds a new member. `at` picks its position in the probe round, so that rounds stay random. `times` are
    /// [`MemberSlot::since`] and [`MemberSlot::expires`].
    pub fn insert(
        &mut self,
        profile: Arc<Profile>,
        incarnation: u64,
        mark: LastingCondition,
        times: (Instant, Instant),
        at: impl FnOnce(usize) -> usize,
    ) -> Result<SlotId, AdmissionError> {
        let name_hash = name_hash(&profile.name);
        if self.by_name.contains_key(&name_hash) {
            return Err(AdmissionError::Collision);
        }
        if self.len() >= MAX_MEMBERS {
            return Err(AdmissionError::Full);
        }
        let (life, intent) = split(mark);
        let profile_hash = profile_hash(&profile);
        let (since, expires) = times;
        let slot = MemberSlot {
            profile,
            name_hash,
            profile_hash,
            incarnation,
            life,
            intent,
            since,
            expires,
            returned: None,
            suspicion: None,
            place: 0,
        };
        let id = self.free.pop().unwrap_or(SlotId(self.slots.len() as u32));
        if id.at() == self.slots.len() {
            self.slots.push(None);
        }
        self.sums[bucket_of(name_hash)] = self.sums[bucket_of(name_hash)].wrapping_add(slot.sum());
        self.older += usize::from(slot.is_older());
        self.unlabelled += usize::from(!slot.profile.versions.reads_labels());
        self.claim_id(&slot.profile, id);
        self.evictable.extend(slot.eviction_rank(id));
        self.note_change(&slot.profile.name);
        self.slots[id.at()] = Some(slot);
        self.by_name.insert(name_hash, id);
        self.enlist(id, at);
        self.lasting += 1;
        Ok(id)
    }

    /// Removes a dead member.
    pub fn remove(&mut self, id: SlotId) -> MemberSlot {
        assert!(
            id != SlotId::SELF && self[id].life == ProbeVerdict::Dead,
            "only the dead are forgotten"
        );
        self.delist(id);
        let slot = self.slots[id.at()]
            .take()
            .expect("ids in use point at members");
        let sum = &mut self.sums[bucket_of(slot.name_hash)];
        *sum = sum.wrapping_sub(slot.sum());
        self.older -= usize::from(slot.is_older());
        self.unlabelled -= usize::from(!slot.profile.versions.reads_labels());
        self.by_name.remove(&slot.name_hash);
        self.release_id(&slot.profile, id);
        if let Some(rank) = slot.eviction_rank(id) {
            self.evictable.remove(&rank);
        }
        self.free.push(id);
        self.note_change(&slot.profile.name);
        self.lasting += 1;
        slot
    }

    /// Modifies a member and updates fingerprints, lists and indexes. `at` is as in [`MemberTable::insert`], and is
    /// used if the member revives.
    pub fn change(
        &mut self,
        id: SlotId,
        at: impl FnOnce(usize) -> usize,
        change: impl FnOnce(&mut MemberSlot),
    ) {
        let slot = self.slots[id.at()]
            .as_mut()
            .expect("ids in use point at members");
        let (sum, mark, profile) = (slot.sum(), slot.mark(), slot.profile.clone());
        self.older -= usize::from(slot.is_older());
        if let Some(rank) = slot.eviction_rank(id) {
            self.evictable.remove(&rank);
        }
        change(slot);
        self.evictable.extend(slot.eviction_rank(id));
        self.older += usize::from(slot.is_older());
        assert_eq!(slot.profile.name, profile.name, "a member keeps its name");
        if !Arc::ptr_eq(&profile, &slot.profile) {
            slot.profile_hash = profile_hash(&slot.profile);
        }
        let (new_sum, new_mark, new_profile) = (slot.sum(), slot.mark(), slot.profile.clone());
        let total = &mut self.sums[bucket_of(self[id].name_hash)];
        *total = total.wrapping_sub(sum).wrapping_add(new_sum);
        if !Arc::ptr_eq(&profile, &new_profile) {
            self.unlabelled -= usize::from(!profile.versions.reads_labels());
            self.unlabelled += usize::from(!new_profile.versions.reads_labels());
            self.release_id(&profile, id);
            self.claim_id(&new_profile, id);
        }
        self.relist(id, mark, new_mark, at);
        self.note_change(&profile.name);
        self.lasting += u64::from(sum != new_sum);
    }

    fn relist(
        &mut self,
        id: SlotId,
        old: LastingCondition,
        new: LastingCondition,
        at: impl FnOnce(usize) -> usize,
    ) {
        if id == SlotId::SELF || old == new {
            return;
        }
        match (
            split(old).0 == ProbeVerdict::Dead,
            split(new).0 == ProbeVerdict::Dead,
        ) {
            (false, false) => {}
            (true, true) => {
                self.failed -= usize::from(old == LastingCondition::Failed);
                self.failed += usize::from(new == LastingCondition::Failed);
            }
            (true, false) => {
                self.failed -= usize::from(old == LastingCondition::Failed);
                self.take_gone(self[id].place);
                self.enlist(id, at);
            }
            (false, true) => {
                self.take_live(self[id].place);
                self.enlist(id, at);
            }
        }
    }

    /// The next member to probe, each once per round. `reshuffle` starts a new round. `None` if there are no live
    /// peers.
    pub fn next_to_probe(&mut self, reshuffle: impl FnOnce(&mut [SlotId])) -> Option<SlotId> {
        if self.cursor >= self.live.len() {
            self.cursor = 0;
            reshuffle(&mut self.live);
            for place in 0..self.live.len() {
                self.set_place(self.live[place], place);
            }
        }
        let next = self.live.get(self.cursor).copied();
        self.cursor += usize::from(next.is_some());
        next
    }

    fn enlist(&mut self, id: SlotId, at: impl FnOnce(usize) -> usize) {
        if self[id].life == ProbeVerdict::Dead {
            self.failed += usize::from(self[id].intent == LeaveIntent::Stay);
            self.set_place(id, self.gone.len());
            self.gone.push(id);
            return;
        }
        let last = self.live.len();
        self.live.push(id);
        let place = at(last + 1).min(last);
        self.live.swap(place, last);
        self.set_place(self.live[last], last);
        self.set_place(id, place);
    }

    fn delist(&mut self, id: SlotId) {
        let (life, place) = (self[id].life, self[id].place);
        match life {
            ProbeVerdict::Dead => {
                self.failed -= usize::from(self[id].intent == LeaveIntent::Stay);
                self.take_gone(place);
            }
            ProbeVerdict::Alive | ProbeVerdict::Suspect => self.take_live(place),
        }
    }

    fn take_gone(&mut self, place: u32) {
        self.gone.swap_remove(place as usize);
        if let Some(moved) = self.gone.get(place as usize) {
            self.set_place(*moved, place as usize);
        }
    }

    /// Removes an entry of `live` without moving an unprobed member behind the cursor.
    fn take_live(&mut self, place: u32) {
        let mut hole = place as usize;
        if hole < self.cursor {
            self.cursor -= 1;
            self.live.swap(hole, self.cursor);
            self.set_place(self.live[hole], hole);
            hole = self.cursor;
        }
        self.live.swap_remove(hole);
        if let Some(moved) = self.live.get(hole) {
            self.set_place(*moved, hole);
        }
    }

    fn set_place(&mut self, id: SlotId, place: usize) {
        self.slots[id.at()]
            .as_mut()
            .expect("ids in use point at members")
            .place = place as u32;
    }

    /// Indexes a node ID. A live member takes precedence; otherwise the first one keeps it.
    fn claim_id(&mut self, profile: &Profile, id: SlotId) {
        let Some(node_id) = profile.id() else { return };
        let holder = self
            .by_id
            .get(&node_id)
            .and_then(|held| self.slots[held.at()].as_ref());
        if holder.is_none_or(|slot| slot.life == ProbeVerdict::Dead) {
            self.by_id.insert(node_id, id);
        }
    }

    fn release_id(&mut self, profile: &Profile, id: SlotId) {
        if let Some(node_id) = profile.id()
            && self.by_id.get(&node_id) == Some(&id)
        {
            self.by_id.remove(&node_id);
        }
    }

    pub fn check_invariants(&self) {
        assert_eq!(
            self.by_name.len(),
            1 + self.live.len() + self.gone.len(),
            "everybody but ourselves stands in one list"
        );
        assert!(self.cursor <= self.live.len() && self.len() <= MAX_MEMBERS);
        let lists = [
            (&self.live, [ProbeVerdict::Alive, ProbeVerdict::Suspect]),
            (&self.gone, [ProbeVerdict::Dead, ProbeVerdict::Dead]),
        ];
        for (list, lives) in lists {
            for (place, id) in list.iter().enumerate() {
                assert!(
                    self[*id].place as usize == place && lives.contains(&self[*id].life),
                    "members know their place"
                );
            }
        }
        let failed = self
            .gone
            .iter()
            .filter(|id| self[**id].mark() == LastingCondition::Failed)
            .count();
        assert_eq!(failed, self.failed, "the failed are counted");
        let ranks = self
            .gone
            .iter()
            .filter_map(|id| self[*id].eviction_rank(*id));
        assert_eq!(
            BTreeSet::from_iter(ranks),
            self.evictable,
            "the departed are ranked"
        );
        assert_eq!(
            self.iter().filter(|slot| slot.is_older()).count(),
            self.older,
            "members of an older release are counted"
        );
        for bucket in 0..BUCKETS {
            let sum = self
                .bucket(bucket)
                .fold(0u64, |sum, slot| sum.wrapping_add(slot.sum()));
            assert_eq!(sum, self.sums[bucket], "bucket {bucket} is summed up");
        }
        for slot in self.iter() {
            assert_eq!(
                slot.suspicion.is_some(),
                slot.life == ProbeVerdict::Suspect,
                "{} is suspected by a running suspicion",
                slot.profile.name
            );
        }
    }
}

impl std::ops::Index<SlotId> for MemberTable {
    type Output = MemberSlot;
    fn index(&self, id: SlotId) -> &MemberSlot {
        self.slots[id.at()]
            .as_ref()
            .expect("ids in use point at members")
    }
}

fn bucket_range(bucket: usize) -> RangeInclusive<u64> {
    let start = (bucket as u64) << BUCKET_SHIFT;
    start..=start + ((1 << BUCKET_SHIFT) - 1)
}

pub(super) fn split(mark: LastingCondition) -> (ProbeVerdict, LeaveIntent) {
    match mark {
        LastingCondition::Here => (ProbeVerdict::Alive, LeaveIntent::Stay),
        LastingCondition::Leaving => (ProbeVerdict::Alive, LeaveIntent::Leave),
        LastingCondition::Failed => (ProbeVerdict::Dead, LeaveIntent::Stay),
        LastingCondition::Left => (ProbeVerdict::Dead, LeaveIntent::Leave),
    }
}
