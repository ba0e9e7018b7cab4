//! L5: the writes of a transaction are visible atomically.

use super::observed::{LockObservations, Tuple};
use sim_record::Violation;
use sim_record::judgements::judged;

pub(super) fn violations(seen: &LockObservations) -> Vec<Violation> {
    judged("L5-atomic", seen.tuples.len());

    let torn = seen.tuples.iter().filter(|tuple| !is_whole(tuple));
    torn.map(|tuple| Violation {
        id: "L5-atomic",
        message: format!("a transaction read half of another: {:?}", tuple.rows),
        at: tuple.at,
    })
    .collect()
}

/// Whether all keys are from the same write, or all are absent.
fn is_whole(tuple: &Tuple) -> bool {
    let alike = tuple.rows.windows(2).all(|two| two[0] == two[1]);
    alike && (tuple.rows.is_empty() || tuple.rows.len() == tuple.asked)
}
