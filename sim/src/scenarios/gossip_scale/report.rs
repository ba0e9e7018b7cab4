//! Gossip scenarios and their results.

use std::fmt;
use std::ops::Range;

/// A target, and how it is measured and checked.
#[derive(Debug, Clone, Copy)]
pub struct GossipScenario {
    /// The name on the command line.
    pub name: &'static str,
    /// The target, as text.
    pub goal: &'static str,
    /// The names of the values that each run measures.
    pub columns: &'static [&'static str],
    /// Runs one seed.
    pub simulate: fn(seed: u64) -> GossipSample,
    /// Checks all samples against the target.
    pub check: fn(&[GossipSample]) -> Verdict,
}

/// The measurements of one run.
#[derive(Debug, Clone, PartialEq)]
pub struct GossipSample {
    /// The run's seed.
    pub seed: u64,
    /// One value for each of [`GossipScenario::columns`].
    pub values: Vec<f64>,
}

/// Whether the target was met.
#[derive(Debug, Clone, PartialEq)]
pub struct Verdict {
    /// The relevant statistics, as text.
    pub summary: String,
    /// Whether they meet the target.
    pub reached: bool,
}

/// A scenario run for many seeds.
#[derive(Debug, Clone)]
pub struct GossipReport {
    /// The scenario that produced the samples.
    pub scenario: GossipScenario,
    /// One per seed.
    pub samples: Vec<GossipSample>,
    /// The result over all samples.
    pub verdict: Verdict,
}

impl GossipReport {
    /// Runs `scenario` for every seed.
    pub fn of(scenario: &GossipScenario, seeds: Range<u64>) -> GossipReport {
        let samples: Vec<GossipSample> = seeds.map(scenario.simulate).collect();
        let verdict = (scenario.check)(&samples);
        GossipReport {
            scenario: *scenario,
            samples,
            verdict,
        }
    }
}

/// The `p`-quantile of `values`.
pub(super) fn percentile(values: impl Iterator<Item = f64>, p: f64) -> f64 {
    let mut sorted: Vec<f64> = values.collect();
    sorted.sort_by(f64::total_cmp);
    let rank = (sorted.len() as f64 * p).ceil() as usize;
    sorted
        .get(rank.saturating_sub(1))
        .copied()
        .unwrap_or(f64::NAN)
}

/// A table with one line per seed, then the verdict.
impl fmt::Display for GossipReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.scenario.name, self.scenario.goal)?;
        write!(f, "{:>8}", "seed")?;
        for column in self.scenario.columns {
            write!(f, "  {column:>14}")?;
        }
        writeln!(f)?;
        for sample in &self.samples {
            write!(f, "{:>8}", sample.seed)?;
            for value in &sample.values {
                write!(f, "  {value:>14.2}")?;
            }
            writeln!(f)?;
        }
        let reached = if self.verdict.reached {
            "reached"
        } else {
            "MISSED"
        };
        writeln!(f, "{reached}: {}", self.verdict.summary)
    }
}
