//! A link between two hosts that keeps its round trip and bandwidth for a whole run, and TCP's slow start on it.

use sim_record::PlanSyntax;
use sim_record::syntax::Line;
use std::time::Duration;

/// Linux's initial congestion window: ten segments.
const INITIAL_WINDOW: usize = 14_600;

/// The fixed properties of a link. Faults add to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkConfig {
    /// The round-trip time.
    pub round_trip: Duration,
    /// Bytes per second, each way.
    pub bandwidth: u32,
    /// The longest queueing delay that one TCP connection builds up.
    pub queue: Duration,
}

impl LinkConfig {
    /// The slowest that Muster supports: 1 Mbit/s.
    pub const MIN_BANDWIDTH: u32 = 125_000;

    /// The maximum bytes in flight per connection: the bandwidth-delay product plus the queue.
    pub fn max_window(&self) -> usize {
        (((self.round_trip + self.queue).as_micros() * u128::from(self.bandwidth) / 1_000_000)
            as usize)
            .max(INITIAL_WINDOW)
    }
}

impl PlanSyntax for LinkConfig {
    fn words(&self) -> String {
        format!(
            "round-trip {} bandwidth {} queue {}",
            self.round_trip.words(),
            self.bandwidth,
            self.queue.words()
        )
    }

    fn read(line: &mut Line<'_>) -> Result<LinkConfig, String> {
        let round_trip = line.expect("round-trip").and_then(|()| line.read())?;
        let bandwidth = line.expect("bandwidth").and_then(|()| line.read())?;
        Ok(LinkConfig {
            round_trip,
            bandwidth,
            queue: line.expect("queue").and_then(|()| line.read())?,
        })
    }
}

/// The congestion window of one side of a connection over a [`LinkConfig`] (RFC 5681, section 3.1). Nothing is lost at
/// the link's queue, so the window only grows, and restarts after a pause (section 4.1).
#[derive(Debug)]
pub struct Congestion {
    window: usize,
    in_flight: usize,
    last_active: u64,
}

impl Default for Congestion {
    fn default() -> Congestion {
        Congestion {
            window: INITIAL_WINDOW,
            in_flight: 0,
            last_active: 0,
        }
    }
}

impl Congestion {
    /// Puts up to `wanted` bytes in flight, and returns how many.
    pub fn send(&mut self, now: u64, link: &LinkConfig, wanted: usize) -> usize {
        if self.in_flight == 0
            && now - self.last_active
                > (link.round_trip + super::FIRST_RETRANSMISSION).as_nanos() as u64
        {
            self.window = INITIAL_WINDOW;
        }
        let sent = self.window.saturating_sub(self.in_flight).min(wanted);
        (self.in_flight, self.last_active) = (self.in_flight + sent, now);
        sent
    }

    /// The peer's kernel has acknowledged `bytes`. A window that is hardly used does not grow.
    pub fn acknowledged(&mut self, now: u64, link: &LinkConfig, bytes: usize) {
        if self.in_flight * 2 > self.window {
            self.window = (self.window + bytes).min(link.max_window());
        }
        (self.in_flight, self.last_active) = (self.in_flight.saturating_sub(bytes), now);
    }
}

#[cfg(test)]
mod tests {
    use super::{Congestion, INITIAL_WINDOW, LinkConfig};
    use std::time::Duration;

    #[test]
    fn a_window_doubles_each_round_trip_up_to_what_the_link_holds_and_restarts_after_a_pause() {
        let link = LinkConfig {
            round_trip: Duration::from_millis(100),
            bandwidth: 500_000,
            queue: Duration::from_millis(100),
        };
        let mut tcp = Congestion::default();
        let mut round = |at_millis: u64| {
            let sent = tcp.send(at_millis * 1_000_000, &link, usize::MAX);
            tcp.acknowledged((at_millis + 100) * 1_000_000, &link, sent);
            sent
        };
        assert_eq!(
            [0, 100, 200, 300, 400].map(&mut round),
            [14_600, 29_200, 58_400, 100_000, 100_000]
        );
        assert_eq!(round(1_000), INITIAL_WINDOW);
    }
}
