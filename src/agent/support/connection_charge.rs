//! Keeps one connection's charge in step with what it holds.

use super::connection_room::{BodyCharge, ConnectionRoom};
use super::connections::{ConnectionActivity, ConnectionSignal};
use muster_model::Instant;
use muster_model::memory::{MemoryCharge, MemoryOwner};
use muster_route::connection_memory::{HttpStage, MAX_SMALL_BODY_BYTES, RoomAccess, place};
use muster_runtime::Runtime;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, Weak};

/// A large body grows hyper's read buffer up to this size, with the default limit on headers.
pub(crate) const MAX_BUFFER_BYTES: usize = 1 << 20;

/// The memory of one accepted connection.
#[derive(Debug)]
pub(super) struct ConnectionCharge {
    room: ConnectionRoom,
    number: u64,
    client: IpAddr,
    connection: Weak<ConnectionActivity>,
    /// Whether the room has it among its idle connections, which it may no longer be.
    is_listed: AtomicBool,
    has_large_buffer: AtomicBool,
    /// See [`HttpStage::Waiting`].
    has_shared_handler: AtomicBool,
    held: Mutex<HeldMemory>,
}

#[derive(Debug)]
struct HeldMemory {
    /// `None` once the connection is closing. Its task frees the memory a moment later.
    charge: Option<MemoryCharge>,
    /// The part of it by which bodies have grown the read buffer.
    buffer_bytes: usize,
    /// The size of the last request's head.
    head_bytes: usize,
    /// Whether a blocking query has waited on it.
    is_watcher: bool,
}

/// A connection has found no room, not even on the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the memory for connections is used up")]
pub(crate) struct NoConnectionMemory;

impl ConnectionCharge {
    pub(super) fn new(
        room: &ConnectionRoom,
        client: IpAddr,
        connection: Weak<ConnectionActivity>,
    ) -> ConnectionCharge {
        ConnectionCharge {
            room: room.clone(),
            number: room.next_number(),
            client,
            connection,
            is_listed: AtomicBool::new(false),
            has_large_buffer: AtomicBool::new(false),
            has_shared_handler: AtomicBool::new(false),
            held: Mutex::new(HeldMemory {
                charge: Some(room.ledger().charge(MemoryOwner::Connections, 0)),
                buffer_bytes: 0,
                head_bytes: 0,
                is_watcher: false,
            }),
        }
    }

    fn held(&self) -> MutexGuard<'_, HeldMemory> {
        self.held.lock().expect("no panic while held")
    }

    /// Its owner and size, unless it is closing.
    fn current(&self) -> Option<(MemoryOwner, usize)> {
        let held = self.held();
        held.charge.as_ref().map(|it| (it.owner(), it.bytes()))
    }
}

impl HeldMemory {
    fn resize(&mut self, bytes: usize) {
        if let Some(charge) = &mut self.charge {
            charge.resize(bytes);
        }
    }

    fn move_to(&mut self, owner: MemoryOwner, bytes: usize) {
        match &mut self.charge {
            Some(charge) if charge.owner() != owner => {
                *charge = charge.ledger().charge(owner, bytes);
            }
            _ => self.resize(bytes),
        }
    }
}

/// A request within the process has no charge, and always fits.
impl ConnectionActivity {
    /// Finds room for an HTTP connection to enter `stage`, and returns its owner from now on.
    pub(crate) fn fit_http(&self, stage: HttpStage) -> Result<MemoryOwner, NoConnectionMemory> {
        let Some(memory) = &self.memory else {
            return Ok(MemoryOwner::Connections);
        };

        let mut held = memory.held();
        if let HttpStage::Buffered { head_bytes } = stage {
            held.head_bytes = head_bytes;
        }
        let bytes = stage.bytes(self.is_tls()) + held.buffer_bytes;
        let access = match held.is_watcher {
            true => RoomAccess::Watcher,
            false => RoomAccess::WithReserve,
        };
        drop(held);

        self.fit(bytes, access)
    }

