//! The simulated network: partitions, latency, loss, duplication and reordering.

use super::LinkConfig;
use sim_record::fault::Traffic;
use sim_record::{HostId, Prng, SUPERVISOR};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// Latencies and fault rates. Rates are in parts per million of the datagrams or segments.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NetworkConfig {
    /// One-way latency.
    pub latency: Range<Duration>,
    /// Lost datagrams; a lost TCP segment comes a retransmission later.
    pub loss: u32,
    /// Datagrams that arrive twice.
    pub duplication: u32,
    /// Datagrams that are delayed past later ones.
    pub reordering: u32,
    /// Datagrams that arrive again seconds later.
    pub echoes: u32,
    /// Datagrams of gossip that have a bit flipped.
    pub corruption: u32,
    /// TCP segments between agents that have a bit flipped.
    pub stream_corruption: u32,
    /// The mean of an exponential delay.
    pub jitter: Duration,
    /// The maximum of a heavy-tailed delay.
    pub tail: Duration,
    /// Bytes per second on each link.
    pub bandwidth: Option<u32>,
    /// The same, but not for what the supervisor sends.
    pub inner_bandwidth: Option<u32>,
    /// The traffic that each host's firewall drops.
    pub blocked: Vec<(HostId, Traffic)>,
    /// Directed links on which everything is held; `None` stands for every host.
    pub clogged: Vec<(Option<HostId>, Option<HostId>)>,
}

impl NetworkConfig {
    /// A quiet local network.
    pub fn healthy() -> NetworkConfig {
        NetworkConfig {
            latency: Duration::from_micros(100)..Duration::from_millis(2),
            ..NetworkConfig::default()
        }
    }
}

const LOOPBACK: Range<Duration> = Duration::from_micros(5)..Duration::from_micros(30);

/// The extra delay of a reordered datagram.
const STRAGGLE: Range<Duration> = Duration::from_millis(1)..Duration::from_millis(200);

/// The extra delay of a datagram's echo.
pub const ECHO: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(10);
/// A narrow link drops a datagram that would wait longer, in nanoseconds.
const MAX_QUEUE: u64 = 200_000_000;
/// Shortest retransmission timeout of TCP, as Linux has it.
pub const FIRST_RETRANSMISSION: Duration = Duration::from_millis(200);

/// The nanoseconds until a segment is sent for the last time, after that many `losses`.
pub(crate) fn retransmission_delay(losses: usize) -> u64 {
    FIRST_RETRANSMISSION.as_nanos() as u64 * ((1 << losses) - 1)
}

/// The delivery outcome of one datagram.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flight {
    /// When each copy arrives. Empty: lost.
    pub arrivals: Vec<u64>,
}

/// The network's present state.
#[derive(Debug)]
pub struct Network {
    /// The current configuration of all links.
    pub config: NetworkConfig,
    /// Separate configurations for directed links between datacenters.
    pub wan_configs: BTreeMap<(HostId, HostId), NetworkConfig>,
    /// WAN links by pair of hosts, the lower first.
    pub links: BTreeMap<(HostId, HostId), LinkConfig>,
    /// How many active faults cut each directed link.
    cuts: BTreeMap<(HostId, HostId), u32>,
    ways: BTreeMap<(HostId, HostId), Link>,
    /// The time that selects the slot of the random streams.
    pub(super) now: u64,
    rng: Prng,
}

/// A directed link. Each has its own random streams, so traffic on one does not affect the others.
#[derive(Debug)]
struct Link {
    datagrams: Prng,
    segments: Prng,
    /// The latest arrival of a datagram, which keeps them in order unless they are reordered.
    latest: u64,
    /// When a link with limited bandwidth has drained its queue.
    free_at: u64,
}

impl NetworkConfig {
    /// One-way latency in nanoseconds. Integer arithmetic only: logarithms differ between platforms.
    fn generate_latency(&self, rng: &mut Prng) -> u64 {
        let mut latency = rng.duration(&self.latency);
        while !self.jitter.is_zero() && rng.chance(888_889) {
            latency += self.jitter / 8;
        }
        if !self.tail.is_zero() {
            latency += self.tail / rng.within(1..1_000) as u32;
        }
        latency.as_nanos() as u64
    }
}

impl Network {
    /// A healthy network.
    pub fn new(rng: Prng) -> Network {
        let (wan_configs, links, cuts, ways) = Default::default();
        Network {
            config: NetworkConfig::healthy(),
            wan_configs,
            links,
            cuts,
            ways,
            now: 0,
            rng,
        }
    }

    /// The link between two hosts, unless they share a LAN.
    pub fn link(&self, one: HostId, other: HostId) -> Option<LinkConfig> {
        self.links.get(&(one.min(other), one.max(other))).copied()
    }

    /// The link's one-way latency in nanoseconds.
    pub fn distance(&self, from: HostId, to: HostId) -> u64 {
        self.link(from, to)
            .map_or(0, |link| link.round_trip.as_nanos() as u64 / 2)
    }

