//! The leader tells an agent at once when maintenance is requested of it through the catalog.

use super::handle::Agent;
use muster_model::NodeName;
use muster_node::local::CATALOG_MAINTENANCE;
use muster_runtime::Runtime;
use muster_state::{CatalogOp, Command, Reply, TxnOp, TxnReply};

/// The node whose agent `command` asks to start or end maintenance, as the web UI does.
pub(super) fn addressee(command: &Command) -> Option<NodeName> {
    let Command::Txn(operations) = command else {
        return None;
    };
    match &operations[..] {
        [TxnOp::Catalog(CatalogOp::PutCheck { node, check, .. })]
            if check.id.starts_with(CATALOG_MAINTENANCE) =>
        {
            Some(node.clone())
        }
        _ => None,
    }
}

impl<R: Runtime> Agent<R> {
    /// Called by each agent that a write has passed through.
    pub(super) fn pass_on_maintenance_request(&self, addressee: Option<NodeName>, reply: &Reply) {
        let (Some(node), Reply::Txn(TxnReply::Done(_))) = (addressee, reply) else {
            return;
        };
        let is_leader = self.raft().is_some_and(|raft| raft.leadership().is_us());

        if node
            .as_str()
            .eq_ignore_ascii_case(self.config().node_name.as_str())
        {
            self.local().check_maintenance_requests();
        } else if is_leader {
            let agent = self.clone();
            // It ends within seconds, and there is at most one for each committed write.
            drop(R::spawn(async move {
                let explainer = agent.explainer();
                tokio::select! {
                    biased;
                    () = agent.stopping() => {}
                    () = explainer.announce_maintenance_request(node.as_str()) => {}
                }
            }));
        }
    }
}
