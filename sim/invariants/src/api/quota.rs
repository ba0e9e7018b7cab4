//! Q13: the state stays within `limits.state_max_bytes`. Q5 asks here whether a write may be refused for that.

use super::{ApiCall, ApiRun, MILLISECOND, PRIMARY};
use crate::state_model::StateModel;
use muster_checker::Nanos;
use sim_record::Violation;
use sim_record::judgements::judged;

const ID: &str = "Q13-state-within-budget";

/// What the model does not weigh: the rows of the other tables, the overhead of a row, and the writes in flight.
const MAX_UNWEIGHED_BYTES: u64 = 64 << 10;

/// The leader reuses a measurement for ten times as long as it took, and preemption stretches one by up to 20 ms.
const MAX_MEASUREMENT_AGE: Nanos = 200 * MILLISECOND;

/// The bytes of all values.
fn weight(model: &StateModel) -> u64 {
    model.below("").map(|(_, row)| row.value.len() as u64).sum()
}

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let Some(budget) = run.state_max_bytes else {
        return Vec::new();
    };
    let moments = &run.datacenters[PRIMARY].moments;
    judged(ID, moments.len());

    let exceeded = moments.iter().find(|it| weight(&it.model) > budget);
    let violation = exceeded.map(|moment| Violation {
        id: ID,
        message: format!(
            "at index {} the values alone take {} bytes, and the budget is {budget}",
            moment.index,
            weight(&moment.model)
        ),
        at: moment.at,
    });
    Vec::from_iter(violation)
}

pub(super) fn is_refused(call: &ApiCall) -> bool {
    call.says("the state is full")
}

/// Whether the state may have had no room for `call`.
pub(super) fn may_be_full(run: &ApiRun, call: &ApiCall) -> bool {
    let lately = ApiCall {
        time: call.time.start.saturating_sub(MAX_MEASUREMENT_AGE)..call.time.end,
        ..call.clone()
    };
    let mut states = run.states(&lately, call.datacenter());
    let further_bytes = call.body.len() as u64 + MAX_UNWEIGHED_BYTES;
    run.state_max_bytes
        .is_some_and(|budget| states.any(|it| weight(&it.model) + further_bytes > budget))
}
