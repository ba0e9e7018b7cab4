//! The memory ledger of a process. Whatever outlives a request holds a [`MemoryCharge`] for its heap size.
//!
//! Each [`MemoryOwner`] has a share of the process's limit, and the shares add up to less than that limit. The state,
//! its history and the ACL rules grow slowly and seldom fill theirs. What they leave unused is the *pool*, from which
//! results and connections borrow. As the pool fills, the borrowers give way in this order:
//!
//! | in use | what happens |
//! |---|---|
//! | 1/2 | forms are dropped, and then lists, because both can be rebuilt |
//! | 5/8 | new confirmed views are refused |
//! | 3/4 | new cached views are refused |
//! | 7/8 | idle connections are closed, and then new ones refused |
//! | all | a view that grows is given up |
//!
//! The ledger only counts. Each owner asks it for room, and decides what to drop.

use crate::simulation::bound;
use atomic_waker::AtomicWaker;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;

/// The limit of a process whose own is unknown.
const ASSUMED_LIMIT: u64 = 8 << 30;
/// Shares are multiples of the limit divided by this.
const SHARE_UNITS: usize = 128;
/// The pool leaves the rest to the program itself and to its allocator's free lists, also while the state is empty.
const MAX_POOL_UNITS: usize = 48;
/// The room for each kind of results in a simulated run that aims to fill it.
const SMALL_CAPACITY: usize = 16 << 10;

const OWNERS: usize = MemoryOwner::ALL.len();

/// What memory is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryOwner {
    /// A server's replicated state.
    State,
    /// The second state that a server holds during a restore, or while it receives a Raft snapshot.
    Restore,
    /// The history of keys.
    History,
    /// Resolved tokens, and compiled ACL rules.
    Policies,
    /// Large responses that are still being sent.
    Responses,
    /// Writes that wait for the log or for the leader.
    Queues,
    /// The log's cache, and Raft's other buffers.
    Raft,
    /// Members, and gossip's queues.
    Gossip,
    /// Connections beyond their own room, which serve only renewals, heartbeats, deregistrations and diagnosis.
    Reserve,
    /// Connections with their buffers, and the queries that wait on them.
    Connections,
    /// Cached views, and the other rows that answer while no server does.
    Outages,
    /// Confirmed views, and a server's subscriptions.
    Views,
    /// Results that no view needs, and what makes the next evaluation of a list cheap.
    Lists,
    /// What is derived from rows, such as encoded bodies.
    Forms,
}

impl MemoryOwner {
    /// Every owner, in the order in which reports list them.
    pub const ALL: [MemoryOwner; 14] = [
        MemoryOwner::State,
        MemoryOwner::Restore,
        MemoryOwner::History,
        MemoryOwner::Policies,
        MemoryOwner::Responses,
        MemoryOwner::Queues,
        MemoryOwner::Raft,
        MemoryOwner::Gossip,
        MemoryOwner::Reserve,
        MemoryOwner::Connections,
        MemoryOwner::Outages,
        MemoryOwner::Views,
        MemoryOwner::Lists,
        MemoryOwner::Forms,
    ];

