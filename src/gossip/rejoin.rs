//! Joining and reconnecting: explicit joins, members known before a restart, and failed members that may only be
//! partitioned. The last two are redialed continually, so that a split pool heals by itself.

use super::frame::LastingCondition;
use super::intents::RecentIntent;
use super::join_failure::JoinFailureKind;
use super::machine::{Gossip, GossipOutput};
use super::sync::StreamPurpose;
use super::table::{MemberSlot, SlotId};
use muster_model::Instant;
use muster_model::simulation::if_planted;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Maximum addresses per join; further ones are reported as failed.
const MAX_JOIN_ADDRS: usize = 256;

/// Maximum concurrent joins; further ones are reported as failed.
const MAX_JOINS: usize = 64;

/// Maximum addresses kept from before a restart. The rest are ignored: any one leads to the whole pool.
const MAX_REMEMBERED: usize = 1024;

/// Dials per interval while no member is reachable.
const ISOLATED_DIALS: usize = 3;

/// How many untried addresses are dialled in each probe interval.
const FIRST_DIALS: usize = 3;

/// Pending joins and reconnection state.
#[derive(Debug, Default)]
pub(super) struct Rejoin {
    /// Members known before the restart and not seen since, with the time at which to give up.
    remembered: BTreeMap<SocketAddr, Instant>,
    /// Those of them that `dial_untried` has not dialled yet.
    untried: Vec<SocketAddr>,
    /// When the next of those are dialled.
    pub next_first_dials: Option<Instant>,
    joins: BTreeMap<u64, Join>,
    outdone: Option<Instant>,
}

#[derive(Debug, Default)]
struct Join {
    pending: BTreeSet<SocketAddr>,
    contacted: usize,
    failures: Vec<(SocketAddr, String)>,
    kinds: BTreeMap<SocketAddr, JoinFailureKind>,
    has_name_conflict: bool,
}

impl Rejoin {
    /// Stops dialling a remembered address.
    pub fn give_up(&mut self, addr: SocketAddr) {
        self.remembered.remove(&addr);
    }

    /// Stops dialling all of them.
    pub fn give_up_all(&mut self) {
        self.remembered.clear();
    }

    /// Notes that a member has rejected a join because the name is taken.
    pub fn note_name_conflict(&mut self, ticket: u64) {
        if let Some(join) = self.joins.get_mut(&ticket) {
            join.has_name_conflict = true;
        }
    }

    /// Whether to refute another node with our name and ID: at most once per `pause`.
    pub fn may_outdo(&mut self, now: Instant, pause: Duration) -> bool {
        let allowed = self.outdone.is_none_or(|last| now.since(last) >= pause);
        if allowed {
            self.outdone = Some(now);
        }
        allowed
    }
}

impl Rejoin {
    pub fn check_invariants(&self) {
        assert!(self.joins.len() <= MAX_JOINS, "joins are bounded");
        assert!(
            self.remembered.len() <= MAX_REMEMBERED,
            "remembered addresses are bounded"
        );
        assert_eq!(
            self.untried.is_empty(),
            self.next_first_dials.is_none(),
            "untried addresses are dialled by a timer"
        );
    }
}

impl Gossip {
    pub(super) fn join(&mut self, ticket: u64, addrs: Vec<SocketAddr>) {
        let mut join = Join::default();
        let own = self.setup.addr;
        let wanted: BTreeSet<SocketAddr> =
            addrs.iter().copied().filter(|addr| *addr != own).collect();
        for (n, addr) in wanted.iter().enumerate() {
            let refused = if !self.departure.takes_part() {
                "this agent is leaving".to_owned()
            } else if let Some(conflict) = self.clone_conflict() {
                conflict.to_string()
            } else if self.rejoin.joins.len() >= MAX_JOINS {
                format!("{MAX_JOINS} joins are under way: try again later")
            } else if n >= MAX_JOIN_ADDRS {
                format!("more than {MAX_JOIN_ADDRS} addresses in one join")
            } else {
                join.pending.insert(*addr);
                continue;
            };
            join.failures.push((*addr, refused));
        }
        // A join that names only the local node succeeds.
        join.contacted = if wanted.is_empty() {
            addrs.len().min(1)
        } else {
            0
        };
        let pending = join.pending.clone();
        self.rejoin.joins.insert(ticket, join);
        for addr in pending {
            self.dial(addr, StreamPurpose::Join { ticket, addr });
        }
        self.settle_join(ticket);
    }

    /// Records the outcome for one address of a join.
    pub(super) fn join_outcome(
        &mut self,
        ticket: u64,
        addr: SocketAddr,
        outcome: Result<(), (JoinFailureKind, &str)>,
    ) {
        let Some(join) = self.rejoin.joins.get_mut(&ticket) else {
            return;
        };
        if join.pending.remove(&addr) {
            match outcome {
                Ok(()) => join.contacted += 1,
                Err((kind, reason)) => {
                    join.failures.push((addr, reason.to_owned()));
                    join.kinds.insert(addr, kind);
                }
            }
        }
        self.settle_join(ticket);
    }