    fn bandwidth(&self, from: HostId, to: HostId) -> Option<u32> {
        self.config
            .bandwidth
            .into_iter()
            .chain(self.config.inner_bandwidth.filter(|_| from != SUPERVISOR))
            .chain(self.link(from, to).map(|link| link.bandwidth))
            .min()
            .filter(|_| from != to)
    }

    /// Cuts a directed link. Cuts are counted, so that faults can overlap.
    pub fn cut(&mut self, from: HostId, to: HostId) {
        *self.cuts.entry((from, to)).or_default() += 1;
    }

    /// Undoes one [`cut`](Network::cut). The link is open when all are undone.
    pub fn heal(&mut self, from: HostId, to: HostId) {
        let cuts = self
            .cuts
            .get_mut(&(from, to))
            .expect("a link is healed as often as it was cut");
        *cuts -= 1;
        if *cuts == 0 {
            self.cuts.remove(&(from, to));
        }
    }

    /// Whether the directed link is uncut. A host always reaches itself.
    pub fn is_open(&self, from: HostId, to: HostId) -> bool {
        from == to || !self.cuts.contains_key(&(from, to))
    }

    /// Whether a firewall at either end drops such traffic.
    pub fn blocks(&self, from: HostId, to: HostId, traffic: Traffic) -> bool {
        from != to
            && [from, to]
                .iter()
                .any(|host_id| self.config.blocked.contains(&(*host_id, traffic)))
    }

    /// Whether a packet of this size is too large for the path.
    pub fn drops_size(&self, from: HostId, to: HostId, bytes: usize) -> bool {
        let drops = |(host_id, traffic): &(HostId, Traffic)| {
            [from, to].contains(host_id)
                && matches!(traffic, Traffic::LargerThan(max) if bytes > usize::from(*max))
        };
        from != to && self.config.blocked.iter().any(drops)
    }

    /// Whether packets on this directed link are held.
    pub fn is_clogged(&self, from: HostId, to: HostId) -> bool {
        from != to
            && self
                .config
                .clogged
                .iter()
                .any(|(a, b)| a.is_none_or(|a| a == from) && b.is_none_or(|b| b == to))
    }

    fn way(&mut self, from: HostId, to: HostId) -> (&mut Link, &NetworkConfig) {
        let rng = |protocol| {
            self.rng.of(u64::from_le_bytes([
                from.0 as u8,
                to.0 as u8,
                protocol,
                (from.0 >> 8) as u8,
                (to.0 >> 8) as u8,
                0,
                0,
                0,
            ]))
        };
        let way = self.ways.entry((from, to)).or_insert_with(|| Link {
            datagrams: rng(0),
            segments: rng(1),
            latest: 0,
            free_at: 0,
        });
        way.datagrams.at(self.now);
        way.segments.at(self.now);
        (
            way,
            self.wan_configs.get(&(from, to)).unwrap_or(&self.config),
        )
    }

    /// Latency of a TCP segment: one that is lost is sent again, 15 times at most.
    pub fn segment_latency(&mut self, from: HostId, to: HostId) -> u64 {
        let latency = self.latency(from, to);
        latency + retransmission_delay(self.segment_losses(from, to))
    }

    /// How often in a row a TCP segment is lost, if the loss rate stays as it is.
    pub(crate) fn segment_losses(&mut self, from: HostId, to: HostId) -> usize {
        let (way, config) = self.way(from, to);
        (0..15)
            .take_while(|_| from != to && way.segments.chance(config.loss))
            .count()
    }

    /// Whether this directed link loses any packets at random.
    pub(crate) fn is_lossy(&self, from: HostId, to: HostId) -> bool {
        let config = self.wan_configs.get(&(from, to)).unwrap_or(&self.config);
        config.loss > 0
    }

    /// A random one-way latency for TCP.
    pub fn latency(&mut self, from: HostId, to: HostId) -> u64 {
        let distance = self.distance(from, to);
        let (way, config) = self.way(from, to);
        if from == to {
            way.segments.duration(&LOOPBACK).as_nanos() as u64
        } else {
            distance + config.generate_latency(&mut way.segments)
        }
    }

    /// When `bytes` that are sent at `now` have left their host.
    pub fn departure(&mut self, now: u64, from: HostId, to: HostId, bytes: usize) -> u64 {
        let Some(rate) = self.bandwidth(from, to) else {
            return now;
        };
        let way = self.way(from, to).0;
        way.free_at = way.free_at.max(now) + bytes as u64 * 1_000_000_000 / u64::from(rate);
        way.free_at
    }

    /// [`departure`](Network::departure) of a datagram; `None` if the link's queue is too long for it.
    pub fn queue(&mut self, now: u64, from: HostId, to: HostId, bytes: usize) -> Option<u64> {
        let room = MAX_QUEUE.max(
            self.link(from, to)
                .map_or(0, |link| link.queue.as_nanos() as u64),
        );
        let is_full =
            self.bandwidth(from, to).is_some() && self.way(from, to).0.free_at > now + room;
        (!is_full).then(|| self.departure(now, from, to, bytes))
    }