    /// Its label in metrics and reports.
    pub fn name(self) -> &'static str {
        match self {
            MemoryOwner::State => "state",
            MemoryOwner::Restore => "restore",
            MemoryOwner::History => "history",
            MemoryOwner::Policies => "policies",
            MemoryOwner::Responses => "responses",
            MemoryOwner::Queues => "queues",
            MemoryOwner::Raft => "raft",
            MemoryOwner::Gossip => "gossip",
            MemoryOwner::Reserve => "reserve",
            MemoryOwner::Connections => "connections",
            MemoryOwner::Outages => "outages",
            MemoryOwner::Views => "views",
            MemoryOwner::Lists => "lists",
            MemoryOwner::Forms => "forms",
        }
    }

    /// Its share of a memory limit, in bytes.
    pub fn share_of(self, memory_limit: Option<u64>) -> usize {
        limit_or_assumed(memory_limit) / SHARE_UNITS * self.share_units()
    }

    fn share_units(self) -> usize {
        match self {
            MemoryOwner::State | MemoryOwner::Restore => 32,
            MemoryOwner::History | MemoryOwner::Responses => 16,
            MemoryOwner::Policies | MemoryOwner::Queues => 8,
            MemoryOwner::Raft => 4,
            MemoryOwner::Reserve | MemoryOwner::Connections | MemoryOwner::Outages => 2,
            MemoryOwner::Gossip | MemoryOwner::Views | MemoryOwner::Lists | MemoryOwner::Forms => 1,
        }
    }

    fn lends(self) -> bool {
        matches!(
            self,
            MemoryOwner::State | MemoryOwner::History | MemoryOwner::Policies
        )
    }

    /// It borrows until this many eighths of the pool are in use.
    fn borrows_up_to(self) -> Option<usize> {
        match self {
            MemoryOwner::Lists | MemoryOwner::Forms => Some(4),
            MemoryOwner::Views => Some(5),
            MemoryOwner::Outages => Some(6),
            MemoryOwner::Connections => Some(7),
            _ => None,
        }
    }

    /// Whether its memory is dropped to make room for that of `other`.
    fn yields_to(self, other: MemoryOwner) -> bool {
        matches!(self, MemoryOwner::Lists | MemoryOwner::Forms) && other < self
    }
}

fn limit_or_assumed(memory_limit: Option<u64>) -> usize {
    let bytes = memory_limit.unwrap_or(ASSUMED_LIMIT);
    bytes.try_into().unwrap_or(usize::MAX)
}

/// Counts the memory of a process by owner. Clones refer to the same ledger.
#[derive(Debug, Clone)]
pub struct MemoryLedger(Arc<Accounts>);

#[derive(Debug)]
struct Accounts {
    memory_limit: Option<u64>,
    used: [AtomicUsize; OWNERS],
    refusals: [AtomicU64; OWNERS],
    on_pressure: AtomicWaker,
}

/// Counts towards its owner until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it releases the memory"]
pub struct MemoryCharge {
    ledger: MemoryLedger,
    owner: MemoryOwner,
    bytes: usize,
}

/// That of a process whose limit is unknown.
impl Default for MemoryLedger {
    fn default() -> MemoryLedger {
        MemoryLedger::new(None)
    }
}

impl MemoryLedger {
    /// An empty ledger for a process with this limit, in bytes.
    pub fn new(memory_limit: Option<u64>) -> MemoryLedger {
        MemoryLedger(Arc::new(Accounts {
            memory_limit,
            used: Default::default(),
            refusals: Default::default(),
            on_pressure: AtomicWaker::new(),
        }))
    }

    /// The bytes from which the shares derive.
    pub fn limit(&self) -> usize {
        limit_or_assumed(self.0.memory_limit)
    }

    /// The bytes that `owner` may use whatever the others do.
    pub fn share(&self, owner: MemoryOwner) -> usize {
        owner.share_of(self.0.memory_limit)
    }

    /// The bytes that are charged to `owner`.
    pub fn used(&self, owner: MemoryOwner) -> usize {
        self.0.used[owner as usize].load(Ordering::Relaxed)
    }

    /// The bytes that `owner` may use now: its share, and what it can borrow.
    pub fn capacity(&self, owner: MemoryOwner) -> usize {
        let Some(eighths) = owner.borrows_up_to() else {
            return self.share(owner);
        };

        let others = self.borrowed_by(|other| other != owner && !other.yields_to(owner));
        let capacity = self.share(owner) + (self.pool() / 8 * eighths).saturating_sub(others);
        match owner {
            MemoryOwner::Views | MemoryOwner::Lists | MemoryOwner::Forms => {
                bound("small-ledger", capacity, SMALL_CAPACITY)
            }
            _ => capacity,
        }
    }

    /// The bytes that `owner` may still take.
    pub fn room(&self, owner: MemoryOwner) -> usize {
        self.capacity(owner).saturating_sub(self.used(owner))
    }

    /// The bytes that `owner` must free, because it has grown or others have.
    pub fn excess(&self, owner: MemoryOwner) -> usize {
        self.used(owner).saturating_sub(self.capacity(owner))
    }

