//! Decides when a write may go on towards the log, so that one client's flood delays nobody else.
//!
//! The log is a queue that nothing can overtake: a check result waits for every byte that was proposed before it. So
//! only a *window* of bytes is let through at a time, and the other writes wait here, where the order is still open.
//!
//! - Each [`WriteClass`] has a lane with a window of its own, so bulk writes never use up the room of health updates.
//! - A window is what its lane has completed in the last `WINDOW_TIME`. It grows on a fast network, and on a slow one
//!   it holds little more than one entry.
//! - Within a lane the sources share the bytes equally (self-clocked fair queueing). When the queue is full, the source
//!   that is furthest ahead loses its newest write.

use muster_model::{Instant, codec};
use muster_state::{CatalogCommand, Command, KvCommand, TxnOp};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const WINDOW_TIME: Duration = Duration::from_millis(250);
/// Half a second at 1 Mbit/s. A larger write passes alone.
const MIN_WINDOW_BYTES: u64 = 64 << 10;
const MAX_WINDOW_BYTES: u64 = 8 << 20;

/// A larger write is [`WriteClass::Large`], whatever it does.
const MAX_SMALL_BYTES: u64 = 16 << 10;

/// The writes and the bytes that may wait in one lane, besides one of any size.
pub const MAX_QUEUED_WRITES: usize = 8_192;
pub const MAX_QUEUED_BYTES: u64 = 32 << 20;

/// The lane of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteClass {
    /// What agents report about their own nodes, services and checks.
    Health,
    /// Sessions, locks and deletes: what keeps coordination working, and what an operator needs to clean up.
    Control,
    Small,
    Large,
}

impl WriteClass {
    pub const ALL: [WriteClass; 4] = [
        WriteClass::Health,
        WriteClass::Control,
        WriteClass::Small,
        WriteClass::Large,
    ];

    /// The class of `command`, and its size in bytes.
    pub fn of(command: &Command) -> (WriteClass, u64) {
        let bytes = codec::encoded_length(command);
        let class = match command {
            _ if bytes > MAX_SMALL_BYTES => WriteClass::Large,
            Command::Ordered { .. } => WriteClass::Health,
            _ if is_control(command) => WriteClass::Control,
            _ => WriteClass::Small,
        };
        (class, bytes)
    }

    /// The writes that may be in flight. All lanes together leave room for the leader's own proposals.
    pub const fn max_in_flight(self) -> usize {
        match self {
            WriteClass::Health => 1_024,
            WriteClass::Control => 768,
            WriteClass::Small => 2_048,
            WriteClass::Large => 64,
        }
    }
}

fn is_control(command: &Command) -> bool {
    let is_control_of_key =
        |change: &KvCommand| !matches!(change, KvCommand::Put { .. } | KvCommand::PutFor { .. });

    match command {
        Command::Session(_) => true,
        Command::Catalog(change) => !matches!(change, CatalogCommand::Register { .. }),
        Command::Kv(change)
        | Command::Fenced { then: change, .. }
        | Command::Sequence { write: change, .. } => is_control_of_key(change),
        Command::Txn(operations) => operations.iter().all(|operation| match operation {
            TxnOp::Kv(change) => is_control_of_key(change),
            TxnOp::Read(_) | TxnOp::DestroySession { .. } => true,
            TxnOp::Catalog(_) | TxnOp::Refused { .. } => false,
        }),
        _ => false,
    }
}

/// Who has sent a write to this agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteSource {
    /// This agent itself.
    Own,
    /// An HTTP client.
    Client(IpAddr),
    /// Another agent, which has already ordered the writes of its own sources.
    Agent(IpAddr),
}

/// A write's place in its lane. Lower ones go first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuePlace {
    /// The bytes that its source will have been served with it, on the lane's virtual clock.
    finish: u64,
    serial: u64,
}

#[derive(Debug)]
struct QueuedWrite<W> {
    source: WriteSource,
    bytes: u64,
    waiter: W,
}

/// One class of writes. `W` stands for a write that waits.
#[derive(Debug)]
pub struct WriteLane<W> {
    max_in_flight: usize,
    in_flight: usize,
    in_flight_bytes: u64,
    queue: BTreeMap<QueuePlace, QueuedWrite<W>>,
    queued_bytes: u64,
    /// The `finish` of the last write that has left the queue to go on.
    clock: u64,
    /// For each source with queued writes: the `finish` of its last one, and their number.
    sources: BTreeMap<WriteSource, (u64, usize)>,
    serial: u64,
    /// The bytes completed since `period_began`, and in the [`WINDOW_TIME`] before that.
    completed: u64,
    completed_before: u64,
    period_began: Instant,
}

impl<W> WriteLane<W> {
    pub fn new(class: WriteClass) -> WriteLane<W> {
        WriteLane {
            max_in_flight: class.max_in_flight(),
            in_flight: 0,
            in_flight_bytes: 0,
            queue: BTreeMap::new(),
            queued_bytes: 0,
            clock: 0,
            sources: BTreeMap::new(),
            serial: 0,
            completed: 0,
            completed_before: 0,
            period_began: Instant::ZERO,
        }
    }

    /// Admits a write if none waits and it fits. It must then be [released](Self::release).
    pub fn try_admit(&mut self, now: Instant, bytes: u64) -> bool {
        let is_admitted = self.queue.is_empty() && self.fits(now, bytes);
        if is_admitted {
            self.in_flight += 1;
            self.in_flight_bytes += bytes;
        }
        is_admitted
    }

