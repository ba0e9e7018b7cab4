//! X1: faults of WAN links or of other datacenters do not affect a datacenter's local requests.

use super::{Breach, WanHistory, WanOp};
use sim_record::judgements::judges;

/// The ID of this invariant.
pub const ID: &str = "X1-local-promises";
/// Less than it takes to detect that another datacenter is unreachable.
const MAX_MILLIS: u64 = 500;

pub(super) fn breach(history: &WanHistory) -> Option<Breach> {
    let mut local = history.calls.iter().filter(|call| {
        call.from == call.to
            && call.op != WanOp::Acl
            && judges(ID, !history.had_fault(call.from, &call.time))
    });
    local
        .find(|call| call.status != 200 || call.millis() > MAX_MILLIS)
        .map(|call| (ID, format!("a local request failed or was slow: {call:?}")))
}