    /// Whether something that `owner` already holds may grow by `bytes`. That may take the whole pool, so that a crowd
    /// of newcomers displaces nothing that is in use.
    pub fn may_grow(&self, owner: MemoryOwner, bytes: usize) -> bool {
        let borrowed = self.borrowed_by(|other| !other.yields_to(owner));
        let pool = bound("small-ledger", self.pool(), 0);
        bytes <= self.room(owner) || borrowed + bytes <= pool
    }

    /// Charges `bytes` that take the place of `old_bytes`, if they [may grow](Self::may_grow) so far.
    pub fn try_replace(
        &self,
        owner: MemoryOwner,
        old_bytes: usize,
        bytes: usize,
    ) -> Option<MemoryCharge> {
        if !self.may_grow(owner, bytes.saturating_sub(old_bytes)) {
            self.note_refusal(owner);
            return None;
        }
        Some(self.charge(owner, bytes))
    }

    /// Charges memory that is in use, whether or not there is room.
    pub fn charge(&self, owner: MemoryOwner, bytes: usize) -> MemoryCharge {
        let mut charge = MemoryCharge {
            ledger: self.clone(),
            owner,
            bytes: 0,
        };
        charge.resize(bytes);
        charge
    }

    /// Charges memory if `owner` has room for it, and otherwise counts a refusal.
    pub fn try_charge(&self, owner: MemoryOwner, bytes: usize) -> Option<MemoryCharge> {
        let mut charge = self.charge(owner, 0);
        charge.try_resize(bytes).then_some(charge)
    }

