//! Decides which connections an agent has memory for.
//!
//! A connection is charged for what it holds in its present stage. When it needs more, it is [placed](place) again:
//!
//! 1. among the ordinary connections, for which the longest idle ones are closed;
//! 2. or else on the reserve, which serves only the requests that keep sessions and services correct, and diagnosis;
//! 3. or else nowhere, and it is refused.
//!
//! The sizes are rounded up from the growth of an agent's resident memory over a thousand connections of each kind.
//!
//! Large request bodies [wait their turn](BodyBudget) instead, because they soon give their memory back.

use muster_model::Instant;
use muster_model::memory::{MemoryLedger, MemoryOwner};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// An HTTP connection's task and socket.
const PARKED_BYTES: usize = 4 << 10;
/// What TLS adds.
const TLS_BYTES: usize = 12 << 10;
/// What hyper's buffers and a request in progress add. The largest is a blocking query that is not parked.
const BUFFERED_BYTES: usize = 29 << 10;
/// What a parked blocking query for keys, health or the catalog adds. A forwarded one takes the most.
const WAITING_BYTES: usize = 10 << 10;
/// The other endpoints share one larger future. The list of prepared queries takes the most, which is this much more.
const SHARED_HANDLER_BYTES: usize = 10 << 10;
/// A head is held as it arrived, as parameters, and in the query and its copies.
const HEAD_COPIES: usize = 4;
/// `BUFFERED_BYTES` covers a head or a body of this size, so that most requests leave the ledger alone.
pub const ORDINARY_BYTES: usize = 1 << 10;

/// A body is held as it arrived, and as a command.
const BODY_COPIES: usize = 2;
/// A body up to this size never waits.
pub const MAX_SMALL_BODY_BYTES: usize = 16 << 10;

/// A DNS connection's task and socket.
const DNS_BYTES: usize = 4 << 10;
/// The task of a DNS query that waits for a server or a recursor.
const DNS_QUERY_BYTES: usize = 4 << 10;
/// A blocking query of another agent, besides what RPC counts for every request.
const PEER_QUERY_BYTES: usize = 12 << 10;

/// A client pauses for less between connecting and its request, or between two requests of a watch.
const MIN_IDLE: Duration = Duration::from_secs(1);
/// Silent connections could fill the reserve in less.
const MIN_IDLE_ON_RESERVE: Duration = Duration::from_millis(50);
/// A transfer counts as idle when it has not moved for this long.
const MIN_STALL: Duration = Duration::from_secs(10);

/// What an HTTP connection holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpStage {
    /// Only its socket.
    Parked,
    /// A blocking query without hyper's buffers.
    Waiting {
        /// The size of the query's URL and headers.
        head_bytes: usize,
        /// Whether its endpoint has no future of its own.
        has_shared_handler: bool,
    },
    /// hyper's buffers, and perhaps a request or a stream.
    Buffered {
        /// The size of the request's URL and headers, as far as they have arrived.
        head_bytes: usize,
    },
}

impl HttpStage {
    /// The memory of a connection in this stage.
    pub fn bytes(self, is_tls: bool) -> usize {
        let held = match self {
            HttpStage::Parked => 0,
            HttpStage::Waiting {
                head_bytes,
                has_shared_handler,
            } => {
                let handler = usize::from(has_shared_handler) * SHARED_HANDLER_BYTES;
                WAITING_BYTES + handler + HEAD_COPIES * head_bytes
            }
            HttpStage::Buffered { head_bytes } => {
                BUFFERED_BYTES + HEAD_COPIES * head_bytes.saturating_sub(ORDINARY_BYTES)
            }
        };
        PARKED_BYTES + usize::from(is_tls) * TLS_BYTES + held
    }
}

/// The memory of a request body of `length` bytes, without the connection's buffer.
pub fn body_bytes(length: usize) -> usize {
    BODY_COPIES * length
}

/// The memory of a DNS connection with these buffers and waiting queries.
pub fn dns_bytes(buffer_bytes: usize, waiting: usize) -> usize {
    DNS_BYTES + buffer_bytes + waiting * DNS_QUERY_BYTES
}

/// The memory of another agent's blocking query, whose request has `length` bytes.
pub fn peer_query_bytes(length: usize) -> usize {
    PEER_QUERY_BYTES + HEAD_COPIES * length
}

/// Where a connection may find room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoomAccess {
    /// Only among the ordinary connections.
    Ordinary,
    /// Also on the reserve.
    WithReserve,
    /// Also in the rest of the pool, so that no newcomer takes a watcher's place between two of its queries.
    Watcher,
}

