//! Name conflicts: decides when a new node may take the name of an existing member.
//!
//! A killed pod is back within a second, with the same name, an empty disk and a new address. But a live member must
//! never lose its name, and silence is no proof of death: we may be partitioned, or the holder may be stalled. A
//! refused connection is proof, so the holder is dialed as soon as its name is claimed. If it has been declared failed
//! and its host then refuses the connection, the claimant is contacted and gets the name. Without that proof the name
//! is released after `dead_node_reclaim`, as in Consul.

use super::IdentityConflict;
use super::machine::Gossip;
use super::member::Profile;
use super::packet::{Alive, ClaimKind, Rumor};
use super::sync::StreamPurpose;
use super::table::{ProbeVerdict, SlotId};
use muster_model::{Instant, NodeName};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Limit on tracked claimants. Further ones wait for `dead_node_reclaim`.
const MAX_CLAIMANTS: usize = 256;

/// How long a silent claimant is remembered. A rejected node retries within 30 s.
const REMEMBERED: Duration = Duration::from_secs(90);

/// Minimum time between dials of a holder for one claimant, in probe intervals.
const ASK_AGAIN_PROBES: u32 = 5;

/// What is known of the holder since its name was claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HolderStatus {
    /// Not dialed yet, or no response.
    Unknown,
    /// Its host refused a connection at this time.
    Gone(Instant),
    /// It responded, so two nodes share a name. The claimant must not get it during a short outage of the holder.
    Lives,
}

/// A node that claims another member's name.
#[derive(Debug)]
struct Claimant {
    alive: Alive,
    heard: Instant,
    holder: SocketAddr,
    holder_status: HolderStatus,
    /// Whether it has contacted this member itself. A rumor may be about an address that is long gone.
    is_direct: bool,
    asked: Option<Instant>,
    /// When the claim is next checked.
    due: Option<Instant>,
}

/// All claimants, by name and address.
#[derive(Debug, Default)]
pub(super) struct Claimants(BTreeMap<(NodeName, SocketAddr), Claimant>);

impl Claimants {
    /// When the next claim is due to be checked.
    pub fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(|claimant| claimant.due).min()
    }

    /// Schedules a check of all claims to `name`, after its holder's state changed.
    pub fn recheck(&mut self, now: Instant, name: &NodeName) {
        self.of(name).for_each(|claimant| claimant.due = Some(now));
    }

    fn of(&mut self, name: &NodeName) -> impl Iterator<Item = &mut Claimant> {
        let name = name.clone();
        self.0
            .iter_mut()
            .filter(move |((claimed, _), _)| *claimed == name)
            .map(|(_, claimant)| claimant)
    }

    /// Whether the host at `holder` has refused a connection after `since`.
    pub fn outlived(&self, claimant: &Profile, holder: SocketAddr, since: Instant) -> bool {
        let claimant = self
            .0
            .get(&(claimant.name.clone(), claimant.addr))
            .filter(|claimant| claimant.holder == holder);
        claimant.is_some_and(
            |claimant| matches!(claimant.holder_status, HolderStatus::Gone(at) if at >= since),
        )
    }

    /// Notes that the claimant itself has asked to join.
    pub fn note_direct(&mut self, profile: &Profile) {
        if let Some(claimant) = self.0.get_mut(&(profile.name.clone(), profile.addr)) {
            claimant.is_direct = true;
        }
    }

    /// Drops claims that were granted or have expired.
    fn forget(&mut self, now: Instant, holders: impl Fn(&NodeName) -> Option<SocketAddr>) {
        self.0.retain(|(name, addr), claimant| {
            now.since(claimant.heard) < REMEMBERED && holders(name) != Some(*addr)
        });
    }

    pub fn check_invariants(&self) {
        assert!(self.0.len() <= MAX_CLAIMANTS, "claimants are bounded");
    }
}

impl Gossip {
    /// Records a claim to the name of member `id` from another address that cannot be granted yet.
    pub(super) fn contest(&mut self, now: Instant, id: SlotId, alive: Alive) {
        let holder = self.table[id].profile.addr;
        let key = (alive.profile.name.clone(), alive.profile.addr);
        let backoff = self.setup.tuning.probe_interval * ASK_AGAIN_PROBES;
        let table = &self.table;
        self.claimants.forget(now, |name| {
            table.find(name).map(|id| table[id].profile.addr)
        });
        if self.claimants.0.len() >= MAX_CLAIMANTS && !self.claimants.0.contains_key(&key) {
            return;
        }
        let fresh = Claimant {
            alive: alive.clone(),
            heard: now,
            holder,
            holder_status: HolderStatus::Unknown,
            is_direct: false,
            asked: None,
            due: None,
        };
        let claimant = self.claimants.0.entry(key).or_insert(fresh);
        if claimant.holder != holder {
            (claimant.holder, claimant.holder_status, claimant.asked) =
                (holder, HolderStatus::Unknown, None);
        }
        (claimant.alive, claimant.heard) = (alive, now);
        let next = claimant.asked.map_or(now, |at| (at + backoff).max(now));
        claimant.due = Some(claimant.due.map_or(next, |due| due.min(next)));
    }

    /// Checks the claims that are due.
    pub(super) fn claimants_due(&mut self, now: Instant) {
        if self.claimants.deadline().is_none_or(|at| at > now) {
            return;
        }
        let table = &self.table;
        self.claimants.forget(now, |name| {
            table.find(name).map(|id| table[id].profile.addr)
        });
        let due = self
            .claimants
            .0
            .iter()
            .filter(|(_, claimant)| claimant.due.is_some_and(|at| at <= now));
        let due: Vec<(NodeName, SocketAddr)> = due.map(|(key, _)| key.clone()).collect();
        for key in due {
            self.check_claim(now, &key);
        }
    }

