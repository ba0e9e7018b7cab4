//! Network coordinate queries and sorting by distance (`near=`).

use super::{Answer, Rows, VisibleRows};
use muster_model::Coordinate;
use muster_model::simulation::visited;
use muster_state::State;
use muster_state::coordinates::Located;
use muster_state::nodes::fold;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn coordinates(
    state: &State,
    nodes: Option<&[String]>,
    visible: &dyn VisibleRows,
) -> Answer {
    let table = state.coordinates();
    let mut rows: Vec<Arc<Located>> = match nodes {
        None => table.iter().cloned().collect(),
        Some(names) => {
            let found: BTreeMap<_, _> = names
                .iter()
                .filter_map(|name| Some((fold(name), table.get(name)?.clone())))
                .collect();
            found.into_values().collect()
        }
    };
    visited(rows.len());

    // A coordinate may spell its node's name in another case than the catalog.
    rows.retain(|row| {
        state
            .nodes()
            .get(row.node.as_str())
            .is_none_or(|node| visible.has_node(node))
    });
    Answer::new(table.marks(), Rows::Located(rows))
}

/// Stable sort by estimated round-trip time from the node `from`: its own rows first, and nodes without a coordinate
/// last. Does nothing if `from` has no coordinate.
pub fn sort_by_distance<T>(
    rows: &mut [T],
    from: &str,
    located: &[Arc<Located>],
    node: impl Fn(&T) -> &str,
) {
    let coordinates: BTreeMap<Arc<str>, Coordinate> = located
        .iter()
        .map(|row| (fold(row.node.as_str()), row.coordinate))
        .collect();
    let from = fold(from);
    let Some(origin) = coordinates.get(&from) else {
        return;
    };
    rows.sort_by_cached_key(|row| {
        let there = fold(node(row));
        // By coordinates, a node's distance to itself is twice its height and not zero.
        if there == from {
            Some(0)
        } else {
            coordinates
                .get(&there)
                .map(|there| origin.distance(there).as_nanos())
        }
        .unwrap_or(u128::MAX)
    });
}

#[cfg(test)]
mod tests {
    use super::sort_by_distance;
    use muster_model::{Coordinate, NodeName};
    use muster_state::coordinates::Located;
    use std::sync::Arc;

    fn at(node: &str, x: f64) -> Arc<Located> {
        let coordinate =
            Coordinate::parse(&[x, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0], 1.5, 0.0, 0.0001).unwrap();
        Arc::new(Located {
            node: NodeName::parse(node).unwrap(),
            coordinate,
        })
    }

    fn sorted(from: &str, rows: &[&str]) -> String {
        let located = [at("a", 0.3), at("b", 0.1), at("C", 0.2)];
        let mut rows = rows.to_vec();
        sort_by_distance(&mut rows, from, &located, |row| row);
        rows.join("")
    }

    #[test]
    fn the_nearest_comes_first_and_whoever_lies_nowhere_last() {
        assert_eq!(sorted("b", &["a", "b", "c"]), "bca");
        assert_eq!(sorted("A", &["x", "b", "a", "y", "c"]), "acbxy");
    }

    #[test]
    fn nobody_is_nearer_than_the_node_itself() {
        let high = Located {
            coordinate: Coordinate {
                height: 0.5,
                ..at("a", 0.1).coordinate
            },
            ..Located::clone(&at("a", 0.1))
        };
        let mut rows = ["b", "a"];
        sort_by_distance(&mut rows, "a", &[Arc::new(high), at("b", 0.1)], |row| row);
        assert_eq!(rows, ["a", "b"]);
    }

    #[test]
    fn from_nowhere_everything_is_equally_far() {
        assert_eq!(sorted("x", &["c", "b", "a"]), "cba");
    }
}