/// The owner that has room for a connection to take `bytes`, if any. It now holds `held`.
///
/// `close_idle` closes the longest idle connection of an owner and releases its charge, or returns false.
pub fn place(
    ledger: &MemoryLedger,
    held: (MemoryOwner, usize),
    bytes: usize,
    access: RoomAccess,
    mut close_idle: impl FnMut(MemoryOwner) -> bool,
) -> Option<MemoryOwner> {
    let (holder, held_bytes) = held;
    let growth = |owner| bytes.saturating_sub(if owner == holder { held_bytes } else { 0 });
    let mut make_room = |owner| {
        while growth(owner) > ledger.room(owner) {
            if !close_idle(owner) {
                return false;
            }
        }
        true
    };

    let ordinary = MemoryOwner::Connections;
    if make_room(ordinary)
        || (access == RoomAccess::Watcher && ledger.may_grow(ordinary, growth(ordinary)))
    {
        return Some(ordinary);
    }

    let is_reserved = access != RoomAccess::Ordinary && make_room(MemoryOwner::Reserve);
    is_reserved.then_some(MemoryOwner::Reserve)
}

/// What a connection waits for from its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientWait {
    /// A request, or the rest of its head.
    Request,
    /// That it sends more of a body, or reads more of a response.
    Transfer,
}

impl ClientWait {
    /// From when a connection of `owner` that has waited `since` may be closed for its memory.
    pub fn closable_at(self, since: Instant, owner: MemoryOwner) -> Instant {
        let pause = match (self, owner) {
            (ClientWait::Request, MemoryOwner::Reserve) => MIN_IDLE_ON_RESERVE,
            (ClientWait::Request, _) | (ClientWait::Transfer, MemoryOwner::Reserve) => MIN_IDLE,
            (ClientWait::Transfer, _) => MIN_STALL,
        };
        since + pause
    }
}

/// Connections by the time from which they may be closed.
///
/// A request does not update it: an entry is corrected when it comes first. So a connection is listed once, however
/// many requests it serves, and each look at one either closes it or follows one of its requests.
#[derive(Debug)]
pub struct IdleOrder<T> {
    by_time: BTreeSet<(Instant, u64)>,
    by_number: BTreeMap<u64, (Instant, T)>,
}

impl<T> Default for IdleOrder<T> {
    fn default() -> IdleOrder<T> {
        IdleOrder {
            by_time: BTreeSet::new(),
            by_number: BTreeMap::new(),
        }
    }
}

impl<T> IdleOrder<T> {
    /// Lists connection `number`, or moves it.
    pub fn insert(&mut self, number: u64, closable_at: Instant, connection: T) {
        self.remove(number);
        self.by_time.insert((closable_at, number));
        self.by_number.insert(number, (closable_at, connection));
    }

    /// Takes connection `number` out, if it is listed.
    pub fn remove(&mut self, number: u64) -> Option<T> {
        let (closable_at, connection) = self.by_number.remove(&number)?;
        self.by_time.remove(&(closable_at, number));
        Some(connection)
    }

    /// Takes out the longest idle connection, if it may be closed `now`. `closable_at` tells a connection's current
    /// time. One for which that is `None` is busy, and is dropped from the list.
    pub fn pop(
        &mut self,
        now: Instant,
        mut closable_at: impl FnMut(&T) -> Option<Instant>,
    ) -> Option<T> {
        loop {
            let &(listed, number) = self.by_time.first().filter(|(at, _)| *at <= now)?;
            let connection = self.remove(number)?;

            match closable_at(&connection) {
                Some(current) if current <= listed => return Some(connection),
                Some(current) => self.insert(number, current, connection),
                None => {}
            }
        }
    }
}

/// The large request bodies that an agent holds.
#[derive(Debug, Default)]
pub struct BodyBudget {
    bytes: usize,
    by_client: BTreeMap<IpAddr, usize>,
}

impl BodyBudget {
    /// Admits a body that takes `bytes`, if `make_room` finds them. It must then be [released](Self::release).
    ///
    /// Bodies leave room for connections, and a client's further bodies leave room for the first of another. Those also
    /// wait here rather than overflow the queue of writes. A body of any size is admitted alone.
    pub fn admit(
        &mut self,
        ledger: &MemoryLedger,
        client: IpAddr,
        bytes: usize,
        make_room: impl FnOnce() -> bool,
    ) -> bool {
        let capacity = ledger.capacity(MemoryOwner::Connections);
        let max_bytes = if self.has_body_of(client) {
            (capacity / 2).min(ledger.share(MemoryOwner::Queues) / 2 * 3)
        } else {
            capacity / 4 * 3
        };

        let fits = (self.bytes + bytes <= max_bytes && make_room()) || self.bytes == 0;
        if fits {
            self.bytes += bytes;
            *self.by_client.entry(client).or_default() += bytes;
        }
        fits
    }