    /// Finds room for the connection to hold `bytes`, and returns its owner from now on. Buffers do not shrink, so
    /// neither does the charge of an ordinary connection.
    pub(crate) fn fit(
        &self,
        bytes: usize,
        access: RoomAccess,
    ) -> Result<MemoryOwner, NoConnectionMemory> {
        let ordinary = MemoryOwner::Connections;
        let Some(memory) = &self.memory else {
            return Ok(ordinary);
        };
        let held = match memory.current() {
            Some((owner, held)) if owner != ordinary || held < bytes => (owner, held),
            Some(_) | None => return Ok(ordinary),
        };

        let mut has_searched = false;
        let placed = place(memory.room.ledger(), held, bytes, access, |owner| {
            has_searched = true;
            memory.room.close_idle(owner, Some(memory.number))
        });
        if let Some(owner) = placed {
            memory.held().move_to(owner, bytes);
        }

        if has_searched || placed != Some(held.0) || !memory.is_listed.load(Ordering::SeqCst) {
            self.list(memory);
        }
        placed.ok_or(NoConnectionMemory)
    }

    /// Releases the memory of hyper's buffers. `is_waiting` tells whether the last request is still waiting.
    pub(crate) fn charge_parked(&self, is_waiting: bool) {
        let Some(memory) = &self.memory else { return };
        memory.has_large_buffer.store(false, Ordering::Relaxed);

        let mut held = memory.held();
        held.buffer_bytes = 0;
        held.is_watcher |= is_waiting;

        let stage = match is_waiting {
            true => HttpStage::Waiting {
                head_bytes: held.head_bytes,
                has_shared_handler: memory.has_shared_handler.swap(false, Ordering::Relaxed),
            },
            false => HttpStage::Parked,
        };
        held.resize(stage.bytes(self.is_tls()));
    }

    /// Notes that the request's endpoint has no future of its own, so that waiting takes more.
    pub(crate) fn note_shared_handler(&self) {
        if let Some(memory) = &self.memory {
            memory.has_shared_handler.store(true, Ordering::Relaxed);
        }
    }

    /// Charges the buffers that send a parked query's response, whether or not there is room.
    pub(crate) fn charge_resumed(&self) {
        if let Some(memory) = &self.memory {
            let stage = HttpStage::Buffered { head_bytes: 0 };
            memory.held().resize(stage.bytes(self.is_tls()));
        }
    }

    /// Charges a body of `length` bytes. A large one may wait for room.
    pub(crate) async fn charge_body<R: Runtime>(
        &self,
        length: usize,
    ) -> Result<Option<BodyCharge>, NoConnectionMemory> {
        let Some(memory) = &self.memory else {
            return Ok(None);
        };
        if length <= MAX_SMALL_BODY_BYTES {
            let owner = memory.current().map_or(MemoryOwner::Connections, |it| it.0);
            return Ok(Some(memory.room.charge_body(owner, length)));
        }

        let buffer_bytes = length.min(MAX_BUFFER_BYTES);
        let admitting = memory
            .room
            .admit_body::<R>(memory.client, length, buffer_bytes);
        let charge = admitting.await.ok_or(NoConnectionMemory)?;

        self.grow_buffer(buffer_bytes);
        Ok(Some(charge))
    }

    /// Lets the read buffer grow by `bytes` until the connection is parked. The reserve is too small for that.
    pub(crate) fn grow_buffer(&self, bytes: usize) {
        let Some(memory) = self.memory.as_ref().filter(|_| !self.is_on_reserve()) else {
            return;
        };
        memory.has_large_buffer.store(true, Ordering::Relaxed);

        let mut held = memory.held();
        let growth = bytes.saturating_sub(held.buffer_bytes);
        let charged = held.charge.as_ref().map_or(0, MemoryCharge::bytes);
        held.buffer_bytes += growth;
        held.resize(charged + growth);
    }

    /// Whether its charge covers a read buffer that grows.
    pub(crate) fn has_large_buffer(&self) -> bool {
        let memory = self.memory.as_ref();
        memory.is_none_or(|it| it.has_large_buffer.load(Ordering::Relaxed))
    }

    pub(crate) fn is_on_reserve(&self) -> bool {
        let current = self.memory.as_ref().and_then(ConnectionCharge::current);
        current.is_some_and(|(owner, _)| owner == MemoryOwner::Reserve)
    }

    /// Counts that one of its requests is refused for memory, and returns the text for its client.
    pub(crate) fn refuse_for_memory(&self) -> String {
        let refuse = |memory: &ConnectionCharge| memory.room.refuse("this agent");
        self.memory.as_ref().map(refuse).unwrap_or_default()
    }

