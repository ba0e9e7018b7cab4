//! Takes from a response of the catalog what its own invariants need. The model checks all of it.

use crate::harness::workload::{Reply, calls};
use serde_json::Value;

/// The index of a response, and its instances as `NODE/ID`. `None` if the agent was unavailable.
pub fn read(reply: &Reply) -> Result<Option<(u64, Vec<String>)>, String> {
    let response = calls::response_of(reply);
    match response.status {
        200 if response.index > 0 => {}
        200 => return Err("X-Consul-Index is missing, no number, or 0".to_owned()),
        500.. => return Ok(None),
        status => return Err(format!("{status} {}", reply.body.escape_ascii())),
    }

    let instance = |row: &Value| {
        let (node, id) = (
            row["Node"]["Node"].as_str()?,
            row["Service"]["ID"].as_str()?,
        );
        Some(format!("{node}/{id}"))
    };
    let rows = response.body.as_array().into_iter().flatten();
    Ok(Some((response.index, rows.filter_map(instance).collect())))
}