    fn settle_join(&mut self, ticket: u64) {
        if self
            .rejoin
            .joins
            .get(&ticket)
            .is_some_and(|join| join.pending.is_empty())
            && let Some(join) = self.rejoin.joins.remove(&ticket)
        {
            let mut failures = join.failures;
            failures.sort_by_key(|(addr, _)| *addr);
            self.output(GossipOutput::Joined {
                ticket,
                contacted: join.contacted,
                has_name_conflict: join.has_name_conflict,
                failures,
                kinds: join.kinds,
            });
        }
    }

    pub(super) fn remember(&mut self, now: Instant, addrs: &[SocketAddr]) {
        let until = now + self.setup.reconnect_timeout;
        let met: BTreeSet<SocketAddr> = self.table.iter().map(|slot| slot.profile.addr).collect();
        let strangers = addrs.iter().filter(|addr| !met.contains(addr));
        self.rejoin
            .remembered
            .extend(strangers.take(MAX_REMEMBERED).map(|addr| (*addr, until)));
        while self.rejoin.remembered.len() > MAX_REMEMBERED {
            self.rejoin.remembered.pop_last();
        }
        self.rejoin.untried = self.rejoin.remembered.keys().copied().collect();
        // By then the first `reconnect` has usually found all of them.
        self.schedule_first_dials(now + self.setup.tuning.probe_interval * 2);
    }

    /// Dials each remembered address once, unless its member has been found. `reconnect` picks at random, which is slow
    /// when most addresses are dead: after all servers have moved, finding their client agents could take a minute.
    pub(super) fn dial_untried(&mut self, now: Instant) {
        self.forget_remembered(now);
        let mut takes_part = self.departure.takes_part();
        if_planted!("unsought-members" => takes_part = false);
        let Rejoin {
            untried,
            remembered,
            ..
        } = &mut self.rejoin;
        untried.retain(|addr| takes_part && remembered.contains_key(addr));
        for _ in 0..FIRST_DIALS.min(self.rejoin.untried.len()) {
            // At random, or a pool that restarts as a whole would all dial the same three.
            let pick = self.rng.random_range(0..self.rejoin.untried.len());
            let addr = self.rejoin.untried.swap_remove(pick);
            self.dial(addr, StreamPurpose::Rejoin);
        }
        self.schedule_first_dials(now + self.setup.tuning.probe_interval);
    }

    fn schedule_first_dials(&mut self, at: Instant) {
        self.rejoin.next_first_dials = (!self.rejoin.untried.is_empty()).then_some(at);
    }

    /// Dials one missing member, with a probability that grows with their number. The pool as a whole then makes about
    /// one attempt per interval for each, whatever its size.
    pub(super) fn reconnect(&mut self, now: Instant) {
        if !self.departure.takes_part() {
            return;
        }
        self.forget_remembered(now);
        let missing = self.table.failed_count() + self.rejoin.remembered.len();
        if missing == 0 {
            return;
        }
        let alive = self.table.live().len();
        let dials = if alive == 0 { ISOLATED_DIALS } else { 1 };
        if self
            .rng
            .random_ratio(missing as u32, (missing + alive) as u32)
        {
            for _ in 0..dials {
                let addr = self.random_missing();
                if let Some(addr) = addr {
                    self.dial(addr, StreamPurpose::Rejoin);
                }
            }
        }
    }

    /// Drops the remembered addresses that have been sought for too long. The others go when their members are met.
    fn forget_remembered(&mut self, now: Instant) {
        self.rejoin.remembered.retain(|_, until| *until > now);
    }

    fn random_missing(&mut self) -> Option<SocketAddr> {
        let (failed, remembered) = (self.table.failed_count(), self.rejoin.remembered.len());
        if failed + remembered == 0 {
            return None;
        }
        let pick = self.rng.random_range(0..failed + remembered);
        if pick < remembered {
            return self.rejoin.remembered.keys().nth(pick).copied();
        }
        let is_failed = |id: &&SlotId| self.table[**id].mark() == LastingCondition::Failed;
        let failed = self
            .table
            .gone()
            .iter()
            .filter(is_failed)
            .nth(pick - remembered)?;
        Some(self.table[*failed].profile.addr)
    }

    /// Reaps expired dead members, and those that were pruned before they were declared dead.
    pub(super) fn reap(&mut self, now: Instant) {
        let was_pruned = |slot: &MemberSlot| {
            self.intents
                .recall(now, &slot.profile.name, slot.incarnation)
                == Some(RecentIntent::Pruned)
        };
        let is_over = |id: &SlotId| self.table[*id].expires <= now || was_pruned(&self.table[*id]);
        let expired: Vec<SlotId> = self.table.gone().iter().copied().filter(is_over).collect();
        for id in expired {
            self.forget(now, id, Vec::new());
        }
    }
}
