//! What openraft uses of the crate `base2histogram`, without its tables: those take 26 MB of every server's memory.
//! Percentiles are exact only to a power of two. Muster shows none of them.

use std::fmt;
use std::marker::PhantomData;

/// Counts values by how many bits they have. `T` is there because openraft names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: [u64; 65],
    unused: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Histogram {
            counts: [0; 65],
            unused: PhantomData,
        }
    }
}

impl<T> Histogram<T> {
    /// An empty one.
    pub fn new() -> Self {
        Self::default()
    }

    /// Counts a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value so many times.
    pub fn record_n(&mut self, value: u64, times: u64) {
        self.counts[(u64::BITS - value.leading_zeros()) as usize] += times;
    }

    /// How many values were counted.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Its percentiles, each rounded down to a power of two.
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.total();
        let [p0_1, p1, p5, p10, p50, p90, p99, p99_9] =
            [1, 10, 50, 100, 500, 900, 990, 999].map(|permille| {
                let rank = samples.saturating_mul(permille).div_ceil(1_000);
                let bits = (0..self.counts.len())
                    .find(|bits| self.counts[..=*bits].iter().sum::<u64>() >= rank);
                bits.and_then(|bits| bits.checked_sub(1))
                    .map_or(0, |top| 1 << top)
            });
        PercentileStats {
            samples,
            p0_1,
            p1,
            p5,
            p10,
            p50,
            p90,
            p99,
            p99_9,
        }
    }
}

/// How many values there were, and their percentiles from 0.1 to 99.9.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say which percentile each is")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} values, p50 {}, p99 {}",
            self.samples, self.p50, self.p99
        )
    }
}

/// Several histograms as text, one a line.
#[derive(Debug, Default)]
pub struct AsciiChart(String);

impl AsciiChart {
    /// One without lines.
    pub fn new() -> AsciiChart {
        AsciiChart::default()
    }

    /// With one more.
    pub fn add(self, name: &str, histogram: Histogram) -> AsciiChart {
        AsciiChart(format!(
            "{}{name}: {}\n",
            self.0,
            histogram.percentile_stats()
        ))
    }

    /// The text.
    pub fn detailed(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::Histogram;

    #[test]
    fn percentiles_are_rounded_down_to_powers_of_two() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        histogram.record(0);
        histogram.record_n(100, 98);
        histogram.record(u64::MAX);
        let stats = histogram.percentile_stats();
        assert_eq!(
            (stats.samples, stats.p1, stats.p50, stats.p99, stats.p99_9),
            (100, 0, 64, 64, 1 << 63)
        );
    }
}
