//! What the network does to what is sent: cuts, latency, loss, duplicates, reordering.

use super::Link;
use crate::record::Who;
use crate::record::fault::Traffic;
use crate::record::prng::Draws;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// Chances and times of all links. Chances are in parts per million of the datagrams or segments.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Climate {
    /// One-way latency.
    pub latency: Range<Duration>,
    /// Lost datagrams; a lost TCP segment comes a retransmission later.
    pub loss: u32,
    /// Datagrams that arrive twice.
    pub duplication: u32,
    /// Datagrams that stay behind while later ones pass them.
    pub reordering: u32,
    /// Datagrams that arrive again seconds later.
    pub echoes: u32,
    /// Datagrams of gossip that have a bit flipped.
    pub corruption: u32,
    /// The mean of an exponential delay.
    pub jitter: Duration,
    /// The longest of a delay with a heavy tail.
    pub tail: Duration,
    /// Bytes a second on each link.
    pub bandwidth: Option<u32>,
    /// What the firewalls of hosts drop.
    pub blocked: Vec<(Who, Traffic)>,
    /// Ways on which everything is held; `None` stands for every host.
    pub clogged: Vec<(Option<Who>, Option<Who>)>,
}

impl Climate {
    /// A quiet local network.
    pub fn calm() -> Climate {
        Climate { latency: Duration::from_micros(100)..Duration::from_millis(2), ..Climate::default() }
    }
}

/// Latency within one host.
const LOOPBACK: Range<Duration> = Duration::from_micros(5)..Duration::from_micros(30);

/// A reordered datagram stays behind for up to this long beyond the latency.
const STRAGGLE: Range<Duration> = Duration::from_millis(1)..Duration::from_millis(200);

/// How much later an echo comes.
const ECHO: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(10);
/// A narrow link drops a datagram that would wait longer, in nanoseconds.
const MAX_QUEUE: u64 = 200_000_000;
/// Shortest retransmission timeout of TCP, as Linux has it.
pub const FIRST_RETRANSMISSION: Duration = Duration::from_millis(200);

/// Where one datagram's copies end up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flight {
    /// When each copy arrives. Empty: lost.
    pub arrivals: Vec<u64>,
}

/// The network's present state.
#[derive(Debug)]
pub struct Weather {
    /// What all links do now.
    pub climate: Climate,
    /// The ways between datacenters, which have a climate of their own.
    pub long_ways: BTreeMap<(Who, Who), Climate>,
    /// The links that are not those of a LAN, by their hosts, the lower first.
    pub links: BTreeMap<(Who, Who), Link>,
    /// How many faults cut the way from one host to another.
    cuts: BTreeMap<(Who, Who), u32>,
    ways: BTreeMap<(Who, Who), Way>,
    /// The time that it draws for.
    pub(super) now: u64,
    draws: Draws,
}

/// From one host to another. Each has draws of its own: more traffic on one changes nothing on the others.
#[derive(Debug)]
struct Way {
    datagrams: Draws,
    segments: Draws,
    /// Latest arrival of a datagram: without reordering they stay in line.
    latest: u64,
    /// When a narrow link has sent all that it was given.
    free_at: u64,
}

impl Climate {
    /// One-way latency in nanoseconds. Whole numbers only: logarithms differ between platforms.
    fn draw_latency(&self, draws: &mut Draws) -> u64 {
        let mut latency = draws.duration(&self.latency);
        while !self.jitter.is_zero() && draws.chance(888_889) {
            latency += self.jitter / 8;
        }
        if !self.tail.is_zero() {
            latency += self.tail / draws.within(1..1_000) as u32;
        }
        latency.as_nanos() as u64
    }
}

impl Weather {
    /// Calm, drawing from `draws`.
    pub fn new(draws: Draws) -> Weather {
        let (long_ways, links, cuts, ways) = Default::default();
        Weather { climate: Climate::calm(), long_ways, links, cuts, ways, now: 0, draws }
    }

    /// The link between two hosts, unless they share a LAN.
    pub fn link(&self, one: Who, other: Who) -> Option<Link> {
        self.links.get(&(one.min(other), one.max(other))).copied()
    }

