//! Independent random streams, one per purpose, all derived from the seed.
//!
//! Each number is a function of the seed, a purpose, an entity (a link, a disk, a fault, an operation) and a counter.
//! So removing one fault or operation does not change the numbers of the others.

use std::ops::Range;
use std::time::Duration;

/// A stream of random numbers (SplitMix64: Steele, Lea, Flood, "Fast splittable pseudorandom number generators", 2014).
#[derive(Debug, Clone)]
pub struct Prng {
    state: u64,
    /// The initial state.
    origin: u64,
    /// The current time slot: see [`at`](Prng::at).
    slot: u64,
}

/// The length of a slot in nanoseconds.
const SLOT: u64 = 20_000_000;

impl Prng {
    /// The stream of `seed` for `purpose` and `number` (a node or a client; 0 if there is only one).
    pub fn new(seed: u64, purpose: &str, number: u64) -> Prng {
        let mut state = seed ^ 0x6d75_7374_6572;
        for byte in purpose.bytes() {
            state = mix(state.wrapping_add(u64::from(byte) + 1));
        }
        Prng {
            state,
            origin: state,
            slot: 0,
        }
        .of(number)
    }

    /// The `n`th substream, such as that of one fault in a lane. It does not advance this stream.
    pub fn of(&self, n: u64) -> Prng {
        let state = mix(self.origin ^ mix(n.wrapping_add(0x9e37_79b9_7f4a_7c15)));
        Prng {
            state,
            origin: state,
            slot: 0,
        }
    }

    /// The stream at `now`, which must not decrease. It is reseeded in each time slot, so one packet less on a link
    /// affects the others only briefly, and a shrunk plan mostly keeps its timing.
    pub fn at(&mut self, now: u64) -> &mut Prng {
        if now / SLOT > self.slot {
            self.slot = now / SLOT;
            self.state = self.of(self.slot).state;
        }
        self
    }

    /// A random whole number of milliseconds in `range`.
    pub fn millis(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.within(range))
    }

    /// Picks one of `choices` with probability proportional to its weight.
    pub fn weighted<T>(&mut self, choices: impl IntoIterator<Item = (u64, T)>) -> T {
        let choices: Vec<(u64, T)> = choices.into_iter().collect();
        let (drawn, mut passed) = (
            self.below(choices.iter().map(|(weight, _)| weight).sum()),
            0,
        );
        let reaches = |(weight, _): &(u64, T)| {
            passed += weight;
            drawn < passed
        };
        choices
            .into_iter()
            .find(reaches)
            .expect("the pick is below the sum")
            .1
    }

    /// 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.state)
    }

    /// A number below `bound`.
    ///
    /// # Panics
    /// If `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "nothing is below zero");
        ((u128::from(self.bits()) * u128::from(bound)) >> 64) as u64
    }

    /// A random number in `range`.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.below(range.end - range.start)
    }

    /// A random duration in `range`, with nanosecond resolution.
    pub fn duration(&mut self, range: &Range<Duration>) -> Duration {
        let (from, to) = (range.start.as_nanos() as u64, range.end.as_nanos() as u64);
        Duration::from_nanos(if from < to {
            self.within(from..to)
        } else {
            from
        })
    }

    /// True with a probability of `per_million` in a million.
    pub fn chance(&mut self, per_million: u32) -> bool {
        per_million > 0 && self.below(1_000_000) < u64::from(per_million)
    }

    /// One of `choices`.
    pub fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len() as u64) as usize]
    }
}

fn mix(z: u64) -> u64 {
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::Prng;

    #[test]
    fn streams_of_one_seed_differ_and_repeat() {
        let first = |seed, purpose, number| Prng::new(seed, purpose, number).bits();
        assert_eq!(first(1, "net", 0), first(1, "net", 0));
        assert_ne!(first(1, "net", 0), first(2, "net", 0));
        assert_ne!(first(1, "net", 0), first(1, "disk", 0));
        assert_ne!(first(1, "net", 0), first(1, "net", 1));
    }

    #[test]
    fn one_draw_more_changes_neither_other_parts_nor_later_times() {
        let (mut one, mut other) = (Prng::new(1, "net", 0), Prng::new(1, "net", 0));
        other.bits();
        assert_ne!(one.at(1).bits(), other.at(1).bits());
        assert_eq!(one.of(3).bits(), other.of(3).bits());
        assert_eq!(one.at(super::SLOT).bits(), other.at(super::SLOT).bits());
    }

    #[test]
    fn a_chance_of_one_in_ten_comes_true_about_that_often() {
        let mut rng = Prng::new(7, "test", 0);
        let hits = (0..10_000).filter(|_| rng.chance(100_000)).count();
        assert!((900..1100).contains(&hits), "{hits}");
    }
}
