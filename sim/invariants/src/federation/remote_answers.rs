//! X2: a response matches the target datacenter's state at the index that it reports, and, unless stale, at some time
//! during the request. A write is applied at most once, and exactly once if acknowledged.

use super::{Breach, WanCall, WanHistory, WanOp};
use muster_state::State;
use sim_record::judgements::judged;

pub(super) fn breach(history: &WanHistory) -> Option<Breach> {
    judged("X2-remote-answers", history.calls.len());

    let has_passed =
        |call: &WanCall| {
            let gives_it = |state: &State| {
                state.kv().get(b"own").is_some_and(|entry| {
                    entry.modify_index == call.index && *entry.value == *call.body.as_bytes()
                })
            };
            match (call.op, call.status) {
                (WanOp::Read | WanOp::Wait, 200 | 404) => history
                    .states_during(call.to, call.time.clone())
                    .any(gives_it),
                (WanOp::StaleRead, 200) => history
                    .states_during(call.to, 0..call.time.end)
                    .any(gives_it),
                (WanOp::Append(value), status) => (usize::from(status == 200)..=1)
                    .contains(&copies(history, call.to, &value.to_string())),
                _ => true,
            }
        };
    history
        .calls
        .iter()
        .find(|call| !has_passed(call))
        .map(|call| {
            (
                "X2-remote-answers",
                format!("the store there says otherwise: {call:?}"),
            )
        })
}

fn copies(history: &WanHistory, datacenter: u16, value: &str) -> usize {
    let last = history.states_of(datacenter).next_back();
    last.map_or(0, |(_, state)| {
        state
            .kv()
            .below(&"queue/".into())
            .filter(|entry| *entry.value == *value.as_bytes())
            .count()
    })
}
