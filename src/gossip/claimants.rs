//! Newcomers whose name is taken, and whether its holder is dead.
//!
//! A pod that was killed is back within a second: under its name, with an empty disk and at a new address. But a living
//! member must never lose its name to a newcomer, and silence proves nothing: it may be us who are cut off, or the
//! holder may only stand still. What does prove something is the word of the machine at the holder's address that
//! nobody listens there. So it is asked as soon as the name is claimed. A member that has failed by the pool's
//! judgement, and whose machine says so afterwards, is known to be dead: the newcomer is called back, and has the name.
//! Without that proof the name is free after `dead_node_reclaim`, as in Consul.

use super::machine::Gossip;
use super::member::Profile;
use super::packet::{Alive, ClaimKind, Rumor};
use super::sync::StreamPurpose;
use super::table::{Liveness, SlotId};
use crate::model::{Instant, NodeName};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Claimants remembered at once. Further ones wait for `dead_node_reclaim`.
const MAX_CLAIMANTS: usize = 256;

/// How long a claimant is remembered that is not heard of again: whoever was turned away tries again within half a
/// minute.
const REMEMBERED: Duration = Duration::from_secs(90);

/// A holder is asked at most once in so many probe intervals for each claimant.
const ASK_AGAIN_PROBES: u32 = 5;

/// What is known of the holder since its name was claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HolderStatus {
    /// Nothing: it was not asked yet, or there was no answer at all.
    Unknown,
    /// Its machine said at that time that nobody listens at its address.
    Gone(Instant),
    /// It answered. So there are two nodes with one name, and the claimant must not get it from a short outage of the
    /// other.
    Lives,
}

/// Somebody who claims a name that another member has.
#[derive(Debug)]
struct Claimant {
    alive: Alive,
    heard: Instant,
    holder: SocketAddr,
    holder_status: HolderStatus,
    asked: Option<Instant>,
    /// When its claim is looked at again.
    due: Option<Instant>,
}

/// All of them, by name and by the address they claim it from.
#[derive(Debug, Default)]
pub(super) struct Claimants(BTreeMap<(NodeName, SocketAddr), Claimant>);

impl Claimants {
    /// When the first claim is to be looked at.
    pub fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(|claimant| claimant.due).min()
    }

    /// The holder of `name` was found dead, or more is known of it: all claims to it are looked at again.
    pub fn recheck(&mut self, now: Instant, name: &NodeName) {
        self.of(name).for_each(|claimant| claimant.due = Some(now));
    }

    fn of(&mut self, name: &NodeName) -> impl Iterator<Item = &mut Claimant> {
        let name = name.clone();
        self.0.iter_mut().filter(move |((claimed, _), _)| *claimed == name).map(|(_, claimant)| claimant)
    }

    /// Whether the machine at `holder` has said, after `since`, that the member of this name is gone.
    pub fn outlived(&self, claimant: &Profile, holder: SocketAddr, since: Instant) -> bool {
        let claimant = self.0.get(&(claimant.name.clone(), claimant.addr)).filter(|claimant| claimant.holder == holder);
        claimant.is_some_and(|claimant| matches!(claimant.holder_status, HolderStatus::Gone(at) if at >= since))
    }

    /// Drops the claims of those who have the name now, and of those who were not heard of for long.
    fn forget(&mut self, now: Instant, holders: impl Fn(&NodeName) -> Option<SocketAddr>) {
        self.0.retain(|(name, addr), claimant| now.since(claimant.heard) < REMEMBERED && holders(name) != Some(*addr));
    }

    pub fn check_invariants(&self) {
        assert!(self.0.len() <= MAX_CLAIMANTS, "claimants are bounded");
    }
}

impl Gossip {
    /// Somebody claims the name of member `id` from another place, and may not have it yet.
    pub(super) fn contest(&mut self, now: Instant, id: SlotId, alive: Alive) {
        let holder = self.table[id].profile.addr;
        let key = (alive.profile.name.clone(), alive.profile.addr);
        let pause = self.setup.tuning.probe_interval * ASK_AGAIN_PROBES;
        let table = &self.table;
        self.claimants.forget(now, |name| table.find(name).map(|id| table[id].profile.addr));
        if self.claimants.0.len() >= MAX_CLAIMANTS && !self.claimants.0.contains_key(&key) {
            return;
        }
        let fresh = Claimant { alive: alive.clone(), heard: now, holder, holder_status: HolderStatus::Unknown, asked: None, due: None };
        let claimant = self.claimants.0.entry(key).or_insert(fresh);
        if claimant.holder != holder {
            (claimant.holder, claimant.holder_status, claimant.asked) = (holder, HolderStatus::Unknown, None);
        }
        (claimant.alive, claimant.heard) = (alive, now);
        let next = claimant.asked.map_or(now, |at| (at + pause).max(now));
        claimant.due = Some(claimant.due.map_or(next, |due| due.min(next)));
    }