    /// Queues a write, and drops the waiters for which there is no room any more, perhaps this one.
    pub fn enqueue(&mut self, source: WriteSource, bytes: u64, waiter: W) -> QueuePlace {
        let (finish, count) = self.sources.entry(source).or_insert((self.clock, 0));
        *finish = self.clock.max(*finish) + bytes;
        *count += 1;
        self.serial += 1;

        let place = QueuePlace {
            finish: *finish,
            serial: self.serial,
        };
        let write = QueuedWrite {
            source,
            bytes,
            waiter,
        };
        self.queue.insert(place, write);
        self.queued_bytes += bytes;

        while self.queue.len() > MAX_QUEUED_WRITES
            || (self.queue.len() > 1 && self.queued_bytes > MAX_QUEUED_BYTES)
        {
            let (&last, _) = self.queue.last_key_value().expect("it is not empty");
            self.withdraw(last);
        }
        place
    }

    /// Takes a write out of the queue, unless it has left it.
    pub fn withdraw(&mut self, place: QueuePlace) -> Option<W> {
        let write = self.queue.remove(&place)?;
        self.queued_bytes -= write.bytes;

        let (finish, count) = self.sources.get_mut(&write.source).expect("it had a write");
        *count -= 1;
        if *count == 0 {
            self.sources.remove(&write.source);
        } else if *finish == place.finish {
            *finish -= write.bytes;
        }
        Some(write.waiter)
    }

    /// Admits the first queued write if it fits, and returns it with its bytes. It must then be released.
    pub fn admit_next(&mut self, now: Instant) -> Option<(W, u64)> {
        let (&place, first) = self.queue.first_key_value()?;
        let bytes = first.bytes;
        if !self.fits(now, bytes) {
            return None;
        }

        self.clock = self.clock.max(place.finish);
        self.in_flight += 1;
        self.in_flight_bytes += bytes;
        Some((self.withdraw(place)?, bytes))
    }

    /// Ends an admitted write. Only one that `is_committed` shows how fast the log is.
    pub fn release(&mut self, now: Instant, bytes: u64, is_committed: bool) {
        self.in_flight -= 1;
        self.in_flight_bytes -= bytes;

        self.advance(now);
        if is_committed {
            self.completed += bytes;
        }
    }

    fn fits(&mut self, now: Instant, bytes: u64) -> bool {
        self.advance(now);
        let window = self.completed.max(self.completed_before);
        let window = window.clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES);

        self.in_flight == 0
            || (self.in_flight < self.max_in_flight && self.in_flight_bytes + bytes <= window)
    }

    fn advance(&mut self, now: Instant) {
        let elapsed = now.since(self.period_began);
        if elapsed < WINDOW_TIME {
            return;
        }

        let completed = std::mem::take(&mut self.completed);
        self.completed_before = if elapsed < WINDOW_TIME * 2 {
            completed
        } else {
            0
        };
        self.period_began = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::Key;
    use muster_state::Condition;

    const NOISY: WriteSource = WriteSource::Client(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST));
    const LARGE: u64 = 400_000;

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(10_000 + millis)
    }

    #[test]
    fn size_decides_the_class_before_the_kind_does() {
        let put = |bytes: usize| KvCommand::Put {
            key: Key::from("k"),
            value: vec![0; bytes].into(),
            flags: 0,
            condition: Condition::Always,
        };
        let delete = KvCommand::DeleteTree {
            prefix: Key::from("k"),
        };
        let mixed = Command::Txn(vec![TxnOp::Kv(delete.clone()), TxnOp::Kv(put(1))]);

        let commands = [
            Command::Kv(put(1)),
            Command::Kv(put(20_000)),
            Command::Kv(delete),
            mixed,
        ];
        assert_eq!(
            commands.map(|command| WriteClass::of(&command).0),
            [
                WriteClass::Small,
                WriteClass::Large,
                WriteClass::Control,
                WriteClass::Small
            ]
        );
    }

    #[test]
    fn a_bystander_overtakes_a_flood_and_is_never_the_one_to_be_dropped() {
        let mut lane = WriteLane::new(WriteClass::Large);
        assert!(lane.try_admit(at(0), LARGE));
        assert!(!lane.try_admit(at(0), LARGE));

        let flood: Vec<_> = (0..200)
            .map(|_| lane.enqueue(NOISY, LARGE, "noisy"))
            .collect();
        lane.enqueue(WriteSource::Own, LARGE, "bystander");
        assert!(lane.queued_bytes <= MAX_QUEUED_BYTES);
        assert_eq!(lane.withdraw(flood[199]), None);

        let order = [1, 2, 3].map(|second| {
            lane.release(at(second * 1_000), LARGE, true);
            let (admitted, _) = lane.admit_next(at(second * 1_000)).unwrap();
            assert_eq!(lane.admit_next(at(second * 1_000)), None);
            admitted
        });
        assert_eq!(order, ["noisy", "bystander", "noisy"]);
    }

    #[test]
    fn the_window_follows_what_the_log_has_just_committed() {
        let admitted = |is_committed, millis| {
            let mut lane = WriteLane::<()>::new(WriteClass::Large);
            for _ in 0..5 {
                assert!(lane.try_admit(at(0), LARGE));
                lane.release(at(0), LARGE, is_committed);
            }
            (0..100)
                .filter(|_| lane.try_admit(at(millis), LARGE))
                .count()
        };

        assert_eq!(admitted(true, 300), 5);
        assert_eq!(admitted(true, 600), 1);
        assert_eq!(admitted(false, 300), 1);
    }
}
