//! Network coordinates in probe acks: each probe's round-trip time updates the local coordinate.

use super::machine::Gossip;
use super::table::{SlotId, name_hash};
use muster_model::{Coordinate, DIMENSIONS, NodeName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Wire form of a coordinate: vector, error, adjustment, height. Single precision is exact to a nanosecond at 10 ms.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct CompactCoordinate([f32; DIMENSIONS + 3]);

/// Bitwise, so that NaN equals itself.
impl PartialEq for CompactCoordinate {
    fn eq(&self, other: &CompactCoordinate) -> bool {
        self.0.map(f32::to_bits) == other.0.map(f32::to_bits)
    }
}

impl Eq for CompactCoordinate {}

impl From<&Coordinate> for CompactCoordinate {
    fn from(from: &Coordinate) -> CompactCoordinate {
        let rest = [from.error, from.adjustment, from.height];
        CompactCoordinate(std::array::from_fn(|n| {
            from.vec
                .get(n)
                .copied()
                .unwrap_or_else(|| rest[n - DIMENSIONS]) as f32
        }))
    }
}

impl From<&CompactCoordinate> for Coordinate {
    fn from(from: &CompactCoordinate) -> Coordinate {
        let number = |n: usize| f64::from(from.0[n]);
        let vec = std::array::from_fn(number);
        Coordinate {
            vec,
            error: number(DIMENSIONS),
            adjustment: number(DIMENSIONS + 1),
            height: number(DIMENSIONS + 2),
        }
    }
}

impl Gossip {
    /// Updates the local coordinate from a direct ack that took `rtt`.
    pub(super) fn learn_position(
        &mut self,
        of: SlotId,
        position: &CompactCoordinate,
        rtt: Duration,
    ) {
        let coordinate = Coordinate::from(position);
        let name = self.table[of].name_hash;
        if self.vivaldi.measure(name, &coordinate, rtt) {
            self.positions.insert(name, coordinate);
        } else {
            self.stats.refused += 1;
        }
    }

    /// Drops the coordinate of a removed member.
    pub(super) fn forget_position(&mut self, of: SlotId) {
        let name = self.table[of].name_hash;
        self.positions.remove(&name);
        self.vivaldi.forget(name);
    }

    /// The local network coordinate.
    pub fn coordinate(&self) -> Coordinate {
        self.vivaldi.own()
    }

    /// The last known coordinates of the local node and of the members that it has probed.
    pub fn coordinates(&self) -> BTreeMap<NodeName, Coordinate> {
        let of = |slot: &super::table::MemberSlot| {
            Some((
                slot.profile.name.clone(),
                *self.positions.get(&slot.name_hash)?,
            ))
        };
        let own = (self.setup.name.clone(), self.vivaldi.own());
        self.table.iter().filter_map(of).chain([own]).collect()
    }

    pub(super) fn check_positions(&self) {
        let known = |hash: &u64| self.table.find_hash(*hash).is_some();
        assert!(
            self.positions.keys().all(known),
            "only members lie anywhere"
        );
        assert_eq!(
            self.table.own().name_hash,
            name_hash(&self.setup.name),
            "we are who we are"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::CompactCoordinate;
    use muster_model::Coordinate;

    #[test]
    fn a_coordinate_survives_the_wire_to_a_nanosecond() {
        let vec = [0.0123456789, -0.02, 0.03, 0.0, 0.0, 0.0, 0.0, 0.0099];
        let coordinate = Coordinate {
            vec,
            error: 0.25,
            adjustment: -0.00003,
            height: 0.00001,
        };
        let there = Coordinate::from(&CompactCoordinate::from(&coordinate));
        assert!((there.seconds(&coordinate) - coordinate.seconds(&coordinate)).abs() < 5e-9);
        assert_eq!(there.error, 0.25);
    }
}