    fn check_claim(&mut self, now: Instant, key: &(NodeName, SocketAddr)) {
        let Some(claimant) = self.claimants.0.get_mut(key) else {
            return;
        };
        let alive = claimant.alive.clone();
        let backoff = self.setup.tuning.probe_interval * ASK_AGAIN_PROBES;
        let holder = self.table.find(&key.0);
        let dead = holder.is_none_or(|id| self.table[id].life == ProbeVerdict::Dead);
        // While the holder is alive, it is enough to recheck on the claimant's next message or the holder's death.
        claimant.due = dead.then_some(now + backoff);
        let Some(id) = holder.filter(|id| !self.may_take_over(now, *id, &alive)) else {
            return self.call_back(now, &alive);
        };
        let profile = self.table[id].profile.clone();
        if let Some(claimant) = self.claimants.0.get_mut(key) {
            claimant.asked = Some(now);
        }
        // Two live processes cannot share an address: if another member is alive there, the holder is gone.
        let followed = self.table.iter().any(|slot| {
            slot.life == ProbeVerdict::Alive
                && slot.profile.addr == profile.addr
                && slot.profile.name != key.0
        });
        if followed {
            self.holder_is_silent(now, &key.0, profile.addr);
            return self.holder_is_gone(now, &key.0, profile.addr);
        }
        self.dial(
            profile.addr,
            StreamPurpose::AskHolder {
                name: key.0.clone(),
                addr: profile.addr,
            },
        );
    }

    /// Notifies a rejected claimant that the name is free: syncs with it and sends the claim that it has to refute.
    fn call_back(&mut self, now: Instant, alive: &Alive) {
        self.contradict(now, &alive.profile);
        self.dial(alive.profile.addr, StreamPurpose::Rejoin);
    }

    /// Handles a holder that did not answer at `addr`. A claimant with its node ID is the same node, which has moved.
    pub(super) fn holder_is_silent(&mut self, now: Instant, name: &NodeName, addr: SocketAddr) {
        let Some(node) = self.member(name).and_then(|holder| holder.profile.id()) else {
            return;
        };
        let same_node = self.claimants.of(name).filter(|claimant| {
            claimant.holder == addr && claimant.alive.profile.id() == Some(node)
        });
        let Some(claimant) = same_node.max_by_key(|claimant| claimant.heard) else {
            return;
        };

        claimant.holder_status = HolderStatus::Gone(now);
        let is_waiting = claimant.is_direct;
        let alive = claimant.alive.clone();

        let may_move = self
            .table
            .find(name)
            .is_some_and(|id| self.may_take_over(now, id, &alive));
        if may_move && self.handle_alive(now, alive.clone(), None).is_ok() && is_waiting {
            self.call_back(now, &alive);
        }
    }

    /// Handles a refused connection to `addr`, the address of the member `name`.
    pub(super) fn holder_is_gone(&mut self, now: Instant, name: &NodeName, addr: SocketAddr) {
        let Some(id) = self
            .table
            .find(name)
            .filter(|id| self.table[*id].profile.addr == addr)
        else {
            return;
        };
        let mut claimed = false;
        for claimant in self.claimants.of(name).filter(|claimant| {
            claimant.holder == addr && claimant.holder_status != HolderStatus::Lives
        }) {
            claimant.holder_status = HolderStatus::Gone(now);
            claimed = true;
        }
        match self.table[id].life {
            ProbeVerdict::Dead if claimed => self.claimants.recheck(now, name),
            ProbeVerdict::Alive | ProbeVerdict::Suspect if claimed => {
                // Other members may still reach it, so it gets the minimum suspicion timeout to refute.
                let (incarnation, by) = (self.table[id].incarnation, self.setup.name.clone());
                self.apply_claim(now, id, ClaimKind::Suspect, incarnation, &by);
                self.hasten_suspicion(now, id);
            }
            ProbeVerdict::Dead | ProbeVerdict::Alive | ProbeVerdict::Suspect => {}
        }
    }

    /// Handles a response from the holder at `addr`. Holder and claimants are notified of each other, since only an
    /// operator can resolve the conflict.
    pub(super) fn holder_lives(&mut self, now: Instant, name: &NodeName, addr: SocketAddr) {
        let Some(id) = self
            .table
            .find(name)
            .filter(|id| self.table[*id].profile.addr == addr)
        else {
            return;
        };
        let holder = Rumor::Alive(Alive {
            profile: self.table[id].profile.clone(),
            incarnation: self.table[id].incarnation,
        });
        let node = self.table[id].profile.id();
        let mut clones = Vec::new();
        let mut claims = Vec::new();
        for claimant in self
            .claimants
            .of(name)
            .filter(|claimant| claimant.holder == addr)
        {
            claimant.holder_status = HolderStatus::Lives;
            claims.push(claimant.alive.clone());
            if claimant.is_direct && node.is_some() && claimant.alive.profile.id() == node {
                clones.push(claimant.alive.profile.addr);
            }
        }
        for claimant in clones {
            let conflict = IdentityConflict::Cloned {
                name: name.clone(),
                holder: addr,
                claimant,
            };
            self.report(now, &conflict.into());
        }
        for alive in claims
            .into_iter()
            .filter(|_| self.reply_limit.allows(now))
            .collect::<Vec<_>>()
        {
            let claimant = alive.profile.addr;
            self.transmit(addr, None, Some(&Rumor::Alive(alive)));
            self.transmit(claimant, None, Some(&holder));
        }
    }
}
