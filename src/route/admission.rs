//! Decides when a write may go on towards the log, so that one client's flood delays nobody else.
//!
//! The log is a queue that nothing can overtake: a check result waits for every byte that was proposed before it. So
//! only a *window* of bytes is let through at a time, and the other writes wait here, where the order is still open.
//!
//! - Each [`WriteClass`] has a lane with a window of its own, so bulk writes never use up the room of health updates.
//! - A window holds the bytes that delay a commit by `MAX_QUEUEING`. The time that a write takes alone does not count
//!   as delay. So a slow disk, on which many writes take as long as one, opens the window, and a narrow link closes it.
//! - A large write that is slow alone may have met either. The leader then *probes* the log with an empty entry.
//! - Within a lane the sources share the bytes equally (self-clocked fair queueing). When the queue is full, the source
//!   that is furthest ahead loses its newest write.
//! - All lanes count as [`MemoryOwner::Queues`]. Bulk writes leave a part of that share to health and control.

use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::{Instant, codec};
use muster_state::{CatalogCommand, Command, KvCommand, TxnOp};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const MAX_QUEUEING: Duration = Duration::from_millis(250);
/// The slowest supported `fsync`. A write may have to wait for the one in progress, however few bytes are ahead of it.
const MAX_SYNC: Duration = Duration::from_millis(500);
/// How long a measurement holds. After that a lane that seems saturated lets a write pass alone.
const MEASUREMENT_LIFE: Duration = Duration::from_secs(3);
/// A measurement drains the lane, which costs a few commits. So on a slow disk this many pass between two.
const MEASUREMENT_SPACING: u32 = 60;
/// Half a second at 1 Mbit/s. A larger write passes alone.
const MIN_WINDOW_BYTES: u64 = 64 << 10;
/// RPC queues take 32 MiB.
const MAX_WINDOW_BYTES: u64 = 28 << 20;
/// A queue may hold the share of all queues divided by this, whatever the others hold.
const GUARANTEED_DIVISOR: usize = 64;

/// A larger write is [`WriteClass::Large`], whatever it does.
const MAX_SMALL_BYTES: u64 = 16 << 10;

/// The writes and the bytes that may wait in one lane, besides one of any size.
const MAX_QUEUED_WRITES: usize = 8_192;
/// The bytes that may wait in one lane. A write that waits alone may be larger.
const MAX_QUEUED_BYTES: u64 = 32 << 20;

/// The lane of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteClass {
    /// What agents report about their own nodes, services and checks.
    Health,
    /// Sessions, locks and deletes: what keeps coordination working, and what an operator needs to clean up.
    Control,
    /// Any other write that is not large.
    Small,
    /// A write above a size limit, whatever it does.
    Large,
}

impl WriteClass {
    /// Every class.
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
            WriteClass::Small => 1_664,
            WriteClass::Large => 512,
        }
    }

    /// Whether a queue of this class that holds `bytes` takes more memory than it may, beside the other queues.
    ///
    /// The last quarter of the share is for what is guaranteed: the windows, and a few writes in each queue.
    pub fn exceeds_share(self, bytes: u64, ledger: &MemoryLedger) -> bool {
        let share = ledger.share(MemoryOwner::Queues);
        let eighths = match self {
            WriteClass::Health | WriteClass::Control => 6,
            WriteClass::Small | WriteClass::Large => 5,
        };
        bytes as usize > share / GUARANTEED_DIVISOR
            && ledger.used(MemoryOwner::Queues) > share / 8 * eighths
    }

    fn max_window(self, ledger: &MemoryLedger) -> u64 {
        let divisor = if self == WriteClass::Large { 4 } else { 16 };
        let bytes = ledger.share(MemoryOwner::Queues) as u64 / divisor;
        bytes.clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES)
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
    /// This agent, at the request of the token with this accessor.
    OnBehalfOf(muster_model::AclId),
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

/// A write in flight.
#[derive(Debug, Clone, Copy)]
pub struct AdmittedWrite {
    at: Instant,
    bytes: u64,
    /// The bytes that were in flight before it.
    ahead: u64,
    needs_probe: bool,
}

impl AdmittedWrite {
    /// Whether the caller should first commit an empty entry, and [report that](WriteLane::end_probe).
    pub fn needs_probe(&self) -> bool {
        self.needs_probe
    }
}