    /// Offers the connection to those that need its memory, now that it waits for its client.
    pub(super) fn note_client_wait(&self) {
        if let Some(memory) = &self.memory
            && !memory.is_listed.load(Ordering::SeqCst)
        {
            self.list(memory);
        }
    }

    fn list(&self, memory: &ConnectionCharge) {
        let mut idle = memory.room.idle();
        idle.remove(memory.number);

        let Some((owner, _)) = memory.current() else {
            return;
        };
        if let Some(closable_at) = self.review_listing(owner, None) {
            let connection = memory.connection.clone();
            idle.of(owner)
                .insert(memory.number, closable_at, connection);
        }
    }

    /// When it may be closed, or `None` if it is to leave the list of `owner`. The caller has locked that list.
    pub(super) fn review_listing(
        &self,
        owner: MemoryOwner,
        spared: Option<u64>,
    ) -> Option<Instant> {
        let memory = self.memory.as_ref()?;

        // Cleared before the phase is read: a connection that becomes idle meanwhile then lists itself again.
        memory.is_listed.store(false, Ordering::SeqCst);
        let (wait, since) = self
            .client_wait()
            .filter(|_| spared != Some(memory.number))?;

        memory.is_listed.store(true, Ordering::SeqCst);
        Some(wait.closable_at(since, owner))
    }

    /// Releases its charge at once, so that no more connections are closed than make room.
    pub(super) fn close_for_memory(&self) {
        if let Some(memory) = &self.memory {
            memory.held().charge = None;
        }

        // A request that arrives at this moment is still answered.
        self.give(match self.is_between_requests() {
            true => ConnectionSignal::Finish,
            false => ConnectionSignal::Cut,
        });
    }

    /// Ends its charge, although a response may still refer to the connection.
    pub(super) fn release_memory(&self) {
        if let Some(memory) = &self.memory {
            memory.held().charge = None;
            memory.room.idle().remove(memory.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::connections::{
        Admission, AdmittedConnection, ConnectionLimits, ConnectionPhase, Connections,
    };
    use muster_model::memory::MemoryLedger;
    use std::time::Duration;

    const MIB: usize = 1 << 20;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    /// Connections may take 44 MiB of it, and it is always the 100th second.
    fn room() -> ConnectionRoom {
        ConnectionRoom::in_ledger(MemoryLedger::new(Some(128 << 20)), || at(100))
    }

    /// A connection of 11 MiB at a listener of its own, in `phase` since that second.
    fn open(room: &ConnectionRoom, phase: ConnectionPhase, since: u64) -> AdmittedConnection {
        let limits = ConnectionLimits {
            connections: 1,
            per_client: 1,
            idle: Duration::MAX,
            arrival: Duration::MAX,
        };
        let listener = Connections::new(limits, room.clone());
        let Admission::Admitted(admitted) = listener.admit([10, 0, 0, 1].into(), at(0)) else {
            panic!("there is room")
        };

        admitted
            .activity
            .fit(11 * MIB, RoomAccess::Ordinary)
            .unwrap();
        admitted.activity.enter(phase, at(since));
        admitted
    }

    #[test]
    fn the_longest_idle_connection_of_any_listener_gives_way_and_no_waiting_one() {
        use ConnectionPhase::{Idle, Parked, ParkedIdle};
        use ConnectionSignal::{Finish, Serve};

        let room = room();
        let phases = [(Parked, 1), (Idle, 9), (ParkedIdle, 5), (Idle, 100)];
        let first = phases.map(|(phase, since)| open(&room, phase, since));
        let orders = || first.each_ref().map(|it| it.activity.order());

        let _fifth = open(&room, Parked, 100);
        assert_eq!(orders(), [Serve, Serve, Finish, Serve]);
        let _sixth = open(&room, Parked, 100);
        assert_eq!(orders(), [Serve, Finish, Finish, Serve]);
        assert!(room.admit_peer_query(100).is_err());

        // It was dropped from the list while it waited.
        first[0].activity.enter(Idle, at(50));
        assert!(room.admit_peer_query(100).is_ok());
        assert_eq!((orders()[0], room.closed()), (Finish, 3));
    }

    #[test]
    fn a_connection_that_ends_releases_its_charge_whoever_refers_to_it() {
        let room = room();
        let _activity = open(&room, ConnectionPhase::Idle, 1).activity.clone();

        assert_eq!(room.ledger().used(MemoryOwner::Connections), 0);
        assert!(!room.close_idle(MemoryOwner::Connections, None));
    }
}
