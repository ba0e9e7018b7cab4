//! The values of metrics. `muster-api` has their names and output formats.

mod meter;

pub use meter::Meter;
pub use meter::value_at;

use std::collections::BTreeMap;
use std::time::Duration;

/// The aggregation interval.
pub const INTERVAL: Duration = Duration::from_secs(10);
/// The quantiles reported for summaries: p50, p90 and p99.
pub const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

/// A named time series.
#[derive(Debug, Clone, PartialEq)]
pub struct Metric {
    /// Its name without the prefix, parts separated by dots: `raft.apply`.
    pub name: String,
    /// Distinguish series of the same name.
    pub labels: BTreeMap<String, String>,
    /// The current value.
    pub reading: Reading,
}

impl Metric {
    /// A gauge without labels.
    pub fn gauge(name: &str, value: f64) -> Metric {
        Metric {
            name: name.to_owned(),
            labels: BTreeMap::new(),
            reading: Reading::Gauge(value),
        }
    }

    /// A running total without labels.
    pub fn total(name: &str, count: u64) -> Metric {
        Metric {
            name: name.to_owned(),
            labels: BTreeMap::new(),
            reading: Reading::Total(count as f64),
        }
    }

    /// Durations without labels.
    pub fn sample(name: &str, totals: Totals) -> Metric {
        Metric {
            name: name.to_owned(),
            labels: BTreeMap::new(),
            reading: Reading::Sample(totals),
        }
    }

    /// Adds a label.
    pub fn labelled(mut self, label: &str, value: impl Into<String>) -> Metric {
        self.labels.insert(label.to_owned(), value.into());
        self
    }
}

/// The value of a series.
#[derive(Debug, Clone, PartialEq)]
pub enum Reading {
    /// A current value.
    Gauge(f64),
    /// A total since startup. Counting does not read the clock, so there are no intervals, and JSON lists it among the
    /// gauges.
    Total(f64),
    /// A distribution of durations.
    Sample(Totals),
}

/// The aggregates of a distribution.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Totals {
    /// Aggregates of the last finished interval.
    pub interval: Sum,
    /// Number of samples since startup.
    pub count: u64,
    /// The sum of all values.
    pub sum: f64,
    /// Recent values of [`QUANTILES`]; NaN without samples.
    pub quantiles: [f64; 3],
    /// How many values fell into each bucket of a [`Meter`] since the start; empty without any.
    pub buckets: Vec<u64>,
}

/// Running statistics of a set of samples.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Sum {
    /// How many values were counted.
    pub count: u64,
    /// The sum of the values.
    pub sum: f64,
    /// The sum of their squares.
    pub squares: f64,
    /// The smallest sample.
    pub min: f64,
    /// The largest sample.
    pub max: f64,
}

impl Sum {
    /// Adds one number.
    pub fn add(&mut self, value: f64) {
        (self.min, self.max) = if self.count == 0 {
            (value, value)
        } else {
            (self.min.min(value), self.max.max(value))
        };
        self.count += 1;
        self.sum += value;
        self.squares += value * value;
    }

    /// The arithmetic mean; 0 without samples.
    pub fn mean(&self) -> f64 {
        if self.count == 0 {
            0.0
        } else {
            self.sum / self.count as f64
        }
    }

    /// The sample standard deviation.
    pub fn deviation(&self) -> f64 {
        let count = self.count as f64;
        if self.count < 2 {
            0.0
        } else {
            ((self.squares - self.sum * self.sum / count).max(0.0) / (count - 1.0)).sqrt()
        }
    }
}
