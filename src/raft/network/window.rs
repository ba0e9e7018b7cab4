//! Decides when the next append may follow those that a follower has not answered yet.
//!
//! On a long link that is idle, each write should leave at once. If the link, the follower's disk or its CPU is the
//! bottleneck, further appends would only queue there, and each costs headers and system calls. Entries should then
//! wait here, where they join one batch. The round trip tells the two apart: appends are spaced by a share of the
//! time by which it exceeds its minimum. That keeps a few of them queued at the bottleneck.

use muster_model::Instant;
use muster_model::simulation::bound;
use std::collections::VecDeque;
use std::time::Duration;

/// Requests in flight, including empty ones.
pub(super) const MAX_IN_FLIGHT: usize = 128;
/// From this many on they are spread over the round trip, so that a burst never reaches [`MAX_IN_FLIGHT`].
const SPREAD_FROM: u32 = 32;
/// How many should wait at a bottleneck. With more, a full link would carry noticeably more headers.
const QUEUED_APPENDS: u32 = 4;
/// Below this round trip a follower's own work takes longer than the network, and is cheapest in whole batches.
const MIN_PIPELINED: Duration = Duration::from_millis(2);
/// The resolution of timers. A shorter spacing is not worth one.
const MIN_SPACING: Duration = Duration::from_millis(1);
/// How long the minimum round trip holds. A route may have become longer, which looks like queueing.
const MINIMUM_LIFE: Duration = Duration::from_secs(3);

/// When the next request may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WindowOpening {
    Now,
    At(Instant),
    AfterReply,
}

/// The requests in flight to one follower.
#[derive(Debug, Default)]
pub(super) struct AppendWindow {
    in_flight: VecDeque<WindowSlot>,
    bytes: usize,
    /// How many of them have entries.
    with_entries: usize,
    /// When the last of those was sent.
    last_sent: Instant,
    /// `None` until the follower has accepted entries.
    round_trips: Option<AppendRoundTrips>,
}

#[derive(Debug)]
struct WindowSlot {
    bytes: usize,
    has_entries: bool,
    /// Whether no entries were in flight before it.
    is_first: bool,
}

#[derive(Debug, Clone, Copy)]
struct AppendRoundTrips {
    min: Duration,
    min_since: Instant,
    /// The smoothed excess over the minimum.
    queueing: Duration,
}

impl AppendWindow {
    /// The bytes in flight.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether entries are in flight, on which the next request would depend.
    pub(super) fn has_entries(&self) -> bool {
        self.with_entries > 0
    }

    pub(super) fn opening(&self, now: Instant, max_bytes: usize) -> WindowOpening {
        if self.in_flight.len() >= MAX_IN_FLIGHT {
            return WindowOpening::AfterReply;
        }
        if !self.has_entries() {
            return WindowOpening::Now;
        }

        let Some(round_trips) = self.round_trips else {
            return WindowOpening::AfterReply;
        };
        let is_near = round_trips.min < bound("pipelined-append", MIN_PIPELINED, Duration::ZERO);
        if is_near || self.bytes >= max_bytes || round_trips.needs_measurement(now) {
            return WindowOpening::AfterReply;
        }

        let due = self.last_sent + round_trips.spacing(self.in_flight.len());
        if due <= now {
            WindowOpening::Now
        } else {
            WindowOpening::At(due)
        }
    }

    pub(super) fn sent(&mut self, now: Instant, bytes: usize, has_entries: bool) {
        assert!(self.in_flight.len() < MAX_IN_FLIGHT);
        self.in_flight.push_back(WindowSlot {
            bytes,
            has_entries,
            is_first: !self.has_entries(),
        });
        self.bytes += bytes;

        if has_entries {
            self.with_entries += 1;
            self.last_sent = now;
        }
    }

    /// Records the reply to the oldest request.
    pub(super) fn answered(&mut self, now: Instant, took: Duration) {
        let slot = self.in_flight.pop_front().expect("a request is in flight");
        self.bytes -= slot.bytes;

        // An empty request waits for no `fsync`, so it measures something else.
        if !slot.has_entries {
            return;
        }
        self.with_entries -= 1;

        let round_trips = self.round_trips.get_or_insert(AppendRoundTrips {
            min: took,
            min_since: now,
            queueing: Duration::ZERO,
        });
        if took <= round_trips.min || (slot.is_first && round_trips.is_outdated(now)) {
            round_trips.min = took;
            round_trips.min_since = now;
        }
        round_trips.queueing = (round_trips.queueing * 3 + (took - round_trips.min)) / 4;
    }
}

impl AppendRoundTrips {
    fn is_outdated(&self, now: Instant) -> bool {
        now.since(self.min_since) > MINIMUM_LIFE
    }

    /// Whether the window must drain, so that one append measures the minimum again.
    fn needs_measurement(&self, now: Instant) -> bool {
        self.is_outdated(now) && self.queueing > self.min / 2
    }