    /// Whether `client` has a body that was admitted.
    pub fn has_body_of(&self, client: IpAddr) -> bool {
        self.by_client.contains_key(&client)
    }

    /// Ends a body that was admitted.
    pub fn release(&mut self, client: IpAddr, bytes: usize) {
        self.bytes -= bytes;

        let of_client = self.by_client.entry(client).or_default();
        *of_client -= bytes;
        if *of_client == 0 {
            self.by_client.remove(&client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use MemoryOwner::{Connections, Reserve};

    const MIB: usize = 1 << 20;
    const NEW: (MemoryOwner, usize) = (Connections, 0);

    /// Connections may take 44 MiB of it, and the reserve 2 MiB.
    fn ledger() -> MemoryLedger {
        MemoryLedger::new(Some(128 << 20))
    }

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn only_as_many_idle_connections_are_closed_as_make_room() {
        let ledger = ledger();
        let mut idle = Vec::from_iter((0..44).map(|_| ledger.charge(Connections, MIB)));

        let close_idle = |_| idle.pop().is_some();
        let placed = place(&ledger, NEW, 3 * MIB, RoomAccess::WithReserve, close_idle);
        assert_eq!((placed, idle.len()), (Some(Connections), 41));
    }

    #[test]
    fn without_idle_connections_a_newcomer_gets_the_reserve_and_a_watcher_stays() {
        let ledger = ledger();
        let _waiting = ledger.charge(Connections, 44 * MIB);
        let placed = |held, access| place(&ledger, held, MIB, access, |_| false);

        assert_eq!(placed(NEW, RoomAccess::Ordinary), None);
        assert_eq!(placed(NEW, RoomAccess::WithReserve), Some(Reserve));
        assert_eq!(placed(NEW, RoomAccess::Watcher), Some(Connections));
        assert_eq!(
            placed((Connections, MIB), RoomAccess::Ordinary),
            Some(Connections)
        );

        let mut silent = Some(ledger.charge(Reserve, 2 * MIB));
        assert_eq!(placed(NEW, RoomAccess::WithReserve), None);

        let close_idle = |owner| owner == Reserve && silent.take().is_some();
        let placed = place(&ledger, NEW, MIB, RoomAccess::WithReserve, close_idle);
        assert_eq!(placed, Some(Reserve));
    }

    #[test]
    fn a_connection_leaves_the_reserve_when_there_is_room() {
        let placed = place(
            &ledger(),
            (Reserve, MIB),
            MIB,
            RoomAccess::WithReserve,
            |_| false,
        );
        assert_eq!(placed, Some(Connections));
    }

    #[test]
    fn the_longest_idle_goes_first_and_the_busy_and_the_recent_stay() {
        let mut order = IdleOrder::default();
        (0..5).for_each(|number| order.insert(number, at(number), number as usize));

        // Since they were listed, the first has become busy, and two others have served a request.
        let current = [None, Some(at(6)), Some(at(2)), Some(at(20)), Some(at(4))];
        let mut looks = 0;
        let mut pop = || {
            order.pop(at(10), |number| {
                looks += 1;
                current[*number]
            })
        };

        assert_eq!([pop(), pop(), pop()], [Some(2), Some(4), Some(1)]);
        assert_eq!([pop(), pop()], [None, None]);
        assert_eq!(looks, 6, "a failed attempt looks at nothing");
    }

    #[test]
    fn a_flood_of_bodies_leaves_room_for_another_client_and_for_connections() {
        let ledger = ledger();
        let mut budget = BodyBudget::default();
        let mut admit = |last| budget.admit(&ledger, [10, 0, 0, last].into(), MIB, || true);

        assert_eq!((0..50).filter(|_| admit(1)).count(), 12);
        assert_eq!((2..50).filter(|last| admit(*last)).count(), 21);
    }

    #[test]
    fn a_body_of_any_size_is_admitted_alone() {
        let ledger = ledger();
        let mut budget = BodyBudget::default();
        let client = IpAddr::from([10, 0, 0, 1]);

        assert!(budget.admit(&ledger, client, 100 * MIB, || false));
        assert!(!budget.admit(&ledger, client, MIB, || true));
        budget.release(client, 100 * MIB);
        assert!(budget.admit(&ledger, client, MIB, || true));
        assert!(!budget.admit(&ledger, client, MIB, || false));
    }
}
