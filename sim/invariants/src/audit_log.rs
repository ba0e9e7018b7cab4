//! A2: the audit log has a line for every write of a key that its agent has answered, with the same status.

use crate::Availability;
use crate::api::ApiCall;
use muster_checker::Nanos;
use serde_json::Value;
use sim_record::judgements::judges;
use sim_record::{HostId, Violation};
use std::collections::BTreeMap;

const ID: &str = "A2-writes-are-audited";

/// A line waits this long for the accessor of its token, and a crash meanwhile loses it.
const WRITTEN_WITHIN: Nanos = 3_000_000_000;

/// Compares the `lines` that each agent has written by `end` with the requests.
pub fn violation(
    lines: &[(HostId, Value)],
    calls: &[ApiCall],
    availability: &Availability,
    end: Nanos,
) -> Option<Violation> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();

    let mut unclaimed: BTreeMap<(HostId, [String; 3]), u64> = BTreeMap::new();
    for (agent, line) in lines {
        let request = &line["payload"]["request"];
        let status = &line["payload"]["response"]["status"];
        let fields = [&request["operation"], &request["endpoint"], status].map(text);
        *unclaimed.entry((*agent, fields)).or_default() += 1;
    }

    let is_write = |call: &&ApiCall| call.method != "GET" && call.url.path.starts_with("kv/");
    calls.iter().filter(is_write).find_map(|call| {
        let status = call.status()?;
        let written = call.time.start..call.time.end + WRITTEN_WITHIN;
        let may_be_lost = written.end > end || availability.had_stop(call.agent, &written);
        if !judges(ID, !may_be_lost) {
            return None;
        }

        let endpoint = format!("/v1/{}", call.url.path);
        let fields = [call.method.clone(), endpoint, status.to_string()];
        match unclaimed.get_mut(&(call.agent, fields)) {
            Some(count @ 1..) => {
                *count -= 1;
                None
            }
            _ => Some(call.violates(ID, "the audit log has no line for it")),
        }
    })
}