    /// What the link adds to the latency of each way, in nanoseconds.
    pub fn distance(&self, from: Who, to: Who) -> u64 {
        self.link(from, to).map_or(0, |link| link.round_trip.as_nanos() as u64 / 2)
    }

    fn bandwidth(&self, from: Who, to: Who) -> Option<u32> {
        self.climate.bandwidth.into_iter().chain(self.link(from, to).map(|link| link.bandwidth)).min().filter(|_| from != to)
    }

    /// Cuts the way `from` one host `to` another, one fault more.
    pub fn cut(&mut self, from: Who, to: Who) {
        *self.cuts.entry((from, to)).or_default() += 1;
    }

    /// Takes back one [`cut`](Weather::cut); the way is open when all are taken back.
    pub fn mend(&mut self, from: Who, to: Who) {
        let cuts = self.cuts.get_mut(&(from, to)).expect("a way is mended as often as it was cut");
        *cuts -= 1;
        if *cuts == 0 {
            self.cuts.remove(&(from, to));
        }
    }

    /// Whether anything sent `from` one host now reaches the network of the other. A host always reaches itself.
    pub fn is_open(&self, from: Who, to: Who) -> bool {
        from == to || !self.cuts.contains_key(&(from, to))
    }

    /// Whether a firewall at either end drops such traffic.
    pub fn blocks(&self, from: Who, to: Who, traffic: Traffic) -> bool {
        from != to && [from, to].iter().any(|who| self.climate.blocked.contains(&(*who, traffic)))
    }

    /// Whether what is sent this way is held.
    pub fn is_clogged(&self, from: Who, to: Who) -> bool {
        from != to && self.climate.clogged.iter().any(|(a, b)| a.is_none_or(|a| a == from) && b.is_none_or(|b| b == to))
    }

    fn way(&mut self, from: Who, to: Who) -> (&mut Way, &Climate) {
        let draws = |protocol| self.draws.of(u64::from_le_bytes([from.0, to.0, protocol, 0, 0, 0, 0, 0]));
        let way = self.ways.entry((from, to)).or_insert_with(|| Way { datagrams: draws(0), segments: draws(1), latest: 0, free_at: 0 });
        way.datagrams.at(self.now);
        way.segments.at(self.now);
        (way, self.long_ways.get(&(from, to)).unwrap_or(&self.climate))
    }

    /// Latency of a TCP segment: one that is lost is sent again, 15 times at most.
    pub fn segment_latency(&mut self, from: Who, to: Who) -> u64 {
        let latency = self.latency(from, to);
        let (way, climate) = self.way(from, to);
        let lost = (0..15).take_while(|_| from != to && way.segments.chance(climate.loss)).count();
        latency + FIRST_RETRANSMISSION.as_nanos() as u64 * ((1 << lost) - 1)
    }

    /// One-way latency of TCP, drawn anew.
    pub fn latency(&mut self, from: Who, to: Who) -> u64 {
        let distance = self.distance(from, to);
        let (way, climate) = self.way(from, to);
        if from == to { way.segments.duration(&LOOPBACK).as_nanos() as u64 } else { distance + climate.draw_latency(&mut way.segments) }
    }

    /// When `bytes` that are sent at `now` have left their host.
    pub fn departure(&mut self, now: u64, from: Who, to: Who, bytes: usize) -> u64 {
        let Some(rate) = self.bandwidth(from, to) else { return now };
        let way = self.way(from, to).0;
        way.free_at = way.free_at.max(now) + bytes as u64 * 1_000_000_000 / u64::from(rate);
        way.free_at
    }

    /// [`departure`](Weather::departure) of a datagram; `None` if the link's queue is too long for it.
    pub fn queue(&mut self, now: u64, from: Who, to: Who, bytes: usize) -> Option<u64> {
        let room = MAX_QUEUE.max(self.link(from, to).map_or(0, |link| link.queue.as_nanos() as u64));
        let is_full = self.bandwidth(from, to).is_some() && self.way(from, to).0.free_at > now + room;
        (!is_full).then(|| self.departure(now, from, to, bytes))
    }

