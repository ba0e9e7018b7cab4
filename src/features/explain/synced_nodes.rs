//! Evidence about the nodes whose rows a sync writes: whether anyone holds its lock.

use super::Collector;
use crate::rules::sync_lock_of;
use muster_acl::Resource;
use muster_model::Key;
use muster_query::{Query, Rows};
use muster_runtime::Runtime;
use muster_state::nodes::Node;
use std::collections::BTreeMap;

/// Each costs a read.
const MAX_SYNCED_NODES: usize = 100;

impl<R: Runtime> Collector<'_, R> {
    /// Reports those of `nodes` whose sync is down. A node may be named more than once.
    pub(super) async fn check_synced_nodes(&mut self, nodes: Vec<&Node>) {
        let mut locks = BTreeMap::new();
        for node in nodes {
            if let Some(key) = sync_lock_of(node) {
                locks.insert(node.spec.name.as_str(), key);
            }
        }
        if locks.len() > MAX_SYNCED_NODES {
            self.inquiry.could_not_ask(format!(
                "the locks of more than {MAX_SYNCED_NODES} synced nodes: run 'muster explain node' on each"
            ));
        }

        for (node, key) in locks.into_iter().take(MAX_SYNCED_NODES) {
            if self.require(Resource::Key, key).is_err() {
                self.inquiry.could_not_ask(format!(
                    "whether the sync of {node} runs: the token lacks key:read on {key}"
                ));
                continue;
            }

            let query = Query::KvGet {
                key: Key::from(key),
            };
            if let Some(Rows::Entry(entry)) = self.read("the lock of a sync", query).await
                && entry.is_none_or(|entry| entry.session().is_none())
            {
                self.inquiry.report_sync_down(node, key);
            }
        }
    }
}