    /// Looks at the claims whose time has come.
    pub(super) fn claimants_due(&mut self, now: Instant) {
        if self.claimants.deadline().is_none_or(|at| at > now) {
            return;
        }
        let table = &self.table;
        self.claimants.forget(now, |name| table.find(name).map(|id| table[id].profile.addr));
        let due = self.claimants.0.iter().filter(|(_, claimant)| claimant.due.is_some_and(|at| at <= now));
        let due: Vec<(NodeName, SocketAddr)> = due.map(|(key, _)| key.clone()).collect();
        for key in due {
            self.check_claim(now, &key);
        }
    }

    fn check_claim(&mut self, now: Instant, key: &(NodeName, SocketAddr)) {
        let Some(claimant) = self.claimants.0.get_mut(key) else { return };
        let alive = claimant.alive.clone();
        let pause = self.setup.tuning.probe_interval * ASK_AGAIN_PROBES;
        let holder = self.table.find(&key.0);
        let dead = holder.is_none_or(|id| self.table[id].life == Liveness::Dead);
        // While the holder counts as alive, the next word of the claimant, or the holder's death, is soon enough.
        claimant.due = dead.then_some(now + pause);
        let Some(id) = holder.filter(|id| !self.may_take_over(now, *id, &alive)) else { return self.call_back(now, &alive) };
        let profile = self.table[id].profile.clone();
        if let Some(claimant) = self.claimants.0.get_mut(key) {
            claimant.asked = Some(now);
        }
        // Two living processes cannot share an address: if another member answers there, the holder does not.
        let followed =
            self.table.iter().any(|slot| slot.life == Liveness::Alive && slot.profile.addr == profile.addr && slot.profile.name != key.0);
        if followed {
            return self.holder_is_gone(now, &key.0, profile.addr);
        }
        self.dial(profile.addr, StreamPurpose::AskHolder { name: key.0.clone(), addr: profile.addr });
    }

    /// The name is free: whoever was turned away is told, by a sync and by our opinion of the name, which it has to
    /// outdo.
    fn call_back(&mut self, now: Instant, alive: &Alive) {
        self.contradict(now, &alive.profile);
        self.dial(alive.profile.addr, StreamPurpose::Rejoin);
    }

    /// The machine at `addr` says that nobody listens there, where the member of this name was.
    pub(super) fn holder_is_gone(&mut self, now: Instant, name: &NodeName, addr: SocketAddr) {
        let Some(id) = self.table.find(name).filter(|id| self.table[*id].profile.addr == addr) else { return };
        let mut claimed = false;
        for claimant in self.claimants.of(name).filter(|claimant| claimant.holder == addr && claimant.holder_status != HolderStatus::Lives)
        {
            claimant.holder_status = HolderStatus::Gone(now);
            claimed = true;
        }
        match self.table[id].life {
            Liveness::Dead if claimed => self.claimants.recheck(now, name),
            Liveness::Alive | Liveness::Suspect if claimed => {
                // Others may reach it where we do not. It has the shortest suspicion's time to let us know.
                let (incarnation, by) = (self.table[id].incarnation, self.setup.name.clone());
                self.apply_claim(now, id, ClaimKind::Suspect, incarnation, &by);
                self.hasten_suspicion(now, id);
            }
            Liveness::Dead | Liveness::Alive | Liveness::Suspect => {}
        }
    }

    /// The member of this name answered at `addr`. It and those who claim its name are told of each other, for an
    /// operator has to end this.
    pub(super) fn holder_lives(&mut self, now: Instant, name: &NodeName, addr: SocketAddr) {
        let Some(id) = self.table.find(name).filter(|id| self.table[*id].profile.addr == addr) else { return };
        let holder = Rumor::Alive(Alive { profile: self.table[id].profile.clone(), incarnation: self.table[id].incarnation });
        let mut claims = Vec::new();
        for claimant in self.claimants.of(name).filter(|claimant| claimant.holder == addr) {
            claimant.holder_status = HolderStatus::Lives;
            claims.push(claimant.alive.clone());
        }
        for alive in claims.into_iter().filter(|_| self.reply_limit.allows(now)).collect::<Vec<_>>() {
            let claimant = alive.profile.addr;
            self.transmit(addr, None, Some(&Rumor::Alive(alive)));
            self.transmit(claimant, None, Some(&holder));
        }
    }
}