    /// What becomes of a datagram that leaves at `now`.
    pub fn fly(&mut self, now: u64, from: Who, to: Who) -> Flight {
        let is_open = self.is_open(from, to) && !self.blocks(from, to, Traffic::Udp);
        let now = now + self.distance(from, to);
        let (mut flight, loopback) = (Flight::default(), Climate { latency: LOOPBACK, ..Climate::default() });
        let (Way { datagrams: draws, latest, .. }, climate) = self.way(from, to);
        let climate = if from == to { &loopback } else { climate };
        if !is_open || draws.chance(climate.loss) {
            return flight;
        }
        for _ in 0..=u8::from(draws.chance(climate.duplication)) {
            let straight = now + climate.draw_latency(draws);
            if draws.chance(climate.reordering) {
                flight.arrivals.push(straight + draws.duration(&STRAGGLE).as_nanos() as u64);
                continue;
            }
            *latest = straight.max(*latest + 1);
            flight.arrivals.push(*latest);
        }
        flight.arrivals.extend(draws.chance(climate.echoes).then(|| now + draws.duration(&ECHO).as_nanos() as u64));
        flight
    }

    /// Flips a bit of a datagram, if that is its lot.
    pub fn corrupt(&mut self, from: Who, to: Who, bytes: &mut [u8]) {
        let (Way { datagrams: draws, .. }, climate) = self.way(from, to);
        if !bytes.is_empty() && draws.chance(climate.corruption) {
            bytes[draws.below(bytes.len() as u64) as usize] ^= 1 << draws.below(8);
        }
    }

    /// Whether a read or write of a stream at `who` is to be a short one, and how many bytes it takes at most.
    pub fn short_transfer(&mut self, who: Who, peer: Who) -> Option<usize> {
        let roll = self.way(who, peer).0.segments.bits();
        roll.is_multiple_of(16).then_some(1 + (roll >> 8) as usize % 64)
    }
}

#[cfg(test)]
mod tests {
    use super::{Climate, Draws, Weather};
    use crate::record::Who;

    fn weather(change: impl FnOnce(&mut Climate)) -> Weather {
        let mut weather = Weather::new(Draws::new(3, "test", 0));
        change(&mut weather.climate);
        weather
    }

    fn arrivals(weather: &mut Weather, datagrams: u64) -> Vec<Vec<u64>> {
        (0..datagrams).map(|n| weather.fly(n * 10_000, Who(1), Who(2)).arrivals).collect()
    }

    #[test]
    fn calm_weather_keeps_every_datagram_once_and_in_line() {
        let all: Vec<u64> = arrivals(&mut weather(|_| ()), 1000).into_iter().flatten().collect();
        assert_eq!(all.len(), 1000);
        assert!(all.is_sorted());
    }

    #[test]
    fn duplication_loss_and_reordering_each_happen_about_as_often_as_asked() {
        let doubled = arrivals(&mut weather(|c| c.duplication = 100_000), 1000);
        assert!((60..140).contains(&doubled.iter().filter(|a| a.len() == 2).count()));
        let lossy = arrivals(&mut weather(|c| c.loss = 100_000), 1000);
        assert!((60..140).contains(&lossy.iter().filter(|a| a.is_empty()).count()));
        let mixed: Vec<u64> = arrivals(&mut weather(|c| c.reordering = 100_000), 1000).into_iter().flatten().collect();
        assert!((60..140).contains(&mixed.windows(2).filter(|w| w[0] > w[1]).count()));
    }

    #[test]
    fn a_way_cut_twice_opens_when_both_cuts_are_mended_and_only_that_way() {
        let mut weather = weather(|_| ());
        weather.cut(Who(1), Who(2));
        weather.cut(Who(1), Who(2));
        assert!(weather.is_open(Who(2), Who(1)));
        weather.mend(Who(1), Who(2));
        assert!(!weather.is_open(Who(1), Who(2)));
        weather.mend(Who(1), Who(2));
        assert!(weather.is_open(Who(1), Who(2)));
    }
}