    /// Decides the arrivals of a datagram that leaves at `now`.
    pub fn fly(&mut self, now: u64, from: HostId, to: HostId) -> Flight {
        let is_open = self.is_open(from, to) && !self.blocks(from, to, Traffic::Udp);
        let now = now + self.distance(from, to);
        let (mut flight, loopback) = (
            Flight::default(),
            NetworkConfig {
                latency: LOOPBACK,
                ..NetworkConfig::default()
            },
        );
        let (
            Link {
                datagrams: rng,
                latest,
                ..
            },
            config,
        ) = self.way(from, to);
        let config = if from == to { &loopback } else { config };
        if !is_open || rng.chance(config.loss) {
            return flight;
        }
        for _ in 0..=u8::from(rng.chance(config.duplication)) {
            let straight = now + config.generate_latency(rng);
            if rng.chance(config.reordering) {
                flight
                    .arrivals
                    .push(straight + rng.duration(&STRAGGLE).as_nanos() as u64);
                continue;
            }
            *latest = straight.max(*latest + 1);
            flight.arrivals.push(*latest);
        }
        flight.arrivals.extend(
            rng.chance(config.echoes)
                .then(|| now + rng.duration(&ECHO).as_nanos() as u64),
        );
        flight
    }

    /// Flips a bit of a datagram, at the configured rate.
    pub fn corrupt(&mut self, from: HostId, to: HostId, bytes: &mut [u8]) {
        let (Link { datagrams: rng, .. }, config) = self.way(from, to);
        if !bytes.is_empty() && rng.chance(config.corruption) {
            bytes[rng.below(bytes.len() as u64) as usize] ^= 1 << rng.below(8);
        }
    }

    /// Flips a bit of a TCP segment, at the configured rate.
    pub fn corrupt_segment(&mut self, from: HostId, to: HostId, bytes: &mut bytes::Bytes) {
        let (Link { segments: rng, .. }, config) = self.way(from, to);
        if from != to && !bytes.is_empty() && rng.chance(config.stream_corruption) {
            let mut flipped = bytes.to_vec();
            flipped[rng.below(bytes.len() as u64) as usize] ^= 1 << rng.below(8);
            *bytes = flipped.into();
        }
    }

    /// Occasionally returns a small limit, to make a read or write of a stream a short one.
    pub fn short_transfer(&mut self, host_id: HostId, peer: HostId) -> Option<usize> {
        let roll = self.way(host_id, peer).0.segments.bits();
        roll.is_multiple_of(16)
            .then_some(1 + (roll >> 8) as usize % 64)
    }
}

#[cfg(test)]
mod tests {
    use super::{Network, NetworkConfig, Prng};
    use sim_record::HostId;

    fn network(change: impl FnOnce(&mut NetworkConfig)) -> Network {
        let mut network = Network::new(Prng::new(3, "test", 0));
        change(&mut network.config);
        network
    }

    fn arrivals(network: &mut Network, datagrams: u64) -> Vec<Vec<u64>> {
        (0..datagrams)
            .map(|n| network.fly(n * 10_000, HostId(1), HostId(2)).arrivals)
            .collect()
    }

    #[test]
    fn calm_weather_keeps_every_datagram_once_and_in_line() {
        let all: Vec<u64> = arrivals(&mut network(|_| ()), 1000)
            .into_iter()
            .flatten()
            .collect();
        assert_eq!(all.len(), 1000);
        assert!(all.is_sorted());
    }

    #[test]
    fn duplication_loss_and_reordering_each_happen_about_as_often_as_asked() {
        let doubled = arrivals(&mut network(|c| c.duplication = 100_000), 1000);
        assert!((60..140).contains(&doubled.iter().filter(|a| a.len() == 2).count()));
        let lossy = arrivals(&mut network(|c| c.loss = 100_000), 1000);
        assert!((60..140).contains(&lossy.iter().filter(|a| a.is_empty()).count()));
        let mixed: Vec<u64> = arrivals(&mut network(|c| c.reordering = 100_000), 1000)
            .into_iter()
            .flatten()
            .collect();
        assert!((60..140).contains(&mixed.windows(2).filter(|w| w[0] > w[1]).count()));
    }

    #[test]
    fn a_way_cut_twice_opens_when_both_cuts_are_healed_and_only_that_way() {
        let mut network = network(|_| ());
        network.cut(HostId(1), HostId(2));
        network.cut(HostId(1), HostId(2));
        assert!(network.is_open(HostId(2), HostId(1)));
        network.heal(HostId(1), HostId(2));
        assert!(!network.is_open(HostId(1), HostId(2)));
        network.heal(HostId(1), HostId(2));
        assert!(network.is_open(HostId(1), HostId(2)));
    }
}
