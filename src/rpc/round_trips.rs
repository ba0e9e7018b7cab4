//! Which peers are far away. One slow dial or ping says nothing: it may have waited for a retransmission, or for the
//! end of a partition.

use muster_model::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// A shorter round trip is not remembered.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(100);
/// This many long ones in a row are evidence.
const MIN_SAMPLES: usize = 3;
/// An older sample is none.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(60);
/// Peers whose round trips are remembered.
const MAX_PEERS: usize = 64;

/// For each peer, its last long round trips since a short one, with the time of each.
#[derive(Debug, Default)]
pub(super) struct RoundTrips(BTreeMap<SocketAddr, VecDeque<(Instant, Duration)>>);

impl RoundTrips {
    pub(super) fn note(&mut self, peer: SocketAddr, now: Instant, took: Duration) {
        let mut samples = self.0.remove(&peer).unwrap_or_default();
        if took < LONG_ROUND_TRIP {
            return;
        }

        if samples.len() == MIN_SAMPLES {
            samples.pop_front();
        }
        samples.push_back((now, took));

        let is_recent = |(at, _): &(Instant, Duration)| now.since(*at) <= MAX_SAMPLE_AGE;
        self.0.retain(|_, samples| samples.iter().any(is_recent));
        if self.0.len() < MAX_PEERS {
            self.0.insert(peer, samples);
        }
    }

    /// The shortest of the samples, if they are evidence.
    pub(super) fn long(&self, peer: SocketAddr, now: Instant) -> Option<Duration> {
        let samples = self.0.get(&peer)?.iter();
        let recent = samples.filter(|(at, _)| now.since(*at) <= MAX_SAMPLE_AGE);

        let shortest = recent.clone().map(|(_, took)| *took).min();
        shortest.filter(|_| recent.count() >= MIN_SAMPLES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_several_recent_long_round_trips_in_a_row_count() {
        let peer = SocketAddr::from(([10, 0, 0, 1], 8300));
        let at = |second| Instant::ZERO + Duration::from_secs(second);
        let long_after = |samples: &[(u64, u64)], second| {
            let mut known = RoundTrips::default();
            for &(second, millis) in samples {
                known.note(peer, at(second), Duration::from_millis(millis));
            }
            known.long(peer, at(second)).map(|it| it.as_millis())
        };

        assert_eq!(long_after(&[(1, 2_044)], 2), None);
        assert_eq!(long_after(&[(1, 900), (2, 2_044), (3, 910)], 4), Some(900));
        assert_eq!(long_after(&[(1, 900), (2, 1), (3, 900), (4, 900)], 5), None);
        assert_eq!(long_after(&[(1, 900), (2, 900), (3, 900)], 62), None);
    }
}
