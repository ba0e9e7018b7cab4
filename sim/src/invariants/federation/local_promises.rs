//! X1: no fault of a link or of another datacenter changes what a datacenter does for its own clients.

use super::{Breach, WanHistory, WanOp};

/// This promise.
pub const ID: &str = "X1-local-promises";
/// Less than it takes to find that another datacenter is away.
const MAX_MILLIS: u64 = 500;

pub(super) fn breach(history: &WanHistory) -> Option<Breach> {
    let mut local =
        history.calls.iter().filter(|call| call.from == call.to && call.op != WanOp::Acl && !history.had_fault(call.from, &call.time));
    local
        .find(|call| call.status != 200 || call.millis() > MAX_MILLIS)
        .map(|call| (ID, format!("a local request failed or was slow: {call:?}")))
}
