//! Vivaldi network coordinates: the distance between two nodes estimates their round-trip time.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Dimensions of the Euclidean part (Serf's and Consul's).
pub const DIMENSIONS: usize = 8;

/// The largest accepted component, in seconds (over eleven days). Anything larger is corrupt or forged.
pub const MAX_MAGNITUDE: f64 = 1e6;

/// A height-vector coordinate (Dabek et al. 2004, section 5.4) with the adjustment term of Lee et al. 2006. All numbers
/// are in seconds, but for `error`, which is a ratio.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Coordinate {
    /// The Euclidean part.
    pub vec: [f64; DIMENSIONS],
    /// The error estimate: 0 is certain, 1.5 is a guess.
    pub error: f64,
    /// An offset added to distances, for what Euclidean space cannot express. May be negative.
    pub adjustment: f64,
    /// The latency of the node's access link, which every packet incurs.
    pub height: f64,
}

/// An invalid coordinate.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
pub enum CoordinateError {
    /// The wrong number of dimensions.
    #[error("incompatible coordinate: it has {found} dimensions, and those here have {DIMENSIONS}")]
    Dimensions {
        /// How many it has.
        found: usize,
    },
    /// NaN, infinite or too large.
    #[error(
        "invalid coordinate: {field} is {value}, which must be a number of at most {MAX_MAGNITUDE} in size"
    )]
    Number {
        /// The field that holds the number.
        field: &'static str,
        /// The invalid value.
        value: f64,
    },
}

impl Coordinate {
    /// Builds a validated coordinate.
    ///
    /// # Errors
    /// The wrong number of dimensions, or an invalid number.
    pub fn parse(
        vec: &[f64],
        error: f64,
        adjustment: f64,
        height: f64,
    ) -> Result<Coordinate, CoordinateError> {
        let vec = vec
            .try_into()
            .map_err(|_| CoordinateError::Dimensions { found: vec.len() })?;
        let coordinate = Coordinate {
            vec,
            error,
            adjustment,
            height,
        };
        coordinate.check()?;
        Ok(coordinate)
    }

    /// Validates the numbers. Call this on coordinates received from the network.
    ///
    /// # Errors
    /// The first invalid number.
    pub fn check(&self) -> Result<(), CoordinateError> {
        let parts = self.vec.iter().map(|value| ("Vec", *value));
        let rest = [
            ("Error", self.error),
            ("Adjustment", self.adjustment),
            ("Height", self.height),
        ];
        let bad = parts
            .chain(rest)
            .find(|(_, value)| !value.is_finite() || value.abs() > MAX_MAGNITUDE);
        bad.map_or(Ok(()), |(field, value)| {
            Err(CoordinateError::Number { field, value })
        })
    }

    /// The estimated round-trip time. Adjustments apply only if the result stays positive.
    pub fn distance(&self, other: &Coordinate) -> Duration {
        Duration::try_from_secs_f64(self.seconds(other)).unwrap_or(Duration::MAX)
    }

    /// [`Coordinate::distance`] in seconds.
    pub fn seconds(&self, other: &Coordinate) -> f64 {
        let raw = self.raw_seconds(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }

    /// The distance in seconds, without adjustments.
    pub fn raw_seconds(&self, other: &Coordinate) -> f64 {
        let squares: f64 = self
            .vec
            .iter()
            .zip(&other.vec)
            .map(|(a, b)| (a - b) * (a - b))
            .sum();
        squares.sqrt() + self.height + other.height
    }
}

#[cfg(test)]
mod tests {
    use super::{Coordinate, CoordinateError, MAX_MAGNITUDE};
    use std::time::Duration;

    fn at(x: f64, height: f64, adjustment: f64) -> Coordinate {
        Coordinate::parse(
            &[x, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0],
            1.5,
            adjustment,
            height,
        )
        .unwrap()
    }

    #[test]
    fn the_distance_is_the_way_and_both_heights_and_both_adjustments() {
        assert_eq!(
            at(0.1, 0.01, 0.0).distance(&at(0.4, 0.02, 0.0)),
            Duration::from_millis(330)
        );
        assert_eq!(
            at(0.1, 0.01, 0.005).distance(&at(0.4, 0.02, 0.005)),
            Duration::from_millis(340)
        );
        let fast = at(0.1, 0.01, -1.0);
        assert_eq!(
            fast.distance(&at(0.4, 0.02, 0.0)),
            Duration::from_millis(330),
            "adjustments that leave nothing do not count"
        );
    }

    #[test]
    fn what_is_no_place_is_refused_by_name() {
        assert_eq!(
            Coordinate::parse(&[0.1], 1.5, 0.0, 0.0),
            Err(CoordinateError::Dimensions { found: 1 })
        );
        let broken = |at: usize, value: f64| {
            let mut numbers = [0.0; 11];
            numbers[at] = value;
            Coordinate::parse(&numbers[..8], numbers[8], numbers[9], numbers[10])
        };
        for value in [
            f64::NAN,
            f64::INFINITY,
            f64::NEG_INFINITY,
            MAX_MAGNITUDE * 2.0,
            -MAX_MAGNITUDE * 2.0,
        ] {
            for at in 0..11 {
                let error = broken(at, value).unwrap_err();
                let field = ["Vec"; 8]
                    .into_iter()
                    .chain(["Error", "Adjustment", "Height"])
                    .nth(at)
                    .unwrap();
                assert!(error.to_string().contains(field), "{error}");
            }
        }
        assert!(broken(3, MAX_MAGNITUDE).is_ok());
    }
}
