//! The commands that take a node out. They end its sessions, which no later command undoes.

use muster_gossip::{MemberList, MemberStatus};
use muster_model::{NodeId, NodeName};
use muster_state::checks::CheckSpec;
use muster_state::{CatalogCommand, Command};
use std::collections::BTreeSet;

/// A node that a command fails or removes.
pub(super) struct NodeLoss<'a> {
    name: &'a NodeName,
    id: Option<NodeId>,
    is_failure: bool,
}

impl NodeLoss<'_> {
    pub(super) fn of(command: &Command) -> Option<NodeLoss<'_>> {
        match command {
            Command::Catalog(CatalogCommand::Register { node, checks, .. })
                if checks.contains(&CheckSpec::serf_failed()) =>
            {
                Some(NodeLoss {
                    name: &node.name,
                    id: node.id,
                    is_failure: true,
                })
            }
            Command::Catalog(CatalogCommand::DeregisterNode { node, only_id }) => Some(NodeLoss {
                name: node,
                id: *only_id,
                is_failure: false,
            }),
            _ => None,
        }
    }

    /// Whether the node is known to be alive. The leader fails its `own` node only for the loss of its address.
    pub(super) fn is_refuted(
        &self,
        own: NodeId,
        members: &MemberList,
        reachable: &BTreeSet<NodeId>,
    ) -> bool {
        let Some(id) = self.id.filter(|id| *id != own) else {
            return false;
        };

        let member = members
            .get(self.name)
            .filter(|it| it.profile.id() == Some(id));
        let is_alive = member.is_some_and(|it| it.status == MemberStatus::Alive);
        is_alive || (self.is_failure && reachable.contains(&id))
    }
}