/// Where the writes of a lane go next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteTarget {
    /// This server's own Raft log.
    Log,
    /// Another agent. On that connection small writes overtake large ones, so a wide window delays none.
    Peer,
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
    class: WriteClass,
    /// For the writes in flight and in the queue.
    charge: MemoryCharge,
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

    window: u64,
    max_window: u64,
    /// Whether `alone` comes from probes.
    is_probed: bool,
    last_commit: Instant,
    /// Whether that commit was delayed by other writes, as far as `alone` tells.
    is_saturated: bool,
    /// The latency of the last write that had the lane to itself, and when it ended.
    alone: Option<(Duration, Instant)>,
}

impl<W> WriteLane<W> {
    /// An empty lane. `ledger` bounds its window and its queue.
    pub fn new(class: WriteClass, target: WriteTarget, ledger: &MemoryLedger) -> WriteLane<W> {
        WriteLane {
            class,
            charge: ledger.charge(MemoryOwner::Queues, 0),
            max_in_flight: class.max_in_flight(),
            in_flight: 0,
            in_flight_bytes: 0,
            queue: BTreeMap::new(),
            queued_bytes: 0,
            clock: 0,
            sources: BTreeMap::new(),
            serial: 0,
            window: MIN_WINDOW_BYTES,
            max_window: class.max_window(ledger),
            is_probed: class == WriteClass::Large && target == WriteTarget::Log,
            last_commit: Instant::ZERO,
            is_saturated: false,
            alone: None,
        }
    }

    /// Admits a write if none waits and it fits. It must then be [released](Self::release).
    pub fn try_admit(&mut self, now: Instant, bytes: u64) -> Option<AdmittedWrite> {
        let is_admitted = self.queue.is_empty() && self.fits(bytes);
        is_admitted.then(|| self.begin(now, bytes))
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
        self.update_charge();

        while self.is_overfull() {
            self.charge.ledger().note_refusal(MemoryOwner::Queues);
            let (&last, _) = self.queue.last_key_value().expect("it is not empty");
            self.withdraw(last);
        }
        place
    }

    /// Takes a write out of the queue, unless it has left it.
    pub fn withdraw(&mut self, place: QueuePlace) -> Option<W> {
        let write = self.queue.remove(&place)?;
        self.queued_bytes -= write.bytes;
        self.update_charge();

        let (finish, count) = self.sources.get_mut(&write.source).expect("it had a write");
        *count -= 1;
        if *count == 0 {
            self.sources.remove(&write.source);
        } else if *finish == place.finish {
            *finish -= write.bytes;
        }
        Some(write.waiter)
    }

    /// Admits the first queued write if it fits. It must then be released.
    pub fn admit_next(&mut self, now: Instant) -> Option<(W, AdmittedWrite)> {
        let (&place, first) = self.queue.first_key_value()?;
        let bytes = first.bytes;
        if !self.fits(bytes) || (self.in_flight > 0 && self.needs_measurement(now)) {
            return None;
        }

        self.clock = self.clock.max(place.finish);
        let waiter = self.withdraw(place)?;
        let write = AdmittedWrite {
            needs_probe: self.is_probed && self.needs_measurement(now),
            ..self.begin(now, bytes)
        };
        Some((waiter, write))
    }

    /// Records that the probe of `write` was committed. The write itself begins now.
    pub fn end_probe(&mut self, now: Instant, write: &mut AdmittedWrite) {
        self.alone = Some((now.since(write.at), now));
        write.at = now;
    }

    /// Ends an admitted write. Only one that `is_committed` shows how fast the log is.
    pub fn release(&mut self, now: Instant, write: AdmittedWrite, is_committed: bool) {
        self.in_flight -= 1;
        self.in_flight_bytes -= write.bytes;
        self.update_charge();
        if !is_committed {
            return;
        }

        let latency = now.since(write.at).max(Duration::from_micros(1));
        if !self.is_probed && write.ahead == 0 && self.in_flight == 0 {
            self.alone = Some((latency, now));
        }
        let alone = self
            .alone
            .map_or(Duration::ZERO, |(alone, _)| alone.min(latency));

        // The bytes up to this write took `carried`, and a window may take `allowed`.
        let carried = alone.max(latency.saturating_sub(alone.min(MAX_SYNC)));
        let allowed = alone + MAX_QUEUEING;
        let bytes = u128::from(write.ahead + write.bytes) * allowed.as_nanos() / carried.as_nanos();

        // Rounded to whole writes, or a window of one could never grow to two.
        let bytes = bytes.min(self.max_window.into()) as u64 + write.bytes / 2;
        self.window = bytes.clamp(MIN_WINDOW_BYTES, self.max_window);
        self.last_commit = now;
        self.is_saturated = carried > alone + MAX_QUEUEING / 2;
    }

