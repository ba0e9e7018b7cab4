//! The heap size of results, which is what the memory ledger counts.

use super::size::encoded_bytes;
use super::{Instance, Query, Rows};
use muster_model::codec;
use muster_state::checks::Check;
use std::sync::Arc;

/// What a decoded row takes beyond its encoded size. A node's two maps take over 1 KiB even with one entry each.
const NODE_BYTES: usize = 1_536;
const CHECK_BYTES: usize = 512;
/// With its node, its own maps and its usual two checks.
const INSTANCE_BYTES: usize = 2 * NODE_BYTES + 2 * CHECK_BYTES;

impl Rows {
    /// The memory that they take while the state, or other rows, hold what they point to.
    pub fn heap_bytes(&self) -> usize {
        let own = match self {
            Rows::Entry(_) | Rows::Grant(_) => 0,
            Rows::Entries(rows) => buffer_bytes(rows),
            Rows::Keys(rows) => buffer_bytes(rows),
            Rows::Nodes(rows) => buffer_bytes(rows),
            Rows::Checks(rows) => buffer_bytes(rows),
            Rows::Sessions(rows) => buffer_bytes(rows),
            Rows::ServiceNames(rows) => {
                let tags = rows.iter().map(|(_, tags)| buffer_bytes(tags));
                buffer_bytes(rows) + tags.sum::<usize>()
            }
            Rows::Instances(rows) => rows.heap_bytes(),
            Rows::Executed(Ok(found)) => found.instances.heap_bytes(),
            _ => 2 * encoded_bytes(self, usize::MAX),
        };
        size_of::<Rows>() + own
    }

    /// The memory that they take if they have come from another agent, and so share nothing.
    pub fn decoded_heap_bytes(&self) -> usize {
        let overhead = match self {
            Rows::Nodes(nodes) => nodes.len() * NODE_BYTES,
            Rows::Checks(checks) => checks.len() * CHECK_BYTES,
            Rows::Instances(instances) => instances.len() * INSTANCE_BYTES,
            Rows::Executed(Ok(found)) => found.instances.len() * INSTANCE_BYTES,
            _ => 0,
        };
        self.heap_bytes() + self.bytes_up_to(usize::MAX) + overhead
    }
}

impl Query {
    /// The memory of one copy. A filter or a key may be long.
    pub(crate) fn heap_bytes(&self) -> usize {
        size_of::<Query>() + codec::encoded_length(self) as usize
    }
}

/// The memory of instances whose nodes, services and checks the state holds.
pub(crate) fn instance_bytes(rows: &[Instance]) -> usize {
    let checks: usize = rows.iter().map(|it| it.checks.capacity()).sum();
    size_of_val(rows) + checks * size_of::<Arc<Check>>()
}

fn buffer_bytes<T>(rows: &Vec<T>) -> usize {
    rows.capacity() * size_of::<T>()
}