    fn spacing(&self, in_flight: usize) -> Duration {
        let by_queueing = self.queueing / QUEUED_APPENDS;
        if in_flight >= SPREAD_FROM as usize {
            return by_queueing.max((self.min + self.queueing) / SPREAD_FROM);
        }

        if by_queueing < MIN_SPACING {
            Duration::ZERO
        } else {
            by_queueing
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AppendWindow, Duration, Instant, MAX_IN_FLIGHT, VecDeque, WindowOpening};

    const MAX_BYTES: usize = 256 << 10;
    const HEADER_BYTES: usize = 150;
    const ENTRY_BYTES: usize = 200;
    const TICK: Duration = Duration::from_micros(100);

    /// A path that carries one append at a time, and then delays it.
    struct Path {
        round_trip: Duration,
        bytes_per_second: f64,
    }

    /// Writers that each wait for the reply to their entry.
    #[derive(Default)]
    struct Writers {
        window: AppendWindow,
        max_bytes: usize,
        now: Instant,
        link_free: Instant,
        waiting: usize,
        /// When each append was sent, when its reply arrives, and its entries.
        in_flight: VecDeque<(Instant, Instant, usize)>,
    }

    impl Writers {
        fn new(count: usize) -> Writers {
            Writers {
                max_bytes: MAX_BYTES,
                waiting: count,
                ..Writers::default()
            }
        }

        /// Returns the entries per second. A writer is ready again one tick after the one before it.
        fn run(&mut self, path: &Path, seconds: u32) -> f64 {
            let end = self.now + Duration::from_secs(seconds.into());
            let (mut ready, mut written) = (0, 0);

            while self.now < end {
                self.now += TICK;
                while let Some(&(sent, due, entries)) = self.in_flight.front()
                    && due <= self.now
                {
                    self.in_flight.pop_front();
                    self.window.answered(self.now, self.now.since(sent));
                    self.waiting += entries;
                    written += entries;
                }

                ready = self.waiting.min(ready + 1);
                let opening = self.window.opening(self.now, self.max_bytes);
                if ready > 0 && opening == WindowOpening::Now {
                    self.send(path, std::mem::take(&mut ready));
                }
            }
            written as f64 / f64::from(seconds)
        }

        fn send(&mut self, path: &Path, entries: usize) {
            let bytes = HEADER_BYTES + entries * ENTRY_BYTES;
            let transfer = Duration::from_secs_f64(bytes as f64 / path.bytes_per_second);
            self.link_free = self.link_free.max(self.now) + transfer;

            let due = self.link_free + path.round_trip;
            self.in_flight.push_back((self.now, due, entries));
            self.window.sent(self.now, bytes, true);
            self.waiting -= entries;
        }
    }

    fn wide(millis: u64) -> Path {
        Path {
            round_trip: Duration::from_millis(millis),
            bytes_per_second: 1e9,
        }
    }

    #[test]
    fn on_an_idle_link_any_number_of_writers_wait_one_round_trip() {
        for count in [1, 16, 1_000] {
            let rate = Writers::new(count).run(&wide(100), 10);
            assert!(rate > count as f64 * 10.0 * 0.9, "{count} writers: {rate}");
        }
    }

    #[test]
    fn a_full_link_carries_as_many_entries_as_with_one_append_in_flight() {
        for (millis, count) in [(2, 16), (20, 64), (20, 256), (100, 256), (300, 256)] {
            let path = Path {
                bytes_per_second: 125_000.0,
                ..wide(millis)
            };
            let mut one_in_flight = Writers {
                max_bytes: 1,
                ..Writers::new(count)
            };

            let ratio = Writers::new(count).run(&path, 30) / one_in_flight.run(&path, 30);
            assert!(ratio > 0.97, "{millis} ms, {count} writers: {ratio}");
        }
    }

    #[test]
    fn a_route_that_has_become_longer_is_measured_again() {
        let mut writers = Writers::new(64);
        writers.run(&wide(2), 1);
        writers.run(&wide(100), 5);

        let rate = writers.run(&wide(100), 5);
        assert!(rate > 640.0 * 0.95, "{rate}");
    }

    #[test]
    fn a_near_follower_gets_one_append_at_a_time() {
        let mut writers = Writers::new(16);
        writers.run(&wide(1), 1);

        writers.window.sent(writers.now, 1, true);
        let opening = writers.window.opening(writers.now, MAX_BYTES);
        assert_eq!(opening, WindowOpening::AfterReply);
    }

    #[test]
    fn it_is_bounded_by_bytes_and_by_requests_and_opens_with_the_first_success() {
        let now = Instant::ZERO;
        let mut window = AppendWindow::default();
        window.sent(now, 10, false);
        assert_eq!(window.opening(now, 1_000), WindowOpening::Now);
        window.sent(now, 100, true);
        assert_eq!(window.opening(now, 1_000), WindowOpening::AfterReply);

        window.answered(now, Duration::from_millis(10));
        window.answered(now, Duration::from_millis(10));
        window.sent(now, 999, true);
        assert_eq!(window.opening(now, 1_000), WindowOpening::Now);
        window.sent(now, 1, true);
        assert_eq!(window.opening(now, 1_000), WindowOpening::AfterReply);

        (2..MAX_IN_FLIGHT).for_each(|_| window.sent(now, 1, false));
        assert_eq!(window.opening(now, MAX_BYTES), WindowOpening::AfterReply);
    }
}