    fn begin(&mut self, now: Instant, bytes: u64) -> AdmittedWrite {
        // As in TCP's restart after idle: the link may have become narrow meanwhile.
        let idle = now.since(self.last_commit);
        if self.in_flight == 0 && idle > MAX_QUEUEING {
            self.window = MIN_WINDOW_BYTES;
            self.is_saturated &= idle <= MEASUREMENT_LIFE;
        }

        let ahead = self.in_flight_bytes;
        self.in_flight += 1;
        self.in_flight_bytes += bytes;
        self.update_charge();
        AdmittedWrite {
            at: now,
            bytes,
            ahead,
            needs_probe: false,
        }
    }

    fn is_overfull(&self) -> bool {
        let bytes = self.queued_bytes;
        let is_too_large =
            bytes > MAX_QUEUED_BYTES || self.class.exceeds_share(bytes, self.charge.ledger());
        self.queue.len() > MAX_QUEUED_WRITES || (self.queue.len() > 1 && is_too_large)
    }

    fn update_charge(&mut self) {
        self.charge
            .resize((self.in_flight_bytes + self.queued_bytes) as usize);
    }

    fn fits(&self, bytes: u64) -> bool {
        self.in_flight == 0
            || (self.in_flight < self.max_in_flight && self.in_flight_bytes + bytes <= self.window)
    }

    /// Whether the disk may have become slow since a write last passed alone, which then looks like a full link.
    fn needs_measurement(&self, now: Instant) -> bool {
        let is_outdated =
            |(alone, at)| now.since(at) > MEASUREMENT_LIFE.max(alone * MEASUREMENT_SPACING);
        self.is_saturated && self.alone.is_none_or(is_outdated)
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
        let mut lane = WriteLane::new(
            WriteClass::Large,
            WriteTarget::Log,
            &MemoryLedger::default(),
        );
        let mut in_flight = lane.try_admit(at(0), LARGE).unwrap();
        assert!(lane.try_admit(at(0), LARGE).is_none());

        let flood: Vec<_> = (0..200)
            .map(|_| lane.enqueue(NOISY, LARGE, "noisy"))
            .collect();
        lane.enqueue(WriteSource::Own, LARGE, "bystander");
        assert!(lane.queued_bytes <= MAX_QUEUED_BYTES);
        assert_eq!(lane.withdraw(flood[199]), None);

        let order = [1, 2, 3].map(|second| {
            lane.release(at(second * 1_000), in_flight, true);
            let admitted;
            (admitted, in_flight) = lane.admit_next(at(second * 1_000)).unwrap();
            assert!(lane.admit_next(at(second * 1_000)).is_none());
            admitted
        });
        assert_eq!(order, ["noisy", "bystander", "noisy"]);
    }

    #[test]
    fn floods_in_all_lanes_stay_within_the_share_and_leave_room_for_health() {
        let ledger = MemoryLedger::new(Some(64 << 20));
        let flooded = |class, bytes| {
            let mut lane = WriteLane::new(class, WriteTarget::Log, &ledger);
            lane.window = lane.max_window;
            while lane.try_admit(at(0), bytes).is_some() {}
            (0..2_000).for_each(|_| _ = lane.enqueue(NOISY, bytes, ()));
            lane
        };

        let lanes = [
            flooded(WriteClass::Large, 100_000),
            flooded(WriteClass::Small, 10_000),
            flooded(WriteClass::Health, 1_000),
            flooded(WriteClass::Control, 1_000),
        ];
        assert!(ledger.used(MemoryOwner::Queues) <= ledger.share(MemoryOwner::Queues));
        assert!(lanes[2..].iter().all(|lane| lane.queue.len() > 60));
        assert!(ledger.refusals(MemoryOwner::Queues) > 0);

        drop(lanes);
        assert_eq!(ledger.used(MemoryOwner::Queues), 0);
    }

    #[test]
    fn a_write_that_is_larger_than_the_share_waits_and_passes() {
        let ledger = MemoryLedger::new(Some(64 << 20));
        let mut lane = WriteLane::new(WriteClass::Large, WriteTarget::Log, &ledger);
        let first = lane.try_admit(at(0), 7 << 20).unwrap();
        lane.enqueue(NOISY, 7 << 20, ());

        lane.release(at(1), first, true);
        assert!(lane.admit_next(at(1)).is_some());
    }