    /// Counts that `owner` has refused or closed something for lack of room.
    pub fn note_refusal(&self, owner: MemoryOwner) {
        self.0.refusals[owner as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// How often that has happened.
    pub fn refusals(&self, owner: MemoryOwner) -> u64 {
        self.0.refusals[owner as usize].load(Ordering::Relaxed)
    }

    /// Whether forms or lists must be dropped. If not, `waker` is woken when they must.
    pub fn poll_pressure(&self, waker: &Waker) -> bool {
        self.0.on_pressure.register(waker);
        self.has_pressure()
    }

    fn has_pressure(&self) -> bool {
        self.excess(MemoryOwner::Forms) > 0 || self.excess(MemoryOwner::Lists) > 0
    }

    fn pool(&self) -> usize {
        let lenders = MemoryOwner::ALL.into_iter().filter(|it| it.lends());
        let unused = lenders.map(|it| self.share(it).saturating_sub(self.used(it)));

        let max_pool = self.limit() / SHARE_UNITS * MAX_POOL_UNITS;
        max_pool.min(unused.sum())
    }

    fn borrowed_by(&self, counts: impl Fn(MemoryOwner) -> bool) -> usize {
        let owners = MemoryOwner::ALL.into_iter();
        let borrowers = owners.filter(|it| it.borrows_up_to().is_some() && counts(*it));
        borrowers
            .map(|it| self.used(it).saturating_sub(self.share(it)))
            .sum()
    }
}

impl MemoryCharge {
    /// The bytes that it counts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whose memory it counts.
    pub fn owner(&self) -> MemoryOwner {
        self.owner
    }

    /// The ledger that counts it.
    pub fn ledger(&self) -> &MemoryLedger {
        &self.ledger
    }

    /// Sets its size, whether or not there is room.
    pub fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        let used = &self.ledger.0.used[self.owner as usize];

        if bytes < before {
            used.fetch_sub(before - bytes, Ordering::Relaxed);
        } else if bytes > before {
            used.fetch_add(bytes - before, Ordering::Relaxed);

            // Queues and Raft grow with every write, and take nothing from the pool.
            let affects_pool = self.owner.lends() || self.owner.borrows_up_to().is_some();
            if affects_pool && self.ledger.has_pressure() {
                self.ledger.0.on_pressure.wake();
            }
        }
    }

    /// Sets its size if the owner has room for the difference, and otherwise counts a refusal. Threads that ask at the
    /// same moment may each get the last room.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.bytes || bytes - self.bytes <= self.ledger.room(self.owner);
        if fits {
            self.resize(bytes);
        } else {
            self.ledger.note_refusal(self.owner);
        }
        fits
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::MemoryOwner::*;
    use super::*;
    use proptest::prelude::*;
    use std::task::Wake;

    const MIB: usize = 1 << 20;

    /// A unit of its shares is 1 MiB.
    fn ledger() -> MemoryLedger {
        MemoryLedger::new(Some(128 << 20))
    }

    #[test]
    fn the_shares_add_up_to_less_than_the_limit() {
        let shares = MemoryOwner::ALL.map(MemoryOwner::share_units);
        assert!(shares.iter().sum::<usize>() < SHARE_UNITS);
        assert!(
            MemoryOwner::ALL
                .iter()
                .enumerate()
                .all(|(at, it)| *it as usize == at)
        );
    }

    #[test]
    fn borrowers_give_way_in_their_order() {
        let ledger = ledger();
        let forms = ledger.try_charge(Forms, 25 * MIB).unwrap();
        assert!(ledger.try_charge(Forms, 1).is_none());

        let lists = ledger.try_charge(Lists, 11 * MIB).unwrap();
        assert_eq!((ledger.excess(Forms), ledger.excess(Lists)), (10 * MIB, 0));

        let mut connections = ledger.try_charge(Connections, 26 * MIB).unwrap();
        assert_eq!(
            (ledger.excess(Forms), ledger.excess(Lists)),
            (24 * MIB, 10 * MIB)
        );
        assert_eq!(
            ledger.room(Views),
            7 * MIB,
            "what can be rebuilt does not count"
        );
        drop((forms, lists));

        assert!(connections.try_resize(44 * MIB) && !connections.try_resize(44 * MIB + 1));
        let rooms = [Views, Outages, Reserve].map(|it| ledger.room(it));
        assert_eq!(rooms, [MIB, 2 * MIB, 2 * MIB], "each keeps its share");
        let may_grow = |bytes| ledger.try_replace(Views, MIB, MIB + bytes).is_some();
        assert!(may_grow(6 * MIB) && !may_grow(7 * MIB));
        assert_eq!(ledger.refusals(Connections), 1);
    }

    #[test]
    fn the_state_takes_its_share_back_and_no_more() {
        let ledger = ledger();
        let mut state = ledger.charge(State, 32 * MIB);
        assert_eq!(ledger.capacity(Connections), 23 * MIB);

        state.resize(100 * MIB);
        assert_eq!(ledger.capacity(Connections), 23 * MIB);
        drop(state);
        assert_eq!(
            (ledger.used(State), ledger.capacity(Connections)),
            (0, 44 * MIB)
        );
    }

    #[test]
    fn a_charge_that_leaves_forms_no_room_wakes_their_keeper() {
        #[derive(Default)]
        struct Wakes(AtomicUsize);
        impl Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }

        let ledger = ledger();
        let wakes = Arc::new(Wakes::default());
        let _forms = ledger.charge(Forms, 5 * MIB);
        assert!(!ledger.poll_pressure(&wakes.clone().into()));

        let mut connections = ledger.charge(Connections, 22 * MIB);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
        connections.resize(23 * MIB);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    }

    proptest! {
        #[test]
        fn borrowers_that_ask_stay_within_what_the_lenders_leave(
            state in 0..=32 * MIB,
            history in 0..=16 * MIB,
            asks in prop::collection::vec((9..OWNERS, 0..8 * MIB), 0..80),
        ) {
            let ledger = ledger();
            let _lenders = [ledger.charge(State, state), ledger.charge(History, history)];
            let _charges: Vec<_> = asks
                .into_iter()
                .filter_map(|(owner, bytes)| ledger.try_charge(MemoryOwner::ALL[owner], bytes))
                .collect();

            // Each other owner may still fill its share, once forms and lists have dropped their excess.
            let kept = |it: MemoryOwner| match it {
                Forms | Lists => ledger.used(it) - ledger.excess(it),
                _ if it.lends() || it.borrows_up_to().is_some() => ledger.used(it),
                _ => ledger.share(it),
            };
            prop_assert!(MemoryOwner::ALL.map(kept).iter().sum::<usize>() < ledger.limit());
        }
    }
}
