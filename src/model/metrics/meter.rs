//! Duration histograms, aggregated per interval and since startup.

use super::{INTERVAL, QUANTILES, Sum, Totals};
use crate::Instant;
use std::time::Duration;

/// Buckets per doubling of the duration, which makes quantiles accurate to 20 %.
const STEPS: usize = 4;
/// From 1 us to about 71 minutes.
const BUCKETS: usize = 32 * STEPS;
/// Quantiles expire after this long without samples, so that a former leader stops reporting its old commit latency.
const QUANTILE_LIFE: Duration = Duration::from_secs(120);

/// A histogram of durations in milliseconds. Buckets are allocated on the first sample.
#[derive(Debug, Default)]
pub struct Meter {
    began: Instant,
    current: Sum,
    finished: Sum,
    /// Per bucket, the counts in this interval and since startup.
    buckets: Vec<(u32, u64)>,
    /// Quantiles and start time of the last finished interval that had samples.
    quantiles: Option<([f64; 3], Instant)>,
    count: u64,
    sum: f64,
}

impl Meter {
    /// Records a duration of `length` that ended at `now`.
    pub fn record(&mut self, length: Duration, now: Instant) {
        self.roll(now);
        let millis = length.as_secs_f64() * 1_000.0;
        self.current.add(millis);
        self.count += 1;
        self.sum += millis;
        self.buckets.resize(BUCKETS, (0, 0));
        let (of_interval, in_all) = &mut self.buckets[bucket_of(millis)];
        *of_interval = of_interval.saturating_add(1);
        *in_all += 1;
    }

    /// The number of samples recorded.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The aggregates as of `now`.
    pub fn totals(&mut self, now: Instant) -> Totals {
        self.roll(now);
        let recent = self
            .quantiles
            .filter(|(_, began)| now.since(*began) < QUANTILE_LIFE);
        let quantiles = recent.map_or_else(|| self.quantiles_now(), |(quantiles, _)| quantiles);
        let buckets = self.buckets.iter().map(|(_, in_all)| *in_all).collect();
        Totals {
            interval: self.finished,
            count: self.count,
            sum: self.sum,
            quantiles,
            buckets,
        }
    }

    /// Closes the intervals that have elapsed.
    fn roll(&mut self, now: Instant) {
        let over = (now.since(self.began).as_secs() / INTERVAL.as_secs()) as u32;
        if over == 0 {
            return;
        }
        if self.current.count > 0 {
            self.quantiles = Some((self.quantiles_now(), self.began));
            self.buckets
                .iter_mut()
                .for_each(|(of_interval, _)| *of_interval = 0);
        }
        self.began += INTERVAL * over;
        let current = std::mem::take(&mut self.current);
        self.finished = if over == 1 { current } else { Sum::default() };
    }

    /// The upper bounds of the buckets that contain this interval's quantiles.
    fn quantiles_now(&self) -> [f64; 3] {
        QUANTILES.map(|quantile| {
            let rank = ((quantile * self.current.count as f64).ceil() as u64).max(1);
            let mut seen = 0;
            let reaches = |(count, _): &(u32, u64)| {
                seen += u64::from(*count);
                seen >= rank
            };
            self.buckets
                .iter()
                .position(reaches)
                .map_or(f64::NAN, |at| {
                    value_at((at + 1) as f64).min(self.current.max)
                })
        })
    }
}

fn bucket_of(millis: f64) -> usize {
    let micros = (millis * 1_000.0).max(1.0);
    ((micros.log2() * STEPS as f64) as usize).min(BUCKETS - 1)
}

/// Converts a fractional bucket position to milliseconds; bucket 7 spans 7.0 to 8.0.
pub fn value_at(place: f64) -> f64 {
    (place / STEPS as f64).exp2() / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::{Meter, QUANTILE_LIFE};
    use crate::Instant;
    use std::time::Duration;

    #[test]
    fn quantiles_are_no_numbers_before_the_first_value_and_long_after_the_last() {
        let mut meter = Meter::default();
        assert!(meter.totals(Instant::ZERO).quantiles[0].is_nan());
        meter.record(Duration::from_millis(3), Instant::ZERO);
        assert_eq!(
            meter.totals(Instant::ZERO + QUANTILE_LIFE / 2).quantiles,
            [3.0; 3]
        );
        let late = meter.totals(Instant::ZERO + QUANTILE_LIFE);
        assert!(
            late.quantiles[0].is_nan() && (late.count, late.sum) == (1, 3.0),
            "{late:?}"
        );
    }
}