    /// A lane before a log that commits whatever has arrived in one batch.
    struct Flood {
        lane: WriteLane<()>,
        now: u64,
        /// The next batch.
        waiting: Vec<AdmittedWrite>,
    }

    impl Flood {
        /// Keeps 64 writes of `bytes` outstanding.
        fn new(bytes: u64) -> Flood {
            let class = if bytes > MAX_SMALL_BYTES {
                WriteClass::Large
            } else {
                WriteClass::Small
            };
            let mut lane = WriteLane::new(class, WriteTarget::Log, &MemoryLedger::default());
            for _ in 0..64 {
                lane.enqueue(NOISY, bytes, ());
            }
            Flood {
                lane,
                now: 0,
                waiting: Vec::new(),
            }
        }

        fn admit(&mut self) {
            while let Some(((), write)) = self.lane.admit_next(at(self.now)) {
                self.waiting.push(write);
            }
        }

        /// Runs for `millis`; a batch takes `cost` of its bytes. Returns the writes and the longest latency.
        fn run(&mut self, millis: u64, cost: impl Fn(u64) -> u64) -> (u64, Duration) {
            let end = self.now + millis;
            let (mut writes, mut longest) = (0, Duration::ZERO);

            while self.now < end {
                self.admit();
                if let [write] = &mut self.waiting[..]
                    && write.needs_probe()
                {
                    self.now += cost(0);
                    self.lane.end_probe(at(self.now), write);
                    self.admit();
                }

                let batch = std::mem::take(&mut self.waiting);
                self.now += cost(batch.iter().map(|write| write.bytes).sum());

                for write in batch {
                    self.lane.release(at(self.now), write, true);
                    self.lane.enqueue(NOISY, write.bytes, ());
                    self.admit();

                    writes += 1;
                    longest = longest.max(at(self.now).since(write.at));
                }
            }
            (writes, longest)
        }
    }

    #[test]
    fn a_slow_disk_opens_the_window_also_if_it_was_fast_before() {
        for bytes in [10_000, 40_000, LARGE] {
            for sync in [50, 300, 500] {
                let mut flood = Flood::new(bytes);
                flood.run(1_000, |_| 1);
                flood.run(30_000, |_| sync);

                let (writes, _) = flood.run(10 * sync, |_| sync);
                assert_eq!(writes, 640, "{bytes} bytes, {sync} ms");
            }
        }
    }

    #[test]
    fn measurements_cost_a_slow_disk_little_of_its_throughput() {
        // Each sync takes 300 ms, and covers at most 25 writes.
        let cost = |batch: u64| 300 * batch.div_ceil(1_000_000).max(1);
        let mut flood = Flood::new(40_000);
        flood.run(10_000, cost);

        let mut drains = 0;
        for _ in 0..100 {
            let before = flood.lane.alone;
            flood.run(1, cost);
            drains += usize::from(flood.lane.alone != before);
        }
        assert!(drains <= 5, "{drains}");
    }

    #[test]
    fn a_narrow_link_keeps_the_log_short() {
        for (bytes, bytes_per_milli, max_millis) in [
            (100_000, 1_000, 350),
            (LARGE, 6_000, 320),
            (LARGE, 1_000, 400),
            (LARGE, 125, 3_200),
            (5_000, 125, 600),
        ] {
            let (_, longest) = Flood::new(bytes).run(60_000, |batch| batch / bytes_per_milli);
            let max = Duration::from_millis(max_millis);
            assert!(longest <= max, "{bytes} at {bytes_per_milli}: {longest:?}");
        }
    }

    #[test]
    fn only_a_recent_commit_opens_the_window() {
        let admitted = |is_committed, millis| {
            let mut lane = WriteLane::<()>::new(
                WriteClass::Large,
                WriteTarget::Peer,
                &MemoryLedger::default(),
            );
            let first = lane.try_admit(at(0), LARGE).unwrap();
            lane.release(at(50), first, is_committed);

            std::iter::from_fn(|| lane.try_admit(at(millis), LARGE)).count()
        };

        assert_eq!(admitted(true, 100), 6);
        assert_eq!(admitted(true, 5_000), 1);
        assert_eq!(admitted(false, 100), 1);
    }
}
