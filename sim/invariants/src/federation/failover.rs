//! X3: failover never returns an instance that was critical throughout the request, in the datacenter that the response
//! names.

use super::{Breach, WanCall, WanHistory, WanOp};
use muster_model::CatalogStatus;
use serde_json::Value;
use sim_record::judgements::judged;

pub(super) fn breach(history: &WanHistory) -> Option<Breach> {
    let passing = CatalogStatus::parse("passing");
    let is_wrong = |call: &&WanCall| {
        let answer: Value = serde_json::from_str(&call.body).unwrap_or_default();
        let datacenter = answer["Datacenter"]
            .as_str()
            .and_then(|name| name.strip_prefix("dc")?.parse().ok())
            .unwrap_or(0);
        let mut states = history.states_during(datacenter, call.time.clone());

        judged(
            "X3-failover-passes",
            usize::from(!answer["Nodes"][0].is_null()),
        );
        !answer["Nodes"][0].is_null()
            && !states.any(|state| {
                state
                    .checks()
                    .standing(&passing)
                    .any(|check| check.id() == "alive")
            })
    };
    let wrong = history
        .calls
        .iter()
        .filter(|call| call.op == WanOp::Execute)
        .find(is_wrong)?;
    Some((
        "X3-failover-passes",
        format!("the instance was critical: {wrong:?}"),
    ))
}
