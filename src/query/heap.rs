//! The heap size of results, which is what the memory ledger counts. The amplification test
//! compares it with the allocator's count.

use super::sharing::SHARED_ROWS_BYTES;
use super::size::encoded_bytes;
use super::subscriptions::ConfirmedList;
use super::{
    FollowedLock, Instance, NodeServices, PreparedResult, Query, RowFilter, Rows, ServiceView,
    WholeNode,
};
use muster_model::heap_size::{HeapSize, allocation_bytes, arc_bytes, buffer_bytes};
use muster_model::{codec, heap_size_by_fields};

/// For the kinds of rows that are not measured: their size as pointers and decoded, for each encoded byte.
const POINTER_FACTOR: usize = 2;
const DECODED_FACTOR: usize = 8;
/// The box of such rows.
const BOX_BYTES: usize = 256;
/// What a query takes besides its texts and its filter: a box, a secret's digest, and the allocator's rounding.
const QUERY_BYTES: usize = 256;

heap_size_by_fields!(Instance {
    node,
    service,
    checks
});
heap_size_by_fields!(NodeServices { node, services });
heap_size_by_fields!(WholeNode {
    node,
    services,
    checks
});
heap_size_by_fields!(FollowedLock { key, holder });
heap_size_by_fields!(PreparedResult {
    query,
    dns_ttl,
    instances,
    lock
});
heap_size_by_fields!(RowFilter { tags, node_meta, filter, datacenter; health });

impl Rows {
    /// The memory that they take while the state, or other rows, hold what they point to.
    pub fn heap_bytes(&self) -> usize {
        arc_bytes(SHARED_ROWS_BYTES) + self.pointer_bytes()
    }

    /// The same without the place of `self`.
    pub(crate) fn pointer_bytes(&self) -> usize {
        match self {
            Rows::Entry(_) | Rows::Absent => 0,
            Rows::Grant(Ok(grant)) => grant.heap_size(),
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
            Rows::NodeServices(Some(node)) => buffer_bytes(&node.services),
            Rows::WholeNode(Some(node)) => node.pointer_bytes(),
            Rows::WholeNodes(nodes) => {
                buffer_bytes(nodes) + nodes.iter().map(WholeNode::pointer_bytes).sum::<usize>()
            }
            Rows::Executed(Ok(found)) => {
                let own =
                    found.query.heap_size() + found.dns_ttl.heap_size() + found.lock.heap_size();
                allocation_bytes(size_of::<PreparedResult>()) + own + found.instances.heap_bytes()
            }
            _ => BOX_BYTES + POINTER_FACTOR * encoded_bytes(self, usize::MAX),
        }
    }

    /// The memory that they take if they have come from another agent, and so share nothing.
    pub fn decoded_heap_bytes(&self) -> usize {
        let own = match self {
            Rows::Entry(entry) => entry.heap_size(),
            Rows::Entries(rows) => rows.heap_size(),
            Rows::Keys(rows) => rows.heap_size(),
            Rows::Nodes(rows) => rows.heap_size(),
            Rows::Checks(rows) => rows.heap_size(),
            Rows::Sessions(rows) => rows.heap_size(),
            Rows::ServiceNames(rows) => rows.heap_size(),
            Rows::Instances(rows) => rows.heap_size(),
            Rows::NodeServices(node) => node.heap_size(),
            Rows::WholeNode(node) => node.heap_size(),
            Rows::WholeNodes(nodes) => nodes.heap_size(),
            Rows::Executed(Ok(found)) => found.heap_size(),
            _ => BOX_BYTES + DECODED_FACTOR * encoded_bytes(self, usize::MAX),
        };
        arc_bytes(SHARED_ROWS_BYTES) + own
    }
}

impl WholeNode {
    fn pointer_bytes(&self) -> usize {
        buffer_bytes(&self.services) + buffer_bytes(&self.checks)
    }
}

impl Query {
    /// The memory of one copy. A filter or a key may be long, and a short tag takes many times its length.
    pub(crate) fn heap_bytes(&self) -> usize {
        let filter = self.own_filter();
        let filter_length = filter.map_or(0, codec::encoded_length);
        let names = (codec::encoded_length(self) - filter_length) as usize;

        let filter_bytes = filter.map_or(0, RowFilter::heap_size);
        size_of::<Query>() + QUERY_BYTES + allocation_bytes(names) + filter_bytes
    }

    /// The memory of its `rows` on a server.
    pub fn result_bytes(&self, rows: &Rows) -> usize {
        match self {
            // The state has no copy of a key that is cut at the separator.
            Query::KvKeys { separator, .. } if !separator.is_empty() => rows.decoded_heap_bytes(),
            _ => rows.heap_bytes(),
        }
    }

    fn own_filter(&self) -> Option<&RowFilter> {
        match self {
            Query::CatalogNodes { choice }
            | Query::CatalogServices { choice }
            | Query::CatalogService { choice, .. }
            | Query::CatalogNode { choice, .. }
            | Query::HealthService { choice, .. }
            | Query::HealthChecks { choice, .. }
            | Query::HealthState { choice, .. }
            | Query::HealthNode { choice, .. } => Some(choice),
            Query::ViewOf { view, .. } => match &**view {
                ServiceView::Names(choice)
                | ServiceView::Confirmed(
                    ConfirmedList::Names(choice)
                    | ConfirmedList::Nodes(choice)
                    | ConfirmedList::ChecksIn(_, choice)
                    | ConfirmedList::ChecksOf(_, choice),
                ) => Some(choice),
                _ => None,
            },
            _ => None,
        }
    }
}

/// The memory of instances whose nodes, services and checks the state holds.
pub(crate) fn instance_bytes(rows: &Vec<Instance>) -> usize {
    let checks = rows.iter().map(|it| buffer_bytes(&it.checks));
    buffer_bytes(rows) + checks.sum::<usize>()
}
