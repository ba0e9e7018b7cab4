//! The memory that an agent's listeners share, within its [rules](muster_route::connection_memory).

use super::connections::ConnectionActivity;
use crate::wire::Refusal;
use muster_model::Instant;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_route::connection_memory::{
    BodyBudget, IdleOrder, RoomAccess, body_bytes, peer_query_bytes, place,
};
use muster_runtime::{Runtime, timeout};
use std::fmt;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a large body waits for room.
const MAX_BODY_WAIT: Duration = Duration::from_secs(5);
/// Connections that end also make room for it, and do not say so.
const BODY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Clones refer to the same room.
#[derive(Clone)]
pub struct ConnectionRoom(Arc<SharedRoom>);

struct SharedRoom {
    ledger: MemoryLedger,
    now: fn() -> Instant,
    last_number: AtomicU64,
    closed: AtomicU64,
    idle: Mutex<IdleConnections>,
    bodies: Mutex<BodyBudget>,
    /// Held by the body that is next. It is fair, so a client's next write cannot overtake those that wait.
    body_turn: tokio::sync::Mutex<()>,
    body_released: Notify,
}

/// Its lock is taken before that of a connection's charge.
#[derive(Default)]
pub(super) struct IdleConnections {
    ordinary: IdleOrder<Weak<ConnectionActivity>>,
    reserve: IdleOrder<Weak<ConnectionActivity>>,
}

/// The memory of a request's body, until this is dropped.
pub(crate) struct BodyCharge {
    charge: MemoryCharge,
    /// Its place in the budget of large bodies.
    admitted: Option<(ConnectionRoom, IpAddr, usize)>,
}

impl IdleConnections {
    pub(super) fn of(&mut self, owner: MemoryOwner) -> &mut IdleOrder<Weak<ConnectionActivity>> {
        match owner {
            MemoryOwner::Reserve => &mut self.reserve,
            _ => &mut self.ordinary,
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.ordinary.remove(number);
        self.reserve.remove(number);
    }
}

impl ConnectionRoom {
    /// A room without connections, in the process's ledger.
    pub fn new<R: Runtime>() -> ConnectionRoom {
        ConnectionRoom::in_ledger(R::ledger(), R::now)
    }

    pub(crate) fn in_ledger(ledger: MemoryLedger, now: fn() -> Instant) -> ConnectionRoom {
        ConnectionRoom(Arc::new(SharedRoom {
            ledger,
            now,
            last_number: AtomicU64::new(0),
            closed: AtomicU64::new(0),
            idle: Mutex::default(),
            bodies: Mutex::default(),
            body_turn: Default::default(),
            body_released: Notify::new(),
        }))
    }

    /// How many idle connections were closed for their memory.
    pub fn closed(&self) -> u64 {
        self.0.closed.load(Ordering::Relaxed)
    }

    /// Makes room for another agent's blocking query, whose request has `length` bytes.
    pub fn admit_peer_query(&self, length: usize) -> Result<MemoryCharge, Refusal> {
        if !self.make_room(peer_query_bytes(length)) {
            return Err(Refusal::Overloaded(self.refuse("a server")));
        }
        Ok(self.charge_peer_query(length))
    }

    /// Charges one that must not be refused, whether or not there is room.
    pub fn charge_peer_query(&self, length: usize) -> MemoryCharge {
        let bytes = peer_query_bytes(length);
        self.0.ledger.charge(MemoryOwner::Connections, bytes)
    }

    /// Counts a refusal, and returns its text. `who` is this agent, as the client sees it.
    pub(crate) fn refuse(&self, who: &str) -> String {
        self.0.ledger.note_refusal(MemoryOwner::Connections);
        format!(
            "too many connections and waiting queries: they take all that the memory limit of {who} ({} MiB) leaves \
             them; retry later, spread the clients over more agents, or raise that limit",
            self.0.ledger.limit() >> 20
        )
    }

    /// Closes idle connections whose memory others have taken.
    pub(super) fn close_excess(&self) {
        for owner in [MemoryOwner::Connections, MemoryOwner::Reserve] {
            while self.0.ledger.excess(owner) > 0 && self.close_idle(owner, None) {}
        }
    }

    /// Charges a small body to `owner`, whether or not there is room.
    pub(super) fn charge_body(&self, owner: MemoryOwner, length: usize) -> BodyCharge {
        BodyCharge {
            charge: self.0.ledger.charge(owner, body_bytes(length)),
            admitted: None,
        }
    }

    /// Waits for room for a large body, and for the `buffer_bytes` that its connection will then charge.
    pub(super) async fn admit_body<R: Runtime>(
        &self,
        client: IpAddr,
        length: usize,
        buffer_bytes: usize,
    ) -> Option<BodyCharge> {
        let bytes = body_bytes(length) + buffer_bytes;
        let try_admit = || {
            let make_room = || self.make_room(bytes);
            let fits = self.bodies().admit(self.ledger(), client, bytes, make_room);
            fits.then(|| BodyCharge {
                charge: self
                    .ledger()
                    .charge(MemoryOwner::Connections, body_bytes(length)),
                admitted: Some((self.clone(), client, bytes)),
            })
        };

        // A client's only body does not wait behind the flood of another.
        let is_only = !self.bodies().has_body_of(client);
        if is_only && let Some(charge) = try_admit() {
            return Some(charge);
        }

        let in_turn = async {
            let _turn = self.0.body_turn.lock().await;
            loop {
                let mut released = pin!(self.0.body_released.notified());
                released.as_mut().enable();

                if let Some(charge) = try_admit() {
                    return charge;
                }
                let _none_released = timeout::<R, _>(BODY_POLL_INTERVAL, released).await;
            }
        };
        timeout::<R, _>(MAX_BODY_WAIT, in_turn).await.ok()
    }

    fn make_room(&self, bytes: usize) -> bool {
        let held = (MemoryOwner::Connections, 0);
        let close_idle = |owner| self.close_idle(owner, None);
        place(self.ledger(), held, bytes, RoomAccess::Ordinary, close_idle).is_some()
    }

    /// Closes the longest idle connection of `owner`, unless there is none. Connection `spared` is taken off the list
    /// instead.
    pub(super) fn close_idle(&self, owner: MemoryOwner, spared: Option<u64>) -> bool {
        let closable_at = |connection: &Weak<ConnectionActivity>| {
            connection.upgrade()?.review_listing(owner, spared)
        };
        let longest = self.idle().of(owner).pop((self.0.now)(), closable_at);
        let Some(connection) = longest else {
            return false;
        };

        if let Some(connection) = connection.upgrade() {
            connection.close_for_memory();
        }
        self.0.closed.fetch_add(1, Ordering::Relaxed);
        true
    }

    pub(super) fn next_number(&self) -> u64 {
        self.0.last_number.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn ledger(&self) -> &MemoryLedger {
        &self.0.ledger
    }

    pub(super) fn idle(&self) -> MutexGuard<'_, IdleConnections> {
        self.0.idle.lock().expect("no panic while held")
    }

    fn bodies(&self) -> MutexGuard<'_, BodyBudget> {
        self.0.bodies.lock().expect("no panic while held")
    }
}

impl fmt::Debug for ConnectionRoom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionRoom").finish_non_exhaustive()
    }
}

impl Drop for BodyCharge {
    fn drop(&mut self) {
        if let Some((room, client, bytes)) = self.admitted.take() {
            self.charge.resize(0);
            room.bodies().release(client, bytes);
            room.0.body_released.notify_waiters();
        }
    }
}
