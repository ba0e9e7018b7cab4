//! Counts the memory of the rows that a client agent holds in views.

use super::version::ListSize;
use crate::{Answer, Rows};
use std::collections::BTreeMap;

/// What a decoded row takes beyond its encoded size. A node's two maps take over 1 KiB even with one entry each.
const NODE_BYTES: usize = 1_536;
const CHECK_BYTES: usize = 512;
/// With its node, its own maps and its usual two checks.
const INSTANCE_BYTES: usize = 2 * NODE_BYTES + 2 * CHECK_BYTES;

/// The memory of an agent's views. Rows that views share count once.
#[derive(Debug, Default)]
pub(super) struct ViewMemory {
    /// By the address of the rows.
    lists: BTreeMap<usize, HeldList>,
    bytes: usize,
}

#[derive(Debug)]
struct HeldList {
    views: usize,
    size: ListSize,
    bytes: usize,
}

impl ViewMemory {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts that a view holds `answer`, to which `delta_bytes` have led from `old`.
    pub(super) fn hold(&mut self, answer: &Answer, old: Option<&Answer>, delta_bytes: usize) {
        // The agent's table of tokens bounds those.
        if matches!(*answer.rows, Rows::Grant(_)) {
            return;
        }

        let old_size = old.and_then(|old| Some(self.lists.get(&old.rows.address())?.size));
        let list = self.lists.entry(answer.rows.address()).or_insert_with(|| {
            let size = match old_size {
                Some(size) => size.after(delta_bytes, answer),
                None => ListSize::of(answer),
            };
            let bytes = size.bytes() + overhead_of(&answer.rows);
            self.bytes += bytes;
            HeldList {
                views: 0,
                size,
                bytes,
            }
        });
        list.views += 1;
    }

    /// Counts that a view no longer holds `answer`.
    pub(super) fn release(&mut self, answer: &Answer) {
        let address = answer.rows.address();
        let Some(list) = self.lists.get_mut(&address) else {
            return;
        };

        list.views -= 1;
        if list.views == 0 {
            self.bytes -= list.bytes;
            self.lists.remove(&address);
        }
    }

    /// Whether it counts the rows of `answer`.
    pub(super) fn counts(&self, answer: &Answer) -> bool {
        self.lists.contains_key(&answer.rows.address())
    }

    /// The number of views whose rows it counts.
    pub(super) fn views(&self) -> usize {
        self.lists.values().map(|list| list.views).sum()
    }
}

fn overhead_of(rows: &Rows) -> usize {
    match rows {
        Rows::Nodes(nodes) => nodes.len() * NODE_BYTES,
        Rows::Checks(checks) => checks.len() * CHECK_BYTES,
        Rows::Instances(instances) => instances.len() * INSTANCE_BYTES,
        Rows::Executed(Ok(result)) => result.instances.len() * INSTANCE_BYTES,
        _ => 0,
    }
}
